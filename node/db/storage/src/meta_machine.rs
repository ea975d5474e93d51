//! The meta group's state machine: commands in, state out, checkpoints into the same store that shards use.

mod contents;
mod envelope;

use crate::document;
use crate::shard::machine::{export, stage};
use bytes::Bytes;
use cluster::contents::ContentStore;
use cluster::view::MetaView;
use contents::StoredContents;
use meta::LEVEL;
use meta::audit::AuditLog;
use meta::command::{AuditCommand, Checkpoint, DecodeError, MetaCommand, MetaResponse};
use meta::state::{MetaState, Version};
use meta::usage::{UsageCommand, UsageLog};
use model::LogPoint;
use parking_lot::Mutex;
use raft::{AppliedEntry, Durable, Halt, SnapshotSink, SnapshotSource, StateMachine, StateMachineError};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tsdb::store::ShardStore;

/// The checkpoint bytes that each log entry pays for besides its own. It bounds both the writes per entry and the length of the log.
const ENTRY_COST_BYTES: usize = 16 << 10;

/// The meta group's replica on this node.
#[derive(Debug)]
pub struct MetaMachine(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    contents: Arc<StoredContents>,
    store: Mutex<ShardStore>,
    applied: Mutex<Applied>,
    view: MetaView,
    /// The memory of the audit log, for those who must not wait for apply.
    audit_bytes: AtomicU64,
}

#[derive(Clone, Debug, Default)]
struct Applied {
    state: MetaState,
    audit: AuditLog,
    usage: UsageLog,
    point: Option<LogPoint>,
    membership: Bytes,
    /// Entries since the checkpoint.
    pending: u64,
    /// The cost of these entries, in bytes of a checkpoint.
    pending_bytes: usize,
    /// The size of the checkpoint's document.
    document_bytes: usize,
    /// Whether the checkpoint or the log holds a deleted workspace.
    has_deleted: bool,
}

impl Applied {
    fn apply(&mut self, command: MetaCommand) -> MetaResponse {
        match command {
            MetaCommand::Audit { command: AuditCommand::Append { batch } } => {
                self.audit.append(batch);
                MetaResponse::Done
            }
            MetaCommand::Audit { command: AuditCommand::Put { put } } => {
                MetaResponse::AuditStored { dropped_changes: self.audit.put(put, &self.state) }
            }
            MetaCommand::Audit { command: AuditCommand::Read { filter } } => {
                MetaResponse::AuditRecords { entries: self.audit.read(&filter) }
            }
            MetaCommand::Usage { command: UsageCommand::Add { batch } } => {
                self.usage.add(batch, |workspace| self.state.workspaces.contains_key(workspace));
                MetaResponse::Done
            }
            MetaCommand::Usage { command: UsageCommand::Read } => MetaResponse::Usage { taken: self.usage.taken().clone() },
            MetaCommand::HideWorkspace { ref id, .. } => {
                let id = id.clone();
                let response = self.state.apply(command);
                // The sums stay with the workspace, like those of its retired shards.
                if !self.state.workspaces.contains_key(&id)
                    && let Some(taken) = self.usage.forget(&id)
                    && let Some(hidden) = self.state.hidden.get_mut(&self.state.revision)
                {
                    hidden.record.retired.add(&taken);
                }
                response
            }
            command => {
                if let MetaCommand::DeleteWorkspace { id, .. } = &command {
                    self.usage.forget(id);
                }
                self.has_deleted |= matches!(command, MetaCommand::DeleteWorkspace { .. } | MetaCommand::Hidden { .. });
                self.state.apply(command)
            }
        }
    }

    fn capture(&self) -> Checkpoint {
        let Self { state, audit, usage, point: _, membership: _, pending: _, pending_bytes: _, document_bytes: _, has_deleted: _ } = self;
        Checkpoint(state.clone(), audit.clone(), usage.clone())
    }
}

