//! A node from its start to its end: bind, find a place in a cluster, open what is stored, serve, drain.

mod pid_file;
mod replacement;
mod rpc_serve;

use crate::rpc::{NodeService, ProbeOnly, probe_reply};
use crate::{metrics, recover};
use api::ApiHandle;
use api::access::{self};
use api::server::router::{self, Shared};
use api::server::serve::{Drained, ServeLimits, serve};
use base::client::ClientError;
use base::config::{Config, Replacement};
use base::connections;
use base::host::{Host, Listen, System};
use base::memory::Shares;
use base::signals::{StopOn, StopSignals};
use base::task::essential;
use base::tls::{Tls, TlsError};
use cluster::copies::{self, Copies};
use cluster::duplicates;
use cluster::exposition::Exposition;
use cluster::identity::{Identity, IdentityError, Membership};
use cluster::peers::Peers;
use cluster::{ClusterHandle, ClusterParts, bootstrap, watch};
use futures::future::BoxFuture;
use ingest::IngestHandle;
use ingest::{self_metrics, usage_report};
use limits::LimitsHandle;
use limits::ledger::{self};
use limits::series;
use model::seal::Seal;
use model::{ReplicaId, ShardId, StoreId};
use placement::{PlacementHandle, loads, mover, operator, scaler, upkeep};
use query::QueryHandle;
use query::log as query_log;
use raft::transport::Dialer;
use raft::{Groups, RaftConfig, RocksOptions, TonicTransport};
use rand::RngExt;
use rpc_serve::RpcServer;
use rules::RulesHandle;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use storage::conditions;
use storage::horizon::Horizon;
use storage::keys;
use storage::keys::external::External;
use storage::keys::{KeysError, NodeKeys};
use storage::reconcile::{self, ReconcileError};
use storage::shard::{compactor, keeper, scrubber};
use storage::{StorageHandle, StorageParts, databases};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tsdb::db::DbOptions;
use tsdb::store::faults::FaultPlan;

