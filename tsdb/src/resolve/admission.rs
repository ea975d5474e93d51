//! The leader's decision about the series of a part that are not in the head.

use crate::entry::{Budget, Created, RejectedRows};
use crate::record::Item;
use crate::rows::{Row, RowError, labels_of};
use crate::shard::{MapState, Shard};
use crate::verdict::{Excess, SeriesLimit};
use model::ShardId;

/// Estimated memory of a series with one label value of its own and its first samples, without label text.
const SERIES_BYTES: u64 = 320;

/// The series of a part that are not in the head. The shard may have had them before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NewSeries {
    /// The number of those that are not [continuing](crate::entry::Continuing).
    pub count: u64,
    /// The memory that they would take. This is too high where they share labels.
    pub bytes: u64,
    /// The number of the others.
    pub continuing: u64,
}

impl NewSeries {
    pub(super) fn with(self, series: &Created<'_>, is_continuing: bool) -> Self {
        if is_continuing {
            Self { continuing: self.continuing + 1, ..self }
        } else {
            Self { count: self.count + 1, bytes: self.bytes + SERIES_BYTES + series.labels.len() as u64, ..self }
        }
    }
}

/// What becomes of a part with new series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The whole part is added.
    Admit,
    /// Nothing is added, and the part has to be sent again.
    Defer,
    /// The part is added without the new series, whose samples are refused permanently. Requires feature level 9.
    Reject {
        /// See [`Excess::growth`].
        growth: String,
    },
}

/// Collects the rows that are removed from a part.
#[derive(Debug)]
pub(super) struct Rejector {
    shard: ShardId,
    map: MapState,
    growth: String,
    rejected: Option<RejectedRows>,
    hashes: Vec<u64>,
}

impl Rejector {
    pub(super) fn new(shard: &Shard, growth: String) -> Self {
        Self { shard: shard.id(), map: shard.map_state(), growth, rejected: None, hashes: Vec::new() }
    }

    /// Counts the row as rejected, and returns whether it did. A row without samples stays, because it creates no series. So does one that
    /// belongs to another shard, which may have the series.
    pub(super) fn reject(&mut self, row: &Row<'_>) -> Result<bool, RowError> {
        let is_placed_here = |timestamp_ms| self.map.places(self.shard, row.placement, timestamp_ms);
        let mut is_own = row.samples().all(|sample| is_placed_here(sample.timestamp_ms));
        let (mut samples, mut exemplars) = (row.samples().len() as u32, 0);
        row.records(|item, _| match item {
            Item::Sample(record) => {
                is_own &= is_placed_here(record.timestamp_ms);
                samples += 1;
            }
            Item::Exemplar(_) => exemplars += 1,
        })?;
        if samples == 0 || !is_own {
            return Ok(false);
        }
        let rejected = match &mut self.rejected {
            Some(rejected) => rejected,
            first => {
                let excess = Excess::new(SeriesLimit::Memory, Budget { limit: 0, share: 0 }, &labels_of(row.labels)?);
                first.insert(RejectedRows { excess: Excess { growth: std::mem::take(&mut self.growth), ..excess }, exemplars: 0 })
            }
        };
        rejected.exemplars += exemplars;
        rejected.excess.samples[SeriesLimit::Memory.counter()] += samples;
        rejected.excess.ordinals.push(row.ordinal);
        self.hashes.push(row.fp128 as u64);
        Ok(true)
    }

    pub(super) fn finish(self, shard: &Shard) -> Option<RejectedRows> {
        shard.refused.lock().add(shard.time_ms(), self.hashes);
        self.rejected
    }
}
