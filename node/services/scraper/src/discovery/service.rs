//! What Consul, EC2 and Docker discovery share: a refresh of several requests that drops no target when one fails.

use super::poll::{self, Groups, Mechanism, Round};
use super::{DiscoveryError, GroupStream, OPERATOR_BYTES_MAX};
use crate::ScraperHandle;
use axum::http::header::ACCEPT_ENCODING;
use axum::http::{HeaderMap, HeaderValue};
use base::aws::CredentialsError;
use bytes::Bytes;
use fetch::{Caller, FetchError, Fetcher, Get};
use futures::future::BoxFuture;
use http_config::Secret;
use scrape_config::discovery::{ResponseError, TargetGroup};
use scrape_config::http::HttpClient;
use scrape_config::source::Access;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The time for all requests of one refresh.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Why a refresh of Consul, EC2 or Docker discovery failed. The text quotes no credential.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ServiceError {
    /// A request failed.
    #[error("{request}: {cause}")]
    Request {
        /// Its path or action.
        request: String,
        /// The failure.
        cause: FetchError,
    },
    /// AWS answered with an error.
    #[error("{action}: server returned HTTP status {status}: {code}")]
    Refused {
        /// The action.
        action: &'static str,
        /// The HTTP status.
        status: u16,
        /// The error code of AWS.
        code: String,
    },
    /// A response cannot be translated.
    #[error(transparent)]
    Response(#[from] ResponseError),
    /// The node has too much work waiting.
    #[error("the node is too busy to process the response")]
    Busy,
    /// The responses together are too large.
    #[error("the responses of one refresh exceed the limit of {OPERATOR_BYTES_MAX} bytes")]
    TooLarge,
    /// The requests together take too long.
    #[error("the refresh was not complete within {TIMEOUT:?}")]
    Timeout,
    /// A page names itself as the next one.
    #[error("the server repeats a page")]
    RepeatedPage,
    /// The node's credentials cannot be obtained.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The entry names credentials that the node lacks.
    #[error(transparent)]
    Aws(#[from] fetch::aws::AwsError),
    /// The entry has no region, and the node may not ask for its own.
    #[error("region is not set; without it, the node needs --aws.credentials=instance-role")]
    NoRegion,
    /// A socket would lead to another daemon after a change of leader.
    #[error("a Unix socket is another daemon on each host of this cluster; set host to a URL that all nodes can reach")]
    LocalSocket,
}

pub(super) trait Service: Send + 'static {
    /// The name in errors.
    const NAME: &'static str;

    /// Returns all targets.
    fn list<'a>(&'a mut self, refresh: &'a Refresh) -> BoxFuture<'a, Result<Vec<TargetGroup>, ServiceError>>;

    /// Returns the first failure that the last list has made up for with earlier or [unread](poll::unread) groups.
    fn take_failure(&mut self) -> Option<ServiceError> {
        None
    }
}

/// Starts a mechanism, which acts for the operator.
pub(super) fn discover(node: &Arc<ScraperHandle>, service: impl Service, refresh_ms: i64) -> GroupStream {
    poll::changes(Polled { node: Arc::clone(node), service }, super::interval(refresh_ms))
}

struct Polled<S> {
    node: Arc<ScraperHandle>,
    service: S,
}

impl<S: Service> Mechanism for Polled<S> {
    async fn refresh(&mut self) -> Round {
        let caller = self.node.caller(&Access::Operator);
        let refresh = Refresh { node: Arc::clone(&self.node), caller, read_bytes: AtomicU64::new(0) };
        match tokio::time::timeout(TIMEOUT, self.service.list(&refresh)).await.unwrap_or(Err(ServiceError::Timeout)) {
            Ok(groups) => {
                let groups = groups.into_iter().filter(|group| !group.targets.is_empty() || poll::unread_origin(group).is_some());
                let parts: Vec<Groups> = groups.map(|group| vec![Arc::new(group)]).collect();
                Round {
                    parts: Some(parts),
                    error: self.service.take_failure().map(|cause| DiscoveryError::Service { name: S::NAME, cause }),
                }
            }
            Err(cause) => DiscoveryError::Service { name: S::NAME, cause }.into(),
        }
    }
}

/// One refresh. Its responses share a limit of size.
pub(super) struct Refresh {
    pub(super) node: Arc<ScraperHandle>,
    pub(super) caller: Caller,
    read_bytes: AtomicU64,
}

impl Refresh {
    pub(super) fn fetcher(&self) -> &Fetcher {
        self.node.fetcher()
    }

    /// Returns the limit of the next response. It is never 0, which would mean no limit.
    pub(super) fn bytes_left(&self) -> u64 {
        OPERATOR_BYTES_MAX.saturating_sub(self.read_bytes.load(Ordering::Relaxed)).max(1)
    }

    /// Counts the body of a response, or names the request in its error. The query of `request` is not shown.
    pub(super) fn count(&self, request: &str, response: Result<Bytes, FetchError>) -> Result<Bytes, ServiceError> {
        let body = response.map_err(|cause| match cause {
            FetchError::TooLarge { .. } => ServiceError::TooLarge,
            cause => ServiceError::Request { request: request.split('?').next().unwrap_or(request).to_owned(), cause },
        })?;
        let bytes = body.len() as u64;
        let total = self.read_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if total > OPERATOR_BYTES_MAX { Err(ServiceError::TooLarge) } else { Ok(body) }
    }

    /// Returns the body of a 200 response for a path and query below `base`.
    pub(super) async fn get(&self, base: &Secret, path: &str, http: &HttpClient) -> Result<Bytes, ServiceError> {
        let url = [base.expose(), path].concat();
        let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("gzip"))]);
        let get = Get { url: &url, http, headers, body_bytes_max: self.bytes_left() };
        self.count(path, self.fetcher().get(&self.caller, get, |_| ()).await.map(|((), body)| body))
    }

    /// Translates responses on a thread of low priority.
    pub(super) async fn translate<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ResponseError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        Ok(self.fetcher().compute(work).await.map_err(|_| ServiceError::Busy)??)
    }
}
