//! One run from the first start to the verdict.

pub mod roll;
pub mod soak;

use crate::check::Breach;
use crate::check::workload::Workload;
use crate::client::Client;
use crate::client::admin::NotCreated;
use crate::cluster::disk::Disk;
use crate::cluster::machine::Machine;
use crate::cluster::{Cluster, ClusterError, Setup};
use crate::nemesis::{Asked, Class, Fault, Nemesis, Pace};
use crate::report::availability;
use crate::report::coverage;
use crate::report::html::{self, Page};
use crate::report::tally::Tally;
use crate::report::{Figures, Report};
use crate::util::history::History;
use crate::util::tool::ToolError;
use crate::workloads::alerts::{self, Alerts};
use crate::workloads::audit;
use crate::workloads::backups::{self, Operator};
use crate::workloads::clocks;
use crate::workloads::cold::{self, Cold};
use crate::workloads::digests;
use crate::workloads::forward::{self, Forward};
use crate::workloads::load::{self, Beside, Shared};
use crate::workloads::meta;
use crate::workloads::metering;
use crate::workloads::quotas;
use crate::workloads::records;
use crate::workloads::scrapes::{self, Scrapes};
use crate::workloads::watch::check_violations;
use model::clock::{Clock, SystemClock};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

const START_MAX: Duration = Duration::from_secs(90);
const RECOVER_MAX: Duration = Duration::from_secs(120);
const READY_POLL: Duration = Duration::from_millis(100);
/// Free space that a node with a small disk wants.
const MIN_FREE: &str = "256MiB";
/// Silence after which a node is replaced, longer than any fault that it comes back from.
const REPLACE_AFTER: &str = "20s";
/// How far ahead a workspace's new number of shards holds: within the run.
const SCALE_LEAD: &str = "10s";
/// Time in which the cluster has every replica again after the last heal.
const WHOLE_MAX: Duration = Duration::from_secs(60);
/// How long a write just before a power loss may take.
const FRESH_MAX: Duration = Duration::from_secs(10);
/// The longest time for which all clocks are a year ahead. A short run uses half of its own length.
const AHEAD_MAX: Duration = Duration::from_secs(45);

/// What to run.
#[derive(Debug, Clone)]
pub struct Options {
    /// Number of nodes.
    pub nodes: usize,
    /// How long load and faults go on.
    pub time: Duration,
    /// Seed of everything.
    pub seed: u64,
    /// Samples a second.
    pub rate: u64,
    /// The node's binary.
    pub binary: PathBuf,
    /// Another version of it, which rolling restarts put in place of the first and back.
    pub new_binary: Option<PathBuf>,
    /// Where everything goes; exists.
    pub out: PathBuf,
    /// Workloads beside the samples.
    pub beside: Beside,
    /// The faults that are asked for.
    pub nemesis: Asked,
    /// What there is to cause them with.
    pub machine: Machine,
}

impl Options {
    /// What the nodes stand on, for the faults that are asked for.
    fn setup(&self) -> Setup {
        let has = |class| self.nemesis.has(class);
        let disks = has(Class::Disk) && self.machine.disks.is_ok();
        let changes = has(Class::Disk) || has(Class::Files) || has(Class::Membership);
        let flag = |on: bool, name: &str, value: &str| on.then(|| [name.to_string(), value.to_string()]);
        let beside = self.workloads();
        let scales = has(Class::Membership) || beside.backups;
        // An earlier version of the binary does not know the flag, and starts workspaces with three shards by itself.
        let has_three_shards = self.nodes >= 3 && self.new_binary.is_none();
        let scale = [flag(scales, "--cluster.scale-lead", SCALE_LEAD), flag(has_three_shards, "--cluster.initial-shards", "3")];
        let deletes = (beside.deletes || beside.backups || beside.cold).then(|| "--web.enable-admin-api=true".to_string());
        let egress = (beside.alerts || beside.forward).then(|| "--egress.allow=127.0.0.0/8".to_string());
        let store = beside.backups.then(|| format!("--backup.url=file://{}", self.store().display()));
        let scraping = beside.scrapes.then(|| scrapes::flags(&self.out)).into_iter().flatten();
        let stores = store.into_iter().chain(beside.cold.then(|| cold::flags(&self.out)).into_iter().flatten());
        let flags = [flag(disks, "--storage.min-free", MIN_FREE), flag(changes, "--cluster.replace-after", REPLACE_AFTER)];
        Setup {
            nodes: self.nodes,
            binary: self.binary.clone(),
            new_binary: self.new_binary.clone(),
            out: self.out.clone(),
            seed: self.seed,
            switched: self.machine.tun.is_ok(),
            direct: false,
            disks,
            clocks: (has(Class::Clock)
                || beside.clocks
                || self.nemesis.kinds.iter().any(|kind| matches!(kind, Fault::DiskSlow | Fault::DiskStall)))
                && self.machine.clocks.is_ok(),
            flags: flags.into_iter().chain(scale).flatten().flatten().chain(deletes).chain(egress).chain(stores).chain(scraping).collect(),
        }
    }

