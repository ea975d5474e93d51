//! Keeps the alerts of a group current while its workspace takes no writes.
//!
//! These slots move no cursor. They are evaluated again after the outage, for the samples that they have not written and for the alerts
//! that were frozen. The alerts that they have changed ignore that repetition.

use super::Driver;
use crate::evaluator::executor::fallback::{self, FallbackResult};
use crate::evaluator::outage::{Gate, RuleRole, RuleWait, SlotWait, Stoppage};
use crate::evaluator::scheduler::Running;
use crate::evaluator::slots::Schedule;
use crate::evaluator::state::{Cursor, GroupId};
use crate::evaluator::status::{PassReport, Progress};
use alerting::rules::{Alert, AlertState, Change, LATE_SLOT_MS, Lifecycle, RuleState, SlotTiming};
use db_client::CallError;
use model::Timestamp;
use model::time::duration;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A group makes up for the slots of at most this time. It covers the wait before the fallback, and a failover.
const CATCH_UP_MS_MAX: i64 = 120_000;
/// How long a slot waits for the groups whose results it reads.
const PRODUCERS_WAIT_MAX: Duration = Duration::from_secs(3);
const PRODUCERS_POLL: Duration = Duration::from_millis(50);
/// How often a group looks whether the outage has ended.
const POLL: Duration = Duration::from_secs(1);
/// No slot that is older than this is evaluated after the outage. A resolved alert is kept as long, so that it does not fire again.
const REPLAYED_MS_MAX: i64 = 75 * 60_000;
/// How often an alert whose time counts is marked as evaluated.
const MARK_INTERVAL_MS: i64 = 60_000;

/// Which unchanged alerts are marked as evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Marking {
    /// Those whose time counts, once in [`MARK_INTERVAL_MS`].
    Timed,
    /// All active ones in each slot. That costs a copy no log entry, and shows for how long an alert has been frozen.
    All,
}

impl Driver {
    /// Evaluates the next slot if it is due. Otherwise waits for a moment.
    pub(super) async fn fall_back(&mut self, gate: &Gate<'_>, stoppage: Stoppage) -> Result<(), CallError> {
        let Some((sequence, last)) = self.read(|state| (state.sequence + 1, state.cursor)) else { return Ok(()) };
        let (schedule, began_ms) = (gate.assignment.schedule, self.leader.now()?);
        let stored_ms = self.cursors.earliest().into_values().fold(last.slot_ms, Timestamp::min);
        let evaluated_ms = self.fallback_ms.filter(|slot_ms| *slot_ms <= began_ms).map_or(stored_ms, |slot_ms| slot_ms.max(stored_ms));
        let wait_reason = || Some(format!("only alerts are evaluated, because {}", stoppage.cause));
        if !std::mem::replace(&mut self.is_falling_back, true) {
            let (wait_reason, fallback_ms) = (wait_reason(), Some(evaluated_ms));
            self.overruns = 0;
            self.report_waiting(|progress| Progress { wait_reason, fallback_ms, waits: BTreeMap::new(), ..progress.clone() });
        }
        self.expired_ms = None;
        let oldest_ms = began_ms - if self.overruns > 0 { schedule.interval_ms } else { CATCH_UP_MS_MAX.max(schedule.interval_ms) };
        let slot = schedule.at(evaluated_ms.max(oldest_ms) + schedule.interval_ms);
        if slot.slot_ms > began_ms {
            self.send_late_alerts(last, began_ms).await;
            self.wait(duration(slot.slot_ms - began_ms).min(POLL), Cursor { slot_ms: began_ms, ..last }).await;
            return Ok(());
        }
        let inputs = gate.fallback(stoppage, slot).await?;
        self.await_producers(&inputs.producers, slot).await;
        self.leader.confirm().await?;
        let began = Instant::now();
        let task = self.task(gate.revision, gate.assignment, last, slot, self.node.local.store_id());
        let group = &gate.assignment.group;
        let mut evaluated = fallback::evaluate(gate.node, group, &task, &inputs).await.map_err(CallError::unavailable)?;
        let waits = self.frozen_rules(gate, &inputs.roles, &evaluated, slot);
        for (rule, evaluated) in group.compiled.iter().zip(&mut evaluated) {
            let marking = if self.leader.copy().is_some() { Marking::All } else { Marking::Timed };
            task.alerts.get(&rule.key).into_iter().for_each(|alerts| protect_from_replay(&alerts.0, evaluated, slot.slot_ms, marking));
        }
        let (mut results, turns): (Vec<_>, Vec<_>) = evaluated.into_iter().map(|rule| (rule.result, rule.turn)).unzip();
        let timing = SlotTiming { slot_ms: slot.slot_ms, began_ms, now_ms: self.leader.now()?, may_repeat: true };
        let (edits, values) = self.edits(group, &mut results, timing);
        if !edits.is_empty() {
            self.commit(gate.revision, sequence, last, edits).await?;
        }
        self.fallback_ms = Some(slot.slot_ms);
        self.overruns = u32::from(began.elapsed() > duration(slot.interval_ms));
        self.log_failures(group, &results);
        let rules = group.compiled.iter().zip(results).zip(turns);
        let stats = rules.map(|((rule, result), turn)| (rule.key, (!turn.is_idle()).then_some(result.stats))).collect();
        let report = PassReport { slot_ms: slot.slot_ms, duration: began.elapsed(), stats, values, is_partial: true };
        let (alerts, is_overdue) = (self.read(|state| state.rules.clone()).unwrap_or_default(), !waits.is_empty());
        self.report_waiting(|before| {
            let wait_reason = wait_reason();
            Progress { wait_reason, fallback_ms: Some(slot.slot_ms), waits, is_overdue, ..before.after(report, &alerts) }
        });
        self.send(Cursor { slot_ms: timing.now_ms, ..slot }).await;
        Ok(())
    }

