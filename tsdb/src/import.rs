//! Batches of imported samples: one day of some series of one shard, encoded as the pages that parts store.
//!
//! The router encodes a batch once. The log entry, the head and the next checkpoint then copy its pages without decoding them.
//!
//! ```text
//! batch:   day u16 | columns n, column* | series*                       (fixed-size integers are little-endian)
//! column:  samples n | first_ms - start of the day n | last_ms - first_ms n | length n, times
//! series:  fp128 u128 | placement u64 | length n, labels | [backlog] | [replica] | page+ | 0
//! backlog: 0 | 2                                                       (from feature level 11 on)
//! replica: 0 | 0 | replica u64, or 0 | 1 | cluster u64 | replica u64   (from feature level 9 on)
//! page:    column number + 1 n | length n, values
//! ```
//!
//! The pages of a series are in time order and do not overlap. A series may occur more than once.

mod read;
#[cfg(test)]
mod tests;

pub use read::{Batch, BatchPage, BatchSeries};

use crate::chunk::{PAGE_SAMPLES, PageCoder, PageInput, PageValues};
use crate::record::{Record, Value};
use crate::store::Day;
use crate::wire::{put_bytes, put_varint};
use bytes::Bytes;
use model::hash::Identity;
use model::limits::ENTRY_BYTES_TARGET;
use model::{Labels, Timestamp};
use std::collections::HashMap;

/// Series of a batch. With the next two limits, this bounds the time for which applying a batch delays live writes.
const SERIES_MAX: usize = 1024;
const PAGES_MAX: usize = 8192;
/// See [`Run::weight`].
const WEIGHT_MAX: usize = 1 << 20;
const PAGE_HISTOGRAMS_MAX: usize = 120;
/// Weight at which a page of histograms ends.
const PAGE_WEIGHT_MAX: usize = 1 << 16;

/// See [`BatchSeries::is_backlog`].
const BACKLOG_MARK: [u8; 2] = [0, 2];

/// Marks a series as scraped by one replica of an HA pair. Its samples do not interleave with those of other sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HaReplica {
    /// The hash of the name of the pair. `None` if the request names the replica, and not the labels of the series.
    pub cluster: Option<u64>,
    /// The result of [`Self::id`].
    pub replica: u64,
}

impl HaReplica {
    const PARTS_SHIFT: u32 = 62;

    /// Returns the hash of the name of a replica. Its two highest bits count the commas in the name, which separate the values of
    /// several replica labels.
    #[must_use]
    pub fn id(name: &str, placement_key: u64) -> u64 {
        let hash = xxhash_rust::xxh3::xxh3_64_with_seed(name.as_bytes(), placement_key);
        ((name.matches(',').count().min(3) as u64) << Self::PARTS_SHIFT) | (hash >> 2)
    }

    /// Returns the hash of the name of a cluster.
    #[must_use]
    pub fn cluster_id(name: &str, placement_key: u64) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(name.as_bytes(), placement_key)
    }

    /// As [`model::replicas::repeats_name`], for the replica with this ID.
    pub(crate) fn is_named_in(labels: &Labels, id: u64, placement_key: u64) -> bool {
        labels.iter().any(|(_, name)| Self::id(name, placement_key) == id)
    }

    /// Whether the names of two IDs have the same number of parts. Otherwise both may name one server.
    pub(crate) fn are_comparable(a: u64, b: u64) -> bool {
        a >> Self::PARTS_SHIFT == b >> Self::PARTS_SHIFT
    }

    fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[0, u8::from(self.cluster.is_some())]);
        out.extend(self.cluster.into_iter().chain([self.replica]).flat_map(u64::to_le_bytes));
    }
}

/// Samples of one series with strictly increasing timestamps.
#[derive(Clone, Copy, Debug)]
pub enum Run<'a> {
    /// Timestamps and values of floats without start times.
    Floats(&'a [Timestamp], &'a [f64]),
    /// Samples of any kind.
    Records(&'a [Record]),
}

