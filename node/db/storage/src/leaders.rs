//! Which node to ask first for a shard.

use crate::StorageHandle;
use meta::MetaState;
use model::{ShardId, StoreId};
use parking_lot::Mutex;
use std::collections::HashMap;

/// Remembers which store led each shard when last asked.
#[derive(Debug, Default)]
pub struct LeaderHints(Mutex<HashMap<ShardId, StoreId>>);

impl LeaderHints {
    /// The store to ask first: the local replica's knowledge, the last answer, then each voter in turn.
    ///
    /// The replicas of an impaired node may not hear of a new leader, so their knowledge is not used.
    pub fn leader(&self, node: &StorageHandle, meta: &MetaState, shard: ShardId, attempt: usize) -> Option<StoreId> {
        let group = node.shards().get(shard).map(|local| local.group.clone());
        let control_group =
            || meta.shards.get(&shard.0).filter(|record| record.is_control_group()).and_then(|_| node.cluster().groups().group(shard));
        if let Some((_, store)) =
            group.or_else(control_group).filter(|_| !node.cluster().health().is_impaired()).and_then(|group| group.leader())
        {
            return Some(store);
        }
        if attempt == 0
            && let Some(store) = self.0.lock().get(&shard).copied()
            && !node.cluster().health().should_avoid(store)
        {
            return Some(store);
        }
        let mut voters: Vec<StoreId> = meta.shards.get(&shard.0)?.voting_stores().collect();
        voters.sort_by_key(|store| node.cluster().health().should_avoid(*store));
        voters.get(attempt % voters.len().max(1)).copied()
    }

    /// Removes the hints of shards that no longer exist.
    pub(crate) fn retain_listed(&self, meta: &MetaState) {
        self.0.lock().retain(|shard, _| meta.record(*shard).is_some());
    }

    /// Notes an answer.
    pub fn note(&self, shard: ShardId, leader: Option<StoreId>) {
        let mut hints = self.0.lock();
        match leader {
            Some(store) => hints.insert(shard, store),
            None => hints.remove(&shard),
        };
    }
}
