//! Decoded stored samples, in slices of a few minutes, with which apply compares late and repeated samples.
//!
//! A slice is used only with the manifest that it was read from, so it never changes a result (`invariants.md` C1).

use super::manifest::Manifest;
use super::scan::StoredPage;
use super::view::StoreView;
use crate::chunk::{PageCoder, Samples};
use crate::error::Corruption;
use crate::record::Content;
use model::Timestamp;
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

const SLICE_MS: i64 = 5 * 60_000;
/// The most samples that one load decodes. Slices beyond that stay unknown.
const LOADED_SAMPLES_MAX: usize = 1 << 20;
/// The memory of a cached slice without its samples.
const SLICE_BYTES: usize = 64;

#[derive(Clone, Copy, Debug)]
struct SliceSample {
    offset_ms: u32,
    is_histogram: bool,
    bits: u64,
}

/// All stored samples of one series in [`SLICE_MS`].
#[derive(Debug)]
struct StoredSlice {
    first_ms: Timestamp,
    /// Sorted by time. `None` if they could not be loaded.
    samples: Option<Box<[SliceSample]>>,
}

impl StoredSlice {
    fn bytes(&self) -> usize {
        SLICE_BYTES + self.samples.as_deref().map_or(0, size_of_val)
    }
}

/// Looks first where regular scrapes put the sample, because each step of a search waits for the memory.
fn sample_at(samples: &[SliceSample], offset_ms: u32) -> Option<SliceSample> {
    let guess = offset_ms as usize * samples.len() / SLICE_MS as usize;
    let (from, to) = (guess.saturating_sub(1), samples.len().min(guess + 2));
    let is_near = (from == 0 || samples[from].offset_ms <= offset_ms) && (to == samples.len() || offset_ms <= samples[to - 1].offset_ms);
    let searched = if is_near { &samples[from..to] } else { samples };
    searched.binary_search_by_key(&offset_ms, |sample| sample.offset_ms).ok().map(|at| searched[at])
}

fn slice_start(t: Timestamp) -> Timestamp {
    t.saturating_sub(t.rem_euclid(SLICE_MS))
}

/// The series to load, by the start of the slice and by metric.
#[derive(Debug, Default)]
pub(crate) struct WantedSlices(BTreeMap<Timestamp, BTreeMap<u32, RoaringBitmap>>);

impl WantedSlices {
    pub(crate) fn add(&mut self, sid: u32, metric: u32, t: Timestamp) {
        self.0.entry(slice_start(t)).or_default().entry(metric).or_default().insert(sid);
    }
}

/// What the cache knows about one sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CachedSample {
    /// What is stored at that time.
    Known(Option<Content>),
    NotLoaded,
    /// Its slice is damaged or too large, so the sample must be read by itself.
    Unknown,
}

/// The slices of one shard.
#[derive(Debug, Default)]
pub(crate) struct SliceCache {
    manifest: Weak<Manifest>,
    /// The result of the last load, by series and start.
    loaded: BTreeMap<(u32, Timestamp), StoredSlice>,
    /// One slice per series, because the next request has the next sample of the same series. Senders repeat the order of the IDs, so
    /// a tree stays in the processor's cache where a hash table does not.
    kept: BTreeMap<u32, StoredSlice>,
    /// The unused bytes of the budget that all shards of the node share.
    free_bytes: Arc<AtomicUsize>,
    #[cfg(test)]
    pub(crate) loads: usize,
}

impl SliceCache {
    /// Looks up a sample to which no delete applies.
    pub(crate) fn get(&self, view: &StoreView, sid: u32, t: Timestamp) -> CachedSample {
        let first_ms = slice_start(t);
        let kept = self.kept.get(&sid).filter(|slice| slice.first_ms == first_ms);
        let Some(slice) = kept.or_else(|| self.loaded.get(&(sid, first_ms))).filter(|_| self.is_of(view)) else {
            return CachedSample::NotLoaded;
        };
        let Some(samples) = &slice.samples else { return CachedSample::Unknown };
        let found = sample_at(samples, (t - first_ms) as u32);
        let content = |sample: SliceSample| if sample.is_histogram { Content::Histogram(sample.bits) } else { Content::Float(sample.bits) };
        CachedSample::Known(found.map(content))
    }

    fn is_of(&self, view: &StoreView) -> bool {
        self.manifest.as_ptr() == Arc::as_ptr(&view.manifest)
    }

    /// Reads slices, and each group of pages only once per slice.
    pub(crate) fn load(&mut self, view: &StoreView, wanted: &WantedSlices) {
        if !self.is_of(view) {
            *self = Self::default();
            self.manifest = Arc::downgrade(&view.manifest);
            self.free_bytes = Arc::clone(&view.dataset.engine().slice_bytes_free);
        }
        #[cfg(test)]
        {
            self.loads += 1;
        }
        self.keep_loaded();
        let mut decoder = SliceDecoder::default();
        for (&first_ms, series) in &wanted.0 {
            let is_complete = decoder.read(view, series, first_ms);
            for sid in series.values().flatten() {
                self.loaded.insert((sid, first_ms), StoredSlice { first_ms, samples: is_complete.then(|| decoder.samples_of(sid)) });
            }
        }
    }

