//! Derives the verdict and its problems from the meta state and the observations. Reads no clock and does no I/O.

use super::observe::Observations;
use super::problem::{Activity, Kind, Problem, SeriesAccess, Verdict, counted, named};
use super::{agreement, overdue, refusals};
use Activity::{ChangeSettings, EvaluateRules, Notify, Query, Write};
use api_types::status;
use base::config::Agreement;
use cluster::health::Unavailability;
use meta::MetaState;
use meta::backup::{Job, JobState, Task};
use meta::gap::Gap;
use meta::placement::{held, is_replaced, kept_stores, target_of};
use meta::state::{ShardRecord, StoreRecord, WorkspaceRecord};
use model::is_majority;
use model::time::format_time;
use model::{ShardId, WorkspaceId};
use proto::node::Health;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const HOUR_MS: i64 = 3_600_000;
/// How long a failed backup counts if there is no schedule, which would replace it with a good one.
const FAILED_BACKUP_MS_MAX: i64 = 24 * HOUR_MS;

/// The verdict on the cluster, with its reasons.
#[derive(Debug)]
pub(crate) struct Assessment {
    pub(crate) verdict: Verdict,
    /// `full`, `reduced` or `none`.
    pub(crate) redundancy: &'static str,
    pub(super) problems: Vec<Problem>,
    /// A workspace at its limit is degraded, but the cluster works as configured.
    limit_problems: Vec<Problem>,
    workspace_count: usize,
}

/// Assesses the cluster. O(replicas).
pub(crate) fn assess(meta: &MetaState, seen: &Observations) -> Assessment {
    let mut problems = outages(meta, seen);
    problems.extend(damage(meta, seen));
    problems.extend(workspace_problems(meta, seen));
    let templates = reported_workspaces(meta, seen, |health| &health.failing_templates);
    if !templates.is_empty() {
        let summary = format!("{} This affects {}.", Kind::TemplatesFailing.description(), named("workspace", &templates));
        problems.push(Problem::new(Kind::TemplatesFailing, summary).preventing(&[], templates));
    }
    problems.extend(refusals::problems(meta, seen));
    problems.extend(replication_problems(meta, seen));
    problems.extend(node_problems(meta, seen));
    problems.extend(impairments(meta, seen));
    let required = seen.differences.iter().filter(|difference| difference.setting.agreement == Agreement::Must);
    problems.extend(required.map(|difference| Problem::new(Kind::SettingsDiffer, agreement::describe(meta, difference))));
    problems.extend(certificate_problems(meta, seen));
    problems.extend(overdue::problems(meta, seen));
    problems.extend(backup_problem(meta, seen).map(|summary| Problem::new(Kind::BackupsFailing, summary)));
    if seen.reports.values().any(|health| health.lacks_cold_backups) {
        problems.push(Problem::new(Kind::ColdWithoutBackups, Kind::ColdWithoutBackups.description().to_owned()));
    }
    problems.extend(seen.warnings.iter().map(|warning| Problem::new(Kind::Warning, warning.clone())));
    problems.sort_by_key(|problem| problem.kind);
    let mut of_users = meta.workspaces.keys().filter(|id| *id != WorkspaceId::SYSTEM);
    let is_down = of_users.all(|id| problems.iter().any(|problem| problem.takes_down(id)));
    Assessment {
        verdict: verdict(&problems, is_down),
        redundancy: redundancy(meta, seen),
        problems,
        limit_problems: limit_problems(meta, seen).collect(),
        workspace_count: meta.workspaces.len(),
    }
}

const fn verdict(problems: &[Problem], is_down: bool) -> Verdict {
    match (problems, is_down) {
        ([], _) => Verdict::Healthy,
        (_, false) => Verdict::Degraded,
        (_, true) => Verdict::Down,
    }
}

impl Assessment {
    /// Returns the problems for operators.
    pub(crate) fn shown_problems(&self, may_see_series: SeriesAccess<'_>) -> Vec<status::Problem> {
        let place = |problem: &Problem| match problem.workspaces.len() {
            count if count == self.workspace_count => "any workspace".to_owned(),
            _ => named("workspace", &problem.workspaces),
        };
        self.problems.iter().map(|problem| problem.shown(&place(problem), may_see_series)).collect()
    }

