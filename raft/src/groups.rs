//! All groups of this process.

mod absent;
mod interrupted;
mod log;
mod revive;

use crate::barrier::Barrier;
use crate::blocking::blocking;
use crate::config::RaftConfig;
use crate::error::{GroupError, Halt, HaltedReplica, LossCause, LostReplica, halt_of, is_missing_key};
use crate::group::{Group, GroupStatus, Inner, Probes, Sleep, Transfers, Watcher, stand_after_start};
use crate::log_store::{LogEngine, LogLoss, LogStore, LogWriter, PurgeGuard, TailBudget};
use crate::progress::CommitWait;
use crate::snapshot::{Arrival, Senders};
use crate::state_machine::{ApplyPool, Halted, Machine, StateMachine};
use crate::transport::{Announcer, Identity, Inbox, Mux, PeerFactory, Transport};
use crate::types::{Raft, point_of};
use futures::future::BoxFuture;
use model::clock::Clock;
use model::{LogPoint, ReplicaId, ShardId, StoreId, WorkspaceId};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// Which replica of which group to open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSpec {
    /// The group.
    pub shard: ShardId,
    /// Our replica of it.
    pub replica: ReplicaId,
    /// Whose turn its writes share in the log: workspaces are served fairly.
    pub workspace: WorkspaceId,
    /// True when this store has never held this replica. One that it has held and of which the log knows nothing may be lost.
    pub is_new: bool,
}

/// Finds open groups; shared with what receives.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    groups: RwLock<Index>,
    /// The number of `groups`, for those who may not keep the registry alive.
    count: Arc<AtomicUsize>,
    /// Stores that did not answer lately, or began anew.
    silent: RwLock<BTreeSet<StoreId>>,
}

#[derive(Debug, Default)]
struct Index {
    by_shard: BTreeMap<ShardId, Group>,
    by_replica: BTreeMap<ReplicaId, Group>,
}

impl Registry {
    pub(crate) fn shard(&self, shard: ShardId) -> Option<Group> {
        self.groups.read().by_shard.get(&shard).cloned()
    }

    pub(crate) fn replica(&self, replica: ReplicaId) -> Option<Group> {
        self.groups.read().by_replica.get(&replica).cloned()
    }

    pub(crate) fn set_silent(&self, silent: BTreeSet<StoreId>) {
        *self.silent.write() = silent;
    }

    pub(crate) fn silent(&self) -> BTreeSet<StoreId> {
        self.silent.read().clone()
    }

    fn insert(&self, group: &Group) {
        let mut groups = self.groups.write();
        groups.by_shard.insert(group.shard(), group.clone());
        groups.by_replica.insert(group.replica(), group.clone());
        self.count.store(groups.by_shard.len(), Ordering::Relaxed);
    }

    fn remove(&self, shard: ShardId) -> Option<Group> {
        let mut groups = self.groups.write();
        let group = groups.by_shard.remove(&shard)?;
        groups.by_replica.remove(&group.replica());
        self.count.store(groups.by_shard.len(), Ordering::Relaxed);
        Some(group)
    }
}

/// The registry of a process: opens, finds, closes and destroys replicas.
pub struct Groups {
    config: RaftConfig,
    identity: Identity,
    clock: Arc<dyn Clock>,
    engine: Arc<dyn LogEngine>,
    writer: Arc<LogWriter>,
    tails: Arc<TailBudget>,
    pool: ApplyPool,
    mux: Arc<Mux>,
    senders: Arc<Senders>,
    node_room: Arc<Semaphore>,
    registry: Arc<Registry>,
    inbox: Inbox,
    barrier: Barrier,
    /// The time from which all groups count their heartbeat intervals.
    epoch: Instant,
    /// Shards being opened: two openings of one must not race.
    opening: Mutex<Vec<ShardId>>,
    /// Bytes that the log took beside those of kept entries when it was rewritten last: doing that again gives none of them back.
    overhead: AtomicU64,
    /// What was refused as lost, and not destroyed since.
    lost: Mutex<BTreeMap<ReplicaId, LostReplica>>,
    /// What did not open because another version of this program wrote it.
    unopened: Mutex<BTreeMap<ReplicaId, HaltedReplica>>,
}

