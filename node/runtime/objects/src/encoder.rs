//! Encodes one day of a shard into segments, in steps of bounded size.
//!
//! Each step opens its own view, so a slow store pins nothing in the shard. Entries after the day's version may therefore be included.
//! That is harmless: such an entry gives the day a new version, and no later backup asks for the old one.

use crate::format::day::DayDirectory;
use crate::format::envelope::Keys;
use crate::writer::{DayWriter, Segments};
use model::Labels;
use model::labels::METRIC_NAME;
use std::ops::ControlFlow;
use std::sync::Arc;
use tsdb::store::Day;
use tsdb::{ReadError, ReadView, Shard, TimeRange};

const STEP_SERIES: usize = 1024;
/// Finished blocks at which a step ends.
const STEP_BLOCKS: usize = 8;
/// The same for the smaller blocks of the cold tier.
const COLD_STEP_BLOCKS: usize = 64;
/// Bytes of metric names that are sorted at once.
const SORT_BYTES: usize = 16 << 20;

/// Turns one day of a shard into the segments and the directory of a day object.
#[derive(Debug)]
pub struct DayEncoder {
    shard: Arc<Shard>,
    range: TimeRange,
    /// Whether the series of a metric stay together, so that a query of one metric reads few blocks.
    keeps_order: bool,
    /// The log index after which pending deletes leave their samples in the object.
    carries_after: u64,
    step_blocks: usize,
    /// The series that are left, by metric name, with the next one last. `None` before the first step.
    ids: Option<Vec<u32>>,
    writer: DayWriter,
}

impl DayEncoder {
    /// Prepares the day object `stem` of a backup. Reads nothing.
    #[must_use]
    pub fn new(shard: Arc<Shard>, day: Day, keys: Keys, stem: String) -> Self {
        let range = TimeRange { after_ms: day.first_ms() - 1, to_ms: day.last_ms() };
        Self {
            shard,
            range,
            keeps_order: false,
            carries_after: u64::MAX,
            step_blocks: STEP_BLOCKS,
            ids: None,
            writer: DayWriter::new(keys, stem),
        }
    }

    /// As [`DayEncoder::new`], for the cold tier: the object also has what pending deletes hide. See [`DayWriter::for_cold`].
    #[must_use]
    pub fn for_cold(shard: Arc<Shard>, day: Day, keys: Keys, stem: String) -> Self {
        Self {
            keeps_order: true,
            carries_after: 0,
            step_blocks: COLD_STEP_BLOCKS,
            writer: DayWriter::for_cold(keys.clone(), stem.clone()),
            ..Self::new(shard, day, keys, stem)
        }
    }

    /// Whether all series have been encoded.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.ids.as_ref().is_some_and(Vec::is_empty)
    }

    /// Encodes the next series. Blocks.
    ///
    /// # Errors
    /// The shard cannot be read.
    pub fn step(&mut self) -> Result<(), ReadError> {
        let view = self.shard.read_view().before_pending_deletes(self.carries_after);
        let name_of = |labels: Labels| Some(Labels::from_sorted(labels.get(METRIC_NAME).map(|name| (METRIC_NAME, name))));
        let mut ids = match self.ids.take() {
            Some(ids) => ids,
            None => view.sorted_ids(&[Vec::new()], self.range, SORT_BYTES, name_of)?.into_iter().flatten().rev().collect(),
        };
        let (end, blocks_max) = (ids.len().saturating_sub(STEP_SERIES), self.writer.blocks() + self.step_blocks);
        while ids.len() > end && self.writer.blocks() < blocks_max {
            // A view visits series in the order of their IDs, so it keeps only the order of an ascending run.
            let run_start = ids[end..].windows(2).rposition(|pair| pair[0] < pair[1]).map_or(end, |at| end + at + 1);
            let next = ids.split_off(if self.keeps_order { run_start } else { end });
            let stopped_at = self.add(&view, &next, blocks_max)?;
            ids.extend(next.into_iter().filter(|id| *id > stopped_at));
        }
        self.ids = Some(ids);
        if self.is_done() {
            self.writer.flush();
        }
        Ok(())
    }

    /// Adds series until the object has `blocks_max` blocks. Returns the ID above which none was added.
    fn add(&mut self, view: &ReadView, ids: &[u32], blocks_max: usize) -> Result<u32, ReadError> {
        let mut stopped_at = u32::MAX;
        view.select_ids(ids, self.range, false, |series| {
            self.writer.add_selected(&series);
            if self.writer.blocks() < blocks_max {
                return ControlFlow::Continue(());
            }
            stopped_at = series.sid;
            ControlFlow::Break(())
        })?;
        Ok(stopped_at)
    }

    /// The segments that have been finished since the last call. Once [`Self::is_done`], they include the last one.
    pub fn take_segments(&mut self) -> Segments {
        self.writer.take_segments()
    }

    /// The directory, which is complete once [`Self::is_done`].
    #[must_use]
    pub fn into_directory(self) -> DayDirectory {
        self.writer.finish().1
    }
}