    /// The workloads that run. With two binaries, those are left out that the earlier one may not support.
    fn workloads(&self) -> Beside {
        let common = Beside {
            alerts: false,
            scrapes: false,
            forward: false,
            backups: false,
            cancels: false,
            cold: false,
            clocks: false,
            ..self.beside
        };
        if self.new_binary.is_some() { common } else { self.beside }
    }

    fn plan(&self) -> coverage::Plan<'_> {
        let has_new_binary = self.new_binary.is_some();
        coverage::Plan { nodes: self.nodes, time: self.time, rate: self.rate, has_new_binary, nemesis: &self.nemesis }
    }

    /// The folder of the backup store.
    fn store(&self) -> PathBuf {
        self.out.join("backups")
    }

    /// The line that runs this again.
    fn line(&self) -> String {
        let (nodes, time, seed, rate) = (self.nodes, self.time.as_secs(), self.seed, self.rate);
        format!(
            "jepsen run --nodes {nodes} --time {time}s --seed {seed} --rate {rate} --workload {} --nemesis {}",
            self.beside, self.nemesis.text
        )
    }
}

/// Why there is no verdict.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A file or program.
    #[error("{path}: {source}")]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// Building the node failed.
    #[error("cargo build of flotilla: {status}")]
    Build {
        /// Cargo's status.
        status: std::process::ExitStatus,
    },
    /// Setting up the nodes failed.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The HTTP client cannot be built.
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    /// The fresh cluster did not come up.
    #[error("{0}")]
    NotStarted(String),
    /// A workspace that the run needs was not created.
    #[error(transparent)]
    Workspace(#[from] NotCreated),
    /// The alerting workload did not start.
    #[error(transparent)]
    Alerts(#[from] alerts::StartError),
    /// The scraping workload did not start.
    #[error(transparent)]
    Scrapes(#[from] scrapes::StartError),
    /// The forwarding workload did not start.
    #[error(transparent)]
    Forward(#[from] forward::StartError),
    /// The harness cannot create or hide the cold store.
    #[error("cold store: {0}")]
    Cold(std::io::Error),
    /// Somebody stopped the run.
    #[error("stopped by {0}")]
    Interrupted(&'static str),
    /// The harness itself failed.
    #[error("the harness failed: {0}")]
    Harness(String),
    /// A system program that the harness needs.
    #[error(transparent)]
    Tool(#[from] ToolError),
}

/// Runs, checks, and reports. The nodes are gone when this returns.
///
/// # Errors
/// When there can be no verdict: nothing to run, a cluster that never started, or a failure of the harness.
pub async fn run(options: Options) -> Result<Report, RunError> {
    let cluster = Arc::new(Cluster::prepare(options.setup()).await?);
    std::fs::create_dir_all(options.store()).map_err(|source| RunError::File { path: options.store(), source })?;
    if options.workloads().scrapes {
        let path = scrapes::file(&options.out);
        scrapes::scenario::prepare(&path).map_err(|source| RunError::File { path, source })?;
    }
    if options.workloads().cold {
        cold::prepare(&options.out).map_err(RunError::Cold)?;
    }
    let client = Client::new(&cluster.addresses())?;
    start_all(&cluster).await?;
    first_ready(&cluster, &client).await?;
    let path = options.out.join("history.jsonl");
    let history = History::create(&path).map_err(|source| RunError::File { path: path.clone(), source })?;
    let workload = Workload::plan(options.seed, options.rate, SystemClock::default().now_ms());
    let mut shared = Shared::new(workload, client, history);
    shared.beside = options.workloads();
    let shared = Arc::new(shared);
    let mut figures = drive(&options, &cluster, &shared).await?;
    shared.history.flush();
    let judged = availability::judge(&path, options.nodes);
    figures.availability = judged.map_err(|source| RunError::File { path, source })?;
    for (breach, text) in figures.availability.breaches() {
        shared.findings.note(breach, 0, 0, || text);
    }
    if let Some(broken) = figures.faults.broken.first() {
        return Err(RunError::Harness(broken.clone()));
    }
    cluster.note_panics(&shared.findings);
    let report = Report::new(&shared, &figures, coverage::lacks(&options.plan(), &shared, &figures, &Tally::of(&shared, &figures)));
    let (leaders, properties) = (shared.watch.samples(), &report.tally().properties);
    let page = Page { text: report.text(), repeat: &figures.repeat, bands: &figures.faults.bands, properties, leaders: &leaders };
    let path = options.out.join("report.html");
    let written = html::page(&options.out.join("history.jsonl"), &page).and_then(|html| std::fs::write(&path, html));
    written.map_err(|source| RunError::File { path, source })?;
    Ok(report)
}

/// Starts a cluster with everything below `setup.out`, which is made, and waits until it is ready. Nothing breaks it.
///
/// # Errors
/// If it cannot be set up or does not come up.
pub async fn local(setup: Setup) -> Result<Cluster, RunError> {
    local_with_spares(setup, 0).await
}

/// As [`local`], with further nodes that are not started. Each joins when it is.
///
/// # Errors
/// See [`local`].
pub async fn local_with_spares(setup: Setup, spares: usize) -> Result<Cluster, RunError> {
    std::fs::create_dir_all(&setup.out).map_err(|source| RunError::File { path: setup.out.clone(), source })?;
    let nodes = setup.nodes;
    let mut cluster = Cluster::prepare(Setup { direct: true, nodes: nodes + spares, ..setup }).await?;
    cluster.initial_nodes = nodes;
    start_all(&cluster).await?;
    first_ready(&cluster, &Client::new(&cluster.addresses()[..nodes])?).await?;
    Ok(cluster)
}

async fn drive(options: &Options, cluster: &Arc<Cluster>, shared: &Arc<Shared>) -> Result<Figures, RunError> {
    let (stop, stopped) = watch::channel(false);
    let alerts = if shared.beside.alerts { Some(Alerts::start(cluster, shared, &stopped).await?) } else { None };
    let scrapes = if shared.beside.scrapes { Some(Scrapes::start(cluster, shared).await?) } else { None };
    let forward = if shared.beside.forward { Some(Forward::start(cluster, shared).await?) } else { None };
    let mut operator = JoinSet::new();
    if shared.beside.backups {
        let id = shared.client.create_workspace(0, &format!("jepsen-backups-{}", shared.workload.run())).await?;
        operator.spawn(backups::prepare(shared, id, options.store(), stopped.clone()).await);
    }
    let mut tier = JoinSet::new();
    if shared.beside.cold {
        let id = shared.client.create_workspace(0, &format!("jepsen-cold-{}", shared.workload.run())).await?;
        tier.spawn(Cold::start(shared, id, options.out.clone(), stopped.clone()).await);
    }
    let load = load::start(shared, &stopped);
    let nemesis = Nemesis::new(Arc::clone(shared), Arc::clone(cluster), &options.nemesis);
    let end = Instant::now() + options.time;
    let faults = nemesis.run(end, Pace::of(options.time)).await;
    tokio::time::sleep_until(end).await;

    let healed = Instant::now();
    cluster.links.heal_all();
    stop.send_replace(true);
    start_all(cluster).await?;
    let mut figures = Figures { faults, time: options.time, repeat: options.line(), ..Figures::default() };
    let ready = all_ready(cluster, shared, "after the last heal").await;
    figures.final_recovery = healed.elapsed();
    load.join_all().await;
    let operator = operator.join_all().await.pop();
    let tier = tier.join_all().await.pop().transpose().map_err(RunError::Cold)?;
    figures.meta = meta::examine(shared);
    figures.erased = shared.erasures.figures();
    figures.final_whole = if ready { whole(cluster, shared, healed).await } else { None };
    if let Some(alerts) = alerts.filter(|_| ready) {
        figures.alerts = alerts.check(shared, figures.faults.total()).await;
    }
    if let Some(scrapes) = scrapes.filter(|_| ready) {
        let cuts = figures.faults.bands.iter().filter(|band| band.fault == Fault::Clients).map(|band| band.began_us..band.ended_us);
        figures.scrapes = Box::pin(scrapes.check(shared, cuts, async || kill_one(options, cluster, shared).await)).await;
    }
    if let Some(tier) = tier.as_ref().filter(|_| ready) {
        tier.await_cold("after the last heal").await;
    }
    if ready && examine(cluster, shared, &mut figures).await? {
        if let Some(forward) = forward {
            figures.forwarded = forward.check(shared).await;
        }
        figures.limited = quotas::check(shared).await;
        figures.metered = metering::check(shared).await;
        check_invariants(shared).await;
        if shared.beside.clocks && cluster.setup().clocks {
            figures.points_after_jump = clocks::jump(cluster, shared, AHEAD_MAX.min(options.time / 2)).await?;
        }
        // A cluster that is stuck at the wrong time would only run into more timeouts.
        if shared.findings.count(Breach::Clock) == 0 {
            last_checks(shared, operator, tier, &mut figures).await?;
        }
    }
    cluster.reap(&shared.findings).await;
    cluster.stop_all().await;
    figures.version_changes = cluster.version_changes();
    figures.excused_ends = (0..options.nodes).map(|node| cluster.excused_ends(node)).sum();
    Ok(figures)
}

/// Kills a node for a while, and waits until it is back. Returns false if the others would have no majority.
async fn kill_one(options: &Options, cluster: &Cluster, shared: &Shared) -> bool {
    let node = options.seed as usize % options.nodes;
    if options.nodes < 3 || !cluster.kill(node).await {
        return false;
    }
    tokio::time::sleep(scrapes::scenario::DEATH).await;
    // A node that cannot be started shows as one that is never ready.
    let _reported = cluster.start(node).await;
    all_ready(cluster, shared, "after the death of a scraping node").await
}

/// Runs the checks that also show that backups, cold days, the audit log and the samples have survived a jump of all clocks.
async fn last_checks(shared: &Shared, operator: Option<Operator>, tier: Option<Cold>, figures: &mut Figures) -> Result<(), RunError> {
    if let Some(operator) = operator {
        operator.finish().await.map_err(|error| RunError::Harness(format!("backup store: {error}")))?;
    }
    if let Some(tier) = tier {
        figures.cold = tier.finish().await.map_err(RunError::Cold)?;
    }
    figures.recorded = records::check(shared).await;
    figures.probed = audit::probe_nans(shared).await;
    check_invariants(shared).await;
    Ok(())
}

/// Waits until every group has all of its replicas on stores that answer; how long after the heal that was.
async fn whole(cluster: &Cluster, shared: &Shared, healed: Instant) -> Option<Duration> {
    let deadline = Instant::now() + WHOLE_MAX;
    loop {
        // Until this restart, the node may be unable to store new replicas.
        if digests::restart_if_asked(cluster, shared).await {
            all_ready(cluster, shared, "after the restart that a damaged node asked for").await;
        }
        let stores = shared.client.stores().await.unwrap_or_default();
        let status = shared.client.status(0).await;
        match status {
            Ok(status) if status.is_whole(&stores) => return Some(healed.elapsed()),
            _ if Instant::now() >= deadline => {
                shared.findings.note(Breach::NotRecovered, u64::MAX, 1, || {
                    format!("{WHOLE_MAX:?} after the last heal not every group has its replicas: {status:?}")
                });
                return None;
            }
            _ => tokio::time::sleep(READY_POLL).await,
        }
    }
}

/// Reads everything back: as it is, after a SIGKILL of all nodes, and after a graceful stop of all, which ends in checkpoints.
///
/// False if the cluster did not come back in between.
async fn examine(cluster: &Cluster, shared: &Shared, figures: &mut Figures) -> Result<bool, RunError> {
    check_invariants(shared).await;
    figures.points_audited += audit::read_all(shared, "at the end").await;
    figures.digests += digests::compare(cluster, shared, "at the end").await;

    cluster.reap(&shared.findings).await;
    let nodes: Vec<usize> = (0..cluster.specs().len()).collect();
    let has_disks = cluster.disk(0).is_some();
    let stage = if has_disks { "after a power loss of all nodes" } else { "after a kill of all nodes" };
    // A missing sync loses only what is fresh: the kernel has written the rest by now.
    for node in &nodes {
        let late = Instant::now() + FRESH_MAX;
        load::canary(shared, *node, || Instant::now() >= late).await;
    }
    let cut = cut_all(cluster);
    cluster.kill_together(&nodes).await;
    cut?;
    nodes.iter().filter_map(|node| cluster.disk(*node)).try_for_each(Disk::remount)?;
    figures.final_power_losses = u64::from(has_disks);
    let Some(took) = restart(cluster, shared, stage).await? else { return Ok(false) };
    figures.restart_killed = took;
    figures.points_audited += audit::read_all(shared, stage).await;
    figures.digests += digests::compare(cluster, shared, stage).await;

    cluster.reap(&shared.findings).await;
    for (node, ended) in cluster.stop_all().await {
        figures.slow_stops += usize::from(ended.is_none());
        cluster.note_end(node, ended, &shared.findings);
    }
    let Some(took) = restart(cluster, shared, "after a graceful stop").await? else { return Ok(false) };
    figures.restart_stopped = took;
    figures.points_audited += audit::read_all(shared, "after a graceful stop").await;
    Ok(true)
}

/// Takes the power of all disks away at one moment.
fn cut_all(cluster: &Cluster) -> Result<(), ToolError> {
    let disks = (0..cluster.specs().len()).filter_map(|node| cluster.disk(node));
    std::thread::scope(|scope| {
        let cuts: Vec<_> = disks.map(|disk| scope.spawn(move || disk.cut_power())).collect();
        cuts.into_iter().try_for_each(|cut| cut.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Starts all nodes; how long it took until they were ready, none if they never were.
async fn restart(cluster: &Cluster, shared: &Shared, stage: &str) -> Result<Option<Duration>, ClusterError> {
    let began = Instant::now();
    start_all(cluster).await?;
    Ok(all_ready(cluster, shared, stage).await.then(|| began.elapsed()))
}

async fn start_all(cluster: &Cluster) -> Result<(), ClusterError> {
    for node in 0..cluster.initial_nodes {
        cluster.start(node).await?;
        cluster.resume(node).await;
    }
    Ok(())
}

/// Waits for a fresh cluster: if it does not come up there is nothing to test.
async fn first_ready(cluster: &Cluster, client: &Client) -> Result<(), RunError> {
    let findings = crate::check::Findings::default();
    let waited = wait_ready(client, START_MAX, async || {
        cluster.reap(&findings).await;
        findings.evidence().into_iter().next()
    })
    .await;
    waited.map_err(RunError::NotStarted)
}

async fn all_ready(cluster: &Cluster, shared: &Shared, stage: &str) -> bool {
    let waited = wait_ready(&shared.client, RECOVER_MAX, async || cluster.revive(&shared.findings).await.err()).await;
    if let Err(missing) = &waited {
        shared.findings.note(Breach::NotRecovered, u64::MAX, 0, || format!("{stage}: {missing}"));
    }
    waited.is_ok()
}

/// Polls until all nodes say ready; `give_up` may end the wait early with a reason.
async fn wait_ready(client: &Client, patience: Duration, give_up: impl AsyncFn() -> Option<String>) -> Result<(), String> {
    let deadline = Instant::now() + patience;
    for node in 0..client.nodes() {
        while let Err(answer) = client.ready(node).await {
            if let Some(reason) = give_up().await {
                return Err(reason);
            }
            if Instant::now() >= deadline {
                return Err(format!("node-{} was not ready within {} s: {answer}", node + 1, patience.as_secs()));
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }
    Ok(())
}

async fn check_invariants(shared: &Shared) {
    for node in 0..shared.client.nodes() {
        if let Ok(text) = shared.client.metrics(node).await {
            check_violations(&shared.findings, node, &text);
        }
    }
}
