//! The handle that the functions of this crate take.

use axum::http::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use model::ShardId;
use parking_lot::Mutex;
use scraper::ScraperHandle;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

/// Answers requests in place of the network, for simulations. It is given the URL and the body.
pub type Interceptor = Arc<dyn Fn(&str, Bytes) -> BoxFuture<'static, Response<Bytes>> + Send + Sync>;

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
    pub(crate) is_behind: bool,
    pub(crate) has_loss: bool,
}

/// The workspaces that have problems in the shards that a node leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Troubled {
    /// A destination is five minutes behind, or one minute with errors.
    pub behind: Vec<String>,
    /// A destination has lost samples in the last hour, other than by a seek.
    pub losses: Vec<String>,
}

/// The state of this layer, and the layers below it. Dereferences to [`ScraperHandle`].
pub struct ForwardHandle {
    collector: Arc<ScraperHandle>,
    findings: Mutex<BTreeMap<Key, Findings>>,
    interceptor: OnceLock<Interceptor>,
}

impl ForwardHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(collector: Arc<ScraperHandle>) -> Self {
        Self { collector, findings: Mutex::default(), interceptor: OnceLock::new() }
    }

    /// Returns the workspaces with problems.
    #[must_use]
    pub fn troubled(&self) -> Troubled {
        let findings = self.findings.lock();
        let having = |problem: fn(&Findings) -> bool| {
            let mut ids: Vec<String> = findings.iter().filter(|(_, found)| problem(found)).map(|((id, _), _)| id.clone()).collect();
            ids.dedup();
            ids
        };
        Troubled { behind: having(|found| found.is_behind), losses: having(|found| found.has_loss) }
    }

    /// Sends all further requests to `interceptor`. Only the first call has an effect.
    pub fn intercept(&self, interceptor: Interceptor) {
        self.interceptor.get_or_init(|| interceptor);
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

impl Deref for ForwardHandle {
    type Target = ScraperHandle;

    fn deref(&self) -> &ScraperHandle {
        &self.collector
    }
}

impl fmt::Debug for ForwardHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ForwardHandle").field("findings", &self.findings).finish_non_exhaustive()
    }
}