    /// Returns the verdict on one workspace and the problems that affect it. Except for refusals, there is one of each kind, without details.
    pub(super) fn workspace_json(&self, id: &str, may_see_series: SeriesAccess<'_>) -> Value {
        let mut problems: Vec<Problem> = Vec::new();
        for problem in self.problems.iter().chain(&self.limit_problems).filter(|problem| problem.workspaces.contains(id)) {
            if problem.is_refusal {
                problems.push(problem.clone());
                continue;
            }
            let mut own = problems.pop_if(|last| last.kind == problem.kind).unwrap_or_else(|| Problem {
                is_partial: true,
                ..Problem::new(problem.kind, problem.kind.description().to_owned()).preventing(&[], [id.to_owned()].into())
            });
            own.cannot.extend(&problem.cannot);
            own.is_partial &= problem.is_partial || !problem.cannot.contains(&Query);
            problems.push(own);
        }
        json!({
            "verdict": verdict(&problems, problems.iter().any(|problem| problem.takes_down(id))).name(),
            "problems": problems.iter().map(|problem| problem.shown("this workspace", may_see_series)).collect::<Vec<_>>(),
        })
    }
}

/// What a Raft group is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    /// A shard that takes samples.
    CurrentShard,
    /// A shard of an earlier or a pending generation.
    OtherShard,
    Control,
    Meta,
}

fn purpose(meta: &MetaState, record: &ShardRecord) -> Purpose {
    match meta.workspaces.get(&record.workspace) {
        _ if record.shard == ShardId::META.0 => Purpose::Meta,
        _ if record.is_control_group() => Purpose::Control,
        Some(workspace) if workspace.current_shards().contains(&record.shard) => Purpose::CurrentShard,
        _ => Purpose::OtherShard,
    }
}

/// Returns how many available voters of a group report `has`.
fn reporting(seen: &Observations, record: &ShardRecord, has: impl Fn(&Health) -> bool) -> usize {
    seen.available_voters(record).filter(|replica| seen.reports.get(&replica.store).is_some_and(&has)).count()
}

/// Returns why a group cannot commit entries, if it cannot.
fn outage(seen: &Observations, record: &ShardRecord, purpose: Purpose) -> Option<Kind> {
    let (voters, available) = (record.voting_stores().count(), seen.available_voters(record).count());
    // A follower takes entries until half of its reserve is spent. The leader of a shard stops as soon as its disk is full.
    let lacks_followers = voters > 1 && !is_majority(available - reporting(seen, record, |health| health.is_reserve_spent), voters);
    let lacks_space = match purpose {
        Purpose::CurrentShard => lacks_followers || reporting(seen, record, |health| health.is_disk_full) == available,
        Purpose::Control => lacks_followers,
        Purpose::OtherShard | Purpose::Meta => false,
    };
    if !is_majority(available, voters) {
        Some(Kind::NoQuorum)
    } else if reporting(seen, record, |health| health.leaderless_groups.contains(&record.shard)) == available {
        Some(Kind::NoLeader)
    } else if purpose != Purpose::OtherShard && reporting(seen, record, |health| health.lacks_time) == available {
        Some(Kind::NoClusterTime)
    } else {
        lacks_space.then_some(Kind::NoDiskSpace)
    }
}

/// Returns one problem for the groups of each purpose that fail for the same reason.
fn outages(meta: &MetaState, seen: &Observations) -> Vec<Problem> {
    let mut failing: BTreeMap<(Kind, Purpose), BTreeSet<u64>> = BTreeMap::new();
    for record in meta.records() {
        let purpose = purpose(meta, record);
        if let Some(kind) = outage(seen, record, purpose) {
            failing.entry((kind, purpose)).or_default().insert(record.shard);
        }
    }
    failing.into_iter().map(|((kind, purpose), groups)| outage_problem(meta, kind, purpose, &groups)).collect()
}

