//! Leaving nothing on this node's disk of wrapped keys that the meta group has let go of: those of deleted workspaces, and such that were wrapped
//! anew since. Without them nobody reads what the data keys sealed, wherever copies of it are.
//!
//! Wrapped keys stand in the log of the meta group and in its checkpoints. Both are replaced by newer ones, and their bytes are hidden, not gone:
//! RocksDB lets them lie until some compaction meets them. So, once replicas of deleted workspaces are destroyed here: a checkpoint without the
//! keys, the log behind it purged, the files of both written anew. The log also goes of what the workspace's shards had last written, which is
//! sealed with keys of this store.

use crate::{PlacementHandle, metrics};
use base::task;
use cluster::meta_client::propose;
use futures::future::BoxFuture;
use meta::keys::KeyCommand;
use meta::{MetaCommand, MetaState};
use model::ShardId;
use raft::{StateMachineError, WaitError};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::reconcile;
use tsdb::error::StoreError;

/// Pause until it may be time.
const RETRY: Duration = Duration::from_secs(1);
/// Pause after a pass, which rewrites files: what is deleted meanwhile goes in one more.
const REST: Duration = Duration::from_secs(20);
/// How long members of the meta group may lag before they have to take a snapshot.
const LAG_PATIENCE: Duration = Duration::from_secs(10);

/// Why keys may still be on the disk.
#[derive(Debug, thiserror::Error)]
enum ShredError {
    #[error(transparent)]
    Checkpoint(#[from] StateMachineError),
    #[error("log of the meta group: {0}")]
    Purge(#[from] WaitError),
    #[error("log: {0}")]
    Log(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
}

/// Runs until dropped.
pub fn run(node: Arc<PlacementHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = node.cluster().meta().watch();
        loop {
            let meta = changes.newest();
            let store_id = node.cluster().store_id().0;
            let is_due = meta.may_hold_old_keys(store_id) && meta.stores.contains_key(&store_id);
            metrics::set_old_keys_on_disk(is_due);
            if !is_due {
                if !changes.changed().await {
                    return;
                }
                continue;
            }
            if !is_time(&node, &meta) {
                tokio::time::sleep(RETRY).await;
                continue;
            }
            match shred(&node).await {
                Ok(true) => tell(&node, KeyCommand::Shredded { store_id, revision: meta.shredding.revision }).await,
                Ok(false) => tracing::debug!("checkpoints that hold removed wrapped keys are still being read"),
                Err(error) => tracing::warn!(%error, "removed wrapped keys may still be on this disk"),
            }
            tokio::time::sleep(REST).await;
        }
    })
}

async fn tell(node: &PlacementHandle, command: KeyCommand) {
    match propose(node.cluster(), MetaCommand::Keys { command }).await {
        Ok(_) => tracing::info!("removed wrapped keys are erased from this disk"),
        Err(error) => tracing::debug!(%error, "cannot report the erasure of old keys yet"),
    }
}

/// Whether what `meta` has let go of is in use no more here: replicas of deleted workspaces are destroyed, and the own replica of the meta group
/// knows of it.
fn is_time(node: &PlacementHandle, meta: &MetaState) -> bool {
    let is_member = node.storage().db().shards().iter().any(|known| known.shard == ShardId::META);
    let revision = node.storage().meta_machine().map(|machine| machine.revision());
    let knows = if is_member { revision >= Some(meta.shredding.revision) } else { true };
    knows && reconcile::strays(node.storage(), meta).is_empty()
}

/// Tells whether nothing is left.
async fn shred(node: &Arc<PlacementHandle>) -> Result<bool, ShredError> {
    let machine = node.storage().meta_machine();
    if let (Some(machine), Some(group)) = (machine, node.cluster().groups().group(ShardId::META)) {
        let writer = Arc::clone(&machine);
        if let Some(point) = task::blocking(move || writer.checkpoint()).await?? {
            group.checkpointed(point).await?;
            group.purge(point, LAG_PATIENCE).await?;
        }
    }
    node.cluster().groups().rewrite_log().await?;
    let db = node.storage().db().clone();
    Ok(task::blocking(move || db.forget_pages(ShardId::META)).await??)
}
