//! HTTP requests to targets, discovery servers and the operator's Alertmanagers.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `negotiation` | The headers of a scrape, and the format of its response |
//! | `request` | Authentication, proxies and redirects |
//! | `api` | Forms and Unix sockets, for discovery |
//! | `post` | Requests to remote write destinations |
//! | [`aws`] | The AWS credentials of an entry |
//! | `scope` | The connections and tokens of the operator, or of one source |
//! | `source` | What tenants must not reach, and where the token of a source may go |
//! | `files` | Files with credentials and certificates |
//! | `body` | Reading and decompressing a body |
//! | `memory`, `slots` | The budgets of memory and connections, and which request gives way when one is exhausted |

mod api;
pub mod aws;
mod body;
mod error;
pub mod files;
mod memory;
mod negotiation;
mod post;
mod request;
mod scope;
mod slots;
mod source;
#[cfg(any(test, feature = "test-util"))]
pub mod test_util;
#[cfg(test)]
mod tests;

pub use error::FetchError;
pub use post::{Poster, SentSecrets};

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue};
use base::compute::Lane;
use base::config::{Config, ScrapeEnvironment};
use base::connections::HttpBudget;
use base::memory::{NodeMemory, Shares};
use base::task::Tasks;
use bytes::Bytes;
use egress::{Policy, ProtectedListeners};
use futures::future::BoxFuture;
use parking_lot::RwLock;
use scrape_config::http::HttpClient;
use scrape_config::job::{Job, Protocol};
use scrape_config::result::Body;
use scrape_config::source::{Access, Source, Sources};
use scrape_config::target::Target;
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};

/// An idle connection holds up to 48 KiB of buffers. One is kept for this much of the pool for bodies, or 256 KiB of `--storage.memory`.
const POOL_BYTES_PER_KEPT_CONNECTION: usize = 16 << 10;

/// Answers scrapes in place of the network, for simulations. It is given the URL.
pub type Interceptor = Arc<dyn Fn(&str) -> BoxFuture<'static, Result<Body, FetchError>> + Send + Sync>;

/// What a [`Fetcher`] is built from.
pub struct Parts {
    /// The egress policy.
    pub policy: Policy,
    /// The listeners that tenants must not reach.
    pub protected: ProtectedListeners,
    /// The proxies and the Kubernetes API of the environment.
    pub environment: ScrapeEnvironment,
    /// The servers for DNS discovery. Without any, those of the system are used.
    pub name_servers: Vec<SocketAddr>,
    /// The most open connections, busy and idle together.
    pub connections_max: usize,
    /// The memory for all bodies but one.
    pub pool_bytes: usize,
    /// Is charged for that one.
    pub memory: NodeMemory,
    /// The limit of a body for jobs without one, and for tenants. 0 leaves only the limit of the node.
    pub body_bytes_max: u64,
    /// Runs the tasks that follow sources.
    pub tasks: Tasks,
}

/// On whose behalf a request is made.
#[derive(Clone, Debug)]
pub struct Caller {
    /// What it may reach.
    pub access: Access,
    /// The current sources.
    pub sources: watch::Receiver<Arc<Sources>>,
}

impl Caller {
    /// Returns whether it acts for a tenant.
    #[must_use]
    pub fn is_tenant(&self) -> bool {
        self.access != Access::Operator
    }

    /// Reads the current definition of a tenant's source. The operator has none.
    ///
    /// # Errors
    /// The source is not defined.
    pub fn with_source<T>(&self, read: impl FnOnce(Option<&Source>) -> T) -> Result<T, FetchError> {
        let Access::Source(name) = &self.access else { return Ok(read(None)) };
        let sources = Arc::clone(&self.sources.borrow());
        sources.get(name).map(|source| read(Some(source))).ok_or_else(|| FetchError::UnknownSource { name: name.clone() })
    }
}

/// A `GET` request.
#[expect(missing_debug_implementations, reason = "the URL and the headers can hold secrets")]
pub struct Get<'a> {
    /// The URL.
    pub url: &'a str,
    /// The settings of the client.
    pub http: &'a HttpClient,
    /// The headers of the protocol, which follow every redirect.
    pub headers: HeaderMap,
    /// The limit of the decompressed body. 0 leaves only the limit of the node.
    pub body_bytes_max: u64,
}

