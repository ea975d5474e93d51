//! Turns series into the segments and the directory of a day object.

use crate::format::block::BlockWriter;
use crate::format::day::{BlockEntry, DayDirectory};
use crate::format::envelope::Keys;
use crate::format::names;
use model::Labels;
use tsdb::SelectedSeries;
use tsdb::chunk::Samples;

/// Bytes at which a segment ends.
const SEGMENT_BYTES: usize = 8 << 20;

/// The names and bytes of segments.
pub type Segments = Vec<(String, Vec<u8>)>;

/// Writes a day object in memory, one segment at a time. All methods but [`DayWriter::take_segments`] are CPU-bound.
#[derive(Debug)]
pub struct DayWriter {
    keys: Keys,
    stem: String,
    writer: BlockWriter,
    segment: Vec<u8>,
    /// The blocks of `segment`.
    entries: Vec<BlockEntry>,
    blocks: usize,
    directory: DayDirectory,
    finished: Segments,
}

impl DayWriter {
    /// Begins the day object `stem` of a backup.
    #[must_use]
    pub fn new(keys: Keys, stem: String) -> Self {
        Self {
            keys,
            stem,
            writer: BlockWriter::default(),
            segment: Vec::new(),
            entries: Vec::new(),
            blocks: 0,
            directory: DayDirectory::default(),
            finished: Vec::new(),
        }
    }

    /// Begins a day object of the cold tier: its blocks are smaller, and its directory lists their series.
    #[must_use]
    pub fn for_cold(keys: Keys, stem: String) -> Self {
        Self { writer: BlockWriter::for_cold(), ..Self::new(keys, stem) }
    }

    /// Adds samples of a series. The floats and the records must each be in time order. A series without samples adds nothing.
    pub fn add(&mut self, sid: u32, labels: &Labels, samples: &Samples) {
        let Samples { ts, values, records } = samples;
        self.add_selected(&SelectedSeries { sid, labels, timestamps: ts, values, start_timestamps: &[], histograms: records, places: &[] });
    }

    pub(crate) fn add_selected(&mut self, series: &SelectedSeries<'_>) {
        self.writer.add(series);
        self.seal_blocks();
    }

    /// The number of finished blocks.
    pub(crate) fn blocks(&self) -> usize {
        self.blocks
    }

    fn seal_blocks(&mut self) {
        for (payload, entry) in std::mem::take(&mut self.writer.finished) {
            let offset = self.segment.len() as u64;
            let sealed = self.keys.seal(&names::block(&self.segment_name(), offset), payload);
            self.entries.push(BlockEntry { offset, bytes: sealed.len() as u64, ..entry });
            self.segment.extend_from_slice(&sealed);
            self.blocks += 1;
            if self.segment.len() >= SEGMENT_BYTES {
                self.end_segment();
            }
        }
    }

    fn segment_name(&self) -> String {
        names::segment(&self.stem, self.directory.segments.len())
    }

    fn end_segment(&mut self) {
        self.finished.push((self.segment_name(), std::mem::take(&mut self.segment)));
        self.directory.segments.push(std::mem::take(&mut self.entries));
    }

    /// Ends the open block and the open segment.
    pub(crate) fn flush(&mut self) {
        self.writer.end_block();
        self.seal_blocks();
        if !self.entries.is_empty() {
            self.end_segment();
        }
    }

    /// The segments that have been finished since the last call.
    pub fn take_segments(&mut self) -> Segments {
        std::mem::take(&mut self.finished)
    }

    /// Returns the segments that have not been taken, including the last one, and the directory.
    #[must_use]
    pub fn finish(mut self) -> (Segments, DayDirectory) {
        self.flush();
        (self.finished, self.directory)
    }
}