/// What the group is told of a record that was read whole but is not known: another version of this program wrote it.
fn unknown(error: DecodeError) -> StateMachineError {
    StateMachineError::new(error).halting(Some(Halt::UnknownFormat))
}

impl MetaMachine {
    /// Opens the replica on what its last checkpoint holds and shows that state.
    ///
    /// # Errors
    /// The checkpoint cannot be read.
    pub fn open(store: ShardStore, view: MetaView) -> Result<Arc<Self>, StateMachineError> {
        let contents = Arc::new(StoredContents::new(store.clone()));
        let inner = Inner { contents, store: Mutex::new(store.clone()), applied: Mutex::default(), view, audit_bytes: 0.into() };
        inner.take_over(store)?;
        inner.view.contents().attach(&(Arc::clone(&inner.contents) as Arc<dyn ContentStore>));
        Ok(Arc::new(Self(Arc::new(inner))))
    }

    /// The revision of the applied state.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.applied.lock().state.revision
    }

    /// Estimates the memory of the audit log.
    pub(crate) fn audit_bytes(&self) -> u64 {
        self.0.audit_bytes.load(Ordering::Relaxed)
    }

    /// Whether a checkpoint is worth its sync. It needs at least `entries` entries, and a large one waits until they have paid for it.
    #[must_use]
    pub fn wants_checkpoint(&self, entries: u64) -> bool {
        let (copied_bytes, is_urgent) = (self.0.contents.copied_bytes(), self.0.contents.needs_checkpoint());
        let applied = self.0.applied.lock();
        // The audit log compresses well, but each record must be encoded.
        let is_paid = applied.pending_bytes as u64 >= (applied.document_bytes + copied_bytes) as u64 + applied.audit.change_bytes();
        is_urgent || (applied.pending >= entries && (is_paid || applied.has_deleted))
    }

    /// Writes the applied state; durable when this returns. Blocks.
    ///
    /// # Errors
    /// The store refused.
    pub fn checkpoint(&self) -> Result<Option<LogPoint>, StateMachineError> {
        let _writing = self.0.contents.lock_checkpoint();
        let store = self.0.store.lock().clone();
        // The state is captured only after the store has admitted the checkpoint, for the reason that `document::write` gives.
        let mut writer = store.begin_checkpoint().map_err(StateMachineError::new)?;
        let mut applied = self.0.applied.lock();
        let Some(point) = applied.point else { return Ok(None) };
        let (membership, checkpoint, capture) = (applied.membership.clone(), applied.capture(), self.0.contents.capture());
        (applied.pending, applied.pending_bytes, applied.has_deleted) = (0, 0, false);
        drop(applied);
        let document = envelope::encode(store.seal(), &checkpoint).map_err(StateMachineError::new)?;
        drop(checkpoint);
        self.0.applied.lock().document_bytes = document.len();
        let index = capture.write(&mut writer, &document, self.0.view.contents()).map_err(StateMachineError::new)?;
        writer.commit(point, &membership).map_err(StateMachineError::new)?;
        self.0.contents.saved(capture, index);
        Ok(Some(point))
    }
}

impl Inner {
    /// Reads what `store` holds and shows it.
    fn take_over(&self, store: ShardStore) -> Result<(), StateMachineError> {
        let _writing = self.contents.lock_checkpoint();
        let mut applied = Applied::default();
        let (bytes, index) = contents::read_checkpoint(&store.view())?;
        if let Some(Durable { point, membership }) = document::durable(&store) {
            // The checkpoint is intact, so the replica halts instead of being replaced.
            applied.document_bytes = bytes.len();
            let mut plain =
                envelope::open(store.seal(), bytes).map_err(|error| StateMachineError::new(error).halting(Some(Halt::UnknownFormat)))?;
            let Checkpoint(state, audit, usage) = Checkpoint::read(&mut plain).map_err(unknown)?;
            if state.level > LEVEL {
                return Err(unknown(DecodeError::Level { cluster: state.level }));
            }
            (applied.state, applied.audit, applied.usage) = (state, audit, usage);
            applied.point = Some(point);
            applied.membership = membership;
        }
        self.contents.reset(store.clone(), index, applied.state.content_ids());
        self.view.publish(Arc::new(applied.state.clone()));
        self.audit_bytes.store(applied.audit.memory_bytes(), Ordering::Relaxed);
        *self.applied.lock() = applied;
        *self.store.lock() = store;
        Ok(())
    }

