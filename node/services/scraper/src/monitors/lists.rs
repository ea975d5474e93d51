//! The objects that the sources select for a workspace.

use super::problem;
use crate::definitions::Problem;
use crate::discovery::kubernetes::{KubernetesError, Selection};
use futures::FutureExt;
use futures::stream::{BoxStream, SelectAll, StreamExt};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use scrape_config::discovery::KubernetesApi;
use scrape_config::monitor::{Kind, Options};
use scrape_config::source::{MonitorSelection, Sources};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The most monitors of a workspace, and the most PrometheusRule and AlertmanagerConfig objects.
pub(super) const OBJECTS_MAX: usize = 5000;
/// The time for which changes are collected, so that a burst of them is handled once.
const BATCH: Duration = Duration::from_millis(200);
/// Marks a ConfigMap that holds dashboards, with any value.
const DASHBOARD_LABEL: &str = "grafana_dashboard";

pub(super) type Listed = Result<Vec<Arc<DynamicObject>>, KubernetesError>;
/// Starts a watch, as `kubernetes::watch_objects` does.
pub(super) type Watch = Box<dyn Fn(&KubernetesApi, &ApiResource, &Selection) -> BoxStream<'static, Listed> + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Namespace,
    Monitor(Kind),
    Rule,
    /// ConfigMaps with [`DASHBOARD_LABEL`].
    Dashboards,
}

impl Resource {
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Namespace => ("Namespace", "namespaces"),
            Self::Monitor(Kind::ServiceMonitor) => ("ServiceMonitor", "servicemonitors"),
            Self::Monitor(Kind::PodMonitor) => ("PodMonitor", "podmonitors"),
            Self::Monitor(Kind::Probe) => ("Probe", "probes"),
            Self::Monitor(Kind::ScrapeConfig) => ("ScrapeConfig", "scrapeconfigs"),
            Self::Monitor(Kind::AlertmanagerConfig) => ("AlertmanagerConfig", "alertmanagerconfigs"),
            Self::Rule => ("PrometheusRule", "prometheusrules"),
            Self::Dashboards => ("ConfigMap", "configmaps"),
        }
    }

    pub(super) fn is_selected_by(self, selection: &MonitorSelection) -> bool {
        selection.has_kind(self.names().0)
    }

    fn label_selector(self, given: &str) -> String {
        match self {
            Self::Dashboards if given.trim().is_empty() => DASHBOARD_LABEL.to_owned(),
            Self::Dashboards => format!("{DASHBOARD_LABEL},{given}"),
            _ => given.to_owned(),
        }
    }

    fn api(self) -> ApiResource {
        let (kind, plural) = self.names();
        let group = if matches!(self, Self::Namespace | Self::Dashboards) { "" } else { "monitoring.coreos.com" };
        let version = if matches!(self, Self::Monitor(Kind::ScrapeConfig | Kind::AlertmanagerConfig)) { "v1alpha1" } else { "v1" };
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind), plural)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectId {
    pub(super) source: String,
    pub(super) resource: Resource,
    pub(super) namespace: String,
    pub(super) name: String,
    /// Whether an earlier source also has monitors for the workspace. The names of pools then include the source.
    pub(super) is_qualified: bool,
}

impl ObjectId {
    pub(super) fn qualify(&self, name: &str) -> String {
        if self.is_qualified { format!("{name}@{}", self.source) } else { name.to_owned() }
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}/{}", self.resource.names().0, self.namespace, self.qualify(&self.name))
    }
}

#[derive(Debug)]
pub(super) struct Object {
    pub(super) id: ObjectId,
    pub(super) content: Arc<DynamicObject>,
    /// Those of the first selection that has the object.
    pub(super) options: Arc<Options>,
}

/// The selected objects.
#[derive(Debug)]
pub(super) struct Listing {
    /// At most [`OBJECTS_MAX`] objects, oldest first, so that a new object never displaces one that works.
    pub(super) objects: Vec<Object>,
    pub(super) problems: Vec<Problem>,
    /// The lists that have only failed. What was made from their objects must stay.
    pub(super) unread: Vec<Unread>,
}

