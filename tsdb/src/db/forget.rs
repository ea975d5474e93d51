//! Leaving no byte on disk of pages that were replaced.
//!
//! RocksDB hides what is deleted at once and lets its bytes lie until some compaction meets them. The meta group's pages hold wrapped keys,
//! and a deleted key must not be found in a file later.

use super::registry::NumberState;
use super::{Db, Engine};
use crate::error::StoreError;
use crate::keys::Family;
use crate::store::ShardStore;
use model::ShardId;
use rocksdb::{BottommostLevelCompaction, CompactOptions};

impl Db {
    /// Writes the files anew in which pages of a shard's replaced checkpoints may lie, also those of replicas that are here no more; tells
    /// whether no file holds any then. Some may while a reader or a transfer uses them, a copy is being received, or a replica is here and
    /// not open: ask again later. Blocks.
    ///
    /// # Errors
    /// RocksDB failed.
    pub fn forget_pages(&self, shard: ShardId) -> Result<bool, StoreError> {
        // Compacting a file that cannot be read would end all writing.
        if self.damaged_files()?.iter().any(|file| file.family == Family::Head) {
            return Ok(false);
        }
        self.reclaim()?;
        let (mut stores, mut others) = (Vec::new(), Vec::new());
        for row in self.0.registry.lock().all() {
            if row.identity.shard != shard {
                others.push(row.local);
                continue;
            }
            match row.open.upgrade().filter(|_| row.state == NumberState::Live) {
                Some(open) => stores.push(ShardStore::from_inner(open)),
                None => return Ok(false),
            }
        }
        for store in &stores {
            store.reclaim()?;
            if store.has_replaced_pages() {
                return Ok(false);
            }
        }
        self.0.engine.compact_pages_beside(&others);
        Ok(true)
    }
}

impl Engine {
    /// Writes all pages anew but those under the numbers of `others`, which are in order.
    fn compact_pages_beside(&self, others: &[u32]) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        let mut from = 0;
        for to in others.iter().copied().map(Some).chain([None]) {
            if to.is_none_or(|to| to > from) {
                let bounds = (from.to_be_bytes(), to.map(u32::to_be_bytes));
                self.rocks.compact_range_cf_opt(self.handle(Family::Head), Some(bounds.0), bounds.1, &options);
            }
            from = to.unwrap_or(from).saturating_add(1);
        }
    }
}
