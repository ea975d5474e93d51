//! Writes the checkpoints of this node's control groups, and purges their logs.

use super::machine::Machine;
use crate::RulesHandle;
use base::task;
use model::ShardId;
use raft::Group;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

/// Returns the replicas of control groups that are open on this node.
pub(super) fn replicas(node: &RulesHandle) -> Vec<(Group, Arc<Machine>)> {
    let meta = node.meta().get();
    let groups =
        meta.shards.values().filter(|record| record.is_control_group()).filter_map(|record| node.groups().group(ShardId(record.shard)));
    groups.filter_map(|group| node.machines().get(group.replica()).map(|machine| (group, machine))).collect()
}

/// Writes checkpoints when they are due. Runs until dropped.
pub async fn run_checkpoints(node: Arc<RulesHandle>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        for (group, machine) in replicas(&node).into_iter().filter(|(_, machine)| machine.wants_checkpoint()) {
            checkpoint(&node, &group, machine).await;
        }
    }
}

/// Writes a checkpoint of every replica that has changed, so that the next start has nothing to replay.
pub async fn checkpoint_all(node: &RulesHandle) {
    for (group, machine) in replicas(node) {
        checkpoint(node, &group, machine).await;
    }
}

async fn checkpoint(node: &RulesHandle, group: &Group, machine: Arc<Machine>) {
    if node.keys().seal.encrypts() && node.meta().get().level < meta::LEVEL_CLUSTER_KEY {
        return;
    }
    let shard = group.shard();
    match task::blocking(move || machine.checkpoint()).await {
        Ok(Ok(Some(point))) => {
            if let Err(error) = group.checkpointed(point).await {
                tracing::warn!(%shard, %error, "cannot purge the log of a control group");
            }
        }
        Ok(Ok(None)) => {}
        Ok(Err(error)) => tracing::error!(%shard, %error, "cannot write the checkpoint of a control group"),
        Err(error) => tracing::error!(%shard, %error, "the checkpoint of a control group was aborted"),
    }
}

/// Returns the applied index and a hash of the state of the local replica, if `shard` is a control group that has one.
pub async fn digest(node: &RulesHandle, shard: ShardId) -> Option<(u64, u64)> {
    let machine = node.machines().get(node.groups().group(shard)?.replica())?;
    task::blocking(move || machine.digest()).await.ok()?
}
