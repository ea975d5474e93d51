//! Finds impaired nodes: those that answer, but make little or no progress while a majority does.
//!
//! Each node measures how long its work waits, and sends that [`Report`] in its ping replies. Each node compares all reports. Readiness,
//! leadership, routing, the placement of rules and scrapes, and the status read the result.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `report` | The delays of one node |
//! | `links` | Measuring the links to other nodes |
//! | `resources` | Watching the chunk database and the file descriptors |
//! | `compare` | Which nodes are much slower than a majority |
//! | `standing` | When that takes effect, and the probation after it |

mod compare;
mod links;
mod report;
mod resources;
mod standing;

pub use compare::{Cause, Impairment};
pub use links::run_probes;
pub use report::Report;
pub use resources::OldestCalls;

use crate::availability::Overview;
use crate::liveness::HUNG_CHECK;
use crate::{ClusterHandle, metrics};
use compare::{COMMIT_MAX, Comparison};
use futures::future::BoxFuture;
use links::{DOWN_AFTER, Link};
use model::StoreId;
use parking_lot::{Mutex, RwLock};
use rand::RngExt;
use report::{DELAY_MAX, Window};
use resources::ResourceWatch;
use standing::{CutHistory, Probation, Standings};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The pause between rounds is random, so that they do not fall into step with a process that is paused periodically.
const ROUND_MS: std::ops::Range<u64> = 250..750;
/// The lateness of a timer is the median of so many rounds.
const ROUNDS: usize = 9;
/// With the default timers, a leader that is cut off for this long is replaced.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);

/// What this node knows of the progress of all nodes.
#[derive(Debug, Default)]
pub struct Progress {
    own: RwLock<Report>,
    /// The last reports of other stores. An older release sends none.
    reported: RwLock<BTreeMap<StoreId, Option<Report>>>,
    links: Mutex<BTreeMap<StoreId, Link>>,
    standings: RwLock<Standings>,
    probation: RwLock<Probation>,
    cuts: Mutex<CutHistory>,
}

impl Progress {
    /// Returns the last report of this node.
    #[must_use]
    pub fn report(&self) -> Report {
        self.own.read().clone()
    }

    /// Returns why a store is impaired, if it is. The other nodes are then a sound majority.
    #[must_use]
    pub fn impairment(&self, store: StoreId) -> Option<Impairment> {
        self.standings.read().get(store)
    }

    /// Returns all impaired stores, including those that are unreachable.
    #[must_use]
    pub fn impaired(&self) -> BTreeMap<StoreId, Impairment> {
        self.standings.read().all()
    }

    /// Notes that a store answers from a new process.
    pub(crate) fn note_restart(&self, store: StoreId) {
        self.links.lock().entry(store).or_default().forget_distance();
    }

    pub(crate) fn note_report(&self, store: StoreId, report: Option<Report>) {
        self.reported.write().insert(store, report);
    }
}

impl ClusterHandle {
    /// Whether this node is impaired.
    #[must_use]
    pub fn is_impaired(&self) -> bool {
        self.progress().impairment(self.store_id()).is_some()
    }

    /// Returns the impairment that makes this node unready. Without descriptors it accepts no clients, whatever the other nodes do.
    #[must_use]
    pub fn unready_impairment(&self) -> Option<Impairment> {
        let descriptors = Impairment { cause: Cause::Descriptors, delay: self.progress().own.read().descriptor_delay() };
        self.progress().impairment(self.store_id()).or(descriptors.is_standstill().then_some(descriptors))
    }

