//! Admission of imported batches on the leader of a shard, and the memory that imports may hold.

use super::LocalShard;
use super::runner::{Outcome, QueuedWrite};
use crate::StorageHandle;
use base::task;
use std::sync::Arc;
use tsdb::import::Batch;

/// Imports may hold one part in this many of the `heads` pool.
const HEADS_SHARE: u64 = 8;

/// Proposes the batch in `part.rows` behind the live writes of the shard, and waits for its outcome. Dropping the future leaves the outcome
/// unknown.
pub async fn submit(node: &StorageHandle, local: &LocalShard, part: QueuedWrite) -> Outcome {
    let status = local.group.status();
    if !status.is_leader {
        return Outcome::NotLeader(status.leader.map(|(_, store)| store));
    }
    // Without the workspace, the batch would pass its import quota.
    if !node.cluster().meta().get().is_at_floor() {
        return Outcome::Unavailable("the shard's leader has not loaded the cluster's metadata yet".to_owned());
    }
    if !has_memory(node) {
        return Outcome::Overloaded;
    }
    let adds_no_series = part.is_backlog && local.allowance.refuses_backlog_series();
    if !part.is_restore && !adds_no_series && !local.allowance.has_room_for_imports() {
        return Outcome::Unavailable("the workspace has used its fair share of the memory for series".to_owned());
    }
    // Applying the batch may read any day, to find the newest sample of a series, and damage would halt this replica.
    if local.shard.damaged_days().iter().any(|(_, has_samples)| *has_samples) {
        return Outcome::Unavailable(format!("shard {} has a damaged day that waits for its repair", local.id));
    }
    let rows = part.rows.clone();
    match task::blocking(move || Batch::read(&rows)?.verify()).await {
        Ok(Ok(())) => local.imports.write(part).await,
        Ok(Err(error)) => Outcome::Unavailable(error.to_string()),
        Err(error) => Outcome::Unavailable(error.to_string()),
    }
}

/// Whether this node has memory for another batch of an import or a thaw.
pub(crate) fn has_memory(node: &StorageHandle) -> bool {
    node.head_room().is_left() && held_bytes(node) < node.cluster().shares().heads / HEADS_SHARE
}

/// The memory that imports hold and that this node can free. Only the leader of a shard can have its series evicted.
fn held_bytes(node: &StorageHandle) -> u64 {
    let held = |local: &Arc<LocalShard>| {
        let memory = local.shard.import_memory();
        memory.unflushed + if memory.evictable > 0 && local.group.status().is_leader { memory.evictable } else { 0 }
    };
    node.shards().all().iter().map(held).sum()
}

/// The replica that holds most imported data, once imports hold half of their share, so that they can continue during its checkpoint.
pub(super) fn due_checkpoint(node: &StorageHandle, is_free: impl Fn(&LocalShard) -> bool) -> Option<Arc<LocalShard>> {
    let unflushed = |local: &Arc<LocalShard>| local.shard.import_memory().unflushed;
    let shards = node.shards().all();
    if shards.iter().map(unflushed).sum::<u64>() < node.cluster().shares().heads / HEADS_SHARE / 2 {
        return None;
    }
    shards.into_iter().filter(|local| unflushed(local) > 0 && is_free(local)).max_by_key(unflushed)
}

/// Whether a replica holds so much imported data that a rewrite must give way to a checkpoint. This happens on followers, which have to
/// apply whatever their leader admits.
pub(super) fn is_overrun(node: &StorageHandle, local: &LocalShard) -> bool {
    local.shard.import_memory().unflushed >= 2 * node.cluster().shares().heads / HEADS_SHARE
}
