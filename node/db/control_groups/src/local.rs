//! Reads the replicas on this node without their leaders.

use crate::machine::Machines;
use cluster::ClusterHandle;
use db_client::leadership::LocalReplicas;
use db_client::state::{GroupState, State};
use futures::future::BoxFuture;
use model::ShardId;
use std::sync::Arc;
use tokio::time::Instant;

/// The replicas of control groups on this node.
#[derive(Debug)]
pub struct OpenReplicas<S> {
    /// Has their Raft groups.
    pub cluster: Arc<ClusterHandle>,
    /// Has their states.
    pub machines: Machines<S>,
}

impl<S: State> LocalReplicas<S> for OpenReplicas<S> {
    fn read(&self, group: ShardId, read: &mut dyn FnMut(&GroupState<S>)) {
        if let Some(machine) = self.cluster.groups().group(group).and_then(|local| self.machines.get(local.replica())) {
            read(&machine.state());
        }
    }

    fn catch_up(&self, group: ShardId, deadline: Instant) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(local) = self.cluster.groups().group(group) else { return false };
            let Some((_, leader)) = local.status().leader else { return false };
            let Ok(index) = self.cluster.barrier().confirm(group, leader, deadline).await else { return false };
            local.wait_applied(index, deadline).await.is_ok()
        })
    }
}