/// Objects that are not known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Unread {
    pub(super) source: String,
    pub(super) resource: Resource,
    /// `None` stands for all namespaces.
    pub(super) namespace: Option<String>,
}

impl Unread {
    pub(super) fn covers(&self, source: &str, namespace: &str) -> bool {
        self.source == source && self.namespace.as_ref().is_none_or(|only| only == namespace)
    }
}

#[derive(Debug, PartialEq)]
struct Scope {
    source: String,
    api: KubernetesApi,
    selection: MonitorSelection,
}

#[derive(Debug, Default)]
struct List {
    /// `None` until the first complete list.
    objects: Option<Vec<Arc<DynamicObject>>>,
    error: Option<KubernetesError>,
}

/// Identifies a list by the index of its scope, its resource, and its namespace unless it has all.
type ListId = (usize, Resource, Option<String>);

pub(super) struct Lists {
    sources: watch::Receiver<Arc<Sources>>,
    workspace: String,
    resources: &'static [Resource],
    watch: Watch,
    scopes: Vec<Scope>,
    has_selected: bool,
    lists: BTreeMap<ListId, List>,
    events: SelectAll<BoxStream<'static, (ListId, Listed)>>,
}

impl Lists {
    pub(super) fn new(sources: watch::Receiver<Arc<Sources>>, workspace: &str, resources: &'static [Resource], watch: Watch) -> Self {
        let (workspace, lists, events) = (workspace.to_owned(), BTreeMap::new(), SelectAll::new());
        let mut lists = Self { sources, workspace, resources, watch, scopes: Vec::new(), has_selected: false, lists, events };
        lists.read_sources();
        lists
    }

    /// Starts all watches again if the selections have changed.
    fn read_sources(&mut self) {
        let sources = Arc::clone(&self.sources.borrow_and_update());
        let mut scopes = Vec::new();
        for source in &sources.sources {
            let Some(cluster) = &source.kubernetes else { continue };
            for selection in cluster.monitors.iter().filter(|selection| selection.workspace == self.workspace) {
                scopes.push(Scope { source: source.name.clone(), api: cluster.api.clone(), selection: selection.clone() });
            }
        }
        if scopes == self.scopes {
            return;
        }
        (self.lists, self.events) = (BTreeMap::new(), SelectAll::new());
        for (index, Scope { api, selection, .. }) in scopes.iter().enumerate() {
            let is_all = selection.namespaces.is_empty() || selection.namespaces.iter().any(String::is_empty);
            let namespaces: BTreeSet<Option<&String>> =
                if is_all { [None].into() } else { selection.namespaces.iter().map(Some).collect() };
            let resources: Vec<Resource> = self.resources.iter().copied().filter(|resource| resource.is_selected_by(selection)).collect();
            if resources.is_empty() {
                continue;
            }
            let of_objects = resources.iter().flat_map(|resource| namespaces.iter().map(|name| (*resource, *name, &selection.selector)));
            let of_namespaces = Some((Resource::Namespace, None, &selection.namespace_selector)).filter(|(.., label)| !label.is_empty());
            for (resource, namespace, label) in of_objects.chain(of_namespaces) {
                let id = (index, resource, namespace.cloned());
                let selection = Selection {
                    namespaces: Vec::from_iter(namespace.cloned()),
                    label: resource.label_selector(label),
                    field: String::new(),
                };
                self.lists.insert(id.clone(), List::default());
                self.events.push((self.watch)(api, &resource.api(), &selection).map(move |listed| (id.clone(), listed)).boxed());
            }
        }
        self.has_selected |= !scopes.is_empty();
        self.scopes = scopes;
    }

    /// Waits until the sources or a list have changed, or until `timeout` has passed.
    pub(super) async fn changed_within(&mut self, timeout: Option<Duration>) {
        tokio::select! {
            biased;
            Ok(()) = self.sources.changed() => self.read_sources(),
            Some(event) = self.events.next() => self.record(event),
            () = sleep(timeout) => return,
        }
        tokio::time::sleep(BATCH).await;
        for _ in 0..self.lists.len() {
            let Some(Some(event)) = self.events.next().now_or_never() else { break };
            self.record(event);
        }
    }

