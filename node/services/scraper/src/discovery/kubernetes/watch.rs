//! One list of objects that follows the API server.

use super::KubernetesError;
use super::connection::Connection;
use super::objects::{Object, Raw, Resource, key};
use crate::metrics::kubernetes as metrics;
use futures::StreamExt;
use kube::api::{Api, ApiResource};
use kube::runtime::watcher::{self, Event};
use model::backoff::Backoff;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

pub(super) const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(500), Duration::from_secs(15));
/// A watch that has worked for this long starts its backoff from the beginning.
const STABLE: Duration = Duration::from_secs(60);
/// The API server ends each request after this time, and the next one continues without a new list.
const REQUEST_SECONDS: u32 = 120;
/// A connection that is silent for longer is dead. The library would replace it a second later, without reporting an error.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(REQUEST_SECONDS as u64 + 4);

/// How often a watch of one namespace reads that of all namespaces, at most.
const MIRROR_PAUSE: Duration = Duration::from_secs(1);

/// The objects of a watch at one moment, by key.
pub(super) type Snapshot = Arc<BTreeMap<String, Arc<Object>>>;

/// What a watch asks the API server for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Query {
    pub(super) resource: Resource,
    /// `None` means all namespaces.
    pub(super) namespace: Option<String>,
    pub(super) label: String,
    pub(super) field: String,
}

/// Returns the namespaces that need a watch each. No name, or an empty one, means all namespaces.
pub(super) fn scopes(names: &[String]) -> Result<BTreeSet<Option<String>>, KubernetesError> {
    // The name becomes part of a path.
    if let Some(name) = names.iter().find(|name| !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))) {
        return Err(KubernetesError::InvalidNamespace { name: name.clone() });
    }
    if names.is_empty() || names.iter().any(String::is_empty) {
        return Ok([None].into());
    }
    Ok(names.iter().cloned().map(Some).collect())
}

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    /// The latest complete list. It stays during errors, so that objects keep their `Arc` across a new list.
    pub(super) objects: Option<Snapshot>,
    /// Why `objects` is not current.
    pub(super) error: Option<KubernetesError>,
}

/// A limit that several watches share.
#[derive(Clone, Debug)]
pub(super) struct Limit {
    what: &'static str,
    max: usize,
    free: Arc<Semaphore>,
}

impl Limit {
    pub(super) fn new(what: &'static str, max: usize) -> Self {
        Self { what, max, free: Arc::new(Semaphore::new(max)) }
    }

    pub(super) fn used(&self) -> usize {
        self.max - self.free.available_permits()
    }

    pub(super) fn take(&self, count: usize) -> Result<OwnedSemaphorePermit, KubernetesError> {
        let permit = u32::try_from(count).ok().and_then(|count| Arc::clone(&self.free).try_acquire_many_owned(count).ok());
        permit.ok_or(KubernetesError::Limit { what: self.what, max: self.max })
    }
}

/// A running watch. Dropping it stops it.
#[derive(Debug)]
pub(super) struct Watch {
    pub(super) state: watch::Receiver<State>,
    _task: AbortOnDropHandle<()>,
    slot: Option<Slot>,
}

/// A connection to the API server, counted in the metric and against a limit.
#[derive(Debug)]
struct Slot {
    _permit: Option<OwnedSemaphorePermit>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        metrics::count_watch(-1.0);
    }
}

impl Watch {
    /// `limits` are those on watches and on objects.
    pub(super) fn start(connection: Arc<Connection>, query: Query, limits: Option<(&Limit, &Limit)>) -> Result<Self, KubernetesError> {
        let (sender, state) = watch::channel(State::default());
        let (task, slot) = Task::new(connection, query, sender, limits)?;
        Ok(Self { state, _task: spawn(task.run()), slot: Some(slot) })
    }

    /// The number of its objects, unless it shares them with a watch of all namespaces.
    pub(super) fn own_objects(&self) -> usize {
        self.state.borrow().objects.as_ref().filter(|_| self.slot.is_some()).map_or(0, |objects| objects.len())
    }

