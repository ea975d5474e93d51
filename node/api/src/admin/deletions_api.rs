//! `/cluster/workspaces/{id}/undo`: lists the deletions of the workspaces with an ID, undoes one, or purges one.

use super::rule_lists::success;
use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::prometheus::ruler::unavailable;
use api_types::undo::{self as answers, WORKSPACE_KIND};
use axum::response::Response;
use cluster::meta_client::{newest, propose};
use cluster::propagation;
use meta::chosen::NameConflict;
use meta::hidden::{HiddenCommand, HiddenWorkspace};
use meta::removal::FinalCause;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::labels::quote;
use model::time::format_time;
use serde_json::json;
use std::time::Duration;
use storage::reconcile::is_quorum;
use tokio::time::{Instant, timeout_at};

/// How long a workspace waits for the previous one with its ID to be deleted.
const DELETION_TIMEOUT: Duration = Duration::from_secs(10);
/// The deleted workspaces that the status names.
const NOTED_MAX: usize = 5;

/// Waits until the control group of the previous workspace with this ID has stopped it.
pub(crate) async fn await_deletion(node: &ApiHandle, id: &str) -> Result<(), NameConflict> {
    let (mut changes, deadline) = (node.cluster().meta().watch(), Instant::now() + DELETION_TIMEOUT);
    while changes.newest().deleting.contains_key(id) {
        if timeout_at(deadline, changes.changed()).await != Ok(true) {
            return Err(NameConflict::Deleting);
        }
    }
    Ok(())
}

/// Lists the deletions that can be undone, newest first.
pub(super) async fn list(node: &ApiHandle, id: &str) -> Result<Response, ApiError> {
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let mut removals: Vec<_> = meta.hidden_with_id(id).map(|(_, hidden)| shown(hidden)).collect();
    removals.reverse();
    Ok(success(json!({"removals": removals}), None))
}

/// Undoes or purges a deletion.
pub(super) async fn decide(node: &ApiHandle, id: &str, number: &str, command: HiddenCommand) -> Result<Response, ApiError> {
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let missing = || ApiError::new(ErrorType::NotFound, format!("no deletion {} of workspace {id} can be undone", quote(number)));
    let (key, hidden) = meta.hidden_with_id(id).find(|(_, hidden)| number.parse() == Ok(hidden.removal)).ok_or_else(missing)?;
    let is_undo = command == HiddenCommand::Undo;
    if is_undo && !hidden.is_last_holder {
        await_deletion(node, id).await.map_err(unavailable)?;
    }
    let command = MetaCommand::Hidden { key, command, now_ms: node.cluster().time().latest() };
    let response = propose(node.cluster(), command).await.map_err(unavailable)?;
    if let MetaResponse::Conflict { reason, .. } | MetaResponse::Full { reason, .. } = response {
        return Err(ApiError::bad_data(format_args!("cannot undo the deletion: {reason}")));
    }
    let after = newest(node.cluster()).await.map_err(unavailable)?;
    let is_same = |record: &&WorkspaceRecord| record.id == id && record.placement_key == hidden.record.placement_key;
    let kept = after.stored_workspaces().find(is_same);
    // The command may have been repeated, or another one may have come first.
    if response != MetaResponse::Done && kept.is_some() != is_undo {
        return Err(missing());
    }
    propagation::wait(node.cluster()).await;
    let (state, cause) = if is_undo { ("undone", None) } else { ("final", Some(FinalCause::Purged.describe().to_owned())) };
    let warning = kept.and_then(|record| undo_warning(&after, hidden, record));
    Ok(success(json!(answers::Removal { state: state.to_owned(), cause, ..shown(hidden) }), warning))
}

/// Says what has not come back.
fn undo_warning(meta: &MetaState, hidden: &HiddenWorkspace, record: &WorkspaceRecord) -> Option<String> {
    if record.all_shards().iter().filter_map(|shard| meta.shards.get(shard)).any(|shard| !is_quorum(shard, |_| true)) {
        return Some("the workspace has lost nodes meanwhile, and stays unavailable until you run `flotilla ctl recover`".to_owned());
    }
    (record.alias != hidden.record.alias).then(|| "the workspace has lost its alias, which is the ID of another workspace now".to_owned())
}

fn shown(hidden: &HiddenWorkspace) -> answers::Removal {
    let alias = hidden.record.alias.as_ref().map(|alias| format!(" ({alias})")).unwrap_or_default();
    let samples = if hidden.has_samples { "" } else { ", which has no samples" };
    answers::Removal {
        id: hidden.removal,
        kind: WORKSPACE_KIND.to_owned(),
        description: format!("deletion of workspace {}{alias}{samples}", hidden.record.id),
        author: hidden.author.clone(),
        time: format_time(hidden.at_ms),
        until: format_time(hidden.until_ms),
        state: "pending".to_owned(),
        cause: None,
        path: format!("undo/{}", hidden.removal),
    }
}

/// Returns the notes for the status: the newest deleted workspaces, and the drains that wait for one.
pub(super) fn notes(meta: &MetaState) -> Vec<String> {
    let ids: Vec<&str> = meta.hidden.values().rev().take(NOTED_MAX).map(|hidden| hidden.record.id.as_str()).collect();
    let count = meta.hidden.len();
    let deleted = (count > 0).then(|| {
        format!(
            "{count} deleted workspace(s) can be brought back with `flotilla ctl undo --workspace ID`, newest first: {}",
            ids.join(", ")
        )
    });
    let drains = meta.stores.values().filter(|store| store.is_draining).filter_map(|store| {
        let hidden = meta.hidden_needing(store.store_id).next()?;
        Some(format!("the drain of node {} waits, because {}", store.report.name, hidden.why_store_is_needed()))
    });
    deleted.into_iter().chain(drains).collect()
}
