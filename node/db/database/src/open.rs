//! Opens what a node has stored.

use crate::Database;
use base::client::ClientError;
use base::config::Config;
use base::host::Host;
use base::memory::Shares;
use cluster::copies::Copies;
use cluster::exposition::Exposition;
use cluster::identity::{Identity, IdentityError, Membership};
use cluster::peers::Peers;
use cluster::{ClusterHandle, ClusterParts};
use control_groups::ControlReplicas;
use ingest::IngestHandle;
use limits::LimitsHandle;
use model::seal::Seal;
use model::{ReplicaId, ShardId, StoreId};
use placement::PlacementHandle;
use query::QueryHandle;
use raft::{Groups, RaftConfig, RocksOptions, TonicTransport};
use rand::RngExt;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use storage::horizon::Horizon;
use storage::keys::external::External;
use storage::keys::{KeysError, NodeKeys};
use storage::reconcile::{self, ReconcileError};
use storage::shard::keeper;
use storage::{StorageHandle, StorageParts, databases};
use tsdb::db::DbOptions;
use tsdb::store::faults::FaultPlan;

/// Why the database cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The identity has no membership.
    #[error("the node is not a member of a cluster")]
    NoMember,
    /// The ID of the cluster is not valid.
    #[error("{reason}")]
    ClusterId {
        /// The cause.
        reason: String,
    },
    /// A file of the identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The keys of what is stored.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// The log cannot be read.
    #[error("keys in use: {source}")]
    KeysInUse {
        /// The cause.
        source: io::Error,
    },
    /// Whom to ask for keys that workspaces name.
    #[error("key provider: {0}")]
    KeyKeepers(#[from] ClientError),
    /// The log or the chunk database.
    #[error(transparent)]
    Databases(#[from] databases::OpenError),
    /// A Raft group.
    #[error(transparent)]
    Group(#[from] raft::GroupError),
    /// The meta group's replica.
    #[error(transparent)]
    Replica(#[from] ReconcileError),
    /// The meta group's first membership.
    #[error(transparent)]
    Membership(#[from] raft::MembershipError),
}

/// How this store shows itself to other stores' groups. Each start has another name: by it a store tells whose copy it holds in part.
fn raft_identity(membership: &Membership) -> Result<raft::Identity, OpenError> {
    let raft_identity = raft::Identity::new(StoreId(membership.store_id), rand::rng().random(), env!("CARGO_PKG_VERSION"), meta::LEVEL);
    if let Some(cluster) = &membership.cluster_id {
        raft_identity.set_cluster(cluster.as_bytes()).map_err(|e| OpenError::ClusterId { reason: e.to_string() })?;
    }
    Ok(raft_identity)
}

/// The settings of all groups.
fn raft_config<H: Host>(config: &Config, host: &H, shares: &Shares, seal: Seal, disk_full: Arc<AtomicBool>) -> RaftConfig {
    let bytes = |share: u64| usize::try_from(share).unwrap_or(usize::MAX);
    RaftConfig {
        tail_cache_bytes: bytes(shares.log_tail),
        writer_queue_bytes: bytes(shares.log_queue),
        node_pending_bytes: bytes(shares.proposals),
        disk_full,
        frees_space: tsdb::entry::frees_space,
        seal,
        // A copy of a shard costs far more than the log that a node lacks after a while: nobody has to take one as long as the logs of all groups
        // together are not too long, which the keeper sees to.
        lag_bytes: keeper::LOG_BYTES_MAX,
        snapshot_bytes_per_second: config.cluster.transfer_rate,
        heartbeat: config.cluster.heartbeat,
        // A follower stands when a leader's lease, the longest of these times, and then its own time are over: six to eight heartbeats.
        election_min: config.cluster.heartbeat * 2,
        election_max: config.cluster.heartbeat * 4,
        fatal: host.fatal(),
        tap: host.tap(),
        apply_threads: base::compute::cores(),
        hibernate_after: config.cluster.hibernate_after,
        ..RaftConfig::default()
    }
}

/// The settings of the log on disk; `heard` is how far other nodes remember it.
fn log_options(shares: &Shares, heard: Option<u64>) -> RocksOptions {
    let bytes = |share: u64| usize::try_from(share).unwrap_or(usize::MAX);
    RocksOptions {
        memory_bytes: bytes(shares.log_memtables),
        cache_bytes: bytes(shares.log_cache),
        synced_elsewhere: heard.unwrap_or(0),
        ..RocksOptions::default()
    }
}

fn chunk_options(config: &Config, shares: &Shares, keys: &NodeKeys) -> DbOptions {
    DbOptions {
        path: databases::chunks(&config.node.data),
        memory_bytes: usize::try_from(shares.chunk_db).unwrap_or(usize::MAX),
        seal: keys.seal.clone(),
        faults: FaultPlan::default(),
    }
}

/// Opens both databases and puts the layers together. `heard` is how far other nodes remember this node's log.
///
/// # Errors
/// See [`OpenError`].
pub fn open<H: Host>(
    config: Config,
    host: &H,
    identity: Identity,
    peers: Peers,
    heard: Option<u64>,
    exposition: Option<Exposition>,
    control_replicas: Arc<dyn ControlReplicas>,
) -> Result<Arc<Database>, OpenError> {
    let shares = Shares::of_node(&config);
    shares.publish();
    let membership = identity.membership.clone().ok_or(OpenError::NoMember)?;
    let raft_identity = raft_identity(&membership)?;
    raft_identity.fence(cluster::fence::load(&config.node.data)?);
    let clock = host.clock();
    let key_file = config.storage.encryption_key_file.as_deref();
    let keys = NodeKeys::open(&config.node.data, key_file, StoreId(membership.store_id))?.asking(External::new(&config, &clock)?);
    let (log_folder, chunks) = (config.node.data.join("raftdb"), chunk_options(&config, &shares, &keys));
    let (engine, db) = databases::open(host, &log_folder, log_options(&shares, heard), &chunks, heard.is_some())?;
    let horizon = Horizon::open(&log_folder, engine.loss());
    keys.retire_boots(&raft::boots_in_use(&*engine).map_err(|source| OpenError::KeysInUse { source })?)?;
    let transport = TonicTransport::dialling(raft_identity.clone(), peers.dialer().clone());
    let reserve_spent = Arc::new(AtomicBool::new(false));
    let raft_config = raft_config(&config, host, &shares, keys.seal.clone(), Arc::clone(&reserve_spent));
    let groups = Groups::open(raft_config, raft_identity.clone(), engine, transport, Arc::clone(&clock))?;
    let fatal = host.fatal();
    let copies = Copies::open(&config)?;
    let parts = ClusterParts { config, clock, identity, copies, raft_identity, groups, fatal, peers, shares, exposition, reserve_spent };
    let cluster = Arc::new(ClusterHandle::new(parts));
    let storage_parts = StorageParts { keys, db, horizon, control_machines: control_replicas.opener() };
    let storage = Arc::new(StorageHandle::new(Arc::clone(&cluster), storage_parts));
    let limits = Arc::new(LimitsHandle::new(Arc::clone(&storage)));
    let ingest = Arc::new(IngestHandle::new(Arc::clone(&limits)));
    let query = Arc::new(QueryHandle::new(Arc::clone(&limits)));
    let placement = Arc::new(PlacementHandle::new(Arc::clone(&limits)));
    Ok(Arc::new(Database { cluster, storage, limits, ingest, query, placement, control_replicas }))
}

/// Opens this node's replica of the meta group: the one on its disk, or, while the cluster is being founded, a founder's. One that is lost, or
/// damaged while `others_answer`, is left out: the node's other replicas serve on, the meta state comes from the members that are left.
///
/// # Errors
/// See [`OpenError`].
pub async fn open_meta(node: &Database, others_answer: bool) -> Result<(), OpenError> {
    let Membership { cluster_id, founders, .. } = node.cluster.identity().membership.ok_or(OpenError::NoMember)?;
    // Beside a lost one there may be its successor, whose id is higher.
    let stored = node.storage.db().shards().into_iter().filter(|s| s.shard == ShardId::META).map(|s| s.replica).max();
    // The id of a founder that has left the meta group must not vote again.
    let founding = Some(ReplicaId(node.cluster.store_id().0)).filter(|_| !founders.is_empty() && cluster_id.is_none());
    let Some(replica) = stored.or(founding) else { return Ok(()) };
    let group = match reconcile::open_meta(&node.storage, replica).await {
        Ok(group) => group,
        Err(ReconcileError::Group(raft::GroupError::Lost(lost))) => {
            tracing::error!(error = %lost, "cannot open the replica of the meta group");
            if let Err(error) = storage::remains::show_committed_meta(&node.storage, replica) {
                tracing::warn!(%error, "cannot read the lost replica of the meta group");
            }
            return Ok(());
        }
        Err(error) if others_answer && error.is_damage() => {
            let lost = node.cluster.groups().give_up(ShardId::META, replica);
            tracing::error!(%error, "{lost}");
            return Ok(());
        }
        Err(error) => return Err(error.into()),
    };
    if !group.is_initialized() && founding.is_some() {
        let members: BTreeMap<ReplicaId, StoreId> = (1..=founders.len() as u64).map(|n| (ReplicaId(n), StoreId(n))).collect();
        match group.initialize(members).await {
            // Another founder was first, with the same members, and has asked for this replica's vote already.
            Err(raft::MembershipError::Refused(reason)) => tracing::info!(reason, "the meta group was bootstrapped by another node"),
            founded => founded?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_start_shows_itself_to_other_stores_under_another_name() {
        let membership = Membership { store_id: 1, cluster_id: None, founders: BTreeMap::new(), peers: BTreeSet::new() };
        let shown = || raft_identity(&membership).unwrap().hello().incarnation;
        assert_ne!(shown(), shown());
    }
}
