//! `flotilla ctl recover --data`: makes a cluster of one node out of the last surviving disk (`invariants.md` C12). [`control::recovery`]
//! recovers a cluster with several survivors.
//!
//! Works on a stopped node's data directory. It makes every group on it a group of its own and gives the cluster another id, so that nodes of
//! the old one are not listened to. At the next start the node tells its meta group ([`at_start`]), which forgets the other stores.

use api::ApiHandle;
use base::client::ClientError;
use base::config::{Config, ConfigError, FileArgs, Flags, settings};
use base::memory::Shares;
use base::task;
use cluster::identity::{Identity, IdentityError, RECOVERY_MARK, is_recovery_pending, random_hex, replace_json};
use cluster::meta_client::propose;
use cluster::view::MetaView;
use meta::recovery::{Loss, WorkspaceLoss, affected_workspaces};
use meta::state::{ReplicaRole, ShardRecord};
use meta::{MetaCommand, MetaResponse, MetaState};
use model::clock::SystemClock;
use model::{Clock, ShardId, StoreId, seal};
use raft::recover::{StoppedReplica, last_entry, proposals, stand_alone};
use raft::{LogEngine, OpenError, RocksEngine, RocksOptions, StateMachine};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use storage::databases;
use storage::keys::external::{External, ProviderError};
use storage::keys::fetch::take_all;
use storage::keys::{KeysError, NodeKeys};
use storage::meta_machine::MetaMachine;
use tsdb::db::{Db, DbOptions};
use tsdb::error::StoreError;
use tsdb::store::faults::FaultPlan;

const PAUSE: Duration = Duration::from_millis(200);
/// Memory for databases that are opened for a moment.
const MEMORY_BYTES: u64 = 64 << 20;

/// Why nothing was recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The file system said no.
    #[error("{path}: {source}")]
    Io {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The identity of the data directory.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The directory never belonged to a cluster.
    #[error("{0} holds no node of a cluster")]
    NoCluster(PathBuf),
    /// The disk has no replica of the meta group.
    #[error("{0} holds no replica of the meta group: start the surviving nodes and use `flotilla ctl recover --lost`")]
    NoMetaReplica(PathBuf),
    /// The keys.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// Settings in the environment.
    #[error(transparent)]
    Settings(#[from] ConfigError),
    /// Whom to ask for keys that workspaces name.
    #[error("key provider: {0}")]
    KeyKeepers(#[from] ClientError),
    /// The key of a workspace.
    #[error("the key of workspace {workspace}: {source}")]
    WorkspaceKey {
        /// Whose key.
        workspace: String,
        /// Why it cannot be had.
        source: Box<ProviderError>,
    },
    /// The meta group's checkpoint.
    #[error(transparent)]
    Meta(#[from] raft::StateMachineError),
    /// The log cannot be opened; another process may have it open.
    #[error("the node must be stopped: {0}")]
    Log(#[from] OpenError),
    /// The chunk database.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// One replica.
    #[error("shard {shard}: {source}")]
    Replica {
        /// Of which shard.
        shard: ShardId,
        /// Why.
        source: io::Error,
    },
}

/// What a stopped node's disk holds, and whether it was told to go on alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovered {
    /// The groups that it has a replica of.
    pub groups: Vec<RecoveredGroup>,
    /// Whether every group stands alone from now on.
    pub stands_alone: bool,
    /// The workspaces that lose data if this node continues alone.
    pub workspaces: Vec<WorkspaceLoss>,
    /// The names of the nodes with copies of the groups of which this disk has no complete one.
    pub nodes_with_other_copies: BTreeSet<String>,
}

/// One group on the disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecoveredGroup {
    /// Its shard; 0 is the meta group.
    pub shard: u64,
    /// Term of the last entry of its log; none if there is no entry.
    pub term: Option<u64>,
    /// Index of that entry.
    pub entry: Option<u64>,
}

impl fmt::Display for Recovered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for RecoveredGroup { shard, term, entry } in &self.groups {
            let name = if *shard == ShardId::META.0 { "meta group".to_owned() } else { format!("shard {shard}") };
            match term.zip(*entry) {
                Some((term, entry)) => writeln!(f, "{name}: term {term} entry {entry}")?,
                None => writeln!(f, "{name}: nothing")?,
            }
        }
        self.workspaces.iter().try_for_each(|workspace| writeln!(f, "WARNING: {workspace}"))?;
        let others = self.nodes_with_other_copies.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        if !others.is_empty() {
            writeln!(f, "WARNING: this node lacks data that these nodes hold: {others}; do not erase any of their disks that survive")?;
        }
        if !self.stands_alone {
            writeln!(f, "if other nodes survive, start all survivors and use `flotilla ctl recover --lost`, which keeps their data too")?;
        }
        f.write_str(match (self.stands_alone, others.is_empty()) {
            (true, true) => "every group now has this node as its only member: start this node; all others must start with empty disks",
            (true, false) => "every group now has this node as its only member: start this node; others can join with new data directories",
            (false, _) => "nothing was changed: with --accept-loss, this node becomes the only member of each of these groups",
        })
    }
}