    /// Starts a watch of one namespace that reads `all`, the same watch for all namespaces, and so needs no connection. If the account
    /// may not watch all namespaces, or they have too many objects, it becomes a watch of its own.
    pub(super) fn start_within(all: Arc<Self>, connection: Arc<Connection>, query: Query, limits: (Limit, Limit)) -> Self {
        let (sender, state) = watch::channel(State::default());
        let run = async move {
            mirror(&all, query.namespace.as_deref().unwrap_or_default(), &sender).await;
            drop(all);
            for failures in 0.. {
                match Task::new(Arc::clone(&connection), query.clone(), sender.clone(), Some((&limits.0, &limits.1))) {
                    Ok((task, _slot)) => task.run().await,
                    Err(error) => drop(sender.send_if_modified(|state| state.error.replace(error.clone()) != Some(error))),
                }
                tokio::time::sleep(BACKOFF.nth(failures)).await;
            }
        };
        Self { state, _task: spawn(run), slot: None }
    }
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<()> {
    AbortOnDropHandle::new(tokio::spawn(base::task::essential("kubernetes-watch", Box::pin(task))))
}

/// Copies the objects of `namespace` from a watch of all namespaces. Returns when that watch is refused or exceeds a limit.
async fn mirror(all: &Watch, namespace: &str, sender: &watch::Sender<State>) {
    let (mut changes, prefix) = (all.state.clone(), key(namespace, ""));
    loop {
        {
            let all = changes.borrow_and_update();
            if matches!(all.error, Some(KubernetesError::Refused { status: 403, .. } | KubernetesError::Limit { .. })) {
                return;
            }
            let own = all.objects.as_ref().map(|objects| objects.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix)));
            sender.send_if_modified(|state| {
                let is_same = match (&state.objects, own.clone()) {
                    (Some(old), Some(new)) => old.values().map(Arc::as_ptr).eq(new.map(|(_, object)| Arc::as_ptr(object))),
                    (old, new) => old.is_none() && new.is_none(),
                };
                if !is_same {
                    state.objects = own.map(|own| Arc::new(own.map(|(key, object)| (key.clone(), Arc::clone(object))).collect()));
                }
                std::mem::replace(&mut state.error, all.error.clone()) != all.error || !is_same
            });
        }
        tokio::time::sleep(MIRROR_PAUSE).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

struct Task {
    connection: Arc<Connection>,
    query: Query,
    sender: watch::Sender<State>,
    /// The limit on objects, and the part of it that this watch holds.
    budget: Option<(Limit, OwnedSemaphorePermit)>,
}

impl Task {
    fn new(
        connection: Arc<Connection>,
        query: Query,
        sender: watch::Sender<State>,
        limits: Option<(&Limit, &Limit)>,
    ) -> Result<(Self, Slot), KubernetesError> {
        let (permit, budget) = match limits {
            Some((watches, objects)) => (Some(watches.take(1)?), Some((objects.clone(), objects.take(0)?))),
            None => (None, None),
        };
        metrics::count_watch(1.0);
        Ok((Self { connection, query, sender, budget }, Slot { _permit: permit }))
    }

    /// Lists again after every error. The library's watcher could resume instead, but it would not say when it has, and it would keep
    /// the old credentials.
    async fn run(mut self) {
        // Watches that fail together retry at different times.
        let spread = 1.0 + (BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.query) % 100) as f64 / 400.0;
        let (mut failures, mut logged) = (0, None);
        loop {
            let mut listed_at = None;
            let Err(mut error) = self.follow(&mut listed_at).await;
            if let (KubernetesError::NotServed { .. }, Resource::Dynamic(resource)) = (&error, &self.query.resource) {
                error = explain_not_found(&self.connection, resource).await;
            }
            if listed_at.is_some_and(|time: Instant| time.elapsed() >= STABLE) {
                (failures, logged) = (0, None);
            }
            let is_routine = matches!(error, KubernetesError::Expired { .. })
                || matches!((&error, &self.query.resource), (KubernetesError::NotServed { .. }, Resource::Dynamic(_)));
            if !is_routine {
                metrics::count_failure();
                if logged.replace(error.clone()).as_ref() != Some(&error) {
                    tracing::warn!(namespace = self.query.namespace.as_deref(), %error, "a Kubernetes watch failed and is retried");
                }
            }
            // Returns what an incomplete list has taken. That cannot fail.
            let _ = self.reserve(self.len());
            self.sender.send_if_modified(|state| state.error.replace(error.clone()) != Some(error));
            tokio::time::sleep(BACKOFF.nth(failures).mul_f64(spread)).await;
            failures += 1;
        }
    }

