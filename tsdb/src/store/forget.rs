//! Removes series that the shard has forgotten: first from the manifest, and from the database when no view lists them.

use super::manifest::{Manifest, StoredPart};
use super::segment::Segment;
use super::series::read_numbers;
use super::{ShardStore, Step, StoreInner, StoreView};
use crate::entry::id_ranges;
use crate::error::StoreError;
use crate::keys::{Family, SeriesKey};
use roaring::RoaringBitmap;
use rocksdb::WriteBatch;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

const BATCH_KEYS_MAX: usize = 10_000;
/// Consecutive records that are deleted as one range. Many short ranges would slow reads down.
const RANGE_KEYS_MIN: u32 = 1024;

impl StoreView {
    /// The series whose records are listed.
    pub(crate) fn listed_series(&self) -> &RoaringBitmap {
        &self.manifest.series
    }

    /// Parts that are listed later have this number or a higher one.
    pub(crate) fn next_part(&self) -> u64 {
        self.manifest.next_part
    }

    /// The series of the index segments that `is_wanted` selects. Fails if one is damaged.
    pub(crate) fn indexed(&self, is_wanted: impl Fn(&StoredPart) -> bool) -> Result<RoaringBitmap, StoreError> {
        let mut found = RoaringBitmap::new();
        for part in self.manifest.parts_in(Family::Index, i64::MIN, i64::MAX) {
            let part = part?;
            if is_wanted(part) {
                Segment::add_series(&self.dataset, part, &mut found)?;
            }
        }
        Ok(found)
    }
}

impl StoreInner {
    /// The current manifest and those that views hold.
    pub(super) fn held_manifests(&self) -> Vec<Arc<Manifest>> {
        let state = self.state.lock();
        state.older.iter().filter_map(Weak::upgrade).chain([Arc::clone(&state.current)]).collect()
    }
}

impl ShardStore {
    /// Removes those of `sids` from the manifest that no index lists. Durable when it returns.
    pub(crate) fn unlist_series(&self, sids: &RoaringBitmap) -> Result<(), StoreError> {
        let mut unused = sids & self.view().listed_series();
        if !unused.is_empty() {
            unused -= self.view().indexed(|_| true)?;
        }
        if unused.is_empty() {
            return Ok(());
        }
        self.change(|writer| {
            writer.removed_series = unused;
            Ok(())
        })
    }

    /// The series that the manifest or a view lists.
    pub(crate) fn held_series(&self) -> RoaringBitmap {
        self.0.held_manifests().iter().fold(RoaringBitmap::new(), |all, manifest| all | &manifest.series)
    }

    /// Deletes the records of `sids`, none of which is [held](ShardStore::held_series), and has their files compacted. The caller keeps
    /// checkpoints out. Durable with the next flip. O(series of the shard).
    pub(crate) fn delete_records(&self, sids: &RoaringBitmap, stop: &AtomicBool) -> Result<(), StoreError> {
        self.0.ensure_live()?;
        let (dataset, held) = (&self.0.dataset, self.held_series());
        assert!(held.is_disjoint(sids), "{} of the series to delete are listed", held.intersection_len(sids));
        let (engine, local, mut batch) = (dataset.engine(), dataset.local, WriteBatch::default());
        let mut delete = |family, key: &[u8]| {
            engine.delete(&mut batch, family, key);
            if batch.len() >= BATCH_KEYS_MAX { engine.write(std::mem::take(&mut batch)) } else { Ok(()) }
        };
        let key = |sid| SeriesKey { local, sid }.encode();
        for mut range in id_ranges(sids) {
            if range.end() - range.start() >= RANGE_KEYS_MIN {
                engine.delete_range(Family::Series, &key(*range.start()), &key(range.end().saturating_add(1)))?;
            } else {
                range.try_for_each(|sid| delete(Family::Series, &key(sid)))?;
            }
        }
        engine.faults.reached(Step::Records)?;
        // A scan is cheaper than a random read for each series, and does not need the labels.
        let mut iterator = dataset.iterate(Family::Fpr, &local.to_be_bytes(), false);
        iterator.seek_to_first();
        while let Some((key, sealed)) = iterator.item() {
            if stop.load(Ordering::Relaxed) {
                return Err(StoreError::Cancelled);
            }
            if !dataset.read(Family::Fpr, key, sealed, read_numbers)?.iter().any(|sid| held.contains(*sid)) {
                delete(Family::Fpr, key)?;
            }
            iterator.next();
        }
        engine.check(Family::Fpr, &iterator)?;
        engine.write(batch)?;
        engine.erase_all_of(local);
        Ok(())
    }

    /// Whether files may still hold expired or forgotten data of this replica.
    pub(crate) fn awaits_compaction(&self) -> bool {
        self.0.dataset.engine().is_erasing(self.0.dataset.local)
    }
}
