//! Deletes and lowered retentions that can be undone (`invariants.md` C14): lists them in the meta group, and ends them.

mod log;

pub use log::describe;

use crate::StorageHandle;
use crate::admin::{self, AdminError, Selection};
use crate::shard::LocalShard;
use cluster::ClusterHandle;
use cluster::meta_client::{MetaError, propose};
use futures::future::{BoxFuture, join3};
use meta::hidden::HiddenCommand;
use meta::removal::{ChangeOrigin, Removal, RemovalCommand, RemovalState, Removed, SELECTORS_BYTES_MAX};
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, MetaState};
use std::sync::Arc;
use std::time::Duration;
use tsdb::entry::Settlement;
use tsdb::shard::ExpiryDelay;

const ROUND: Duration = Duration::from_secs(2);

/// Returns the origin of a change that this node proposes now.
#[must_use]
pub fn origin(node: &ClusterHandle, author: Option<String>) -> ChangeOrigin {
    let window_ms = i64::try_from(node.config().storage.undo_window.as_millis()).unwrap_or(i64::MAX);
    ChangeOrigin { author, now_ms: node.time().latest(), window_ms }
}

/// Proposes a change of the removals of a workspace, and returns the workspace after it.
///
/// # Errors
/// The workspace is gone, a ceiling refuses its earlier retention, or the meta group does not answer.
pub async fn change(node: &ClusterHandle, id: &str, origin: ChangeOrigin, command: RemovalCommand) -> Result<WorkspaceRecord, AdminError> {
    match propose(node, MetaCommand::Removal { id: id.to_owned(), origin, command }).await? {
        MetaResponse::Workspace { workspace } => Ok(*workspace),
        MetaResponse::Full { reason, .. } => Err(AdminError::Refused { reason }),
        _ => Err(AdminError::NoWorkspace),
    }
}

/// Deletes samples for a user. The delete is listed first, and can be undone.
///
/// # Errors
/// See [`admin::delete_series`].
pub fn delete_series<'a>(
    node: &'a Arc<StorageHandle>,
    id: &'a str,
    selection: Selection<'a>,
    author: Option<String>,
) -> BoxFuture<'a, Result<(), AdminError>> {
    Box::pin(async move {
        selection.check()?;
        let Selection { matcher_sets, start_ms, end_ms } = selection;
        let removed = Removed::Series { selectors: selectors_text(selection), count: matcher_sets.len(), start_ms, end_ms };
        let origin = origin(node.cluster(), author);
        let at_ms = origin.now_ms;
        let workspace = change(node.cluster(), id, origin, RemovalCommand::Delete { removed: removed.clone() }).await?;
        let listed = workspace.service.removals.list.iter().rfind(|removal| removal.at_ms == at_ms && removal.removed == removed);
        let undoable = listed.filter(|removal| !matches!(removal.state, RemovalState::Final(_)));
        admin::delete_series(node, id, selection, undoable.map(|removal| removal.id)).await
    })
}

