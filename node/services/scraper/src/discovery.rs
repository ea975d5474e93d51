//! Service discovery.

mod consul;
mod dns;
mod docker;
mod ec2;
mod file;
mod http;
pub mod kubernetes;
mod poll;
mod service;
#[cfg(test)]
mod tests;

pub(crate) use poll::unread_origin;
pub use service::ServiceError;

use crate::ScraperHandle;
use fetch::{Caller, FetchError};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use scrape_config::discovery::{Discovery, TargetGroup};
use scrape_config::source::Access;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The most text that one mechanism reads, from all its files together or from its server.
const OPERATOR_BYTES_MAX: u64 = 64 << 20;
/// The same for a tenant. It is enough for 30,000 targets with a few labels each.
const TENANT_BYTES_MAX: u64 = 8 << 20;

/// Why discovery has no current list. For a tenant, the text quotes no response and no file.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// The Kubernetes API failed.
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::KubernetesError),
    /// The source of a tenant does not allow the mechanism, or the node is too busy.
    #[error(transparent)]
    Access(#[from] FetchError),
    /// The job uses something that Flotilla lacks.
    #[error("{key} is not supported")]
    Unsupported {
        /// Its key in the configuration.
        key: String,
    },
    /// A file or its directory cannot be read.
    #[error("file discovery: cannot read {}: {kind}", path.display())]
    Unreadable {
        /// The path as the job names it.
        path: PathBuf,
        /// The cause.
        kind: io::ErrorKind,
    },
    /// A tenant's path leads out of the directory of its source.
    #[error("file discovery: {} is outside the file_directory of the source", path.display())]
    Outside {
        /// The path as the job names it.
        path: PathBuf,
    },
    /// A file is not a list of target groups.
    #[error("file discovery: {}: {cause}", path.display())]
    InvalidFile {
        /// The path as the job names it.
        path: PathBuf,
        /// What is wrong.
        cause: String,
    },
    /// The files are too many or too large.
    #[error("file discovery: the files exceed the limit of {files_max} files or {bytes_max} bytes in total")]
    TooMuch {
        /// The limit of files.
        files_max: usize,
        /// The limit of their size.
        bytes_max: u64,
    },
    /// The request of HTTP discovery failed.
    #[error("HTTP discovery: {0}")]
    Request(FetchError),
    /// The server of HTTP discovery did not answer in time.
    #[error("HTTP discovery: no complete response within {0:?}")]
    Timeout(Duration),
    /// The response of HTTP discovery is not declared as JSON.
    #[error("HTTP discovery: the Content-Type of the response is not application/json")]
    NotJson,
    /// The response of HTTP discovery is not a list of target groups.
    #[error("HTTP discovery: {cause}")]
    InvalidResponse {
        /// What is wrong.
        cause: String,
    },
    /// A refresh from Consul, EC2 or Docker failed.
    #[error("{name} discovery: {cause}")]
    Service {
        /// The name of the mechanism.
        name: &'static str,
        /// What failed.
        cause: ServiceError,
    },
    /// No DNS server has answered for a name.
    #[error("DNS discovery: cannot resolve {name:?}: {cause}")]
    Dns {
        /// The name.
        name: String,
        /// The error of the resolver.
        cause: String,
    },
}

/// Yields the complete list of targets whenever it has changed. After an error the previous list stays valid, and the next success yields a
/// list again. It does not end. Dropping it stops its work.
///
/// If only some files or names fail, the error follows each list.
pub type GroupStream<E = DiscoveryError> = BoxStream<'static, Result<Vec<Arc<TargetGroup>>, E>>;

/// Starts one discovery mechanism.
pub fn discover(node: &Arc<ScraperHandle>, access: &Access, discovery: &Discovery) -> GroupStream {
    let fetcher = node.fetcher().clone();
    match discovery {
        Discovery::Static(groups) => constant(Ok(groups.iter().cloned().map(Arc::new).collect())),
        Discovery::File { patterns, refresh_ms } => file::discover(node.caller(access), patterns, interval(*refresh_ms)),
        Discovery::Http { url, refresh_ms, http } => http::discover(fetcher, node.caller(access), url, http, interval(*refresh_ms)),
        Discovery::Dns(config) => dns::discover(fetcher, config),
        Discovery::Kubernetes(config) => kubernetes::discover(node, access, config).err_into().boxed(),
        Discovery::Consul(_) | Discovery::Ec2(_) | Discovery::Docker(_) if *access != Access::Operator => {
            constant(Err(FetchError::Forbidden { rule: "a tenant may not use Consul, EC2 or Docker discovery" }.into()))
        }
        Discovery::Consul(config) => service::discover(node, consul::Catalog::new(node, config), config.refresh_ms),
        Discovery::Ec2(config) => service::discover(node, ec2::Instances::new(node, config), config.refresh_ms),
        Discovery::Docker(config) => service::discover(node, docker::Containers(config.clone().into()), config.refresh_ms),
        Discovery::Unsupported { key } => constant(Err(DiscoveryError::Unsupported { key: key.clone() })),
    }
}

fn constant(item: Result<Vec<Arc<TargetGroup>>, DiscoveryError>) -> GroupStream {
    stream::iter([item]).chain(stream::pending()).boxed()
}

fn interval(refresh_ms: i64) -> Duration {
    const INTERVAL_MS_MIN: i64 = 100;
    Duration::from_millis(refresh_ms.max(INTERVAL_MS_MIN).unsigned_abs())
}

fn bytes_max(caller: &Caller) -> u64 {
    if caller.is_tenant() { TENANT_BYTES_MAX } else { OPERATOR_BYTES_MAX }
}

/// Parses target groups, and gives each the label that names its origin.
fn parse(bytes: &[u8], is_json: bool, is_tenant: bool, name: &str, value: &str) -> Result<Vec<Arc<TargetGroup>>, String> {
    let parsed = scrape_config::discovery::parse_groups(bytes, is_json);
    let groups = parsed.map_err(|error| if is_tenant { error.without_body() } else { error.to_string() })?;
    let label = |mut group: TargetGroup| {
        group.labels.insert(name.to_owned(), value.to_owned());
        Arc::new(group)
    };
    Ok(groups.into_iter().filter(|group| !group.targets.is_empty()).map(label).collect())
}