    /// Returns to the ordinary evaluation.
    pub(super) fn end_fallback(&mut self) {
        if std::mem::take(&mut self.is_falling_back) {
            (self.overruns, self.attempted_ms) = (0, None);
            let waits = BTreeMap::new();
            self.report_waiting(|progress| Progress { wait_reason: None, waits, is_overdue: false, ..progress.clone() });
        }
    }

    /// All groups make up for the same slots at the start, so a reader could overtake the rules whose results it needs.
    async fn await_producers(&self, producers: &BTreeMap<GroupId, Schedule>, slot: Cursor) {
        let deadline = Instant::now() + PRODUCERS_WAIT_MAX;
        let is_behind = |(id, schedule): (&GroupId, &Schedule)| {
            let evaluated_ms = self.leader.evaluator().groups.lock().get(id).and_then(|running| running.progress.fallback_ms);
            evaluated_ms < Some(schedule.at(slot.slot_ms - 1).slot_ms)
        };
        while producers.iter().any(is_behind) && Instant::now() < deadline {
            sleep(PRODUCERS_POLL).await;
        }
    }

    /// Returns, by key, the rules that are frozen. While the workspace has any, the alerts that read no series are not confirmed.
    fn frozen_rules(&self, gate: &Gate<'_>, roles: &[RuleRole], evaluated: &[FallbackResult], slot: Cursor) -> BTreeMap<u64, RuleWait> {
        let groups = self.leader.evaluator().groups.lock();
        let others = || groups.iter().filter(|(id, _)| **id != self.id).map(|(_, running)| running);
        let is_complete = evaluated.iter().all(|rule| rule.wait.is_none()) && others().all(|running| is_complete(running, slot.slot_ms));
        let Some(before) = groups.get(&self.id).map(|running| &running.progress) else { return BTreeMap::new() };
        let mut waits = BTreeMap::new();
        for ((rule, role), evaluated) in gate.assignment.group.compiled.iter().zip(roles).zip(evaluated) {
            let is_unconfirmed = rule.output.is_alert && !role.has_inputs && !is_complete;
            let Some(reason) = evaluated.wait.clone().or(is_unconfirmed.then_some(SlotWait::OtherRules)) else { continue };
            let last_ms = before.waits.get(&rule.key).map(|wait| wait.evaluated_ms).or(before.fallback_ms).unwrap_or(slot.slot_ms);
            let evaluated_ms = if evaluated.turn.is_idle() || is_unconfirmed { last_ms } else { slot.slot_ms };
            waits.insert(rule.key, RuleWait { slot_ms: slot.slot_ms, evaluated_ms, reason });
        }
        waits
    }

