//! What nodes tell each other about the cold tier in ping replies: their flags, whether they can use the store, and their problems.

use super::{ColdError, date, store};
use crate::{StorageHandle, metrics};
use cluster::copies::{self, Restriction};
use meta::MetaState;
use meta::cold::Pause;
use model::StoreId;
use parking_lot::Mutex;
use proto::node::ColdConditions;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long jobs may fail, and flags differ, before that counts as a problem. A rolling restart usually takes less.
pub(super) const GRACE: Duration = Duration::from_secs(15 * 60);
/// How long a new leader may take to learn of damage before the node reports that it does not know.
const CHECK_GRACE: Duration = Duration::from_secs(5);

/// This node's problems, as of the last round.
#[derive(Debug, Default)]
pub(super) struct Findings {
    problems: Mutex<Vec<String>>,
    flags_differ_since: Mutex<Option<Instant>>,
    unchecked_since: Mutex<Option<Instant>>,
}

/// This node's report; `None` without a store and without problems.
pub(crate) fn own(node: &StorageHandle) -> Option<ColdConditions> {
    let (config, problems) = (&node.cluster().config().cold, node.cold().findings.problems.lock().clone());
    (config.store.location.is_some() || !problems.is_empty()).then(|| ColdConditions {
        has_store: config.store.location.is_some(),
        is_read_only: config.read_only,
        after_ms: config.after.map(millis),
        is_usable: store::last_check(node).is_some_and(|check| check.outcome.is_ok()),
        problems,
    })
}

pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// The reports of all reachable nodes, including this one.
pub(super) fn reports(node: &StorageHandle) -> BTreeMap<StoreId, ColdConditions> {
    let mut known: BTreeMap<StoreId, Option<ColdConditions>> =
        node.cluster().health().all_conditions().into_iter().map(|(store, all)| (store, all.cold)).collect();
    known.insert(node.cluster().store_id(), own(node));
    let meta = node.cluster().meta().get();
    let reachable = meta.stores.keys().filter(|store| node.cluster().health().is_reachable(StoreId(**store))).map(|store| StoreId(*store));
    reachable.map(|store| (store, known.remove(&store).flatten().unwrap_or_default())).collect()
}

pub(super) fn name_of(node: &StorageHandle, store: StoreId) -> String {
    node.cluster().meta().get().stores.get(&store.0).map_or_else(|| store.to_string(), |record| record.report.name.clone())
}

/// The report of the reachable nodes if they are a majority, all have a store, and all have the same flags.
pub(super) fn agreed_flags(node: &StorageHandle) -> Option<ColdConditions> {
    let (mut reports, voting) = (reports(node), node.cluster().meta().get().voting_stores());
    let is_majority = model::is_majority(voting.iter().filter(|store| reports.contains_key(store)).count(), voting.len());
    let is_agreed = is_majority && !differ(&reports);
    reports.pop_first().map(|(_, report)| report).filter(|report| is_agreed && report.has_store)
}

fn differ(reports: &BTreeMap<StoreId, ColdConditions>) -> bool {
    let flags = |report: &ColdConditions| report.has_store.then_some((report.is_read_only, report.after_ms));
    reports.values().zip(reports.values().skip(1)).any(|(one, next)| flags(one) != flags(next))
}

/// Describes flags that differ between the reachable nodes, if there are any.
pub(super) fn differing_flags(node: &StorageHandle) -> Option<String> {
    let text = "the nodes differ in --cold.url, --cold.after or --cold.read-only, so the change has no effect yet";
    differ(&reports(node)).then(|| text.to_owned())
}

/// Whether this or another reachable node has `--cold.read-only`, or the cluster is a clone that reads the folder of its original.
pub(super) fn is_read_only(node: &StorageHandle) -> bool {
    let is_clone = node.cluster().copies().has(Restriction::SharedColdFolder);
    is_clone || node.cluster().config().cold.read_only || reports(node).values().any(|report| report.is_read_only)
}

/// Fails if another cluster may own the folder.
pub(super) fn check_owner(node: &StorageHandle) -> Result<(), ColdError> {
    if copies::may_delete(node.cluster()) && !node.cluster().copies().has(Restriction::SharedColdFolder) {
        Ok(())
    } else {
        Err(ColdError::MayBeCopy)
    }
}

