//! Shares watches and their groups between jobs, limits those of tenants, and combines several watches into one stream.

use super::KubernetesError;
use super::connection::Connection;
use super::groups::{Builder, BuilderKey, SharedBuilder};
use super::watch::{Limit, Query, State, Watch};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, future};
use parking_lot::Mutex;
use scrape_config::discovery::KubernetesApi;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch::Receiver;

/// Watches of all tenants on one node. Each has a connection.
const TENANT_WATCHES_MAX: usize = 512;
/// Once tenants have this many watches, further namespaces are read from a watch of all namespaces, which needs more memory.
pub(super) const SEPARATE_WATCHES_MAX: usize = 64;
/// Watches of one entry of a tenant, so that a single entry cannot take them all.
pub(super) const ENTRY_WATCHES_MAX: usize = 192;
/// Objects in all watches of tenants on one node.
const TENANT_OBJECTS_MAX: usize = 250_000;
/// The memory of an ordinary pod with its target groups.
const OBJECT_BYTES: u64 = 4 << 10;
/// Changes within this time after the first one result in one list.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// The clients and watches of this node. Clones share them.
#[derive(Clone, Debug)]
pub struct Watches {
    running: Arc<Mutex<Running>>,
    tenant_watches: Limit,
    tenant_objects: Limit,
}

/// Entries without users are removed when the next one is added.
#[derive(Debug, Default)]
struct Running {
    connections: HashMap<KubernetesApi, Weak<Connection>>,
    /// The flag says whether the watch counts against the limits for tenants.
    watches: HashMap<(KubernetesApi, Query, bool), Weak<Watch>>,
    builders: HashMap<BuilderKey, Weak<tokio::sync::Mutex<Builder>>>,
}

impl Default for Watches {
    fn default() -> Self {
        Self::with_limits(TENANT_WATCHES_MAX, TENANT_OBJECTS_MAX)
    }
}

impl Watches {
    pub(super) fn with_limits(watches_max: usize, objects_max: usize) -> Self {
        Self {
            running: Arc::default(),
            tenant_watches: Limit::new("Kubernetes watches of tenants on one node", watches_max),
            tenant_objects: Limit::new("Kubernetes objects that tenants watch on one node", objects_max),
        }
    }

    /// Estimates the memory of the watched objects, and of the groups of targets that are made from them.
    pub(crate) fn bytes(&self) -> u64 {
        let watches: Vec<_> = self.running.lock().watches.values().filter_map(Weak::upgrade).collect();
        watches.iter().map(|watch| watch.own_objects() as u64 * OBJECT_BYTES).sum()
    }

    pub(super) fn connection(&self, api: &KubernetesApi) -> Arc<Connection> {
        let connections = &mut self.running.lock().connections;
        connections.retain(|_, connection| connection.strong_count() > 0);
        connections.get(api).and_then(Weak::upgrade).unwrap_or_else(|| {
            let connection = Arc::new(Connection::new(api.clone()));
            connections.insert(api.clone(), Arc::downgrade(&connection));
            connection
        })
    }

    /// Returns the builder that other jobs have for `key`, or else `new`.
    pub(super) fn share_builder(&self, key: BuilderKey, new: Builder) -> SharedBuilder {
        let builders = &mut self.running.lock().builders;
        builders.retain(|_, builder| builder.strong_count() > 0);
        builders.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let builder = Arc::new(tokio::sync::Mutex::new(new));
            builders.insert(key, Arc::downgrade(&builder));
            builder
        })
    }

    /// Starts or joins one watch for each query. The stream yields the state of each, in order, once all have a list or one has an error.
    /// Dropping it stops the watches that have no other user.
    pub(super) fn subscribe(
        &self,
        api: &KubernetesApi,
        queries: &[Query],
        is_tenant: bool,
    ) -> Result<BoxStream<'static, Vec<State>>, KubernetesError> {
        if is_tenant && queries.iter().collect::<HashSet<_>>().len() > ENTRY_WATCHES_MAX {
            return Err(KubernetesError::Limit { what: "watches for one entry of kubernetes_sd_configs", max: ENTRY_WATCHES_MAX });
        }
        let (connection, limits) = (self.connection(api), is_tenant.then_some((&self.tenant_watches, &self.tenant_objects)));
        let running = &mut self.running.lock().watches;
        running.retain(|_, watch| watch.strong_count() > 0);
        let mut join = |query: &Query, all: Option<Arc<Watch>>| -> Result<Arc<Watch>, KubernetesError> {
            let key = (api.clone(), query.clone(), is_tenant);
            let (connection, query) = (Arc::clone(&connection), query.clone());
            let watch = match (running.get(&key).and_then(Weak::upgrade), all) {
                (Some(watch), _) => watch,
                (None, Some(all)) => {
                    Arc::new(Watch::start_within(all, connection, query, (self.tenant_watches.clone(), self.tenant_objects.clone())))
                }
                (None, None) => Arc::new(Watch::start(connection, query, limits)?),
            };
            running.insert(key, Arc::downgrade(&watch));
            Ok(watch)
        };
        let mut watches = Vec::new();
        for query in queries {
            let is_shared = is_tenant && query.namespace.is_some() && self.tenant_watches.used() >= SEPARATE_WATCHES_MAX;
            let all = if is_shared { join(&Query { namespace: None, ..query.clone() }, None).ok() } else { None };
            watches.push(join(query, all)?);
        }
        let subscription = Subscription { states: watches.iter().map(|watch| watch.state.clone()).collect(), _watches: watches };
        let snapshots = stream::unfold((subscription, true), |(mut subscription, is_first)| async move {
            Some((subscription.next(is_first).await, (subscription, false)))
        });
        Ok(snapshots.boxed())
    }
}

struct Subscription {
    states: Vec<Receiver<State>>,
    _watches: Vec<Arc<Watch>>,
}

impl Subscription {
    async fn next(&mut self, is_first: bool) -> Vec<State> {
        if !is_first {
            self.changed().await;
            tokio::time::sleep(DEBOUNCE).await;
        }
        loop {
            let states: Vec<State> = self.states.iter_mut().map(|state| state.borrow_and_update().clone()).collect();
            if states.iter().any(|state| state.error.is_some()) || states.iter().all(|state| state.objects.is_some()) {
                return states;
            }
            self.changed().await;
        }
    }

    async fn changed(&mut self) {
        let changes = self.states.iter_mut().map(|state| state.changed().boxed());
        // The task of a watch that has users ends only with the process.
        if future::select_all(changes).await.0.is_err() {
            future::pending::<()>().await;
        }
    }
}
