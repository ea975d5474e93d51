//! The watches that a role needs, and the groups that must be rebuilt after a change.

use super::objects::{Kind, Object, Resource, key};
use super::watch::{Query, Snapshot, State, scopes};
use super::{KubernetesError, Lists, Watches, retry, roles};
use crate::discovery::poll;
use futures::{FutureExt, StreamExt, stream};
use scrape_config::discovery::{Attach, Kubernetes, KubernetesApi, Role, TargetGroup};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Follows the groups of one entry, whose API is that of the operator or of a source.
pub(super) fn follow(watches: &Watches, config: Kubernetes, is_tenant: bool) -> Lists<TargetGroup> {
    let watches = watches.clone();
    retry(move || open(watches.clone(), config.clone(), is_tenant).boxed())
}

async fn open(watches: Watches, mut config: Kubernetes, is_tenant: bool) -> Result<Lists<TargetGroup>, KubernetesError> {
    if config.role == Role::Node {
        config.namespaces.clear();
    } else if config.own_namespace {
        config.namespaces.push(watches.connection(&config.api).client().await?.default_namespace().trim().to_owned());
    }
    let (mut queries, mut builders) = (Vec::new(), Vec::new());
    for scope in scopes(&config.namespaces)? {
        let builder = Builder::new(config.role, config.attach);
        let first = queries.len();
        queries.extend(builder.kinds.iter().map(|kind| {
            let selector = config.selectors.iter().find(|selector| kind_of(selector.role) == *kind);
            Query {
                resource: Resource::Known(*kind),
                namespace: scope.clone().filter(|_| !matches!(kind, Kind::Node | Kind::Namespace)),
                label: selector.map(|selector| selector.label.clone()).unwrap_or_default(),
                field: selector.map(|selector| selector.field.clone()).unwrap_or_default(),
            }
        }));
        let key = BuilderKey { api: config.api.clone(), queries: queries[first..].to_vec(), attach: config.attach, is_tenant };
        builders.push((scope, watches.share_builder(key, builder)));
    }
    let builders = Arc::new(builders);
    let lists = watches.subscribe(&config.api, &queries, is_tenant)?.then(move |states| {
        let builders = Arc::clone(&builders);
        async move {
            let list = list(&builders, &states).await.transpose();
            stream::iter(list.into_iter().chain(states.iter().find_map(|state| state.error.clone()).map(Err)))
        }
    });
    Ok(lists.flatten().boxed())
}

/// Returns the list if any namespace is current. A namespace that fails keeps the targets that it had.
async fn list(builders: &[(Option<String>, SharedBuilder)], states: &[State]) -> Result<Option<Vec<Arc<TargetGroup>>>, KubernetesError> {
    let (mut groups, mut unread, mut is_any_current) = (Vec::new(), Vec::new(), false);
    for ((scope, builder), states) in builders.iter().zip(states.chunks_exact(states.len() / builders.len())) {
        let Some(snapshots) = states.iter().map(|state| state.objects.clone()).collect::<Option<Vec<Snapshot>>>() else {
            unread.extend(poll::unread("__meta_kubernetes_namespace", scope.as_deref().unwrap_or_default()));
            continue;
        };
        is_any_current |= states.iter().all(|state| state.error.is_none());
        let mut builder = Arc::clone(builder).lock_owned().await;
        if builder.is_built_from(&snapshots) {
            groups.extend_from_slice(&builder.groups);
        } else {
            groups.extend(base::task::blocking(move || builder.update(&snapshots)).await.map_err(KubernetesError::client)?);
        }
    }
    groups.extend(unread);
    Ok(is_any_current.then_some(groups))
}

fn kind_of(role: Role) -> Kind {
    match role {
        Role::Node => Kind::Node,
        Role::Pod => Kind::Pod,
        Role::Service => Kind::Service,
        Role::Endpoints => Kind::Endpoints,
        Role::EndpointSlice => Kind::EndpointSlice,
        Role::Ingress => Kind::Ingress,
    }
}

/// What decides the groups of one namespace. Jobs that agree in it share their [`Builder`], and so the labels of all targets.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct BuilderKey {
    api: KubernetesApi,
    queries: Vec<Query>,
    attach: Attach,
    is_tenant: bool,
}

pub(super) type SharedBuilder = Arc<Mutex<Builder>>;

