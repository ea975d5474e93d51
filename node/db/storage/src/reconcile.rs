//! Carries out placement on this node: opens the replicas that the meta group puts here, closes and destroys those it no longer does.

mod hidden;

use crate::StorageHandle;
use crate::keys::early::EarlyKeys;
use crate::keys::{NO_WORKSPACE, fetch};
use crate::meta_machine::MetaMachine;
use crate::shard::LocalShard;
use crate::shard::machine::ShardMachine;
use crate::shard::runner::{Runner, WriteQueue};
use base::{compute, task};
use cluster::health::Unavailability;
use cluster::meta_client;
use futures::future::{BoxFuture, join_all};
use hidden::Closing;
use meta::state::{ReplicaRecord, ReplicaRole, ShardRecord};
use meta::{MetaCommand, MetaResponse, MetaState};
use model::planted::{self, Bug};
use model::seal::OpenError;
use model::{ReplicaId, ShardId, StoreId, WorkspaceId};
use raft::{GroupError, GroupSpec, Halt, HaltedReplica};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tsdb::config::ShardConfig;
use tsdb::db::{Db, ShardIdentity};
use tsdb::error::StoreError;
use tsdb::shard::Shard;

/// Log of a replica since its last checkpoint at which the next one is due.
const LOG_SINCE_CHECKPOINT_MAX: u64 = 128 << 20;
const RETRY: Duration = Duration::from_secs(2);
/// Replicas that are opened at the same time. Small ones mostly wait for the disk and for other threads.
const OPENINGS_PER_CORE: usize = 4;
/// Part of the memory for heads that a shard may take while its workspace's key is missing.
const KEYLESS_SHARE: u64 = 16;
/// How long the meta group may take to confirm its state.
const CONFIRMATION: Duration = Duration::from_secs(1);
/// How long a replica may take to learn what was committed before it is waited for again.
const RECOVERY: Duration = Duration::from_secs(30);

/// Why a replica could not be opened or closed.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// The shard's storage.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The meta group's state.
    #[error(transparent)]
    Meta(#[from] raft::StateMachineError),
    /// Its Raft group.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The first membership.
    #[error(transparent)]
    Membership(#[from] raft::MembershipError),
    /// The log.
    #[error(transparent)]
    Log(#[from] std::io::Error),
    /// The replica is stored here, and the key of its workspace is unavailable.
    #[error("the key of workspace {workspace} is not available")]
    NoKey {
        /// The workspace.
        workspace: WorkspaceId,
    },
    /// The work was aborted.
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
}

impl ReconcileError {
    /// Whether what is stored of the replica is not what it was.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        self.halt() == Some(Halt::Damage)
    }

    /// Why this replica alone cannot go on, if that is so.
    fn halt(&self) -> Option<Halt> {
        match self {
            Self::Store(error) if error.is_unknown_format() => Some(Halt::UnknownFormat),
            Self::Store(error) => error.is_damage().then_some(Halt::Damage),
            Self::Meta(error) => error.halt(),
            Self::Group(GroupError::Halted(halted)) => Some(halted.halt),
            _ => None,
        }
    }

    /// Whether the key is not here under which the replica was stored.
    #[must_use]
    pub fn lacks_key(&self) -> bool {
        matches!(self, Self::NoKey { .. } | Self::Store(StoreError::Sealed { source: OpenError::NoKey(_), .. }))
    }

    /// Classifies the error for status and for the decision to replace the replica.
    pub(crate) fn cause(&self) -> Unavailability {
        match self {
            Self::Store(StoreError::Sealed { source: OpenError::NoKey(_) | OpenError::NoBoot(_), .. } | StoreError::NotSealed(_))
            | Self::NoKey { .. }
            | Self::Group(GroupError::MissingKey { .. }) => Unavailability::MissingKey,
            Self::Group(GroupError::Lost(_)) => Unavailability::Lost,
            _ => self.halt().map_or(Unavailability::Failed, Unavailability::from),
        }
    }
}

/// Follows the meta state until dropped.
pub fn run(node: Arc<StorageHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = node.cluster().meta().watch();
        let mut confirmed = None;
        let mut early_keys = node.keys().seal.encrypts().then(EarlyKeys::default);
        let mut closing = Closing::default();
        loop {
            let meta = changes.newest();
            let is_released = closing.follow(&node, &meta).await;
            for workspace in early_keys.iter_mut().flat_map(|keys| keys.outdated(&meta)).collect::<Vec<_>>() {
                drop_keys(&node, &workspace).await;
            }
            let mut done = reconcile(&node, &meta, &closing, &mut confirmed).await;
            if early_keys.is_some() && meta.cluster_id.is_some() && is_confirmed(&node, &meta, &mut confirmed).await {
                early_keys = None;
            }
            done &= early_keys.is_none();
            tokio::select! {
                changed = changes.changed() => {
                    if !changed {
                        return;
                    }
                }
                () = tokio::time::sleep(RETRY), if !done => {}
                () = closing.release(), if !is_released => {}
                () = node.keys().answered() => {}
                () = node.inspections().revived() => {}
            }
        }
    })
}

