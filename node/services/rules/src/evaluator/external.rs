//! Sends alerts to external Alertmanagers as Prometheus does: in batches, and again after the resend delay.

pub(crate) mod post;
mod queue;

pub(crate) use post::{Batch, serve};
pub(super) use queue::{Capacity, Queues};

use super::state::{Cursor, RuleAlerts};
use crate::group::Leader;
use crate::{RulesHandle, metrics};
use alerting::rules::{Alert, FiringPeriod};
use model::Timestamp;
use model::time::millis;
use queue::DueAlert;
use rule_definitions::destination::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How long a new leader shows a late alert that its predecessor may not have sent.
const UNCONFIRMED_SHOWN_MS: i64 = 35_000;
/// A greater step back in time is one of the clocks.
const STEP_BACK_MS_MIN: i64 = 60_000;

/// What the Alertmanagers have been sent of one group.
#[derive(Debug, Default)]
pub(super) struct Sent {
    /// By rule key and alert key, the time of the last request and what it said.
    alerts: BTreeMap<(u64, u64), (Timestamp, FiringPeriod)>,
    /// The time of the last call. It does not go back when an older slot is evaluated.
    time_ms: Timestamp,
    /// When a late alert is next announced or ended.
    due_ms: Option<Timestamp>,
    /// The announcements that an earlier leader may not have sent, and until when their alerts are shown.
    unconfirmed: BTreeSet<Timestamp>,
    unconfirmed_until_ms: Timestamp,
}

impl Sent {
    /// A new leader cannot know whether the late alerts that were announced after the slot `last_ms` have been sent.
    pub(super) fn after_failover(rules: &BTreeMap<u64, RuleAlerts>, last_ms: Timestamp, now_ms: Timestamp) -> Self {
        let notices = || rules.values().flat_map(|rule| rule.alerts.0.alerts()).filter_map(|alert| alert.lifecycle.late);
        Self {
            due_ms: notices().next().map(|_| now_ms),
            unconfirmed: notices().map(|notice| notice.announced_ms).filter(|announced_ms| *announced_ms >= last_ms).collect(),
            unconfirmed_until_ms: now_ms + UNCONFIRMED_SHOWN_MS,
            ..Self::default()
        }
    }

    pub(super) fn due_ms(&self) -> Option<Timestamp> {
        self.due_ms
    }

    /// Has the next call send all alerts.
    pub(super) fn forget(&mut self) {
        self.alerts.clear();
    }

    /// Queues the alerts that are due after `slot` for each Alertmanager of the workspace.
    pub(super) async fn enqueue(&mut self, node: &Arc<RulesHandle>, leader: &Arc<Leader>, slot: Cursor, rules: BTreeMap<u64, RuleAlerts>) {
        let mut sent = std::mem::take(self);
        let Some(workspace) = node.metadata.view().workspace(leader.workspace()).filter(|_| !rules.is_empty()) else { return };
        let Ok(external) = node.definitions.external_alertmanagers(&workspace.record).await else { return };
        let targets: Vec<Key> = external.alertmanagers.iter().map(|target| target.key()).collect();
        let queues = &leader.evaluator().external;
        queues.set_targets(targets.clone());
        if targets.is_empty() || node.local.is_paused() {
            return;
        }
        let resend_ms = millis(node.local.config().rules.resend_delay);
        // Without the times, the next slot sends all alerts again.
        let Ok((due, sent)) = node.local.compute(move || (sent.take_due(&rules, slot, resend_ms), sent)).await else { return };
        *self = sent;
        for key in targets.into_iter().filter(|_| !due.is_empty()) {
            post::count_request(node, leader.workspace(), &key, 0, false);
            let pushed = queues.push(&key, &due, capacity(leader), node.metadata.time().latest());
            metrics::count_dropped_notifications(leader.workspace(), pushed.dropped as u64);
            if pushed.is_new {
                let (work, ended) = (post::drain(Arc::clone(node), Arc::clone(leader), key), leader.ended().clone());
                leader.spawn(node.local.tasks(), "external Alertmanager", async move {
                    ended.run_until_cancelled(work).await;
                });
            }
        }
    }

    /// Returns the alerts to send, and forgets alerts that no longer exist.
    fn take_due(&mut self, rules: &BTreeMap<u64, RuleAlerts>, slot: Cursor, resend_ms: i64) -> Vec<Arc<DueAlert>> {
        let before = std::mem::take(&mut self.alerts);
        let time_ms = if self.time_ms - slot.slot_ms < STEP_BACK_MS_MIN { self.time_ms.max(slot.slot_ms) } else { slot.slot_ms };
        let valid_until_ms = time_ms.saturating_add(validity_ms(slot, resend_ms));
        self.time_ms = time_ms;
        self.due_ms = None;
        let mut due = Vec::new();
        for (&rule, RuleAlerts { generator_url, alerts }) in rules {
            let link: Arc<str> = generator_url.as_str().into();
            for alert in alerts.0.alerts() {
                let Some(period) = self.period_now(alert) else { continue };
                let key = (rule, alert.key());
                let recent = before.get(&key).filter(|(sent_ms, sent)| *sent == period && (0..=resend_ms).contains(&(time_ms - sent_ms)));
                if recent.is_none() {
                    due.push(Arc::new(DueAlert { rule, alert: alert.clone(), period, generator_url: Arc::clone(&link), valid_until_ms }));
                }
                self.alerts.insert(key, recent.copied().unwrap_or((time_ms, period)));
            }
        }
        due
    }

