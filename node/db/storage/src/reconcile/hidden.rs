//! Closes the replicas of hidden workspaces, and keeps their data (`invariants.md` C14).
//!
//! Keys are looked up by the ID of the workspace. Work that still runs on a closed replica would therefore seal its values with the key of
//! a successor, and would interfere with the same replica after an undo. Both wait until that work has ended.

use super::close;
use crate::StorageHandle;
use crate::shard::LocalShard;
use base::task;
use cluster::meta_client::propose;
use meta::hidden::HiddenCommand;
use meta::state::ShardRecord;
use meta::{MetaCommand, MetaState};
use model::{ShardId, WorkspaceId};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tsdb::shard::Shard;

/// How often it is checked whether closed replicas are released.
const RELEASE_ROUND: Duration = Duration::from_millis(50);

/// A closed replica that something may still use.
#[derive(Debug)]
struct ClosedReplica {
    id: ShardId,
    workspace: WorkspaceId,
    shard: Weak<Shard>,
}

/// The replicas that were closed and are not released yet.
#[derive(Debug, Default)]
pub(super) struct Closing(Vec<ClosedReplica>);

impl Closing {
    /// Closes the replicas that `meta` hides and forgets their keys. Returns whether all are released.
    pub(super) async fn follow(&mut self, node: &Arc<StorageHandle>, meta: &MetaState) -> bool {
        for (key, hidden) in &meta.hidden {
            for local in hidden.shards.iter().filter_map(|record| node.shards().get(ShardId(record.shard))) {
                match close(node, local.id, local.replica).await {
                    Ok(()) => tracing::info!(shard = %local.id, replica = %local.replica, "replica of a deleted workspace closed"),
                    Err(error) => tracing::debug!(shard = %local.id, %error, "replica of a deleted workspace was not running"),
                }
                self.0.push(ClosedReplica { id: local.id, workspace: local.workspace.clone(), shard: Arc::downgrade(&local.shard) });
                if !hidden.has_samples {
                    node.cluster().tasks().spawn("samples of a deleted workspace", note_samples(Arc::clone(node), *key, local));
                }
            }
        }
        self.0.retain(|closed| closed.shard.strong_count() > 0);
        for record in meta.hidden.values().map(|hidden| &hidden.record) {
            if self.0.iter().all(|closed| closed.workspace.as_str() != record.id) {
                node.keys().forget_incarnation(record);
            }
        }
        self.0.is_empty()
    }

    /// Waits until a further replica is released.
    pub(super) async fn release(&self) {
        while self.0.iter().all(|closed| closed.shard.strong_count() > 0) {
            tokio::time::sleep(RELEASE_ROUND).await;
        }
    }

    /// Whether a shard must not be opened yet, nor the key of its workspace be taken.
    pub(super) fn blocks(&self, node: &StorageHandle, record: &ShardRecord) -> bool {
        let shares_key = |closed: &ClosedReplica| node.keys().seal.encrypts() && closed.workspace.as_str() == record.workspace;
        self.0.iter().any(|closed| closed.id.0 == record.shard || shares_key(closed))
    }
}

/// A write can be acknowledged after the deletion has found the workspace empty.
async fn note_samples(node: Arc<StorageHandle>, key: u64, local: Arc<LocalShard>) {
    if task::blocking(move || local.shard.accepted_samples() > 0).await.unwrap_or(true) {
        let command = MetaCommand::Hidden { key, command: HiddenCommand::NoteSamples, now_ms: node.cluster().time().latest() };
        if let Err(error) = propose(node.cluster(), command).await {
            tracing::warn!(%error, "cannot record that a deleted workspace has samples");
        }
    }
}