fn outage_problem(meta: &MetaState, kind: Kind, purpose: Purpose, groups: &BTreeSet<u64>) -> Problem {
    let (lack, can_read) = match kind {
        Kind::NoQuorum => ("No majority of replicas is available", false),
        Kind::NoLeader => ("No leader is elected", false),
        Kind::NoClusterTime => ("No replica knows the cluster time", true),
        _ => ("Too few replicas have disk space", true),
    };
    let (subject, cannot): (String, &[Activity]) = match purpose {
        Purpose::CurrentShard if can_read => (counted(groups.len(), "shard"), &[Write, EvaluateRules]),
        Purpose::CurrentShard => (counted(groups.len(), "shard"), &[Write, Query, EvaluateRules]),
        Purpose::OtherShard => (counted(groups.len(), "inactive shard"), &[Query]),
        Purpose::Control => (counted(groups.len(), "control group"), &[EvaluateRules, Notify]),
        Purpose::Meta => ("the meta group".to_owned(), &[ChangeSettings]),
    };
    let workspaces = workspaces_where(meta, |workspace| {
        let mut own = workspace.generations.iter().flat_map(|generation| &generation.shards).chain(&workspace.control_group);
        purpose == Purpose::Meta || own.any(|group| groups.contains(group))
    });
    let cannot = if workspaces.is_empty() { &[] } else { cannot };
    Problem {
        is_partial: purpose == Purpose::OtherShard,
        ..Problem::new(kind, format!("{lack} for {subject}.")).preventing(cannot, workspaces)
    }
}

fn workspaces_where(meta: &MetaState, is_affected: impl Fn(&WorkspaceRecord) -> bool) -> BTreeSet<String> {
    meta.workspaces.values().filter(|workspace| is_affected(workspace)).map(|workspace| workspace.id.clone()).collect()
}

/// Names the nodes whose report has a finding, if there are any.
fn nodes_reporting(meta: &MetaState, seen: &Observations, has: impl Fn(&Health) -> bool) -> Option<String> {
    nodes(meta, seen.reports.iter().filter(|(_, health)| has(health)).map(|(store, _)| store))
}

fn nodes<'a>(meta: &MetaState, stores: impl IntoIterator<Item = &'a u64>) -> Option<String> {
    let names: Vec<&String> = stores.into_iter().filter_map(|store| Some(&meta.stores.get(store)?.report.name)).collect();
    (!names.is_empty()).then(|| named("node", names))
}

/// Queries of a damaged day go to another replica, so they fail only if all available replicas are damaged.
fn damage(meta: &MetaState, seen: &Observations) -> Option<Problem> {
    let nodes = nodes_reporting(meta, seen, |health| health.has_database_errors || !health.damaged_shards.is_empty())?;
    let is_unreadable = |record: &&ShardRecord| {
        let damaged = reporting(seen, record, |health| health.damaged_shards.contains(&record.shard));
        damaged > 0 && damaged == seen.available_voters(record).count()
    };
    let workspaces: BTreeSet<String> = meta.shards.values().filter(is_unreadable).map(|record| record.workspace.clone()).collect();
    let cannot: &[Activity] = if workspaces.is_empty() { &[] } else { &[Query] };
    let problem = Problem::new(Kind::DataDamaged, format!("Stored data is damaged on {nodes}."));
    Some(Problem { is_partial: true, ..problem.preventing(cannot, workspaces) })
}

fn reported_workspaces(meta: &MetaState, seen: &Observations, list: fn(&Health) -> &Vec<String>) -> BTreeSet<String> {
    seen.reports.values().flat_map(list).filter(|id| meta.workspaces.contains_key(*id)).cloned().collect()
}

fn limit_problems(meta: &MetaState, seen: &Observations) -> impl Iterator<Item = Problem> {
    let problem = |kind: Kind, activity, list: fn(&Health) -> &Vec<String>| {
        Problem::new(kind, kind.description().to_owned()).preventing(&[activity], reported_workspaces(meta, seen, list))
    };
    let series = problem(Kind::SeriesLimited, Activity::AddSeries, |health| &health.series_limited);
    let rate = problem(Kind::RateLimited, Activity::WriteAllSamples, |health| &health.rate_limited);
    [series, rate].into_iter().filter(|problem| !problem.workspaces.is_empty())
}

