//! Deleting what neither the manifest nor a view lists.

use super::manifest::{Manifest, StoredPart};
use super::{Dataset, ShardStore, StoreInner, StoreView};
use crate::db::KeyRange;
use crate::error::StoreError;
use crate::keys::{ChunkKey, Family, HeadKey};
use rocksdb::WriteBatch;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

const BATCH_KEYS_MAX: usize = 10_000;

impl StoreInner {
    pub(super) fn reclaim(&self) -> Result<(), StoreError> {
        if self.ensure_live().is_err() {
            return Ok(());
        }
        let _alone = self.reclaiming.lock();
        let (parts, generations) = self.removable();
        let (engine, local) = (self.dataset.engine(), self.dataset.local);
        for generation in &generations {
            let prefix = [self.dataset.local.to_be_bytes(), generation.to_be_bytes()].concat();
            engine.delete_and_count(KeyRange { family: Family::Head, day: None, local }, &prefix, false)?;
        }
        let mut stuck = Vec::new();
        let emptied = self.delete_emptied_days(&parts)?;
        for part in &parts {
            let range = self.range_of(part);
            let delete = || self.delete_part(part).map(|()| engine.note_dead(range, part.bytes, false));
            match if emptied.contains(&range) { Ok(()) } else { delete() } {
                Ok(()) => {}
                // Blocks that cannot be read hide their keys: the bytes stay, and must not keep checkpoints from being written.
                Err(error) if error.is_damage() => {
                    tracing::warn!(part = part.id, day = part.day.0, %error, "cannot delete a part that is no longer listed");
                    stuck.push(part.id);
                    continue;
                }
                Err(error) => return Err(error),
            }
            if part.kind.family() == Family::Index {
                self.dataset.forget_segment(part.id);
            }
        }
        let mut state = self.state.lock();
        state.stale_generations.retain(|generation| !generations.contains(generation));
        state.unlisted.retain(|part| stuck.contains(&part.id) || !parts.contains(part));
        Ok(())
    }

    fn range_of(&self, part: &StoredPart) -> KeyRange {
        KeyRange { family: part.kind.family(), day: Some(part.day.0), local: self.dataset.local }
    }

    /// Deletes and returns the days of `parts` in which nothing is listed or held. Their files go at once, which needs no free space.
    fn delete_emptied_days(&self, parts: &[StoredPart]) -> Result<BTreeSet<KeyRange>, StoreError> {
        let mut emptied: BTreeSet<KeyRange> = parts.iter().map(|part| self.range_of(part)).collect();
        if !emptied.is_empty() {
            for part in self.held_manifests().iter().flat_map(|manifest| &manifest.parts) {
                emptied.remove(&self.range_of(part));
            }
        }
        emptied.iter().try_for_each(|range| self.dataset.engine().delete_and_count(*range, &range.prefix(), true))?;
        Ok(emptied)
    }

    /// Unlisted parts and stale generations that no view holds. A view made later holds the current manifest: it cannot either.
    fn removable(&self) -> (Vec<StoredPart>, Vec<u32>) {
        let mut state = self.state.lock();
        if state.is_checkpointing {
            // The parts being ingested are unlisted too.
            return (Vec::new(), Vec::new());
        }
        state.older.retain(|manifest| manifest.strong_count() > 0);
        let held: Vec<Arc<Manifest>> = state.older.iter().filter_map(Weak::upgrade).collect();
        let parts = state.unlisted.iter().filter(|part| !held.iter().any(|m| m.lists(part.id))).copied().collect();
        let is_held = |generation: &u32| held.iter().any(|m| m.generation == *generation);
        let generations = state.stale_generations.iter().filter(|generation| !is_held(generation)).copied().collect();
        (parts, generations)
    }

    /// Deletes a part's keys, walking from metric (or section) to metric: other parts' keys lie between.
    fn delete_part(&self, part: &StoredPart) -> Result<(), StoreError> {
        let engine = self.dataset.engine();
        let family = part.kind.family();
        let (day, local) = (part.day.0, self.dataset.local);
        let key = |metric, part| ChunkKey { day, local, metric, part, first_sid: 0 }.encode();
        let mut iterator = self.dataset.iterate(family, &[&day.to_be_bytes()[..], &local.to_be_bytes()].concat(), false);
        let mut batch = WriteBatch::default();
        iterator.seek(key(0, part.id));
        while let Some(found) = iterator.key() {
            let found = ChunkKey::decode(found).map_err(crate::db::corrupt(family, found))?;
            if found.part == part.id {
                engine.delete(&mut batch, family, &found.encode());
                if batch.len() >= BATCH_KEYS_MAX {
                    engine.write(std::mem::take(&mut batch))?;
                }
                iterator.next();
            } else if found.part < part.id {
                iterator.seek(key(found.metric, part.id));
            } else {
                match found.metric.checked_add(1) {
                    Some(metric) => iterator.seek(key(metric, part.id)),
                    None => break,
                }
            }
        }
        engine.check(family, &iterator)?;
        engine.write(batch)
    }
}

impl ShardStore {
    /// Counts what was deleted before the last start and still takes space, for [`crate::db::Db::free_space`]. Reads a block of a file at each end
    /// of a day; needed once after a start.
    ///
    /// # Errors
    /// RocksDB does not tell which files there are.
    pub fn look_for_dead_space(&self) -> Result<(), StoreError> {
        let view = self.view();
        for family in [Family::Chunk, Family::Index] {
            let mut listed = BTreeMap::<u16, u64>::new();
            for part in view.parts().iter().filter(|part| part.kind.family() == family) {
                *listed.entry(part.day.0).or_default() += part.bytes;
            }
            self.0.dataset.engine().look_for_dead(family, self.0.dataset.local, &listed)?;
        }
        Ok(())
    }

    /// Whether pages of replaced checkpoints are left, because somebody reads them.
    pub(crate) fn has_replaced_pages(&self) -> bool {
        !self.0.state.lock().stale_generations.is_empty()
    }

    /// Bytes of the parts that `view` lists and the present manifest does no more: they stay on disk while the view is read.
    #[must_use]
    pub fn replaced_bytes(&self, view: &StoreView) -> u64 {
        let current = Arc::clone(&self.0.state.lock().current);
        let listed: BTreeSet<u64> = current.parts.iter().map(|part| part.id).collect();
        view.parts().iter().filter(|part| !listed.contains(&part.id)).map(|part| part.bytes).sum()
    }
}

/// Generations with pages, other than the current one, in order.
pub(super) fn stale_generations(dataset: &Dataset, current: u32) -> Result<Vec<u32>, StoreError> {
    let mut stale = Vec::new();
    let mut iterator = dataset.iterate(Family::Head, &dataset.local.to_be_bytes(), true);
    iterator.seek_to_first();
    while let Some(key) = iterator.key() {
        let generation = HeadKey::decode(key).map_err(crate::db::corrupt(Family::Head, key))?.generation;
        if generation != current {
            stale.push(generation);
        }
        match generation.checked_add(1) {
            Some(next) => iterator.seek(HeadKey { local: dataset.local, generation: next, page: 0 }.encode()),
            None => break,
        }
    }
    dataset.engine().check(Family::Head, &iterator)?;
    Ok(stale)
}