fn selectors_text(selection: Selection<'_>) -> String {
    let selector = |set: &Vec<model::Matcher>| format!("{{{}}}", set.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
    let mut text = selection.matcher_sets.iter().map(selector).collect::<Vec<_>>().join(" or ");
    if text.len() > SELECTORS_BYTES_MAX {
        text.truncate(text.floor_char_boundary(SELECTORS_BYTES_MAX - 3));
        text.push_str("...");
    }
    text
}

/// Makes the pending deletes of a workspace final, and removes their samples from all disks.
///
/// # Errors
/// See [`admin::clean_tombstones`].
pub fn clean_tombstones<'a>(node: &'a Arc<StorageHandle>, id: &'a str, author: Option<String>) -> BoxFuture<'a, Result<(), AdminError>> {
    Box::pin(async move {
        change(node.cluster(), id, origin(node.cluster(), author), RemovalCommand::PurgeDeletes).await?;
        admin::await_removals(node, id).await?;
        admin::clean_tombstones(node, id).await
    })
}

/// Waits until all shards have followed the undo of a removal, and notes that.
///
/// # Errors
/// See [`admin::await_removals`].
pub async fn finish_undo(node: &Arc<StorageHandle>, id: &str, removal: u64) -> Result<WorkspaceRecord, AdminError> {
    admin::await_removals(node, id).await?;
    change(node.cluster(), id, origin(node.cluster(), None), RemovalCommand::ConfirmUndo { removal }).await
}

/// Returns what the meta group has decided about the pending deletes of a shard, unless that is nothing.
pub(crate) fn settlement(meta: &MetaState, local: &LocalShard) -> Option<Settlement> {
    let removals = &meta.workspaces.get(local.workspace.as_str())?.service.removals;
    let mut settlement = Settlement::default();
    // This node has not heard of higher IDs yet.
    for id in local.shard.pending_removals().into_iter().filter(|id| *id <= removals.last_id(meta.recoveries.len())) {
        match removals.get(id).map(|removal| removal.state) {
            Some(RemovalState::Pending) => {}
            Some(RemovalState::Undoing | RemovalState::Undone) => settlement.undone.push(id),
            Some(RemovalState::Final(_)) | None => settlement.finalized.push(id),
        }
    }
    (settlement != Settlement::default()).then_some(settlement)
}

/// Whether a replica has applied all that follows from the removals in `meta_revision`.
pub(crate) fn has_followed(node: &StorageHandle, local: &LocalShard, meta_revision: u64) -> bool {
    let meta = node.cluster().meta().get();
    let Some(workspace) = meta.workspaces.get(local.workspace.as_str()) else { return false };
    let now_ms = node.cluster().time().latest();
    let delay = expiry_delay(&meta, workspace, node.cluster().config().cold.delete_after);
    meta.revision >= meta_revision
        && local.shard.limits().version >= workspace.limits.version
        && local.shard.expiry_entry(now_ms, node.cluster().meta().safe_ms(now_ms), delay).is_none()
        && settlement(&meta, local).is_none()
}

/// Returns what keeps the expired days of a workspace from being dropped.
pub(crate) fn expiry_delay(meta: &MetaState, workspace: &WorkspaceRecord, cold_grace: Duration) -> ExpiryDelay {
    let cold_grace_ms = meta.cold.is_some().then(|| i64::try_from(cold_grace.as_millis()).unwrap_or(i64::MAX));
    ExpiryDelay { cold_grace_ms, kept_retention_ms: workspace.kept_retention_ms() }
}

/// Logs the removals of all workspaces, and ends them while this node leads the meta group. Runs until dropped.
pub fn run(node: Arc<StorageHandle>) -> BoxFuture<'static, ()> {
    // A shard without a leader holds up an undo, but must not delay the release of disk space.
    Box::pin(async move {
        join3(log::run(node.cluster()), expire(node.cluster()), finish_undos(&node)).await;
    })
}

async fn expire(node: &ClusterHandle) {
    loop {
        tokio::time::sleep(ROUND).await;
        if node.leads_meta_group()
            && let Err(error) = expire_due(node).await
        {
            tracing::debug!(%error, "cannot make removals final");
        }
    }
}

async fn expire_due(node: &ClusterHandle) -> Result<(), MetaError> {
    let meta = node.meta().get();
    let Ok(now_ms) = node.time().now() else { return Ok(()) };
    let safe_ms = node.meta().safe_ms(now_ms);
    for workspace in meta.workspaces.values() {
        let service = &workspace.service;
        let is_disk_low = service.removals.list.iter().any(Removal::is_pending) && meta.is_disk_low(workspace);
        if service.removals.has_due(safe_ms, is_disk_low) || service.versions.has_due(safe_ms) {
            let origin = ChangeOrigin { now_ms: safe_ms, ..origin(node, None) };
            propose(node, MetaCommand::Removal { id: workspace.id.clone(), origin, command: RemovalCommand::Expire }).await?;
        }
    }
    for (key, hidden) in &meta.hidden {
        if let Some(cause) = meta.purge_cause(hidden, safe_ms) {
            tracing::warn!(workspace = hidden.record.id, cause = cause.describe(), "purging a deleted workspace");
            propose(node, MetaCommand::Hidden { key: *key, command: HiddenCommand::Expire, now_ms: safe_ms }).await?;
        }
    }
    Ok(())
}

async fn finish_undos(node: &Arc<StorageHandle>) {
    loop {
        tokio::time::sleep(ROUND).await;
        let meta = node.cluster().meta().get();
        for workspace in meta.workspaces.values().filter(|_| node.cluster().leads_meta_group()) {
            for removal in workspace.service.removals.list.iter().filter(|removal| removal.state == RemovalState::Undoing) {
                if let Err(error) = finish_undo(node, &workspace.id, removal.id).await {
                    tracing::warn!(workspace = workspace.id, removal = removal.id, %error, "an undo is not complete yet");
                    break;
                }
            }
        }
    }
}
