//! Recovers a running cluster from the permanent loss of nodes (`invariants.md` C12). Any surviving node can coordinate it.
//!
//! 1. Every survivor reports its logs, and [`meta::recovery::plan`] chooses a survivor for each group without a majority. A dry run ends here.
//! 2. Every survivor [fences](cluster::fence) the lost stores. The groups without a majority can then commit nothing, so the plan is made
//!    again from logs that are final.
//! 3. The meta group records the decision. If it has no majority itself, its best survivor appends the decision as it stands alone.
//! 4. Each chosen store makes its replica stand alone, and the planner restores the redundancy.
//!
//! The coordinator keeps no state, so an interrupted recovery is simply requested again.

mod survivor;

pub use survivor::{run, serve};

use crate::PlacementHandle;
use cluster::meta_client::{MetaError, propose};
use futures::future::{BoxFuture, join_all};
use meta::recovery::report::{Group, Node, Report, join, label, outdated_since};
use meta::recovery::{Decision, GroupRecovery, Loss, Outcome, Plan, Survey, plan};
use meta::{MetaCommand, MetaResponse, MetaState};
use model::ShardId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use survivor::Action;
use tokio::time::Instant;

/// How long this node may take to fetch the newest state that a survivor has.
const FETCH_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the groups may take to run again.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(250);

/// Why a recovery was refused or is not complete.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// A name matches no store.
    #[error("{name:?} is not the ID or name of a node of this cluster")]
    UnknownNode {
        /// The name.
        name: String,
    },
    /// A node that was named as lost is reachable.
    #[error("node {node} is not lost: it has responded within the last 5 s")]
    Alive {
        /// The node.
        node: Node,
    },
    /// Nodes that were not named as lost do not take part.
    #[error("every node must respond or be named as lost: {}", join(.failures, "; "))]
    Unreachable {
        /// One [`Self::Survivor`] for each.
        failures: Vec<RecoveryError>,
    },
    /// A request to a survivor failed.
    #[error("node {node}: {reason}")]
    Survivor {
        /// The node.
        node: Node,
        /// Why.
        reason: String,
    },
    /// No replica of the meta group survives.
    #[error("no copy of the meta group survives: restore a backup into a new cluster")]
    NoMetaCopy,
    /// Surviving copies do not run, so their groups were not recovered.
    #[error("these groups are not recovered; remove the cause and repeat the command: {}", join(.groups, "; "))]
    Postponed {
        /// The groups.
        groups: Vec<Group>,
    },
    /// The meta group cannot be reached.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// The meta group rejected the decision.
    #[error("the meta group rejected the recovery: {reason}")]
    Rejected {
        /// Why.
        reason: String,
    },
    /// Recovered groups have no leader yet.
    #[error("the recovery is recorded, but shards {} have no leader yet", join(.shards, ", "))]
    NoLeader {
        /// The groups.
        shards: Vec<u64>,
    },
}

/// The cluster as its survivors report it.
struct Observed {
    meta: Arc<MetaState>,
    surveys: BTreeMap<u64, Survey>,
    plan: Plan,
}

/// Plans the recovery from the loss of the nodes with these IDs or names, and carries it out if `is_accepted`. Then it returns once every
/// recovered group has a leader. Dropping the future may leave the recovery incomplete, and a second call completes it.
///
/// # Errors
/// See [`RecoveryError`]. Nothing has changed if a name is refused, or if a node does not respond from the start.
pub fn recover<'a>(node: &'a PlacementHandle, names: &'a [&'a str], is_accepted: bool) -> BoxFuture<'a, Result<Report, RecoveryError>> {
    Box::pin(async move {
        let (lost, first) = identify(node, names).await?;
        let mut report = Report::new(&first.meta, &lost, &first.plan, false, node.cluster().time().latest());
        match first.plan.get(&ShardId::META.0) {
            Some(Outcome::Empty) => return Err(RecoveryError::NoMetaCopy),
            Some(Outcome::Postponed { .. }) => return Err(postponed(report)),
            _ if !is_accepted => return Ok(report),
            _ => {}
        }
        let (deadline, mut done) = (Instant::now() + COMPLETION_TIMEOUT, Plan::new());
        while let Err(error) = advance(node, &lost, &mut done).await {
            if Instant::now() >= deadline {
                return Err(error);
            }
            tokio::time::sleep(PAUSE).await;
        }
        report = Report::new(&node.cluster().meta().get(), &lost, &done, true, node.cluster().time().latest());
        if report.groups.iter().any(|group| group.loss == Loss::Unknown) { Err(postponed(report)) } else { Ok(report) }
    })
}

