//! The handle that the functions of this crate take.

use crate::addresses::AddressBook;
use crate::agreement::{self, SettingHashes};
use crate::copies::Copies;
use crate::disk::DiskState;
use crate::duplicates::Processes;
use crate::duty::Duties;
use crate::exposition::Exposition;
use crate::health::HealthObservations;
use crate::identity::Identity;
use crate::peers::Peers;
use crate::second_look::SecondLook;
use crate::stopping::StopIntent;
use crate::time::ClusterTime;
use crate::view::MetaView;
use base::compute::{ComputeError, Lane};
use base::config::Config;
use base::memory::{NodeMemory, Shares};
use base::span::Tracer;
use base::task::{self, Tasks};
use model::{Clock, StoreId};
use parking_lot::{Mutex, RwLock};
use rand::RngExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinError;

/// What a [`ClusterHandle`] is made from.
#[derive(Debug)]
pub struct ClusterParts {
    /// Its settings.
    pub config: Config,
    /// The machine's clocks.
    pub clock: Arc<dyn Clock>,
    /// Who this data directory is.
    pub identity: Identity,
    /// What it may not do because it may be a copy.
    pub copies: Copies,
    /// The same, as Raft's connections show it.
    pub raft_identity: raft::Identity,
    /// All Raft groups of this process.
    pub groups: Arc<raft::Groups>,
    /// What happens when it is no longer known what is durable.
    pub fatal: raft::FatalHandler,
    /// Connections to other nodes.
    pub peers: Peers,
    /// Shares of the storage budget.
    pub shares: Shares,
    /// Renders this process's metrics; none where another recorder is installed.
    pub exposition: Option<Exposition>,
    /// Set while half of the reserve is spent too: what leaders elsewhere append is refused as well. What was proposed before disks were
    /// full is taken until then, so that it commits and nobody has to wait for it to read.
    pub reserve_spent: Arc<AtomicBool>,
}

/// The state of this layer, which all higher layers share.
#[derive(Debug)]
pub struct ClusterHandle {
    config: Config,
    tasks: Tasks,
    tracer: Arc<Tracer>,
    clock: Arc<dyn Clock>,
    time: Arc<ClusterTime>,
    identity: RwLock<Identity>,
    copies: Copies,
    processes: Arc<Processes>,
    raft_identity: raft::Identity,
    meta: MetaView,
    second_look: SecondLook,
    groups: Arc<raft::Groups>,
    fatal: raft::FatalHandler,
    barrier: raft::Barrier,
    peers: Peers,
    started: u64,
    shares: Shares,
    memory: NodeMemory,
    queries: Lane,
    exposition: Option<Exposition>,
    is_shutting_down: Arc<AtomicBool>,
    setting_hashes: SettingHashes,
    stop_intent: StopIntent,
    address_book: AddressBook,
    observations: RwLock<Arc<HealthObservations>>,
    /// The monotonic time at which a request last ended for lack of a majority.
    gave_up_at: Mutex<Option<Duration>>,
    disk_state: Arc<DiskState>,
    duties: Duties,
}