/// Closes the replicas of a workspace and forgets its keys. They open again once its key provider has unwrapped the keys.
async fn drop_keys(node: &StorageHandle, workspace: &WorkspaceId) {
    for stored in node.db().shards().into_iter().filter(|stored| stored.workspace == *workspace) {
        if node.shards().get(stored.shard).is_some_and(|local| local.replica == stored.replica)
            && let Err(error) = close(node, stored.shard, stored.replica).await
        {
            tracing::warn!(shard = %stored.shard, %error, "cannot close a replica whose key was rewrapped");
        }
    }
    node.keys().forget_workspace(workspace);
}

/// Brings this node to what `meta` says; answers whether everything is so.
async fn reconcile(node: &Arc<StorageHandle>, meta: &MetaState, closing: &Closing, confirmed: &mut Option<u64>) -> bool {
    if meta.cluster_id.is_none() {
        return true;
    }
    cluster::monitor::retain_listed(node.cluster(), meta);
    node.leaders().retain_listed(meta);
    let mut done = set_horizon(node, meta, confirmed).await;
    // After a start strays wait for the meta group, which may have no leader yet: only their own successors wait with them.
    let strays = strays(node, meta);
    let records = meta.records().filter(|record| !closing.blocks(node, record));
    let (successors, others) = records.partition(|record| strays.iter().any(|stray| stray.shard.0 == record.shard));
    done &= open_all(node, meta, others).await;
    done &= remove_strays(node, meta, strays, confirmed).await;
    done & open_all(node, meta, successors).await
}

/// After a loss of the log's end, notes which replicas there were until then; answers whether that is known.
async fn set_horizon(node: &Arc<StorageHandle>, meta: &MetaState, confirmed: &mut Option<u64>) -> bool {
    if !node.horizon().is_known() && is_confirmed(node, meta, confirmed).await {
        let (of, first_new) = (Arc::clone(node), ReplicaId(meta.next_replica));
        match task::blocking(move || of.horizon().set(first_new)).await.unwrap_or_else(|aborted| Err(aborted.into())) {
            Ok(()) => tracing::warn!(%first_new, "the log has lost its end: replicas with lower ids are replaced"),
            Err(error) => tracing::error!(%error, "cannot record which replicas the log may have lost"),
        }
    }
    node.horizon().is_known()
}

/// Opens the replicas of these groups that `meta` puts here; answers whether all are open.
async fn open_all(node: &Arc<StorageHandle>, meta: &MetaState, records: Vec<&ShardRecord>) -> bool {
    let (mut done, mut openings) = (true, Vec::new());
    for record in records {
        let Some(replica) = meta.replica_on(ShardId(record.shard), node.cluster().store_id()) else { continue };
        // A lost replica waits to be replaced: trying again changes nothing.
        if replica.is_lost || node.cluster().groups().lost().iter().any(|lost| lost.replica.0 == replica.replica) {
            continue;
        }
        if !node.horizon().is_known() && !is_stored(node.db(), ShardId(record.shard), ReplicaId(replica.replica)) {
            done = false;
            continue;
        }
        if record.workspace.is_empty() {
            if node.cluster().groups().group(ShardId(record.shard)).is_none() {
                let replica = ReplicaId(replica.replica);
                let opened = if record.is_control_group() {
                    open_control(node, meta, record, replica).await
                } else {
                    open_meta(node, replica).await.map(drop)
                };
                done &= opened.inspect_err(|error| not_opened(node, record, replica, error)).is_ok();
            }
            continue;
        }
        // Without the key a replica goes on applying; it is looked for again as long as it is missing.
        done &= meta.workspaces.get(&record.workspace).is_none_or(|workspace| fetch::take(node, workspace));
        // One with a checkpoint could not be opened now, and can a moment later.
        if node.keys().is_awaited(&WorkspaceId::new(&record.workspace)) {
            continue;
        }
        if node.shards().get(ShardId(record.shard)).is_none() {
            openings.push(open_or_tell(node, meta, record, ReplicaId(replica.replica)));
        }
    }
    // Each applies again what its log holds, on a core: a start would otherwise take as long as all of them together.
    let count = if model::threads::are_inline() { 1 } else { compute::cores() * OPENINGS_PER_CORE };
    let opened = so_many_at_once(count, openings).await;
    done && opened.into_iter().all(|is_open| is_open)
}