    /// Returns the keys of the rules whose alerts would tell a dead man's switch that frozen rules run.
    pub(super) fn unconfirmed_rules(&self) -> BTreeSet<u64> {
        let groups = self.leader.evaluator().groups.lock();
        let waits = groups.get(&self.id).into_iter().flat_map(|running| &running.progress.waits);
        waits.filter(|(_, wait)| wait.reason == SlotWait::OtherRules).map(|(key, _)| *key).collect()
    }
}

/// Whether a group keeps up in its fallback, and has no frozen rule.
fn is_complete(running: &Running, now_ms: Timestamp) -> bool {
    let Some(interval_ms) = running.orders.borrow().assignment.as_ref().map(|assignment| assignment.schedule.interval_ms) else {
        return true;
    };
    let keeps_up = running.progress.fallback_ms.is_some_and(|slot_ms| now_ms - slot_ms <= interval_ms + CATCH_UP_MS_MAX);
    keeps_up && running.progress.waits.values().all(|wait| wait.reason == SlotWait::OtherRules)
}

/// Leaves a trace of this slot in the alerts that a repetition of earlier slots would otherwise fire again, or take for unseen.
///
/// An alert that is only kept open gets none. Its handover would otherwise reopen an incident that the group has seen end.
fn protect_from_replay(alerts: &RuleState, evaluated: &mut FallbackResult, slot_ms: Timestamp, marking: Marking) {
    let FallbackResult { result, turn, kept, .. } = evaluated;
    let is_recent = |key: &u64| alerts.get(*key).and_then(|alert| alert.lifecycle.resolved_at_ms) > Some(slot_ms - REPLAYED_MS_MAX);
    if result.stats.omissions.is_empty() {
        result.changes.retain(|change| !matches!(change, Change::Remove { key } if is_recent(key)));
    }
    let key_of = |change: &Change| match change {
        Change::Lifecycle { key, .. } | Change::Remove { key } => Some(*key),
        Change::Put(alert) => Some(alert.key()),
        Change::Annotations { .. } | Change::Value { .. } => None,
    };
    let unmarked: BTreeSet<u64> = result.changes.iter().filter_map(key_of).chain(kept.iter().copied()).collect();
    let mark = |alert: &Alert| {
        let is_timed =
            alert.state() == AlertState::Pending || alert.state() == AlertState::Firing && alert.lifecycle.keep_firing_since_ms.is_some();
        let needs_mark = match marking {
            Marking::Timed => is_timed && alert.lifecycle.changed_ms <= Some(slot_ms - MARK_INTERVAL_MS),
            Marking::All => alert.state() != AlertState::Inactive,
        };
        // The cursor does not show a new leader that a late page has been sent.
        let late =
            alert.lifecycle.late.filter(|notice| alert.state() == AlertState::Firing || slot_ms <= notice.shown_until_ms + LATE_SLOT_MS);
        let is_evaluated = || !unmarked.contains(&alert.key()) && turn.of(&alert.labels).is_some() && alerts.is_due(&alert.labels, slot_ms);
        ((needs_mark || late != alert.lifecycle.late) && is_evaluated())
            .then(|| Change::Lifecycle { key: alert.key(), lifecycle: Lifecycle { late, ..alert.lifecycle } })
    };
    result.changes.extend(alerts.alerts().filter(|_| result.stats.error.is_none()).filter_map(mark));
}

#[cfg(test)]
mod tests {
    use super::super::super::outage::Shortage;
    use super::*;
    use model::Labels;

    #[test]
    fn a_copy_marks_no_alert_that_it_only_keeps_open() {
        let lifecycle = Lifecycle { fired_at_ms: Some(0), changed_ms: Some(0), ..Lifecycle::default() };
        let alert = |id| Alert { labels: Labels::from_pairs([("id", id)]), annotations: Default::default(), value_bits: 0, lifecycle };
        let (seen, kept, mut alerts) = (alert("seen"), alert("kept"), RuleState::default());
        let turn = Shortage::default().turn(false);
        let mut evaluated = FallbackResult { turn, kept: BTreeSet::from([kept.key()]), ..FallbackResult::default() };
        let marked = Change::Lifecycle { key: seen.key(), lifecycle };
        alerts.apply(Change::Put(seen));
        alerts.apply(Change::Put(kept));
        protect_from_replay(&alerts, &mut evaluated, 10_000, Marking::All);
        assert_eq!(evaluated.result.changes, [marked]);
    }
}