/// Names the workspaces at their limits, for the notes of the cluster's status.
pub(super) fn limit_notes(meta: &MetaState, seen: &Observations) -> impl Iterator<Item = String> {
    limit_problems(meta, seen).map(|problem| format!("{} This affects {}.", problem.summary, named("workspace", &problem.workspaces)))
}

fn workspace_problems(meta: &MetaState, seen: &Observations) -> impl Iterator<Item = Problem> {
    let reported = |list: fn(&Health) -> &Vec<String>| reported_workspaces(meta, seen, list);
    let is_from_restore = |gap: Gap| !gap.cause.is_recovery();
    let found = [
        (Kind::ColdDaysUnreadable, Query, reported(|health| &health.unreadable_cold_days)),
        (Kind::SamplesLost, Query, workspaces_where(meta, |workspace| !workspace.service.all_gaps().all(is_from_restore))),
        (Kind::RestoreIncomplete, Query, workspaces_where(meta, |workspace| workspace.service.all_gaps().any(is_from_restore))),
        (Kind::RulesPaused, EvaluateRules, workspaces_where(meta, |workspace| workspace.service.are_rules_paused)),
        (Kind::ScrapersPaused, Activity::Scrape, workspaces_where(meta, |one| one.service.scrapers.values().any(|one| one.is_paused))),
        (Kind::RulesWaiting, EvaluateRules, reported(|health| &health.waiting_rules)),
        (Kind::ForwardingLosses, Activity::Forward, reported(|health| &health.forwarding_losses)),
    ];
    found.into_iter().filter(|(.., workspaces)| !workspaces.is_empty()).map(|(kind, activity, workspaces)| Problem {
        is_partial: true,
        ..Problem::new(kind, kind.description().to_owned()).preventing(&[activity], workspaces)
    })
}

/// Says how many copies the worst group has available. Two copies survive the loss of a disk, but not without an outage.
fn redundancy(meta: &MetaState, seen: &Observations) -> &'static str {
    let copies = || meta.records().map(|record| (record, seen.available_voters(record).count()));
    match copies().map(|(_, available)| available).min() {
        None | Some(0 | 1) => "none",
        Some(3..) if copies().all(|(record, available)| available >= target_of(meta, record)) => "full",
        Some(_) => "reduced",
    }
}

fn replication_problems(meta: &MetaState, seen: &Observations) -> Vec<Problem> {
    let mut causes: BTreeMap<&str, usize> = BTreeMap::new();
    for cause in seen.unavailable.values().filter(|cause| !matches!(cause, Unavailability::Unreachable | Unavailability::Impaired)) {
        *causes.entry(cause.name()).or_default() += 1;
    }
    let unavailable = |(cause, count)| format!("The cause {cause} makes {} unavailable.", counted(count, "replica"));
    let mut problems: Vec<Problem> = causes.into_iter().map(|cause| Problem::new(Kind::ReplicasUnavailable, unavailable(cause))).collect();
    let (mut below_target, mut pairs) = (0, 0);
    for record in meta.records() {
        let (voters, available) = (record.voting_stores().count(), seen.available_voters(record).count());
        // Without a third node, waiting does not bring a third replica.
        if voters == 2 && available == 2 && kept_stores(meta) <= 2 {
            pairs += 1;
        } else if is_majority(available, voters) && available < target_of(meta, record) {
            below_target += 1;
        }
    }
    if below_target > 0 {
        let summary = format!("Replicas are missing in {}. Another failure can cause an outage.", counted(below_target, "Raft group"));
        problems.push(Problem::new(Kind::UnderReplicated, summary));
    }
    if pairs > 0 {
        let groups = counted(pairs, "Raft group");
        let summary = format!("Redundancy is reduced to two replicas in {groups}. The failure of either replica causes an outage.");
        problems.push(Problem::new(Kind::RedundancyReduced, summary));
    }
    problems
}

