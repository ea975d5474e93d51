//! Service discovery.

pub mod kubernetes;

use crate::CollectorHandle;
use futures::stream::BoxStream;
use scrape::discovery::{Discovery, TargetGroup};
use scrape::source::Access;
use std::sync::Arc;

/// Why discovery has no current list.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// The Kubernetes API failed.
    #[error(transparent)]
    Kubernetes(#[from] kubernetes::KubernetesError),
}

/// Yields the complete list of targets whenever it has changed. After an error the previous list stays valid, and the next success yields a
/// list again. It does not end. Dropping it stops its work.
pub type GroupStream<E = DiscoveryError> = BoxStream<'static, Result<Vec<Arc<TargetGroup>>, E>>;

/// Starts one discovery mechanism.
pub fn discover(_node: &Arc<CollectorHandle>, _access: &Access, _discovery: &Discovery) -> GroupStream {
    unimplemented!("SKELETON fetch")
}
