//! What the cold days of this node's replicas mean for the verdict on the cluster.

use super::store;
use crate::StorageHandle;
use std::collections::BTreeSet;

/// Whether a replica on this node has cold days, and the cluster has no schedule for backups.
#[must_use]
pub fn lacks_backups(node: &StorageHandle) -> bool {
    node.cluster().config().backup.interval.is_none() && node.shards().all().iter().any(|local| !local.shard.cold().days.is_empty())
}

/// The workspaces with cold days that this node cannot read, because it cannot use the store or has found damage.
#[must_use]
pub fn unreadable_workspaces(node: &StorageHandle) -> BTreeSet<String> {
    let lacks_store =
        node.cluster().config().cold.store.location.is_none() || store::last_check(node).is_some_and(|check| check.outcome.is_err());
    let mut shards = node.shards().all();
    shards.retain(|local| {
        let (cold, work) = (local.shard.cold(), local.cold.lock());
        cold.retained().any(|day| lacks_store || work.is_damaged(&day.object.stem))
    });
    shards.iter().map(|local| local.workspace.to_string()).collect()
}
