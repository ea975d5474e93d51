//! What a node does with a copy of the state that it dispatches without its group, and how the group learns what the copy has sent.

use super::{Begin, Command, State};
use crate::alertmanager::alert::{Alert, Expiry, Fingerprint};
use crate::alertmanager::history::GroupName;
use crate::alertmanager::limits::batches;
use crate::alertmanager::log::{Delivered, Log, Mark, Notification};
use crate::alertmanager::route::GroupId;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An alert that no rule of the group fires ends this long after it was handed over. One that has ended already would be ignored.
const ENDS_AFTER_MS: i64 = 1000;
/// What a log counts for in a batch, apart from its alerts.
const LOG_BYTES: usize = 512;

/// What receivers have been told by a copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Notified {
    /// By group and integration.
    logs: BTreeMap<GroupId, BTreeMap<String, SentLog>>,
    /// The alerts of rules that those logs have as firing.
    alerts: Vec<Alert>,
    /// The alerts that have begun to fire in the copy. Earlier notifications were about other incidents.
    begun: BTreeSet<Fingerprint>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct SentLog {
    first_flush_ms: Timestamp,
    notification: Notification,
}

impl State {
    fn delivered(&self) -> impl Iterator<Item = (GroupId, &String, &Delivered)> {
        let logs = self.groups.iter().flat_map(|(id, record)| record.logs.iter().map(|(name, log)| (*id, name, log)));
        logs.filter_map(|(id, name, log)| Some((id, name, log.delivered.as_ref()?)))
    }

    /// Returns the alerts that some receiver was last told are firing.
    #[must_use]
    pub fn notified_alerts(&self) -> BTreeSet<Fingerprint> {
        self.delivered().flat_map(|(.., last)| last.notification.firing.iter().copied()).collect()
    }

    /// Forgets alerts, and that they were notified. They then neither inhibit nor resolve, and page if they fire again.
    pub fn withdraw(&mut self, alerts: &BTreeSet<Fingerprint>) {
        for fingerprint in alerts {
            if let Some(removed) = self.alerts.make_mut().remove(fingerprint) {
                self.totals.remove(&removed);
                self.alerts_bytes = self.alerts_bytes.saturating_sub(removed.alert.bytes());
                self.alerts_revision += 1;
            }
        }
        let has_any = |log: &Log| log.delivered.as_ref().is_some_and(|last| !last.notification.firing.is_disjoint(alerts));
        for record in self.groups.make_mut().values_mut().filter(|record| record.logs.values().any(|log| has_any(log))) {
            for last in record.make_mut().logs.values_mut().filter_map(|log| log.delivered.as_mut()) {
                last.notification.firing.make_mut().retain(|fingerprint| !alerts.contains(fingerprint));
            }
        }
    }

    /// Returns the notifications that were delivered from `since_ms` on. `inherited` are the alerts that fired before the copy was made.
    #[must_use]
    pub fn notified_since(&self, since_ms: Timestamp, inherited: &BTreeSet<Fingerprint>) -> Notified {
        let (mut notified, mut firing) = (Notified::default(), BTreeSet::<Fingerprint>::new());
        for (id, integration, last) in self.delivered().filter(|(.., last)| last.time_ms >= since_ms) {
            firing.extend(last.notification.firing.iter());
            let log = SentLog { first_flush_ms: self.groups[&id].first_flush_ms, notification: last.notification.clone() };
            notified.logs.entry(id).or_default().insert(integration.clone(), log);
        }
        for (fingerprint, stored) in self.alerts.iter().filter(|(_, stored)| stored.alert.expiry == Expiry::Rule) {
            notified.alerts.extend(firing.contains(fingerprint).then(|| stored.alert.clone()));
            if stored.is_open && stored.received_ms >= since_ms && !inherited.contains(fingerprint) {
                notified.begun.insert(*fingerprint);
            }
        }
        notified
    }

    /// Returns the commands that add the notifications of a copy from `copied_ms` to the log, so that they are not sent again.
    #[must_use]
    pub fn adopt_notifications(&self, notified: &Notified, copied_ms: Timestamp) -> Vec<Command> {
        let mut logs = notified.logs.clone();
        let is_outdated = |last: &Delivered| last.time_ms < copied_ms && !last.notification.firing.is_disjoint(&notified.begun);
        for (id, integration, last) in self.delivered().filter(|(.., last)| is_outdated(last)) {
            let notification = Notification { firing: Default::default(), ..last.notification.clone() };
            let log = SentLog { first_flush_ms: self.groups[&id].first_flush_ms, notification };
            logs.entry(id).or_default().entry(integration.clone()).or_insert(log);
        }
        let begin = |id: GroupId, integration: String, SentLog { first_flush_ms, mut notification }: SentLog| {
            let last = self.groups.get(&id).and_then(|record| record.logs.get(&integration)?.delivered.as_ref());
            if let Some(last) = last {
                let is_known = |alert: &&Fingerprint| last.time_ms >= copied_ms || !notified.begun.contains(alert);
                notification.firing.make_mut().extend(last.notification.firing.iter().filter(is_known));
            }
            // The copy has counted revisions on its own.
            notification.mark = last.map_or(Mark::default(), |last| last.notification.mark);
            let group = GroupName { id, receiver: String::new(), labels: Default::default() };
            Begin {
                group,
                first_flush_ms,
                integration,
                previous: last.map(|last| last.notification.id.clone()),
                notification,
                is_silent: true,
            }
        };
        let begins = logs.into_iter().flat_map(|(id, logs)| logs.into_iter().map(move |(integration, log)| begin(id, integration, log)));
        let bytes = |begin: &Begin| LOG_BYTES + (begin.notification.firing.len() + begin.notification.resolved.len()) * Fingerprint::BYTES;
        batches(begins, bytes).into_iter().map(Command::Begin).collect()
    }
}

impl Notified {
    /// Returns the commands that have the group resolve the notified alerts. Those that its rules fire ignore them.
    #[must_use]
    pub fn into_resolutions(self, now_ms: Timestamp) -> Vec<Command> {
        let ending = self.alerts.into_iter().map(|alert| Alert { ends_at_ms: now_ms + ENDS_AFTER_MS, expiry: Expiry::Client, ..alert });
        batches(ending, Alert::bytes).into_iter().map(Command::PutAlerts).collect()
    }
}
