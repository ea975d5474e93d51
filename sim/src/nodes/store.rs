//! One store of whole nodes: what survives its process, its process, and work done inside it.

use super::bucket::Bucket;
use super::cold;
use super::host::SimHost;
use super::scrapes;
use crate::clock::SimClock;
use crate::disk::LogDisk;
use crate::network::{HTTP_PORT, RPC_PORT, host_of};
use crate::plan::Plan;
use crate::random::Random;
use crate::stage::Stage;
use crate::watch::Watch;
use api::ApiHandle;
use base::config::{Config, FileArgs, Flags};
use clap::{Args as _, FromArgMatches as _};
use cluster::copies::Copies;
use cluster::exposition::Exposition;
use cluster::identity::{Identity, Membership};
use model::{ReplicaId, ShardId, StoreId};
use parking_lot::Mutex;
use raft::GroupStatus;
use std::io;
use std::path::Path;
use std::sync::Arc;
use storage::shard::keeper;
use tokio::sync::{Notify, mpsc};

/// Work that may wait for a node.
const INSIDE_WAITING_MAX: usize = 16;

/// Work in a node's own process.
#[derive(Clone, Copy, Debug)]
pub(super) enum Inside {
    Checkpoint(ShardId),
    Transfer(ShardId, ReplicaId),
}

#[derive(Debug)]
struct Running {
    node: Arc<ApiHandle>,
    boot: u64,
    inside: mpsc::Sender<Inside>,
    stop: Arc<Notify>,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) clock: SimClock,
    log: Mutex<Arc<LogDisk>>,
    running: Arc<Mutex<Option<Running>>>,
    fatal: Arc<Mutex<Option<String>>>,
    boots: Mutex<u64>,
    /// What the cluster calls the store that its disk is, once its node was ready.
    known_as: Arc<Mutex<Option<StoreId>>>,
    config: Config,
    bucket: Option<Arc<Bucket>>,
}

impl Store {
    /// One with empty disks; its database of chunks is below `directory`. `flags` override those that all nodes have.
    pub(super) fn new(
        id: StoreId,
        stage: &Stage,
        directory: &Path,
        flags: Vec<String>,
        bucket: Option<Arc<Bucket>>,
    ) -> Result<Self, String> {
        let plan = &stage.plan;
        let pace = Random::new(plan.seed, &format!("disk {id}"));
        let config = config(directory, id, flags)?;
        if plan.stores == 2 {
            found_as_pair(&config, id).map_err(|error| error.to_string())?;
        }
        // The invariants cannot read an encrypted log.
        let watch = if config.storage.encryption_key_file.is_some() { Watch::unchecked() } else { stage.watch.clone() };
        Ok(Self {
            clock: SimClock::default(),
            log: Mutex::new(LogDisk::new(id, watch, pace, plan.sync_ms_max)),
            running: Arc::default(),
            fatal: Arc::default(),
            boots: Mutex::default(),
            known_as: Arc::default(),
            config,
            bucket,
        })
    }

    /// Starts the node from what the disks hold; runs until it is dropped. Calls `on_start` once the node serves.
    ///
    /// # Errors
    /// It cannot start.
    pub(super) async fn run(self: Arc<Self>, exposition: Option<Exposition>, on_start: impl FnOnce(&ApiHandle)) -> turmoil::Result {
        let boot = {
            let mut boots = self.boots.lock();
            *boots += 1;
            *boots
        };
        let host = SimHost { clock: self.clock.clone(), log: self.log(), fatal: Arc::clone(&self.fatal) };
        let (running, known_as) = (Arc::clone(&self.running), Arc::clone(&self.known_as));
        let (log, bucket) = (self.log(), self.bucket.clone());
        let serving = async move |node: Arc<ApiHandle>| {
            if let Some(bucket) = bucket {
                node.storage().cold().intercept(bucket.connect(log.store));
            }
            log.watch.with(|watcher| watcher.meta_views.insert(log.store, node.cluster().meta().clone()));
            on_start(&node);
            *known_as.lock() = Some(node.cluster().store_id());
            let (inside, mut queue) = mpsc::channel(INSIDE_WAITING_MAX);
            let worker = Arc::clone(&node);
            tokio::spawn(async move {
                while let Some(work) = queue.recv().await {
                    do_inside(&worker, work).await;
                }
            });
            let stop = Arc::<Notify>::default();
            *running.lock() = Some(Running { node, boot, inside, stop: Arc::clone(&stop) });
            stop.notified().await;
        };
        Box::pin(node::app::run_on(self.config.clone(), &host, exposition, serving)).await?;
        self.forget_process();
        // turmoil drops the remaining tasks, which keep the databases open, only if the host still runs when it crashes.
        std::future::pending().await
    }

    /// Begins a graceful stop of the node. It has ended when [`Self::node`] returns `None`.
    pub(super) fn begin_stop(&self) {
        if let Some(running) = &*self.running.lock() {
            running.stop.notify_one();
        }
    }

    /// Its log's disk.
    pub(super) fn log(&self) -> Arc<LogDisk> {
        Arc::clone(&self.log.lock())
    }

    /// Whether the process wants to be stopped: it no longer knows what is durable.
    pub(super) fn is_fatal(&self) -> bool {
        self.fatal.lock().is_some()
    }

    /// Its node, while it runs and is ready.
    pub(super) fn node(&self) -> Option<Arc<ApiHandle>> {
        self.running.lock().as_ref().map(|running| Arc::clone(&running.node))
    }

    /// The process goes, before its power is cut.
    pub(super) fn forget_process(&self) {
        drop(self.running.lock().take());
    }

    /// What is left after its power was cut.
    pub(super) fn after_power_cut(&self) {
        let after = self.log.lock().crash();
        *self.log.lock() = after;
        *self.fatal.lock() = None;
    }

