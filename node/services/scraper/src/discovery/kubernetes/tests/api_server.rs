//! A Kubernetes API server on loopback, with paged lists, watches and faults.

use super::TIMEOUT;
use axum::body::Body;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use scrape_config::discovery::KubernetesApi;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use tokio::sync::watch::Sender;
use tokio_util::task::AbortOnDropHandle;

const PAGE_OBJECTS: usize = 2;

#[derive(Default)]
pub(super) struct Cluster {
    /// By resource, namespace and name.
    objects: BTreeMap<(String, String, String), Value>,
    /// The resource, the namespace and the line of each event. Its position is the resource version.
    events: Vec<(String, String, String)>,
    /// The status with which requests for a resource fail. Its open watches break.
    pub(super) failures: BTreeMap<&'static str, u16>,
    /// The namespaces whose requests get 403. `None` stands for the requests for all namespaces.
    pub(super) forbidden: Vec<Option<String>>,
    /// Lists of this resource wait before the page with this offset.
    pub(super) held: Option<(&'static str, usize)>,
    /// Whether the response of each watch ends at once.
    pub(super) ends_watches: bool,
    /// The only accepted `Authorization` header.
    pub(super) authorization: Option<&'static str>,
    pub(super) requests: Vec<(String, HeaderMap)>,
    pub(super) open_watches: usize,
}

pub(super) struct ApiServer {
    pub(super) url: String,
    pub(super) cluster: Sender<Cluster>,
    _task: AbortOnDropHandle<()>,
}

impl ApiServer {
    #[expect(clippy::disallowed_methods, reason = "the client under test opens real connections")]
    pub(super) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, cluster) = (format!("http://{}", listener.local_addr().unwrap()), Sender::<Cluster>::default());
        let router = axum::Router::new().fallback(answer).with_state(cluster.clone());
        Self { url, cluster, _task: AbortOnDropHandle::new(tokio::spawn(async { axum::serve(listener, router).await.unwrap() })) }
    }

    pub(super) fn api(&self) -> KubernetesApi {
        KubernetesApi::Server { url: self.url.clone(), http: Box::default() }
    }

    pub(super) fn put(&self, resource: &str, object: Value) {
        self.change(resource, object, "MODIFIED");
    }

    pub(super) fn delete(&self, resource: &str, object: Value) {
        self.change(resource, object, "DELETED");
    }

    fn change(&self, resource: &str, mut object: Value, event: &str) {
        let [namespace, name] = ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap_or_default().to_owned());
        self.cluster.send_modify(|cluster| {
            object["metadata"]["resourceVersion"] = (cluster.events.len() + 1).to_string().into();
            cluster.events.push((resource.to_owned(), namespace.clone(), format!("{{\"type\":\"{event}\",\"object\":{object}}}\n")));
            let key = (resource.to_owned(), namespace, name);
            if event == "DELETED" {
                cluster.objects.remove(&key)
            } else {
                cluster.objects.insert(key, object)
            };
        });
    }

    /// Sends a line to the watches of a resource in all namespaces.
    pub(super) fn send(&self, resource: &str, line: &str) {
        self.cluster.send_modify(|cluster| cluster.events.push((resource.to_owned(), String::new(), format!("{line}\n"))));
    }

    pub(super) async fn wait_for(&self, condition: impl FnMut(&Cluster) -> bool) {
        tokio::time::timeout(TIMEOUT, self.cluster.subscribe().wait_for(condition)).await.expect("the condition in time").unwrap();
    }

    /// Returns the sorted URIs of the requests for first pages.
    pub(super) fn lists(&self) -> Vec<String> {
        let mut uris: Vec<_> = self.cluster.borrow().requests.iter().map(|(uri, _)| uri.replace("?&", "?")).collect();
        uris.retain(|uri| uri != "/apis" && !uri.contains("watch=") && !uri.contains("continue="));
        uris.sort();
        uris
    }
}