    /// Waits for `work` that reads this node's disk. Returns `None` once a read hangs and other nodes can answer instead.
    pub async fn while_disk_reads<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            if let Ok(done) = tokio::time::timeout(HUNG_CHECK, &mut work).await {
                return Some(done);
            }
            if self.is_impaired() && !self.progress().own.read().read.is_zero() {
                return None;
            }
        }
    }

    /// Whether this node is impaired, recently was, or is cut off repeatedly. It then takes no leadership, rules or scrapes.
    #[must_use]
    pub fn is_on_probation(&self) -> bool {
        self.progress().probation.read().is_running(self.clock().monotonic())
    }

    /// Whether requests should go elsewhere: the store is impaired, or this node is and its link to the store is down.
    #[must_use]
    pub fn should_avoid(&self, store: StoreId) -> bool {
        let is_link_down = || self.progress().own.read().links.get(&store).is_some_and(|delay| *delay >= DELAY_MAX);
        self.progress().impairment(store).is_some() || (self.is_impaired() && is_link_down())
    }

    /// Returns the nodes that answer, and are impaired or stand still. A standstill counts even if no majority is sound.
    #[must_use]
    pub fn faulty_nodes(&self) -> BTreeMap<StoreId, Impairment> {
        let stalled = |(store, report): (&StoreId, &Option<Report>)| Some((*store, compare::standstill(report.as_ref()?)?));
        let mut faulty: BTreeMap<_, _> = self.progress().reported.read().iter().filter_map(stalled).collect();
        faulty.extend(compare::standstill(&self.progress().own.read()).map(|impairment| (self.store_id(), impairment)));
        faulty.extend(self.progress().impaired());
        faulty.retain(|store, impairment| impairment.cause != Cause::Unreachable && !self.is_silent_for(*store, DOWN_AFTER));
        faulty
    }

    /// Describes an impairment for operators, as the second half of a sentence about its node.
    #[must_use]
    pub fn describe(&self, impairment: Impairment) -> String {
        let seconds = impairment.delay.as_secs_f64();
        match impairment.cause {
            Cause::Unreachable => "it does not answer".to_owned(),
            Cause::Disk => format!("writes to its disk take {seconds:.1} s or longer"),
            Cause::Read => format!("a read from its disk has been waiting for {seconds:.1} s"),
            Cause::Descriptors => "it is out of file descriptors".to_owned(),
            Cause::Apply => format!("it has been applying the same entries for {seconds:.1} s"),
            Cause::Cpu => format!("its process waits {seconds:.1} s at a time for the CPU"),
            Cause::Commit => format!("a group that it leads has committed nothing for {seconds:.1} s"),
            Cause::Network(peer) => {
                let name = self.meta().get().stores.get(&peer.0).map_or_else(|| peer.to_string(), |record| record.report.name.clone());
                if self.is_silent_for(peer, DOWN_AFTER) {
                    format!("it cannot reach node {name}, which is down or cut off")
                } else if impairment.is_standstill() {
                    format!("its link to node {name} is down in at least one direction, or drops large packets")
                } else {
                    format!("its link to node {name} loses packets, or has round trips of {seconds:.2} s")
                }
            }
        }
    }

    /// Records the round trip of a ping, or `None` if it was lost. Call it before the reply counts as heard.
    pub(crate) fn note_ping(&self, store: StoreId, round_trip: Option<Duration>) {
        let was_down = self.is_silent_for(store, DOWN_AFTER);
        self.progress().links.lock().entry(store).or_default().note_ping(round_trip, was_down);
    }
}

/// Measures this node and compares it with the others. Runs until dropped.
pub fn run(node: Arc<ClusterHandle>, oldest_calls: impl Fn() -> OldestCalls + Send + 'static) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut lateness = Window::<ROUNDS>::default();
        let mut resources = ResourceWatch::default();
        loop {
            let pause = Duration::from_millis(rand::rng().random_range(ROUND_MS));
            let due = node.clock().monotonic() + pause;
            tokio::time::sleep(pause).await;
            let now = node.clock().monotonic();
            lateness.push(now.saturating_sub(due));
            let mut report = measure(&node, lateness.reached_by(ROUNDS / 2 + 1));
            resources.note_calls(oldest_calls(), now, &mut report);
            report.lacks_descriptors = resources.note_descriptors(base::connections::are_descriptors_exhausted());
            metrics::set_delays(&report);
            *node.progress().own.write() = report;
            update_standings(&node, now);
        }
    })
}