impl fmt::Debug for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Groups").field("identity", &self.identity).field("registry", &self.registry).finish_non_exhaustive()
    }
}

impl Groups {
    /// Starts the log writer and the apply threads. Opens no group.
    ///
    /// # Errors
    /// The settings contradict each other or a thread cannot be started.
    pub fn open(
        config: RaftConfig,
        identity: Identity,
        engine: Arc<dyn LogEngine>,
        transport: Arc<dyn Transport>,
        clock: Arc<dyn Clock>,
    ) -> Result<Arc<Self>, GroupError> {
        config.openraft()?;
        let failed = |error: std::io::Error| GroupError::Config(error.to_string());
        let writer =
            LogWriter::start(Arc::clone(&engine), config.writer_queue_bytes, config.fatal.clone(), Arc::clone(&clock)).map_err(failed)?;
        let pool = ApplyPool::start(config.apply_threads).map_err(failed)?;
        let registry = Arc::<Registry>::default();
        Ok(Arc::new(Self {
            tails: TailBudget::new(config.tail_cache_bytes),
            senders: Senders::new(config.snapshot_bytes_per_second),
            node_room: Arc::new(Semaphore::new(config.node_pending_bytes)),
            inbox: Inbox::new(identity.clone(), Arc::clone(&registry), &config),
            barrier: Barrier::new(identity.clone(), Arc::clone(&registry), Arc::clone(&transport)),
            mux: Mux::new(transport),
            epoch: crate::ticks::epoch(),
            opening: Mutex::default(),
            overhead: AtomicU64::new(0),
            lost: Mutex::default(),
            unopened: Mutex::default(),
            config,
            identity,
            clock,
            engine,
            writer,
            pool,
            registry,
        }))
    }

    /// How far the log of this store is synced, for others to remember: see [`LogEngine::synced`].
    #[must_use]
    pub fn log_synced(&self) -> u64 {
        self.engine.synced()
    }

    /// How far the log of this store reaches: see [`LogEngine::reaches`].
    #[must_use]
    pub fn log_reaches(&self) -> u64 {
        self.engine.reaches()
    }

    /// Returns how long the current write to the log has taken, or how long each of the last three took if that is longer.
    #[must_use]
    pub fn sync_delay(&self) -> Duration {
        self.writer.writes().delay()
    }

    /// Returns the time to add to a timeout that includes a commit or an election: four recent syncs, and at most 10 s.
    #[must_use]
    pub fn sync_allowance(&self) -> Duration {
        self.writer.writes().allowance()
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(crate) fn config(&self) -> &RaftConfig {
        &self.config
    }

    pub(crate) fn transport(&self) -> &Arc<dyn Transport> {
        self.mux.transport()
    }

    /// What the transport delivers to.
    #[must_use]
    pub fn inbox(&self) -> Inbox {
        self.inbox.clone()
    }

    /// Read barriers of many queries in one request.
    #[must_use]
    pub fn barrier(&self) -> Barrier {
        self.barrier.clone()
    }

    /// Tells where a store is reached from now on.
    pub fn set_peer(&self, store: StoreId, address: &str) {
        self.mux.transport().set_peer(store, address);
    }

    /// Opens a replica: replays nothing itself, but lets openraft hand the log after [`StateMachine::durable`] to `state_machine`.
    ///
    /// # Errors
    /// Open already; lost ([`GroupError::Lost`], see also [`Groups::lost`]); or the log cannot be read.
    pub fn create(&self, spec: GroupSpec, state_machine: Arc<dyn StateMachine>) -> BoxFuture<'_, Result<Group, GroupError>> {
        Box::pin(async move {
            let shard = spec.shard;
            {
                if let Some(lost) = self.lost.lock().get(&spec.replica) {
                    return Err(GroupError::Lost(*lost));
                }
                let mut opening = self.opening.lock();
                if opening.contains(&spec.shard) || self.registry.shard(spec.shard).is_some() {
                    return Err(GroupError::AlreadyOpen(spec.shard));
                }
                opening.push(spec.shard);
            }
            let state_machine = self.config.tap.around(&spec, state_machine);
            let opened = self.start(spec, state_machine).await;
            match &opened {
                Ok(group) => {
                    self.registry.insert(group);
                    group.inner.tasks.lock().push(tokio::spawn(stand_after_start(group.clone())));
                    self.unopened.lock().remove(&group.replica());
                }
                Err(GroupError::Lost(lost)) => self.note_lost(*lost),
                Err(_) => {}
            }
            self.opening.lock().retain(|other| *other != shard);
            opened
        })
    }