    /// What the cluster calls it; none before it has joined.
    pub(super) fn known_as(&self) -> Option<StoreId> {
        *self.known_as.lock()
    }

    /// Puts empty disks in place of its own, while it has no power.
    ///
    /// # Errors
    /// What it stored cannot be removed.
    pub(super) fn replace_disks(&self) -> io::Result<()> {
        let empty = self.log.lock().replaced();
        *self.log.lock() = empty;
        *self.known_as.lock() = None;
        std::fs::remove_dir_all(&self.config.node.data)
    }

    /// Puts `log` in place of its log's disk, while it has no power.
    pub(super) fn replace_log(&self, mut log: LogDisk) {
        let mut own = self.log.lock();
        log.store = own.store;
        *own = Arc::new(log);
    }

    /// Its data directory, which holds everything but the log.
    pub(super) fn data(&self) -> &Path {
        &self.config.node.data
    }

    /// Which start of the store that is, and what its groups tell of themselves.
    pub(super) fn statuses(&self) -> Vec<(u64, GroupStatus)> {
        let running = self.running.lock();
        let of = |running: &Running| running.node.cluster().groups().list().iter().map(|group| (running.boot, group.status())).collect();
        running.as_ref().map(of).unwrap_or_default()
    }

    /// Has the node do something; false if it does not run or has too much to do.
    pub(super) fn inside(&self, work: Inside) -> bool {
        self.running.lock().as_ref().is_some_and(|running| running.inside.try_send(work).is_ok())
    }
}

async fn do_inside(node: &ApiHandle, work: Inside) {
    match work {
        Inside::Checkpoint(shard) if shard == ShardId::META => {
            let machine = node.storage().meta_machine();
            if let Some(machine) = machine {
                keeper::checkpoint_meta(node.storage(), &machine).await;
            }
        }
        Inside::Checkpoint(shard) => {
            if let Some(local) = node.storage().shards().get(shard) {
                keeper::checkpoint(&local).await;
            } else {
                node.control_replicas().checkpoint_all(node.cluster()).await;
            }
        }
        Inside::Transfer(shard, to) => {
            if let Some(group) = node.cluster().groups().group(shard) {
                let _ = group.transfer_leader(to).await;
            }
        }
    }
}

/// Two nodes refuse to bootstrap, so this writes the identity with which version 0.5.0 began such a cluster.
fn found_as_pair(config: &Config, id: StoreId) -> Result<(), Box<dyn std::error::Error>> {
    let founders = [1, 2].map(|store| (format!("{}:{RPC_PORT}", host_of(StoreId(store))), format!("disk-{store}")));
    let membership = Membership { store_id: id.0, cluster_id: None, founders: founders.into(), peers: [].into() };
    std::fs::create_dir_all(&config.node.data)?;
    let mut identity = Identity::open(&config.node.data)?;
    Copies::begin(config, &membership)?;
    identity.incarnation = format!("disk-{}", id.0);
    identity.membership = Some(membership);
    Ok(identity.store(&config.node.data)?)
}

/// Returns the flag that makes a node bootstrap a cluster with `stores`, or join theirs.
pub(super) fn initial_nodes(stores: impl Iterator<Item = StoreId>) -> String {
    let addresses: Vec<String> = stores.map(|store| format!("{}:{RPC_PORT}", host_of(store))).collect();
    format!("--initial-nodes={}", addresses.join(","))
}

/// Returns the flags that a plan gives to every node.
pub(super) fn flags(directory: &Path, plan: &Plan) -> Vec<String> {
    let flags = [
        initial_nodes((1..=plan.stores).map(StoreId)),
        format!("--cluster.hibernate-after={}", if plan.hibernate_after.is_some() { "1s" } else { "0" }),
        format!("--cluster.initial-shards={}", if plan.stores >= 3 && plan.case.is_none() { 3 } else { 1 }),
        format!("--cluster.scale-lead={}ms", plan.scale_lead.as_millis()),
        // The steps of a scripted case are those of a fixed set of groups.
        format!("--query.usage-tracking={}", plan.case.is_none()),
    ];
    let scraping = plan.has_scrapes.then(|| format!("--scrape.config-file={}", scrapes::file(directory).display()));
    flags.into_iter().chain(scraping).chain(plan.has_cold.then(cold::flags).into_iter().flatten()).collect()
}

fn config(directory: &Path, id: StoreId, flags: Vec<String>) -> Result<Config, String> {
    let data = directory.join(host_of(id));
    let common = [
        "sim".to_owned(),
        format!("--data={}", data.display()),
        format!("--node-name={}", host_of(id)),
        format!("--web.listen-address=0.0.0.0:{HTTP_PORT}"),
        "--auth=false".to_owned(),
        format!("--rpc.listen-address=0.0.0.0:{RPC_PORT}"),
        format!("--rpc.advertise-address={}:{RPC_PORT}", host_of(id)),
        "--storage.memory=64MiB".to_owned(),
        "--storage.min-free=0".to_owned(),
        "--storage.scrub-period=0".to_owned(),
        "--self-metrics.interval=0".to_owned(),
        "--query.max-concurrency=20".to_owned(),
        "--web.enable-admin-api=true".to_owned(),
    ];
    let command = Flags::augment_args(clap::Command::new("sim")).args_override_self(true);
    let matches = command.try_get_matches_from(common.into_iter().chain(flags)).map_err(|error| error.to_string())?;
    let flags = Flags::from_arg_matches(&matches).map_err(|error| error.to_string())?;
    Config::load(&flags, &FileArgs { path: None, check: false }).map(|(config, _)| config).map_err(|error| error.to_string())
}
