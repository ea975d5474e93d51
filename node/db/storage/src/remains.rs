//! What is usable of replicas that do not run, and how a recovery continues a group from one that is lost (`invariants.md` C12).

use crate::StorageHandle;
use crate::keys::fetch;
use crate::meta_machine::MetaMachine;
use crate::reconcile::{self, ReconcileError};
use crate::shard::machine::ShardMachine;
use base::task;
use bytes::Bytes;
use cluster::health::Unavailability;
use futures::future::BoxFuture;
use meta::recovery::Restart;
use model::seal::Seal;
use model::{ReplicaId, ShardId, StoreId, Timestamp};
use parking_lot::Mutex;
use raft::recover::{self, StoppedLog, StoppedReplica};
use raft::{LogEngine, StateMachine};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tsdb::config::ShardConfig;
use tsdb::db::{Db, ShardIdentity};
use tsdb::shard::Shard;

/// How long a survey waits for inspections. They continue in the background.
const INSPECTION_WAIT: Duration = Duration::from_secs(3);

/// A replica that does not run and can continue its group.
#[derive(Clone, Debug)]
pub struct Usable {
    /// The replica and its checkpoint.
    pub stopped: StoppedReplica,
    /// Its log.
    pub log: StoppedLog,
    /// The time of its last entry. `None` for the meta group and control groups.
    pub time_ms: Option<Timestamp>,
}

/// The result of inspecting a replica: what is usable of it, or why that is not known yet.
pub type Inspected = Result<Option<Usable>, Unavailability>;

/// The results for this node's broken replicas. Such a replica does not change, so it is read once.
#[derive(Debug)]
pub(crate) struct Inspections {
    results: Mutex<BTreeMap<ReplicaId, Inspected>>,
    /// Taken by the one task that inspects.
    running: Arc<Semaphore>,
    revived: Notify,
}

impl Default for Inspections {
    fn default() -> Self {
        Self { results: Mutex::default(), running: Arc::new(Semaphore::new(1)), revived: Notify::new() }
    }
}

impl Inspections {
    /// Waits until a replica that was lost can be opened.
    pub(crate) async fn revived(&self) {
        self.revived.notified().await;
    }

    fn is_read(&self, replica: ReplicaId) -> bool {
        self.results.lock().get(&replica).is_some_and(Result::is_ok)
    }
}

/// Reads a replica that does not run. A shard is loaded and its log applied in memory, which shows that it can run. Changes nothing.
/// Returns `None` if the replica is empty or damaged. Blocks.
///
/// # Errors
/// It cannot be read for another reason than damage, such as a missing key.
pub fn inspect(engine: &dyn LogEngine, db: &Db, seal: &Seal, store: StoreId, of: &ShardIdentity) -> Result<Option<Usable>, ReconcileError> {
    let read = || -> Result<Option<Usable>, ReconcileError> {
        let stored = db.open_shard(of.shard, of.replica)?;
        let stopped = StoppedReplica { shard: of.shard, replica: of.replica, store, checkpoint: stored.point() };
        if engine.is_destroyed(of.replica)? {
            return Ok(None);
        }
        let Some(log) = recover::inspect(engine, seal, &stopped)? else { return Ok(None) };
        if of.workspace.as_str() == crate::keys::NO_WORKSPACE {
            return Ok(Some(Usable { stopped, log, time_ms: None }));
        }
        let shard = Shard::open(stored, ShardConfig::default())?;
        ShardMachine::new(Arc::clone(&shard)).apply(recover::proposals(engine, seal, &stopped)?)?;
        Ok(Some(Usable { stopped, log, time_ms: Some(shard.time_ms()) }))
    };
    match read() {
        Err(error) if error.is_damage() => Ok(None),
        result => result,
    }
}