async fn answer(
    State(cluster): State<Sender<Cluster>>,
    Query(query): Query<BTreeMap<String, String>>,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let (resource, namespace) = match uri.path().rsplit('/').collect::<Vec<_>>()[..] {
        [resource, namespace, "namespaces", ..] => (resource.to_owned(), Some(namespace.to_owned())),
        ref parts => (parts[0].to_owned(), None),
    };
    let is_allowed = cluster.borrow().authorization.is_none_or(|wanted| headers.get("authorization").is_some_and(|sent| sent == wanted));
    cluster.send_modify(|cluster| cluster.requests.push((uri.to_string(), headers)));
    let offset = query.get("continue").map_or(0, |offset| offset.parse().unwrap());
    let mut receiver = cluster.subscribe();
    let state = receiver.wait_for(|cluster| query.contains_key("watch") || cluster.held != Some((&resource, offset))).await.unwrap();
    let failure = state.failures.get(&*resource).copied().or(state.forbidden.contains(&namespace).then_some(403));
    match if is_allowed { failure } else { Some(401) } {
        Some(code @ (401 | 403 | 410)) => {
            let status = json!({"kind": "Status", "code": code, "message": "not for you"});
            return (StatusCode::from_u16(code).unwrap(), status.to_string()).into_response();
        }
        Some(code) => return (StatusCode::from_u16(code).unwrap(), "private text").into_response(),
        None => {}
    }
    if uri.path() == "/apis" {
        return json!({"apiVersion": "v1", "kind": "APIGroupList", "groups": []}).to_string().into_response();
    }
    let selection = Selection { resource, namespace };
    if query.contains_key("watch") {
        drop(state);
        return watch(cluster, selection, query["resourceVersion"].parse().unwrap());
    }
    let objects = state.objects.iter().filter(|((resource, namespace, _), _)| selection.has(resource, namespace));
    let mut items: Vec<_> = objects.map(|(_, object)| object).skip(offset).collect();
    let more = (items.len() > PAGE_OBJECTS).then(|| (offset + PAGE_OBJECTS).to_string());
    items.truncate(PAGE_OBJECTS);
    let metadata = json!({"resourceVersion": state.events.len().to_string(), "continue": more});
    json!({"apiVersion": "v1", "kind": "List", "metadata": metadata, "items": items}).to_string().into_response()
}

struct Selection {
    resource: String,
    namespace: Option<String>,
}

impl Selection {
    fn has(&self, resource: &str, namespace: &str) -> bool {
        self.resource == resource && self.namespace.as_ref().is_none_or(|wanted| wanted == namespace)
    }
}

struct OpenWatch(Sender<Cluster>);

impl Drop for OpenWatch {
    fn drop(&mut self) {
        self.0.send_modify(|cluster| cluster.open_watches -= 1);
    }
}

fn watch(cluster: Sender<Cluster>, selection: Selection, version: usize) -> Response {
    cluster.send_modify(|cluster| cluster.open_watches += 1);
    let chunks = stream::unfold((OpenWatch(cluster), selection, version), |(open, selection, version)| async move {
        let is_broken = |cluster: &Cluster| cluster.failures.contains_key(&*selection.resource);
        let mut receiver = open.0.subscribe();
        let cluster =
            receiver.wait_for(|cluster| cluster.ends_watches || is_broken(cluster) || cluster.events.len() > version).await.ok()?;
        if cluster.ends_watches {
            return None;
        }
        let events = cluster.events[version..].iter().filter(|(resource, namespace, _)| selection.has(resource, namespace));
        let lines: String = events.map(|(_, _, line)| line.as_str()).collect();
        let (chunk, version) = (if is_broken(&cluster) { Err(io::Error::other("broken")) } else { Ok(lines) }, cluster.events.len());
        drop(cluster);
        Some((chunk, (open, selection, version)))
    });
    Body::from_stream(chunks.boxed()).into_response()
}