    async fn follow(&mut self, listed_at: &mut Option<Instant>) -> Result<Infallible, KubernetesError> {
        let (client, resource) = (self.connection.client_for_watch().await?, self.query.resource.api_resource());
        let api: Api<Raw> = match &self.query.namespace {
            Some(namespace) => Api::namespaced_with(client, namespace, &resource),
            None => Api::all_with(client, &resource),
        };
        let selector = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        let config = watcher::Config {
            label_selector: selector(&self.query.label),
            field_selector: selector(&self.query.field),
            timeout: Some(REQUEST_SECONDS),
            ..watcher::Config::default()
        };
        let invalid = || KubernetesError::InvalidResponse { resource: resource.plural.clone() };
        let (mut events, mut listed) = (watcher::watcher(api, config).boxed(), BTreeMap::new());
        loop {
            match events.next().await.ok_or_else(invalid)?.map_err(|error| KubernetesError::from_watcher(&resource.plural, &error))? {
                Event::Init => listed.clear(),
                Event::InitApply(raw) => {
                    let (key, object, _) = self.decode(raw).ok_or_else(invalid)?;
                    listed.insert(key, object);
                    self.reserve(listed.len().max(self.len()))?;
                    // The objects of a page arrive without waiting.
                    tokio::task::coop::consume_budget().await;
                }
                Event::InitDone => {
                    self.reserve(listed.len())?;
                    self.sender.send_replace(State { objects: Some(Arc::new(std::mem::take(&mut listed))), error: None });
                    *listed_at = Some(Instant::now());
                }
                Event::Apply(raw) => {
                    let (key, object, change) = self.decode(raw).ok_or_else(invalid)?;
                    if change != Change::None {
                        self.reserve(self.len() + usize::from(change == Change::Added))?;
                        self.modify(|objects| objects.insert(key, object));
                    }
                }
                Event::Delete(raw) => {
                    self.modify(|objects| objects.remove(&raw.key()));
                    self.reserve(self.len())?;
                }
            }
        }
    }

    /// Returns the stored object itself if no kept field has changed.
    fn decode(&self, raw: Raw) -> Option<(String, Arc<Object>, Change)> {
        let (key, object) = (raw.key(), raw.decode(&self.query.resource).ok()?);
        let (object, change) = match self.sender.borrow().objects.as_ref().and_then(|objects| objects.get(&key)) {
            Some(old) if **old == object => (Arc::clone(old), Change::None),
            Some(_) => (Arc::new(object), Change::Modified),
            None => (Arc::new(object), Change::Added),
        };
        Some((key, object, change))
    }

    /// Copies the map only while a reader holds a snapshot.
    fn modify(&self, change: impl FnOnce(&mut BTreeMap<String, Arc<Object>>) -> Option<Arc<Object>>) {
        self.sender.send_modify(|state| drop(change(Arc::make_mut(state.objects.get_or_insert_default()))));
    }

    fn len(&self) -> usize {
        self.sender.borrow().objects.as_ref().map_or(0, |objects| objects.len())
    }

    /// Holds exactly `count` of the limit on objects.
    fn reserve(&mut self, count: usize) -> Result<(), KubernetesError> {
        let Some((limit, held)) = &mut self.budget else { return Ok(()) };
        match count.checked_sub(held.num_permits()) {
            Some(missing) => held.merge(limit.take(missing)?),
            None => drop(held.split(held.num_permits() - count)),
        }
        Ok(())
    }
}

/// Returns [`KubernetesError::NotServed`] only if the API server's own list of resources lacks this one. A proxy that has lost its route
/// answers 404 too, and taking that for a missing CRD would delete every rule and pool.
async fn explain_not_found(connection: &Connection, resource: &ApiResource) -> KubernetesError {
    let client = match connection.client().await {
        Ok(client) => client,
        Err(error) => return error,
    };
    match is_served(&client, resource).await.map_err(|error| KubernetesError::from_request(&resource.plural, &error)) {
        Ok(false) => KubernetesError::NotServed { resource: resource.plural.clone() },
        Ok(true) | Err(KubernetesError::NotServed { .. }) => {
            KubernetesError::Refused { resource: resource.plural.clone(), status: 404, message: String::new() }
        }
        Err(error) => error,
    }
}

async fn is_served(client: &kube::Client, resource: &ApiResource) -> Result<bool, kube::Error> {
    let groups = client.list_api_groups().await?.groups;
    if !groups.iter().flat_map(|group| &group.versions).any(|version| version.group_version == resource.api_version) {
        return Ok(false);
    }
    let served = client.list_api_group_resources(&resource.api_version).await?.resources;
    Ok(served.iter().any(|other| other.name == resource.plural))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    None,
    Modified,
    Added,
}