    fn record(&mut self, (id, listed): (ListId, Listed)) {
        let (resource, list) = (id.1, self.lists.entry(id).or_default());
        match listed {
            Ok(objects) => *list = List { objects: Some(objects), error: None },
            // The watch continues, and lists the objects once their CRD is installed.
            Err(KubernetesError::NotServed { .. }) if !resource.api().group.is_empty() => {
                *list = List { objects: Some(Vec::new()), error: None };
            }
            Err(error) => list.error = Some(error),
        }
    }

    /// Returns whether the sources now select nothing for the workspace.
    pub(super) fn is_empty(&self) -> bool {
        self.scopes.is_empty()
    }

    /// Returns whether a selection includes one of the resources.
    pub(super) fn is_watching(&self) -> bool {
        !self.lists.is_empty()
    }

    /// Returns whether the sources have had a selection for the workspace at any time.
    pub(super) fn has_selected(&self) -> bool {
        self.has_selected
    }

    /// Returns the API of each source that has a selection.
    pub(super) fn apis(&self) -> BTreeMap<String, KubernetesApi> {
        self.scopes.iter().map(|scope| (scope.source.clone(), scope.api.clone())).collect()
    }

    /// Returns why lists are missing or out of date.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let failed = self.lists.iter().filter_map(|((index, resource, _), list)| {
            Some(problem(format!("{} of the source {}", resource.names().1, self.scopes[*index].source), list.error.as_ref()?))
        });
        let mut problems: Vec<Problem> = failed.collect();
        problems.dedup();
        problems
    }

    /// Returns the selected objects, or `None` until every list has been complete or has failed, and one has been complete.
    pub(super) fn objects(&self) -> Option<Listing> {
        let is_waiting = self.lists.values().any(|list| list.objects.is_none() && list.error.is_none());
        if is_waiting || !self.lists.is_empty() && self.lists.values().all(|list| list.objects.is_none()) {
            return None;
        }
        let (mut selected, mut unread) = (BTreeMap::new(), Vec::new());
        for ((index, resource, namespace), list) in self.lists.iter().filter(|((_, resource, _), _)| *resource != Resource::Namespace) {
            let (source, resource) = (&self.scopes[*index].source, *resource);
            let of_namespaces = self.lists.get(&(*index, Resource::Namespace, None)).map(|list| list.objects.as_ref());
            let Some(objects) = list.objects.as_ref().filter(|_| of_namespaces.is_none_or(|listed| listed.is_some())) else {
                unread.push(Unread { source: source.clone(), resource, namespace: namespace.clone() });
                continue;
            };
            let namespaces: Option<BTreeSet<&str>> =
                of_namespaces.flatten().map(|listed| listed.iter().filter_map(|namespace| namespace.metadata.name.as_deref()).collect());
            let is_qualified = *source != self.scopes[0].source;
            let options = Arc::new(self.scopes[*index].selection.options.clone());
            for content in objects {
                let (Some(namespace), Some(name)) = (&content.metadata.namespace, &content.metadata.name) else { continue };
                if namespaces.as_ref().is_none_or(|namespaces| namespaces.contains(namespace.as_str())) {
                    let id = ObjectId { source: source.clone(), resource, namespace: namespace.clone(), name: name.clone(), is_qualified };
                    selected.entry(id).or_insert_with(|| (Arc::clone(content), Arc::clone(&options)));
                }
            }
        }
        let mut objects: Vec<Object> = selected.into_iter().map(|(id, (content, options))| Object { id, content, options }).collect();
        objects.sort_by_key(|object| object.content.metadata.creation_timestamp.as_ref().map(|time| time.0));
        let excess = objects.split_off(objects.len().min(OBJECTS_MAX));
        let problems = excess.first().map(|first| {
            problem(&first.id, format!("the limit is {OBJECTS_MAX} objects, so this one and {} newer ones are left out", excess.len() - 1))
        });
        Some(Listing { objects, problems: problems.into_iter().collect(), unread })
    }
}

async fn sleep(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tokio::time::sleep(timeout).await,
        None => std::future::pending().await,
    }
}
