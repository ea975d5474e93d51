//! Backups and their jobs as text.

use crate::ctl::alerts::show::table;
use api_types::backup::{BackedUpWorkspace, Backup, Contents, Credential, Job, Summary};
use indicatif::HumanBytes;
use meta::backup::{JobState, LeftOut};
use meta::gap::GapCause;
use std::collections::BTreeSet;

/// The restored credentials that the text of a job lists.
const CREDENTIALS_SHOWN_MAX: usize = 50;

pub(super) fn list(backups: &[Backup]) -> String {
    if backups.is_empty() {
        return "no backups".to_owned();
    }
    let key_ids: BTreeSet<&[String]> = backups.iter().filter_map(summary_of).map(|summary| &summary.key_ids[..]).collect();
    let shows_keys = key_ids.iter().filter(|ids| !ids.is_empty()).count() > 1;
    let row = |backup: &Backup| {
        let cluster = if backup.is_own { "this" } else { &backup.cluster };
        let mut details = match &backup.contents {
            Contents::Readable(summary) => details(backup, summary),
            Contents::Unreadable { error } => ["-", "-", "-", error].map(str::to_owned),
        };
        if let Some(summary) = summary_of(backup).filter(|summary| shows_keys && !summary.key_ids.is_empty()) {
            details[3] += &format!(" [needs key {}]", summary.key_ids.join(" and "));
        }
        [backup.id.clone(), cluster.to_owned()].into_iter().chain(details).collect()
    };
    table(&["ID", "CLUSTER", "SCOPE", "SIZE", "SAMPLES", "WORKSPACES"], backups.iter().map(row))
}

fn summary_of(backup: &Backup) -> Option<&Summary> {
    match &backup.contents {
        Contents::Readable(summary) => Some(summary),
        Contents::Unreadable { .. } => None,
    }
}

fn details(backup: &Backup, summary: &Summary) -> [String; 4] {
    let name = |one: &BackedUpWorkspace| {
        let name = one.alias.as_ref().map_or_else(|| one.id.clone(), |alias| format!("{} ({alias})", one.id));
        if summary.gaps.iter().any(|gap| gap.workspace == one.id) { format!("{name} [has gaps]") } else { name }
    };
    let workspaces = summary.workspaces.iter().map(name).collect::<Vec<_>>().join(", ") + &remarks(backup, summary);
    let scope = match (summary.is_scheduled, summary.is_whole_cluster) {
        (true, _) => "scheduled",
        (false, true) => "cluster",
        (false, false) => "workspace",
    };
    [scope.to_owned(), HumanBytes(summary.bytes).to_string(), summary.samples.to_string(), workspaces]
}

/// What is wrong with a backup, and why it is still there. Empty for most.
fn remarks(backup: &Backup, summary: &Summary) -> String {
    let problem = match (&backup.damage, backup.verification.as_ref().and_then(|last| last.error.as_ref())) {
        (Some(damage), _) => Some(format!("DAMAGED: {damage}")),
        (None, error) => error.map(|error| format!("VERIFY FAILED: {error}")),
    };
    let incomplete = omissions(&summary.left_out, &summary.without_silences).map(|line| format!("INCOMPLETE: {line}"));
    let kept = backup.kept_because.as_ref().map(|reason| format!("kept: {reason}"));
    problem.into_iter().chain(incomplete).chain(kept).map(|one| format!(" [{one}]")).collect()
}

/// One line for each workspace that a backup or a job lacks, entirely or in part.
fn omissions(left_out: &[LeftOut], without_silences: &[LeftOut]) -> impl Iterator<Item = String> {
    let line = |one: &LeftOut, how: &str| format!("workspace {} {how}: {}", one.workspace, one.reason);
    left_out.iter().map(move |one| line(one, "is left out")).chain(without_silences.iter().map(move |one| line(one, "has no silences")))
}

/// One line for each restored credential.
fn credentials(all: &[Credential]) -> impl Iterator<Item = String> {
    let line = |Credential { kind, id, user, is_active }: &Credential| {
        let owner = user.as_ref().map(|user| format!(" of user {user}")).unwrap_or_default();
        format!("restored {kind} {id}{owner}: {}", if *is_active { "active" } else { "disabled" })
    };
    let more = all.len().saturating_sub(CREDENTIALS_SHOWN_MAX);
    let rest = (more > 0).then(|| format!("{more} more restored credentials; list them with: flotilla ctl --json backup status"));
    all.iter().take(CREDENTIALS_SHOWN_MAX).map(line).chain(rest)
}

/// One line for a job, and indented lines for what the operator has to know or do.
pub(super) fn describe(job: &Job) -> String {
    let (kind, done, total) = (job.kind.as_str(), HumanBytes(job.bytes), HumanBytes(job.total_bytes));
    let amount = match kind {
        "create" if job.state == JobState::Succeeded => format!("{total}, {done} uploaded"),
        "create" => format!("{done} uploaded"),
        "forget" => format!("{done} removed"),
        _ => format!("{done} of {total} read"),
    };
    let mut lines = vec![format!("{kind} {}: {} ({amount})", job.backup.as_deref().unwrap_or("expired backups"), job.state)];
    lines.extend(job.error.iter().chain(&job.damaged).cloned());
    lines.extend(omissions(&job.left_out, &job.without_silences));
    lines.extend(job.workspaces.iter().map(|id| format!("workspace {id}")));
    lines.extend(job.gaps.iter().map(|gap| gap.message.clone()));
    if kind == "restore" && !job.gaps.is_empty() {
        lines.push("reads report these gaps until you run: flotilla ctl backup accept-gaps WORKSPACE".to_owned());
    }
    if job.expired_samples > 0 {
        lines.push(format!("{} samples are past retention and were left out", job.expired_samples));
    }
    if job.future_samples > 0 {
        lines.push(format!("{} samples that a wrong clock dated in the future were left out", job.future_samples));
    }
    lines.extend(credentials(&job.credentials));
    lines.extend(job.paused_rules.iter().map(|id| format!("rules are paused; start them with: flotilla ctl backup resume-rules {id}")));
    lines.extend(
        job.paused_scrapers.iter().map(|id| format!("a scraper is paused; start it with: aws amp update-scraper --scraper-id {id}")),
    );
    let resume = |id| format!("forwarding is paused; if the original is gone, run: flotilla ctl forward resume NAME --workspace {id}");
    lines.extend(job.paused_forwarding.iter().map(resume));
    let has_only_final_gaps =
        !job.gaps.is_empty() && job.left_out.is_empty() && job.gaps.iter().all(|gap| gap.cause != GapCause::Restoring);
    if kind == "restore" && job.state == JobState::Failed && !has_only_final_gaps {
        lines.push("continue with `flotilla ctl backup resume [--skip-damaged]`, or give up with `flotilla ctl backup cancel`".to_owned());
    }
    lines.join("\n  ")
}
