//! The run: stores, clients, faults, time.

use super::agreement;
use super::alerts::{Alerts, Phase};
use super::cold::Cold;
use super::requests::Requests;
use super::rest;
use super::scrapes::{self, Scrapes};
use super::steps;
use super::store::{self, Inside, Store};
use super::work;
use crate::clock::SimClock;
use crate::disk::LogDisk;
use crate::faults::Cluster;
use crate::network::host_of;
use crate::plan::{Fault, Plan};
use crate::random::Random;
use crate::report::Report;
use crate::stage::{self, Scenario, Stage, Told};
use crate::watch::{Event, Watch};
use api::ApiHandle;
use meta::MetaState;
use model::StoreId;
use raft::GroupStatus;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The name of the clients' host.
pub(super) const CLIENTS: &str = "clients";
/// The name of the alerting workload's host.
const ALERTS_CLIENT: &str = "alerts";
/// The name of the scraping workload's host.
const SCRAPES_CLIENT: &str = "scrapes";
/// Bytes of a file system in memory that is large enough for the databases of all processes.
const MEMORY_MIN: u64 = 1 << 30;
/// How long founding and the first acknowledged write may take.
const FOUNDING_MAX: Duration = Duration::from_secs(60);

/// The whole simulation.
pub(super) struct Control {
    pub(super) stage: Stage,
    pub(super) stores: BTreeMap<StoreId, Arc<Store>>,
    pub(super) requests: Requests,
    pub(super) cold: Option<Cold>,
    alerts: Option<Arc<Alerts>>,
    scrapes: Option<Arc<Scrapes>>,
}

impl Control {
    /// Starts the stores of the plan.
    pub(super) fn new(plan: Plan, directory: &Path, keep_trace: bool) -> Result<Self, String> {
        // A process that was killed leaves its directory to the next one with its ID.
        let _ = std::fs::remove_dir_all(directory);
        let requests = Requests::new(&plan);
        let alerts = plan.has_alerts.then(|| Alerts::new(plan.stores));
        let scrapes = plan.has_scrapes.then(|| Scrapes::new(plan.stores, directory)).transpose()?;
        let stage = Stage::new(plan, Watch::new(keep_trace));
        let cold = stage.plan.has_cold.then(|| Cold::new(stage.plan.seed, stage.watch.clone()));
        let mut control = Self { stage, stores: BTreeMap::new(), requests, cold, alerts, scrapes };
        for id in (1..=control.stage.plan.stores).map(StoreId) {
            let bucket = control.cold.as_ref().map(|cold| Arc::clone(&cold.bucket));
            let flags = store::flags(directory, &control.stage.plan);
            let store = Arc::new(Store::new(id, &control.stage, directory, flags, bucket)?);
            control.stores.insert(id, Arc::clone(&store));
            let (alerts, scrapes) = (control.alerts.clone(), control.scrapes.clone());
            let intercept = move |node: &ApiHandle| {
                if let Some(alerts) = alerts {
                    alerts.intercept(node);
                }
                if let Some(scrapes) = scrapes {
                    scrapes.intercept(node, id);
                }
            };
            control.stage.sim.host(host_of(id), move || Arc::clone(&store).run(None, intercept.clone()));
        }
        Ok(control)
    }

    /// What all replicas tell of their groups, and at which store they are.
    pub(super) fn statuses(&self) -> Vec<(StoreId, GroupStatus)> {
        let of = |(id, store): (&StoreId, &Arc<Store>)| store.statuses().into_iter().map(|(_, status)| (*id, status)).collect::<Vec<_>>();
        self.stores.iter().flat_map(of).collect()
    }

    /// What the node knows of the cluster that knows most.
    pub(super) fn newest(&self) -> Option<Arc<MetaState>> {
        let known = self.stores.values().filter_map(|store| store.node()).map(|node| node.cluster().meta().get());
        known.max_by_key(|state| state.version())
    }

    /// A store that was removed from the cluster gets empty disks and joins as another.
    fn replace_removed(&mut self) {
        let Some(newest) = self.newest().filter(|state| !state.removed_stores.is_empty()) else { return };
        let is_removed = |store: &Store| store.known_as().is_some_and(|id| newest.removed_stores.contains_key(&id.0));
        let removed: Vec<(StoreId, Arc<Store>)> =
            self.stores.iter().filter(|(_, store)| is_removed(store)).map(|(id, store)| (*id, Arc::clone(store))).collect();
        for (id, store) in removed {
            self.crash(id);
            if let Err(error) = store.replace_disks() {
                self.stage.watch.fail(format!("store {id} was not given empty disks: {error}"));
            }
            self.stage.watch.with(|watcher| watcher.trace.line(|| format!("store {id} was removed and comes back empty")));
            self.start(id);
        }
    }