    /// Why this replica must not vote again, if that is so.
    fn loss(&self, spec: &GroupSpec, store: &LogStore, durable: Option<LogPoint>) -> std::io::Result<Option<LossCause>> {
        if self.engine.is_destroyed(spec.replica)? {
            return Ok(Some(LossCause::Destroyed));
        }
        let pristine = store.log.is_pristine();
        if let Some(LogLoss { latest, ledger, .. }) = self.engine.loss()
            && (crate::recover::is_affected_by_loss(&*self.engine, spec.replica)? || (pristine && !spec.is_new))
        {
            return Ok(Some(LossCause::LogBehindLedger { latest: *latest, ledger: *ledger }));
        }
        Ok(match (store.log.purged().map(point_of), durable) {
            (Some(purged), durable) if durable.is_none_or(|durable| durable.index < purged.index) => {
                Some(LossCause::CheckpointBehindLog { purged, durable })
            }
            // A vote is synced before the first entry is taken: a checkpoint without one has lost its log.
            (_, Some(durable)) if pristine => Some(LossCause::LogMissing { durable }),
            _ => None,
        })
    }

    /// Opens a replica's log, reconciles it with the checkpoint, and checks that it can be read.
    async fn open_log(&self, spec: &GroupSpec, state_machine: &Arc<dyn StateMachine>) -> Result<LogStore, GroupError> {
        let failed = |error| unreadable(spec, &error);
        let guarded = Arc::clone(state_machine);
        let guard: PurgeGuard = Arc::new(move || guarded.durable().map(|durable| durable.point.index));
        self.writer.register(spec.replica, &spec.workspace);
        let store = LogStore::open(
            spec.shard,
            spec.replica,
            Arc::clone(&self.engine),
            Arc::clone(&self.writer),
            Arc::clone(&self.tails),
            Some(guard),
            self.config.seal.clone(),
        )
        .map_err(failed)?;
        let durable = state_machine.durable().map(|durable| durable.point);
        if let Some(cause) = self.loss(spec, &store, durable).map_err(failed)? {
            return Err(GroupError::Lost(LostReplica { shard: spec.shard, replica: spec.replica, cause }));
        }
        if let Some(durable) = durable {
            store.follow_checkpoint(durable).map_err(failed)?;
        }
        let verified = store.clone();
        blocking(move || verified.verify()).await.flatten().map_err(failed)?;
        store.forget_leader();
        Ok(store)
    }

