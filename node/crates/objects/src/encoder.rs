//! Encodes one day of a shard into segments, in steps of bounded size.
//!
//! Each step opens its own view, so a slow store pins nothing in the shard. Entries after the day's version may therefore be included.
//! That is harmless: such an entry gives the day a new version, and no later backup asks for the old one.

use crate::format::block::BlockWriter;
use crate::format::day::{BlockEntry, DayDirectory};
use crate::format::envelope::Keys;
use crate::format::names;
use model::Labels;
use model::labels::METRIC_NAME;
use std::ops::ControlFlow;
use std::sync::Arc;
use tsdb::store::Day;
use tsdb::{ReadError, Shard, TimeRange};

/// Bytes at which a segment ends.
const SEGMENT_BYTES: usize = 8 << 20;
const STEP_SERIES: usize = 1024;
/// Finished blocks at which a step ends.
const STEP_BLOCKS: usize = 8;
/// Bytes of metric names that are sorted at once.
const SORT_BYTES: usize = 16 << 20;

/// Turns one day of a shard into the segments and the directory of a day object.
#[derive(Debug)]
pub struct DayEncoder {
    shard: Arc<Shard>,
    range: TimeRange,
    keys: Keys,
    stem: String,
    /// The series that are left, by metric name, with the next one last. `None` before the first step.
    ids: Option<Vec<u32>>,
    writer: BlockWriter,
    segment: Vec<u8>,
    blocks: Vec<BlockEntry>,
    directory: DayDirectory,
    finished: Vec<(String, Vec<u8>)>,
}

impl DayEncoder {
    /// Prepares the day object `stem`. Reads nothing.
    #[must_use]
    pub fn new(shard: Arc<Shard>, day: Day, keys: Keys, stem: String) -> Self {
        Self {
            shard,
            range: TimeRange { after_ms: day.first_ms() - 1, to_ms: day.last_ms() },
            keys,
            stem,
            ids: None,
            writer: BlockWriter::default(),
            segment: Vec::new(),
            blocks: Vec::new(),
            directory: DayDirectory::default(),
            finished: Vec::new(),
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
        let view = self.shard.read_view();
        let name_of = |labels: Labels| Some(Labels::from_sorted(labels.get(METRIC_NAME).map(|name| (METRIC_NAME, name))));
        let mut ids = match self.ids.take() {
            Some(ids) => ids,
            None => view.sorted_ids(&[Vec::new()], self.range, SORT_BYTES, name_of)?.into_iter().flatten().rev().collect(),
        };
        let (next, mut stopped_at) = (ids.split_off(ids.len().saturating_sub(STEP_SERIES)), u32::MAX);
        // Series are visited in the order of their IDs.
        view.select_ids(&next, self.range, false, |series| {
            self.writer.add(&series);
            if self.writer.finished.len() < STEP_BLOCKS {
                return ControlFlow::Continue(());
            }
            stopped_at = series.sid;
            ControlFlow::Break(())
        })?;
        ids.extend(next.into_iter().filter(|id| *id > stopped_at));
        self.ids = Some(ids);
        if self.is_done() {
            self.writer.end_block();
        }
        for (payload, entry) in std::mem::take(&mut self.writer.finished) {
            let offset = self.segment.len() as u64;
            let sealed = self.keys.seal(&names::block(&self.segment_name(), offset), payload);
            self.blocks.push(BlockEntry { offset, bytes: sealed.len() as u64, ..entry });
            self.segment.extend_from_slice(&sealed);
            if self.segment.len() >= SEGMENT_BYTES {
                self.end_segment();
            }
        }
        if self.is_done() && !self.blocks.is_empty() {
            self.end_segment();
        }
        Ok(())
    }

    fn segment_name(&self) -> String {
        names::segment(&self.stem, self.directory.segments.len())
    }

    fn end_segment(&mut self) {
        self.finished.push((self.segment_name(), std::mem::take(&mut self.segment)));
        self.directory.segments.push(std::mem::take(&mut self.blocks));
    }

    /// The names and bytes of the segments that have been finished since the last call.
    pub fn take_segments(&mut self) -> Vec<(String, Vec<u8>)> {
        std::mem::take(&mut self.finished)
    }

    /// The directory, which is complete once [`Self::is_done`].
    #[must_use]
    pub fn into_directory(self) -> DayDirectory {
        self.directory
    }
}
