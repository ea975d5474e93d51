//! Lets a sequence of queries share one read barrier per shard.

use model::ShardId;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The log indexes that read barriers have returned.
///
/// A local replica that has one here is read without another barrier. The read then sees all writes that were acknowledged before the
/// first query began, but not necessarily later ones.
#[derive(Debug, Default)]
pub struct Barriers(Mutex<BTreeMap<ShardId, u64>>);

impl Barriers {
    /// Makes the following queries see all writes that have been acknowledged so far. No query may be running.
    pub fn clear(&self) {
        self.0.lock().clear();
    }

    pub(super) fn get(&self, shard: ShardId) -> Option<u64> {
        self.0.lock().get(&shard).copied()
    }

    pub(super) fn set(&self, shard: ShardId, index: u64) {
        self.0.lock().insert(shard, index);
    }
}
