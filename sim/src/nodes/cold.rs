//! The invariants of the cold tier: an object is whole until the grace period after its last use, and at rest all old days are cold.

use super::bucket::Bucket;
use super::control::Control;
use super::store::Store;
use crate::clock::SimClock;
use crate::stage::Scenario;
use crate::watch::Watch;
use meta::retention::DAY_MS;
use model::{Clock, StoreId, Timestamp};
use objects::format::names;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use storage::shard::LocalShard;
use tsdb::TimeRange;
use tsdb::store::Day;

/// `--cold.delete-after`.
const GRACE_MS: i64 = 6000;
/// How far cluster time can be ahead of the simulation's time.
const SKEW_MS: i64 = 1000;
/// How long it may take without faults until all old days are cold.
const REST_MAX: Duration = Duration::from_secs(90);
const ROUND: Duration = Duration::from_millis(250);

/// The flags of every node. The folder is never opened, because the nodes' stores are intercepted.
pub(super) fn flags() -> [String; 5] {
    [
        "--cold.url=file:///nonexistent/simulated".to_owned(),
        "--cold.after=1d".to_owned(),
        "--cold.settle=1s".to_owned(),
        format!("--cold.delete-after={GRACE_MS}ms"),
        "--storage.undo-window=5s".to_owned(),
    ]
}

/// An object that some replica has had as the copy of a day.
#[derive(Debug)]
struct Used {
    bytes: u64,
    /// The time of the entry that made it garbage.
    unused_since_ms: Option<Timestamp>,
}

/// The store, and what the replicas have committed about it.
#[derive(Debug)]
pub(super) struct Cold {
    pub(super) bucket: Arc<Bucket>,
    /// By stem. Objects stay here, because a replica that is down or behind may still refer to them.
    used: BTreeMap<String, Used>,
    watch: Watch,
}

impl Cold {
    pub(super) fn new(seed: u64, watch: Watch) -> Self {
        Self { bucket: Bucket::new(seed, watch.clone()), used: BTreeMap::new(), watch }
    }

    /// Lets requests arrive at the store, and checks the objects if they or the references have changed.
    pub(super) fn step(&mut self, stores: &BTreeMap<StoreId, Arc<Store>>, is_time_to_look: bool) {
        let has_changed = self.bucket.deliver();
        let has_new_object = (has_changed || is_time_to_look) && self.note_references(stores);
        if (has_changed || has_new_object)
            && let Some(violation) = self.first_violation()
        {
            self.watch.fail(format!("cold objects are whole: {violation}"));
        }
    }

    /// Returns whether a replica refers to an object for the first time.
    fn note_references(&mut self, stores: &BTreeMap<StoreId, Arc<Store>>) -> bool {
        let before = self.used.len();
        for state in replicas(stores).iter().map(|local| local.shard.cold()) {
            for object in state.days.values().map(|day| &day.object) {
                if !self.used.contains_key(&object.stem) {
                    self.watch.with(|watcher| watcher.trace.line(|| format!("object {} is used", object.stem)));
                    self.used.insert(object.stem.clone(), Used { bytes: object.bytes, unused_since_ms: None });
                }
            }
            for garbage in &state.garbage {
                if let Some(used) = self.used.get_mut(&garbage.stem) {
                    used.unused_since_ms = Some(garbage.since_ms);
                }
            }
        }
        self.used.len() > before
    }

    fn first_violation(&self) -> Option<String> {
        let (stored, now_ms) = (self.bytes_by_stem(), SimClock::default().now_ms());
        self.used.iter().find_map(|(stem, Used { bytes, unused_since_ms })| {
            let found = stored.get(stem).copied().unwrap_or_default();
            let state = match unused_since_ms.map(|since_ms| now_ms - since_ms) {
                Some(unused_ms) if unused_ms + SKEW_MS >= GRACE_MS => return None,
                Some(unused_ms) => format!("unused for only {unused_ms} ms"),
                None => "in use".to_owned(),
            };
            (found != *bytes).then(|| format!("an object that is {state} has {found} of {bytes} bytes: {stem}"))
        })
    }

    /// The day objects in the store, whole or not.
    fn bytes_by_stem(&self) -> BTreeMap<String, u64> {
        let mut stems = BTreeMap::new();
        for (name, size) in self.bucket.sizes().iter().filter(|(name, _)| names::stem_of(name) != name.as_str()) {
            *stems.entry(names::stem_of(name).to_owned()).or_default() += size;
        }
        stems
    }

