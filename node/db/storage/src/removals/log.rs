//! Writes a line for each change that removes samples, on every node.

use cluster::ClusterHandle;
use meta::MetaState;
use meta::hidden::HiddenWorkspace;
use meta::removal::{Removal, RemovalState, Removed};
use meta::state::WorkspaceRecord;
use model::time::{format_duration, format_time};
use std::collections::BTreeSet;

/// Says in words what a removal hides.
#[must_use]
pub fn describe(removed: &Removed) -> String {
    match removed {
        Removed::Series { selectors, start_ms, end_ms, .. } => {
            let bound = |word: &str, time_ms: i64| {
                let is_open = tsdb::store::Day::of(time_ms).is_none();
                if is_open { String::new() } else { format!(" {word} {}", format_time(time_ms)) }
            };
            format!("delete of {selectors}{}{}", bound("from", *start_ms), bound("until", *end_ms))
        }
        Removed::Retention { from_ms, to_ms } => {
            format!("retention lowered from {} to {}", format_duration(*from_ms), format_duration(*to_ms))
        }
        Removed::RetentionRule { selector, days, previous_days: None, .. } => format!("retention rule of {days}d for {selector}"),
        Removed::RetentionRule { selector, days, previous_days: Some(previous), .. } => {
            format!("retention rule for {selector} lowered from {previous}d to {days}d")
        }
    }
}

/// Runs until dropped. At the start, only pending removals get a line.
pub(super) async fn run(node: &ClusterHandle) {
    let mut changes = node.meta().watch();
    let mut known = std::sync::Arc::new(MetaState::default());
    loop {
        let meta = changes.newest();
        for (id, workspace) in &meta.workspaces {
            let before = known.workspaces.get(id).map(|before| &before.service.removals);
            let is_news = |removal: &&Removal| before.map_or(removal.is_pending(), |before| before.get(removal.id) != Some(removal));
            workspace.service.removals.list.iter().filter(is_news).for_each(|removal| log(id, removal));
        }
        log_deletions(&known, &meta);
        known = meta;
        if !changes.changed().await {
            return;
        }
    }
}

fn log_deletions(known: &MetaState, meta: &MetaState) {
    for (key, hidden) in meta.hidden.changes_since(&known.hidden) {
        if let Some(HiddenWorkspace { record, removal, author, until_ms, .. }) = hidden.filter(|_| !known.hidden.contains_key(key)) {
            let until = format_time(*until_ms);
            tracing::warn!(workspace = record.id, removal, author, until, "a workspace is deleted; `flotilla ctl undo` brings it back");
        }
    }
    let exists = |record: &WorkspaceRecord| meta.workspaces.get(&record.id).is_some_and(|now| now.placement_key == record.placement_key);
    for hidden in known.hidden.values().filter(|hidden| exists(&hidden.record)) {
        tracing::info!(workspace = hidden.record.id, removal = hidden.removal, "the deletion of a workspace is undone");
    }
    let hidden: BTreeSet<u64> = meta.hidden.values().map(|hidden| hidden.record.placement_key).collect();
    for record in known.stored_workspaces().filter(|record| !exists(record) && !hidden.contains(&record.placement_key)) {
        tracing::info!(workspace = record.id, "a workspace is erased with all its samples");
    }
}

fn log(workspace: &str, Removal { id, removed, author, until_ms, state, .. }: &Removal) {
    let change = describe(removed);
    match state {
        RemovalState::Pending => {
            let until = format_time(*until_ms);
            let remedy = if matches!(removed, Removed::Retention { .. }) { "raising the retention" } else { "`flotilla ctl undo`" };
            tracing::warn!(workspace, removal = id, author, change, until, "samples are hidden; {remedy} brings them back");
        }
        RemovalState::Undoing => {}
        RemovalState::Undone => tracing::info!(workspace, removal = id, change, "a removal is undone"),
        RemovalState::Final(cause) => {
            tracing::warn!(workspace, removal = id, author, change, cause = cause.describe(), "a removal is final")
        }
    }
}
