//! Writes the checkpoints of this node's control groups, and purges their logs.

use crate::machine::{Machine, Machines};
use crate::state::State;
use base::task;
use cluster::ClusterHandle;
use model::ShardId;
use raft::Group;
use std::sync::Arc;
use std::time::Duration;

/// Released versions log under this name, and operators may filter by it.
const LOG_TARGET: &str = "rules::group::checkpoints";
const INTERVAL: Duration = Duration::from_secs(2);

/// Returns the replicas of control groups that are open on this node.
pub(super) fn replicas<S: State>(node: &ClusterHandle, machines: &Machines<S>) -> Vec<(Group, Arc<Machine<S>>)> {
    let meta = node.meta().get();
    let groups =
        meta.shards.values().filter(|record| record.is_control_group()).filter_map(|record| node.groups().group(ShardId(record.shard)));
    groups.filter_map(|group| machines.get(group.replica()).map(|machine| (group, machine))).collect()
}

/// Writes checkpoints when they are due. Runs until dropped.
pub async fn run_checkpoints<S: State>(node: &ClusterHandle, machines: &Machines<S>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        for (group, machine) in replicas(node, machines).into_iter().filter(|(_, machine)| machine.wants_checkpoint()) {
            checkpoint(node, &group, machine).await;
        }
    }
}

/// Writes a checkpoint of every replica that has changed, so that the next start has nothing to replay.
pub async fn checkpoint_all<S: State>(node: &ClusterHandle, machines: &Machines<S>) {
    for (group, machine) in replicas(node, machines) {
        checkpoint(node, &group, machine).await;
    }
}

async fn checkpoint<S: State>(node: &ClusterHandle, group: &Group, machine: Arc<Machine<S>>) {
    if machine.is_encrypted() && node.meta().get().level < meta::LEVEL_CLUSTER_KEY {
        return;
    }
    let shard = group.shard();
    match task::blocking(move || machine.checkpoint()).await {
        Ok(Ok(Some(point))) => {
            if let Err(error) = group.checkpointed(point).await {
                tracing::warn!(target: LOG_TARGET, %shard, %error, "cannot purge the log of a control group");
            }
        }
        Ok(Ok(None)) => {}
        Ok(Err(error)) => tracing::error!(target: LOG_TARGET, %shard, %error, "cannot write the checkpoint of a control group"),
        Err(error) => tracing::error!(target: LOG_TARGET, %shard, %error, "the checkpoint of a control group was aborted"),
    }
}

/// Returns the applied index and a hash of the state of the local replica, if `shard` is a control group that has one.
pub async fn digest<S: State>(node: &ClusterHandle, machines: &Machines<S>, shard: ShardId) -> Option<(u64, u64)> {
    let machine = machines.get(node.groups().group(shard)?.replica())?;
    task::blocking(move || machine.digest()).await.ok()?
}
