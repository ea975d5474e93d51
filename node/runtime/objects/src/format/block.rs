//! A block: the samples of some series within one day, as pages in the codecs of parts.
//!
//! ```text
//! block:  length n, compressed labels | columns n, column* | series*           (n is a varint)
//! labels: (length n, encoded labels)*, one for each series
//! column: samples n | length n, times
//! series: page* | 0
//! page:   column number + 1 n | length n, values
//! ```
//!
//! A series may occur more than once, also in other blocks. Its timestamps never repeat.

use super::day::{BlockEntry, hull};
use super::envelope::{compress, decompress};
use model::Labels;
use model::labels::METRIC_NAME;
use std::collections::HashMap;
use tsdb::SelectedSeries;
use tsdb::chunk::{PageCoder, PageInput, PageValues, Samples};
use tsdb::error::Corruption;
use tsdb::import::Run;
use tsdb::rows::{labels_of, push_label};
use tsdb::wire::{Reader, put_bytes, put_varint};

/// Samples of a page, as in a compacted day.
pub(super) const PAGE_SAMPLES: usize = 960;
/// Encoded bytes at which a block ends.
const BLOCK_BYTES: usize = 1 << 20;
/// The same in the cold tier, where a query fetches whole blocks.
const COLD_BLOCK_BYTES: usize = 256 << 10;
/// Bytes of samples from which a cold block ends with its series, unless that repeats too many time columns.
const SMALL_BLOCK_BYTES: usize = 32 << 10;
/// At most one in this many bytes of a small block is a repeated column.
const REPEATED_SHARE: usize = 32;
/// [`Run::weight`] at which a block ends. It bounds the memory of a decoded block.
const BLOCK_WEIGHT: usize = 1 << 20;

#[derive(Debug, Default)]
struct OpenBlock {
    labels: Vec<u8>,
    numbers: HashMap<Vec<u8>, u64>,
    columns: Vec<u8>,
    /// The bytes of those columns that recent blocks have too.
    repeated_bytes: usize,
    body: Vec<u8>,
    weight: usize,
    entry: Option<BlockEntry>,
    is_in_series: bool,
}

/// Cuts series into blocks.
#[derive(Debug, Default)]
pub(crate) struct BlockWriter {
    /// Whether blocks are small and their entries list their series.
    is_cold: bool,
    coder: PageCoder,
    open: OpenBlock,
    /// The time columns of the last [`COLD_BLOCK_BYTES`], each with the bytes written since its block.
    recent: HashMap<Vec<u8>, usize>,
    /// Payloads with their entries, which still lack an offset and a size.
    pub(crate) finished: Vec<(Vec<u8>, BlockEntry)>,
}

impl BlockWriter {
    pub(crate) fn for_cold() -> Self {
        Self { is_cold: true, ..Self::default() }
    }

    pub(crate) fn add(&mut self, series: &SelectedSeries<'_>) {
        let SelectedSeries { sid, labels, timestamps, values, start_timestamps, histograms, .. } = *series;
        for (number, (times, values)) in timestamps.chunks(PAGE_SAMPLES).zip(values.chunks(PAGE_SAMPLES)).enumerate() {
            let starts = start_timestamps.chunks(PAGE_SAMPLES).nth(number).unwrap_or_default();
            // A float with a start is decoded into a record, which is larger.
            let weight = if starts.is_empty() { times.len() } else { 2 * times.len() };
            self.page(sid, labels, PageInput { times, values: PageValues::Floats(values), starts }, weight);
        }
        Run::Records(histograms).for_each_page(|page, weight| self.page(sid, labels, page, weight));
        self.end_series();
        let OpenBlock { columns, body, repeated_bytes, .. } = &self.open;
        if self.is_cold && columns.len() + body.len() >= SMALL_BLOCK_BYTES.max(repeated_bytes * REPEATED_SHARE) {
            self.end_block();
        }
    }

