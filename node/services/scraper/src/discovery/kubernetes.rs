//! Discovery from the Kubernetes API.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `connection` | Clients for an API server |
//! | `watch` | One list of objects that follows the API server |
//! | `registry` | Shares watches, limits those of tenants, and combines several into one stream |
//! | `objects` | The fields of objects that are kept |
//! | `roles`, `endpoints` | From an object to its targets |
//! | `groups` | The watches that a role needs, and the groups that must be rebuilt after a change |
//! | `node_addresses` | The nodes that may be sent the token of a source |

mod connection;
mod endpoints;
mod error;
mod groups;
pub(crate) mod node_addresses;
mod objects;
mod registry;
mod roles;
#[cfg(test)]
mod tests;
mod watch;

pub use error::KubernetesError;
pub use registry::Watches;

use super::GroupStream;
use crate::ScraperHandle;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, future};
use kube::api::{ApiResource, DynamicObject};
use objects::{Body, Resource};
use scrape_config::discovery::{Kubernetes, KubernetesApi};
use scrape_config::source::{Access, Sources};
use std::sync::Arc;
use tokio::sync::watch::Receiver;
use watch::Query;

/// Complete lists, and errors after which the previous list stays valid.
type Lists<T> = BoxStream<'static, Result<Vec<Arc<T>>, KubernetesError>>;

/// Discovers the targets of one entry of `kubernetes_sd_configs`.
pub fn discover(node: &Arc<ScraperHandle>, access: &Access, config: &Kubernetes) -> GroupStream<KubernetesError> {
    match access {
        Access::Operator => groups::follow(&node.watches, config.clone(), false),
        Access::Source(name) => follow_source(&node.watches, node.files().watch_sources(), name, config),
    }
}

/// Discovers from the API of a source, and starts again whenever the operator changes that API.
fn follow_source(watches: &Watches, sources: Receiver<Arc<Sources>>, name: &str, config: &Kubernetes) -> GroupStream<KubernetesError> {
    let fail = |error| stream::iter([Err(error)]).chain(stream::pending()).boxed();
    if config.api != KubernetesApi::InCluster {
        return fail(KubernetesError::ApiOfTenant);
    }
    let shared = Arc::new((watches.clone(), name.to_owned(), config.clone()));
    let groups: GroupStream<KubernetesError> = stream::pending().boxed();
    stream::unfold((sources, None, groups), move |(mut sources, mut current, mut groups)| {
        let shared = Arc::clone(&shared);
        async move {
            let (watches, name, config) = &*shared;
            loop {
                let api = api_of_source(&sources.borrow_and_update(), name);
                if current.as_ref() != Some(&api) {
                    groups = api.clone().map_or_else(fail, |api| groups::follow(watches, Kubernetes { api, ..config.clone() }, true));
                    current = Some(api);
                }
                let item = tokio::select! {
                    biased;
                    Ok(()) = sources.changed() => continue,
                    item = groups.next() => item?,
                };
                return Some((item, (sources, current, groups)));
            }
        }
    })
    .boxed()
}

fn api_of_source(sources: &Sources, name: &str) -> Result<KubernetesApi, KubernetesError> {
    let source = sources.get(name).ok_or_else(|| KubernetesError::UnknownSource { name: name.to_owned() })?;
    let cluster = source.kubernetes.as_ref().ok_or_else(|| KubernetesError::SourceWithoutApi { name: name.to_owned() })?;
    Ok(cluster.api.clone())
}

/// Returns a client for an API that the operator has named.
///
/// # Errors
/// The kubeconfig or the credentials cannot be read.
pub async fn client(node: &ScraperHandle, api: &KubernetesApi) -> Result<kube::Client, KubernetesError> {
    node.watches.connection(api).client().await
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
///
/// Unchanged objects keep their `Arc`, and none has `managedFields`. A watch with a field selector counts against the limits for
/// tenants, because it follows an object that a monitor names.
pub fn watch_objects(
    node: &Arc<ScraperHandle>,
    api: &KubernetesApi,
    resource: &ApiResource,
    selection: &Selection,
) -> BoxStream<'static, Result<Vec<Arc<DynamicObject>>, KubernetesError>> {
    follow_objects(&node.watches, api, resource, selection)
}

fn follow_objects(watches: &Watches, api: &KubernetesApi, resource: &ApiResource, selection: &Selection) -> Lists<DynamicObject> {
    let (watches, api, resource, selection) = (watches.clone(), api.clone(), resource.clone(), selection.clone());
    let open = move || -> Result<Lists<DynamicObject>, KubernetesError> {
        let query = |namespace| Query {
            resource: Resource::Dynamic(resource.clone()),
            namespace,
            label: selection.label.clone(),
            field: selection.field.clone(),
        };
        let queries: Vec<_> = watch::scopes(&selection.namespaces)?.into_iter().map(query).collect();
        let states = watches.subscribe(&api, &queries, !selection.field.is_empty())?;
        let lists = states.map(|states| {
            states.iter().find_map(|state| state.error.clone()).map_or(Ok(()), Err)?;
            let objects = states.iter().flat_map(|state| &state.objects).flat_map(|snapshot| snapshot.values());
            Ok(objects.filter_map(|object| if let Body::Dynamic(whole) = &object.body { Some(Arc::clone(whole)) } else { None }).collect())
        });
        Ok(lists.boxed())
    };
    retry(move || future::ready(open()).boxed())
}

/// Calls `open` until it succeeds, and then follows its stream. Leaves out a list or an error that equals the previous item.
fn retry<T: Send + Sync + 'static>(
    open: impl Fn() -> future::BoxFuture<'static, Result<Lists<T>, KubernetesError>> + Send + 'static,
) -> Lists<T> {
    let attempts = stream::iter(0_usize..).then(move |failures| {
        let opening = open();
        async move {
            match opening.await {
                Ok(lists) => lists,
                Err(error) => {
                    let pause = stream::once(tokio::time::sleep(watch::BACKOFF.nth(failures))).filter_map(|()| future::ready(None));
                    stream::iter([Err(error)]).chain(pause).boxed()
                }
            }
        }
    });
    let mut previous: Option<Result<Vec<Arc<T>>, KubernetesError>> = None;
    let is_new = move |item: &Result<Vec<Arc<T>>, KubernetesError>| {
        let is_same = match (&previous, item) {
            (Some(Ok(old)), Ok(new)) => old.iter().map(Arc::as_ptr).eq(new.iter().map(Arc::as_ptr)),
            (Some(Err(old)), Err(new)) => old == new,
            _ => false,
        };
        if !is_same {
            previous = Some(item.clone());
        }
        future::ready(!is_same)
    };
    attempts.flatten().filter(is_new).boxed()
}
