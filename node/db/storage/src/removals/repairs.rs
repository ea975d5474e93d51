//! Bounds how long pending deletes hold up the repair of a damaged day. A new delete could otherwise renew that wait every day.

use super::{ROUND, change, origin};
use crate::StorageHandle;
use crate::shard::LocalShard;
use base::task;
use meta::removal::RemovalCommand;
use model::ShardId;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Purges the pending deletes of each replica whose repair has waited for `--storage.undo-window`. Runs until dropped.
pub(super) async fn run(node: &StorageHandle) {
    let mut damaged_since = BTreeMap::<ShardId, Instant>::new();
    loop {
        tokio::time::sleep(ROUND).await;
        let mut damaged = node.shards().all();
        damaged.retain(|local| local.shard.damaged_days().into_iter().any(|(_, has_samples)| has_samples));
        damaged_since.retain(|id, _| damaged.iter().any(|local| local.id == *id));
        for local in damaged {
            let since = *damaged_since.entry(local.id).or_insert_with(Instant::now);
            if since.elapsed() >= node.cluster().config().storage.undo_window && is_held_up(node, &local).await {
                purge(node, &local).await;
                // If the repair fails all the same, later deletes keep their window.
                damaged_since.remove(&local.id);
            }
        }
    }
}

/// The only replica of a shard cannot be repaired anyway.
async fn is_held_up(node: &StorageHandle, local: &LocalShard) -> bool {
    let has_others = node.cluster().meta().get().shards.get(&local.id.0).is_some_and(|record| record.replicas.len() > 1);
    let shard = Arc::clone(&local.shard);
    let has_pending = move || shard.damaged_days().into_iter().any(|(day, has_samples)| has_samples && shard.has_pending_delete(day));
    has_others && task::blocking(has_pending).await.unwrap_or(false)
}

async fn purge(node: &StorageHandle, local: &LocalShard) {
    let workspace = local.workspace.as_str();
    for removal in local.shard.pending_removals() {
        tracing::warn!(workspace, shard = %local.id, removal, "purging a delete, because the repair of a damaged day waits for it");
        if let Err(error) = change(node.cluster(), workspace, origin(node.cluster(), None), RemovalCommand::Purge { removal }).await {
            return tracing::warn!(workspace, removal, %error, "cannot purge a delete");
        }
    }
}
