//! What is wrong with the cluster's backups, as far as the meta group knows.

use crate::forget::EXPIRED_AT_ONCE_MAX;
use cluster::ClusterHandle;
use cluster::duty::{Duty, HOUR, Work};
use meta::MetaState;
use meta::backup::{Catalog, Failures, JobState, LOWERED_RETENTION_HOLD_MS, StoredBackup, Task};
use model::Timestamp;
use model::time::format_time;

/// The newest backup of the whole cluster, if it left something out.
pub(crate) fn incomplete(catalog: &Catalog, now_ms: Timestamp) -> Option<(&String, &StoredBackup)> {
    catalog.newest(now_ms, |one| one.is_whole_cluster).filter(|(_, one)| one.left_out > 0)
}

pub(crate) fn damaged(catalog: &Catalog) -> impl DoubleEndedIterator<Item = &String> {
    catalog.backups.iter().filter(|(_, one)| one.damage.is_some()).map(|(id, _)| id)
}

/// The kinds of jobs that only the catalog counts, with their failures.
pub(crate) fn failures(catalog: &Catalog) -> [(&'static str, &Failures); 2] {
    [("verify", &catalog.verify), ("forget", &catalog.forget)]
}

/// Returns the next scheduled backup, and the job that is running.
#[must_use]
pub fn unfinished(node: &ClusterHandle) -> Vec<Work> {
    let (meta, config) = (node.meta().get(), &node.config().backup);
    let running = meta.backup.jobs.iter().find(|job| job.state == JobState::Running);
    let job = running.map(|job| Work::waiting(Duty::Backups, format!("the job {}", job.id), HOUR * 2).at(job.updated_ms.unsigned_abs()));
    let scheduled = config.interval.filter(|_| config.store.location.is_some()).and_then(|interval| {
        let first = running.filter(|job| meta.backup.jobs.len() == 1 && matches!(job.task, Task::Create { workspace: None, .. }));
        let since_ms = meta.backup.last_good.map(|(started_ms, _)| started_ms).or(first.map(|job| job.started_ms));
        let since_ms = since_ms.or_else(|| meta.workspaces.values().map(|workspace| workspace.created_ms).min())?;
        let due_ms = since_ms.saturating_add(model::time::millis(interval));
        Some(Work::due(Duty::Backups, "a good backup of the cluster", due_ms, interval.saturating_add(HOUR)))
    });
    scheduled.into_iter().chain(job).collect()
}

/// Returns the warnings for the cluster status. A node without a backup store has none.
#[must_use]
pub fn warnings(node: &ClusterHandle, meta: &MetaState) -> Vec<String> {
    let (catalog, config, mut lines) = (&meta.backup.catalog, &node.config().backup, Vec::new());
    if config.store.location.is_none() {
        return lines;
    }
    lines.extend(crate::copies::warnings(node));
    if catalog.is_last_good_lost {
        lines.push("no complete and undamaged backup of the cluster is left; run `flotilla ctl backup create`".to_owned());
    }
    if let Some((id, backup)) = incomplete(catalog, crate::jobs::now_ms(node)) {
        lines.push(format!("backup {id} is incomplete for {} workspace(s); see `flotilla ctl backup list`", backup.left_out));
    }
    if let Some(id) = damaged(catalog).next_back() {
        lines.push(format!("{} backup(s) are damaged, the newest is {id}; see `flotilla ctl backup list`", damaged(catalog).count()));
    }
    for (kind, failures) in failures(catalog) {
        lines.extend(
            failures.last_error.as_ref().map(|error| format!("the last {kind} job failed; see `flotilla ctl backup status`: {error}")),
        );
    }
    let expired = catalog.backups.values().filter(|one| one.is_expired).count();
    if expired > 0 && config.interval.is_some() {
        let keep = config.keep;
        lines.push(format!("{expired} backup(s) exceed --backup.keep={keep}; each scheduled backup removes {EXPIRED_AT_ONCE_MAX} of them"));
    }
    lines
}

/// Returns the notes for the cluster status: the workspaces whose lowered retention holds a backup.
#[must_use]
pub fn notes(meta: &MetaState, now_ms: Timestamp) -> Vec<String> {
    let note = |(id, times): (&String, &Vec<i64>)| {
        let until_ms = times.iter().map(|at_ms| at_ms.saturating_add(LOWERED_RETENTION_HOLD_MS)).find(|until_ms| now_ms < *until_ms)?;
        Some(format!("the retention of workspace {id} was lowered, so the last backup from before is kept until {}", format_time(until_ms)))
    };
    meta.backup.lowered_retentions.iter().filter(|(id, _)| meta.workspaces.contains_key(*id)).filter_map(note).collect()
}