/// Makes one group from each object of a role, and keeps it until an object that it was made from changes.
pub(super) struct Builder {
    /// The resources that are needed. The first is that of the role.
    pub(super) kinds: Vec<Kind>,
    attach: Attach,
    built: HashMap<String, Built>,
    /// The input and the result of the last update.
    snapshots: Vec<Snapshot>,
    groups: Vec<Arc<TargetGroup>>,
}

struct Built {
    object: Arc<Object>,
    dependencies: Vec<Dependency>,
    group: Arc<TargetGroup>,
}

/// An object that was looked up for a group, and what was found.
struct Dependency {
    /// The index in [`Builder::kinds`].
    kind: usize,
    key: String,
    found: Option<Arc<Object>>,
}

impl Builder {
    pub(super) fn new(role: Role, attach: Attach) -> Self {
        let has_backends = matches!(role, Role::Endpoints | Role::EndpointSlice);
        let has_pods = has_backends || role == Role::Pod;
        let kinds = [
            (kind_of(role), true),
            (Kind::Service, has_backends),
            (Kind::Pod, has_backends),
            (Kind::Node, has_pods && attach.node),
            (Kind::Namespace, role != Role::Node && attach.namespace),
            (Kind::ReplicaSet, has_pods && attach.deployment),
            (Kind::Job, has_pods && attach.cronjob),
        ];
        let kinds = kinds.into_iter().filter(|(_, is_needed)| *is_needed).map(|(kind, _)| kind).collect();
        Self { kinds, attach, built: HashMap::new(), snapshots: Vec::new(), groups: Vec::new() }
    }

    fn is_built_from(&self, snapshots: &[Snapshot]) -> bool {
        self.snapshots.iter().map(Arc::as_ptr).eq(snapshots.iter().map(Arc::as_ptr))
    }

    /// Returns the groups that have targets, ordered by namespace and name. `snapshots` has one of each kind.
    ///
    /// An unchanged group costs one lookup for each object that it was made from.
    pub(super) fn update(&mut self, snapshots: &[Snapshot]) -> Vec<Arc<TargetGroup>> {
        let capacity = self.built.len();
        let mut previous = std::mem::replace(&mut self.built, HashMap::with_capacity(capacity));
        self.groups.clear();
        for (key, object) in snapshots[0].iter() {
            let (key, built) = match previous.remove_entry(key) {
                Some((key, built)) if built.is_current(object, snapshots) => (key, built),
                old => (key.clone(), self.build(object, snapshots, old.map(|(_, built)| built.group))),
            };
            if !built.group.targets.is_empty() {
                self.groups.push(Arc::clone(&built.group));
            }
            self.built.insert(key, built);
        }
        self.snapshots = snapshots.to_vec();
        self.groups.clone()
    }

    fn build(&self, object: &Arc<Object>, scope: &[Snapshot], old: Option<Arc<TargetGroup>>) -> Built {
        let mut related = Related { attach: self.attach, kinds: &self.kinds, scope, dependencies: Vec::new() };
        let group = roles::group(object, &mut related);
        let group = old.filter(|old| **old == group).unwrap_or_else(|| Arc::new(group));
        let mut dependencies = related.dependencies;
        dependencies.sort_unstable_by(|a, b| (a.kind, &a.key).cmp(&(b.kind, &b.key)));
        dependencies.dedup_by(|a, b| a.kind == b.kind && a.key == b.key);
        Built { object: Arc::clone(object), dependencies, group }
    }
}

impl Built {
    fn is_current(&self, object: &Arc<Object>, scope: &[Snapshot]) -> bool {
        let is_same = |used: &Dependency| scope[used.kind].get(&used.key).map(Arc::as_ptr) == used.found.as_ref().map(Arc::as_ptr);
        Arc::ptr_eq(&self.object, object) && self.dependencies.iter().all(is_same)
    }
}

/// Finds the objects that another one refers to, and records them as the dependencies of its group.
pub(super) struct Related<'a> {
    pub(super) attach: Attach,
    kinds: &'a [Kind],
    scope: &'a [Snapshot],
    dependencies: Vec<Dependency>,
}

impl<'a> Related<'a> {
    /// Returns `None` also if the kind is not watched, as for metadata that is not attached.
    pub(super) fn get(&mut self, kind: Kind, namespace: &str, name: &str) -> Option<&'a Object> {
        let (kind, key) = (self.kinds.iter().position(|watched| *watched == kind)?, key(namespace, name));
        let found = self.scope[kind].get(&key);
        self.dependencies.push(Dependency { kind, key, found: found.cloned() });
        found.map(Arc::as_ref)
    }
}
