//! The samples that the series of a batch already have, in the head or in parts.

use crate::chunk::{PageCoder, Samples};
use crate::error::{Corruption, StoreError};
use crate::head::{EncodedPage, HeadChunk, OutOfOrder, join};
use crate::import::{BatchPage, BatchSeries};
use crate::record::{Content, Value};
use crate::select::Source;
use crate::shard::Shard;
use crate::state::Deleted;
use crate::store::{Day, StoreView, StoredPage};
use model::Timestamp;
use roaring::RoaringBitmap;
use std::collections::BTreeMap;

/// Pages of parts with their log indexes, by series ID.
pub(super) type StoredPages = BTreeMap<u32, Vec<(EncodedPage, u64)>>;

/// A view of the parts of a day. While it lives, the head keeps the chunks that a concurrent checkpoint moves to newer parts, as it does
/// for a [`crate::ReadView`]. So the head and this view together always hold every sample.
pub(super) struct PinnedStore<'a> {
    shard: &'a Shard,
    flips: u64,
    view: StoreView,
    /// The series in the day's index; `None` if the index is damaged.
    indexed: Option<RoaringBitmap>,
}

impl<'a> PinnedStore<'a> {
    pub(super) fn open(shard: &'a Shard, day: Day) -> Self {
        let flips = shard.readers.hold(|flips, _| flips);
        let view = shard.store().view();
        let indexed =
            view.segments(day.first_ms(), day.last_ms()).try_fold(RoaringBitmap::new(), |all, segment| Some(all | segment.ok()?.all()));
        Self { shard, flips, view, indexed }
    }

    /// Copies the stored pages that overlap the time ranges of `section`, each extended by `reach_ms` on both sides. Its series that the
    /// shard knows must be in the head.
    pub(super) fn read(&self, section: &[BatchSeries<'_>], reach_ms: i64) -> Result<StoredPages, StoreError> {
        let (mut by_metric, mut ranges) = (BTreeMap::<u32, RoaringBitmap>::new(), BTreeMap::new());
        let head = self.shard.head.read();
        for series in section {
            let Some(known) = head.slot_of_fp(series.fp128).and_then(|slot| head.series(slot)) else { continue };
            // An extended range can reach into other days.
            if reach_ms > 0 || self.indexed.as_ref().is_none_or(|indexed| indexed.contains(known.sid)) {
                by_metric.entry(known.metric).or_default().insert(known.sid);
                let (first_ms, last_ms) = extended(series, reach_ms);
                ranges.insert(known.sid, join(ranges.get(&known.sid).copied(), first_ms, last_ms));
            }
        }
        drop(head);
        let mut pages = StoredPages::new();
        let all = ranges.values().fold(None, |all, (first_ms, last_ms)| Some(join(all, *first_ms, *last_ms)));
        let Some((start_ms, end_ms)) = all else { return Ok(pages) };
        self.view.scan_metrics(by_metric.iter().map(|(metric, sids)| (*metric, sids)), start_ms, end_ms, |page| {
            let StoredPage { sid, log_index, count, first_ms, last_ms, times, values, .. } = page;
            if ranges.get(&sid.0).is_some_and(|(from_ms, to_ms)| first_ms <= *to_ms && *from_ms <= last_ms) {
                let page = EncodedPage::copy_of(&BatchPage { count, first_ms, last_ms, times, values });
                pages.entry(sid.0).or_default().push((page, log_index));
            }
        })?;
        Ok(pages)
    }
}

impl Drop for PinnedStore<'_> {
    fn drop(&mut self) {
        self.shard.readers.release(self.flips);
    }
}

/// The time range of a series' pages with `reach_ms` more on both sides.
pub(super) fn extended(series: &BatchSeries<'_>, reach_ms: i64) -> (Timestamp, Timestamp) {
    let (first_ms, last_ms) = series.range();
    (first_ms - reach_ms, last_ms + reach_ms)
}

