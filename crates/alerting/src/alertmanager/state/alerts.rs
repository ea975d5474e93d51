//! Applies the commands that change alerts.

use super::{Extension, State, StoredAlert};
use crate::alertmanager::alert::{Alert, Expiry, Fingerprint};
use crate::alertmanager::history::{Kind, Subject};
use crate::alertmanager::limits::{ALERT_BYTES_MAX, ALERTS_BYTES_MAX, ALERTS_MAX};
use crate::alertmanager::log::Mark;
use model::Timestamp;

/// Events for dropped alerts per command, so that a flood does not erase the history.
const DROPPED_EVENTS_MAX: usize = 10;

impl State {
    /// Stores or merges alerts, and returns the number of those that a limit excludes.
    pub fn put_alerts(&mut self, now_ms: Timestamp, alerts: impl IntoIterator<Item = Alert>) -> usize {
        let mut dropped = 0;
        for alert in alerts {
            let fingerprint = Fingerprint::of(&alert.labels);
            let Some(alert) = self.merged(now_ms, fingerprint, alert) else { continue };
            if self.has_room(now_ms, fingerprint, &alert) {
                self.store(now_ms, fingerprint, alert);
                continue;
            }
            dropped += 1;
            if dropped <= DROPPED_EVENTS_MAX && alert.labels.bytes() <= ALERT_BYTES_MAX {
                self.history.record(now_ms, Kind::Dropped, Subject::Alert(alert.labels), "the limit on stored alerts is reached");
            }
        }
        dropped
    }

    /// Marks an alert as late if it has begun to fire at `now_ms`. It inhibits at once, and is notified from `announced_ms` on.
    pub fn announce_late(&mut self, now_ms: Timestamp, fingerprint: Fingerprint, announced_ms: Timestamp) {
        let stored = self.alerts.make_mut().get_mut(&fingerprint).filter(|stored| stored.is_open && stored.received_ms == now_ms);
        if let Some(stored) = stored.map(|stored| stored.make_mut()) {
            stored.received_ms = announced_ms.max(now_ms);
            stored.is_late = true;
        }
    }

    /// Returns what is stored for `alert`, or `None` if it changes nothing.
    #[must_use]
    pub fn merged(&self, now_ms: Timestamp, fingerprint: Fingerprint, alert: Alert) -> Option<Alert> {
        let Some(stored) = self.alerts.get(&fingerprint) else {
            return (!alert.is_resolved(now_ms) || !self.tombstones.contains_key(&fingerprint)).then_some(alert);
        };
        // A rule does not repeat its alerts, so a post must not end one.
        let belongs_to_rule = stored.is_fired_by_rule() && alert.expiry != Expiry::Rule;
        if belongs_to_rule || !stored.is_open && alert.is_resolved(now_ms) {
            return None;
        }
        Some(stored.alert.merge(alert, now_ms)).filter(|merged| *merged != stored.alert)
    }

    fn has_room(&self, now_ms: Timestamp, fingerprint: Fingerprint, alert: &Alert) -> bool {
        let factor = if alert.expiry == Expiry::Rule { 2 } else { 1 };
        let stored_bytes = self.alerts.get(&fingerprint).map(|stored| stored.alert.bytes());
        let fits = self.alerts_bytes + alert.bytes() <= factor * ALERTS_BYTES_MAX + stored_bytes.unwrap_or(0);
        alert.bytes() <= ALERT_BYTES_MAX
            && match stored_bytes {
                // A stored alert can always be refreshed and resolved. It is resolved only once, so the excess is bounded.
                Some(bytes) => fits || alert.bytes() <= bytes || alert.is_resolved(now_ms),
                None => fits && self.alerts.len() < factor * ALERTS_MAX,
            }
    }

    fn store(&mut self, now_ms: Timestamp, fingerprint: Fingerprint, mut alert: Alert) {
        let previous = self.alerts.get(&fingerprint).cloned();
        if let Some(previous) = &previous {
            self.totals.remove(previous);
            // The history shares this copy.
            if previous.alert.labels == alert.labels {
                alert.labels = previous.alert.labels.clone();
            }
        }
        let open = previous.as_ref().filter(|stored| stored.is_open);
        let is_open = !alert.is_resolved(now_ms);
        if !is_open || open.is_none() {
            self.history.record(now_ms, if is_open { Kind::Firing } else { Kind::Resolved }, Subject::Alert(alert.labels.clone()), "");
        }
        if self.tombstones.contains_key(&fingerprint) {
            self.tombstones.make_mut().remove(&fingerprint);
        }
        self.alerts_revision += 1;
        self.alerts_bytes = (self.alerts_bytes + alert.bytes()).saturating_sub(previous.as_ref().map_or(0, |stored| stored.alert.bytes()));
        let received_ms = open.map_or(now_ms, |stored| stored.received_ms);
        let is_late = open.is_some_and(|stored| stored.is_late);
        let stored = StoredAlert { alert, received_ms, updated_ms: now_ms, revision: self.alerts_revision, is_open, is_late };
        self.totals.add(&stored);
        self.alerts.make_mut().insert(fingerprint, stored.into());
    }

    pub(super) fn extend(&mut self, now_ms: Timestamp, Extension { fingerprint, revision, ends_at_ms }: Extension) {
        let Some(stored) = self.alerts.get(&fingerprint) else { return };
        if stored.is_open && stored.revision == revision && stored.alert.ends_at_ms < ends_at_ms {
            let alert = Alert { ends_at_ms, ..stored.alert.clone() };
            self.store(now_ms, fingerprint, alert);
        }
    }

    pub(super) fn prolong(&mut self, now_ms: Timestamp, revision: u64, until_ms: Timestamp) {
        let posted = self.alerts.iter().filter(|(_, stored)| stored.revision <= revision && stored.alert.expiry != Expiry::Rule);
        let extensions: Vec<Extension> = posted
            .map(|(fingerprint, stored)| Extension { fingerprint: *fingerprint, revision: stored.revision, ends_at_ms: until_ms })
            .collect();
        extensions.into_iter().for_each(|extension| self.extend(now_ms, extension));
    }

    /// The revision stays, because flushes have treated the alert as resolved since its end time.
    pub(super) fn close(&mut self, now_ms: Timestamp, fingerprint: Fingerprint) {
        let Some(stored) = self.alerts.make_mut().get_mut(&fingerprint) else { return };
        if stored.is_open && stored.alert.is_resolved(now_ms) {
            self.totals.remove(stored);
            stored.make_mut().is_open = false;
            self.totals.add(stored);
            self.history.record(now_ms, Kind::Resolved, Subject::Alert(stored.alert.labels.clone()), "its end time has passed");
        }
    }

    pub(super) fn remove_alert(&mut self, now_ms: Timestamp, fingerprint: Fingerprint, mark: Mark) {
        let Some(bytes) = self.alerts.get(&fingerprint).filter(|stored| stored.was_resolved_at(mark)).map(|stored| stored.alert.bytes())
        else {
            return;
        };
        self.close(now_ms, fingerprint);
        if let Some(removed) = self.alerts.make_mut().remove(&fingerprint) {
            self.totals.remove(&removed);
        }
        self.alerts_bytes = self.alerts_bytes.saturating_sub(bytes);
        if self.tombstones.len() < 2 * ALERTS_MAX {
            self.tombstones.make_mut().insert(fingerprint, now_ms);
        }
    }
}
