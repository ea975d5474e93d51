//! The watcher: takes every event, keeps the world, asks every invariant.

use crate::invariants::{self, Invariant};
use crate::trace::Trace;
use crate::world::{Change, World};
use cluster::view::MetaView;
use model::{LogPoint, ReplicaId, ShardId, StoreId};
use parking_lot::Mutex;
use raft::{AppliedEntry, GroupStatus, LogOp};
use std::collections::BTreeMap;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

/// What happened.
#[derive(Debug)]
pub enum Event<'e> {
    /// A replica changed its log; not yet synced. The world does not have it yet.
    Writing {
        /// Whose log.
        replica: ReplicaId,
        /// How.
        change: &'e Change,
    },
    /// A store synced all that it wrote.
    Synced(StoreId),
    /// A store's power was cut.
    Crashed(StoreId),
    /// A replica was opened.
    Opened {
        /// Which.
        replica: ReplicaId,
        /// What its state begins with.
        durable: Option<LogPoint>,
    },
    /// A replica applied an entry.
    Applied {
        /// Which.
        replica: ReplicaId,
        /// The entry.
        point: LogPoint,
        /// Hash of its payload; 0 for one without.
        hash: u64,
    },
    /// A replica synced a checkpoint. The world does not have it yet.
    Checkpointed {
        /// Which.
        replica: ReplicaId,
        /// The last entry it covers.
        point: LogPoint,
    },
    /// A replica took another's checkpoint in. The world does not have it yet.
    Installed {
        /// Which.
        replica: ReplicaId,
        /// The last entry it covers.
        point: LogPoint,
    },
    /// A replica was looked at.
    Status {
        /// Which start of it that is.
        boot: u64,
        /// What it knows.
        status: &'e GroupStatus,
    },
}

impl Event<'_> {
    /// That `replica` applies `entry`.
    #[must_use]
    pub fn applied(replica: ReplicaId, entry: &AppliedEntry) -> Self {
        let hash = if entry.payload.is_empty() { 0 } else { xxh3_64(&entry.payload) | 1 };
        Self::Applied { replica, point: entry.point, hash }
    }
}

/// What all parts of a simulation report to.
#[derive(Debug)]
pub struct Watcher {
    /// All logs.
    pub world: World,
    /// What happened, for replays and for telling two runs apart.
    pub trace: Trace,
    /// The first rule that was broken.
    pub violation: Option<String>,
    /// Entries that were seen applied, by all replicas. Without any, most rules hold whatever happens.
    pub applied_count: u64,
    /// Each whole node's view of the meta group.
    pub meta_views: BTreeMap<StoreId, MetaView>,
    invariants: Vec<Box<dyn Invariant>>,
}

/// The one watcher of a simulation; cheap to clone.
#[derive(Clone, Debug)]
pub struct Watch(Arc<Mutex<Watcher>>);

impl Watch {
    /// Begins to watch; `keep` keeps the trace's lines.
    #[must_use]
    pub fn new(keep: bool) -> Self {
        let (world, trace) = (World::default(), Trace::new(keep));
        let watcher =
            Watcher { world, trace, violation: None, applied_count: 0, meta_views: BTreeMap::new(), invariants: invariants::all() };
        Self(Arc::new(Mutex::new(watcher)))
    }

    /// One without invariants, for a disk whose history has forked from that of the cluster.
    #[must_use]
    pub fn unchecked() -> Self {
        let watch = Self::new(false);
        watch.with(|watcher| watcher.invariants.clear());
        watch
    }

    /// Looks at it, or changes it.
    pub fn with<T>(&self, look: impl FnOnce(&mut Watcher) -> T) -> T {
        look(&mut self.0.lock())
    }

    /// Takes note of an event.
    pub fn see(&self, event: &Event<'_>) {
        self.with(|watcher| watcher.see(event));
    }

    /// Takes note that a rule was broken, unless one was before.
    pub fn fail(&self, violation: String) {
        self.with(|watcher| watcher.fail(violation));
    }
}

impl Watcher {
    fn fail(&mut self, violation: String) {
        self.trace.line(|| format!("VIOLATION {violation}"));
        self.violation.get_or_insert(violation);
    }

    /// Takes note of an event.
    pub fn see(&mut self, event: &Event<'_>) {
        let mut broken = Vec::new();
        for invariant in &mut self.invariants {
            if let Err(reason) = invariant.see(event, &self.world) {
                broken.push(format!("{}: {reason}", invariant.name()));
            }
        }
        match event {
            Event::Checkpointed { replica, point } | Event::Installed { replica, point } => {
                if let Some(seen) = self.world.replica_mut(*replica) {
                    seen.checkpoint = Some(*point);
                }
                self.trace.line(|| format!("{event:?}"));
            }
            Event::Opened { .. } | Event::Crashed(_) => self.trace.line(|| format!("{event:?}")),
            Event::Applied { .. } => self.applied_count += 1,
            Event::Writing { .. } | Event::Synced(_) | Event::Status { .. } => {}
        }
        for violation in broken {
            self.fail(violation);
        }
    }

    /// Records `shard` as removed if the meta state at `store` has allocated its id and no longer lists it.
    fn note_if_removed(&mut self, store: StoreId, shard: ShardId) {
        let meta = self.meta_views.get(&store).map(MetaView::get);
        if meta.is_some_and(|meta| shard.0 < meta.next_shard && meta.record(shard).is_none()) {
            self.world.removed_shards.insert(shard);
        }
    }

    /// A store writes a batch.
    pub fn write(&mut self, store: StoreId, ops: &[LogOp]) {
        let changes = match self.world.decode(ops) {
            Ok(changes) => changes,
            Err(error) => return self.fail(format!("store {store} wrote what does not decode: {error}")),
        };
        self.trace.hash(|| format!("{store} {changes:?}"));
        for (replica, change) in &changes {
            if matches!(change, Change::Destroy) {
                self.note_if_removed(store, self.world.group_of(*replica));
            }
            self.see(&Event::Writing { replica: *replica, change });
            self.world.changed(store, *replica, change);
        }
        self.world.written(store, changes);
    }
}
