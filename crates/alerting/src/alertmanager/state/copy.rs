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

/// When copies last told receivers that an alert fires, and that it is resolved. One copy has each alert in only one of the two.
///
/// Both sides of a partition notify, and they can disagree. A receiver believes the later one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Told {
    firing_ms: BTreeMap<Fingerprint, Timestamp>,
    resolved_ms: BTreeMap<Fingerprint, Timestamp>,
}

impl Told {
    /// Notes a notification of this copy.
    pub fn note(&mut self, notification: &Notification, now_ms: Timestamp) {
        for alert in notification.firing.iter() {
            self.resolved_ms.remove(alert);
            self.firing_ms.insert(*alert, now_ms);
        }
        for alert in notification.resolved.iter() {
            self.firing_ms.remove(alert);
            self.resolved_ms.insert(*alert, now_ms);
        }
    }

    fn merge(&mut self, other: &Self) {
        for (own, other) in [(&mut self.firing_ms, &other.firing_ms), (&mut self.resolved_ms, &other.resolved_ms)] {
            for (alert, time_ms) in other {
                let known_ms = own.entry(*alert).or_insert(*time_ms);
                *known_ms = (*known_ms).max(*time_ms);
            }
        }
    }

    /// Whether a copy has resolved an alert after `time_ms`.
    #[must_use]
    pub fn is_resolved_after(&self, alert: Fingerprint, time_ms: Timestamp) -> bool {
        self.resolved_ms.get(&alert).is_some_and(|resolved_ms| *resolved_ms > time_ms)
    }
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
            silent_begin(id, integration, SentLog { first_flush_ms, notification }, last)
        };
        commands(logs.into_iter().flat_map(|(id, logs)| logs.into_iter().map(move |(integration, log)| begin(id, integration, log))))
    }

    /// Adds what the copy `one` has told to `all`. Returns its alerts that receivers take for resolved, although another side has paged.
    #[must_use]
    pub fn overruled_alerts(&self, one: &Told, all: &mut Told) -> BTreeSet<Fingerprint> {
        all.merge(one);
        // A log that a copy has added to has the time of the handover, so the first time that is seen here counts.
        for (.., last) in self.delivered() {
            for alert in last.notification.firing.iter().filter(|alert| one.resolved_ms.contains_key(alert)) {
                all.firing_ms.entry(*alert).or_insert(last.time_ms);
            }
        }
        let is_overruled = |alert: &&Fingerprint| all.firing_ms.get(alert).is_some_and(|time_ms| all.is_resolved_after(**alert, *time_ms));
        one.firing_ms.keys().chain(one.resolved_ms.keys()).filter(is_overruled).copied().collect()
    }

    /// Returns the commands that remove alerts from the log. They then page if they fire, and are not resolved again.
    #[must_use]
    pub fn forget_notifications(&self, alerts: &BTreeSet<Fingerprint>) -> Vec<Command> {
        let affected = self.delivered().filter(|(.., last)| !last.notification.firing.is_disjoint(alerts));
        commands(affected.map(|(id, integration, last)| {
            let mut log = SentLog { first_flush_ms: self.groups[&id].first_flush_ms, notification: last.notification.clone() };
            log.notification.firing.make_mut().retain(|alert| !alerts.contains(alert));
            silent_begin(id, integration.clone(), log, Some(last))
        }))
    }
}

/// Returns the decision that replaces `last` in the log, and sends nothing.
fn silent_begin(id: GroupId, integration: String, SentLog { first_flush_ms, notification }: SentLog, last: Option<&Delivered>) -> Begin {
    let group = GroupName { id, receiver: String::new(), labels: Default::default() };
    Begin { group, first_flush_ms, integration, previous: last.map(|last| last.notification.id.clone()), notification, is_silent: true }
}

fn commands(begins: impl Iterator<Item = Begin>) -> Vec<Command> {
    let bytes = |begin: &Begin| LOG_BYTES + (begin.notification.firing.len() + begin.notification.resolved.len()) * Fingerprint::BYTES;
    batches(begins, bytes).into_iter().map(Command::Begin).collect()
}

impl Notified {
    /// Returns the commands that have the group resolve the notified alerts, except the `overruled`. Those that its rules fire ignore them.
    #[must_use]
    pub fn into_resolutions(mut self, overruled: &BTreeSet<Fingerprint>, now_ms: Timestamp) -> Vec<Command> {
        self.alerts.retain(|alert| !overruled.contains(&Fingerprint::of(&alert.labels)));
        let ending = self.alerts.into_iter().map(|alert| Alert { ends_at_ms: now_ms + ENDS_AFTER_MS, expiry: Expiry::Client, ..alert });
        batches(ending, Alert::bytes).into_iter().map(Command::PutAlerts).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alertmanager::log::Reason;

    const ALERT: Fingerprint = Fingerprint(7);

    fn notification(is_firing: bool) -> Notification {
        let [firing, resolved] = [is_firing, !is_firing].map(|has| BTreeSet::from_iter(has.then_some(ALERT)).into());
        Notification { id: is_firing.to_string(), reason: Reason::First, mark: Mark::default(), firing, resolved }
    }

    /// The group pages at the first of the times, if `has_paged`. Each of two copies pages or resolves at another one.
    #[test]
    fn after_all_handovers_the_log_has_an_alert_only_if_the_last_notification_was_a_page() {
        for times_ms in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
            for is_page @ [has_paged, ..] in (0..8).map(|bits| [1, 2, 4].map(|bit| bits & bit != 0)) {
                let (mut state, mut all) = (State::default(), Told::default());
                let log = |is_firing| SentLog { first_flush_ms: 0, notification: notification(is_firing) };
                if has_paged {
                    state.apply(times_ms[0], Command::Begin(vec![silent_begin(Fingerprint(1), "webhook[0]".into(), log(true), None)]));
                }
                for copy in 1..3 {
                    let mut told = Told::default();
                    told.note(&notification(is_page[copy]), times_ms[copy]);
                    let logs = [(Fingerprint(1), [("webhook[0]".to_owned(), log(is_page[copy]))].into())].into();
                    let overruled = state.overruled_alerts(&told, &mut all);
                    let adopting = state.adopt_notifications(&Notified { logs, ..Notified::default() }, 0);
                    adopting.into_iter().for_each(|command| _ = state.apply(10, command));
                    state.forget_notifications(&overruled).into_iter().for_each(|command| _ = state.apply(10, command));
                }
                let last = (0..3).filter(|side| *side > 0 || has_paged).max_by_key(|side| times_ms[*side]).unwrap();
                let is_logged = state.notified_alerts().contains(&ALERT);
                // A page of the group that follows those of both copies can come again.
                assert!(is_logged == is_page[last] || last == 0, "{times_ms:?} {is_page:?}");
            }
        }
    }
}