/// Shows how far each group's log reaches on this disk, and what workspaces would lose. With `accept_loss`, also makes each replica a group
/// of its own. Blocks.
///
/// # Errors
/// See [`RecoverError`]; a recovery that failed half-way is repeated.
pub fn run(data: &Path, key_file: Option<&Path>, accept_loss: bool) -> Result<Recovered, RecoverError> {
    if !data.join("identity.json").is_file() {
        return Err(RecoverError::NoCluster(data.to_owned()));
    }
    let mut identity = Identity::open(data)?;
    let Some(membership) = identity.membership.as_mut().filter(|membership| membership.cluster_id.is_some()) else {
        return Err(RecoverError::NoCluster(data.to_owned()));
    };
    let store = StoreId(membership.store_id);
    let keys = NodeKeys::open(data, key_file, store)?;
    let shares = Shares::of(MEMORY_BYTES, 0);
    let bytes = |share: u64| usize::try_from(share).unwrap_or(usize::MAX);
    let log = RocksOptions { memory_bytes: bytes(shares.log_memtables), ..RocksOptions::default() };
    let engine = RocksEngine::open(&data.join("raftdb"), log)?;
    let memory_bytes = bytes(shares.chunk_db);
    let options = DbOptions { path: databases::chunks(data), memory_bytes, seal: keys.seal.clone(), faults: FaultPlan::default() };
    let db = Db::open(options)?;
    let meta = read_meta(&engine, &db, &keys, store)?;
    if accept_loss && meta.cluster_id.is_none() {
        return Err(RecoverError::NoMetaReplica(data.to_owned()));
    }
    let keys = take_keys(keys, &meta, data)?;
    let (mut groups, mut with_log) = (Vec::new(), Vec::new());
    for known in db.shards() {
        let checkpoint = match db.open_shard(known.shard, known.replica) {
            Ok(store) => store.point(),
            // Its workspace was deleted, and the key with it: what is left of it goes with the next start.
            Err(StoreError::Sealed { source: seal::OpenError::NoKey(_), .. }) => None,
            Err(error) => return Err(error.into()),
        };
        let stopped = StoppedReplica { shard: known.shard, replica: known.replica, store, checkpoint };
        let last = last_entry(&engine, &keys.seal, &stopped).map_err(|source| RecoverError::Replica { shard: known.shard, source })?;
        groups.push(RecoveredGroup { shard: known.shard.0, term: last.map(|last| last.term), entry: last.map(|last| last.index) });
        with_log.extend(last.map(|_| stopped));
    }
    let losses: BTreeMap<u64, Loss> = meta.shards.values().filter_map(|record| Some((record.shard, loss(record, &with_log)?))).collect();
    if accept_loss {
        membership.cluster_id = Some(random_hex());
        membership.founders.clear();
        let without_log: Vec<u64> = losses.iter().filter(|(_, loss)| **loss == Loss::All).map(|(shard, _)| *shard).collect();
        // The mark first: a start between the two finds a cluster of another id, and nothing to tell its meta group yet.
        replace_json(data, RECOVERY_MARK, &without_log).map_err(|source| RecoverError::Io { path: data.join(RECOVERY_MARK), source })?;
        identity.store(data)?;
        for stopped in &with_log {
            stand_alone(&engine, &keys.seal, stopped).map_err(|source| RecoverError::Replica { shard: stopped.shard, source })?;
        }
    }
    db.flush()?;
    engine.flush().map_err(|source| RecoverError::Io { path: data.join("raftdb"), source })?;
    let lacking = meta.shards.values().filter(|record| matches!(losses.get(&record.shard), Some(Loss::All | Loss::Part)));
    let holders = lacking.flat_map(|record| &record.replicas).filter(|replica| replica.store != store.0);
    let nodes_with_other_copies = holders.filter_map(|replica| Some(meta.stores.get(&replica.store)?.report.name.clone())).collect();
    Ok(Recovered { groups, stands_alone: accept_loss, workspaces: affected_workspaces(&meta, &losses), nodes_with_other_copies })
}

