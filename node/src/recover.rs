//! `flotilla ctl recover --data`: makes a cluster of one node out of the last surviving disk (`invariants.md` C12). [`placement::recovery`]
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
use meta::recovery::{KeptReplica, Loss, WorkspaceLoss, affected_workspaces, describe_outdated, outdated_since};
use meta::state::{ReplicaRole, ShardRecord};
use meta::{MetaCommand, MetaResponse, MetaState};
use model::clock::SystemClock;
use model::time::format_time;
use model::{Clock, ShardId, StoreId};
use raft::recover::{StoppedReplica, proposals, stand_alone};
use raft::{LogEngine, OpenError, RocksEngine, RocksOptions, StateMachine};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use storage::databases;
use storage::horizon::Horizon;
use storage::keys::external::{External, ProviderError};
use storage::keys::fetch::take_all;
use storage::keys::{KeysError, NodeKeys};
use storage::meta_machine::MetaMachine;
use storage::reconcile::ReconcileError;
use storage::remains::{self, Usable};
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
    /// A replica cannot be read.
    #[error("shard {shard}: {source}")]
    Unreadable {
        /// Of which shard.
        shard: ShardId,
        /// Why.
        source: Box<ReconcileError>,
    },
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
    /// The last time that the meta group on this disk has recorded.
    pub last_seen: Option<String>,
    /// The time at which each outdated copy ends, by shard.
    pub outdated_since: BTreeMap<u64, String>,
}

/// The contents of [`RECOVERY_MARK`].
#[derive(Debug, Default, Serialize, Deserialize)]
struct Mark {
    without_log: Vec<u64>,
    kept: Vec<KeptReplica>,
}

impl Mark {
    /// The mark of feature level 9 is only the list `without_log`, and that of an older binary is empty.
    fn read(data: &Path) -> Self {
        let json = std::fs::read(data.join(RECOVERY_MARK)).unwrap_or_default();
        let of_level_9 = |_| Self { without_log: serde_json::from_slice(&json).unwrap_or_default(), kept: Vec::new() };
        serde_json::from_slice(&json).unwrap_or_else(of_level_9)
    }

    /// Adds what the shard of `record` needs if only `copies` survive, and returns what it loses.
    fn add(&mut self, meta: &MetaState, record: &ShardRecord, copies: &[Usable], now_ms: i64) -> Option<Loss> {
        let shard = record.shard;
        // A repeated command finds the replica whole, because the first one has accepted its loss.
        let earlier = self.kept.iter().position(|kept| kept.shard == shard).map(|position| self.kept.remove(position));
        let own = record.replicas.iter().filter_map(|listed| {
            let copy = copies.iter().find(|copy| copy.stopped.replica.0 == listed.replica)?;
            let is_cut = copy.log.is_cut || earlier.is_some_and(|kept| kept.replica == listed.replica);
            Some((is_cut || !listed.is_lost, is_cut, listed, copy))
        });
        let Some((is_sound, is_cut, listed, copy)) =
            own.max_by_key(|(is_sound, _, _, copy)| (*is_sound, copy.log.last.term, copy.log.last.index))
        else {
            self.without_log.push(shard);
            return Some(Loss::All);
        };
        if record.replicas.len() == 1 && is_sound && !is_cut {
            return None;
        }
        let outdated = copy.time_ms.and_then(|time_ms| outdated_since(meta, record, time_ms, now_ms));
        let gap_from_ms = if is_sound { outdated } else { Some(i64::MIN) };
        let gap_from_ms = gap_from_ms.into_iter().chain(earlier.and_then(|kept| kept.gap_from_ms)).min();
        if is_cut || listed.is_lost || gap_from_ms.is_some() {
            self.kept.push(KeptReplica { shard, replica: listed.replica, gap_from_ms });
        }
        Some(if is_sound && listed.role == ReplicaRole::Voter { Loss::LastWrites } else { Loss::Part })
    }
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
        if let Some(time) = &self.last_seen {
            writeln!(f, "this node was last in its cluster at {time}")?;
        }
        self.workspaces.iter().try_for_each(|workspace| writeln!(f, "WARNING: {workspace}"))?;
        self.outdated_since.iter().try_for_each(|(shard, time)| writeln!(f, "{}", describe_outdated(*shard, time)))?;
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
    let (groups, copies) = inspect_all(&engine, &db, &keys, store, &meta)?;
    let (mut mark, now_ms) = (Mark { without_log: Vec::new(), ..Mark::read(data) }, SystemClock::default().now_ms());
    let losses = meta.shards.values().filter_map(|record| Some((record.shard, mark.add(&meta, record, &copies, now_ms)?)));
    let losses: BTreeMap<u64, Loss> = losses.collect();
    let failed = |name: &'static str| move |source: io::Error| RecoverError::Io { path: data.join(name), source };
    if accept_loss {
        membership.cluster_id = Some(random_hex());
        membership.founders.clear();
        // The mark first: a start between the two finds a cluster of another id, and nothing to tell its meta group yet.
        replace_json(data, RECOVERY_MARK, &mark).map_err(failed(RECOVERY_MARK))?;
        identity.store(data)?;
        cluster::copies::remove_duplicate_mark(data)?;
        if let Some(loss) = engine.loss() {
            Horizon::reset(&data.join("raftdb"), loss).map_err(failed("raftdb"))?;
        }
        for Usable { stopped, .. } in &copies {
            stand_alone(&engine, &keys.seal, stopped).map_err(|source| RecoverError::Replica { shard: stopped.shard, source })?;
        }
    }
    db.flush()?;
    engine.flush().map_err(failed("raftdb"))?;
    let lacking = meta.shards.values().filter(|record| matches!(losses.get(&record.shard), Some(Loss::All | Loss::Part)));
    let holders = lacking.flat_map(|record| &record.replicas).filter(|replica| replica.store != store.0);
    let outdated = mark.kept.iter().filter_map(|kept| Some((kept.shard, format_time(kept.gap_from_ms.filter(|ms| *ms > 0)?))));
    Ok(Recovered {
        groups,
        stands_alone: accept_loss,
        workspaces: affected_workspaces(&meta, &losses),
        nodes_with_other_copies: holders.filter_map(|replica| Some(meta.stores.get(&replica.store)?.report.name.clone())).collect(),
        last_seen: meta.stores.values().map(|store| store.reported_ms).max().filter(|ms| *ms > 0).map(format_time),
        outdated_since: outdated.collect(),
    })
}

