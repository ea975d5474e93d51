//! One node of the replicated database. It puts the layers together, and implements the interfaces of [`db_client`] with them.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `open` | Opens what a node has stored |
//! | `key_file` | Rotates the key file |
//! | `node`, `write`, `read`, `shards` | The interfaces |

mod key_file;
mod node;
mod open;
mod read;
mod shards;
mod write;

pub use open::{OpenError, open, open_meta};

use cluster::duty::{Duty, HOUR, Probe, Work};
use cluster::{ClusterHandle, copies, watch};
use control_groups::ControlReplicas;
use ingest::{IngestHandle, self_metrics, usage_report};
use limits::{LimitsHandle, ledger, series};
use placement::{PlacementHandle, loads, mover, operator, scaler, upkeep};
use query::{QueryHandle, log as query_log};
use std::sync::Arc;
use storage::shard::{compactor, keeper, scrubber};
use storage::{StorageHandle, keys, reconcile};

/// The layers of the database on this node, lowest first.
#[derive(Debug)]
pub struct Database {
    /// Membership and metadata.
    pub cluster: Arc<ClusterHandle>,
    /// The replicas of shards.
    pub storage: Arc<StorageHandle>,
    /// The replicas of control groups.
    pub control_replicas: Arc<dyn ControlReplicas>,
    /// The limits of workspaces.
    pub limits: Arc<LimitsHandle>,
    /// The write path.
    pub ingest: Arc<IngestHandle>,
    /// The query path.
    pub query: Arc<QueryHandle>,
    /// The placement of replicas and leaders.
    pub placement: Arc<PlacementHandle>,
}

impl Database {
    /// Returns the probes for the duties of the database.
    #[must_use]
    pub fn probes(self: &Arc<Self>) -> Vec<Probe> {
        let checkpoints = |db: &Self| {
            let due = db.control_replicas.due_checkpoints(&db.cluster).into_iter();
            due.map(|group| Work::waiting(Duty::Checkpoints, format!("the checkpoint of control group {group}"), HOUR)).collect()
        };
        let of_layers = storage::unfinished::probes(&self.storage).into_iter().chain(placement::unfinished::probes(&self.placement));
        of_layers.chain([Probe::blocking(self, checkpoints)]).collect()
    }

    /// Starts the background tasks.
    pub fn spawn_tasks(&self) {
        let tasks = self.cluster.tasks();
        tasks.spawn("identity", watch::identity(Arc::clone(&self.cluster)));
        tasks.spawn("restrictions of copies", copies::run(Arc::clone(&self.cluster)));
        tasks.spawn("group recovery", placement::recovery::run(Arc::clone(&self.placement)));
        tasks.spawn("clocks", watch::clocks(Arc::clone(&self.cluster)));
        let db = self.storage.db().clone();
        let oldest_calls = move || cluster::health::OldestCalls { read: db.oldest_read(), write: db.oldest_write() };
        tasks.spawn("progress", cluster::monitor::run(Arc::clone(&self.cluster), oldest_calls));
        tasks.spawn("link probes", cluster::monitor::run_probes(Arc::clone(&self.cluster)));
        tasks.spawn("metrics upkeep", cluster::exposition::run(Arc::clone(&self.cluster)));
        tasks.spawn("meta fetch", watch::meta(Arc::clone(&self.cluster)));
        tasks.spawn("definition contents", cluster::contents::run(Arc::clone(&self.cluster)));
        tasks.spawn("meta operator", operator::run(Arc::clone(&self.placement)));
        tasks.spawn("reconciler", reconcile::run(Arc::clone(&self.storage)));
        tasks.spawn("disk space", upkeep::disk(Arc::clone(&self.placement)));
        tasks.spawn("hibernation", upkeep::hibernation(Arc::clone(&self.placement)));
        tasks.spawn("leadership", upkeep::leadership(Arc::clone(&self.placement)));
        tasks.spawn("replica changes", mover::run(Arc::clone(&self.placement)));
        tasks.spawn("loads", loads::run(Arc::clone(&self.placement)));
        tasks.spawn("query log", query_log::run(Arc::clone(&self.query)));
        tasks.spawn("limits of series", series::run(Arc::clone(&self.limits)));
        tasks.spawn("series memory", limits::memory::run(Arc::clone(&self.limits)));
        tasks.spawn("series cache", ingest::known::follow_heads(Arc::clone(&self.ingest)));
        tasks.spawn("usage", ledger::run(Arc::clone(&self.limits)));
        tasks.spawn("shard maps", scaler::run(Arc::clone(&self.placement)));
        tasks.spawn("age of keys", placement::keys::change::run(Arc::clone(&self.placement)));
        tasks.spawn("key file", key_file::run(Arc::clone(&self.placement), Arc::clone(&self.control_replicas)));
        tasks.spawn("key probes", keys::probe::run(Arc::clone(&self.storage)));
        tasks.spawn("keys that are to be gone", placement::keys::shred::run(Arc::clone(&self.placement)));
        tasks.spawn("checkpoint keeper", keeper::run(Arc::clone(&self.storage)));
        tasks.spawn("retention rules", storage::retention::run(Arc::clone(&self.storage)));
        tasks.spawn("removals", storage::removals::run(Arc::clone(&self.storage)));
        tasks.spawn("cold cache", storage::cold::cache::run(Arc::clone(&self.storage)));
        tasks.spawn("cold tier", storage::cold::run(Arc::clone(&self.storage)));
        tasks.spawn("compactor", compactor::run(Arc::clone(&self.storage)));
        tasks.spawn("control group checkpoints", Arc::clone(&self.control_replicas).run_checkpoints(Arc::clone(&self.cluster)));
        if let Some(period) = self.cluster.config().storage.scrub_period {
            tasks.spawn("scrubber", scrubber::run(Arc::clone(&self.storage), period));
        }
        if let Some(interval) = self.cluster.config().self_metrics.interval {
            tasks.spawn("own metrics", self_metrics::run(Arc::clone(&self.ingest), interval));
            tasks.spawn("usage of workspaces", usage_report::run(Arc::clone(&self.ingest), interval));
        }
    }
}