/// What one series has within the time range of its imported pages.
#[derive(Default)]
pub(super) struct Existing<'a> {
    /// The slot of the series, unless it is new.
    pub(super) slot: Option<u32>,
    /// Its ID, unless it is new.
    pub(super) sid: Option<u32>,
    /// Whether the series has no samples in the head, so that only the import keeps it there.
    pub(super) is_evictable: bool,
    /// Chunks of the head with their log indexes.
    chunks: Vec<(HeadChunk, u64)>,
    stored: &'a [(EncodedPage, u64)],
    samples: Samples,
    found: Vec<(Timestamp, Content)>,
    /// The same with their [ranks](Deleted::rank), until they are sorted.
    ranked: Vec<(Timestamp, i64, Content)>,
}

impl<'a> Existing<'a> {
    /// Reads the head as it is now, which includes the earlier series of the same batch. `stored` was read with `reach_ms`.
    pub(super) fn of(shard: &Shard, series: &BatchSeries<'_>, stored: &'a StoredPages, reach_ms: i64) -> Self {
        let head = shard.head.read();
        let slot = head.slot_of_fp(series.fp128);
        let Some((known, line)) = slot.and_then(|slot| head.series(slot).zip(head.line(slot))) else { return Self::default() };
        let (first_ms, last_ms) = extended(series, reach_ms);
        let out_of_order = line.out_of_order().filter(|pending| pending.times().any(|t| (first_ms..=last_ms).contains(&t)));
        let out_of_order = out_of_order.cloned().map(OutOfOrder::into_chunks).unwrap_or_default();
        let sealed = line.sealed().iter().map(|sealed| &**sealed).chain(&out_of_order);
        let all = sealed.map(|sealed| (&sealed.chunk, sealed.min_index)).chain(line.open());
        let overlapping = all.filter(|(chunk, _)| chunk.first_ms() <= last_ms && first_ms <= chunk.last_ms());
        Self {
            slot,
            sid: Some(known.sid),
            is_evictable: line.is_all_stored(),
            chunks: overlapping.map(|(chunk, log_index)| (chunk.clone(), log_index)).collect(),
            stored: stored.get(&known.sid).map_or(&[], Vec::as_slice),
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.stored.is_empty()
    }

    /// Returns the samples from `from_ms` to `to_ms` that are not deleted, sorted by time.
    pub(super) fn within(
        &mut self,
        from_ms: Timestamp,
        to_ms: Timestamp,
        deleted: &Deleted,
        coder: &mut PageCoder,
        content_of: fn(&Value) -> Content,
    ) -> Result<&[(Timestamp, Content)], Corruption> {
        let Self { chunks, stored, samples, found, ranked, .. } = self;
        found.clear();
        let overlaps = |first_ms: Timestamp, last_ms: Timestamp| first_ms <= to_ms && from_ms <= last_ms;
        let mut collect = |samples: &mut Samples, log_index: u64| {
            let is_visible = |t: Timestamp| overlaps(t, t) && deleted.before(t) <= log_index;
            let floats = samples.ts.iter().zip(&samples.values).filter(|(t, _)| is_visible(**t));
            let rank = deleted.rank(log_index);
            ranked.extend(floats.map(|(t, value)| (*t, rank, Content::Float(value.to_bits()))));
            let records = samples.records.iter().filter(|record| is_visible(record.timestamp_ms));
            ranked.extend(records.map(|record| (record.timestamp_ms, rank, content_of(&record.value))));
            samples.clear();
        };
        for (stored, log_index) in stored.iter().filter(|(stored, _)| overlaps(stored.first_ms, stored.last_ms)) {
            stored.borrowed().decode(coder, samples)?;
            collect(samples, *log_index);
        }
        for (chunk, log_index) in chunks.iter().filter(|(chunk, _)| overlaps(chunk.first_ms(), chunk.last_ms())) {
            chunk.decode(samples)?;
            collect(samples, *log_index);
        }
        ranked.sort_by_key(|(t, rank, _)| (*t, *rank));
        ranked.dedup_by_key(|(t, ..)| *t);
        found.extend(ranked.drain(..).map(|(t, _, content)| (t, content)));
        Ok(found)
    }
}