fn is_stored(db: &Db, shard: ShardId, replica: ReplicaId) -> bool {
    db.shards().iter().any(|stored| stored.shard == shard && stored.replica == replica)
}

/// Does all of `work`, `count` at a time; answers in its order.
async fn so_many_at_once<W: Future>(count: usize, work: Vec<W>) -> Vec<W::Output> {
    let places = Semaphore::new(count);
    let places = &places;
    let placed = work.into_iter().map(|work| async move {
        let _place = places.acquire().await;
        work.await
    });
    join_all(placed).await
}

async fn open_or_tell(node: &Arc<StorageHandle>, meta: &MetaState, record: &ShardRecord, replica: ReplicaId) -> bool {
    let opened = open(node, meta, record, replica).await;
    opened.inspect_err(|error| not_opened(node, record, replica, error)).is_ok()
}

/// Tells that a replica was not opened. One whose checkpoint is damaged is given up if the others are a quorum without it, so that
/// another takes its place; else it is all there is, and its operator must decide. One that another version of this program reads stays as
/// it is, and so does one that lacks a key. After any other error the replica is retried for a while, and then given up if the others work.
fn not_opened(node: &StorageHandle, record: &ShardRecord, replica: ReplicaId, error: &ReconcileError) {
    let (shard, halt) = (ShardId(record.shard), error.halt());
    let cause = match error.cause() {
        // The replay of the log reports a missing key only as text.
        Unavailability::Failed
            if !record.workspace.is_empty() && !node.keys().seal.serves_workspace(&WorkspaceId::new(&record.workspace)) =>
        {
            Unavailability::MissingKey
        }
        cause => cause,
    };
    // An error that hits every replica, or a full disk, is not cured by abandoning intact data.
    let overview = node.cluster().availability(&node.cluster().meta().get());
    let others_work = is_quorum(record, |other| other.replica != replica.0 && overview.cause(other).is_none());
    let is_replaceable = others_work && !node.cluster().disk_state().is_full();
    let is_timed_out = cluster::monitor::note_open_failure(node.cluster(), replica, cause, is_replaceable);
    if is_timed_out || (halt == Some(Halt::Damage) && is_quorum(record, |other| other.replica != replica.0)) {
        let lost = node.cluster().groups().give_up(shard, replica);
        tracing::error!(%error, "{lost}");
        return;
    }
    if halt == Some(Halt::UnknownFormat) {
        node.cluster().groups().note_unopened(HaltedReplica { shard, replica, halt: Halt::UnknownFormat, reason: error.to_string() });
    }
    if error.lacks_key() {
        // Told once for the workspace, when its key was missed.
        tracing::debug!(%shard, %replica, %error, "cannot open replica");
        return;
    }
    tracing::error!(%shard, %replica, %error, "cannot open replica");
}

/// Whether the voters of a group that count are a quorum; a lost one does not.
#[must_use]
pub fn is_quorum(record: &ShardRecord, counts: impl Fn(&ReplicaRecord) -> bool) -> bool {
    let voters = record.replicas.iter().filter(|r| r.role == ReplicaRole::Voter);
    model::is_majority(voters.clone().filter(|r| !r.is_lost && counts(r)).count(), voters.count())
}