/// The HTTP client for targets and discovery, with its budgets of connections and memory. Clones share them.
#[derive(Clone)]
pub struct Fetcher(Arc<Shared>);

struct Shared {
    parts: Parts,
    interceptor: RwLock<Option<Interceptor>>,
    scopes: scope::Scopes,
    /// The addresses of the Kubernetes nodes, by source. A source is missing until its nodes have been listed.
    node_addresses: watch::Sender<HashMap<String, HashSet<IpAddr>>>,
    files: files::Files,
    memory: Arc<memory::Pool>,
    slots: slots::Slots,
    kept_connections: Arc<Semaphore>,
    /// Runs work whose size a server chooses, at a low priority.
    workers: Lane,
}

impl Fetcher {
    /// Creates the fetcher of a node.
    ///
    /// Tenants must not reach the listeners of the cluster. `rpc_addresses` returns the RPC addresses that this node knows, and
    /// `registered_addresses` the RPC address and the HTTP listen address of each registered node.
    #[must_use]
    pub fn new(
        config: &Config,
        memory: NodeMemory,
        tasks: Tasks,
        rpc_addresses: impl Fn() -> Vec<String> + Send + Sync + 'static,
        registered_addresses: impl Fn() -> Vec<(String, String)> + Send + Sync + 'static,
    ) -> Self {
        Self::from_parts(Parts {
            policy: Policy::new(&config.egress),
            protected: source::protected_listeners(config, rpc_addresses, registered_addresses),
            environment: ScrapeEnvironment::read(),
            name_servers: Vec::new(),
            connections_max: HttpBudget::current(config).scrapes,
            pool_bytes: usize::try_from(Shares::of_node(config).scrape_bodies).unwrap_or(usize::MAX),
            memory,
            body_bytes_max: config.scrape.body_bytes_max,
            tasks,
        })
    }

    /// Creates a fetcher. Does no I/O.
    #[must_use]
    pub fn from_parts(parts: Parts) -> Self {
        let kept = (parts.connections_max / 2).min(parts.pool_bytes / POOL_BYTES_PER_KEPT_CONNECTION);
        Self(Arc::new(Shared {
            interceptor: RwLock::default(),
            scopes: scope::Scopes::default(),
            node_addresses: watch::Sender::default(),
            files: files::Files::default(),
            memory: Arc::new(memory::Pool::new(parts.pool_bytes, &parts.memory)),
            slots: slots::Slots::new((parts.connections_max / 2).max(1)),
            kept_connections: Arc::new(Semaphore::new(kept)),
            workers: Lane::for_queries(),
            parts,
        }))
    }

    /// Changes the addresses of the Kubernetes nodes, by source. They may be sent its token on its `token_node_ports`.
    pub fn change_node_addresses(&self, change: impl FnOnce(&mut HashMap<String, HashSet<IpAddr>>)) {
        self.0.node_addresses.send_modify(change);
    }

    /// Sends all further scrapes to `interceptor`.
    pub fn intercept(&self, interceptor: Interceptor) {
        *self.0.interceptor.write() = Some(interceptor);
    }