fn measure(node: &ClusterHandle, schedule: Duration) -> Report {
    let (groups, others) = (node.groups().list(), node.others());
    let link_min = node.config().cluster.heartbeat / 4;
    let mut known = node.progress().links.lock();
    known.retain(|store, _| others.contains_key(store));
    let delay = |store: &StoreId| (*store, known.entry(*store).or_default().delay(node.is_silent_for(*store, DOWN_AFTER)));
    let links = others.keys().map(delay).filter(|(_, delay)| *delay >= link_min).collect();
    drop(known);
    node.progress().reported.write().retain(|store, _| others.contains_key(store));
    Report {
        sync: node.groups().sync_delay(),
        commit: commit_delay(node, &groups),
        apply: groups.iter().map(raft::Group::apply_delay).max().unwrap_or_default(),
        schedule,
        links,
        ..Report::default()
    }
}

/// A group counts only if its other voters could commit without this node. Otherwise another leader would do no better.
fn commit_delay(node: &ClusterHandle, groups: &[raft::Group]) -> Duration {
    let waiting: Vec<_> = groups.iter().filter(|group| group.commit_delay() >= COMMIT_MAX).collect();
    if waiting.is_empty() {
        return Duration::ZERO;
    }
    let (meta, unfit) = (node.meta().get(), node.liveness().unfit_stores());
    let overview = Overview::of(node, &meta);
    let can_commit = |store: StoreId| store != node.store_id() && !unfit.contains(&store);
    let counted = waiting.into_iter().filter(|group| overview.has_quorum_of(&meta, group, can_commit));
    counted.map(raft::Group::commit_delay).max().unwrap_or_default()
}

/// Returns the reports of the nodes that vote in a group or answer. Returns none while a node runs a release that sends none, because its
/// silence about a dead peer would shift the blame.
fn reports(node: &ClusterHandle) -> Option<BTreeMap<StoreId, Option<Report>>> {
    let (voting, others) = (node.meta().get().voting_stores(), node.others());
    let mut reports = BTreeMap::from([(node.store_id(), Some(node.progress().report()))]);
    for store in others.into_keys() {
        if !node.is_silent_for(store, DOWN_AFTER) {
            reports.insert(store, Some(node.progress().reported.read().get(&store)?.clone()?));
        } else if voting.contains(&store) {
            reports.insert(store, None);
        }
    }
    Some(reports).filter(|_| !voting.is_empty())
}

/// Whether this node has lost contact with so many voting nodes that they are a majority without it.
fn is_cut_off(node: &ClusterHandle, now: Duration) -> bool {
    let voting = node.meta().get().voting_stores();
    let last_seen = voting.iter().filter_map(|store| node.liveness().last_seen(*store));
    last_seen.filter(|at| now.saturating_sub(*at) > CUT_OFF_AFTER).count() * 2 > voting.len()
}

fn update_standings(node: &ClusterHandle, now: Duration) {
    let (progress, link_max) = (node.progress(), node.config().cluster.heartbeat);
    let found = reports(node).map(|reports| Comparison { reports: &reports, link_max }.impaired()).unwrap_or_default();
    let before = progress.impaired();
    progress.standings.write().update(&found, |store| !node.is_silent_for(store, DOWN_AFTER), now);
    let is_flapping = progress.cuts.lock().is_repeated(is_cut_off(node, now), now);
    progress.probation.write().update(node.is_impaired() || is_flapping, now);
    let after = progress.impaired();
    for (store, impairment) in after.iter().filter(|(store, found)| !before.contains_key(store) && found.cause != Cause::Unreachable) {
        tracing::warn!(%store, cause = impairment.cause.name(), "a node is impaired: {}", node.describe(*impairment));
    }
    for (store, _) in before.iter().filter(|(store, found)| !after.contains_key(store) && found.cause != Cause::Unreachable) {
        tracing::info!(%store, "a node is no longer impaired");
    }
}