/// Returns all groups on the disk, and the replicas that can continue theirs.
fn inspect_all(
    engine: &RocksEngine,
    db: &Db,
    keys: &NodeKeys,
    store: StoreId,
    meta: &MetaState,
) -> Result<(Vec<RecoveredGroup>, Vec<Usable>), RecoverError> {
    let (mut groups, mut copies) = (Vec::new(), Vec::new());
    for known in db.shards() {
        let copy = match remains::inspect(engine, db, &keys.seal, store, &known) {
            // It must keep its membership, which the meta group still lists. After an undo, `ctl recover` continues it.
            _ if meta.hidden_shard(known.shard).is_some() => None,
            // Its workspace was deleted, and the key with it: what is left of it goes with the next start.
            Err(_) if known.shard != ShardId::META && meta.record(known.shard).is_none() => None,
            copy => copy.map_err(|source| RecoverError::Unreadable { shard: known.shard, source: Box::new(source) })?,
        };
        let (term, entry) = copy.as_ref().map(|copy| (copy.log.last.term, copy.log.last.index)).unzip();
        groups.push(RecoveredGroup { shard: known.shard.0, term, entry });
        copies.extend(copy);
    }
    Ok((groups, copies))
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
    let mark = node.cluster().config().node.data.join(RECOVERY_MARK);
    let Some(cluster_id) = node.cluster().identity().membership.and_then(|m| m.cluster_id) else { return };
    while is_recovery_pending(&node.cluster().config().node.data) {
        let now_ms = node.cluster().time().now().unwrap_or_else(|_| node.cluster().clock().now_ms());
        let Mark { without_log, kept } = Mark::read(&node.cluster().config().node.data);
        let (survivor, cluster_id) = (node.cluster().store_id().0, cluster_id.clone());
        let command = MetaCommand::AcceptLoss { survivor, cluster_id, now_ms, without_log: Some(without_log), kept };
        match propose(node.cluster(), command).await {
            Ok(MetaResponse::Done) => {
                tracing::warn!("the cluster continues with this node alone: data that only the other nodes had is lost");
                api::access::recorder::record_offline_recovery(&node).await;
                let mark = mark.clone();
                if let Ok(Err(error)) = task::blocking(move || std::fs::remove_file(mark)).await {
                    tracing::error!(%error, "cannot remove the recovery marker");
                    return;
                }
            }
            Ok(answer) => tracing::error!(%answer, "the meta group rejected the recovery"),
            Err(error) => tracing::debug!(%error, "cannot report the recovery yet"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
