//! What a driver does differently after an outage.

use super::{Driver, FAILOVER_MS_MAX};
use crate::evaluator::executor::Task;
use crate::evaluator::outage::{Gate, GroupPosition, Outage, Pass, RuleCursors, RuleWait, SlotWait};
use crate::evaluator::state::Edit;
use crate::evaluator::status::Progress;
use alerting::rules::{Alert, AlertState, Change};
use db_client::CallError;
use model::Timestamp;
use model::time::duration;
use rule_definitions::definition::Group;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const POLL: Duration = Duration::from_secs(1);
/// The least pause between two plans of a group that waits for other groups.
const POLL_MIN: Duration = Duration::from_millis(50);

impl Driver {
    /// Returns the next pass. If none is due, waits until that may have changed.
    pub(super) async fn next_pass(&mut self, gate: &Gate<'_>, position: GroupPosition) -> Result<Option<Pass>, CallError> {
        let GroupPosition { last, next, now_ms, .. } = position;
        // The clocks have gone back.
        if self.passed_ms > last.slot_ms {
            self.cursors = Arc::default();
            self.passed_ms = last.slot_ms;
        }
        for (key, moved_ms) in std::mem::take(&mut self.added_rules).into_iter().filter(|_| !gate.outages.is_empty()) {
            Arc::make_mut(&mut self.cursors).add(key, last.slot_ms, moved_ms);
        }
        let is_due = next.slot_ms <= now_ms;
        if self.cursors.is_empty() && (gate.outages.is_empty() || !is_due) {
            self.leader.evaluator().recovery.publish(&self.id, BTreeMap::new());
            self.report_waits(BTreeMap::new(), now_ms);
            if !is_due {
                self.wait(duration(next.slot_ms - now_ms), last).await;
            }
            return Ok(is_due.then(|| Pass { slot: next, ..Pass::default() }));
        }
        let plan = gate.plan(&self.cursors, position).await?;
        let recovery = &gate.leader.evaluator().recovery;
        let progressed = recovery.progressed.notified();
        recovery.store_backlogs(gate.leader).await?;
        self.cursors = Arc::new(plan.cursors);
        let awaits_rules = plan.waits.values().any(|wait| wait.reason == SlotWait::Producer);
        self.report_waits(plan.waits, now_ms);
        if plan.pass.is_none() {
            let until_next = duration(position.schedule.at(now_ms).slot_ms + next.interval_ms - now_ms);
            tokio::select! {
                biased;
                () = progressed, if awaits_rules => tokio::time::sleep(POLL_MIN).await,
                () = self.wait(until_next.min(POLL), last) => {}
            }
        }
        Ok(plan.pass)
    }

    /// Notes the rules that `group` adds to the previous definition. A new leader knows no previous one, and takes no rule for added.
    pub(super) fn note_added_rules(&mut self, group: &Group) {
        if self.aligned.is_none() && self.read(|_| ()).is_some() {
            return;
        }
        let known: BTreeSet<u64> = self.aligned.iter().flat_map(|previous| &previous.compiled).map(|rule| rule.key).collect();
        let added = group.compiled.iter().map(|rule| rule.key).filter(|key| !known.contains(key));
        self.leader.read(|state| self.added_rules.extend(added.map(|key| (key, state.evaluator.waiting_since_ms(key)))));
    }

    fn report_waits(&mut self, waits: BTreeMap<u64, RuleWait>, now_ms: Timestamp) {
        let was_waiting = std::mem::replace(&mut self.is_waiting, !waits.is_empty());
        if was_waiting || self.is_waiting {
            let is_overdue = waits.values().any(|wait| now_ms - wait.slot_ms > FAILOVER_MS_MAX);
            self.report_waiting(|progress| Progress { waits, is_overdue, delay_reason: None, ..progress.clone() });
        }
    }

    /// Reports a change of what the group waits for.
    pub(super) fn report_waiting(&self, change: impl FnOnce(&Progress) -> Progress) {
        self.report(change);
        self.leader.set_gauge(crate::metrics::set_waiting_rules, self.leader.evaluator().waiting_rules());
    }

    /// Records an outage if a slot, whose last evaluation `took` so long, was held up for longer than by a failover. This finds the
    /// outages in which the nodes answer each other, such as hung disks.
    pub(super) async fn note_delay(&mut self, took: Duration) {
        let end_ms = self.node.metadata.time().latest();
        if let Some(start_ms) = self.attempted_ms.take().filter(|start_ms| end_ms - start_ms - model::time::millis(took) > FAILOVER_MS_MAX)
        {
            self.leader.evaluator().recovery.add(Outage { start_ms, end_ms }).await;
        }
    }

    /// Returns the edits that store `cursors`.
    pub(super) fn cursor_edits(&self, cursors: &RuleCursors) -> Vec<Edit> {
        let rules = cursors.earliest();
        let edits = self.read(|state| {
            let outdated = state.gaps.keys().map(|rule| Edit::SetGaps { rule: *rule, gaps: Vec::new() });
            outdated.chain((state.waiting != rules).then_some(Edit::SetWaiting { rules })).collect()
        });
        edits.unwrap_or_default()
    }
}

/// Keeps the slots that alerts have not seen from counting towards `for` and `keep_firing_for`. Changes the alerts of the task, and
/// returns those changes by the index of the rule.
pub(super) fn postpone(group: &Group, task: &mut Task) -> BTreeMap<usize, Vec<Change>> {
    let mut postponed = BTreeMap::new();
    for (index, rule) in group.compiled.iter().enumerate() {
        let turn = task.turns.get(&index);
        let skipped_ms = if task.skipped.contains(&index) { task.slot.interval_ms } else { 0 };
        let Some(alerts) = task.alerts.get_mut(&rule.key).filter(|_| turn.is_some() || skipped_ms > 0) else { continue };
        let change = |alert: &Alert| {
            let unseen_ms = turn.map_or(Some(0), |turn| turn.of(&alert.labels).map(|turn| turn.unseen_ms))?;
            // It has seen the slots up to its last change, which can be one of the fallback.
            let since_change_ms = alert.lifecycle.changed_ms.map(|changed_ms| task.slot.slot_ms - changed_ms - task.slot.interval_ms);
            let unseen_ms = since_change_ms.map_or(unseen_ms, |since_ms| unseen_ms.min(since_ms.max(0))) + skipped_ms;
            (unseen_ms > 0 && alerts.0.is_due(&alert.labels, task.slot.slot_ms)).then(|| later_by(alert, unseen_ms))?
        };
        let changes: Vec<Change> = alerts.0.active().filter_map(change).collect();
        for change in &changes {
            Arc::make_mut(&mut alerts.0).apply(change.clone());
        }
        postponed.insert(index, changes);
    }
    postponed
}

fn later_by(alert: &Alert, unseen_ms: i64) -> Option<Change> {
    let mut lifecycle = alert.lifecycle;
    let since_ms =
        if alert.state() == AlertState::Pending { &mut lifecycle.active_at_ms } else { lifecycle.keep_firing_since_ms.as_mut()? };
    *since_ms = since_ms.saturating_add(unseen_ms);
    Some(Change::Lifecycle { key: alert.key(), lifecycle })
}
