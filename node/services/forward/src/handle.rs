//! The handle that the functions of this crate take.

use axum::http::{HeaderMap, Response};
use bytes::Bytes;
use db_client::authors::{GrantUse, Grants};
use db_client::keys::WorkspaceKeys;
use db_client::shards::Shards;
use db_client::{LocalNode, Messenger, Metadata, Peers};
use fetch::Fetcher;
use futures::future::BoxFuture;
use model::ShardId;
use parking_lot::Mutex;
use scrape_config::destination::Destination;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Answers requests in place of the network, for simulations. It is given the URL, the headers and the body.
pub type Interceptor = Arc<dyn Fn(&str, HeaderMap, Bytes) -> BoxFuture<'static, Response<Bytes>> + Send + Sync>;

/// A workspace, and the ID of one of its destinations.
pub(crate) type Key = (String, u64);

/// Why a sender does not advance. Its next success clears it.
pub(crate) type LastError = Arc<Mutex<Option<String>>>;

/// What only this node knows about a destination.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    pub(crate) url: Option<String>,
    /// Why no sender runs.
    pub(crate) error: Option<String>,
    pub(crate) senders: BTreeMap<ShardId, LastError>,
    pub(crate) has_loss: bool,
}

/// Returns the entries of `remote_write` that this node's `prometheus.yml` gives to a workspace.
pub type FileDestinations = Box<dyn Fn(&str) -> Option<Arc<[Destination]>> + Send + Sync>;

/// The interfaces that this service uses, and its state on this node.
pub struct ForwardHandle {
    pub(crate) local: Arc<dyn LocalNode>,
    pub(crate) metadata: Arc<dyn Metadata>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) messenger: Arc<dyn Messenger>,
    pub(crate) shards: Arc<dyn Shards>,
    pub(crate) keys: Arc<dyn WorkspaceKeys>,
    pub(crate) fetcher: Fetcher,
    pub(crate) file_destinations: FileDestinations,
    /// Decides whether the destinations that were set through the API may still be sent samples.
    pub grants: Grants,
    findings: Mutex<BTreeMap<Key, Findings>>,
    interceptor: OnceLock<Interceptor>,
}

impl ForwardHandle {
    /// Creates the service. Starts no task.
    #[must_use]
    pub fn new<D>(db: &Arc<D>, fetcher: Fetcher, file_destinations: FileDestinations) -> Self
    where
        D: LocalNode + Metadata + Peers + Messenger + Shards + WorkspaceKeys + 'static,
    {
        let db = || Arc::clone(db);
        Self {
            local: db(),
            metadata: db(),
            peers: db(),
            messenger: db(),
            shards: db(),
            keys: db(),
            fetcher,
            file_destinations,
            grants: Grants::default(),
            findings: Mutex::default(),
            interceptor: OnceLock::new(),
        }
    }

    /// Returns the workspaces in which a destination has lost samples of this node's shards in the last hour, other than by a seek.
    #[must_use]
    pub fn recent_losses(&self) -> Vec<String> {
        let mut ids: Vec<String> = self.findings.lock().iter().filter(|(_, found)| found.has_loss).map(|((id, _), _)| id.clone()).collect();
        ids.dedup();
        ids
    }

    /// Sends all further requests to `interceptor`. Only the first call has an effect.
    pub fn intercept(&self, interceptor: Interceptor) {
        self.interceptor.get_or_init(|| interceptor);
    }

    /// Reads from `shards` in place of the database, for simulations.
    pub fn replace_shards(&mut self, shards: Arc<dyn Shards>) {
        self.shards = shards;
    }

    /// Whether the author of the destinations that the API has set has lost the permission.
    pub(crate) fn is_suspended(&self, workspace: &meta::state::WorkspaceRecord) -> bool {
        self.grants.is_suspended(workspace.service.forwarding.author.as_ref(), GrantUse::Forward(&workspace.id))
    }

    pub(crate) fn interceptor(&self) -> Option<&Interceptor> {
        self.interceptor.get()
    }

    pub(crate) fn findings(&self, key: &Key) -> Findings {
        self.findings.lock().get(key).cloned().unwrap_or_default()
    }

    pub(crate) fn set_findings(&self, key: &Key, findings: Option<Findings>) {
        match findings {
            Some(findings) => self.findings.lock().insert(key.clone(), findings),
            None => self.findings.lock().remove(key),
        };
    }
}

impl fmt::Debug for ForwardHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForwardHandle").field("findings", &self.findings).finish_non_exhaustive()
    }
}
