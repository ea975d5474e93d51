//! What a driver does differently after an outage.

use super::Driver;
use crate::evaluator::executor::Task;
use crate::evaluator::outage::{Outage, SlotPlan, SlotWait};
use crate::evaluator::state::{Cursor, Edit};
use crate::evaluator::status::Progress;
use alerting::rules::{Alert, AlertState, Change};
use meta::LEVEL_OUTAGES;
use model::Timestamp;
use rule_definitions::definition::Group;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const POLL: Duration = Duration::from_secs(1);
/// A failover or an impaired node delays a slot by at most this much.
const FAILOVER_MS_MAX: i64 = 15_000;

impl Driver {
    /// Reports why `slot` waits, and pauses until that may have changed.
    pub(super) async fn hold(&mut self, wait: SlotWait, slot: Cursor, now_ms: Timestamp) {
        let is_overdue = now_ms - slot.slot_ms > FAILOVER_MS_MAX;
        self.report(|progress| Progress { wait_reason: Some(wait.to_string()), is_overdue, delay_reason: None, ..progress.clone() });
        self.attempted_ms = None;
        // An external Alertmanager resolves an alert that is not repeated.
        let rules = self.read(|state| state.rules.clone()).unwrap_or_default();
        if is_overdue && self.leader.evaluator().recovery.notification_hold().is_none() {
            self.held.enqueue(&self.node, &self.leader, Cursor { slot_ms: now_ms, ..slot }, rules).await;
        }
        let SlotWait::Group { id, sequence } = wait else { return tokio::time::sleep(POLL).await };
        let has_advanced = || self.leader.read(|state| state.evaluator.group(&id).is_none_or(|group| group.sequence != sequence));
        let mut changes = self.leader.watch();
        let _ = tokio::time::timeout(POLL, async { while !has_advanced() && changes.changed().await.is_ok() {} }).await;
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

    /// Whether all nodes can skip rules and store their gaps.
    pub(super) fn is_upgraded(&self) -> bool {
        self.node.metadata.view().get().level >= LEVEL_OUTAGES
    }

    /// Adapts a task to the plan. Returns the edits that precede those of its results.
    pub(super) fn follow(&self, plan: &SlotPlan, group: &Group, task: &mut Task) -> Vec<Edit> {
        task.skipped.clone_from(&plan.skipped);
        task.has_gaps = !plan.gaps.is_empty();
        let mut edits = Vec::new();
        for (index, rule) in group.compiled.iter().enumerate() {
            let unseen_ms = plan.missed_ms + if plan.skipped.contains(&index) { task.slot.interval_ms } else { 0 };
            let Some(alerts) = task.alerts.get_mut(&rule.key).filter(|_| unseen_ms > 0) else { continue };
            let changes: Vec<Change> = alerts.0.active().filter_map(|alert| postponed(alert, unseen_ms)).collect();
            for change in changes {
                Arc::make_mut(&mut alerts.0).apply(change.clone());
                edits.push(Edit::Alert { rule: rule.key, change });
            }
        }
        if self.is_upgraded() {
            let stored = self.read(|state| state.gaps.clone()).unwrap_or_default();
            let changed: BTreeSet<&u64> =
                stored.keys().chain(plan.gaps.keys()).filter(|rule| stored.get(rule) != plan.gaps.get(rule)).collect();
            edits.extend(
                changed.into_iter().map(|rule| Edit::SetGaps { rule: *rule, gaps: plan.gaps.get(rule).cloned().unwrap_or_default() }),
            );
        }
        edits
    }
}

/// Returns the change that keeps `unseen_ms` from counting towards `for` and `keep_firing_for`.
fn postponed(alert: &Alert, unseen_ms: i64) -> Option<Change> {
    let mut lifecycle = alert.lifecycle;
    let since_ms =
        if alert.state() == AlertState::Pending { &mut lifecycle.active_at_ms } else { lifecycle.keep_firing_since_ms.as_mut()? };
    *since_ms = since_ms.saturating_add(unseen_ms);
    Some(Change::Lifecycle { key: alert.key(), lifecycle })
}
