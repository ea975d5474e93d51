//! One notification group, and its flush: mute, deduplicate, and decide on a notification for each integration.

use super::{Delivery, Plan};
use crate::alertmanager::alert::{Fingerprint, format_labels};
use crate::alertmanager::config::Config;
use crate::alertmanager::history::{GroupName, Kind, Subject};
use crate::alertmanager::limits::RESOLVED_RETENTION_MS;
use crate::alertmanager::log::{Log, Mark, Notification, Reason, reason_to_notify};
use crate::alertmanager::mute::Muter;
use crate::alertmanager::route::Route;
use crate::alertmanager::state::{Begin, Note, State, StoredAlert};
use crate::receivers::Integration;
use model::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::Xxh3;

/// The least distance between the flushes that are added for late alerts.
const ADDED_FLUSH_STEP_MS: i64 = 10_000;

/// What a flush reads.
#[derive(Debug)]
pub(super) struct Flush<'a> {
    pub(super) config: &'a Config,
    pub(super) muter: &'a Muter,
    pub(super) unconfirmed: &'a BTreeSet<Fingerprint>,
    pub(super) state: &'a State,
    pub(super) now_ms: Timestamp,
}

/// Why a flush leaves out an alert.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    Silence(String),
    Inhibition { rule_line: u64 },
    Interval,
}

/// The progress of one integration. Each has its own, so that a slow one does not delay the others.
#[derive(Debug)]
struct Progress {
    name: String,
    /// The last flush that had nothing to tell it.
    skipped: Mark,
    /// Whether it has yet to take part in the latest flush.
    is_behind: bool,
}

#[derive(Debug)]
pub(super) struct Group {
    route: usize,
    name: GroupName,
    first_flush_ms: Timestamp,
    /// The scheduled time of the latest flush.
    flush_ms: Option<Timestamp>,
    due_ms: Timestamp,
    /// The flushes that are due besides those of the route's schedule.
    added_flushes_ms: BTreeSet<Timestamp>,
    /// The alerts, each with what muted it at the last flush.
    alerts: BTreeMap<Fingerprint, Option<Cause>>,
    integrations: Vec<Progress>,
}

impl Group {
    pub(super) fn new(route: usize, name: GroupName, first_flush_ms: Timestamp, integrations: &[Integration]) -> Self {
        let progress = |integration| Progress { name: super::delivery::name(integration), skipped: Mark::default(), is_behind: false };
        let integrations = integrations.iter().map(progress).collect();
        let added_flushes_ms = BTreeSet::new();
        Self {
            route,
            name,
            first_flush_ms,
            flush_ms: None,
            due_ms: first_flush_ms,
            added_flushes_ms,
            alerts: BTreeMap::new(),
            integrations,
        }
    }

    pub(super) fn route(&self) -> usize {
        self.route
    }

    pub(super) fn due_ms(&self) -> Timestamp {
        self.added_flushes_ms.first().map_or(self.due_ms, |added_ms| self.due_ms.min(*added_ms))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.alerts.is_empty()
    }

    pub(super) fn contains(&self, fingerprint: Fingerprint) -> bool {
        self.alerts.contains_key(&fingerprint)
    }

    pub(super) fn insert(&mut self, fingerprint: Fingerprint) {
        self.alerts.insert(fingerprint, None);
    }

    pub(super) fn has_inhibited_alerts(&self) -> bool {
        self.alerts.values().any(|cause| matches!(cause, Some(Cause::Inhibition { .. })))
    }

    /// Whether a flush was due between the start of an alert and its arrival.
    pub(super) fn has_flushed_without(&self, route: &Route, stored: &StoredAlert) -> bool {
        route.latest_flush_ms(self.first_flush_ms, stored.received_ms - 1).is_some_and(|flush_ms| flush_ms >= stored.late_start_ms())
    }

    /// Adds a flush at `from_ms` or soon after. Every leader chooses the same time.
    pub(super) fn add_flush(&mut self, from_ms: Timestamp) {
        self.added_flushes_ms.insert(from_ms + (-from_ms).rem_euclid(ADDED_FLUSH_STEP_MS));
    }

