//! The watches that a role needs, and the groups that must be rebuilt after a change.

use super::objects::{Kind, Object, Resource, key};
use super::watch::{Query, Snapshot, State, scopes};
use super::{KubernetesError, Lists, Watches, retry, roles};
use crate::discovery::poll;
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use scrape_config::discovery::{Attach, Kubernetes, Role, TargetGroup};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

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
    let builder = Builder::new(config.role, config.attach);
    let mut queries = Vec::new();
    let scopes = Arc::new(scopes(&config.namespaces)?);
    for scope in scopes.iter() {
        queries.extend(builder.kinds.iter().map(|kind| {
            let selector = config.selectors.iter().find(|selector| kind_of(selector.role) == *kind);
            Query {
                resource: Resource::Known(*kind),
                namespace: scope.clone().filter(|_| !matches!(kind, Kind::Node | Kind::Namespace)),
                label: selector.map(|selector| selector.label.clone()).unwrap_or_default(),
                field: selector.map(|selector| selector.field.clone()).unwrap_or_default(),
            }
        }));
    }
    let builder = Arc::new(Mutex::new(builder));
    let lists = watches.subscribe(&config.api, &queries, is_tenant)?.then(move |states| {
        let (builder, scopes) = (Arc::clone(&builder), Arc::clone(&scopes));
        let built = base::task::blocking(move || results(&mut builder.lock(), &scopes, &states));
        async move { stream::iter(built.await.unwrap_or_else(|error| vec![Err(KubernetesError::client(error))])) }
    });
    Ok(lists.flatten().boxed())
}

/// Returns the list if any namespace is current, and then the first error. A namespace that fails keeps the targets that it had.
fn results(
    builder: &mut Builder,
    scopes: &BTreeSet<Option<String>>,
    states: &[State],
) -> Vec<Result<Vec<Arc<TargetGroup>>, KubernetesError>> {
    let (mut snapshots, mut unread, mut is_any_current) = (Vec::new(), Vec::new(), false);
    for (scope, states) in scopes.iter().zip(states.chunks_exact(builder.kinds.len())) {
        if let Some(listed) = states.iter().map(|state| state.objects.clone()).collect::<Option<Vec<Snapshot>>>() {
            snapshots.extend(listed);
            is_any_current |= states.iter().all(|state| state.error.is_none());
        } else {
            unread.extend(poll::unread("__meta_kubernetes_namespace", scope.as_deref().unwrap_or_default()));
        }
    }
    let list = is_any_current.then(|| Ok([builder.update(&snapshots), unread].concat()));
    list.into_iter().chain(states.iter().find_map(|state| state.error.clone()).map(Err)).collect()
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

/// Makes one group from each object of a role, and keeps it until an object that it was made from changes.
pub(super) struct Builder {
    /// The resources that are needed. The first is that of the role.
    pub(super) kinds: Vec<Kind>,
    attach: Attach,
    built: HashMap<String, Built>,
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
        Self { kinds: kinds.into_iter().filter(|(_, is_needed)| *is_needed).map(|(kind, _)| kind).collect(), attach, built: HashMap::new() }
    }

    /// Returns the groups that have targets, ordered by namespace and name. `snapshots` has one of each kind for each namespace.
    ///
    /// An unchanged group costs one lookup for each object that it was made from.
    pub(super) fn update(&mut self, snapshots: &[Snapshot]) -> Vec<Arc<TargetGroup>> {
        let capacity = self.built.len();
        let mut previous = std::mem::replace(&mut self.built, HashMap::with_capacity(capacity));
        let mut groups = Vec::new();
        for scope in snapshots.chunks_exact(self.kinds.len()) {
            for (key, object) in scope[0].iter() {
                let (key, built) = match previous.remove_entry(key) {
                    Some((key, built)) if built.is_current(object, scope) => (key, built),
                    old => (key.clone(), self.build(object, scope, old.map(|(_, built)| built.group))),
                };
                if !built.group.targets.is_empty() {
                    groups.push(Arc::clone(&built.group));
                }
                self.built.insert(key, built);
            }
        }
        groups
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
