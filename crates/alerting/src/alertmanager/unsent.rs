//! Finds the firing alerts that a receiver should have been told of. It reads the notification log, and nothing of the dispatcher.

use super::alert::Fingerprint;
use super::dispatch::integration_name;
use super::route;
use super::state::StoredAlert;
use super::view::View;
use model::Timestamp;

/// An alert that some integration has not been sent, although nothing mutes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsent {
    /// The alert.
    pub alert: Fingerprint,
    /// The index of its route.
    pub route: usize,
    /// The longest time for which its route may hold it back.
    pub wait_ms: i64,
}

impl View<'_> {
    /// Returns the unsent alert that was due first. Takes time linear in the number of alerts.
    #[must_use]
    pub fn first_unsent(&self) -> Option<Unsent> {
        let firing = self.state.alerts().iter().filter(|(_, stored)| !stored.alert.is_resolved(self.now_ms));
        let due = firing.flat_map(|(alert, stored)| {
            let routes = route::matching(&self.config.routes, &stored.alert.labels).into_iter();
            routes.filter(|route| self.is_unsent(*alert, stored, *route)).map(|route| {
                let settings = &self.config.routes[route].settings;
                let wait_ms = settings.group_wait_ms.max(settings.group_interval_ms);
                (stored.received_ms.saturating_add(wait_ms), Unsent { alert: *alert, route, wait_ms })
            })
        });
        due.min_by_key(|(due_ms, _): &(Timestamp, _)| *due_ms).map(|(_, unsent)| unsent)
    }

    fn is_unsent(&self, alert: Fingerprint, stored: &StoredAlert, index: usize) -> bool {
        let (route, labels) = (&self.config.routes[index], &stored.alert.labels);
        let record = self.state.groups().get(&route.group_id(&route.group_labels(labels)));
        let has_been_sent = |integration| {
            let last = record.and_then(|record| record.logs.get(&integration_name(integration))?.delivered.as_ref());
            last.is_some_and(|last| last.notification.firing.contains(&alert))
        };
        !self.config.receiver(route).integrations.iter().all(has_been_sent)
            && self.muter.inhibitor.inhibitor_of(self.config.inhibit_rules_of(index), labels, self.now_ms).is_none()
            && self.muter.silencer.silences_of(labels, self.now_ms).next().is_none()
            && self.config.muting_intervals(route, self.now_ms).is_empty()
    }
}
