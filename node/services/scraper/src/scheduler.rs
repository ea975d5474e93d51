//! Starts the scrapes of all targets that this node owns. One task serves all workspaces, and sleeps while there are no targets.

mod contact;
mod ownership;
mod progress;
mod rate;
mod schedule;
mod scrapes;
mod shares;
mod slots;
mod time;

pub(crate) use ownership::Owners;
pub(crate) use slots::TICK_MS;
pub(crate) use time::now_ms;

use crate::hosts::Hosts;
use crate::list::{List, Version};
use crate::lists::{Announcement, is_of_current};
use crate::status::{Filter, Outcomes};
use crate::{ScraperHandle, metrics, queue};
use contact::Contact;
use model::StoreId;
use ownership::Location;
use parking_lot::Mutex;
use schedule::{Action, Listed, Schedule};
use scrape_config::source::Access;
use scrapes::{Member, Scraped};
use shares::{Demand, FAST_BELOW_MS};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

/// A node that lacks a list for between one and two of these periods loses its targets.
const LAG_PERIOD: Duration = Duration::from_secs(5);
/// If cluster time and the monotonic clock move apart by more than this, all clocks have jumped and the schedules are void.
const JUMP_MS: i64 = 5_000;
/// After this time in contact with the majority, this node has heard of any newer list.
const CURRENT_AFTER: Duration = Duration::from_secs(2);
/// How often the shares of fast jobs are computed.
const SHARES_PERIOD: Duration = Duration::from_secs(1);
/// A page of outcomes ends with the target that reaches this number of targets and metric families.
const PAGE_ITEMS: usize = 5_000;

/// The targets of this node.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    workspaces: Mutex<BTreeMap<String, Plan>>,
    contact: watch::Sender<Contact>,
    last_offset: time::LastOffset,
    /// The running scrapes. No more start once it is closed.
    running: TaskTracker,
}

/// The work for one workspace.
#[derive(Debug)]
struct Plan {
    schedule: Schedule<Arc<Scraped>>,
    /// What the schedule was made from.
    version: Version,
    owners: Owners,
    /// The version that owners must hold, the one that they must hold next, and since when that is so.
    required: (Version, Version, Duration),
    /// The interval of each fast target of a tenant that this node owns, by hash.
    fast: BTreeMap<u64, i64>,
    /// The shortest interval that the workspace's share allows, and the one that the schedule was made with.
    floor_ms: i64,
    planned_floor_ms: i64,
    /// Whether the ingestion rate delayed its scrapes when the shares were last computed.
    is_limited: bool,
}

impl Scheduler {
    /// Starts no more scrapes, and waits for the running ones.
    pub(crate) async fn stop(&self) {
        self.running.close();
        self.running.wait().await;
    }

    pub(crate) fn owners(&self, workspace: &str) -> Option<Owners> {
        self.workspaces.lock().get(workspace).map(|plan| plan.owners.clone())
    }

    /// Returns the latest outcomes of this node's targets, from the hash `from` on.
    pub(crate) fn outcomes(&self, workspace: &str, filter: &Filter, from: u64) -> Outcomes {
        let (mut page, mut items) = (Outcomes::default(), 0);
        let workspaces = self.workspaces.lock();
        for (hash, target) in workspaces.get(workspace).into_iter().flat_map(|plan| plan.schedule.targets(from)) {
            if items >= PAGE_ITEMS {
                page.next = Some(hash);
                break;
            }
            for (id, outcome) in target.outcomes(filter) {
                items += 1 + outcome.metadata.len();
                page.targets.push((id, outcome));
            }
        }
        page
    }
}

/// The reachable other nodes that report that they are fit.
pub(crate) fn fit_others(node: &ScraperHandle) -> Vec<Arc<Announcement>> {
    let mut others = node.lists.reachable(node);
    others.retain(|other| node.peers.health().may_take_work(StoreId(other.store)));
    others
}

/// What the loop remembers from tick to tick.
#[derive(Default)]
struct Ticker {
    /// Cluster time minus the monotonic clock.
    offset_ms: Option<i64>,
    others: Vec<Arc<Announcement>>,
    had_stalled: bool,
    /// Whether this node and `others` are a minority. None of them is fit then, and they share all targets.
    is_minority: bool,
    shared_at: Duration,
}