fn postponed(report: Report) -> RecoveryError {
    RecoveryError::Postponed { groups: report.groups.into_iter().filter(|group| group.loss == Loss::Unknown).collect() }
}

/// Resolves `names` to stores, checks that none of them is alive and that all others are, and plans.
async fn identify(node: &PlacementHandle, names: &[&str]) -> Result<(BTreeSet<u64>, Observed), RecoveryError> {
    let meta = node.cluster().meta().get();
    let (mut surveys, failures) = call_all(node, &meta, &BTreeSet::new(), &Action::Survey).await;
    // An interrupted recovery may have fenced stores on some survivors only.
    let fenced: BTreeSet<u64> = surveys.values().flat_map(|survey| &survey.fenced).copied().collect();
    let responds = |store: &u64| surveys.contains_key(store) || surveys.values().any(|survey| survey.reachable.contains(store));
    let mut lost: BTreeSet<u64> = fenced.iter().copied().filter(|store| !meta.lost_stores.contains_key(store)).collect();
    for name in names {
        lost.extend(resolve(&meta, name, |store| responds(store) && !fenced.contains(store))?);
    }
    surveys.retain(|store, _| !lost.contains(store));
    let observed = observe(node, &lost, (surveys, failures)).await?;
    Ok((lost, observed))
}

/// The stores that `name` stands for. A node that has rejoined with an empty disk has a live store beside the lost one.
fn resolve(meta: &MetaState, name: &str, is_alive: impl Fn(&u64) -> bool) -> Result<Vec<u64>, RecoveryError> {
    let known = || meta.stores.keys().chain(meta.lost_stores.keys()).copied();
    let named = match known().find(|store| name.parse() == Ok(*store)) {
        Some(store) => vec![store],
        None => known().filter(|store| label(meta, *store).name == name).collect(),
    };
    let (alive, dead): (Vec<u64>, Vec<u64>) = named.into_iter().partition(is_alive);
    match (dead.is_empty(), alive.first()) {
        (false, _) => Ok(dead),
        (true, Some(store)) => Err(RecoveryError::Alive { node: label(meta, *store) }),
        (true, None) => Err(RecoveryError::UnknownNode { name: name.to_owned() }),
    }
}

/// The surveys and the failures, each by store.
type Replies = (BTreeMap<u64, Survey>, BTreeMap<u64, RecoveryError>);

async fn call_all(node: &PlacementHandle, meta: &MetaState, lost: &BTreeSet<u64>, action: &Action) -> Replies {
    let survivors = meta.stores.keys().copied().filter(|store| !lost.contains(store));
    let mut replies = Replies::default();
    for (store, reply) in join_all(survivors.map(|store| async move { (store, survivor::call(node, meta, store, action).await) })).await {
        match reply {
            Ok(survey) => drop(replies.0.insert(store, survey)),
            Err(error) => drop(replies.1.insert(store, error)),
        }
    }
    replies
}