/// What a group loses if only the `local` replicas survive.
fn loss(record: &ShardRecord, local: &[StoppedReplica]) -> Option<Loss> {
    let own = record.replicas.iter().find(|replica| !replica.is_lost && local.iter().any(|stopped| stopped.replica.0 == replica.replica));
    match own.map(|replica| replica.role) {
        None => Some(Loss::All),
        Some(ReplicaRole::Learner) => Some(Loss::Part),
        Some(ReplicaRole::Voter) => (record.replicas.len() > 1).then_some(Loss::LastWrites),
    }
}

/// Returns the state that this disk's replica of the meta group reaches with its whole log; the empty state if there is no replica.
fn read_meta(engine: &RocksEngine, db: &Db, keys: &NodeKeys, store: StoreId) -> Result<Arc<MetaState>, RecoverError> {
    let view = MetaView::default();
    if let Some(member) = db.shards().into_iter().filter(|known| known.shard == ShardId::META).max_by_key(|known| known.replica) {
        let stored = db.open_shard(member.shard, member.replica)?;
        let stopped = StoppedReplica { shard: member.shard, replica: member.replica, store, checkpoint: stored.point() };
        let logged = proposals(engine, &keys.seal, &stopped).map_err(|source| RecoverError::Replica { shard: member.shard, source })?;
        MetaMachine::open(stored, view.clone())?.apply(logged)?;
    }
    Ok(view.get())
}

/// Gets the keys of all workspaces, without which their shards cannot be read.
fn take_keys(keys: NodeKeys, meta: &MetaState, data: &Path) -> Result<NodeKeys, RecoverError> {
    if !keys.seal.encrypts() {
        return Ok(keys);
    }
    let is_kept_elsewhere = meta.workspaces.values().any(|workspace| workspace.service.kms_key_arn.is_some());
    let keys = if is_kept_elsewhere { keys.asking(key_keepers(data)?) } else { keys };
    let failed = |source| RecoverError::Io { path: data.to_owned(), source };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let taken = runtime.block_on(take_all(&keys, meta));
    taken.map_err(|(workspace, source)| RecoverError::WorkspaceKey { workspace, source: Box::new(source) })?;
    Ok(keys)
}

/// Whom to ask for keys that workspaces name, as the environment says.
fn key_keepers(data: &Path) -> Result<External, RecoverError> {
    let mut flags = Flags::default();
    flags.set(&settings::NODE_DATA, data.display().to_string());
    flags.set(&settings::AUTH_ENABLED, "off");
    let (config, _) = Config::load(&flags, &FileArgs::default())?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
    Ok(External::new(&config, &clock)?)
}

/// Tells the meta group of a recovery, if there was one: it forgets all other stores. Runs until that is done.
pub async fn at_start(node: Arc<ApiHandle>) {
    let mark = node.config().node.data.join(RECOVERY_MARK);
    let Some(cluster_id) = node.identity().membership.and_then(|m| m.cluster_id) else { return };
    while is_recovery_pending(&node.config().node.data) {
        let now_ms = node.time().now().unwrap_or_else(|_| node.clock().now_ms());
        // The mark of a binary before feature level 9 is empty.
        let without_log = Some(std::fs::read(&mark).ok().and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default());
        let command = MetaCommand::AcceptLoss { survivor: node.store_id().0, cluster_id: cluster_id.clone(), now_ms, without_log };
        match propose(&node, command).await {
            Ok(MetaResponse::Done) => {
                tracing::warn!("the cluster continues with this node alone: data that only the other nodes had is lost");
                api::access::recorder::record_offline_recovery(&node).await;
                let mark = mark.clone();
                if let Ok(Err(error)) = task::blocking(move || std::fs::remove_file(mark)).await {
                    tracing::error!(%error, "cannot remove the recovery marker");
                    return;
                }
            }
            Ok(answer) => tracing::error!(?answer, "the meta group rejected the recovery"),
            Err(error) => tracing::debug!(%error, "cannot report the recovery yet"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