/// Destroys what `meta` does not put here; answers whether nothing of it is left. It waits for a state that is no older than one that was
/// confirmed since the start: a replica that is behind may show a state from before its own replicas were made.
async fn remove_strays(node: &StorageHandle, meta: &MetaState, strays: Vec<ShardIdentity>, confirmed: &mut Option<u64>) -> bool {
    if strays.is_empty() {
        return true;
    }
    if !is_confirmed(node, meta, confirmed).await {
        return false;
    }
    let mut done = true;
    for identity in strays {
        if let Err(e) = destroy(node, meta, &identity).await {
            tracing::error!(shard = %identity.shard, replica = %identity.replica, error = %e, "cannot destroy replica");
            done = false;
        }
    }
    done
}

/// Replicas on this disk that `meta` does not put here.
pub fn strays(node: &StorageHandle, meta: &MetaState) -> Vec<ShardIdentity> {
    let is_listed = |identity: &ShardIdentity| {
        let replicas = meta.record(identity.shard).or_else(|| meta.hidden_shard(identity.shard)).map_or(&[][..], |record| &record.replicas);
        replicas.iter().any(|r| r.replica == identity.replica.0 && r.store == node.cluster().store_id().0)
    };
    node.db().shards().into_iter().filter(|identity| !is_listed(identity)).collect()
}

/// Whether `meta` holds everything that was decided before this node started; `confirmed` keeps the revision that tells.
async fn is_confirmed(node: &StorageHandle, meta: &MetaState, confirmed: &mut Option<u64>) -> bool {
    if confirmed.is_none() {
        *confirmed = confirm(node).await;
    }
    confirmed.is_some_and(|revision| revision <= meta.revision)
}

/// The revision that everything decided before the call has led to, if the meta group answers soon: successors wait to be opened meanwhile.
async fn confirm(node: &StorageHandle) -> Option<u64> {
    match tokio::time::timeout(CONFIRMATION, meta_client::propose(node.cluster(), MetaCommand::Confirm)).await {
        Ok(Ok(MetaResponse::Revision { revision })) => Some(revision),
        Ok(Ok(_)) | Err(_) => None,
        Ok(Err(error)) => {
            tracing::debug!(%error, "state of the meta group not confirmed");
            None
        }
    }
}

/// Opens this node's replica of the meta group.
///
/// # Errors
/// See [`ReconcileError`].
pub fn open_meta(node: &Arc<StorageHandle>, replica: ReplicaId) -> BoxFuture<'_, Result<raft::Group, ReconcileError>> {
    Box::pin(async move {
        let known = is_stored(node.db(), ShardId::META, replica);
        let workspace = WorkspaceId::new(NO_WORKSPACE);
        let store = if known {
            node.db().open_shard(ShardId::META, replica)?
        } else {
            node.db().create_shard(ShardIdentity { shard: ShardId::META, replica, workspace: workspace.clone() })?
        };
        let machine = MetaMachine::open(store, node.cluster().meta().clone())?;
        let spec = GroupSpec { shard: ShardId::META, replica, workspace, is_new: !known && node.horizon().is_before(replica) };
        let group = node.cluster().groups().create(spec, Arc::clone(&machine) as Arc<dyn raft::StateMachine>).await?;
        node.set_meta_machine(Some(machine));
        tracing::info!(%replica, "replica of the meta group open");
        Ok(group)
    })
}

/// Opens a replica of a control group. Its state is encrypted with the cluster key.
async fn open_control(node: &Arc<StorageHandle>, meta: &MetaState, record: &ShardRecord, replica: ReplicaId) -> Result<(), ReconcileError> {
    let (shard, workspace) = (ShardId(record.shard), WorkspaceId::new(NO_WORKSPACE));
    let (of, identity) = (Arc::clone(node), ShardIdentity { shard, replica, workspace: workspace.clone() });
    let (known, machine) = task::blocking(move || -> Result<_, ReconcileError> {
        let known = is_stored(of.db(), shard, replica);
        let store = if known { of.db().open_shard(shard, replica)? } else { of.db().create_shard(identity)? };
        Ok((known, of.control_machines().0(replica, store)?))
    })
    .await??;
    let spec = GroupSpec { shard, replica, workspace, is_new: !known && node.horizon().is_before(replica) };
    let group = node.cluster().groups().create(spec, machine).await?;
    initialize(node, meta, record, &group).await?;
    tracing::info!(%shard, %replica, "replica of a control group open");
    Ok(())
}