/// Plans on the newest state that any survivor has. Fails unless every store of that state is either lost or has replied.
async fn observe(node: &PlacementHandle, lost: &BTreeSet<u64>, (surveys, mut failures): Replies) -> Result<Observed, RecoveryError> {
    let revision = surveys.values().map(|survey| survey.seen_revision).max().unwrap_or(0);
    let stale = || MetaError::Unavailable { reason: "this node has not received the newest cluster metadata".to_owned() };
    let meta = node.cluster().meta().reached(revision, Instant::now() + FETCH_TIMEOUT).await.ok_or_else(stale)?;
    let missing = meta.stores.keys().filter(|store| !lost.contains(store) && !surveys.contains_key(store));
    let joined = |store: u64| RecoveryError::Survivor { node: label(&meta, store), reason: "it has only just joined".to_owned() };
    let failures: Vec<RecoveryError> = missing.map(|store| failures.remove(store).unwrap_or_else(|| joined(*store))).collect();
    if !failures.is_empty() {
        return Err(RecoveryError::Unreachable { failures });
    }
    Ok(Observed { plan: plan(&meta, &surveys), meta, surveys })
}

/// Takes the next step and adds the groups that it decides to `done`. Succeeds only if nothing is left to do or to wait for.
async fn advance(node: &PlacementHandle, lost: &BTreeSet<u64>, done: &mut Plan) -> Result<(), RecoveryError> {
    let replies = call_all(node, &node.cluster().meta().get(), lost, &Action::Fence(lost.clone())).await;
    let observed = observe(node, lost, replies).await?;
    let Observed { meta, surveys, plan } = &observed;
    keep_worst(done, plan);
    let now_ms = node.cluster().time().latest();
    let groups = decisions(&observed, now_ms);
    if !groups.is_empty() || lost.iter().any(|store| !meta.lost_stores.contains_key(store)) {
        record(node, &observed, Decision { lost: lost.clone(), groups, newer_state: None, lost_contents: BTreeSet::new(), now_ms }).await?;
        return Err(RecoveryError::NoLeader { shards: done.keys().copied().collect() });
    }
    // A leader of the old membership may not have noticed the loss.
    let has_leader = |shard: u64| {
        let Some(record) = meta.record(ShardId(shard)) else { return true };
        let is_listed = |replica: &u64| record.replicas.iter().any(|listed| listed.replica == *replica);
        let mut logs = surveys.values().flat_map(|survey| &survey.logs);
        logs.any(|log| log.shard == shard && log.is_leader && log.voters.iter().flatten().all(is_listed))
    };
    // A group that was decided and is postponed again is still being opened.
    let is_postponed = |shard: &u64| done.get(shard).is_some_and(|outcome| outcome.loss() == Loss::Unknown);
    let recovered: BTreeSet<u64> = done.keys().chain(meta.restarts.keys()).copied().filter(|shard| !is_postponed(shard)).collect();
    let shards: Vec<u64> = recovered.into_iter().filter(|shard| !has_leader(*shard)).collect();
    if shards.is_empty() { Ok(()) } else { Err(RecoveryError::NoLeader { shards }) }
}

/// Adds `plan` to `done`. A group can be decided twice, and the second decision does not bring back what the first has lost.
fn keep_worst(done: &mut Plan, plan: &Plan) {
    done.retain(|_, outcome| outcome.loss() != Loss::Unknown);
    for (shard, outcome) in plan {
        if done.get(shard).is_none_or(|earlier| outcome.loss() < earlier.loss()) {
            done.insert(*shard, outcome.clone());
        }
    }
}

fn decisions(Observed { meta, plan, .. }: &Observed, now_ms: i64) -> Vec<GroupRecovery> {
    let decisions = meta.records().filter_map(|record| {
        let outcome = plan.get(&record.shard)?;
        let (decision, gap_from_ms) = (outcome.decision(record)?, outdated_since(meta, record.shard, outcome, now_ms));
        Some(GroupRecovery { gap_from_ms: gap_from_ms.filter(|_| !decision.is_incomplete), ..decision })
    });
    decisions.collect()
}

