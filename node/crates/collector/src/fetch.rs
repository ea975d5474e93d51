//! HTTP requests to targets.

use crate::CollectorHandle;
use cluster::ClusterHandle;
use futures::future::BoxFuture;
use ingest::scrape::Body;
use scrape::job::Job;
use scrape::source::Access;
use scrape::target::Target;
use std::sync::Arc;
use std::time::Duration;

/// Answers scrapes in place of the network, for simulations. It is given the URL.
pub type Interceptor = Arc<dyn Fn(&str) -> BoxFuture<'static, Result<Body, FetchError>> + Send + Sync>;

/// Why a request failed. The text never quotes a body or a credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// The response was not complete in time.
    #[error("the scrape timed out after {timeout:?}")]
    Timeout {
        /// The timeout of the target.
        timeout: Duration,
    },
    /// The body is too large after decompression.
    #[error("body size limit exceeded: the limit is {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: u64,
    },
}

/// The HTTP client for targets and discovery, with its budgets of connections and memory.
#[derive(Debug)]
pub struct Fetcher {}

impl Fetcher {
    pub(crate) fn new(_node: &Arc<ClusterHandle>) -> Self {
        Self {}
    }

    /// Sends all further scrapes to `interceptor`.
    pub fn intercept(&self, _interceptor: Interceptor) {
        unimplemented!("SKELETON fetch")
    }
}

/// Scrapes a target once, within its timeout. The memory of the body counts against the node's budget until the body is dropped.
///
/// # Errors
/// See [`FetchError`].
pub async fn scrape(_node: &CollectorHandle, _access: &Access, _job: &Job, _target: &Target) -> Result<Body, FetchError> {
    unimplemented!("SKELETON fetch")
}