impl ClusterHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(parts: ClusterParts) -> Self {
        let ClusterParts { config, clock, identity, copies, raft_identity, groups, fatal, peers, shares, exposition, reserve_spent } =
            parts;
        let (meta, started): (MetaView, u64) = (MetaView::default(), rand::rng().random());
        let processes = Arc::new(Processes::new(&config, &identity, started, meta.clone(), Arc::clone(&clock)));
        let (screen, peers) = (Arc::clone(&processes), peers.of_process(processes.own()));
        raft_identity.screen_peers(processes.own(), move |hello, side| screen.check_hello(hello, side).map_err(|error| error.to_string()));
        Self {
            memory: NodeMemory::new(&config),
            tasks: Tasks::default(),
            tracer: Arc::new(Tracer::new(config.tracing.clone(), Arc::clone(&clock))),
            time: Arc::new(ClusterTime::new(Arc::clone(&clock))),
            meta,
            second_look: SecondLook::default(),
            barrier: groups.barrier(),
            started,
            queries: Lane::for_queries(),
            is_shutting_down: Arc::default(),
            setting_hashes: SettingHashes::default(),
            stop_intent: StopIntent::default(),
            address_book: AddressBook::default(),
            observations: RwLock::default(),
            gave_up_at: Mutex::default(),
            disk_state: Arc::new(DiskState::new(reserve_spent)),
            duties: Duties::default(),
            config,
            clock,
            identity: RwLock::new(identity),
            copies,
            processes,
            raft_identity,
            groups,
            fatal,
            peers,
            shares,
            exposition,
        }
    }

    /// Its settings.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Background work.
    #[must_use]
    pub fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// The machine's clocks.
    #[must_use]
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.clock
    }

    /// Starts the spans of requests.
    #[must_use]
    pub fn tracer(&self) -> &Arc<Tracer> {
        &self.tracer
    }

    /// Cluster time.
    #[must_use]
    pub fn time(&self) -> &Arc<ClusterTime> {
        &self.time
    }

    /// Returns a copy of the identity of this data directory.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity.read().clone()
    }

    /// Replaces the identity in memory. The caller writes its file.
    pub(crate) fn set_identity(&self, identity: Identity) {
        *self.identity.write() = identity;
    }

    /// What this node may not do because its cluster may be a copy of another.
    #[must_use]
    pub fn copies(&self) -> &Copies {
        &self.copies
    }

    /// The one process of each other store that this node talks to.
    #[must_use]
    pub fn processes(&self) -> &Processes {
        &self.processes
    }

    /// Returns the RPC addresses of the initial members, in the order of their store IDs. A node that joined later knows none.
    #[must_use]
    pub fn founders(&self) -> Vec<String> {
        self.identity.read().membership.iter().flat_map(|membership| membership.founders.keys().cloned()).collect()
    }

    /// The identity, as Raft's connections show it.
    #[must_use]
    pub fn raft_identity(&self) -> &raft::Identity {
        &self.raft_identity
    }

    /// The meta group's state.
    #[must_use]
    pub fn meta(&self) -> &MetaView {
        &self.meta
    }

    /// What it is asked before requests are refused.
    #[must_use]
    pub fn second_look(&self) -> &SecondLook {
        &self.second_look
    }

    /// All Raft groups of this process.
    #[must_use]
    pub fn groups(&self) -> &Arc<raft::Groups> {
        &self.groups
    }

    /// Returns the groups whose replica on this node knows no leader, unless it is joining.
    #[must_use]
    pub fn leaderless_groups(&self) -> Vec<u64> {
        let (meta, statuses) = (self.meta.get(), self.groups.list().into_iter().map(|group| group.status()));
        let leaderless = statuses.filter(|status| status.leader.is_none() && !meta.is_joining(status.shard, status.replica));
        leaderless.map(|status| status.shard.0).collect()
    }

    /// What happens when it is no longer known what is durable.
    #[must_use]
    pub fn fatal(&self) -> &raft::FatalHandler {
        &self.fatal
    }

    /// Read barriers, coalesced per leader's node.
    #[must_use]
    pub fn barrier(&self) -> &raft::Barrier {
        &self.barrier
    }

    /// Connections to other nodes.
    #[must_use]
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// Names this start of the process.
    #[must_use]
    pub fn started(&self) -> u64 {
        self.started
    }

    /// Shares of the storage budget.
    #[must_use]
    pub fn shares(&self) -> &Shares {
        &self.shares
    }

    /// The ledger of its memory.
    #[must_use]
    pub fn memory(&self) -> &NodeMemory {
        &self.memory
    }

    /// Threads for their reads and evaluations.
    #[must_use]
    pub fn queries(&self) -> &Lane {
        &self.queries
    }

    /// Renders this process's metrics; none where another recorder is installed.
    #[must_use]
    pub fn exposition(&self) -> Option<&Exposition> {
        self.exposition.as_ref()
    }

    /// Notes that the node ends its work, after it has been [told to stop](Self::announce_stop).
    pub fn begin_shutdown(&self) {
        self.is_shutting_down.store(true, Ordering::Relaxed);
    }

    /// Whether the node is ending its work.
    #[must_use]
    pub fn is_shutting_down(&self) -> bool {
        self.is_shutting_down.load(Ordering::Relaxed)
    }

    /// Runs long work as [`task::blocking`] does, and gives it a stop flag that is set when the shutdown begins.
    ///
    /// # Errors
    /// The work panicked.
    pub async fn blocking_until_shutdown<T: Send + 'static>(
        &self,
        work: impl FnOnce(&AtomicBool) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let stop = Arc::clone(&self.is_shutting_down);
        task::blocking(move || work(&stop)).await
    }

    /// The hashes of the settings of this node and of those that differ.
    #[must_use]
    pub fn setting_hashes(&self) -> &SettingHashes {
        &self.setting_hashes
    }

    pub(crate) fn stop_intent(&self) -> &StopIntent {
        &self.stop_intent
    }

    pub(crate) fn address_book(&self) -> &AddressBook {
        &self.address_book
    }

    pub(crate) fn observations(&self) -> &RwLock<Arc<HealthObservations>> {
        &self.observations
    }

    pub(crate) fn gave_up_at(&self) -> &Mutex<Option<Duration>> {
        &self.gave_up_at
    }

    /// The free space of the data disk.
    #[must_use]
    pub fn disk_state(&self) -> &Arc<DiskState> {
        &self.disk_state
    }

    /// Which of its duties are overdue.
    #[must_use]
    pub fn duties(&self) -> &Duties {
        &self.duties
    }

    /// The process's metrics in the text format; none if another recorder takes them.
    #[must_use]
    pub fn metrics_text(&self, detail: crate::exposition::Detail) -> Option<String> {
        crate::metrics::set_halted_replicas(self.groups.halted().len());
        crate::monitor::publish_metrics(self);
        self.publish_traffic();
        let groups: Vec<_> = self.groups.list().iter().map(raft::Group::status).collect();
        let recorded = self.exposition.as_ref()?.render(detail);
        Some(recorded + &crate::exposition::of_process() + &raft::metrics::exposition(&groups) + &agreement::exposition(self))
    }

    /// This store's id.
    #[must_use]
    pub fn store_id(&self) -> StoreId {
        self.raft_identity.store()
    }

    /// The cluster's id, empty before it is known.
    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.identity.read().membership.as_ref().and_then(|m| m.cluster_id.clone()).unwrap_or_default()
    }

    /// Runs a read of the database or an evaluation of a query, off the reactor's threads.
    ///
    /// # Errors
    /// See [`ComputeError`].
    pub async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, ComputeError> {
        self.queries.run(work).await
    }
}