    /// Shows what the groups tell of themselves, where it agrees with their disks: what a node tells is a moment old.
    pub(super) fn look(&mut self) {
        for store in self.stores.values() {
            let watch = store.log().watch.clone();
            for (boot, status) in store.statuses() {
                let vote = watch.with(|watcher| watcher.world.replica(status.replica).and_then(|seen| seen.live.vote));
                if vote.is_some_and(|vote| vote.term == status.term) {
                    watch.see(&Event::Status { boot, status: &status });
                }
            }
        }
    }

    /// Reports a panic of any task, and restarts the nodes that had a fatal error.
    pub(super) fn supervise(&mut self) {
        self.stage.take_panic();
        let failed: Vec<StoreId> = self.stores.iter().filter(|(_, store)| store.is_fatal()).map(|(id, _)| *id).collect();
        for store in failed {
            self.crash(store);
            self.start(store);
        }
    }

    /// Has a node do something in its own process.
    pub(super) fn inside(&self, id: StoreId, work: Inside) -> bool {
        self.stores.get(&id).is_some_and(|store| store.inside(work))
    }

    /// Steps until the cluster is founded and has acknowledged a write.
    fn found(&mut self) {
        let mut next = Duration::ZERO;
        while self.requests.oracle.acknowledged_count == 0 && !self.stage.has_failed() {
            self.step();
            let now = self.stage.elapsed();
            self.requests.resend(now);
            if now >= next && self.requests.is_idle() {
                next = now + Duration::from_millis(250);
                let store = self.requests.some_store();
                self.requests.write(store, now);
            }
            if now > FOUNDING_MAX {
                self.stage.watch.fail(format!("liveness: no write was acknowledged within {} s", FOUNDING_MAX.as_secs()));
            }
        }
    }

    /// Starts the alerting workload, if the plan has one, and steps until its rules are evaluated.
    fn start_alerts(&mut self) {
        let Some(alerts) = self.alerts.clone() else { return };
        self.stage.sim.client(ALERTS_CLIENT, Arc::clone(&alerts).run());
        self.step_alerts(&alerts, |phase| *phase == Phase::Running);
    }

    /// Steps until the alerting workload has checked its results.
    fn finish_alerts(&mut self, faults: u64) {
        let Some(alerts) = self.alerts.clone() else { return };
        *alerts.phase.lock() = Phase::Healed { at: self.stage.elapsed(), faults };
        self.step_alerts(&alerts, |phase| *phase == Phase::Done(None));
    }

    /// The workload's own timeouts bound this loop.
    fn step_alerts(&mut self, alerts: &Alerts, is_reached: impl Fn(&Phase) -> bool) {
        while !self.stage.has_failed() && !is_reached(&alerts.phase.lock()) {
            self.step();
            if let Phase::Done(Some(violation)) = &*alerts.phase.lock() {
                self.stage.watch.fail(format!("alerting: {violation}"));
            }
        }
    }

    /// Starts the scraping workload, if the plan has one, and steps until its targets are scraped.
    fn start_scrapes(&mut self) {
        let Some(scrapes) = self.scrapes.clone() else { return };
        self.stage.sim.client(SCRAPES_CLIENT, Arc::clone(&scrapes).run());
        self.step_scrapes(&scrapes, &scrapes::Phase::Running);
    }

    /// Kills a node when the scraping workload asks for it, and steps until the workload has checked its results.
    fn finish_scrapes(&mut self) {
        let Some(scrapes) = self.scrapes.clone() else { return };
        *scrapes.phase.lock() = scrapes::Phase::Healed;
        self.step_scrapes(&scrapes, &scrapes::Phase::Death);
        // Even seeds kill the leader of the workspace.
        let seed = self.stage.plan.seed;
        let leads =
            |store: &Store| seed.is_multiple_of(2) && store.node().is_some_and(|node| node.rules().leaders().get("default").is_some());
        let leader = self.stores.iter().find(|(_, store)| leads(store)).map(|(id, _)| *id);
        let victim = leader.unwrap_or(StoreId(seed % self.stage.plan.stores + 1));
        self.crash(victim);
        self.step_scrapes(&scrapes, &scrapes::Phase::Checking);
        self.start(victim);
        self.step_scrapes(&scrapes, &scrapes::Phase::Done(None));
    }