    /// Stores the new contents of a state that has changed since `before`, and shows it. Every version is shown, so that all replicas
    /// have the same deltas.
    fn show(&self, state: &mut MetaState, before: Version) {
        if state.revision != before.revision {
            let added = state.detach_contents();
            self.contents.update(added, state.content_ids());
        }
        if state.version() != before {
            self.view.publish(Arc::new(state.clone()));
        }
    }
}

impl StateMachine for MetaMachine {
    fn durable(&self) -> Option<Durable> {
        document::durable(&self.0.store.lock())
    }

    fn apply(&self, batch: Vec<AppliedEntry>) -> Result<Vec<Bytes>, StateMachineError> {
        let mut applied = self.0.applied.lock();
        let mut responses = Vec::with_capacity(batch.len());
        for entry in batch {
            let before = applied.state.version();
            let response = if let Some(membership) = entry.membership {
                applied.membership = membership;
                MetaResponse::None
            } else if entry.payload.is_empty() {
                MetaResponse::None
            } else {
                let command = MetaCommand::decode(&entry.payload).map_err(unknown)?;
                applied.apply(command)
            };
            applied.point = Some(entry.point);
            applied.pending += 1;
            applied.pending_bytes += entry.payload.len() + ENTRY_COST_BYTES;
            self.0.show(&mut applied.state, before);
            responses.push(response.encode());
        }
        self.0.audit_bytes.store(applied.audit.memory_bytes(), Ordering::Relaxed);
        Ok(responses)
    }

    fn snapshot(&self) -> Result<Option<Box<dyn SnapshotSource>>, StateMachineError> {
        Ok(export(&self.0.store.lock()))
    }

    fn stage(&self, meta: Durable) -> Result<Box<dyn SnapshotSink>, StateMachineError> {
        let inner = Arc::clone(&self.0);
        let store = inner.store.lock().clone();
        Ok(stage(store, meta, move |store| inner.take_over(store)))
    }
}

#[cfg(test)]
mod content_tests;

#[cfg(test)]
mod tests {
    use super::*;
    use meta::command::{decode, encode};
    use meta::testing;
    use meta::usage::{Batch, Taken};
    use model::seal::Seal;
    use model::{ReplicaId, ShardId, WorkspaceId};
    use std::collections::BTreeMap;
    use tsdb::db::{Db, DbOptions, ShardIdentity};
    use tsdb::store::faults::FaultPlan;

    const POINT: LogPoint = LogPoint { term: 1, leader: ReplicaId(1), index: 7 };

    pub(super) fn store(dir: &std::path::Path) -> ShardStore {
        let options = DbOptions { path: dir.to_path_buf(), memory_bytes: 8 << 20, seal: Seal::identity(), faults: FaultPlan::default() };
        let identity = ShardIdentity { shard: ShardId::META, replica: ReplicaId(1), workspace: WorkspaceId::new("") };
        Db::open(options).unwrap().create_shard(identity).unwrap()
    }

    fn open_on(store: &ShardStore, checkpoint: &[u8]) -> Result<Arc<MetaMachine>, StateMachineError> {
        let mut writer = store.begin_checkpoint().unwrap();
        writer.page(checkpoint).unwrap();
        writer.commit(POINT, b"").unwrap();
        MetaMachine::open(store.clone(), MetaView::default())
    }

