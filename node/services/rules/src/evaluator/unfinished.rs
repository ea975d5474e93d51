//! The oldest slot of a workspace that is not evaluated, and the alerts of its rules that have not reached their Alertmanagers.

use super::scheduler::Running;
use super::state::Cursor;
use crate::group::Leader;
use crate::{ImportedHistory, RulesHandle};
use db_client::duty::{Duty, MINUTE, State, Work};
use meta::state::WorkspaceRecord;
use model::Timestamp;
use model::time::{duration, millis};
use rule_definitions::definition;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A group that catches up commits a slot within this time, and so does one with a new leader.
const SLOT_PATIENCE: Duration = Duration::from_secs(20);
/// How long an alert may wait for an external Alertmanager, and a new namespace for its first commit.
const WAIT_MAX: Duration = MINUTE.saturating_mul(2);

pub(crate) async fn unfinished(node: &RulesHandle, leader: &Leader) -> Vec<Work> {
    let volatile = leader.evaluator();
    let queued = |since_ms| Work::due(Duty::Alerts, "an alert for an external Alertmanager", since_ms, WAIT_MAX);
    let mut found = Vec::from_iter(volatile.external.oldest_ms().map(queued));
    let known_causes = [
        (volatile.is_failing(), Duty::Rules, State::Failing, "an evaluation that fails"),
        (volatile.omitted_alerts() > 0, Duty::Alerts, State::Dropped, "a result of a rule that has no alert for lack of room"),
        (volatile.external.is_failing(), Duty::Alerts, State::Failing, "a request to an external Alertmanager that fails"),
        (
            volatile.external.has_overflowed(),
            Duty::Alerts,
            State::Dropped,
            "an alert that the queue of an external Alertmanager has dropped",
        ),
    ];
    found.extend(known_causes.into_iter().filter(|(holds, ..)| *holds).map(|(_, duty, state, what)| Work::in_state(duty, state, what)));
    let is_importing = *node.imported_history.borrow() == ImportedHistory::Nothing;
    if let Some(workspace) = node.metadata.view().workspace(leader.workspace()).filter(|_| !is_importing) {
        found.extend(oldest_slot(leader, &workspace.record, node.metadata.time().latest()));
        found.extend(unstarted_namespace(node, leader, &workspace.record).await);
    }
    found
}

fn is_evaluated(workspace: &WorkspaceRecord, namespace: &str) -> bool {
    let is_paused = workspace.service.are_rules_paused && meta::built_in_alerts::is_pausable(&workspace.id, namespace);
    workspace.service.rules.contains_key(namespace) && !is_paused
}

/// Returns the next slot of the rule that is furthest behind without waiting for samples. There is none if the group is being removed.
///
/// The cursor of the group is not enough, because it also advances while no rule is evaluated.
fn next_slot(cursor: Cursor, behind: &BTreeMap<u64, Timestamp>, running: Option<&Running>) -> Option<Cursor> {
    let is_waiting = |key: &u64| running.is_some_and(|running| running.progress.waits.contains_key(key));
    let last_ms = behind.iter().filter(|(key, _)| !is_waiting(key)).map(|(_, slot_ms)| *slot_ms).fold(cursor.slot_ms, i64::min);
    let Some(running) = running else { return Some(Cursor { slot_ms: last_ms.saturating_add(cursor.interval_ms), ..cursor }) };
    let schedule = running.orders.borrow().assignment.as_ref()?.schedule;
    Some(schedule.at(last_ms.saturating_add(schedule.interval_ms)))
}

fn oldest_slot(leader: &Leader, workspace: &WorkspaceRecord, now_ms: Timestamp) -> Option<Work> {
    let stored: Vec<_> = leader.read(|state| {
        let ids = state.evaluator.group_ids().into_iter();
        ids.filter_map(|id| state.evaluator.group(&id).map(|group| (id.clone(), group.cursor, group.waiting.clone()))).collect()
    });
    let groups = leader.evaluator().groups.lock();
    let evaluated = stored.iter().filter(|(id, ..)| is_evaluated(workspace, &id.namespace));
    let next = evaluated.filter_map(|(id, cursor, behind)| Some((id, next_slot(*cursor, behind, groups.get(id))?)));
    let due = next.filter(|(_, slot)| slot.slot_ms <= now_ms);
    let allowed = |slot: Cursor| duration(slot.interval_ms).clamp(MINUTE, MINUTE * 10);
    let (id, slot) = due.min_by_key(|(_, slot)| slot.slot_ms.saturating_add(millis(allowed(*slot))))?;
    let work = Work::due(Duty::Rules, "a slot of a rule group", slot.slot_ms, allowed(slot)).with_patience(SLOT_PATIENCE);
    Some(work.at(slot.slot_ms.unsigned_abs()).named(format!("{};{}", id.namespace, id.name)))
}

/// Finds a namespace that has groups or is invalid, and has never been evaluated.
async fn unstarted_namespace(node: &RulesHandle, leader: &Leader, workspace: &WorkspaceRecord) -> Option<Work> {
    let started: BTreeSet<String> = leader.read(|state| state.evaluator.group_ids()).into_iter().map(|id| id.namespace).collect();
    for (namespace, stored) in workspace.service.rules.iter().filter(|(name, _)| !started.contains(*name) && is_evaluated(workspace, name))
    {
        let loaded = definition::load(&node.definitions, &workspace.id, namespace, stored).await;
        if !matches!(&loaded, Ok(Ok(loaded)) if loaded.groups.is_empty()) {
            let work = Work::waiting(Duty::Rules, "the first slot of a rule namespace", WAIT_MAX);
            return Some(work.at(stored.created_ms.unsigned_abs()).named(namespace));
        }
    }
    None
}