impl Run<'_> {
    /// The number of samples.
    #[must_use]
    pub fn len(self) -> usize {
        match self {
            Self::Floats(times, _) => times.len(),
            Self::Records(records) => records.len(),
        }
    }

    /// Whether there is no sample.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// The timestamp of the first sample.
    #[must_use]
    pub fn first_ms(self) -> Option<Timestamp> {
        match self {
            Self::Floats(times, _) => times.first().copied(),
            Self::Records(records) => records.first().map(|record| record.timestamp_ms),
        }
    }

    /// Splits the run into the samples before `at_ms` and the rest.
    #[must_use]
    pub fn split(self, at_ms: Timestamp) -> (Self, Self) {
        match self {
            Self::Floats(times, values) => {
                let at = times.partition_point(|t| *t < at_ms);
                (Self::Floats(&times[..at], &values[..at]), Self::Floats(&times[at..], &values[at..]))
            }
            Self::Records(records) => {
                let (before, rest) = records.split_at(records.partition_point(|record| record.timestamp_ms < at_ms));
                (Self::Records(before), Self::Records(rest))
            }
        }
    }

    /// Estimates the work of coding the samples: 1 for each float, and for each 8 bytes of a decoded histogram.
    #[must_use]
    pub fn weight(self) -> usize {
        match self {
            Self::Floats(times, _) => times.len(),
            Self::Records(records) => records.iter().map(weight_of).sum(),
        }
    }

    /// Cuts the run into pages, and passes each to `visit` with its weight.
    pub fn for_each_page(self, mut visit: impl FnMut(PageInput<'_>, usize)) {
        match self {
            Self::Floats(times, values) => {
                for (times, values) in times.chunks(PAGE_SAMPLES).zip(values.chunks(PAGE_SAMPLES)) {
                    visit(PageInput { times, values: PageValues::Floats(values), starts: &[] }, times.len());
                }
            }
            Self::Records(mut records) => {
                while !records.is_empty() {
                    let (page, rest) = records.split_at(page_length(records));
                    PageInput::with_records(page, |input| visit(input, Run::Records(page).weight()));
                    records = rest;
                }
            }
        }
    }
}

fn weight_of(record: &Record) -> usize {
    1 + record.value.heap_bytes() / 8
}

/// The number of leading records that form one page. At least 1, unless there are none.
fn page_length(records: &[Record]) -> usize {
    let is_float = |record: &Record| matches!(record.value, Value::Float(_));
    let has_floats = records.first().is_some_and(is_float);
    let mut weight = 0;
    let fits = |record: &&Record| {
        let has_room = weight < PAGE_WEIGHT_MAX;
        weight += weight_of(record);
        has_room && is_float(record) == has_floats
    };
    records.iter().take(if has_floats { PAGE_SAMPLES } else { PAGE_HISTOGRAMS_MAX }).take_while(fits).count()
}

/// The batch that a [`BatchWriter`] is filling.
#[derive(Debug, Default)]
struct OpenBatch {
    /// Column numbers by their encoding.
    numbers: HashMap<Vec<u8>, u64>,
    columns: Vec<u8>,
    body: Vec<u8>,
    series: usize,
    pages: usize,
    weight: usize,
}

impl OpenBatch {
    fn is_full(&self) -> bool {
        self.columns.len() + self.body.len() >= ENTRY_BYTES_TARGET || self.pages >= PAGES_MAX || self.weight >= WEIGHT_MAX
    }

    fn column_number(&mut self, column: &[u8]) -> u64 {
        if let Some(number) = self.numbers.get(column) {
            return *number;
        }
        let number = self.numbers.len() as u64;
        self.numbers.insert(column.to_vec(), number);
        self.columns.extend_from_slice(column);
        number
    }
}

/// Encodes samples of one day into batches of bounded size.
#[derive(Debug)]
pub struct BatchWriter {
    day: Day,
    is_backlog: bool,
    open: OpenBatch,
    finished: Vec<Bytes>,
}

