//! The leader's decision about the series of a part that are not in the head.

use crate::entry::{Budget, RejectedRows};
use crate::record::Item;
use crate::rows::{Row, RowError, labels_of};
use crate::shard::{MapState, Shard};
use crate::verdict::{Excess, MemoryCause, SeriesLimit};
use model::ShardId;
use std::collections::HashSet;

/// Estimated memory of a series with one label value of its own and its first samples, without label text.
const SERIES_BYTES: u64 = 320;

/// Estimates the memory of a series from the size of its labels. This is too high where series share labels.
pub(crate) fn estimated_bytes(label_bytes: usize) -> u64 {
    SERIES_BYTES + label_bytes as u64
}

/// A series of a part that is neither in the head nor [continuing](crate::entry::Continuing).
#[derive(Clone, Copy, Debug)]
pub struct NewRow<'a> {
    /// The identity hash.
    pub fp128: u128,
    /// The encoded labels, which are valid. See [`crate::rows::walk_labels`].
    pub labels: &'a [u8],
}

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
    /// Sums up `rows`, in a part that also has `continuing` series.
    #[must_use]
    pub fn of<'r, 'a: 'r>(rows: impl IntoIterator<Item = &'r NewRow<'a>>, continuing: u64) -> Self {
        let add = |sum: Self, row: &NewRow<'_>| Self { count: sum.count + 1, bytes: sum.bytes + estimated_bytes(row.labels.len()), ..sum };
        rows.into_iter().fold(Self { continuing, ..Self::default() }, add)
    }
}

/// What becomes of a part with new series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The whole part is added.
    Admit,
    /// Nothing is added, and the part has to be sent again.
    Defer,
    /// The part is added without some of its new series, whose samples are refused permanently. Requires feature level 9.
    Reject(Rejection),
}

/// Which new series of a part are refused, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejection {
    /// What the error blames.
    pub cause: MemoryCause,
    /// See [`Excess::growth`].
    pub growth: String,
    /// The identity hashes of the new series that are not refused.
    pub spared: HashSet<u128>,
}

/// Collects the rows that are removed from a part.
#[derive(Debug)]
pub(super) struct Rejector {
    shard: ShardId,
    map: MapState,
    rejection: Rejection,
    rejected: Option<RejectedRows>,
    hashes: Vec<u64>,
}

impl Rejector {
    pub(super) fn new(shard: &Shard, rejection: Rejection) -> Self {
        Self { shard: shard.id(), map: shard.map_state(), rejection, rejected: None, hashes: Vec::new() }
    }

    /// Counts the row as rejected, and returns whether it did. A row without samples stays, because it creates no series. So does one that
    /// belongs to another shard, which may have the series.
    pub(super) fn reject(&mut self, row: &Row<'_>) -> Result<bool, RowError> {
        if self.rejection.spared.contains(&row.fp128) {
            return Ok(false);
        }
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
                let budget = Budget { limit: self.rejection.cause.code().into(), share: 0 };
                let excess = Excess::new(SeriesLimit::Memory, budget, &labels_of(row.labels)?);
                let growth = std::mem::take(&mut self.rejection.growth);
                first.insert(RejectedRows { excess: Excess { growth, ..excess }, exemplars: 0 })
            }
        };
        rejected.exemplars += exemplars;
        rejected.excess.samples[SeriesLimit::Memory.counter()] += samples;
        rejected.excess.ordinals.push(row.ordinal);
        self.hashes.push(row.fp128 as u64);
        Ok(true)
    }

    pub(super) fn finish(self, shard: &Shard) -> Option<RejectedRows> {
        shard.leader.refused.lock().add(shard.time_ms(), self.hashes);
        self.rejected
    }
}