    /// Scrapes a target once, within its timeout. The memory of the body counts against the node's budget until the body is dropped.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn scrape(&self, caller: &Caller, job: &Job, target: &Target) -> Result<Body, FetchError> {
        let timeout = Duration::from_millis(target.timeout_ms.max(0).unsigned_abs());
        let intercepted = self.0.interceptor.read().as_ref().map(|interceptor| interceptor(&target.url));
        let progress = Arc::<memory::Progress>::default();
        let attempt = async {
            if let Some(response) = intercepted {
                return response.await;
            }
            let headers = negotiation::headers(job, timeout)?;
            let get = Get { url: &target.url, http: &job.http, headers, body_bytes_max: self.body_bytes_max(caller, job) };
            let (headers, bytes) = self.exchange(caller, &get, &progress).await?;
            // As in Prometheus, an empty body needs no format.
            let fallback = job.fallback_protocol.or(bytes.is_empty().then_some(Protocol::Text0));
            Ok(Body { bytes, protocol: negotiation::protocol(&headers, fallback)? })
        };
        // A target is not to blame for time that it has waited for this node.
        let timed_out = |_| Err(if progress.waited() >= timeout / 10 { FetchError::Busy } else { FetchError::Timeout { timeout } });
        tokio::time::timeout(timeout, attempt).await.unwrap_or_else(timed_out)
    }

    /// Returns whether a new connection to a target opens within `timeout`, or `None` if this node is too busy to tell. Sends no request.
    pub fn probe<'a>(&'a self, caller: &'a Caller, job: &'a Job, url: &'a str, timeout: Duration) -> BoxFuture<'a, Option<bool>> {
        let intercepted = self.0.interceptor.read().as_ref().map(|interceptor| interceptor(url));
        let connect = async move {
            match intercepted {
                Some(response) => response.await.err().filter(FetchError::is_unanswered).map_or(Ok(()), Err),
                None => request::probe(&self.0, &*scope::current(&self.0, caller)?, url, &job.http).await,
            }
        };
        Box::pin(async move {
            // The time starts when the probe has a connection of the budget.
            match Box::pin(self.with_connection(async { tokio::time::timeout(timeout, connect).await })).await.ok()? {
                Ok(Err(FetchError::Busy)) => None,
                result => Some(matches!(result, Ok(Ok(())))),
            }
        })
    }

    fn body_bytes_max(&self, caller: &Caller, job: &Job) -> u64 {
        match (job.body_bytes_max, self.0.parts.body_bytes_max) {
            (0, node) => node,
            (own, node) if caller.is_tenant() && node > 0 => own.min(node),
            (own, _) => own,
        }
    }

    /// Returns what `inspect` makes of the headers of a 200 response, and its decompressed body. The caller limits the time.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn get<T>(&self, caller: &Caller, get: Get<'_>, inspect: impl FnOnce(&HeaderMap) -> T) -> Result<(T, Bytes), FetchError> {
        let (headers, bytes) = self.exchange(caller, &get, &Arc::default()).await?;
        Ok((inspect(&headers), bytes))
    }

    async fn exchange(&self, caller: &Caller, get: &Get<'_>, progress: &Arc<memory::Progress>) -> Result<(HeaderMap, Bytes), FetchError> {
        let key = xxhash_rust::xxh3::xxh3_64(get.url.as_bytes());
        loop {
            let scope = scope::current(&self.0, caller)?;
            // Only a success puts the size back, so a target that has failed or timed out loses its priority.
            let usual_bytes = scope.take_usual_bytes(key);
            let exchange = Box::pin(async {
                let (head, frames) = request::get(&self.0, &scope, get).await?.into_parts();
                let bytes = body::read(&self.0, &head.headers, frames, get.body_bytes_max, usual_bytes, progress).await?;
                Ok((head.headers, bytes))
            });
            // If the source has changed, the request starts again under the new definition.
            let Some(result) = scope.closed.run_until_cancelled(self.0.slots.run(usual_bytes.is_some(), exchange)).await else { continue };
            let (headers, bytes) = result?;
            scope.set_usual_bytes(key, bytes.len());
            return Ok((headers, bytes));
        }
    }

    /// Posts JSON, and succeeds on a 2xx status. The caller limits the time and the number of requests.
    ///
    /// It takes no slot and reads no body, so targets that hang cannot delay or cancel it.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn post_json(&self, caller: &Caller, url: &str, http: &HttpClient, body: Bytes) -> Result<(), FetchError> {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        let (scope, head) = (scope::current(&self.0, caller)?, Get { url, http, headers, body_bytes_max: 0 });
        let status = request::send(&self.0, &scope, &head, Some(body)).await?.status();
        if status.is_success() { Ok(()) } else { Err(FetchError::Status { status: status.as_u16() }) }
    }

    /// Runs work that opens a socket of its own within the budget of connections.
    ///
    /// # Errors
    /// The work was cancelled to free its connection.
    pub async fn with_connection<T>(&self, work: impl Future<Output = T>) -> Result<T, FetchError> {
        self.0.slots.run(false, async { Ok(work.await) }).await
    }

    /// Runs work on a thread of low priority.
    ///
    /// # Errors
    /// The node is too busy.
    pub async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, FetchError> {
        self.0.workers.run(work).await.map_err(|_| FetchError::Busy)
    }

    /// See [`Parts::name_servers`].
    #[must_use]
    pub fn name_servers(&self) -> &[SocketAddr] {
        &self.0.parts.name_servers
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("connections_max", &self.connections_max)
            .field("pool_bytes", &self.pool_bytes)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Fetcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fetcher").field("parts", &self.0.parts).finish_non_exhaustive()
    }
}