    /// The workload's own timeouts bound this loop.
    fn step_scrapes(&mut self, scrapes: &Scrapes, until: &scrapes::Phase) {
        while !self.stage.has_failed() && *scrapes.phase.lock() != *until {
            self.step();
            if let scrapes::Phase::Done(Some(violation)) = &*scrapes.phase.lock() {
                self.stage.watch.fail(format!("scraping: {violation}"));
            }
        }
    }

    /// What is still waited for until all replicas agree.
    pub(super) fn disagreement(&self) -> Option<String> {
        agreement::look(&self.stores).unwrap_or_else(|violation| {
            self.stage.watch.fail(format!("replicas agree: {violation}"));
            None
        })
    }
}

impl Cluster for Control {
    fn stage(&mut self) -> &mut Stage {
        &mut self.stage
    }

    fn stores(&self) -> Vec<StoreId> {
        self.stores.keys().copied().collect()
    }

    fn parts(&self, store: StoreId) -> Option<(Arc<LogDisk>, SimClock)> {
        self.stores.get(&store).map(|store| (store.log(), store.clock.clone()))
    }

    fn crash(&mut self, id: StoreId) {
        let Some(store) = self.stores.get(&id).cloned() else { return };
        if !self.stage.sim.is_host_running(host_of(id)) {
            return;
        }
        store.forget_process();
        self.stage.sim.crash(host_of(id));
        store.after_power_cut();
    }

    fn start(&mut self, id: StoreId) {
        if !self.stage.sim.is_host_running(host_of(id)) {
            self.stage.sim.bounce(host_of(id));
        }
    }

    fn work(&mut self, kind: Fault, random: &mut Random) -> bool {
        work::work(self, kind, random)
    }
}

impl Scenario for Control {
    fn step(&mut self) {
        self.stage.tick();
        self.requests.take_answers(&self.stage.watch, self.stage.elapsed());
        if self.stage.is_time_to_look() {
            self.look();
            self.replace_removed();
        }
        if let Some(cold) = &mut self.cold {
            cold.step(&self.stores, self.stage.is_time_to_look());
        }
        self.supervise();
    }

    fn clients(&mut self) {
        self.requests.act(self.stage.elapsed());
    }

    fn converge(&mut self, faults: u64) {
        if let Some(cold) = &self.cold {
            cold.bucket.set_flaky(false);
        }
        self.finish_alerts(faults);
        self.finish_scrapes();
        rest::converge(self);
    }

    fn told(&self) -> Told {
        let oracle = &self.requests.oracle;
        Told { acknowledged: oracle.acknowledged_count, unknown: oracle.unknown_count, reads: oracle.queries_count }
    }
}

/// Where the databases of chunks of a process are: in memory where there is enough of that. Containers often have 64 MiB, which a few nodes fill.
#[must_use]
pub fn directory(process: u32, seed: u64) -> PathBuf {
    let memory = Path::new("/dev/shm");
    let has_room = rustix::fs::statvfs(memory).is_ok_and(|disk| disk.f_blocks.saturating_mul(disk.f_frsize) >= MEMORY_MIN);
    let base = if has_room { memory.to_owned() } else { std::env::temp_dir() };
    base.join(format!("sim-{process}-{seed}"))
}

/// Runs a plan to its end, or to the first broken rule.
#[must_use]
pub fn run(plan: Plan, keep_trace: bool) -> Report {
    let (seed, directory) = (plan.seed, directory(std::process::id(), plan.seed));
    let report = match Control::new(plan, &directory, keep_trace) {
        Ok(mut control) => {
            control.stage.sim.client(CLIENTS, control.requests.clients().run());
            control.found();
            super::cold::prepare(&mut control);
            control.start_alerts();
            control.start_scrapes();
            if let Some(case) = control.stage.plan.case {
                steps::run(&mut control, case);
            }
            stage::run(&mut control)
        }
        Err(reason) => Report { seed, violation: Some(format!("no node could be configured: {reason}")), ..Report::default() },
    };
    // The process ends without closing what is open.
    let _ = std::fs::remove_dir_all(&directory);
    report
}
