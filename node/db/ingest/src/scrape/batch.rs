//! The samples of one slot of one target.

use super::catalog::{Fate, Series, Stored};
use super::label_store::{LabelReader, LabelStore};
use super::metadata::Metadata;
use super::report::DURATION;
use crate::split::Contents;
use crate::split::sink::PointExemplar;
use db_client::scrape::ReportSeries;
use db_client::write::RuleSample;
use model::Timestamp;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tsdb::record::Value;
use tsdb::rows::labels_of;

/// Bytes of a row with one float and without labels, in a part.
pub(super) const ROW_BYTES: usize = 61;

/// One sample.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) series: Stored,
    /// [`Fate::Stored`] or [`Fate::Refused`].
    pub(crate) fate: Fate,
    /// Whether the shard probably does not know the series.
    pub(crate) is_new: bool,
    pub(crate) timestamp_ms: Timestamp,
    pub(crate) value: Value,
    /// A range of [`Batch::exemplars`].
    pub(crate) exemplars: Range<u32>,
}

impl Row {
    #[inline]
    pub(super) fn new(series: &Series, is_new: bool, timestamp_ms: Timestamp, value: Value) -> Self {
        Self { series: series.stored, fate: series.fate, is_new, timestamp_ms, value, exemplars: 0..0 }
    }
}

/// All samples of one slot of one target. It can wait in a queue, and can be written again.
#[derive(Debug, Default)]
pub struct Batch {
    /// The report series. They are written first, so that a series limit refuses other series before them.
    pub(crate) reports: Vec<Row>,
    /// The samples of the body, followed by the stale markers.
    pub(crate) rows: Vec<Row>,
    pub(crate) labels: LabelStore,
    pub(crate) exemplars: Vec<PointExemplar>,
    pub(crate) exemplar_labels: Vec<u8>,
    /// Empty unless it is due.
    pub(crate) metadata: Metadata,
    /// What the workspace's rules dropped.
    pub(crate) discarded: Contents,
    /// Exemplars that cannot be stored.
    pub(crate) exemplars_dropped: u32,
    /// The workspace's key of the hashes in the rows.
    pub(crate) hash_key: u64,
    pub(crate) histogram_bytes: usize,
    /// Bytes of the labels that are read for new and refused series.
    pub(crate) needed_label_bytes: usize,
    /// Bytes of the labels of all rows.
    pub(crate) row_label_bytes: usize,
    /// Whether it has waited in the spool. In other batches, an old sample has a timestamp of the target, and is no backlog.
    pub(super) is_spooled: bool,
    /// How many of `rows` an unfinished write has stored.
    pub(super) written_rows: AtomicUsize,
    /// Whether the first of `reports`, which is `up` unless rules drop that, has been written ahead.
    pub(super) is_up_written: AtomicBool,
}