    #[test]
    fn a_state_of_another_version_is_no_damage_and_names_both() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let mut state = MetaState { level: LEVEL, ..MetaState::default() };
        let bytes = |state: &MetaState| encode(&(state, &AuditLog::default())).to_vec();
        let mut of_version_9 = bytes(&state);
        of_version_9[0] = 9;
        assert!(open_on(&store, &bytes(&state)).is_ok());
        state.level = LEVEL + 1;
        let with_more = b"\x02[{\"revision\":1,\"from_the_future\":1},{}]";
        for (checkpoint, told) in [
            (bytes(&state), format!("the cluster's feature level is {}, this binary's is {LEVEL}", LEVEL + 1)),
            (of_version_9, "the format of a record of the meta group is 9, which this binary does not know".to_owned()),
            (with_more.to_vec(), format!("feature level is {LEVEL}: unknown field `from_the_future`")),
        ] {
            let error = open_on(&store, &checkpoint).unwrap_err();
            assert_eq!(error.halt(), Some(Halt::UnknownFormat), "{error}");
            assert!(error.to_string().contains(&told), "{error}");
        }
    }

    #[test]
    fn a_command_of_another_version_stops_only_the_replica() {
        let dir = tempfile::tempdir().unwrap();
        let machine = MetaMachine::open(store(dir.path()), MetaView::default()).unwrap();
        for payload in [&b"\x02{\"kind\":\"from_the_future\"}"[..], b"\x03{}"] {
            let entry = AppliedEntry { point: POINT, membership: None, payload: Bytes::from_static(payload) };
            assert_eq!(machine.apply(vec![entry]).unwrap_err().halt(), Some(Halt::UnknownFormat));
        }
        assert_eq!(machine.checkpoint().unwrap(), None, "nothing of it is kept");
    }

    #[test]
    fn c2_what_a_checkpoint_holds_is_read_once_no_other_is_being_written() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let machine = MetaMachine::open(store.clone(), MetaView::default()).unwrap();
        let entry = |index| AppliedEntry { point: LogPoint { index, ..POINT }, membership: None, payload: Bytes::new() };
        machine.apply(vec![entry(7)]).unwrap();
        let other = store.begin_checkpoint().unwrap();
        assert!(machine.checkpoint().is_err());
        assert!(machine.wants_checkpoint(1), "nothing was taken of the state");
        machine.apply(vec![entry(8)]).unwrap();
        drop(other);
        assert_eq!(machine.checkpoint().unwrap().map(|point| point.index), Some(8));
        assert_eq!((store.point().map(|point| point.index), machine.wants_checkpoint(1)), (Some(8), false));
    }

    fn plain(applied: &Applied) -> Vec<u8> {
        let mut bytes = Vec::new();
        applied.capture().write(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn older_binaries_read_a_checkpoint_until_there_is_usage_to_keep() {
        let mut applied = Applied { state: testing::founded(&[""]), ..Applied::default() };
        testing::workspace(&mut applied.state, "w", 1);
        let (state, _): (MetaState, AuditLog) = decode(&plain(&applied)).unwrap();
        assert_eq!(state, applied.state);
        let Checkpoint(state, _, usage) = decode(&plain(&applied)).unwrap();
        assert_eq!((&state, usage), (&applied.state, UsageLog::default()));
        let taken = BTreeMap::from([("w".to_owned(), Taken { queried: 5, ..Taken::default() })]);
        let batch = Batch { store: 1, start: 1, number: 1, taken: taken.clone() };
        applied.apply(MetaCommand::Usage { command: UsageCommand::Add { batch } });
        let Checkpoint(_, _, usage) = decode(&plain(&applied)).unwrap();
        assert_eq!(usage.taken(), &taken);
        applied.apply(MetaCommand::DeleteWorkspace { id: "w".into(), token: None });
        assert_eq!(applied.apply(MetaCommand::Usage { command: UsageCommand::Read }), MetaResponse::Usage { taken: BTreeMap::new() });
    }
}
