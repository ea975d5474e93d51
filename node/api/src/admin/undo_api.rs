//! `undo` of a workspace: lists its removals, undoes one, or makes one final.

use super::rule_lists::success;
use crate::ApiHandle;
use crate::access::{Granted, change};
use crate::http::error::{ApiError, ErrorType};
use crate::prometheus::admin_api::{api_error, ensure_enabled};
use crate::prometheus::ruler::unavailable;
use crate::routes::{Endpoint, Operation, PrometheusEndpoint, RetentionEndpoint, UndoEndpoint};
use api_types::undo as answers;
use auth::Action;
use axum::response::Response;
use cluster::meta_client::newest;
use cluster::propagation;
use meta::MetaState;
use meta::removal::{FinalCause, Removal, RemovalCommand, RemovalState, Removed};
use meta::state::WorkspaceRecord;
use model::labels::quote;
use model::time::{format_duration, format_time};
use serde_json::json;
use storage::{admin, removals};

const MISSING_ADVICE: &str = "give its ID and not its alias; `flotilla ctl status` names the deleted workspaces that can be brought back, \
                              and any other needs `flotilla ctl backup restore --workspace ID`";

/// Returns the workspace with all changes that were acknowledged before the call.
pub(super) async fn newest_workspace(node: &ApiHandle, id: &str) -> Result<WorkspaceRecord, ApiError> {
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    meta.workspaces.get(id).cloned().ok_or_else(|| ApiError::new(ErrorType::NotFound, format!("there is no workspace {id}")))
}

/// Says how many entries a list leaves out.
pub(super) fn hidden_warning(count: usize) -> Option<String> {
    (count > 0).then(|| format!("{count} further entries are not shown, because you may not read what they concern"))
}

/// Lists the removals that the caller may see, newest first.
pub(crate) async fn list(node: &ApiHandle, id: &str, granted: &Granted) -> Result<Response, ApiError> {
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let missing = || ApiError::new(ErrorType::NotFound, format!("there is no workspace {id}; {MISSING_ADVICE}"));
    let workspace = meta.workspaces.get(id).ok_or_else(missing)?;
    let is_visible = |removal: &&Removal| {
        let (endpoint, action) = match removal.removed {
            Removed::Series { .. } => (Endpoint::Prometheus(PrometheusEndpoint::DeleteSeries), Action::DeleteSeries),
            Removed::Retention { .. } => {
                (Endpoint::Control(Operation::DescribeWorkspaceConfiguration), Action::DescribeWorkspaceConfiguration)
            }
            Removed::RetentionRule { .. } => (Endpoint::Retention(RetentionEndpoint::Get), Action::GetRetentionRules),
        };
        granted.allows(node, endpoint, action, id, None)
    };
    let all = &workspace.service.removals.list;
    let visible: Vec<_> = all.iter().rev().filter(is_visible).map(shown).collect();
    Ok(success(json!({"removals": visible}), hidden_warning(all.len() - visible.len())))
}

/// Undoes or purges the removal that `url_path` ends with. The kind in that path has decided which action the caller needs.
pub(crate) async fn decide(node: &ApiHandle, endpoint: UndoEndpoint, id: &str, url_path: &str) -> Result<Response, ApiError> {
    let mut segments = url_path.rsplit('/');
    let number = segments.next().unwrap_or_default();
    let kind = segments.next().unwrap_or_default();
    if kind == "deletes" {
        ensure_enabled(node)?;
    }
    let find = |workspace: &WorkspaceRecord| {
        let found = number.parse().ok().and_then(|number| workspace.service.removals.get(number));
        let missing = || ApiError::new(ErrorType::NotFound, format!("workspace {id} has no removal {} under {kind}", quote(number)));
        found.filter(|removal| kind_of(removal) == kind).cloned().ok_or_else(missing)
    };
    let removal = find(&newest_workspace(node, id).await?)?.id;
    let is_undo = endpoint == UndoEndpoint::UndoRemoval;
    let command = if is_undo { RemovalCommand::Undo { removal } } else { RemovalCommand::Purge { removal } };
    let origin = removals::origin(node.cluster(), change::author());
    let workspace = removals::change(node.cluster(), id, origin, command).await.map_err(api_error)?;
    let mut decided = find(&workspace)?;
    match decided.state {
        RemovalState::Final(cause) if is_undo => {
            let cause = cause.describe();
            return Err(ApiError::bad_data(format_args!("removal {removal} is final, because {cause}; restore its samples from a backup")));
        }
        RemovalState::Undoing | RemovalState::Undone if !is_undo => {
            return Err(ApiError::bad_data(format_args!("removal {removal} is undone, so there is nothing to purge")));
        }
        RemovalState::Undoing => {
            let incomplete =
                |error| unavailable(format_args!("the undo is decided, and completes by itself, but is not complete: {error}"));
            removals::finish_undo(node.storage(), id, removal).await.map_err(incomplete)?;
            decided.state = RemovalState::Undone;
        }
        RemovalState::Final(_) => {
            let incomplete =
                |error| unavailable(format_args!("the purge is decided, and completes by itself, but is not complete: {error}"));
            admin::await_removals(node.storage(), id).await.map_err(incomplete)?;
        }
        RemovalState::Pending | RemovalState::Undone => {}
    }
    propagation::wait(node.cluster()).await;
    let warning = matches!(decided.removed, Removed::Retention { .. }).then(|| retention_warning(node, &workspace, is_undo));
    Ok(success(json!(shown(&decided)), warning.flatten()))
}

