//! A node from its start to its end: bind, find a place in a cluster, open what is stored, serve, drain.

mod pid_file;
mod replacement;
mod rpc_serve;

use crate::rpc::{NodeService, ProbeOnly};
use crate::services::Services;
use crate::{metrics, recover};
use api::access;
use api::admin::profiles::Sampler;
use api::replacement::web_guard;
use api::server::prefix::with_prefix;
use api::server::router::{self, Shared};
use api::server::serve::{Drained, ServeLimits, serve};
use api::{ApiHandle, ApiParts};
use base::config::{Address, Config, Replacement};
use base::host::{Host, Listen, System};
use base::signals::{StopOn, StopSignals};
use base::span::SpanExporter;
use base::task::essential;
use base::tls::{Tls, TlsError};
use base::{connections, data_directory};
use cluster::copies::Copies;
use cluster::exposition::Exposition;
use cluster::identity::{Identity, IdentityError};
use cluster::peers::Peers;
use cluster::{bootstrap, duplicates, floor, watch};
use control_groups::Machines;
use futures::TryFutureExt;
use futures::future::BoxFuture;
use limits::ledger;
use model::StoreId;
use placement::{operator, upkeep};
use query::log as query_log;
use raft::transport::Dialer;
use rpc_serve::RpcServer;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage::keys;
use storage::keys::{KeysError, NodeKeys};
use storage::shard::keeper;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Time that open HTTP requests get at the end.
const HTTP_DRAIN: Duration = Duration::from_secs(10);
/// Time that background tasks get at the end.
const TASK_DRAIN: Duration = Duration::from_secs(5);
const READINESS_POLL: Duration = Duration::from_millis(100);

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum AppError {
    /// A socket or a signal handler.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: &'static str,
        /// Why not.
        source: io::Error,
    },
    /// The data directory cannot be written.
    #[error("cannot write to the data directory {}: {source}; {}", path.display(), match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free some space or inodes on its volume",
        _ => "choose another with --data",
    })]
    DataDirectory {
        /// The directory.
        path: PathBuf,
        /// Why not.
        source: io::Error,
    },
    /// The data directory, or something in it, belongs to another user.
    #[error(transparent)]
    Denied(#[from] data_directory::AccessDenied),
    /// The identity file.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory is a copy of another node's.
    #[error(transparent)]
    Duplicate(#[from] duplicates::StartError),
    /// Other nodes have a binary that is too old.
    #[error(transparent)]
    Floor(#[from] floor::StartError),
    /// The keys of what is stored.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// Certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The data directory does not fit `--trial`, or its absence.
    #[error(transparent)]
    Trial(#[from] replacement::trial::TrialError),
    /// A socket cannot be opened.
    #[error("HTTP listener: {source} (--web.listen-address={address})")]
    Listen {
        /// Its address.
        address: Address,
        /// Why not.
        source: io::Error,
    },
    /// Another server has the port of `flotilla prometheus`.
    #[error("HTTP listener: {source} (--web.listen-address={address}); if Prometheus has the port, stop it, or run beside it with --trial")]
    PortOfPrometheus {
        /// The address.
        address: Address,
        /// The error of the system.
        source: io::Error,
    },
    /// The web configuration of `flotilla prometheus`.
    #[error("--web.config.file {}: {source}", path.display())]
    WebGuard {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: web_guard::WebGuardError,
    },
    /// The client that exports spans.
    #[error("--tracing.ca-file: {0}")]
    SpanExporter(base::client::ClientError),
    /// The database.
    #[error(transparent)]
    Database(#[from] database::OpenError),
    /// The operator's `prometheus.yml`, a file that it names, or the sources file.
    #[error(transparent)]
    ScrapeFiles(#[from] scraper::file::FileError),
}

/// Runs a node until it is told to stop; a second signal ends the process at once.
///
/// # Errors
/// See [`AppError`].
pub fn run(config: Config, stop_on: StopOn, sampler: Option<Box<dyn Sampler>>) -> BoxFuture<'static, Result<(), AppError>> {
    let data = config.node.data.clone();
    // RocksDB reports its errors only as text.
    let explain = move |error: AppError| {
        let denial = error.to_string().contains("Permission denied").then(|| data_directory::find_denial(&data));
        denial.flatten().map_or(error, AppError::Denied)
    };
    Box::pin(run_until_signal(config, stop_on, sampler).map_err(explain))
}

fn run_until_signal(config: Config, stop_on: StopOn, sampler: Option<Box<dyn Sampler>>) -> BoxFuture<'static, Result<(), AppError>> {
    Box::pin(async move {
        let io_error = |what| move |source| AppError::Io { what, source };
        let mut signals = StopSignals::listen(stop_on).map_err(io_error("signal handlers"))?;
        let hangups = signals.reload_on_hangup().map_err(io_error("signal handlers"))?;
        let exposition = metrics::install();
        let exporter = SpanExporter::new(&config).map_err(AppError::SpanExporter)?;
        tracing::info!(version = env!("CARGO_PKG_VERSION"), data = %config.node.data.display(), "starting Flotilla");
        replacement::trial::prepare_directory(&config)?;
        connections::raise_descriptor_limit();
        // Before anything is written: a wrong key or an older node leaves the directory as it is.
        NodeKeys::check(&config.node.data, config.storage.encryption_key_file.as_deref())?;
        let tls = Tls::open(&config)?;
        floor::check_start(&config, &Peers::dialling(dialer(&System, &tls))).await?;
        let prepared = pid_file::write(&config.node.data).and_then(|()| replacement::size_limit::mark_directory(&config));
        prepared.map_err(|source| AppError::DataDirectory { path: config.node.data.clone(), source })?;
        base::file_modes::close_existing(&config);
        let _certificates = AbortOnDropHandle::new(tokio::spawn(essential("certificates", tls.clone().watch(hangups.clone()))));
        let Door { shared, http, http_stop } = open_door(&config, &System, &tls).await?;
        let started = tokio::select! {
            started = start(config, &System, tls, &shared, exposition) => started?,
            signal = signals.next() => {
                tracing::info!(signal, "stopping before the node joined");
                return Ok(());
            }
        };
        started.node.profiles().install(sampler);
        started.node.cluster().tasks().spawn("readiness log", log_readiness(Arc::clone(&started.node)));
        started.node.cluster().tasks().spawn("memory guard", crate::memory_guard::run(Arc::clone(started.node.ingest())));
        if let Some(exporter) = exporter {
            started.node.cluster().tasks().spawn("span export", exporter.run(Arc::clone(started.node.cluster().tracer())));
        }
        if started.node.cluster().config().scrape.has_files() {
            let reloads = scraper::file::reload_on(Arc::clone(started.node.scraper()), hangups);
            started.node.cluster().tasks().spawn("reloads on SIGHUP", reloads);
        }
        if let Some(replacement) = started.node.cluster().config().replacement.clone() {
            started.node.cluster().tasks().spawn("history of Prometheus", replacement::run(Arc::clone(&started.node), shared, replacement));
        }
        let signal = tokio::select! {
            signal = signals.next() => signal,
            () = started.node.replacement().quit_requested() => "/-/quit",
        };
        tracing::info!(signal, "stopping");
        tokio::select! {
            () = stop(started, http_stop, http) => tracing::info!("stopped"),
            // A supervised node leaves impatience to its supervisor: a signal to the whole process group reaches it twice.
            signal = signals.next(), if stop_on == StopOn::InterruptOrTerminate => tracing::warn!(signal, "stopping at once"),
        }
        Ok(())
    })
}

/// Logs when the node first becomes ready.
async fn log_readiness(node: Arc<ApiHandle>) {
    while api::health::missing(&node).is_some() {
        tokio::time::sleep(READINESS_POLL).await;
    }
    tracing::info!(url = node.cluster().config().external_url(), "the node is ready");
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
    std::fs::create_dir_all(&config.node.data).map_err(|source| AppError::DataDirectory { path: config.node.data.clone(), source })?;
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
    let Replacement { route_prefix, external_path, mut listen_addresses, changes, web_file, .. } =
        config.replacement.clone().unwrap_or_default();
    if listen_addresses.is_empty() {
        listen_addresses.push(config.web.listen_address.clone());
    }
    let is_swap = config.replacement.as_ref().is_some_and(|replacement| replacement.trial.is_none());
    let mut http = Vec::new();
    for address in listen_addresses {
        let address = if config.replacement.is_some() { replacement::resolve_as_go(address).await } else { address };
        http.push(host.bind(&address).await.map_err(|source| match source.kind() {
            io::ErrorKind::AddrInUse if is_swap => AppError::PortOfPrometheus { address: address.clone(), source },
            _ => AppError::Listen { address: address.clone(), source },
        })?);
        tracing::info!(%address, tls = tls.web.is_some(), "listening for HTTP");
    }
    let shared = Shared::new(config.web.cors_origin.clone());
    let http_stop = CancellationToken::new();
    let limits =
        ServeLimits { connections: connections::HttpBudget::current(config).incoming, drain: HTTP_DRAIN, ..ServeLimits::default() };
    let routes = router::build(shared.clone().limited_to(changes)).merge(api::ui::files::router(crate::UI_ASSETS, &config.auth));
    let mut routes = with_prefix(routes, &route_prefix, &external_path);
    if let Some(path) = web_file {
        routes = web_guard::guard(routes, &path, config.auth.is_on).map_err(|source| AppError::WebGuard { path, source })?;
    }
    let serving = serve(http, tls.web.clone(), routes, limits, http_stop.clone().cancelled_owned());
    let http = tokio::spawn(essential("HTTP server", serving));
    Ok(Door { shared, http, http_stop })
}

async fn bind_rpc<H: Host>(config: &mut Config, host: &H, tls: &Tls, dialer: &Dialer) -> Result<RpcServer<H::Listener>, AppError> {
    let failed = |source| AppError::Io { what: "RPC listener", source };
    let default = config.replacement.as_ref().and_then(|replacement| replacement.default_rpc_address.as_ref());
    let listener = match host.bind(&config.rpc.listen_address).await {
        // Several Prometheus servers on one host differ only in their HTTP ports.
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && default == Some(&config.rpc.listen_address) => {
            let ip = config.rpc.listen_address.host().to_owned();
            let listener = host.bind(&Address::new(&ip, 0)).await.map_err(failed)?;
            let address = Address::new(&ip, listener.port().map_err(failed)?);
            tracing::info!(%address, "the default RPC port is in use, so the node takes another");
            config.rpc.listen_address = address.clone();
            config.rpc.advertise_address = address;
            listener
        }
        bound => bound.map_err(failed)?,
    };
    listener.limit_stalls().map_err(failed)?;
    Ok(RpcServer::new(listener, tls.rpc.as_ref().map(|rpc| Arc::clone(&rpc.acceptor)), dialer.traffic().clone()))
}

fn dialer(host: &impl Host, tls: &Tls) -> Dialer {
    tls.rpc.as_ref().map_or_else(|| host.dialer(), |rpc| rpc.connector.dialer())
}

/// A node that serves.
struct Started<L: Listen> {
    node: Arc<ApiHandle>,
    services: Services,
    rpc: RpcServer<L>,
}

async fn start<H: Host>(
    mut config: Config,
    host: &H,
    tls: Tls,
    shared: &Shared,
    exposition: Option<Exposition>,
) -> Result<Started<H::Listener>, AppError> {
    let mut identity = Identity::open(&config.node.data)?;
    let dialer = dialer(host, &tls);
    let peers = Peers::dialling(dialer.clone());
    let mut bound = None;
    if identity.membership.is_none() {
        let rpc = bound.insert(bind_rpc(&mut config, host, &tls, &dialer).await?);
        let callers = Arc::default();
        let key_id = NodeKeys::check(&config.node.data, config.storage.encryption_key_file.as_deref())?;
        let reply = bootstrap::probe_reply(&config, &identity, key_id.clone());
        let probes = rpc.serve_probes(ProbeOnly { reply, callers: Arc::clone(&callers) });
        let found = bootstrap::find_place(&config, &identity, &key_id, &peers, &callers, |reason| shared.waiting(reason)).await;
        let membership = found.map_err(floor::StartError::OldNodes)?;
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
        None => bind_rpc(&mut config, host, &tls, &dialer).await?,
    };
    let machines = Machines::default();
    let services = Services::new(database::open(config, host, identity, peers, heard, exposition, Arc::new(machines.clone()))?);
    let node = Arc::new(api_handle(&services, machines.clone()));
    scraper::file::load(node.scraper())?;
    rpc.serve(NodeService::new(Arc::clone(&node), Arc::clone(&services.backups)), node.cluster().groups().inbox());
    operator::refresh_peers(node.placement());
    database::open_meta(&services.db, heard.is_some()).await?;
    keys::restart::note_stored(node.storage());
    api::admin::health::report_certificates(&node, tls);
    access::grants::enforce(&node);
    services.db.spawn_tasks();
    services.spawn_tasks(machines);
    spawn_tasks(&node);
    shared.set_node(Arc::clone(&node));
    Ok(Started { node, services, rpc })
}

/// What the other nodes that this one was told of remember of its log; none if none answers at once.
async fn remembered(config: &Config, identity: &Identity, peers: &Peers) -> Option<u64> {
    let membership = identity.membership.as_ref()?;
    let cluster_id = membership.cluster_id.as_ref()?;
    watch::synced_elsewhere(peers, bootstrap::known_nodes(config, identity), cluster_id, StoreId(membership.store_id)).await
}

fn api_handle(services: &Services, control_machines: Machines<rules::group::WorkspaceState>) -> ApiHandle {
    ApiHandle::new(ApiParts {
        db: Arc::clone(&services.db),
        control_machines,
        rule_definitions: Arc::clone(&services.rule_definitions),
        rules: Arc::clone(&services.rules),
        scraper: Arc::clone(&services.scraper),
        forward: Arc::clone(&services.forward),
        cost: Arc::clone(&services.cost),
        build: crate::BUILD,
    })
}

fn spawn_tasks(node: &Arc<ApiHandle>) {
    let tasks = node.cluster().tasks();
    tasks.spawn("recovery", recover::at_start(Arc::clone(node)));
    tasks.spawn("health monitor", api::admin::health::run(Arc::clone(node)));
    tasks.spawn("agreement", api::admin::health::compare_with_cluster(Arc::clone(node)));
    tasks.spawn("audit log", access::recorder::run(Arc::clone(node)));
    tasks.spawn("expired tokens", access::expired_tokens::run(Arc::clone(node)));
    tasks.spawn("identity sync", access::freshness::run(Arc::clone(node)));
    tasks.spawn("addresses of workspaces", access::addresses::run(Arc::clone(node)));
    tasks.spawn("issuers", access::issuers::run(Arc::clone(node)));
}

/// Stops a node so that its next start has nothing to replay: leadership away, requests done, checkpoints written, log purged.
async fn stop<L: Listen>(started: Started<L>, http_stop: CancellationToken, http: tokio::task::JoinHandle<Drained>) {
    let Started { node, services, rpc } = started;
    node.cluster().announce_stop();
    cluster::duty::note_stop(node.cluster()).await;
    let delay = node.cluster().config().web.shutdown_delay;
    if !delay.is_zero() {
        tracing::info!(seconds = delay.as_secs_f64(), "not ready, but serving until --web.shutdown-delay has passed");
        tokio::time::sleep(delay).await;
    }
    // First, because the last scrapes need shards that still have leaders, also when all nodes stop together.
    tokio::join!(scraper::stop(node.scraper()), services.usage_sender().flush());
    node.cluster().begin_shutdown();
    upkeep::give_away(node.placement()).await;
    http_stop.cancel();
    if let Ok(drained) = http.await
        && drained.cut > 0
    {
        tracing::warn!(connections = drained.cut, "connections cut");
    }
    services.usage_sender().flush_at_stop().await;
    node.cluster().tasks().drain(TASK_DRAIN).await;
    access::recorder::flush(&node).await;
    query_log::flush(node.query()).await;
    ledger::flush(node.limits()).await;
    keeper::checkpoint_at_stop(node.storage()).await;
    services.db.control_replicas.checkpoint_all(node.cluster()).await;
    let meta = node.storage().meta_machine();
    if let Some(machine) = meta {
        keeper::checkpoint_meta(node.storage(), &machine).await;
    }
    rpc.stop().await;
    if let Err(e) = node.storage().db().flush() {
        tracing::warn!(error = %e, "cannot flush the chunk database");
    }
    node.storage().db().stop_compactions();
    if let Err(e) = node.cluster().groups().shutdown().await {
        tracing::error!(error = %e, "cannot flush the Raft log");
    }
}
