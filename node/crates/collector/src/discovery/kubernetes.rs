//! Discovery from the Kubernetes API.

use super::GroupStream;
use crate::CollectorHandle;
use futures::stream::BoxStream;
use kube::api::{ApiResource, DynamicObject};
use scrape::discovery::{Kubernetes, KubernetesApi};
use scrape::source::Access;
use std::sync::Arc;

/// Why the Kubernetes API gives no current list.
#[derive(Clone, Debug, thiserror::Error)]
pub enum KubernetesError {
    /// The API server does not know the resource, as with a CRD that is not installed.
    #[error("the API server does not serve {resource}")]
    NotServed {
        /// The plural name of the resource.
        resource: String,
    },
}

/// The clients and watches of this node.
#[derive(Debug, Default)]
pub struct Watches {}

/// Discovers the targets of one entry of `kubernetes_sd_configs`.
pub fn discover(_node: &Arc<CollectorHandle>, _access: &Access, _config: &Kubernetes) -> GroupStream<KubernetesError> {
    unimplemented!("SKELETON kube")
}

/// Returns a client for an API that the operator has named.
///
/// # Errors
/// The kubeconfig or the credentials cannot be read.
pub async fn client(_node: &CollectorHandle, _api: &KubernetesApi) -> Result<kube::Client, KubernetesError> {
    unimplemented!("SKELETON kube")
}

/// Selects objects to watch.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Selection {
    /// The namespaces. Empty means all.
    pub namespaces: Vec<String>,
    /// A label selector, or empty.
    pub label: String,
    /// A field selector, or empty.
    pub field: String,
}

/// Watches the objects of any resource. Yields the complete list whenever it has changed, and errors as [`GroupStream`] does.
pub fn watch_objects(
    _node: &Arc<CollectorHandle>,
    _api: &KubernetesApi,
    _resource: &ApiResource,
    _selection: &Selection,
) -> BoxStream<'static, Result<Vec<Arc<DynamicObject>>, KubernetesError>> {
    unimplemented!("SKELETON kube")
}