    fn page(&mut self, sid: u32, labels: &Labels, page: PageInput<'_>, weight: usize) {
        let bytes_max = if self.is_cold { COLD_BLOCK_BYTES } else { BLOCK_BYTES };
        if self.open.weight >= BLOCK_WEIGHT || self.open.labels.len() + self.open.columns.len() + self.open.body.len() >= bytes_max {
            self.end_block();
        }
        let (open, mut encoded) = (&mut self.open, Vec::new());
        let (metric, range) = (labels.get(METRIC_NAME).unwrap_or_default(), (page.times[0], page.times[page.times.len() - 1]));
        let first = || BlockEntry { range, metrics: (metric.to_owned(), metric.to_owned()), ..BlockEntry::default() };
        let entry = open.entry.get_or_insert_with(first);
        (entry.samples, entry.range) = (entry.samples + page.times.len() as u64, hull(entry.range, range));
        if !std::mem::replace(&mut open.is_in_series, true) {
            if metric < entry.metrics.0.as_str() {
                metric.clone_into(&mut entry.metrics.0);
            } else if metric > entry.metrics.1.as_str() {
                metric.clone_into(&mut entry.metrics.1);
            }
            entry.series.extend(self.is_cold.then_some(sid));
            labels.iter().for_each(|(name, value)| push_label(&mut encoded, name.as_bytes(), value.as_bytes()));
            put_bytes(&mut open.labels, &encoded);
            encoded.clear();
        }
        let mut column = Vec::new();
        self.coder.encode_times(page.times, &mut encoded);
        put_varint(&mut column, page.times.len() as u64);
        put_bytes(&mut column, &encoded);
        let next = open.numbers.len() as u64 + 1;
        let number = *open.numbers.entry(column).or_insert_with_key(|column| {
            open.columns.extend_from_slice(column);
            open.repeated_bytes += if self.recent.contains_key(column) { column.len() } else { 0 };
            next
        });
        encoded.clear();
        self.coder.encode_values(page.values, page.starts, &mut encoded);
        put_varint(&mut open.body, number);
        put_bytes(&mut open.body, &encoded);
        open.weight += weight;
    }

    fn end_series(&mut self) {
        self.open.body.extend(std::mem::take(&mut self.open.is_in_series).then_some(0u8));
    }

    /// Moves the open block, if it has samples, to `finished`.
    pub(crate) fn end_block(&mut self) {
        self.end_series();
        let OpenBlock { labels, numbers, columns, body, entry, .. } = std::mem::take(&mut self.open);
        let Some(entry) = entry else { return };
        let (mut compressed, mut out) = (Vec::new(), Vec::new());
        compress(&labels, &mut compressed);
        put_bytes(&mut out, &compressed);
        put_varint(&mut out, numbers.len() as u64);
        out.extend_from_slice(&columns);
        out.extend_from_slice(&body);
        if self.is_cold {
            self.recent.retain(|_, age_bytes| {
                *age_bytes += out.len();
                *age_bytes < COLD_BLOCK_BYTES
            });
            self.recent.extend(numbers.into_keys().map(|column| (column, 0)));
        }
        self.finished.push((out, entry));
    }
}

/// Decodes a block.
pub(crate) fn read(payload: &[u8]) -> Result<Vec<(Labels, Samples)>, Corruption> {
    let (mut r, mut coder) = (Reader::new(payload), PageCoder::default());
    let all_labels = decompress(r.bytes()?).ok_or(Corruption::new("labels of a block"))?;
    let (mut all_labels, mut columns, mut weight) = (Reader::new(&all_labels), Vec::new(), 0);
    for _ in 0..r.count(2)? {
        let (count, mut times) = (r.varint_u32()? as usize, Vec::new());
        weight += count;
        if !(1..=PAGE_SAMPLES).contains(&count) || weight > 2 * BLOCK_WEIGHT {
            return Err(Corruption::new("time column of a block"));
        }
        coder.decode_times(r.bytes()?, count, &mut times)?;
        columns.push(times);
    }
    let (mut series, mut weight) = (Vec::new(), 0);
    while !r.rest().is_empty() {
        let labels = labels_of(all_labels.bytes()?).map_err(|_| Corruption::new("labels of a series"))?;
        let mut samples = Samples::default();
        while let Some(number) = r.varint_u32()?.checked_sub(1) {
            let times = columns.get(number as usize).ok_or(Corruption::new("time column of a page"))?;
            let records = samples.records.len();
            coder.decode_samples(times, r.bytes()?, &mut samples)?;
            weight += times.len().max(Run::Records(&samples.records[records..]).weight());
            if weight > 8 * BLOCK_WEIGHT {
                return Err(Corruption::new("size of a block"));
            }
        }
        series.push((labels, samples));
    }
    all_labels.end()?;
    Ok(series)
}
