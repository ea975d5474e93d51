//! The unfinished work of this node's replicas. Every replica reports it, so a change of the leader restarts no timer.

use crate::cold::{self, date};
use crate::shard::{LocalShard, keeper, scrubber};
use crate::{StorageHandle, retention};
use cluster::duty::{Duty, HOUR, Probe, Work};
use meta::MetaState;
use meta::removal::RemovalState;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use std::sync::Arc;
use std::time::Duration;

/// The replicas of a node take turns, and the rewrite of a large day takes long.
const REWRITE_PATIENCE: Duration = HOUR.saturating_mul(12);
/// A delete that cannot be undone is carried out after a day.
const ERASURE_DELAY: Duration = HOUR.saturating_mul(24);

/// Returns the probes of this layer.
#[must_use]
pub fn probes(node: &Arc<StorageHandle>) -> [Probe; 2] {
    [Probe::blocking(node, find), Probe::quick(node, cold::unfinished::failing_jobs)]
}

fn find(node: &StorageHandle) -> Vec<Work> {
    let meta = node.cluster().meta().get();
    let mut found = Vec::from_iter(scrubber::unfinished(node).into_iter().chain(cold::unfinished::adoption(node, &meta)));
    if node.meta_machine().is_some_and(|machine| machine.wants_checkpoint(keeper::META_ENTRIES)) {
        found.push(Work::waiting(Duty::Checkpoints, "the checkpoint of the meta group", HOUR));
    }
    let safe_ms = node.cluster().meta().safe_ms(node.cluster().time().latest());
    for workspace in meta.workspaces.values() {
        found.extend(removals(node, &meta, workspace, safe_ms).into_iter().map(|work| work.of(&workspace.id)));
    }
    for local in node.shards().all().into_iter().filter(|local| local.is_recovered() && local.group.halted().is_none()) {
        let Some(workspace) = meta.workspaces.get(local.workspace.as_str()) else { continue };
        let of_cold_tier = cold::unfinished::find(node, &meta, workspace, &local);
        let all = of_replica(node, &local).into_iter().chain([expiry(node, workspace, &local, safe_ms)]).chain(of_cold_tier);
        found.extend(all.flatten().map(|work| work.of(&workspace.id)));
    }
    found
}

/// How long work on a day may stand still. It waits for the deletes that can be undone, and for late samples.
pub(crate) fn day_patience(node: &StorageHandle) -> Duration {
    let config = node.cluster().config();
    config.storage.undo_window.saturating_mul(2).saturating_add(config.cold.settle).saturating_add(REWRITE_PATIENCE)
}

fn of_replica(node: &StorageHandle, LocalShard { id, shard, .. }: &LocalShard) -> [Option<Work>; 4] {
    let checkpoint = |_| Work::waiting(Duty::Checkpoints, format!("the checkpoint of shard {id}"), HOUR).at(shard.checkpoint_index());
    let rewrite =
        |(day, part)| Work::waiting(Duty::Compaction, format!("the merge of {} in shard {id}", date(day)), REWRITE_PATIENCE).at(part);
    let erasure = |(index, day)| {
        let what = format!("the removal of deleted samples from {} in shard {id}", date(day));
        Work::waiting(Duty::Erasure, what, day_patience(node).saturating_add(ERASURE_DELAY)).at(index)
    };
    let damaged = shard.damaged_days().into_iter().find(|(day, has_samples)| *has_samples && !shard.must_repair_wait(*day));
    [
        shard.wants_checkpoint(false).map(checkpoint),
        shard.day_to_rewrite().map(rewrite),
        shard.oldest_unerased(cold::unfinished::may_write(node)).map(erasure),
        damaged.map(|(day, _)| Work::waiting(Duty::Repairs, format!("the repair of {} in shard {id}", date(day)), HOUR)),
    ]
}

fn expiry(node: &StorageHandle, workspace: &WorkspaceRecord, local: &LocalShard, safe_ms: Timestamp) -> Option<Work> {
    let undoable_ms = workspace.kept_retention_ms().saturating_sub(local.shard.limits().retention_ms);
    local.shard.wants_drop_day(safe_ms.saturating_sub(undoable_ms))?;
    let grace = if local.shard.cold().days.is_empty() { Duration::ZERO } else { node.cluster().config().cold.delete_after };
    let work = Work::waiting(Duty::Expiry, format!("the removal of expired days from shard {}", local.id), grace.saturating_add(HOUR));
    Some(work.at(local.shard.dropped_before_ms().unsigned_abs()))
}

/// The rules of cost plans are left out, because they wait on purpose while their metrics have readers.
fn removals(node: &StorageHandle, meta: &MetaState, workspace: &WorkspaceRecord, safe_ms: Timestamp) -> Vec<Work> {
    let service = &workspace.service;
    let mut rules = service.retention_rules.iter().filter(|record| record.rule.cost_plan.is_empty());
    let rule = rules.find(|record| retention::is_due(node, meta, workspace, record));
    let is_unsettled =
        |removal: &&meta::removal::Removal| removal.state == RemovalState::Undoing || (removal.is_pending() && removal.until_ms <= safe_ms);
    let removal = service.removals.list.iter().find(is_unsettled);
    let work = |what: &str| Work::waiting(Duty::Expiry, what, HOUR);
    let of_rule = rule.map(|record| work("the daily delete of a retention rule").named(&record.rule.selector));
    of_rule.into_iter().chain(removal.map(|removal| work("the end of a removal or of its undo").at(removal.id))).collect()
}
