//! Writing a part: pages of one day, sorted by metric and series.

use super::checkpoint::CheckpointWriter;
use super::file::{FileWriter, Tally};
use super::group::GroupBuilder;
use super::manifest::{Day, StoredPart};
use super::series::NewRecord;
use crate::chunk::{PAGE_SAMPLES, PageInput};
use crate::db::corrupt;
use crate::error::StoreError;
use crate::import::BatchPage;
use crate::keys::{ChunkKey, Family};
use crate::record::{Record, Value};
use model::SeriesId;

/// Histograms of a page: they are large.
const PAGE_HISTOGRAMS: usize = 120;

/// Identifies a series of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartSeries {
    /// Metric number, given by the shard.
    pub metric: u32,
    /// Series number.
    pub sid: SeriesId,
}

/// A part being written: [`PartWriter::series`], then its pages, and so on; [`PartWriter::finish`] at the end.
///
/// Dropping it unfinished makes the checkpoint's commit fail.
#[derive(Debug)]
pub struct PartWriter<'w, 'a> {
    checkpoint: &'w mut CheckpointWriter<'a>,
    day: Day,
    id: u64,
    file: Option<FileWriter>,
    group: GroupBuilder,
    series: Option<PartSeries>,
    page_first_ms: Option<i64>,
    log_index: Option<(u64, u64)>,
    range_ms: (i64, i64),
    labels: Vec<u8>,
}

impl<'w, 'a> PartWriter<'w, 'a> {
    pub(super) fn new(checkpoint: &'w mut CheckpointWriter<'a>, day: Day) -> Self {
        let id = checkpoint.take_part_number();
        checkpoint.unfinished += 1;
        Self {
            checkpoint,
            day,
            id,
            file: None,
            group: GroupBuilder::default(),
            series: None,
            page_first_ms: None,
            log_index: None,
            range_ms: (i64::MAX, i64::MIN),
            labels: Vec::new(),
        }
    }

    /// Begins a series, above all before by (metric, series number).
    ///
    /// `labels` appends the encoded labels ([`crate::rows::push_label`]) and gives their identity hash; it is called only if the store
    /// or the day's index does not hold them yet.
    ///
    /// # Errors
    /// [`StoreError::OutOfOrder`], damaged labels, or a write failed.
    pub fn series(&mut self, series: PartSeries, labels: impl FnOnce(&mut Vec<u8>) -> u128) -> Result<(), StoreError> {
        let before = self.series.map(|s| (s.metric, s.sid));
        if before.is_some_and(|before| before >= (series.metric, series.sid)) {
            return Err(StoreError::OutOfOrder { metric: series.metric, sid: series.sid.0 });
        }
        if self.group.is_full() || before.is_some_and(|(metric, _)| metric != series.metric) {
            self.write_group()?;
        }
        (self.series, self.page_first_ms) = (Some(series), None);
        if self.needs_labels(series.sid) {
            self.labels.clear();
            let fp128 = labels(&mut self.labels);
            let PartSeries { metric, sid } = series;
            self.checkpoint.record(self.day, NewRecord { sid, metric, newest_ms: None, labels: &self.labels }, fp128)?;
        }
        Ok(())
    }

    /// Whether [`PartWriter::series`] will ask for the labels of a series.
    pub(super) fn needs_labels(&self, sid: SeriesId) -> bool {
        self.checkpoint.needs_labels(self.day, sid.0)
    }

    /// Adds a page of the present series, beginning not before the one before; `log_index` is the lowest of the entries that wrote its
    /// samples.
    ///
    /// # Errors
    /// [`StoreError::OutOfOrder`], [`StoreError::ChunkOutsideDay`].
    ///
    /// # Panics
    /// The page has no sample, or not as many values as times.
    pub fn page(&mut self, log_index: u64, page: PageInput<'_>) -> Result<(), StoreError> {
        assert_eq!(page.times.len(), page.values.len(), "as many values as times");
        let (Some(&first_ms), Some(&last_ms)) = (page.times.first(), page.times.last()) else { panic!("a page without samples") };
        let sid = self.begin_page(log_index, first_ms, last_ms)?;
        self.group.add(sid, log_index, page);
        Ok(())
    }

