//! This node, the other nodes, and the metadata that they share.

use crate::{ContentUnavailable, EgressFault, Fetched, MetaError, MetaView};
use base::compute::{ComputeError, Lane};
use base::config::Config;
use base::memory::{NodeMemory, Shares};
use base::span::Tracer;
use base::task::Tasks;
use cluster::exposition::Exposition;
use cluster::health::{HealthSnapshot, Unwritable};
use cluster::time::ClusterTime;
use futures::future::BoxFuture;
use meta::service::Definition;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::{Clock, ShardId, StoreId};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

/// The process that a service runs in.
pub trait LocalNode: Debug + Send + Sync {
    /// Its settings.
    fn config(&self) -> &Config;
    /// The division of its memory budget.
    fn shares(&self) -> &Shares;
    /// The ledger of its memory.
    fn memory(&self) -> &NodeMemory;
    /// Its background tasks, which end when it stops.
    fn tasks(&self) -> &Tasks;
    /// Starts the spans of its work.
    fn tracer(&self) -> &Arc<Tracer>;
    /// Its clocks.
    fn clock(&self) -> &Arc<dyn Clock>;
    /// The threads for long computations.
    fn workers(&self) -> &Lane;
    /// Its metrics, unless another recorder is installed.
    fn exposition(&self) -> Option<&Exposition>;
    /// The ID of its store.
    fn store_id(&self) -> StoreId;
    /// A number that identifies this start of the process.
    fn started(&self) -> u64;
    /// Whether it may lead, and take work from other nodes.
    fn is_fit(&self) -> bool;
    /// Shows a fault in the cluster status. The caller repeats this after each [`RECHECK_PAUSE`](crate::reach::RECHECK_PAUSE) while it lasts.
    fn report_egress_fault(&self, fault: EgressFault);
    /// The free space of its data directory at the last measurement, or [`u64::MAX`] if there is none.
    fn free_disk_bytes(&self) -> u64;
    /// Whether it may not notify or forward: it is a trial, or belongs to a clone that may not scrape yet either.
    fn is_paused(&self) -> bool;
    /// Waits until it is not paused. It is never paused again.
    fn unpaused(&self) -> BoxFuture<'_, ()>;
}

impl dyn LocalNode {
    /// Runs `work` on the [workers](LocalNode::workers).
    ///
    /// # Errors
    /// See [`ComputeError`].
    pub async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, ComputeError> {
        self.workers().run(work).await
    }
}

/// The state of the meta group, and the cluster time.
pub trait Metadata: Debug + Send + Sync {
    /// The newest state that this node knows.
    fn view(&self) -> &MetaView;
    /// The cluster time.
    fn time(&self) -> &ClusterTime;
    /// Returns a state with every change that was acknowledged before the call.
    fn newest(&self) -> BoxFuture<'_, Result<Arc<MetaState>, MetaError>>;
    /// Commits a command. It is repeated while its outcome is unknown, so it must be idempotent.
    fn propose(&self, command: MetaCommand) -> BoxFuture<'_, Result<MetaResponse, MetaError>>;
    /// Returns a definition with its content, which may be on another node.
    fn fetch<'a>(&'a self, definition: &'a Definition) -> BoxFuture<'a, Result<Fetched, ContentUnavailable>>;
    /// Whether this node leads the meta group.
    fn is_leader(&self) -> bool;
}

impl dyn Metadata {
    /// As [`Metadata::fetch`], for a definition that may not exist.
    ///
    /// # Errors
    /// No reachable node has the content.
    pub async fn fetch_optional(&self, definition: Option<&Definition>) -> Result<Option<Fetched>, ContentUnavailable> {
        let Some(definition) = definition else { return Ok(None) };
        self.fetch(definition).await.map(Some)
    }
}

/// What this node knows about the others.
pub trait Peers: Debug + Send + Sync {
    /// The other stores, with their RPC addresses.
    fn others(&self) -> BTreeMap<StoreId, String>;
    /// Every RPC address at which another node may be.
    fn addresses(&self) -> Vec<String>;
    /// What each node may be used for now.
    fn health(&self) -> HealthSnapshot;
    /// Completes when a request to a store is no longer worth waiting for. A hung node keeps its connections open.
    fn unresponsive(&self, store: StoreId) -> BoxFuture<'_, ()>;
    /// The shards that cannot take writes, and the control groups that cannot commit. O(replicas).
    fn unwritable_shards(&self, meta: &MetaState) -> BTreeMap<u64, Unwritable>;
    /// Whether a leader of the group confirms a read barrier within `timeout` of being asked.
    fn has_leader(&self, group: ShardId, timeout: Duration) -> BoxFuture<'_, bool>;
}

impl dyn Peers {
    /// Waits for the answer of a store, unless it becomes [unresponsive](Peers::unresponsive).
    pub async fn while_heard<T>(&self, store: StoreId, answer: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            answer = answer => Some(answer),
            () = self.unresponsive(store) => None,
        }
    }
}