impl Batch {
    /// The memory that it holds, including what it shares with other batches of the target.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let rows = (self.rows.capacity() + self.reports.capacity()) * size_of::<Row>();
        size_of::<Self>() + rows + self.record_bytes() + self.labels.compressed_bytes() + self.metadata.bytes
    }

    /// The number of its samples.
    #[must_use]
    pub fn samples(&self) -> u64 {
        (self.reports.len() + self.rows.len()) as u64
    }

    /// Returns `scrape_duration_seconds`, or another report series if the workspace's rules drop that one.
    #[must_use]
    pub fn report_series(&self) -> Option<ReportSeries> {
        let mut reader = LabelReader::new(&self.labels);
        let stored = self.reports.iter().filter(|row| row.fate == Fate::Stored);
        let labelled = stored.filter_map(|row| Some((row, labels_of(reader.get(row.series.labels)).ok()?)));
        let (row, labels) = labelled.min_by_key(|(_, labels)| labels.metric_name() != DURATION)?;
        let duration_bits = match row.value {
            Value::Float(seconds) if labels.metric_name() == DURATION => Some(seconds.to_bits()),
            _ => None,
        };
        Some(ReportSeries { labels: labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(), duration_bits })
    }

    /// Returns the samples that a write would store, with their labels.
    #[must_use]
    pub fn decoded(&self) -> Vec<RuleSample> {
        let mut reader = LabelReader::new(&self.labels);
        let decode = |row: &Row| {
            let labels = labels_of(reader.get(row.series.labels)).ok()?;
            Some(RuleSample { labels, timestamp_ms: row.timestamp_ms, value: row.value.clone() })
        };
        self.reports.iter().chain(&self.rows).filter(|row| row.fate == Fate::Stored).filter_map(decode).collect()
    }

    /// Joins consecutive batches of one target, as far as they have the same series.
    pub fn joined<'a>(batches: impl Iterator<Item = &'a Arc<Self>>) -> Vec<Arc<Self>> {
        let batches: Vec<&Arc<Self>> = batches.collect();
        let runs = batches.chunk_by(|a, b| a.is_plain() && b.is_plain() && a.hash_key == b.hash_key && a.labels.is_same(&b.labels));
        let join = |run: &[&Arc<Self>]| {
            let mut joined = Self { labels: run[0].labels.clone(), hash_key: run[0].hash_key, ..Self::default() };
            run.iter().for_each(|batch| joined.append(batch));
            Arc::new(joined)
        };
        runs.map(|run| if let [only] = run { Arc::clone(only) } else { join(run) }).collect()
    }

    /// Whether [`Self::append`] copies all of it.
    fn is_plain(&self) -> bool {
        self.metadata.bytes == 0 && !self.is_spooled && !self.is_begun() && !self.is_up_written.load(Ordering::Relaxed)
    }

    /// Whether an unfinished write has stored some of its rows.
    #[must_use]
    pub fn is_begun(&self) -> bool {
        self.written_rows.load(Ordering::Relaxed) > 0
    }

    /// Whether it has a report series, and none is stored.
    #[must_use]
    pub fn lacks_up(&self) -> bool {
        !self.reports.is_empty() && !self.is_begun() && !self.is_up_written.load(Ordering::Relaxed)
    }

    /// The report series that go with the first slice.
    pub(crate) fn unwritten_reports(&self) -> &[Row] {
        &self.reports[usize::from(self.is_up_written.load(Ordering::Relaxed))..]
    }

    fn append(&mut self, later: &Self) {
        let (by, labels_by) = (self.exemplars.len() as u32, self.exemplar_labels.len());
        let shifted = |row: &Row| Row { exemplars: row.exemplars.start + by..row.exemplars.end + by, ..row.clone() };
        self.reports.extend(later.reports.iter().map(shifted));
        self.rows.extend(later.rows.iter().map(shifted));
        let shifted = |one: &PointExemplar| PointExemplar { labels: one.labels.start + labels_by..one.labels.end + labels_by, ..*one };
        self.exemplars.extend(later.exemplars.iter().map(shifted));
        self.exemplar_labels.extend_from_slice(&later.exemplar_labels);
        self.discarded.samples += later.discarded.samples;
        self.discarded.histograms += later.discarded.histograms;
        self.discarded.exemplars += later.discarded.exemplars;
        self.exemplars_dropped += later.exemplars_dropped;
        self.histogram_bytes += later.histogram_bytes;
        self.needed_label_bytes += later.needed_label_bytes;
        self.row_label_bytes += later.row_label_bytes;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.samples() == 0 && self.discarded == Contents::default()
    }

    /// The memory of its samples, which it shares with no other batch.
    pub(super) fn sample_bytes(&self) -> usize {
        self.samples() as usize * size_of::<Row>() + self.record_bytes()
    }

    pub(super) fn record_bytes(&self) -> usize {
        self.histogram_bytes + self.exemplars.len() * size_of::<PointExemplar>() + self.exemplar_labels.len()
    }
}