/// Says what can still reverse the undo or the purge of a lowered retention.
fn retention_warning(node: &ApiHandle, workspace: &WorkspaceRecord, is_undo: bool) -> Option<String> {
    let meta = node.cluster().meta().get();
    if is_undo {
        let flag_ms = meta.retention_flags(workspace).into_values().max().filter(|flag_ms| *flag_ms < workspace.limits.retention_ms)?;
        let flag = format_duration(flag_ms);
        return Some(format!("raise --storage.tsdb.retention.time too, or the next start of a node lowers the retention to {flag} again"));
    }
    let grace = format_duration(model::time::millis(node.cluster().config().cold.delete_after));
    meta.cold.as_ref().map(|_| format!("shards with expired cold days keep their days for {grace}; raising the retention returns them"))
}

fn kind_of(removal: &Removal) -> &'static str {
    match removal.removed {
        Removed::Series { .. } => "deletes",
        Removed::Retention { .. } => "retention",
        Removed::RetentionRule { .. } => "retention-rules",
    }
}

fn shown(removal: &Removal) -> answers::Removal {
    let (state, cause) = match removal.state {
        RemovalState::Pending => ("pending", None),
        RemovalState::Undoing => ("undoing", None),
        RemovalState::Undone => ("undone", None),
        RemovalState::Final(cause) => ("final", Some(cause.describe().to_owned())),
    };
    answers::Removal {
        id: removal.id,
        kind: kind_of(removal).to_owned(),
        description: removals::describe(&removal.removed),
        author: removal.author.clone(),
        time: format_time(removal.at_ms),
        until: format_time(removal.until_ms),
        state: state.to_owned(),
        cause,
        path: format!("undo/{}/{}", kind_of(removal), removal.id),
    }
}

/// Returns a warning for the status if the nodes of `flotilla prometheus` differ in their retention.
pub(crate) fn warnings(meta: &MetaState) -> Vec<String> {
    let describe = |workspace: &WorkspaceRecord| {
        let flags = meta.retention_flags(workspace);
        flags.values().max().filter(|longest_ms| flags.values().any(|other_ms| other_ms != *longest_ms))?;
        let name = |store: &u64| meta.stores.get(store).map_or("", |record| record.report.name.as_str());
        let values: Vec<String> =
            flags.iter().map(|(store, flag_ms)| format!("{} on {}", format_duration(*flag_ms), name(store))).collect();
        Some(format!("the nodes differ in --storage.tsdb.retention.time ({}); each start applies the longest", values.join(", ")))
    };
    meta.workspaces.values().filter_map(describe).collect()
}

/// Returns a note for the status for each workspace in which a lack of disk space has made removals final.
pub(super) fn notes(meta: &MetaState) -> Vec<String> {
    let describe = |workspace: &WorkspaceRecord| {
        let count = workspace.service.removals.list.iter().filter(|one| one.state == RemovalState::Final(FinalCause::LowDisk)).count();
        let cause = FinalCause::LowDisk.describe();
        (count > 0).then(|| {
            format!("{count} removal(s) of workspace {} became final early, because {cause}; see `flotilla ctl undo`", workspace.id)
        })
    };
    meta.workspaces.values().filter_map(describe).collect()
}
