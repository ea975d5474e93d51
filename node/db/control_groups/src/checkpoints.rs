//! Writes the checkpoints of this node's control groups, and purges their logs.

use crate::machine::{Machine, Machines};
use base::task;
use cluster::ClusterHandle;
use db_client::state::State;
use futures::future::BoxFuture;
use model::ShardId;
use raft::Group;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use storage::ControlMachines;

const INTERVAL: Duration = Duration::from_secs(2);

/// Returns the replicas of control groups that are open on this node.
pub(super) fn replicas<S: State>(node: &ClusterHandle, machines: &Machines<S>) -> Vec<(Group, Arc<Machine<S>>)> {
    let meta = node.meta().get();
    let groups =
        meta.shards.values().filter(|record| record.is_control_group()).filter_map(|record| node.groups().group(ShardId(record.shard)));
    groups.filter_map(|group| machines.get(group.replica()).map(|machine| (group, machine))).collect()
}

/// The replicas of control groups on this node, whatever state they hold.
pub trait ControlReplicas: Debug + Send + Sync {
    /// Returns the function with which the storage layer opens a state machine and registers it here.
    fn opener(&self) -> ControlMachines;
    /// Writes checkpoints when they are due. Runs until dropped.
    fn run_checkpoints(self: Arc<Self>, node: Arc<ClusterHandle>) -> BoxFuture<'static, ()>;
    /// Returns the groups whose checkpoint is due.
    fn due_checkpoints(&self, node: &ClusterHandle) -> Vec<ShardId>;
    /// Writes a checkpoint of every replica that has changed, so that the next start has nothing to replay.
    fn checkpoint_all<'a>(&'a self, node: &'a ClusterHandle) -> BoxFuture<'a, ()>;
    /// Writes the checkpoint of one replica, even if nothing has changed. Returns `false` if it is not open, or the write has failed.
    fn rewrite_checkpoint<'a>(&'a self, node: &'a ClusterHandle, shard: ShardId) -> BoxFuture<'a, bool>;
    /// Returns the applied index and a hash of the state of the local replica, if `shard` is a control group that has one.
    fn digest<'a>(&'a self, node: &'a ClusterHandle, shard: ShardId) -> BoxFuture<'a, Option<(u64, u64)>>;
}

impl<S: State> ControlReplicas for Machines<S> {
    fn opener(&self) -> ControlMachines {
        self.machine_opener()
    }

    fn run_checkpoints(self: Arc<Self>, node: Arc<ClusterHandle>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                for (group, machine) in replicas(&node, &self).into_iter().filter(|(_, machine)| machine.wants_checkpoint()) {
                    checkpoint(&group, machine).await;
                }
            }
        })
    }

    fn due_checkpoints(&self, node: &ClusterHandle) -> Vec<ShardId> {
        replicas(node, self).into_iter().filter(|(_, machine)| machine.wants_checkpoint()).map(|(group, _)| group.shard()).collect()
    }

    fn checkpoint_all<'a>(&'a self, node: &'a ClusterHandle) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            for (group, machine) in replicas(node, self) {
                checkpoint(&group, machine).await;
            }
        })
    }

    fn rewrite_checkpoint<'a>(&'a self, node: &'a ClusterHandle, shard: ShardId) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Some(group) = node.groups().group(shard) else { return false };
            let Some(machine) = self.get(group.replica()) else { return false };
            machine.mark_changed();
            checkpoint(&group, machine).await
        })
    }

    fn digest<'a>(&'a self, node: &'a ClusterHandle, shard: ShardId) -> BoxFuture<'a, Option<(u64, u64)>> {
        Box::pin(async move {
            let machine = self.get(node.groups().group(shard)?.replica())?;
            task::blocking(move || machine.digest()).await.ok()?
        })
    }
}

/// Returns whether the stored checkpoint has the applied state.
async fn checkpoint<S: State>(group: &Group, machine: Arc<Machine<S>>) -> bool {
    let shard = group.shard();
    let written = task::blocking(move || machine.checkpoint()).await;
    match &written {
        Ok(Ok(Some(point))) => {
            if let Err(error) = group.checkpointed(*point).await {
                tracing::warn!(%shard, %error, "cannot purge the log of a control group");
            }
        }
        Ok(Ok(None)) => {}
        Ok(Err(error)) => tracing::error!(%shard, %error, "cannot write the checkpoint of a control group"),
        Err(error) => tracing::error!(%shard, %error, "the checkpoint of a control group was aborted"),
    }
    matches!(written, Ok(Ok(_)))
}
