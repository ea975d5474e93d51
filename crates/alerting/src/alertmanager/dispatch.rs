//! The dispatcher: groups the alerts and decides when to notify whom.
//!
//! It runs on the leader only, and everything in it derives from the replicated state and the configuration. The caller repeats three
//! steps: take a snapshot of the state, call [`Dispatcher::plan`], and commit the plan. If a commit fails, it calls [`Dispatcher::reset`].

mod delivery;
mod group;

pub use delivery::Delivery;
pub use delivery::name as integration_name;

use super::alert::Fingerprint;
use super::config::Config;
use super::history::{GroupName, Kind, Subject};
use super::limits::{DELIVERING_GROUPS_MAX, GROUPS_MAX, SUBSCRIPTIONS_MAX};
use super::log::Mark;
use super::mute::Muter;
use super::route::{self, GroupId};
use super::state::{Begin, Command, Note, State, StoredAlert};
use group::{Flush, Group};
use model::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The interval of garbage collection, and of new attempts to group alerts that exceeded a limit.
const MAINTENANCE_INTERVAL_MS: i64 = 60_000;
/// How long the groups of a replaced configuration keep their logs, so that undoing a change repeats no notification.
const ORPHAN_RETENTION_MS: i64 = 5 * 60_000;
/// Events per plan for alerts that exceed a limit, so that a flood does not erase the history.
const UNGROUPED_NOTES_MAX: usize = 10;

/// What the leader commits and sends, in the order of the fields.
#[derive(Debug, Default)]
pub struct Plan {
    /// Alerts that have timed out.
    pub timed_out: Vec<Fingerprint>,
    /// New intents, each with what is sent once it is committed.
    pub begins: Vec<(Begin, Option<Delivery>)>,
    /// Committed intents that this leader is not sending yet.
    pub resumed: Vec<Delivery>,
    /// Events for the history.
    pub notes: Vec<Note>,
    /// Garbage collection.
    pub collect: Option<Command>,
    /// Alerts that were not grouped because of a limit.
    pub ungrouped: usize,
    /// Alerts that flushes left out because of silences, inhibitions and time intervals, in this order.
    pub suppressed: [usize; 3],
}

/// The groups of an alert.
#[derive(Clone, Copy, Debug, Default)]
struct Membership {
    groups: usize,
    /// Whether it is in the group of each of its routes.
    is_complete: bool,
}

/// What the plan removes from the state.
#[derive(Debug, Default)]
struct Garbage {
    alerts: Vec<Fingerprint>,
    groups: Vec<GroupId>,
}

/// The notification groups of one workspace.
#[derive(Debug)]
pub struct Dispatcher {
    config: Arc<Config>,
    muter: Muter,
    /// The revision of the alerts that has been routed.
    revision: u64,
    memberships: BTreeMap<Fingerprint, Membership>,
    subscriptions: usize,
    ungrouped: BTreeSet<Fingerprint>,
    groups: BTreeMap<GroupId, Group>,
    timers: BTreeSet<(Timestamp, GroupId)>,
    /// The integrations that have a delivery in progress, by group and name.
    busy: BTreeMap<GroupId, BTreeSet<String>>,
    finished: BTreeSet<GroupId>,
    /// The groups whose flush waits because their receiver has too many deliveries, each with the time since when.
    queued: BTreeMap<GroupId, Timestamp>,
    /// The late alerts that are not routed yet.
    unannounced: BTreeSet<Fingerprint>,
    unconfirmed: BTreeSet<Fingerprint>,
    /// When the next firing alert times out, or the next late one is announced.
    next_end_ms: Timestamp,
    next_maintenance_ms: Timestamp,
    started_ms: Timestamp,
}