/// Runs until dropped.
pub(crate) async fn run(node: Arc<ScraperHandle>) {
    if !node.local.config().is_trial() {
        node.local.unpaused().await;
    }
    queue::resume(&node).await;
    let (mut ticker, mut changes) = (Ticker::default(), node.lists.watch());
    loop {
        let pause_ms = ticker.tick(&node);
        tokio::select! {
            () = changes.changed() => {}
            () = tokio::time::sleep(Duration::from_millis(pause_ms.unwrap_or(0).unsigned_abs())), if pause_ms.is_some() => {}
        }
    }
}

impl Ticker {
    /// Does what is due. Returns the time until the next tick, or `None` if there is no work until a list arrives.
    fn tick(&mut self, node: &Arc<ScraperHandle>) -> Option<i64> {
        let (scheduler, lists, monotonic) = (&node.scheduler, node.lists.with_pools(), node.local.clock().monotonic());
        let mut workspaces = scheduler.workspaces.lock();
        if lists.is_empty() && workspaces.is_empty() {
            return None;
        }
        let mut has_stalled = false;
        scheduler.contact.send_modify(|contact| has_stalled = contact.observe(monotonic, node.metadata.time().majority_seen_at()));
        queue::observe_contact(node);
        let Some(now_ms) = now_ms(node).filter(|_| !scheduler.running.is_closed()) else { return Some(TICK_MS) };
        let offset_ms = now_ms.saturating_sub(i64::try_from(monotonic.as_millis()).unwrap_or(i64::MAX));
        if self.offset_ms.replace(offset_ms).is_some_and(|before_ms| offset_ms.saturating_sub(before_ms).saturating_abs() > JUMP_MS) {
            workspaces.values_mut().for_each(|plan| (plan.schedule, plan.owners) = Default::default());
        }
        // Right after a pause of this process, all others seem unreachable.
        if std::mem::replace(&mut self.had_stalled, has_stalled) || !has_stalled || workspaces.is_empty() {
            self.others = fit_others(node);
            // A node that has not loaded the meta state knows no other node and no time either.
            let is_loaded = node.metadata.view().get().is_at_floor();
            self.is_minority = is_loaded && self.others.is_empty() && node.metadata.time().now().is_err();
            if self.is_minority {
                self.others = node.lists.reachable(node);
            }
        }
        workspaces.retain(|id, plan| is_of_current(node, id, plan.version));
        for (id, list) in lists.iter().filter(|(id, list)| is_of_current(node, id, list.version)) {
            if !workspaces.contains_key(id) {
                workspaces.insert(id.clone(), Plan::new(list.version, monotonic));
            }
        }
        if monotonic >= self.shared_at + SHARES_PERIOD {
            self.shared_at = monotonic;
            share_out(node, &mut workspaces);
            rate::favour_small_jobs(node, &mut workspaces, self.others.len() + 1);
        }
        // A node that is stopping keeps its targets until the others have taken over, and takes none of theirs.
        let (is_fit, is_leaving) = (node.local.is_fit() || self.is_minority, node.lists.is_leaving());
        let is_in_contact = scheduler.contact.borrow().unbroken_for() >= CURRENT_AFTER;
        let mut next_ms = now_ms - now_ms.rem_euclid(TICK_MS) + TICK_MS;
        workspaces.retain(|id, plan| {
            let Some(list) = node.lists.get(id) else { return false };
            let owners = Owners::new(node.local.store_id(), is_fit, &self.others, id, plan.required(list.version, monotonic));
            let owners = owners.with_own_routes(node.local.store_id(), node.lists.missing_routes()).with_hosts(Hosts::of(node, id));
            if !is_leaving && (list.version, &owners, plan.floor_ms) != (plan.version, &plan.owners, plan.planned_floor_ms) {
                plan.update(node.local.store_id(), id, &list, owners, now_ms);
            }
            let is_list_current = is_in_contact && self.others.iter().all(|other| other.versions.get(id) <= Some(&list.version));
            let mut subsecond = None;
            while let Some(action) = plan.schedule.pop(now_ms, is_list_current) {
                match action {
                    Action::Scrape { target, slots, slot_ms } => {
                        let awaited = slots.is_subsecond().then(|| subsecond.get_or_insert_with(TaskTracker::new).token());
                        target.start_scrape(node, slots, slot_ms, awaited);
                    }
                    Action::End { target, slot_ms } => target.start_end(node, slot_ms),
                }
            }
            if let Some(scrapes) = subsecond {
                queue::flush_after(node, id, scrapes);
            }
            metrics::scrapes::count_missed(id, plan.schedule.take_missed());
            next_ms = plan.schedule.next_due_ms().map_or(next_ms, |due_ms| due_ms.min(next_ms));
            !list.pools.is_empty() || plan.schedule.next_due_ms().is_some()
        });
        Some((next_ms - time::now_ms(node).unwrap_or(now_ms)).clamp(1, TICK_MS))
    }
}