    async fn start(&self, spec: GroupSpec, state_machine: Arc<dyn StateMachine>) -> Result<Group, GroupError> {
        let store = self.open_log(&spec, &state_machine).await?;
        let (applied, applied_seen) = watch::channel(None);
        let halted = Arc::<Halted>::default();
        let clock = Arc::clone(&self.clock);
        let (transfers, probes) = (Arc::<Transfers>::default(), Arc::<Probes>::default());
        let (pool, applied) = (self.pool.clone(), Arc::new(applied));
        let machine = Machine::new(Arc::clone(&state_machine), pool, clock, applied, Arc::clone(&halted), Arc::clone(&transfers));
        let machine = machine.map_err(|error| unreadable(&spec, &error))?;
        let (config, slices) = (self.config.for_group(spec.shard), Arc::clone(&machine.slices));
        let announcer = Announcer::new(spec.shard, config.heartbeat, store.log.watch_appends());
        let network = PeerFactory {
            announcer: Arc::clone(&announcer),
            mux: Arc::clone(&self.mux),
            identity: self.identity.clone(),
            replica: spec.replica,
            transfers: Arc::clone(&transfers),
            senders: Arc::clone(&self.senders),
            probes: Arc::clone(&probes),
            elections: Arc::clone(&store.elections),
            open_groups: Arc::clone(&self.registry.count),
        };
        let raft = Raft::new(spec.replica.0, Arc::new(config.openraft()?), network, store.clone(), machine).await;
        // openraft applies here what was known as committed.
        let raft = raft.map_err(|error| match halted.get() {
            Some((halt, reason)) => not_opened(&spec, Some(*halt), reason.clone()),
            None => not_opened(&spec, None, error.to_string()),
        })?;
        let (status, status_seen) = watch::channel(GroupStatus::default());
        status.send_replace(crate::group::current_status(spec.shard, &raft));
        let group = Group {
            inner: Arc::new(Inner {
                shard: spec.shard,
                replica: spec.replica,
                raft,
                store,
                state_machine,
                transfers,
                announcer,
                arrival: Arrival::default(),
                probes,
                slices,
                commit_wait: CommitWait::default(),
                leader_wait: Mutex::default(),
                room: Arc::new(Semaphore::new(self.config.group_pending_bytes)),
                node_room: Arc::clone(&self.node_room),
                inherited_bytes: AtomicUsize::new(0),
                applied: applied_seen,
                halted,
                status: status_seen,
                heard_leader: AtomicBool::new(false),
                sleep: Sleep::default(),
                epoch: self.epoch,
                tasks: Mutex::default(),
                lease: Mutex::default(),
                config,
            }),
        };
        let watcher = Watcher { group: group.clone(), status };
        group.inner.tasks.lock().push(tokio::spawn(watcher.run()));
        Ok(group)
    }

    /// The open group of a shard.
    #[must_use]
    pub fn group(&self, shard: ShardId) -> Option<Group> {
        self.registry.shard(shard)
    }

    /// All open groups, by shard.
    #[must_use]
    pub fn list(&self) -> Vec<Group> {
        self.registry.groups.read().by_shard.values().cloned().collect()
    }

    /// Closes a group; its log stays.
    ///
    /// # Errors
    /// It is not open.
    pub fn close(&self, shard: ShardId) -> BoxFuture<'_, Result<(), GroupError>> {
        Box::pin(async move {
            let group = self.registry.remove(shard).ok_or(GroupError::NotOpen(shard))?;
            group.shutdown().await;
            Ok(())
        })
    }

    /// Removes a replica's log, durably, and never opens the replica again: to [`Groups::create`] it is lost. Closes its group first if it is
    /// open. The state machine's own data is the caller's.
    ///
    /// # Errors
    /// The log cannot be written.
    pub fn destroy(&self, replica: ReplicaId) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(async move {
            if let Some(group) = self.registry.replica(replica) {
                self.registry.remove(group.shard());
                group.shutdown().await;
            }
            self.writer.destroy(replica).await?;
            self.forget_absent(replica);
            Ok(())
        })
    }

    /// Closes all groups, then the log writer, and flushes the log so that its write-ahead files can go.
    ///
    /// # Errors
    /// The flush failed; nothing acknowledged is lost by that.
    pub fn shutdown(&self) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(async move {
            let groups: Vec<_> = self.list();
            futures::future::join_all(groups.iter().map(|group| async move {
                self.registry.remove(group.shard());
                group.shutdown().await;
            }))
            .await;
            self.writer.finish().await?;
            let engine = Arc::clone(&self.engine);
            blocking(move || engine.flush()).await?
        })
    }
}

fn unreadable(spec: &GroupSpec, error: &std::io::Error) -> GroupError {
    if is_missing_key(error) {
        return GroupError::MissingKey { shard: spec.shard, reason: error.to_string() };
    }
    not_opened(spec, halt_of(error), error.to_string())
}

fn not_opened(spec: &GroupSpec, halt: Option<Halt>, reason: String) -> GroupError {
    let GroupSpec { shard, replica, .. } = *spec;
    match halt {
        Some(halt) => HaltedReplica { shard, replica, halt, reason }.into(),
        None => GroupError::Storage { shard, reason },
    }
}