impl Dispatcher {
    /// Creates a dispatcher that has seen no alert.
    #[must_use]
    pub fn new(config: Arc<Config>, now_ms: Timestamp) -> Self {
        Self {
            config,
            muter: Muter::default(),
            revision: 0,
            memberships: BTreeMap::new(),
            subscriptions: 0,
            ungrouped: BTreeSet::new(),
            groups: BTreeMap::new(),
            timers: BTreeSet::new(),
            busy: BTreeMap::new(),
            finished: BTreeSet::new(),
            queued: BTreeMap::new(),
            unannounced: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            next_end_ms: Timestamp::MAX,
            next_maintenance_ms: now_ms + MAINTENANCE_INTERVAL_MS,
            started_ms: now_ms,
        }
    }

    /// Forgets everything except the deliveries in progress. The next plan routes all alerts again.
    pub fn reset(&mut self, config: Arc<Config>, now_ms: Timestamp) {
        *self = Self { busy: std::mem::take(&mut self.busy), ..Self::new(config, now_ms) };
    }

    /// Reports that a delivery has ended or was not started. Its result must be in the state of the next plan.
    pub fn finish(&mut self, group: GroupId, integration: &str) {
        if self.busy.get_mut(&group).is_some_and(|names| names.remove(integration) && names.is_empty()) {
            self.busy.remove(&group);
        }
        self.finished.insert(group);
    }

    /// Sets the alerts whose rules have stalled. A notification of only such alerts is not repeated, so a dead man's switch notices.
    pub fn set_unconfirmed(&mut self, alerts: BTreeSet<Fingerprint>) {
        self.unconfirmed = alerts;
    }

    /// The number of groups.
    #[must_use]
    pub fn groups(&self) -> usize {
        self.groups.len()
    }

    /// Returns when the next plan is needed. The time may be in the past.
    #[must_use]
    pub fn due_ms(&self, state: &State) -> Timestamp {
        if self.revision != state.alerts_revision() || !self.finished.is_empty() {
            return Timestamp::MIN;
        }
        self.timers.first().map_or(Timestamp::MAX, |(due_ms, _)| *due_ms).min(self.next_end_ms).min(self.next_maintenance_ms)
    }

    /// Routes the changed alerts and flushes the groups that are due. Takes time linear in the number of alerts.
    pub fn plan(&mut self, state: &State, now_ms: Timestamp) -> Plan {
        let (mut plan, mut garbage) = (Plan::default(), Garbage::default());
        if self.revision != state.alerts_revision() || self.next_end_ms <= now_ms {
            self.observe(state, now_ms, &mut plan);
        }
        let is_maintenance = self.next_maintenance_ms <= now_ms;
        if is_maintenance {
            self.maintain(state, now_ms, &mut garbage);
        }
        let mut visited = std::mem::take(&mut self.finished);
        while let Some(&(_, id)) = self.timers.first().filter(|(due_ms, _)| *due_ms <= now_ms) {
            self.timers.pop_first();
            visited.insert(id);
        }
        self.visit_in_turn(visited, state, now_ms, &mut plan, &mut garbage);
        if !garbage.alerts.is_empty() || !garbage.groups.is_empty() || is_maintenance && state.has_expired(now_ms) {
            let mark = Mark { time_ms: now_ms, revision: self.revision };
            plan.collect = Some(Command::Collect { alerts: garbage.alerts, mark, groups: garbage.groups });
        }
        plan
    }

    /// Visits the groups that are `due` or queued, from the one that has waited longest. Queues those whose receiver has too many deliveries.
    fn visit_in_turn(&mut self, due: BTreeSet<GroupId>, state: &State, now_ms: Timestamp, plan: &mut Plan, garbage: &mut Garbage) {
        let mut waiting = std::mem::take(&mut self.queued);
        for id in due {
            waiting.entry(id).or_insert(now_ms);
        }
        let mut waiting = Vec::from_iter(waiting);
        waiting.sort_by_key(|(_, since_ms)| *since_ms);
        let mut delivering = BTreeMap::<Option<usize>, usize>::new();
        for id in self.busy.keys() {
            *delivering.entry(self.receiver_of(*id)).or_default() += 1;
        }
        for (id, since_ms) in waiting {
            let groups = delivering.entry(self.receiver_of(id)).or_default();
            let was_busy = self.busy.contains_key(&id);
            if !was_busy && *groups >= DELIVERING_GROUPS_MAX {
                self.queued.insert(id, since_ms);
                continue;
            }
            self.visit(id, state, now_ms, plan, garbage);
            *groups += usize::from(!was_busy && self.busy.contains_key(&id));
        }
    }