/// Returns the results for those of the `broken` replicas that this node stores. One that is still being read has [`Unavailability::Opening`].
pub fn survey<'a>(node: &'a Arc<StorageHandle>, broken: &'a BTreeSet<u64>) -> BoxFuture<'a, BTreeMap<ReplicaId, Inspected>> {
    Box::pin(async move {
        let (inspections, mut stored) = (node.inspections(), node.db().shards());
        // A start opens the replica of the meta group that has the highest ID.
        let newest_meta = stored.iter().filter(|one| one.shard == ShardId::META).map(|one| one.replica).max();
        stored.retain(|one| broken.contains(&one.replica.0) && (one.shard != ShardId::META || Some(one.replica) == newest_meta));
        inspections.results.lock().retain(|replica, _| broken.contains(&replica.0));
        if let Ok(permit) = Arc::clone(&inspections.running).try_acquire_owned() {
            let (of, unread) = (Arc::clone(node), stored.iter().filter(|one| !inspections.is_read(one.replica)).cloned().collect());
            node.cluster().tasks().spawn("inspection of lost replicas", async move {
                inspect_all(&of, unread).await;
                drop(permit);
            });
        }
        drop(tokio::time::timeout(INSPECTION_WAIT, inspections.running.acquire()).await);
        let results = inspections.results.lock();
        stored.iter().map(|one| (one.replica, results.get(&one.replica).cloned().unwrap_or(Err(Unavailability::Opening)))).collect()
    })
}

async fn inspect_all(node: &Arc<StorageHandle>, replicas: Vec<ShardIdentity>) {
    for identity in replicas {
        // Nothing else asks for the key of a replica that is marked as lost.
        let has_key =
            node.cluster().meta().workspace(identity.workspace.as_str()).is_none_or(|workspace| fetch::take(node, &workspace.record));
        let (of, replica) = (Arc::clone(node), identity.replica);
        let work = move || inspect(of.cluster().groups().stored_log(), of.db(), &of.keys().seal, of.cluster().store_id(), &identity);
        let result = task::blocking(work).await.unwrap_or_else(|aborted| Err(aborted.into())).map_err(|error| {
            tracing::warn!(%replica, %error, "cannot read a lost replica");
            if has_key { error.cause() } else { Unavailability::MissingKey }
        });
        node.inspections().results.lock().insert(replica, result);
    }
}

/// Makes the replica of `restart` the only member of its group and has it opened, if a [`survey`] has found it broken and usable. Returns
/// whether it has. `proposal` follows the new membership in the log. Durable when this returns.
///
/// # Errors
/// The log cannot be written, or the replica of the meta group does not open.
pub fn revive(node: &Arc<StorageHandle>, restart: Restart, proposal: Option<Bytes>) -> BoxFuture<'_, Result<bool, ReconcileError>> {
    Box::pin(async move {
        let (inspections, replica) = (node.inspections(), ReplicaId(restart.replica));
        let found = inspections.results.lock().get(&replica).cloned();
        // A replica that has reached the term has stood alone before, and was lost again since.
        let Some(Usable { stopped, .. }) = found.and_then(|found| found.ok()?).filter(|usable| usable.log.term < restart.term) else {
            return Ok(false);
        };
        let shard = stopped.shard;
        if node.cluster().groups().group(shard).is_some_and(|group| group.replica() == replica && group.halted().is_some()) {
            reconcile::close(node, shard, replica).await?;
        }
        node.cluster().groups().revive(stopped, restart.term, proposal).await?;
        inspections.results.lock().remove(&replica);
        // Its last failure would make the next survey report it as lost again.
        cluster::monitor::note_open_failure(node.cluster(), replica, Unavailability::Opening, false);
        inspections.revived.notify_one();
        if shard == ShardId::META {
            reconcile::open_meta(node, replica).await?;
        }
        Ok(true)
    })
}

/// Shows the state that a lost replica of the meta group knows to be committed. If all its replicas are lost, a recovery has no other
/// list of the nodes and shards. Blocks.
///
/// # Errors
/// The replica cannot be read.
pub fn show_committed_meta(node: &StorageHandle, replica: ReplicaId) -> Result<(), ReconcileError> {
    let (stored, engine, seal) = (node.db().open_shard(ShardId::META, replica)?, node.cluster().groups().stored_log(), &node.keys().seal);
    let stopped = StoppedReplica { shard: ShardId::META, replica, store: node.cluster().store_id(), checkpoint: stored.point() };
    let committed = recover::inspect(engine, seal, &stopped)?.and_then(|log| log.committed);
    let mut entries = recover::proposals(engine, seal, &stopped)?;
    entries.retain(|entry| Some(entry.point.index) <= committed);
    MetaMachine::open(stored, node.cluster().meta().clone())?.apply(entries)?;
    Ok(())
}
