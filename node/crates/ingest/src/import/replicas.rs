//! Chooses one HA replica for each cluster and day, so that imports do not interleave the samples of a pair.
//!
//! The choice outlives a request, because clients such as `vmctl` spread their series over several.

use model::Timestamp;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use storage::shard::twin::Twin;
use tsdb::store::Day;

/// Choices that are remembered, in about 3 MiB. One more makes the node forget them.
const CHOICES_MAX: usize = 100_000;
/// How long a choice holds after it was last used.
const CHOICE_MS: i64 = 3_600_000;

/// The HA replicas that the imports of one node have chosen.
#[derive(Debug, Default)]
pub(super) struct Replicas {
    hasher: RandomState,
    /// The hash of the replica and the time of its last use, by the hash of workspace, cluster and day.
    chosen: Mutex<HashMap<u64, (u64, Timestamp)>>,
}

impl Replicas {
    /// Whether the samples of `twin` on `day` are stored. The first replica that asks is chosen.
    pub(super) fn choose(&self, workspace: &str, twin: &Twin, day: Day, now_ms: Timestamp) -> bool {
        let (key, replica) = (self.hasher.hash_one((workspace, &twin.cluster, day.last_ms())), self.hasher.hash_one(&twin.replica));
        let mut chosen = self.chosen.lock();
        match chosen.get(&key).copied() {
            Some((other, used_ms)) if other != replica && now_ms.saturating_sub(used_ms) < CHOICE_MS => return false,
            None if chosen.len() >= CHOICES_MAX => chosen.clear(),
            _ => {}
        }
        chosen.insert(key, (replica, now_ms));
        true
    }
}