    fn receiver_of(&self, id: GroupId) -> Option<usize> {
        self.groups.get(&id).map(|group| self.config.routes[group.route()].settings.receiver)
    }

    fn observe(&mut self, state: &State, now_ms: Timestamp, plan: &mut Plan) {
        self.next_end_ms = Timestamp::MAX;
        let mut changed = Vec::new();
        let unannounced = std::mem::take(&mut self.unannounced);
        let mut has_late_ended = false;
        for (fingerprint, stored) in state.alerts() {
            if !stored.alert.is_resolved(now_ms) {
                self.next_end_ms = self.next_end_ms.min(stored.alert.ends_at_ms);
            } else if stored.is_open {
                plan.timed_out.push(*fingerprint);
                has_late_ended |= stored.is_late;
            }
            if stored.is_late && now_ms < stored.received_ms {
                self.next_end_ms = self.next_end_ms.min(stored.received_ms);
                self.unannounced.insert(*fingerprint);
            } else if unannounced.contains(fingerprint)
                || stored.revision > self.revision && !self.memberships.get(fingerprint).is_some_and(|known| known.is_complete)
            {
                changed.push((*fingerprint, stored));
            }
        }
        // An incident that was shown after its end may have inhibited current alerts.
        for (id, group) in self.groups.iter_mut().filter(|(_, group)| has_late_ended && group.has_inhibited_alerts()) {
            add_flush(&mut self.timers, *id, group, now_ms);
        }
        self.revision = state.alerts_revision();
        // The earliest alert of a group sets its timer.
        changed.sort_by_key(|(_, stored)| (stored.received_ms, stored.revision));
        for (fingerprint, stored) in changed {
            if !self.insert(state, fingerprint, stored) && self.ungrouped.insert(fingerprint) {
                plan.ungrouped += 1;
                if plan.ungrouped <= UNGROUPED_NOTES_MAX {
                    let detail = "the limit on notification groups is reached".to_owned();
                    plan.notes.push(Note { kind: Kind::Dropped, subject: Subject::Alert(stored.alert.labels.clone()), detail });
                }
            }
            if stored.is_late && stored.is_open {
                self.make_up_flushes(stored);
            }
        }
    }

    /// Adds an alert to the group of each of its routes. Returns false if a limit prevents that for some route.
    fn insert(&mut self, state: &State, fingerprint: Fingerprint, stored: &StoredAlert) -> bool {
        let membership = self.memberships.entry(fingerprint).or_default();
        membership.is_complete = true;
        for index in route::matching(&self.config.routes, &stored.alert.labels) {
            let route = &self.config.routes[index];
            let (receiver, labels) = (self.config.receiver(route), route.group_labels(&stored.alert.labels));
            let (id, subscriptions) = (route.group_id(&labels), receiver.integrations.len().max(1));
            let known = self.groups.get(&id);
            if known.is_some_and(|group| group.contains(fingerprint)) {
                continue;
            }
            // Additions leave half of each limit to the stored routes.
            let divisor = if self.config.is_added(index) { 2 } else { 1 };
            if self.subscriptions + subscriptions > SUBSCRIPTIONS_MAX / divisor
                || known.is_none() && self.groups.len() >= GROUPS_MAX / divisor
            {
                membership.is_complete = false;
                continue;
            }
            let group = self.groups.entry(id).or_insert_with(|| {
                let recorded = state.groups().get(&id).map(|record| record.first_flush_ms);
                let first_flush_ms = recorded.unwrap_or_else(|| match stored.is_late {
                    true => stored.late_start_ms().saturating_add(route.settings.group_wait_ms).max(stored.received_ms),
                    false => route.first_flush_ms(stored.alert.starts_at_ms, stored.received_ms),
                });
                self.timers.insert((first_flush_ms, id));
                Group::new(index, GroupName { id, receiver: receiver.name.clone(), labels }, first_flush_ms, &receiver.integrations)
            });
            group.insert(fingerprint);
            membership.groups += 1;
            self.subscriptions += subscriptions;
        }
        membership.is_complete
    }