    /// Returns what Alertmanager is to have of an alert now, and notes when that changes. Alertmanager does not shorten an alert by an
    /// end in the future, so a late incident is sent without one.
    fn period_now(&mut self, alert: &Alert) -> Option<FiringPeriod> {
        let period = alert.lifecycle.firing_period()?;
        let Some(notice) = alert.lifecycle.late else { return Some(period) };
        let shown_until_ms = if self.unconfirmed.contains(&notice.announced_ms) { self.unconfirmed_until_ms } else { notice.announced_ms };
        let ends_at_ms = period.ends_at_ms.map(|ends_at_ms| ends_at_ms.max(shown_until_ms));
        let changes = [Some(notice.announced_ms), ends_at_ms].into_iter().flatten().filter(|change_ms| *change_ms > self.time_ms);
        self.due_ms = changes.chain(self.due_ms).min();
        let ends_at_ms = ends_at_ms.filter(|ends_at_ms| *ends_at_ms <= self.time_ms);
        (notice.announced_ms <= self.time_ms).then_some(FiringPeriod { ends_at_ms, ..period })
    }
}

/// Returns how long an Alertmanager keeps a firing alert that is not sent again. It is the same for the alerts of Prometheus.
pub(super) fn validity_ms(slot: Cursor, resend_ms: i64) -> i64 {
    slot.interval_ms.max(resend_ms).saturating_mul(4)
}

/// O(rules).
pub(super) fn capacity(leader: &Leader) -> Capacity {
    leader.read(|state| Capacity::for_stored(state.evaluator.alert_count(), state.evaluator.alerts_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evaluator::SharedAlerts;
    use alerting::rules::{Change, LateNotice, Lifecycle, RuleState};
    use model::Labels;

    fn rules(fired_at_ms: Option<i64>, resolved_at_ms: Option<i64>) -> BTreeMap<u64, RuleAlerts> {
        rules_with(Lifecycle { fired_at_ms, resolved_at_ms, ..Lifecycle::default() })
    }

    fn rules_with(lifecycle: Lifecycle) -> BTreeMap<u64, RuleAlerts> {
        let mut state = RuleState::default();
        state.apply(Change::Put(Alert {
            labels: Labels::from_pairs([("a", "b")]),
            annotations: Default::default(),
            value_bits: 0,
            lifecycle,
        }));
        BTreeMap::from([(1, RuleAlerts { generator_url: String::new(), alerts: SharedAlerts(Arc::new(state)) })])
    }

    #[test]
    fn an_alert_is_sent_when_it_fires_or_resolves_and_after_the_resend_delay() {
        let (pending, firing, resolved, again) =
            (rules(None, None), rules(Some(10), None), rules(Some(10), Some(90)), rules(Some(110), None));
        let steps = [(0, &pending), (10, &firing), (70, &firing), (80, &firing), (90, &resolved), (100, &resolved), (110, &again)];
        let mut sent = Sent::default();
        assert_eq!(
            steps.map(|(slot_ms, rules)| sent.take_due(rules, Cursor { slot_ms, ..Cursor::default() }, 60).len()),
            [0, 1, 0, 1, 1, 0, 1]
        );
    }

    #[test]
    fn a_late_incident_is_sent_as_firing_from_its_announcement_until_it_has_been_shown() {
        let late = Some(LateNotice { announced_ms: 100, starts_at_ms: 10, shown_until_ms: 135 });
        let rules = rules_with(Lifecycle { fired_at_ms: Some(10), resolved_at_ms: Some(60), late, ..Lifecycle::default() });
        let step = |sent: &mut Sent, slot_ms| {
            (sent.take_due(&rules, Cursor { slot_ms, ..Cursor::default() }, 600).first().map(|due| due.period.ends_at_ms), sent.due_ms())
        };
        let mut sent = Sent::default();
        let expected = [(None, Some(100)), (Some(None), Some(135)), (None, Some(135)), (Some(Some(135)), None), (None, None)];
        assert_eq!([96, 100, 120, 135, 130].map(|time_ms| step(&mut sent, time_ms)), expected);
        assert_eq!(step(&mut Sent::after_failover(&rules, 110, 500), 500), (Some(Some(135)), None));
        assert_eq!(step(&mut Sent::after_failover(&rules, 90, 500), 500), (Some(None), Some(500 + UNCONFIRMED_SHOWN_MS)));
    }
}