    /// What is still waited for until all old days are cold, and the store has no other objects.
    fn unrest(&self, stores: &BTreeMap<StoreId, Arc<Store>>) -> Option<String> {
        if stores.values().any(|store| store.node().is_none()) {
            return Some("all nodes to be ready".to_owned());
        }
        let (now_ms, mut live) = (SimClock::default().now_ms(), BTreeSet::new());
        let all = replicas(stores);
        // With a later time, days that have not settled are included.
        let days_to_cool = |local: &LocalShard| local.shard.days_to_cool(now_ms - DAY_MS, now_ms + DAY_MS).into_iter().map(|(day, _)| day);
        for local in &all {
            let state = local.shard.cold();
            let leader = all.iter().find(|other| other.id == local.id && other.group.is_leader());
            let is_absent_from_leader = |day| {
                leader.is_some_and(|leader| !leader.shard.cold().days.contains_key(&day) && days_to_cool(leader).all(|other| other != day))
            };
            // A follower can still have a part of a day whose samples are all deleted, while the leader has none and nothing to cool.
            let is_excused = |day| is_absent_from_leader(day) && reads_no_sample(local, day);
            if let Some(day) = days_to_cool(local).find(|day| !is_excused(*day)) {
                return Some(format!("day {} of shard {} to cool", storage::cold::date(day), local.id));
            }
            if state.upload.is_some() || !state.garbage.is_empty() || state.days.values().any(|day| day.thawed.is_some()) {
                return Some(format!("the jobs of shard {} to end: {state:?}", local.id));
            }
            live.extend(state.days.values().map(|day| day.object.stem.clone()));
        }
        if live.is_empty() {
            return Some("any day to cool".to_owned());
        }
        self.bytes_by_stem().into_keys().find(|stem| !live.contains(stem)).map(|stem| format!("the removal of {stem}"))
    }
}

/// Whether a read of the day from this replica succeeds and finds nothing.
fn reads_no_sample(local: &LocalShard, day: Day) -> bool {
    let range = TimeRange { after_ms: day.first_ms() - 1, to_ms: day.last_ms() };
    let mut has_sample = false;
    let read = local.shard.read_view().select(&[], range, |_| {
        has_sample = true;
        ControlFlow::Break(())
    });
    read.is_ok() && !has_sample
}

fn replicas(stores: &BTreeMap<StoreId, Arc<Store>>) -> Vec<Arc<LocalShard>> {
    stores.values().filter_map(|store| store.node()).flat_map(|node| node.storage().shards().all()).collect()
}

/// Imports old days, if the run has a cold store. Even seeds wait until they are cold, and the others cool them during the faults.
pub(super) fn prepare(control: &mut Control) {
    let Some(bucket) = control.cold.as_ref().map(|cold| Arc::clone(&cold.bucket)) else { return };
    control.requests.import_history();
    step_until(control, |control| (!control.requests.is_all_done()).then(|| "the import of old days".to_owned()));
    if control.stage.plan.seed.is_multiple_of(2) {
        await_rest(control);
    }
    bucket.set_flaky(true);
}

/// Turns the tier on, and steps until it has nothing left to do. Does nothing without a cold store.
pub(super) fn await_rest(control: &mut Control) {
    if control.cold.is_none() {
        return;
    }
    step_until(control, |control| {
        if control.newest().is_some_and(|meta| meta.workspaces.values().any(|workspace| workspace.service.cold_after_days == Some(0))) {
            control.requests.set_cooling(true);
            return Some("the tier to be turned on".to_owned());
        }
        control.cold.as_ref()?.unrest(&control.stores)
    });
}

fn step_until(control: &mut Control, waits_for: impl Fn(&mut Control) -> Option<String>) {
    let deadline = control.stage.elapsed() + REST_MAX;
    while !control.stage.has_failed()
        && let Some(waits_for) = waits_for(control)
    {
        let now = control.stage.elapsed();
        if now >= deadline {
            control.stage.watch.fail(format!("liveness: after {} s without faults still waiting for {waits_for}", REST_MAX.as_secs()));
        }
        control.requests.resend(now);
        while control.stage.elapsed() < now + ROUND && !control.stage.has_failed() {
            control.step();
        }
    }
}