    /// Keeps the last loaded slice of each series as far as the budget allows, and frees the others.
    pub(crate) fn keep_loaded(&mut self) {
        for ((sid, _), slice) in std::mem::take(&mut self.loaded) {
            if let Some(previous) = self.kept.remove(&sid) {
                self.free_bytes.fetch_add(previous.bytes(), Ordering::Relaxed);
            }
            if self.free_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(slice.bytes())).is_ok() {
                self.kept.insert(sid, slice);
            }
        }
    }
}

impl Drop for SliceCache {
    fn drop(&mut self) {
        self.free_bytes.fetch_add(self.kept.values().map(StoredSlice::bytes).sum(), Ordering::Relaxed);
    }
}

/// Where the samples that one page has in a slice are in [`SliceDecoder::samples`].
struct DecodedRange {
    sid: u32,
    log_index: u64,
    samples: std::ops::Range<usize>,
}

#[derive(Default)]
struct SliceDecoder {
    coder: PageCoder,
    times: Vec<Timestamp>,
    page: Samples,
    /// Of all slices so far.
    samples: Vec<SliceSample>,
    /// Of the current slice.
    ranges: Vec<DecodedRange>,
}

impl SliceDecoder {
    /// Decodes one slice of `series`, and returns whether it is complete. An error is reported only by the read of a sample that it affects.
    fn read(&mut self, view: &StoreView, series: &BTreeMap<u32, RoaringBitmap>, first_ms: Timestamp) -> bool {
        if self.samples.len() >= LOADED_SAMPLES_MAX {
            return false;
        }
        self.ranges.clear();
        let mut is_complete = true;
        let by_metric = series.iter().map(|(metric, sids)| (*metric, sids));
        let scanned = view.scan_metrics(by_metric, first_ms, first_ms + SLICE_MS - 1, |page| {
            is_complete = is_complete && self.samples.len() < LOADED_SAMPLES_MAX && self.decode(&page, first_ms).is_ok();
        });
        self.ranges.sort_by_key(|range| (range.sid, range.log_index));
        is_complete && scanned.is_ok()
    }

    fn decode(&mut self, page: &StoredPage<'_>, first_ms: Timestamp) -> Result<(), Corruption> {
        self.times.clear();
        self.page.clear();
        self.coder.decode_times(page.times, page.count, &mut self.times)?;
        self.coder.decode_samples(&self.times, page.values, &mut self.page)?;
        let is_inside = |t: Timestamp| (first_ms..first_ms + SLICE_MS).contains(&t);
        let floats = self.page.ts.iter().zip(&self.page.values).filter(|(t, _)| is_inside(**t));
        let floats = floats.map(|(t, value)| (*t, Content::Float(value.to_bits())));
        let records = self.page.records.iter().filter(|record| is_inside(record.timestamp_ms));
        let start = self.samples.len();
        for (t, content) in floats.chain(records.map(|record| (record.timestamp_ms, record.value.content()))) {
            let (Content::Float(bits) | Content::Histogram(bits)) = content;
            self.samples.push(SliceSample { offset_ms: (t - first_ms) as u32, is_histogram: content.is_histogram(), bits });
        }
        self.ranges.push(DecodedRange { sid: page.sid.0, log_index: page.log_index, samples: start..self.samples.len() });
        Ok(())
    }

    /// Where pages overlap, the lowest log index wins (`invariants.md` C3).
    fn samples_of(&self, sid: u32) -> Box<[SliceSample]> {
        let start = self.ranges.partition_point(|range| range.sid < sid);
        let mut samples = Vec::new();
        for range in self.ranges[start..].iter().take_while(|range| range.sid == sid) {
            samples.extend_from_slice(&self.samples[range.samples.clone()]);
        }
        samples.sort_by_key(|sample| sample.offset_ms);
        samples.dedup_by_key(|sample| sample.offset_ms);
        samples.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_sample_is_found_however_irregular_its_slice_is(seconds in prop::collection::btree_set(0..300_u32, 0..40)) {
            let sample = |second: &u32| SliceSample { offset_ms: second * 1000, is_histogram: false, bits: (*second).into() };
            let samples: Vec<SliceSample> = seconds.iter().map(sample).collect();
            for second in 0..300 {
                let found = sample_at(&samples, second * 1000).map(|sample| sample.bits);
                prop_assert_eq!(found, seconds.contains(&second).then_some(second.into()));
            }
        }
    }
}
