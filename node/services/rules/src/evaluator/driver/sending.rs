//! When a driver sends its alerts to external Alertmanagers.

use super::{Driver, SLEEP_MAX};
use crate::evaluator::external::{Sent, validity_ms};
use crate::evaluator::outage::Outage;
use crate::evaluator::state::Cursor;
use alerting::rules::{Alert, Change};
use model::Timestamp;
use model::time::{duration, millis};
use std::sync::Arc;
use std::time::Duration;

impl Driver {
    /// Waits for at most `pause`. If the Alertmanagers change meanwhile, sends them the alerts of the slot `last`.
    ///
    /// An alert that fired before discovery had answered therefore waits neither for the next slot nor for the resend delay.
    pub(super) async fn wait(&mut self, pause: Duration, last: Cursor) {
        let now_ms = self.node.metadata.time().latest();
        let until_due = self.sent.due_ms().map_or(SLEEP_MAX, |due_ms| duration((due_ms - now_ms).max(1)));
        let discovered = async { self.alertmanagers.as_mut()?.changed().await.ok() };
        tokio::select! {
            biased;
            _ = tokio::time::timeout(pause.min(until_due).min(SLEEP_MAX), self.orders.changed()) => return,
            Some(()) = discovered => {}
        }
        self.sent.forget();
        self.send(last).await;
    }

    /// Notes the end of an outage in which the alerts of the group have expired in external Alertmanagers.
    pub(super) fn note_expiry(&mut self, outages: &[Outage], slot: Cursor) {
        let validity_ms = validity_ms(slot, millis(self.node.local.config().rules.resend_delay));
        let sent_ms = self.fallback_ms.max(self.leader.evaluator().recovery.copy_ms());
        let silent_ms = |outage: &Outage| outage.end_ms - sent_ms.map_or(outage.start_ms, |sent_ms| sent_ms.max(outage.start_ms));
        self.expired_ms = outages.iter().rfind(|outage| silent_ms(outage) >= validity_ms).map(|outage| outage.end_ms);
    }

    /// Sends the alerts that are due at the time of `slot`.
    pub(super) async fn send(&mut self, slot: Cursor) {
        if !self.leader.may_notify() {
            self.sent = Sent::default();
            return;
        }
        let mut rules = self.read(|state| state.rules.clone()).unwrap_or_default();
        // An expired alert would page again, although it may have ended in the outage. It is sent when it has caught up.
        for (key, rule) in rules.iter_mut().filter(|_| self.expired_ms.is_some()) {
            let is_behind = |alert: &Alert| self.cursors.evaluated_ms(*key, &alert.labels).is_some_and(|ms| Some(ms) < self.expired_ms);
            let withheld: Vec<u64> =
                rule.alerts.0.alerts().filter(|alert| alert.lifecycle.late.is_none() && is_behind(alert)).map(Alert::key).collect();
            for key in withheld {
                Arc::make_mut(&mut rule.alerts.0).apply(Change::Remove { key });
            }
        }
        if self.is_falling_back {
            let unconfirmed = self.unconfirmed_rules();
            rules.retain(|key, _| !unconfirmed.contains(key));
        }
        match self.leader.copy() {
            Some(copy) => rules.values_mut().for_each(|rule| rule.alerts.0 = Arc::new(copy.outgoing(&rule.alerts.0, slot.slot_ms))),
            None => rules.extend(Box::pin(self.report_lost_access(slot)).await),
        }
        self.sent.enqueue(&self.node, &self.leader, slot, rules).await;
    }

    /// Sends the late alerts whose announcement or end is due.
    pub(super) async fn send_late_alerts(&mut self, last: Cursor, now_ms: Timestamp) {
        if self.sent.due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            self.send(Cursor { slot_ms: now_ms, ..last }).await;
        }
    }
}
