//! The unfinished work of the cold tier.

use super::plan::{Ages, is_being_restored};
use super::{ColdError, date, health};
use crate::shard::LocalShard;
use crate::unfinished::day_patience;
use crate::{StorageHandle, metrics};
use cluster::duty::{Duty, HOUR, State, Work};
use meta::MetaState;
use meta::state::WorkspaceRecord;

/// Whether the operator lets this cluster write objects.
pub(crate) fn may_write(node: &StorageHandle) -> bool {
    node.cluster().config().cold.store.location.is_some() && !health::is_read_only(node)
}

/// No day cools before the cluster has adopted its store.
pub(crate) fn adoption(node: &StorageHandle, meta: &MetaState) -> Option<Work> {
    (meta.cold.is_none() && may_write(node)).then(|| Work::waiting(Duty::Cooling, "the first use of the cold store", HOUR))
}

/// Returns the oldest day of a replica that is old enough to cool, and the oldest object that is to get the newest key. Blocks.
pub(crate) fn find(node: &StorageHandle, meta: &MetaState, workspace: &WorkspaceRecord, local: &LocalShard) -> [Option<Work>; 2] {
    let Some(ages) = Ages::of(node, meta, workspace).filter(|_| may_write(node)) else { return [None, None] };
    let work = |duty, action: &str, day| Work::waiting(duty, format!("{action} {} in shard {}", date(day), local.id), day_patience(node));
    let to_cool = local.shard.local_days_before(ages.cool_before_ms).into_iter().find(|day| !is_being_restored(workspace, *day));
    let wanted_key = meta.cold.as_ref().and_then(|cold| cold.rewrites.get(&workspace.id)).copied().unwrap_or(0);
    let to_rewrite = local.shard.cold().retained().find(|day| day.object.key < wanted_key).map(|day| day.object.day);
    [to_cool.map(|day| work(Duty::Cooling, "the upload of", day)), to_rewrite.map(|day| work(Duty::KeyRewrites, "the new key for", day))]
}

/// Returns the jobs that have failed for long, or with an error that lasts. They explain what [`find`] would report much later.
pub(crate) fn failing_jobs(node: &StorageHandle) -> Vec<Work> {
    if node.cluster().meta().get().cold.is_none() && !may_write(node) {
        return Vec::new();
    }
    let is_lasting = |error: &ColdError| matches!(error, ColdError::Mismatch { .. } | ColdError::NoSpace { .. });
    let of_shard = |local: &LocalShard| {
        let work = local.cold.lock();
        let (kind, failure) =
            work.failures.iter().find(|(_, failure)| failure.since.elapsed() >= health::GRACE || is_lasting(&failure.error))?;
        let what = format!("a job that cannot {} in shard {} ({})", kind.action(), local.id, failure.error);
        Some(Work::in_state(Duty::Cooling, State::Failing, what).of(local.workspace.as_str()))
    };
    let failing: Vec<Work> = node.shards().all().iter().filter_map(|local| of_shard(local)).collect();
    let is_late = node.cluster().duties().overdue().iter().any(|one| one.work.duty == Duty::Cooling && one.work.state == State::Late);
    metrics::set_cold_problem("stuck", is_late || !failing.is_empty());
    failing
}