    /// Moves the timer on if it has expired, and returns whether it has. Several missed flushes count as one.
    pub(super) fn advance(&mut self, route: &Route, now_ms: Timestamp) -> bool {
        if now_ms < self.due_ms() {
            return false;
        }
        let added_ms = self.added_flushes_ms.extract_if(..=now_ms, |_| true).last();
        self.flush_ms = route.latest_flush_ms(self.first_flush_ms, now_ms).max(added_ms).max(self.flush_ms);
        self.due_ms = route.next_flush_ms(self.first_flush_ms, now_ms);
        self.integrations.iter_mut().for_each(|progress| progress.is_behind = true);
        true
    }

    pub(super) fn wants_flush(&self, busy: &BTreeSet<String>) -> bool {
        self.integrations.iter().any(|progress| progress.is_behind && !busy.contains(&progress.name))
    }

    /// Plans the notification of each integration that is behind and not busy.
    pub(super) fn flush(&mut self, flush: &Flush<'_>, busy: &mut BTreeSet<String>, plan: &mut Plan) {
        let unmuted = self.mute(flush, plan);
        let no_log = Log::default();
        for index in 0..self.integrations.len() {
            let name = self.integrations[index].name.clone();
            if !self.integrations[index].is_behind || busy.contains(&name) {
                continue;
            }
            let log = self.log(flush.state, &name).unwrap_or(&no_log);
            if let Some(intent) = &log.intent {
                // The integration stays behind, and is flushed after this delivery.
                plan.resumed.push(Delivery { attempts: intent.attempts, ..self.delivery(flush, index, log, &intent.notification) });
                busy.insert(name);
                continue;
            }
            self.integrations[index].is_behind = false;
            // An earlier leader has done this flush.
            if log.delivered.as_ref().is_some_and(|last| Some(last.notification.mark.time_ms) >= self.flush_ms) {
                continue;
            }
            let begin = self.decide(flush, index, log, &unmuted);
            let delivery =
                begin.as_ref().filter(|begin| !begin.is_silent).map(|begin| self.delivery(flush, index, log, &begin.notification));
            if delivery.is_some() {
                busy.insert(name);
            } else {
                self.integrations[index].skipped = mark(flush);
            }
            plan.begins.extend(begin.map(|begin| (begin, delivery)));
        }
    }

