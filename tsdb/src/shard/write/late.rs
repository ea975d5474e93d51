//! Finds what is stored at the time of a late or repeated sample.

use crate::entry::{SeriesRef, WriteRows};
use crate::error::Corruption;
use crate::head::{Decoded, Head, Line, Series};
use crate::record::{Content, Item};
use crate::shard::Shard;
use crate::shard::apply::Fault;
use crate::shard::judge::settled;
use crate::state::Replicated;
use crate::store::{CachedSample, StoreView, WantedSlices};
use model::{SeriesId, Timestamp};

/// A checkpoint can outdate the first prefetch of a part.
const PREFETCHES_MAX: u32 = 2;

/// The lookups of one part. After the first that needs the disk, those of all further rows are read together.
pub(super) struct LateLookups<'a> {
    shard: &'a Shard,
    scratch: Decoded,
    /// Taken since the head was last locked.
    view: Option<StoreView>,
    has_missed: bool,
    prefetches: u32,
}

impl<'a> LateLookups<'a> {
    pub(super) fn new(shard: &'a Shard) -> Self {
        Self { shard, scratch: Decoded::default(), view: None, has_missed: false, prefetches: 0 }
    }

    pub(super) fn begin_row(&mut self) {
        self.scratch.forget();
    }

    /// Call it whenever the head is unlocked, because chunks may leave it then.
    pub(super) fn forget_view(&mut self) {
        self.view = None;
    }

    /// Looks a sample up in the logical content: the head, then what parts hold. Finds nothing in a cold day.
    pub(super) fn find(&mut self, state: &Replicated, head: &Head, slot: u32, t: Timestamp) -> Result<Option<Content>, Fault> {
        if state.cold.holds(t) {
            return Ok(None);
        }
        let (series, line) = head.series(slot).zip(head.line(slot)).expect("only apply removes a series from its slot");
        for since in state.tombstones.at(t, || self.shard.labels_of_series(series)).search_order(t) {
            if let Some(found) = self.find_since(series, line, t, since)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Looks a sample up among what entry `deleted_before` or a later one wrote.
    fn find_since(&mut self, series: Series<'_>, line: &Line, t: Timestamp, deleted_before: u64) -> Result<Option<Content>, Fault> {
        if let Some(found) = settled(line.find(t, deleted_before, &mut self.scratch)?) {
            return Ok(found);
        }
        // The head is locked, so this view lists every chunk that has left it.
        let view = &*self.view.get_or_insert_with(|| self.shard.store.read().view());
        if deleted_before == 0 {
            let mut slices = self.shard.slices.lock();
            let mut cached = slices.get(view, series.sid, t);
            if cached == CachedSample::NotLoaded {
                self.has_missed = true;
                let mut wanted = WantedSlices::default();
                wanted.add(series.sid, series.metric, t);
                slices.load(view, &wanted);
                cached = slices.get(view, series.sid, t);
            }
            if let CachedSample::Known(found) = cached {
                return Ok(found);
            }
        }
        Ok(view.lookup(SeriesId(series.sid), series.metric, t, deleted_before)?)
    }

    pub(super) fn wants_prefetch(&self) -> bool {
        self.has_missed && self.prefetches < PREFETCHES_MAX
    }

    /// Loads what `rows` will look up. `known` and `created` are their slots. The caller must not hold the head's lock.
    pub(super) fn prefetch(&mut self, mut rows: WriteRows<'_>, known: &[u32], created: &[Option<u32>]) -> Result<(), Corruption> {
        self.forget_view();
        self.has_missed = false;
        self.prefetches += 1;
        let view = self.shard.store().view();
        let head = self.shard.head.read();
        let mut slices = self.shard.slices.lock();
        slices.keep_loaded();
        let mut wanted = WantedSlices::default();
        let mut known = known.iter().copied();
        while let Some(row) = rows.next_row()? {
            let slot = match row.series {
                SeriesRef::Known(_) => known.next(),
                SeriesRef::Created(at) => created[at as usize],
            };
            let Some((series, (first_ms, last_ms))) = slot.and_then(|slot| head.series(slot).zip(head.line(slot)?.stored())) else {
                rows.skip(row)?;
                continue;
            };
            let mut want = |t| {
                if (first_ms..=last_ms).contains(&t) && slices.get(&view, series.sid, t) == CachedSample::NotLoaded {
                    wanted.add(series.sid, series.metric, t);
                }
            };
            for _ in 0..row.samples {
                want(rows.next_sample()?.timestamp_ms);
            }
            for _ in 0..row.records {
                if let Item::Sample(record) = rows.next_record()? {
                    want(record.timestamp_ms);
                }
            }
        }
        drop(head);
        slices.load(&view, &wanted);
        Ok(())
    }
}

impl Drop for LateLookups<'_> {
    fn drop(&mut self) {
        self.shard.slices.lock().keep_loaded();
    }
}