/// Sets the floors of the intervals of all workspaces.
fn share_out(node: &ScraperHandle, workspaces: &mut BTreeMap<String, Plan>) {
    let demands: Vec<_> = workspaces.values().map(Plan::demands).collect();
    let floors_ms = shares::floors_ms(&demands, node.local.config().scrape.fast_rate_max as f64);
    let mut slowed = BTreeMap::new();
    for ((id, plan), floor_ms) in workspaces.iter_mut().zip(floors_ms) {
        plan.floor_ms = floor_ms;
        slowed.extend((floor_ms > 0).then(|| (id.clone(), floor_ms)));
    }
    node.lists.set_floors(slowed);
}

impl Plan {
    fn new(version: Version, now: Duration) -> Self {
        let any = Version { created_ms: version.created_ms, ..Version::default() };
        let (schedule, owners, fast) = Default::default();
        Self { schedule, version, owners, required: (any, version, now), fast, floor_ms: 0, planned_floor_ms: 0, is_limited: false }
    }

    fn demands(&self) -> Vec<Demand> {
        let demand = |(hash, interval_ms): (&u64, &i64)| {
            Some(Demand { interval_ms: *interval_ms, body_bytes: self.schedule.target(*hash)?.body_bytes() })
        };
        self.fast.iter().filter_map(demand).collect()
    }

    fn required(&mut self, held: Version, now: Duration) -> Version {
        let (_, next, since) = self.required;
        if now.saturating_sub(since) >= LAG_PERIOD {
            self.required = (next, held, now);
        }
        self.required.0
    }

    fn update(&mut self, own: StoreId, workspace: &str, list: &List, owners: Owners, now_ms: i64) {
        let mut members: BTreeMap<u64, Vec<Member>> = BTreeMap::new();
        for (name, pool) in &list.pools {
            let (name, limit_error): (Arc<str>, Option<Arc<str>>) = (name.as_str().into(), pool.limit_error().map(Into::into));
            for entry in pool.entries() {
                let (id, spec, limit_error) = (entry.id_in(&name), pool.spec.clone(), limit_error.clone());
                members.entry(entry.hash).or_default().push(Member {
                    id,
                    pool: Arc::clone(&name),
                    spec,
                    entry: entry.clone(),
                    limit_error,
                    location: owners.location(own, entry),
                });
            }
        }
        let (mut listed, mut owned) = (BTreeMap::new(), 0);
        self.fast.clear();
        for (hash, members) in &mut members {
            let shortest_ms = |of_operator: bool| {
                let chosen = members.iter().filter(|member| (member.spec.access == Access::Operator) == of_operator);
                chosen.map(|member| member.entry.target.interval_ms).min().unwrap_or(i64::MAX)
            };
            let tenant_ms = shortest_ms(false);
            let interval_ms = shortest_ms(true).min(tenant_ms.max(self.floor_ms));
            // Targets with the same labels have one owner, so they share the host of the first that has one.
            let placed = members.iter().find(|member| member.location != Location::Anywhere).unwrap_or(&members[0]);
            let (is_owned, location) = (owners.of_target(&placed.entry) == Some(own), placed.location.clone());
            for member in members.iter_mut().filter(|member| member.location != Location::Anywhere) {
                member.location.clone_from(&location);
            }
            listed.insert(*hash, Listed { interval_ms, is_owned });
            self.fast.extend((is_owned && tenant_ms < FAST_BELOW_MS).then_some((*hash, tenant_ms)));
            owned += if is_owned { members.len() } else { 0 };
        }
        let id: Arc<str> = workspace.into();
        self.schedule.update(now_ms, &listed, |hash| Arc::new(Scraped::new(Arc::clone(&id), list.version.created_ms, hash, now_ms)));
        for (hash, target) in self.schedule.targets(0) {
            if let Some(members) = members.remove(&hash) {
                target.set_members(members);
            }
        }
        metrics::scrapes::set_targets(workspace, owned);
        metrics::scrapes::set_slowed_targets(workspace, self.fast.values().filter(|interval_ms| **interval_ms < self.floor_ms).count());
        (self.version, self.owners, self.planned_floor_ms) = (list.version, owners, self.floor_ms);
    }
}
