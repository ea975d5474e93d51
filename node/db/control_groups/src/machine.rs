//! Binds the state of a control group to its log and its checkpoints.

use crate::checkpoints::replicas;
use bytes::Bytes;
use cluster::ClusterHandle;
use db_client::state::{DecodeError, Entry, GroupState, State, decode, decode_from, encode_into};
use model::{LogPoint, ReplicaId, ShardId};
use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard};
use raft::{AppliedEntry, Durable, Halt, SnapshotSink, SnapshotSource, StateMachine, StateMachineError};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use storage::document::Document;
use storage::shard::machine::{export, stage};
use storage::{ControlMachines, document};
use tokio::sync::watch;
use tsdb::store::ShardStore;
use xxhash_rust::xxh3::Xxh3;

/// The least amount of log that is worth a checkpoint.
const LOG_BYTES_MIN: usize = 1 << 20;
/// What an entry counts for in addition to its payload.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The open state machines of this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Machines<S>(Arc<Mutex<BTreeMap<ReplicaId, Weak<Machine<S>>>>>);

impl<S: State> Machines<S> {
    pub(super) fn machine_opener(&self) -> ControlMachines {
        let machines = self.clone();
        ControlMachines(Box::new(move |replica, store| {
            let machine = Machine::<S>::open(store)?;
            let mut open = machines.0.lock();
            open.retain(|_, machine| machine.strong_count() > 0);
            open.insert(replica, Arc::downgrade(&machine));
            Ok(machine as Arc<dyn StateMachine>)
        }))
    }

    /// Reads what `replica` has applied under a workspace's state key, which may be outdated. Returns `None` if the replica is not open.
    pub fn read_stale<T>(&self, replica: ReplicaId, workspace: &str, read: impl FnOnce(&S) -> T) -> Option<T> {
        let machine = self.get(replica)?;
        let applied = machine.applied.read();
        Some(read(applied.state.workspaces.get(workspace).unwrap_or(&S::default())))
    }

    /// Passes the applied state of each workspace in each replica on this node to `visit`, which must be brief.
    pub fn visit(&self, node: &ClusterHandle, visit: &mut dyn FnMut(ShardId, &S)) {
        for (group, machine) in replicas(node, self) {
            machine.state().workspaces.values().for_each(|state| visit(group.shard(), state));
        }
    }

    pub(super) fn get(&self, replica: ReplicaId) -> Option<Arc<Machine<S>>> {
        self.0.lock().get(&replica)?.upgrade()
    }
}

/// One replica of a control group.
#[derive(Debug)]
pub(super) struct Machine<S> {
    this: Weak<Self>,
    /// Held while a checkpoint is written.
    writing: Mutex<()>,
    store: Mutex<ShardStore>,
    applied: RwLock<Applied<S>>,
    /// Signals applied entries, by workspace.
    changes: Mutex<BTreeMap<String, watch::Sender<()>>>,
}

#[derive(Debug, Default)]
struct Applied<S> {
    state: GroupState<S>,
    point: Option<LogPoint>,
    membership: Bytes,
    /// The size of the log since the last checkpoint.
    log_bytes: usize,
    /// The size of the last checkpoint.
    checkpoint_bytes: usize,
    /// Whether the log or the last checkpoint still holds a deleted workspace.
    has_removal: bool,
}

struct Hasher(Xxh3);

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn unknown_format(error: DecodeError) -> StateMachineError {
    StateMachineError::new(error).halting(Some(Halt::UnknownFormat))
}