/// Brings the decision into the log of the meta group.
async fn record(node: &PlacementHandle, Observed { meta, surveys, plan }: &Observed, mut decision: Decision) -> Result<(), RecoveryError> {
    tracing::warn!(lost = ?decision.lost, groups = ?plan.keys().collect::<Vec<_>>(), "recovering from the permanent loss of nodes");
    match plan.get(&ShardId::META.0) {
        None => match propose(node.cluster(), MetaCommand::Recover { decision }).await? {
            MetaResponse::Conflict { reason, .. } => Err(RecoveryError::Rejected { reason }),
            _ => Ok(()),
        },
        Some(Outcome::Restart { restart, .. }) => {
            // On an older state, the survivors would destroy the replicas that were placed since.
            if surveys.values().all(|survey| survey.applied_revision < meta.revision) {
                decision.newer_state = serde_json::to_string(&**meta).ok();
                decision.lost_contents = cluster::contents::unavailable(node.cluster(), meta).await;
            }
            survivor::call(node, meta, restart.store, &Action::RestartMeta(*restart, decision)).await.map(drop)
        }
        Some(Outcome::Empty) => Err(RecoveryError::NoMetaCopy),
        Some(Outcome::Postponed { .. }) => Err(postponed(Report::new(meta, &decision.lost, plan, false, decision.now_ms))),
    }
}

/// Returns the status warnings for an interrupted recovery, for the samples that workspaces have lost, for a cluster that may be a copy,
/// and for nodes that are not upgraded.
#[must_use]
pub fn warnings(node: &PlacementHandle, meta: &MetaState) -> Vec<String> {
    let gaps = meta.workspaces.values().flat_map(|workspace| workspace.service.gaps.iter().map(move |gap| (&workspace.id, gap)));
    let losses = gaps.filter(|(_, gap)| gap.cause.is_recovery()).map(|(id, gap)| gap.describe(id));
    let is_incomplete = node.cluster().raft_identity().fenced().iter().any(|store| meta.stores.contains_key(&store.0));
    let incomplete = is_incomplete.then(|| "a recovery is not complete: run `flotilla ctl recover --accept-loss` again".to_owned());
    let of_nodes = cluster::copies::warnings(node.cluster()).into_iter().chain(cluster::floor::warnings(node.cluster(), meta));
    incomplete.into_iter().chain(losses).chain(of_nodes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::state::StoreReport;
    use meta::testing::{founded, report};

    #[test]
    fn c12_the_worst_outcome_of_a_group_is_reported() {
        let restart = meta::recovery::Restart { replica: 1, store: 1, term: 2 };
        let restarted = Outcome::Restart { restart, last: (1, 1), is_voter: true, time_ms: None };
        let postponed = Outcome::Postponed { store: 1, cause: "opening".into() };
        let mut done = Plan::from([(1, Outcome::Empty), (2, restarted.clone()), (3, postponed.clone()), (4, restarted.clone())]);
        keep_worst(&mut done, &Plan::from([(1, restarted.clone()), (2, Outcome::Empty), (3, restarted.clone()), (4, postponed)]));
        assert_eq!(done, Plan::from([(1, Outcome::Empty), (2, Outcome::Empty), (3, restarted.clone()), (4, restarted)]));
    }

    #[test]
    fn a_name_stands_for_its_unreachable_stores_and_never_for_a_live_one() {
        let mut meta = founded(&["", "", ""]);
        meta.apply(MetaCommand::RegisterStore { store_id: None, report: StoreReport { name: "disk-2".into(), ..report("new", "") } });
        meta.lost_stores.insert(9, "gone".into());
        let stores = |name| resolve(&meta, name, |store| [1, 1024].contains(store));
        assert_eq!([stores("disk-2"), stores("3"), stores("gone")], [Ok(vec![2]), Ok(vec![3]), Ok(vec![9])]);
        assert_eq!(stores("disk-1"), Err(RecoveryError::Alive { node: Node { id: 1, name: "disk-1".into() } }));
        assert!(matches!(stores("1024"), Err(RecoveryError::Alive { .. })));
        assert_eq!(stores("disk-7"), Err(RecoveryError::UnknownNode { name: "disk-7".into() }));
    }
}