/// Fails unless this node may write day objects.
pub(super) fn check_writable(node: &StorageHandle) -> Result<(), ColdError> {
    if node.cluster().copies().has(Restriction::SharedColdFolder) || node.cluster().copies().has(Restriction::Moved) {
        return Err(ColdError::MayBeCopy);
    }
    if is_read_only(node) {
        return Err(ColdError::ReadOnly);
    }
    if node.cluster().meta().get().cold_pause() == Some(Pause::Conflict) { Err(ColdError::Conflict) } else { Ok(()) }
}

/// Describes why the removal of objects is paused, if it is.
pub(crate) fn pause(meta: &MetaState) -> Option<String> {
    let (cause, action) = match meta.cold_pause()? {
        Pause::Conflict => ("another cluster uses the same folder of the cold store, so no day cools", "stop it or make it read-only"),
        Pause::Recovery => ("the cluster was recovered", "run `flotilla ctl cold verify`"),
    };
    Some(format!("{cause} and no cold object is removed: {action}, then run `flotilla ctl cold resume`"))
}

/// Updates this node's problems and metrics. `store_failure` is why its last work on the store as a whole failed.
pub(super) fn assess(node: &StorageHandle, store_failure: Option<&ColdError>) {
    let (mut counts, mut bytes, mut has_cold_days) = ([0; 5], 0, false);
    let (mut damage, mut unchecked) = (None, None);
    for local in node.shards().all() {
        let cold = local.shard.cold();
        has_cold_days |= cold.retained().next().is_some();
        if !local.group.is_leader() {
            continue;
        }
        let work = local.cold.lock();
        let damaged: Vec<_> = cold.retained().filter(|day| work.is_damaged(&day.object.stem)).collect();
        let retained = cold.retained().count();
        let unused = cold.garbage.len() + cold.days.len() - retained;
        let own = [retained as u64, work.due_days.0, work.due_days.1, unused as u64, damaged.len() as u64];
        counts.iter_mut().zip(own).for_each(|(count, own)| *count += own);
        bytes += cold.retained().map(|day| day.object.bytes).sum::<u64>();
        damage = damage.or_else(|| Some(format!("{} of workspace {}", date(damaged.first()?.object.day), local.workspace)));
        unchecked = unchecked.or_else(|| work.is_unchecked(&cold).then(|| unchecked_text(local.id.0)));
    }
    for (state, count) in ["cold", "waiting", "thawing", "garbage", "damaged"].into_iter().zip(counts) {
        metrics::set_cold_objects(state, count);
    }
    metrics::set_cold_bytes(bytes);
    let damage = damage.map(|first| format!("{} cold object(s) are missing or damaged, among them {first}", counts[4]));
    let store = match node.cluster().config().cold.store.location {
        None => has_cold_days.then(|| "days are in the cold store and cannot be read: set --cold.url again".to_owned()),
        Some(_) => store_failure.map(ToString::to_string),
    };
    let problems = [("store", store), ("damage", damage), ("flags", lasting_difference(node))];
    problems.iter().for_each(|(kind, problem)| metrics::set_cold_problem(kind, problem.is_some()));
    metrics::set_cold_problem("paused", node.cluster().meta().get().cold_pause().is_some());
    let findings = &node.cold().findings;
    let unchecked = lasting(unchecked, &findings.unchecked_since, CHECK_GRACE);
    *findings.problems.lock() = problems.into_iter().filter_map(|(_, problem)| problem).chain(unchecked).collect();
}

pub(super) fn unchecked_text(shard: u64) -> String {
    format!("the leader of shard {shard} is still checking whether objects are damaged")
}

/// Only nodes with a store report it.
fn lasting_difference(node: &StorageHandle) -> Option<String> {
    let difference = differing_flags(node).filter(|_| node.cluster().config().cold.store.location.is_some());
    lasting(difference, &node.cold().findings.flags_differ_since, GRACE)
}

/// Returns a problem once all calls have had one for `grace`.
fn lasting(problem: Option<String>, since: &Mutex<Option<Instant>>, grace: Duration) -> Option<String> {
    let mut since = since.lock();
    *since = problem.as_ref().map(|_| since.unwrap_or_else(Instant::now));
    problem.filter(|_| since.is_some_and(|since| since.elapsed() >= grace))
}