impl<S: State> Machine<S> {
    fn open(store: ShardStore) -> Result<Arc<Self>, StateMachineError> {
        let machine = Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            writing: Mutex::default(),
            store: Mutex::new(store.clone()),
            applied: RwLock::default(),
            changes: Mutex::default(),
        });
        machine.load(store)?;
        Ok(machine)
    }

    /// Replaces the state with the checkpoint in `store`.
    fn load(&self, store: ShardStore) -> Result<(), StateMachineError> {
        let mut applied = Applied::<S>::default();
        if let Some(stored) = document::read(&store, |reader| decode_from::<GroupState<S>>(reader).map_err(unknown_format))? {
            let Document { durable: Durable { point, membership }, content: state, bytes: checkpoint_bytes } = stored;
            applied = Applied { state, point: Some(point), membership, checkpoint_bytes, ..applied };
        }
        *self.applied.write() = applied;
        *self.store.lock() = store;
        Ok(())
    }

    /// The applied state. Entries wait until the guard is dropped.
    pub(super) fn state(&self) -> MappedRwLockReadGuard<'_, GroupState<S>> {
        RwLockReadGuard::map(self.applied.read(), |applied| &applied.state)
    }

    /// Returns a receiver that is notified whenever an entry of `workspace` has been applied.
    pub(super) fn watch(&self, workspace: &str) -> watch::Receiver<()> {
        self.changes.lock().entry(workspace.to_owned()).or_default().subscribe()
    }

    /// Whether the log has outgrown the last checkpoint, so that writing checkpoints costs no more than writing the log.
    pub(super) fn wants_checkpoint(&self) -> bool {
        let applied = self.applied.read();
        applied.has_removal || applied.log_bytes >= applied.checkpoint_bytes.max(LOG_BYTES_MIN)
    }

    /// Makes the next call of [`Self::checkpoint`] write, even if nothing has changed.
    pub(super) fn mark_changed(&self) {
        self.applied.write().log_bytes += 1;
    }

    /// Writes the applied state. Blocks, and the checkpoint is durable on return.
    pub(super) fn checkpoint(&self) -> Result<Option<LogPoint>, StateMachineError> {
        let _writing = self.writing.lock();
        let store = self.store.lock().clone();
        let capture = || {
            let mut applied = self.applied.write();
            let point = applied.point.filter(|_| applied.log_bytes > 0)?;
            (applied.log_bytes, applied.has_removal) = (0, false);
            Some((Durable { point, membership: applied.membership.clone() }, applied.state.clone()))
        };
        let written = document::write(&store, capture, |mut state, writer| {
            state.workspaces.values_mut().for_each(S::plant_bugs);
            encode_into(writer, &state).map_err(io::Error::from)
        })?;
        let Some((point, bytes)) = written else { return Ok(None) };
        self.applied.write().checkpoint_bytes = bytes;
        Ok(Some(point))
    }

    /// Returns the applied index and a hash of the state at that index. Blocks.
    pub(super) fn digest(&self) -> Option<(u64, u64)> {
        let (point, state) = {
            let applied = self.applied.read();
            (applied.point, applied.state.clone())
        };
        let mut hasher = Hasher(Xxh3::new());
        encode_into(&mut hasher as &mut dyn io::Write, &state).ok()?;
        Some((point.map_or(0, |point| point.index), hasher.0.digest()))
    }

    fn apply_one(&self, AppliedEntry { point, membership, payload }: AppliedEntry) -> Result<Bytes, StateMachineError> {
        let entry = (membership.is_none() && !payload.is_empty())
            .then(|| decode::<Entry<S::Command>>(&payload))
            .transpose()
            .map_err(unknown_format)?;
        let mut applied = self.applied.write();
        applied.point = Some(point);
        applied.log_bytes += payload.len() + ENTRY_OVERHEAD_BYTES;
        if let Some(membership) = membership {
            applied.membership = membership;
        }
        let Some(entry) = entry else { return Ok(Bytes::new()) };
        let (workspace, is_removal) = (entry.workspace.clone(), S::is_removal(&entry.command));
        let outcome = S::apply(&mut applied.state, entry).map_err(StateMachineError::new)?;
        applied.has_removal |= is_removal;
        drop(applied);
        let mut changes = self.changes.lock();
        if is_removal {
            changes.remove(&workspace);
        } else if let Some(sender) = changes.get(&workspace) {
            sender.send_replace(());
        }
        Ok(outcome)
    }
}

impl<S: State> StateMachine for Machine<S> {
    fn durable(&self) -> Option<Durable> {
        document::durable(&self.store.lock())
    }

    fn apply(&self, batch: Vec<AppliedEntry>) -> Result<Vec<Bytes>, StateMachineError> {
        batch.into_iter().map(|entry| self.apply_one(entry)).collect()
    }

    fn snapshot(&self) -> Result<Option<Box<dyn SnapshotSource>>, StateMachineError> {
        Ok(export(&self.store.lock()))
    }

    fn stage(&self, meta: Durable) -> Result<Box<dyn SnapshotSink>, StateMachineError> {
        let (this, store) = (Weak::clone(&self.this), self.store.lock().clone());
        Ok(stage(store, meta, move |store| this.upgrade().map_or(Ok(()), |machine| machine.load(store))))
    }
}