    /// Flushes the groups of a late alert soon, if it has missed one of their flushes.
    fn make_up_flushes(&mut self, stored: &StoredAlert) {
        for index in route::matching(&self.config.routes, &stored.alert.labels) {
            let route = &self.config.routes[index];
            let id = route.group_id(&route.group_labels(&stored.alert.labels));
            if let Some(group) = self.groups.get_mut(&id).filter(|group| group.has_flushed_without(route, stored)) {
                add_flush(&mut self.timers, id, group, stored.received_ms);
            }
        }
    }

    fn maintain(&mut self, state: &State, now_ms: Timestamp, garbage: &mut Garbage) {
        self.next_maintenance_ms = now_ms + MAINTENANCE_INTERVAL_MS;
        for fingerprint in std::mem::take(&mut self.ungrouped) {
            match state.alerts().get(&fingerprint).filter(|stored| !stored.alert.is_resolved(now_ms)) {
                Some(stored) if self.insert(state, fingerprint, stored) => {}
                Some(_) => drop(self.ungrouped.insert(fingerprint)),
                None => self.release(fingerprint, 0, garbage),
            }
        }
        if now_ms >= self.started_ms + ORPHAN_RETENTION_MS {
            garbage.groups.extend(state.groups().keys().filter(|id| !self.groups.contains_key(id) && !self.busy.contains_key(id)));
        }
    }

    /// Notes that an alert has left `groups` groups. An alert without groups is removed.
    fn release(&mut self, fingerprint: Fingerprint, groups: usize, garbage: &mut Garbage) {
        let Some(membership) = self.memberships.get_mut(&fingerprint) else { return };
        *membership = Membership { groups: membership.groups.saturating_sub(groups), is_complete: false };
        if membership.groups == 0 {
            self.memberships.remove(&fingerprint);
            self.ungrouped.remove(&fingerprint);
            garbage.alerts.push(fingerprint);
        }
    }

    /// Handles a group whose timer has expired or whose delivery has ended.
    fn visit(&mut self, id: GroupId, state: &State, now_ms: Timestamp, plan: &mut Plan, garbage: &mut Garbage) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let mut busy = self.busy.remove(&id).unwrap_or_default();
        let route = &self.config.routes[group.route()];
        if group.advance(route, now_ms) {
            self.timers.insert((group.due_ms(), id));
        }
        if group.wants_flush(&busy) {
            self.muter.refresh(&self.config, state, now_ms);
            let flush = Flush { config: &self.config, muter: &self.muter, unconfirmed: &self.unconfirmed, state, now_ms };
            group.flush(&flush, &mut busy, plan);
        }
        let settled = group.remove_settled(route, state, now_ms);
        self.subscriptions -= settled.len() * self.config.receiver(route).integrations.len().max(1);
        if !busy.is_empty() {
            self.busy.insert(id, busy);
        } else if group.is_empty() {
            self.timers.remove(&(group.due_ms(), id));
            self.groups.remove(&id);
            garbage.groups.push(id);
        }
        settled.into_iter().for_each(|fingerprint| self.release(fingerprint, 1, garbage));
    }
}

fn add_flush(timers: &mut BTreeSet<(Timestamp, GroupId)>, id: GroupId, group: &mut Group, from_ms: Timestamp) {
    timers.remove(&(group.due_ms(), id));
    group.add_flush(from_ms);
    timers.insert((group.due_ms(), id));
}