/// Gives a new group its first membership.
async fn initialize(node: &StorageHandle, meta: &MetaState, record: &ShardRecord, group: &raft::Group) -> Result<(), ReconcileError> {
    if !group.is_initialized()
        && let Some(voters) = initial_voters(meta, record).filter(|voters| voters.contains_key(&group.replica()))
    {
        let founded = group.initialize(voters).await;
        // Another founder may have asked for a vote in between: then the group is founded, and its log brings the rest.
        if founded.is_err() && !group.is_initialized() {
            node.cluster().groups().close(group.shard()).await?;
            founded?;
        }
    }
    Ok(())
}

async fn open(node: &Arc<StorageHandle>, meta: &MetaState, record: &ShardRecord, replica: ReplicaId) -> Result<(), ReconcileError> {
    let id = ShardId(record.shard);
    let workspace = WorkspaceId::new(&record.workspace);
    let identity = ShardIdentity { shard: id, replica, workspace: workspace.clone() };
    let db = node.db().clone();
    let config = shard_config(node);
    // The log is encrypted with a key of the store, so a replica without a checkpoint could otherwise serve all its samples.
    if node.keys().is_out_of_reach(&workspace) && is_stored(&db, id, replica) {
        return Err(ReconcileError::NoKey { workspace });
    }
    let (known, shard) = task::blocking(move || -> Result<(bool, Arc<Shard>), StoreError> {
        // Waits for others that are being opened, which may have much to delete.
        let known = is_stored(&db, id, replica);
        let store = if known { db.open_shard(id, replica)? } else { db.create_shard(identity)? };
        Ok((known, Shard::open(store, config)?))
    })
    .await??;
    let machine = Arc::new(ShardMachine::new(Arc::clone(&shard)));
    let spec = GroupSpec { shard: id, replica, workspace: workspace.clone(), is_new: !known && node.horizon().is_before(replica) };
    let group = node.cluster().groups().create(spec, machine).await?;
    initialize(node, meta, record, &group).await?;
    let local = Arc::new(LocalShard::new(id, replica, workspace, shard, group, WriteQueue::default()));
    let runner = Runner::new(
        Arc::clone(&local),
        Arc::clone(node.cluster().time()),
        node.cluster().meta().clone(),
        Arc::clone(node.cluster().disk_state()),
    )
    .with_new_series_in(Arc::clone(node.head_room()))
    .with_cold_grace(node.cluster().config().cold.delete_after)
    .without_key_up_to(node.keys().seal.clone(), node.cluster().shares().heads / KEYLESS_SHARE);
    let closed = local.closed.clone();
    node.cluster().tasks().spawn("shard runner", async move {
        tokio::select! {
            () = runner.run() => {}
            () = closed.cancelled() => {}
        }
    });
    node.cluster().tasks().spawn("shard recovery", recover(Arc::clone(&local)));
    tracing::info!(shard = %id, %replica, workspace = record.workspace, "replica open");
    node.shards().insert(local);
    Ok(())
}

/// A replica that joins counts once it votes.
async fn recover(local: Arc<LocalShard>) {
    while let Err(error) = local.group.wait_recovered(Instant::now() + RECOVERY).await {
        // A group that has stopped fails at once, and for ever.
        if error == raft::WaitError::Stopped || local.closed.is_cancelled() {
            return;
        }
    }
    let mut status = local.group.watch();
    tokio::select! {
        voting = status.wait_for(|status| status.voters.contains_key(&local.replica)) => {
            if voting.is_ok() {
                local.set_recovered();
            }
        }
        () = local.closed.cancelled() => {}
    }
}

/// The voters that a group was placed with, unless it is known to have had a leader.
///
/// The first change lists only learners until it finishes, and only a leader finishes it. Every meta state therefore yields the same voters or
/// none.
fn initial_voters(meta: &MetaState, record: &ShardRecord) -> Option<BTreeMap<ReplicaId, StoreId>> {
    let is_in_first_change = record.conf_ver == 2 && meta.changes.contains_key(&record.shard) && !planted::is(Bug::BootstrapOnlyUnchanged);
    let voters = record.replicas.iter().filter(|r| r.role == ReplicaRole::Voter).map(|r| (ReplicaId(r.replica), StoreId(r.store)));
    (record.conf_ver == 1 || is_in_first_change).then(|| voters.collect())
}

