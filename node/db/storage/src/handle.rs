//! The handle that the functions of this crate take.

use crate::charges::StorageCharges;
use crate::cold::ColdTier;
use crate::horizon::Horizon;
use crate::keys::NodeKeys;
use crate::leaders::LeaderHints;
use crate::meta_machine::MetaMachine;
use crate::read::memory::{Admission, QueryMemory, Ticket};
use crate::read::route::Routing;
use crate::remains::Inspections;
use crate::shard::{LocalShard, ShardRegistry};
use base::memory::HeadRoom;
use cluster::ClusterHandle;
use model::{ReplicaId, ShardId};
use parking_lot::Mutex;
use raft::{StateMachine, StateMachineError};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tsdb::store::ShardStore;

type OpenMachine = dyn Fn(ReplicaId, ShardStore) -> Result<Arc<dyn StateMachine>, StateMachineError> + Send + Sync;

/// Opens the state machines of control groups, which a higher layer defines. The function blocks.
pub struct ControlMachines(pub Box<OpenMachine>);

impl fmt::Debug for ControlMachines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ControlMachines")
    }
}

/// The exclusive right to rewrite parts on this node.
#[derive(Debug)]
#[must_use = "dropping the permit releases it"]
pub struct RewritePermit<'a> {
    _guard: tokio::sync::RwLockWriteGuard<'a, ()>,
}

/// What a [`StorageHandle`] is made from.
#[derive(Debug)]
pub struct StorageParts {
    /// Keys of what it stores.
    pub keys: NodeKeys,
    /// The database of all shards.
    pub db: tsdb::db::Db,
    /// Which replicas this store may have held and forgotten.
    pub horizon: Horizon,
    /// Opens the state machines of control groups.
    pub control_machines: ControlMachines,
}

/// The state of this layer, and the layers below it.
#[derive(Debug)]
pub struct StorageHandle {
    cluster: Arc<ClusterHandle>,
    keys: NodeKeys,
    db: tsdb::db::Db,
    shards: ShardRegistry,
    leaders: LeaderHints,
    routing: Routing,
    horizon: Horizon,
    inspections: Inspections,
    control_machines: ControlMachines,
    meta_machine: Mutex<Option<Arc<MetaMachine>>>,
    head_room: Arc<HeadRoom>,
    rewriting: tokio::sync::RwLock<()>,
    idle: AtomicBool,
    query_workers: promql::Workers,
    query_memory: QueryMemory,
    pub(crate) charges: StorageCharges,
    cold: ColdTier,
}

impl StorageHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(cluster: Arc<ClusterHandle>, StorageParts { keys, db, horizon, control_machines }: StorageParts) -> Self {
        Self {
            query_memory: QueryMemory::new(cluster.memory()),
            charges: StorageCharges::new(cluster.memory()),
            cold: ColdTier::new(cluster.config()),
            cluster,
            keys,
            db,
            horizon,
            inspections: Inspections::default(),
            control_machines,
            shards: ShardRegistry::default(),
            leaders: LeaderHints::default(),
            routing: Routing::default(),
            meta_machine: Mutex::default(),
            head_room: Arc::default(),
            rewriting: tokio::sync::RwLock::default(),
            idle: AtomicBool::new(false),
            query_workers: promql::Workers::new(if model::threads::are_inline() { 1 } else { base::compute::cores() }),
        }
    }

    /// The cluster layer.
    #[must_use]
    pub fn cluster(&self) -> &Arc<ClusterHandle> {
        &self.cluster
    }

    /// Keys of what it stores.
    #[must_use]
    pub fn keys(&self) -> &NodeKeys {
        &self.keys
    }

    /// What reads from other nodes share.
    pub(crate) fn routing(&self) -> &Routing {
        &self.routing
    }

    /// This node's state of the cold tier.
    #[must_use]
    pub fn cold(&self) -> &ColdTier {
        &self.cold
    }

    /// The cores that queries share.
    #[must_use]
    pub fn query_workers(&self) -> &promql::Workers {
        &self.query_workers
    }

    /// The memory that all readers share.
    #[must_use]
    pub fn query_memory(&self) -> &QueryMemory {
        &self.query_memory
    }

    /// Begins a read that arrives at this node.
    #[must_use]
    pub fn admit_read(&self, is_rule: bool) -> Admission {
        self.query_memory.admit(self.query_memory.ticket(self.cluster().time().latest(), self.cluster().store_id().0, is_rule))
    }

    /// Begins this node's part of a read of another node. A read without a claim on memory has no ticket.
    #[must_use]
    pub fn admit_remote_read(&self, ticket: Option<Ticket>) -> Admission {
        ticket.map_or_else(|| self.admit_read(false), |ticket| self.query_memory.admit(ticket))
    }

    /// The database of all shards.
    #[must_use]
    pub fn db(&self) -> &tsdb::db::Db {
        &self.db
    }

    /// Open replicas.
    #[must_use]
    pub fn shards(&self) -> &ShardRegistry {
        &self.shards
    }

    /// Who led which shard.
    #[must_use]
    pub fn leaders(&self) -> &LeaderHints {
        &self.leaders
    }

    /// Which replicas this store may have held and forgotten.
    #[must_use]
    pub fn horizon(&self) -> &Horizon {
        &self.horizon
    }

    pub(crate) fn inspections(&self) -> &Inspections {
        &self.inspections
    }

    pub(crate) fn control_machines(&self) -> &ControlMachines {
        &self.control_machines
    }

    /// This node's replica of the meta group, if it has one.
    #[must_use]
    pub fn meta_machine(&self) -> Option<Arc<MetaMachine>> {
        self.meta_machine.lock().clone()
    }

    pub(crate) fn set_meta_machine(&self, machine: Option<Arc<MetaMachine>>) {
        *self.meta_machine.lock() = machine;
    }

    /// What new series may take; nothing while the heads fill their share although a checkpoint has freed what it could.
    #[must_use]
    pub fn head_room(&self) -> &Arc<HeadRoom> {
        &self.head_room
    }

    /// Waits until nothing else on this node rewrites parts or reads as much. The next caller waits until the permit is dropped.
    pub async fn acquire_rewrite_permit(&self) -> RewritePermit<'_> {
        RewritePermit { _guard: self.rewriting.write().await }
    }

    /// As [`Self::acquire_rewrite_permit`], for the compactor's work on different replicas, which may overlap.
    pub(crate) async fn share_rewrite_permit(&self) -> tokio::sync::RwLockReadGuard<'_, ()> {
        self.rewriting.read().await
    }

    /// Notes whether the process takes a small share of a core: the time to do what can wait.
    pub(crate) fn set_idle(&self, is_idle: bool) {
        self.idle.store(is_idle, Ordering::Relaxed);
    }

    /// The own replica of a shard that answers reads in time: on a full disk one that does not lead takes nothing in any more.
    /// An impaired node reads from other nodes.
    #[must_use]
    pub fn answering(&self, shard: ShardId) -> Option<Arc<LocalShard>> {
        let is_behind = |local: &LocalShard| self.cluster().disk_state().is_reserve_spent() && !local.group.status().is_leader;
        self.shards.serving(shard).filter(|local| !is_behind(local) && !self.cluster().health().is_impaired())
    }

    /// Whether the process has time for what can wait.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.idle.load(Ordering::Relaxed)
    }
}
