//! Moves alerts from one rule to another.

use super::publish::Publication;
use super::{GroupId, State};
use alerting::rules::{Alert, Change};
use std::cmp::Reverse;
use std::sync::Arc;

impl State {
    /// Where both rules have an alert, the one that has come further stays. No firing alert is lost, so none is resolved.
    pub(super) fn hand_over(&mut self, (from, from_rule): &(GroupId, u64), (to, to_rule): &(GroupId, u64)) -> Option<Publication> {
        self.group(to)?;
        let moved = self.group_mut(from)?.rules.remove(from_rule)?;
        let group = self.group_mut(to)?;
        // An evaluation that is in progress has not seen these alerts, so its commit is ignored.
        group.sequence += 1;
        let heir = group.rules.entry(*to_rule).or_default();
        if heir.generator_url.is_empty() {
            heir.generator_url = moved.generator_url;
        }
        let (alerts, mut publication, mut freed) = (Arc::make_mut(&mut heir.alerts.0), Publication::default(), 0);
        let progress = |alert: &Alert| (alert.state(), Reverse(alert.lifecycle.active_at_ms));
        for alert in moved.alerts.0.alerts() {
            let change = Change::Put(alert.clone());
            let [own_bytes, moved_bytes] = alerts.load_around(&change).map(|load| load.stored_bytes);
            if alerts.get(alert.key()).is_some_and(|own| progress(own) >= progress(alert)) {
                freed += moved_bytes;
                continue;
            }
            freed += own_bytes;
            alerts.apply(change);
            // If the heir has fired the alert too, Alertmanager has its later start.
            publication.refresh(alert, &heir.generator_url);
        }
        self.alerts_bytes = self.alerts_bytes.saturating_sub(freed);
        Some(publication)
    }
}
