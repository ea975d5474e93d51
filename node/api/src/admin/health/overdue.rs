//! The problems that follow from overdue duties.

use super::observe::Observations;
use super::problem::{Activity, Kind, Problem};
use cluster::duty::Duty;
use meta::MetaState;
use model::time::format_time;
use proto::node::OverdueWork;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the kind under which a duty is shown, and what users cannot do meanwhile. A later release may report other duties.
fn presentation(name: &str) -> (Kind, &'static [Activity]) {
    match Duty::ALL.iter().find(|duty| duty.name() == name) {
        Some(Duty::Rules) => (Kind::RulesFailing, &[Activity::EvaluateRules]),
        Some(Duty::Alerts) => (Kind::NotificationsFailing, &[Activity::Notify]),
        Some(Duty::Forwarding) => (Kind::ForwardingBehind, &[Activity::Forward]),
        Some(Duty::Moves) => (Kind::ChangeStuck, &[]),
        Some(Duty::Backups) => (Kind::BackupsFailing, &[]),
        Some(Duty::Scrapes | Duty::Discovery) => (Kind::WorkOverdue, &[Activity::Scrape]),
        _ => (Kind::WorkOverdue, &[]),
    }
}

/// Returns one problem for each duty that a node reports. It names the oldest work, and lists all affected workspaces.
///
/// The scrapes of a workspace at its ingestion rate are late as configured, and [`Kind::RateLimited`] says so.
pub(super) fn problems(meta: &MetaState, seen: &Observations) -> Vec<Problem> {
    let rate_limited: BTreeSet<&String> = seen.reports.values().flat_map(|health| &health.rate_limited).collect();
    let mut by_duty: BTreeMap<&str, Vec<(u64, &OverdueWork)>> = BTreeMap::new();
    for (store, health) in &seen.reports {
        health.overdue.iter().for_each(|work| by_duty.entry(&work.duty).or_default().push((*store, work)));
    }
    let problem = |(duty, reported): (&str, Vec<(u64, &OverdueWork)>)| {
        let counts = |id: &&String| meta.workspaces.contains_key(*id) && !(duty == Duty::Scrapes.name() && rate_limited.contains(id));
        let workspaces: BTreeSet<String> = reported.iter().flat_map(|(_, work)| &work.workspaces).filter(counts).cloned().collect();
        let relevant = reported.iter().filter(|(_, work)| work.workspace.is_none() || work.workspaces.iter().any(|id| counts(&id)));
        let (store, oldest) = relevant.min_by_key(|(_, work)| work.due_ms)?;
        let (kind, cannot) = presentation(duty);
        let node = meta.stores.get(store).map_or_else(|| store.to_string(), |record| record.report.name.clone());
        let workspace = oldest.workspace.as_ref().map(|id| format!(" in workspace {id}")).unwrap_or_default();
        let summary = format!(
            "{} Node {node} reports unfinished work of the duty {duty}{workspace}, since {}: {}.",
            kind.description(),
            format_time(oldest.due_ms),
            oldest.what
        );
        let problem = Problem::new(kind, summary).preventing(if workspaces.is_empty() { &[] } else { cannot }, workspaces);
        Some(Problem { duty: Some(duty.to_owned()), name: oldest.name.clone(), ..problem })
    };
    by_duty.into_iter().filter_map(problem).collect()
}