/// Ends what this node does with a replica; what it has stored stays.
fn release(node: &StorageHandle, id: ShardId, replica: ReplicaId) {
    if let Some(local) = node.shards().get(id).filter(|local| local.replica == replica) {
        node.shards().remove(id);
        local.closed.cancel();
    }
    // The successor of a lost replica may be open already.
    if id == ShardId::META && node.cluster().groups().group(id).is_none_or(|group| group.replica() == replica) {
        node.set_meta_machine(None);
    }
}

/// Closes a replica, so that its successor can be opened; what it has stored stays.
///
/// # Errors
/// Its group is not open.
pub fn close(node: &StorageHandle, id: ShardId, replica: ReplicaId) -> BoxFuture<'_, Result<(), ReconcileError>> {
    Box::pin(async move {
        release(node, id, replica);
        Ok(node.cluster().groups().close(id).await?)
    })
}

async fn destroy(node: &StorageHandle, meta: &MetaState, stray: &ShardIdentity) -> Result<(), ReconcileError> {
    let (id, replica) = (stray.shard, stray.replica);
    release(node, id, replica);
    node.cluster().groups().destroy(replica).await?;
    let db = node.db().clone();
    task::blocking(move || db.destroy_shard(id, replica)).await??;
    if !node.db().shards().iter().any(|other| other.workspace == stray.workspace && meta.hidden_shard(other.shard).is_none()) {
        node.keys().forget_workspace(&stray.workspace);
    }
    tracing::info!(shard = %id, %replica, "replica destroyed");
    Ok(())
}

/// A shard's share of the node's storage budget.
fn shard_config(node: &StorageHandle) -> ShardConfig {
    ShardConfig {
        head_bytes_max: node.cluster().memory().ceiling(base::memory::Class::Series),
        metadata_bytes_max: node.cluster().shares().heads / 4,
        log_bytes_max: LOG_SINCE_CHECKPOINT_MAX,
        cold_settle: node.cluster().config().cold.settle,
        ..ShardConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::future::BoxFuture;
    use tokio::sync::Notify;

    /// The first is open when the second is.
    fn openings(second: &Notify) -> Vec<BoxFuture<'_, bool>> {
        let waits = async move { tokio::time::timeout(Duration::from_millis(50), second.notified()).await.is_ok() };
        let opens = async move {
            second.notify_one();
            true
        };
        vec![waits.boxed(), opens.boxed()]
    }

    #[test]
    fn c12_every_meta_state_yields_the_same_initial_voters_or_none() {
        let mut meta = meta::testing::founded(&["", "", "", ""]);
        meta::testing::workspace(&mut meta, "w", 1);
        let initial = |meta: &MetaState| initial_voters(meta, &meta.shards[&1]);
        let begin = |meta: &mut MetaState, from: u64, to: u64| {
            let (conf_ver, reason) = (meta.shards[&1].conf_ver, meta::state::ChangeReason::Asked);
            let remove = vec![meta.replica_on(ShardId(1), StoreId(from)).unwrap().replica];
            let begun = meta.apply(MetaCommand::BeginChange { shard: 1, conf_ver, add: vec![to], remove, reason, now_ms: 1 });
            assert!(matches!(begun, MetaResponse::Change { .. }), "{begun:?}");
        };
        let placed = initial(&meta).unwrap();
        begin(&mut meta, 3, 4);
        assert_eq!(initial(&meta), Some(placed));
        let voters = meta.shards[&1].replicas.iter().filter(|r| r.store != 3).map(|r| r.replica).collect();
        assert_eq!(meta.apply(MetaCommand::FinishChange { shard: 1, voters, conf_ver: None }), MetaResponse::Done);
        assert_eq!(initial(&meta), None);
        begin(&mut meta, 4, 3);
        assert_eq!(initial(&meta), None);
    }

    #[tokio::test]
    async fn replica_that_takes_long_to_open_holds_up_no_other_while_there_is_a_core() {
        assert_eq!(so_many_at_once(1, openings(&Notify::new())).await, [false, true]);
        assert_eq!(so_many_at_once(2, openings(&Notify::new())).await, [true, true]);
    }
}