    /// As [`PartWriter::page`], for a page that is already encoded.
    pub(crate) fn encoded_page(&mut self, log_index: u64, page: &BatchPage<'_>) -> Result<(), StoreError> {
        let sid = self.begin_page(log_index, page.first_ms, page.last_ms)?;
        self.group.add_encoded(sid, log_index, page).map_err(corrupt(Family::Head, &[]))
    }

    /// Checks and records the position of the next page, and returns the ID of its series.
    fn begin_page(&mut self, log_index: u64, first_ms: i64, last_ms: i64) -> Result<u32, StoreError> {
        let Some(PartSeries { metric, sid, .. }) = self.series else {
            return Err(StoreError::OutOfOrder { metric: 0, sid: 0 });
        };
        if Day::of(first_ms) != Some(self.day) || Day::of(last_ms) != Some(self.day) {
            return Err(StoreError::ChunkOutsideDay { day: self.day.0, first_ms, last_ms });
        }
        if self.page_first_ms.is_some_and(|before| before > first_ms) {
            return Err(StoreError::OutOfOrder { metric, sid: sid.0 });
        }
        self.page_first_ms = Some(first_ms);
        let (low, high) = self.log_index.unwrap_or((log_index, log_index));
        self.log_index = Some((low.min(log_index), high.max(log_index)));
        self.range_ms = (self.range_ms.0.min(first_ms), self.range_ms.1.max(last_ms));
        Ok(sid.0)
    }

    /// Adds records of the present series as pages, one after another.
    ///
    /// # Errors
    /// As [`PartWriter::page`].
    pub(crate) fn records(&mut self, log_index: u64, records: &[Record]) -> Result<(), StoreError> {
        let is_float = |record: &Record| matches!(record.value, Value::Float(_));
        for run in records.chunk_by(|a, b| is_float(a) == is_float(b)) {
            let most = if run.first().is_some_and(is_float) { PAGE_SAMPLES } else { PAGE_HISTOGRAMS };
            for page in run.chunks(most) {
                // Chunks that overlap in time are cut into pages that follow no common order.
                self.page_first_ms = None;
                PageInput::with_records(page, |input| self.page(log_index, input))?;
            }
        }
        self.page_first_ms = None;
        Ok(())
    }

    /// Lets the next page of the present series begin before the last one.
    pub(super) fn restart_order(&mut self) {
        self.page_first_ms = None;
    }

    /// Lists the part with this log index, although some pages have a lower one. Call it after the last page.
    pub(super) fn count_as_written_at(&mut self, log_index: u64) {
        self.log_index = Some((log_index, log_index));
    }

    fn write_group(&mut self) -> Result<(), StoreError> {
        if self.group.is_empty() {
            return Ok(());
        }
        let dataset = self.checkpoint.dataset();
        let metric = self.series.map_or(0, |series| series.metric);
        let first_sid = self.group.first_sid;
        let key = ChunkKey { day: self.day.0, local: dataset.local, metric, part: self.id, first_sid }.encode();
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(FileWriter::create(dataset.engine(), Family::Chunk, &mut self.checkpoint.files)?),
        };
        dataset.put_file(file, Family::Chunk, &key, &self.group.take(self.day))
    }

    /// Ends the part; it counts from the checkpoint's commit on. A part without pages is not listed.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn finish(mut self) -> Result<(), StoreError> {
        self.write_group()?;
        let written = self.file.take().map(FileWriter::finish).transpose()?;
        self.checkpoint.unfinished -= 1;
        let Some(Tally { keys, bytes, hash }) = written else { return Ok(()) };
        let (min_log_index, max_log_index) = self.log_index.unwrap_or_default();
        let (first_ms, last_ms) = self.range_ms;
        self.checkpoint.parts.push(StoredPart {
            id: self.id,
            kind: self.checkpoint.kind,
            day: self.day,
            min_log_index,
            max_log_index,
            first_ms,
            last_ms,
            keys,
            bytes,
            hash,
        });
        Ok(())
    }
}