/// Time that open HTTP requests get at the end.
const HTTP_DRAIN: Duration = Duration::from_secs(10);
/// Time that background tasks get at the end.
const TASK_DRAIN: Duration = Duration::from_secs(5);

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// The data directory or a socket.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: &'static str,
        /// Why not.
        source: io::Error,
    },
    /// The identity file.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory is a copy of another node's.
    #[error(transparent)]
    Duplicate(#[from] duplicates::StartError),
    /// The keys of what is stored.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// Whom to ask for keys that workspaces name.
    #[error("key provider: {0}")]
    KeyKeepers(#[from] ClientError),
    /// Certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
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
    /// The operator's `prometheus.yml`, a file that it names, or the sources file.
    #[error(transparent)]
    ScrapeFiles(#[from] scraper::file::FileError),
    /// A setting that only its use can judge.
    #[error("{0}")]
    Setting(String),
}

/// Runs a node until it is told to stop; a second signal ends the process at once.
///
/// # Errors
/// See [`AppError`].
pub fn run(config: Config, stop_on: StopOn) -> BoxFuture<'static, Result<(), AppError>> {
    Box::pin(async move {
        let io_error = |what| move |source| AppError::Io { what, source };
        let mut signals = StopSignals::listen(stop_on).map_err(io_error("signal handlers"))?;
        let hangups = config.scrape.has_files().then(|| signals.reload_on_hangup()).transpose().map_err(io_error("signal handlers"))?;
        let exposition = metrics::install();
        connections::raise_descriptor_limit();
        conditions::log_at_start(&config);
        // Before anything is written: a wrong key leaves the directory as it is.
        NodeKeys::check(&config.node.data, config.storage.encryption_key_file.as_deref())?;
        let tls = Tls::open(&config)?;
        pid_file::write(&config.node.data).map_err(io_error("pid file"))?;
        let _certificates = AbortOnDropHandle::new(tokio::spawn(essential("certificates", tls.clone().watch())));
        let Door { shared, http, http_stop } = open_door(&config, &System, &tls).await?;
        let started = tokio::select! {
            started = start(config, &System, tls, &shared, exposition) => started?,
            signal = signals.next() => {
                tracing::info!(signal, "stopping before the node joined");
                return Ok(());
            }
        };
        if let Some(hangups) = hangups {
            started.node.tasks().spawn("reloads on SIGHUP", scraper::file::reload_on(Arc::clone(started.node.scraper()), hangups));
        }
        if let Some(replacement) = started.node.config().replacement.clone() {
            started.node.tasks().spawn("history of Prometheus", replacement::run(Arc::clone(&started.node), shared, replacement));
        }
        let signal = signals.next().await;
        tracing::info!(signal, "stopping");
        tokio::select! {
            () = stop(started, http_stop, http) => tracing::info!("stopped"),
            // A supervised node leaves impatience to its supervisor: a signal to the whole process group reaches it twice.
            signal = signals.next(), if stop_on == StopOn::InterruptOrTerminate => tracing::warn!(signal, "stopping at once"),
        }
        Ok(())
    })
}

/// Runs a node on a simulated machine. Calls `serving` once the node serves, and stops the node gracefully when that returns.
///
/// Dropping the future is a power loss. The node serves the metrics of `exposition`.
///
/// # Errors
/// See [`AppError`].
pub async fn run_on<H: Host>(
    config: Config,
    host: &H,
    exposition: Option<Exposition>,
    serving: impl AsyncFnOnce(Arc<ApiHandle>),
) -> Result<(), AppError> {
    std::fs::create_dir_all(&config.node.data).map_err(|source| AppError::Io { what: "data directory", source })?;
    let tls = Tls::open(&config)?;
    let Door { shared, http, http_stop } = open_door(&config, host, &tls).await?;
    let started = start(config, host, tls, &shared, exposition).await?;
    serving(Arc::clone(&started.node)).await;
    stop(started, http_stop, http).await;
    Ok(())
}

/// The socket of clients; it says already that the node starts.
struct Door {
    shared: Shared,
    http: tokio::task::JoinHandle<Drained>,
    http_stop: CancellationToken,
}

async fn open_door<H: Host>(config: &Config, host: &H, tls: &Tls) -> Result<Door, AppError> {
    let http = host.bind(&config.web.listen_address).await.map_err(|source| AppError::Io { what: "HTTP listener", source })?;
    let shared = Shared::new(config.web.cors_origin.clone());
    let http_stop = CancellationToken::new();
    let limits =
        ServeLimits { connections: connections::HttpBudget::current(config).incoming, drain: HTTP_DRAIN, ..ServeLimits::default() };
    let Replacement { route_prefix, changes, .. } = config.replacement.clone().unwrap_or_default();
    let routes = router::build(shared.clone().limited_to(changes)).merge(api::ui::files::router(crate::UI_ASSETS, &config.auth));
    let routes = router::with_prefix(routes, &route_prefix);
    let serving = serve(http, tls.web.clone(), routes, limits, http_stop.clone().cancelled_owned());
    let http = tokio::spawn(essential("HTTP server", serving));
    Ok(Door { shared, http, http_stop })
}

async fn bind_rpc<H: Host>(config: &Config, host: &H, tls: &Tls, dialer: &Dialer) -> Result<RpcServer<H::Listener>, AppError> {
    let failed = |source| AppError::Io { what: "RPC listener", source };
    let listener = host.bind(&config.rpc.listen_address).await.map_err(failed)?;
    listener.limit_stalls().map_err(failed)?;
    Ok(RpcServer::new(listener, tls.rpc.as_ref().map(|rpc| Arc::clone(&rpc.acceptor)), dialer.traffic().clone()))
}

/// A node that serves.
struct Started<L: Listen> {
    node: Arc<ApiHandle>,
    rpc: RpcServer<L>,
}

async fn start<H: Host>(
    config: Config,
    host: &H,
    tls: Tls,
    shared: &Shared,
    exposition: Option<Exposition>,
) -> Result<Started<H::Listener>, AppError> {
    let mut identity = Identity::open(&config.node.data)?;
    let dialer = tls.rpc.as_ref().map_or_else(|| host.dialer(), |rpc| rpc.connector.dialer());
    let peers = Peers::dialling(dialer.clone());
    let mut bound = None;
    if identity.membership.is_none() {
        let rpc = bound.insert(bind_rpc(&config, host, &tls, &dialer).await?);
        let callers = Arc::default();
        let probes = rpc.serve_probes(ProbeOnly { reply: probe_reply(&config, &identity), callers: Arc::clone(&callers) });
        let membership = bootstrap::find_place(&config, &identity, &peers, &callers, |reason| shared.waiting(reason)).await;
        tracing::info!(store = membership.store_id, founding = !membership.founders.is_empty(), "cluster membership established");
        Copies::begin(&config, &membership)?;
        identity.membership = Some(membership);
        identity.store(&config.node.data)?;
        probes.stop().await;
    }
    if let (Some(tls), Some(membership)) = (&tls.rpc, &identity.membership) {
        tls.set_store(StoreId(membership.store_id))?;
    }
    shared.waiting("opening stored data");
    let is_new = bound.is_some();
    let check = async { if is_new { Ok(()) } else { duplicates::check_start(&config, &identity, &peers).await } };
    let (heard, checked) = tokio::join!(remembered(&config, &identity, &peers), check);
    checked?;
    // Only now: nodes that start together would each wait for the answer of a socket that nobody serves yet.
    let rpc = match bound {
        Some(rpc) => rpc,
        None => bind_rpc(&config, host, &tls, &dialer).await?,
    };
    let node = open(config, host, identity, (peers, dialer, heard), exposition)?;
    scraper::file::load(node.scraper())?;
    rpc.serve(NodeService::new(Arc::clone(&node)), node.groups().inbox());
    operator::refresh_peers(node.placement());
    open_meta(&node, heard.is_some()).await?;
    keys::restart::note_stored(&node);
    api::admin::health::report_certificates(&node, tls);
    spawn_tasks(&node);
    shared.set_node(Arc::clone(&node));
    Ok(Started { node, rpc })
}

/// What the other nodes that this one was told of remember of its log; none if none answers at once.
async fn remembered(config: &Config, identity: &Identity, peers: &Peers) -> Option<u64> {
    let membership = identity.membership.as_ref()?;
    let cluster_id = membership.cluster_id.as_ref()?;
    watch::synced_elsewhere(peers, bootstrap::known_nodes(config, identity), cluster_id, StoreId(membership.store_id)).await
}

/// How this store shows itself to other stores' groups. Each start has another name: by it a store tells whose copy it holds in part.
fn raft_identity(membership: &Membership) -> Result<raft::Identity, AppError> {
    let raft_identity = raft::Identity::new(StoreId(membership.store_id), rand::rng().random(), env!("CARGO_PKG_VERSION"), 1);
    if let Some(cluster) = &membership.cluster_id {
        raft_identity.set_cluster(cluster.as_bytes()).map_err(|e| AppError::Setting(e.to_string()))?;
    }
    Ok(raft_identity)
}

/// The settings of all groups.
fn raft_config<H: Host>(config: &Config, host: &H, shares: &Shares, (seal, disk_full): (Seal, Arc<AtomicBool>)) -> RaftConfig {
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

/// Opens both databases and puts the node's handles together.
fn open<H: Host>(
    config: Config,
    host: &H,
    identity: Identity,
    (peers, dialer, heard): (Peers, Dialer, Option<u64>),
    exposition: Option<Exposition>,
) -> Result<Arc<ApiHandle>, AppError> {
    let shares = Shares::of_node(&config);
    shares.publish();
    let membership = identity.membership.clone().ok_or_else(|| AppError::Setting("the node is not a member of a cluster".to_owned()))?;
    let raft_identity = raft_identity(&membership)?;
    raft_identity.fence(cluster::fence::load(&config.node.data)?);
    let clock = host.clock();
    let key_file = config.storage.encryption_key_file.as_deref();
    let keys = NodeKeys::open(&config.node.data, key_file, StoreId(membership.store_id))?.asking(External::new(&config, &clock)?);
    let (log_folder, chunks) = (config.node.data.join("raftdb"), chunk_options(&config, &shares, &keys));
    let (engine, db) = databases::open(host, &log_folder, log_options(&shares, heard), &chunks, heard.is_some())?;
    let horizon = Horizon::open(&log_folder, engine.loss());
    keys.retire_boots(&raft::boots_in_use(&*engine).map_err(|source| AppError::Io { what: "keys in use", source })?)?;
    let transport = TonicTransport::dialling(raft_identity.clone(), dialer);
    let reserve_spent = Arc::new(AtomicBool::new(false));
    let raft_config = raft_config(&config, host, &shares, (keys.seal.clone(), Arc::clone(&reserve_spent)));
    let groups = Groups::open(raft_config, raft_identity.clone(), engine, transport, Arc::clone(&clock))?;
    let fatal = host.fatal();
    let copies = Copies::open(&config)?;
    let parts = ClusterParts { config, clock, identity, copies, raft_identity, groups, fatal, peers, shares, exposition, reserve_spent };
    let machines = rules::group::Machines::default();
    let storage_parts = StorageParts { keys, db, horizon, control_machines: rules::group::opener(&machines) };
    let storage = Arc::new(StorageHandle::new(Arc::new(ClusterHandle::new(parts)), storage_parts));
    let limits = Arc::new(LimitsHandle::new(storage));
    let (ingest, query) = (IngestHandle::new(Arc::clone(&limits)), QueryHandle::new(Arc::clone(&limits)));
    let rules = Arc::new(RulesHandle::new(Arc::new(ingest), Arc::new(query), machines));
    Ok(Arc::new(ApiHandle::new(rules, Arc::new(PlacementHandle::new(limits)), crate::BUILD)))
}

/// Opens this node's replica of the meta group: the one on its disk, or, while the cluster is being founded, a founder's. One that is lost, or
/// damaged while `others_answer`, is left out: the node's other replicas serve on, the meta state comes from the members that are left.
async fn open_meta(node: &Arc<ApiHandle>, others_answer: bool) -> Result<(), AppError> {
    let Membership { cluster_id, founders, .. } =
        node.identity().membership.ok_or_else(|| AppError::Setting("the node is not a member of a cluster".to_owned()))?;
    // Beside a lost one there may be its successor, whose id is higher.
    let stored = node.db().shards().into_iter().filter(|s| s.shard == ShardId::META).map(|s| s.replica).max();
    // The id of a founder that has left the meta group must not vote again.
    let founding = Some(ReplicaId(node.store_id().0)).filter(|_| !founders.is_empty() && cluster_id.is_none());
    let Some(replica) = stored.or(founding) else { return Ok(()) };
    let group = match reconcile::open_meta(node.storage(), replica).await {
        Ok(group) => group,
        Err(ReconcileError::Group(raft::GroupError::Lost(lost))) => {
            tracing::error!(error = %lost, "cannot open the replica of the meta group");
            if let Err(error) = storage::remains::show_committed_meta(node.storage(), replica) {
                tracing::warn!(%error, "cannot read the lost replica of the meta group");
            }
            return Ok(());
        }
        Err(error) if others_answer && error.is_damage() => {
            let lost = node.groups().give_up(ShardId::META, replica);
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

fn spawn_tasks(node: &Arc<ApiHandle>) {
    let tasks = node.tasks();
    tasks.spawn("identity", watch::identity(Arc::clone(node.cluster())));
    tasks.spawn("recovery", recover::at_start(Arc::clone(node)));
    tasks.spawn("restrictions of copies", copies::run(Arc::clone(node.cluster())));
    tasks.spawn("group recovery", placement::recovery::run(Arc::clone(node.placement())));
    tasks.spawn("clocks", watch::clocks(Arc::clone(node.cluster())));
    let db = node.db().clone();
    tasks.spawn("progress", cluster::progress::run(Arc::clone(node.cluster()), move || db.oldest_write()));
    tasks.spawn("link probes", cluster::progress::run_probes(Arc::clone(node.cluster())));
    tasks.spawn("metrics upkeep", cluster::exposition::run(Arc::clone(node.cluster())));
    tasks.spawn("meta fetch", watch::meta(Arc::clone(node.cluster())));
    tasks.spawn("definition contents", cluster::contents::run(Arc::clone(node.cluster())));
    tasks.spawn("meta operator", operator::run(Arc::clone(node.placement())));
    tasks.spawn("reconciler", reconcile::run(Arc::clone(node.storage())));
    tasks.spawn("disk space", upkeep::disk(Arc::clone(node.placement())));
    tasks.spawn("hibernation", upkeep::hibernation(Arc::clone(node.placement())));
    tasks.spawn("leadership", upkeep::leadership(Arc::clone(node.placement())));
    tasks.spawn("replica changes", mover::run(Arc::clone(node.placement())));
    tasks.spawn("loads", loads::run(Arc::clone(node.placement())));
    tasks.spawn("health monitor", api::admin::health::run(Arc::clone(node)));
    tasks.spawn("audit log", access::recorder::run(Arc::clone(node)));
    tasks.spawn("identity sync", access::freshness::run(Arc::clone(node)));
    tasks.spawn("issuers", access::issuers::run(Arc::clone(node)));
    tasks.spawn("query log", query_log::run(Arc::clone(node.query())));
    tasks.spawn("limits of series", series::run(Arc::clone(node.limits())));
    tasks.spawn("series memory", limits::memory::run(Arc::clone(node.limits())));
    tasks.spawn("usage", ledger::run(Arc::clone(node.limits())));
    tasks.spawn("shard maps", scaler::run(Arc::clone(node.placement())));
    tasks.spawn("age of keys", placement::keys::change::run(Arc::clone(node.placement())));
    tasks.spawn("key probes", keys::probe::run(Arc::clone(node.storage())));
    tasks.spawn("keys that are to be gone", placement::keys::shred::run(Arc::clone(node.placement())));
    tasks.spawn("checkpoint keeper", keeper::run(Arc::clone(node.storage())));
    tasks.spawn("retention rules", storage::retention::run(Arc::clone(node.storage())));
    tasks.spawn("backups", backup::jobs::run(Arc::clone(node.rules())));
    tasks.spawn("cold cache", storage::cold::cache::run(Arc::clone(node.storage())));
    tasks.spawn("cold tier", storage::cold::run(Arc::clone(node.storage())));
    tasks.spawn("compactor", compactor::run(Arc::clone(node.storage())));
    tasks.spawn("control group leaders", rules::group::run_leaders(Arc::clone(node.rules())));
    tasks.spawn("rule caches", rules::evaluator::run_cleanup(Arc::clone(node.rules())));
    tasks.spawn("cost plans", cost::guard::run(Arc::clone(node.rules())));
    tasks.spawn("usage of metrics", rules::group::usage_sender(node.rules()).run());
    tasks.spawn("control group checkpoints", rules::group::run_checkpoints(Arc::clone(node.rules())));
    tasks.spawn("emergency notifications", rules::emergency::run(Arc::clone(node.rules())));
    tasks.spawn("built-in alert rules", rules::builtin::run(Arc::clone(node.rules())));
    scraper::start(node.scraper());
    tasks.spawn("forwarding", forward::run(Arc::clone(node.forward())));
    if node.config().scrape.has_files() {
        tasks.spawn("scrape files", scraper::file::run(Arc::clone(node.scraper()), operator::default_limits(node.config())));
    }
    if let Some(period) = node.config().storage.scrub_period {
        tasks.spawn("scrubber", scrubber::run(Arc::clone(node.storage()), period));
    }
    if let Some(interval) = node.config().self_metrics.interval {
        tasks.spawn("own metrics", self_metrics::run(Arc::clone(node.ingest()), interval));
        tasks.spawn("fallback alerts", rules::builtin::fallback::run(Arc::clone(node.rules())));
        tasks.spawn("usage of workspaces", usage_report::run(Arc::clone(node.ingest()), interval));
    }
}

/// Stops a node so that its next start has nothing to replay: leadership away, requests done, checkpoints written, log purged.
async fn stop<L: Listen>(started: Started<L>, http_stop: CancellationToken, http: tokio::task::JoinHandle<Drained>) {
    let Started { node, rpc } = started;
    // First, because the last scrapes need shards that still have leaders, also when all nodes stop together.
    tokio::join!(scraper::stop(node.scraper()), rules::group::usage_sender(node.rules()).flush());
    node.begin_shutdown();
    upkeep::give_away(node.placement()).await;
    http_stop.cancel();
    if let Ok(drained) = http.await
        && drained.cut > 0
    {
        tracing::warn!(connections = drained.cut, "connections cut");
    }
    rules::group::usage_sender(node.rules()).flush_at_stop().await;
    node.tasks().drain(TASK_DRAIN).await;
    access::recorder::flush(&node).await;
    query_log::flush(node.query()).await;
    ledger::flush(&node).await;
    keeper::checkpoint_at_stop(&node).await;
    rules::group::checkpoint_all(node.rules()).await;
    let meta = node.meta_machine();
    if let Some(machine) = meta {
        keeper::checkpoint_meta(&node, &machine).await;
    }
    rpc.stop().await;
    if let Err(e) = node.db().flush() {
        tracing::warn!(error = %e, "cannot flush the chunk database");
    }
    node.db().stop_compactions();
    if let Err(e) = node.groups().shutdown().await {
        tracing::error!(error = %e, "cannot flush the Raft log");
    }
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
