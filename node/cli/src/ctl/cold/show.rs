//! The responses of the cold tier as text.

use crate::ctl::alerts::show::{escaped, table};
use indicatif::HumanBytes;
use meta::cold::Pause;
use meta::cold::report::{ColdStatus, DamagedDay, Resumed, Rewrite, Verification, WorkspaceStatus};
use model::time::format_duration;

/// Orphans that the text names. The JSON has more.
const ORPHANS_SHOWN: usize = 10;

fn age(seconds: Option<i64>) -> String {
    seconds.map_or_else(|| "off".to_owned(), |seconds| format_duration(seconds.saturating_mul(1000)))
}

fn damage(days: &[DamagedDay]) -> impl Iterator<Item = String> {
    days.iter()
        .map(|DamagedDay { workspace, shard, day, error }| format!("DAMAGED: {day} of workspace {workspace}, shard {shard}: {error}"))
}

fn unanswered(shards: &[u64]) -> impl Iterator<Item = String> {
    shards.iter().map(|shard| format!("INCOMPLETE: the leader of shard {shard} did not answer"))
}

/// Errors can quote the store's server.
fn joined(lines: impl IntoIterator<Item = String>) -> String {
    lines.into_iter().map(|line| escaped(&line)).collect::<Vec<_>>().join("\n")
}

pub(super) const fn pause_reason(pause: Pause) -> &'static str {
    match pause {
        Pause::Conflict => "another cluster has used the same folder of the store",
        Pause::Recovery => "the cluster was recovered",
    }
}

pub(super) fn status(status: &ColdStatus) -> String {
    let problems = status.problems.iter().map(|problem| format!("PROBLEM: {problem}"));
    let Some(store) = &status.store_id else {
        let state = if status.is_configured { "the cold store is not in use yet" } else { "the cold tier is off: set --cold.url" };
        return joined([state.to_owned()].into_iter().chain(problems));
    };
    let mode = if status.is_read_only { " (read-only)" } else { "" };
    let head = format!("store {store}{mode}; default age of cold days: {}", age(status.default_after_seconds));
    let shared = status
        .may_be_copy
        .then(|| format!("WARNING: this cluster may be a copy: do not delete the folder {store}, which its original needs"));
    let header = ["WORKSPACE", "AFTER", "LOCAL DAYS", "LOCAL SIZE", "COLD DAYS", "COLD SIZE", "WAITING", "THAWING", "UNUSED OBJECTS"];
    let row = |one: &WorkspaceStatus| {
        vec![
            one.id.clone(),
            age(one.after_seconds),
            one.local_days.to_string(),
            HumanBytes(one.local_bytes).to_string(),
            one.cold_days.to_string(),
            HumanBytes(one.cold_bytes).to_string(),
            one.waiting_days.to_string(),
            one.thawing_days.to_string(),
            one.garbage_objects.to_string(),
        ]
    };
    let notes = joined(status.workspaces.iter().flat_map(remarks).chain(problems).chain(shared));
    format!("{head}\n\n{}\n\n{notes}", table(&header, status.workspaces.iter().map(row))).trim_end().to_owned()
}

fn remarks(workspace: &WorkspaceStatus) -> Vec<String> {
    let (id, expired) = (&workspace.id, workspace.expired_days);
    let returning = format!("workspace {id}: {expired} expired day(s) return if the retention is raised within --cold.delete-after");
    [(workspace.objects_with_deletes, "may still hold deleted samples"), (workspace.objects_with_old_key, "use an old data key")]
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("workspace {id}: {count} object(s) {what}"))
        .chain((expired > 0).then_some(returning))
        .chain(workspace.last_error.as_ref().map(|error| format!("ERROR: workspace {id}: {error}")))
        .chain(damage(&workspace.damaged))
        .chain(unanswered(&workspace.unanswered_shards))
        .collect()
}

pub(super) fn after(days: Option<u64>) -> String {
    match days {
        None => "default".to_owned(),
        Some(0) => "off".to_owned(),
        Some(days) => format!("{days}d"),
    }
}

pub(super) fn verification(report: &Verification) -> String {
    let (read, damaged) = (HumanBytes(report.verified_bytes), report.damaged.len());
    let mut lines = vec![format!("read {} of {} object(s), {read}; {damaged} damaged", report.verified_objects, report.objects)];
    lines.extend(damage(&report.damaged).chain(unanswered(&report.unanswered_shards)));
    lines.extend(report.errors.iter().map(|error| format!("ERROR: {error}")));
    if report.orphan_count > 0 {
        lines.push(format!("{} object(s) or folder(s) are unknown to this cluster, and are never removed:", report.orphan_count));
        lines.extend(report.orphans.iter().take(ORPHANS_SHOWN).map(|name| format!("  {name}")));
        if report.is_recovered {
            lines.push("WARNING: they may be the only copies of days that this cluster lacks since its recovery; keep them".to_owned());
        }
    }
    joined(lines)
}

pub(super) fn rewrite(rewrite: &Rewrite) -> String {
    let line = format!("{} object(s) will be rewritten; `flotilla ctl cold status` shows how many are left", rewrite.objects);
    joined([line].into_iter().chain(unanswered(&rewrite.unanswered_shards)))
}

pub(super) fn resumed(resumed: &Resumed) -> String {
    resumed
        .was_paused
        .map_or_else(|| "removal was not paused".to_owned(), |pause| format!("resumed; it was paused because {}", pause_reason(pause)))
}