/// Whether an unreachable store is the lost disk of a node that has returned: at the same address, or under the same name after all its
/// replicas were rebuilt.
pub(crate) fn is_former(meta: &MetaState, store: &StoreRecord) -> bool {
    let has_namesake = meta.stores.values().any(|new| new.store_id > store.store_id && new.report.name == store.report.name);
    is_replaced(meta, store) || (has_namesake && held(meta, store.store_id) == 0)
}

fn node_problems(meta: &MetaState, seen: &Observations) -> impl Iterator<Item = Problem> {
    let has_outage = |shard: &u64| {
        let kind = meta.record(ShardId(*shard)).and_then(|record| outage(seen, record, purpose(meta, record)));
        matches!(kind, Some(Kind::NoQuorum | Kind::NoLeader))
    };
    let leaderless = nodes_reporting(meta, seen, |health| !health.leaderless_groups.iter().all(has_outage));
    let missing = seen.unreachable.iter().filter(|store| meta.stores.get(store).is_some_and(|store| !is_former(meta, store)));
    let keys = nodes_reporting(meta, seen, |health| health.has_wrong_key);
    let clocks = nodes_reporting(meta, seen, |health| health.is_clock_off);
    let disks = nodes_reporting(meta, seen, |health| health.is_disk_full);
    let found = [
        (Kind::WrongKey, keys.map(|nodes| format!("The key file does not match the cluster on {nodes}. Data there may be unencrypted."))),
        (Kind::NodeUnreachable, nodes(meta, missing).map(|nodes| format!("This node cannot reach {nodes}."))),
        (Kind::ReplicaWithoutLeader, leaderless.map(|nodes| format!("Replicas on {nodes} know no leader."))),
        (Kind::DiskFull, disks.map(|nodes| format!("The disk is full on {nodes}."))),
        (Kind::ClockSkew, clocks.map(|nodes| format!("The clock disagrees with the cluster on {nodes}."))),
        (Kind::NodeNotReady, seen.not_ready.as_ref().map(|reason| format!("This node is not ready: {reason}."))),
    ];
    found.into_iter().filter_map(|(kind, summary)| Some(Problem::new(kind, summary?)))
}

fn impairments(meta: &MetaState, seen: &Observations) -> impl Iterator<Item = Problem> {
    seen.impaired.iter().filter_map(|(store, reason)| {
        Some(Problem::new(Kind::NodeImpaired, format!("Node {} is impaired: {reason}.", meta.stores.get(store)?.report.name)))
    })
}

/// Returns one problem for each finding. All nodes share the expiry of a CA.
fn certificate_problems(meta: &MetaState, seen: &Observations) -> Vec<Problem> {
    let mut found: BTreeMap<(Kind, &String), Vec<&u64>> = BTreeMap::new();
    for (store, health) in &seen.reports {
        let faults = health.certificate_faults.iter().map(|text| (Kind::CertificateUnusable, text));
        for finding in faults.chain(health.expiring_certificates.iter().map(|text| (Kind::CertificateExpiring, text))) {
            found.entry(finding).or_default().push(store);
        }
    }
    found
        .into_iter()
        .filter_map(|((kind, text), stores)| Some(Problem::new(kind, format!("On {}, {text}.", nodes(meta, stores)?))))
        .collect()
}

/// The error of a job needs the permission to list backups, so the summary does not quote it.
fn backup_problem(meta: &MetaState, seen: &Observations) -> Option<String> {
    let is_finished_backup = |job: &&Job| {
        matches!(job.task, Task::Create { workspace: None, .. }) && matches!(job.state, JobState::Succeeded | JobState::Failed)
    };
    let is_current = |job: &&Job| seen.backup_interval.is_some() || seen.now_ms.saturating_sub(job.updated_ms) < FAILED_BACKUP_MS_MAX;
    let job = meta.backup.jobs.iter().rfind(is_finished_backup).filter(|job| job.state == JobState::Failed).filter(is_current)?;
    Some(format!("The last backup of the cluster failed at {}.", format_time(job.updated_ms)))
}