    /// Returns the alerts that nothing mutes, and notes those whose cause has changed.
    fn mute<'a>(&mut self, flush: &Flush<'a>, plan: &mut Plan) -> Vec<(Fingerprint, &'a StoredAlert)> {
        let Flush { config, muter, state, now_ms, .. } = *flush;
        let intervals = config.muting_intervals(&config.routes[self.route], now_ms);
        let (mut unmuted, mut changes) = (Vec::new(), BTreeMap::<_, BTreeSet<Fingerprint>>::new());
        for (fingerprint, last_cause) in &mut self.alerts {
            let Some(stored) = state.alerts().get(fingerprint) else { continue };
            let inhibition = muter.inhibitor.inhibitor_of(config.inhibit_rules_of(self.route), &stored.alert.labels, now_ms);
            let cause = match inhibition {
                Some((rule, _)) => Some(Cause::Inhibition { rule_line: rule.line }),
                None if !intervals.is_empty() => Some(Cause::Interval),
                None => muter.silencer.silences_of(&stored.alert.labels, now_ms).next().map(|id| Cause::Silence(id.to_owned())),
            };
            match cause {
                None => unmuted.push((*fingerprint, &**stored)),
                Some(Cause::Silence(_)) => plan.suppressed[0] += 1,
                Some(Cause::Inhibition { .. }) => plan.suppressed[1] += 1,
                Some(Cause::Interval) => plan.suppressed[2] += 1,
            }
            if cause != *last_cause {
                last_cause.clone_from(&cause);
                changes.entry((cause, inhibition.map(|(_, source)| source))).or_default().insert(*fingerprint);
            }
        }
        for ((cause, source), alerts) in changes {
            let source = source.and_then(|source| state.alerts().get(&source)).map(|stored| format_labels(&stored.alert.labels));
            let (kind, detail) = match cause {
                None => (Kind::Unmuted, String::new()),
                Some(Cause::Silence(id)) => (Kind::Silenced, format!("by silence {id}")),
                Some(Cause::Interval) => (Kind::Muted, format!("by time interval {}", intervals.join(", "))),
                Some(Cause::Inhibition { rule_line }) => {
                    (Kind::Inhibited, format!("by {} through the rule at line {rule_line}", source.unwrap_or_default()))
                }
            };
            plan.notes.push(Note { kind, subject: Subject::Alerts { group: self.name.clone(), alerts: alerts.into() }, detail });
        }
        unmuted
    }

    fn decide(&self, flush: &Flush<'_>, index: usize, log: &Log, unmuted: &[(Fingerprint, &StoredAlert)]) -> Option<Begin> {
        let route = &flush.config.routes[self.route];
        let sends_resolved = flush.config.receiver(route).integrations[index].send_resolved();
        let settled = self.settled(flush.state, index);
        let (mut firing, mut resolved) = (BTreeSet::new(), BTreeSet::new());
        for (fingerprint, stored) in unmuted.iter().filter(|(_, stored)| !stored.was_resolved_at(settled)) {
            if stored.alert.is_resolved(flush.now_ms) { &mut resolved } else { &mut firing }.insert(*fingerprint);
        }
        let repeat_before_ms = self.flush_ms?.saturating_sub(route.settings.repeat_interval_ms);
        let reason = reason_to_notify(log.delivered.as_ref(), &firing, &resolved, sends_resolved, repeat_before_ms)?;
        if reason == Reason::Repeat && firing.is_subset(flush.unconfirmed) {
            return None;
        }
        if !sends_resolved {
            resolved.clear();
        }
        let (integration, previous) =
            (self.integrations[index].name.clone(), log.delivered.as_ref().map(|last| last.notification.id.clone()));
        let mut hash = Xxh3::new();
        hash.update(format!("{} {} {integration} {previous:?} {}", self.name.id, self.first_flush_ms, firing.len()).as_bytes());
        firing.iter().chain(&resolved).for_each(|fingerprint| hash.update(&fingerprint.0.to_le_bytes()));
        let id = format!("{:032x}", hash.digest128());
        Some(Begin {
            group: self.name.clone(),
            first_flush_ms: self.first_flush_ms,
            integration,
            previous,
            notification: Notification { id, reason, mark: mark(flush), firing: firing.into(), resolved: resolved.into() },
            is_silent: reason == Reason::AllResolved && !sends_resolved,
        })
    }

    fn delivery(&self, flush: &Flush<'_>, index: usize, log: &Log, notification: &Notification) -> Delivery {
        let fingerprints = notification.firing.iter().chain(notification.resolved.iter());
        let last = log.delivered.as_ref().filter(|_| notification.reason != Reason::First);
        Delivery {
            group: self.name.clone(),
            route: self.route,
            integration: index,
            integration_name: self.integrations[index].name.clone(),
            notification: notification.clone(),
            alerts: fingerprints.filter_map(|fingerprint| Some((*fingerprint, flush.state.alerts().get(fingerprint)?.clone()))).collect(),
            receiver_data: last.map(|last| last.receiver_data.clone()).unwrap_or_default(),
            attempts: 0,
        }
    }

    fn log<'a>(&self, state: &'a State, integration: &str) -> Option<&'a Log> {
        state.groups().get(&self.name.id)?.logs.get(integration).map(Box::as_ref)
    }

    /// Returns the last flush that an integration has completed. It needs to hear no more of alerts that were resolved then.
    fn settled(&self, state: &State, index: usize) -> Mark {
        let progress = &self.integrations[index];
        let delivered = self.log(state, &progress.name).and_then(|log| log.delivered.as_ref());
        delivered.map_or(progress.skipped, |last| last.notification.mark.max(progress.skipped))
    }

    /// Removes and returns the resolved alerts that every integration is done with, or that have waited too long for one.
    pub(super) fn remove_settled(&mut self, route: &Route, state: &State, now_ms: Timestamp) -> Vec<Fingerprint> {
        let now = Mark { time_ms: now_ms, revision: state.alerts_revision() };
        let settled = (0..self.integrations.len()).map(|index| self.settled(state, index)).min().unwrap_or(now);
        let abandoned_ms = now_ms.saturating_sub(RESOLVED_RETENTION_MS).saturating_sub(route.settings.group_interval_ms.saturating_mul(2));
        let is_needed =
            |stored: &StoredAlert| !stored.was_resolved_at(settled) && stored.alert.ends_at_ms.max(stored.updated_ms) > abandoned_ms;
        let removed = self.alerts.extract_if(.., |fingerprint, _| !state.alerts().get(fingerprint).is_some_and(|stored| is_needed(stored)));
        removed.map(|(fingerprint, _)| fingerprint).collect()
    }
}

fn mark(flush: &Flush<'_>) -> Mark {
    Mark { time_ms: flush.now_ms, revision: flush.state.alerts_revision() }
}