impl BatchWriter {
    /// Creates a writer without samples.
    #[must_use]
    pub fn new(day: Day) -> Self {
        Self { day, is_backlog: false, open: OpenBatch::default(), finished: Vec::new() }
    }

    /// Creates a writer that marks its series with [`BatchSeries::is_backlog`]. Binaries before feature level 11 cannot read that mark.
    #[must_use]
    pub fn for_backlog(day: Day) -> Self {
        Self { is_backlog: true, ..Self::new(day) }
    }

    /// Adds samples of a series, all within the writer's day, and returns by about how many bytes the batches grew. `labels` are encoded
    /// with [`crate::rows::push_label`].
    pub fn add(&mut self, coder: &mut PageCoder, identity: Identity, labels: &[u8], run: Run<'_>) -> usize {
        self.add_marked(coder, identity, labels, None, run)
    }

    /// As [`BatchWriter::add`], for a series that may be of an HA replica. Binaries before feature level 9 cannot read that mark.
    pub fn add_marked(
        &mut self,
        coder: &mut PageCoder,
        identity: Identity,
        labels: &[u8],
        ha_replica: Option<HaReplica>,
        run: Run<'_>,
    ) -> usize {
        let (mut column, mut encoded, mut is_begun, mut grown) = (Vec::new(), Vec::new(), false, 0);
        run.for_each_page(|page, weight| {
            if self.open.is_full() || (!is_begun && self.open.series >= SERIES_MAX) {
                self.open.body.extend(std::mem::take(&mut is_begun).then_some(0u8));
                self.end_batch();
            }
            let open = &mut self.open;
            let before = open.columns.len() + open.body.len();
            if !std::mem::replace(&mut is_begun, true) {
                open.body.extend_from_slice(&identity.fp128.to_le_bytes());
                open.body.extend_from_slice(&identity.placement.to_le_bytes());
                put_bytes(&mut open.body, labels);
                if self.is_backlog {
                    open.body.extend_from_slice(&BACKLOG_MARK);
                }
                if let Some(ha_replica) = ha_replica {
                    ha_replica.write(&mut open.body);
                }
                open.series += 1;
            }
            let (first_ms, last_ms) = (page.times[0], page.times[page.times.len() - 1]);
            column.clear();
            put_varint(&mut column, page.times.len() as u64);
            put_varint(&mut column, first_ms.wrapping_sub(self.day.first_ms()).cast_unsigned());
            put_varint(&mut column, last_ms.wrapping_sub(first_ms).cast_unsigned());
            encoded.clear();
            coder.encode_times(page.times, &mut encoded);
            put_bytes(&mut column, &encoded);
            let number = open.column_number(&column);
            put_varint(&mut open.body, number + 1);
            encoded.clear();
            coder.encode_values(page.values, page.starts, &mut encoded);
            put_bytes(&mut open.body, &encoded);
            open.pages += 1;
            open.weight += weight;
            grown += open.columns.len() + open.body.len() - before;
        });
        self.open.body.extend(is_begun.then_some(0u8));
        grown
    }

    fn end_batch(&mut self) {
        let OpenBatch { numbers, columns, body, .. } = std::mem::take(&mut self.open);
        if body.is_empty() {
            return;
        }
        let mut out = Vec::with_capacity(8 + columns.len() + body.len());
        out.extend_from_slice(&self.day.0.to_le_bytes());
        put_varint(&mut out, numbers.len() as u64);
        out.extend_from_slice(&columns);
        out.extend_from_slice(&body);
        self.finished.push(out.into());
    }

    /// Returns the batches that have become full since the last call.
    pub(crate) fn take_finished(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.finished)
    }

    /// Returns the batches, in the order in which their samples were added.
    #[must_use]
    pub fn finish(mut self) -> Vec<Bytes> {
        self.end_batch();
        self.finished
    }
}
