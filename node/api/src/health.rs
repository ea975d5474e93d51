//! `/-/healthy`, `/-/ready` and `/metrics`.

use crate::ApiHandle;
use crate::http::respond;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use cluster::exposition::Detail;
use cluster::health::{LocalReplicas, NotReady, ShardProgress};
use meta::state::ReplicaRole;
use model::{ShardId, WorkspaceId};
use storage::read::scatter::shards_in_range;
use storage::read::stale;

/// Why a node that has just started is not ready.
pub(crate) const APPLYING: &str = "prometheus.yml is being applied";

/// 200 while the process lives, whatever the cluster does.
#[must_use]
pub fn healthy() -> Response {
    respond::text(StatusCode::OK, "Flotilla is Healthy.\n")
}

/// 200 for a `GET` of a write URL, once the sender's credentials and workspace are accepted.
#[must_use]
pub fn writable() -> Response {
    respond::text(StatusCode::OK, "Flotilla accepts remote write requests here.\n")
}

/// 200 when a write or a query sent now succeeds; 503 names what is missing.
///
/// With `replicas=all` in the query string, the node must also have caught up in every group. With `for=reads`, it only has to
/// answer stale reads.
#[must_use]
pub fn ready(node: &ApiHandle, query: &str) -> Response {
    let has = |wanted| query.split('&').any(|parameter| parameter == wanted);
    let obstacle = if has("for=reads") { unreadable(node) } else { missing(node) };
    let lagging = || node.cluster().health().lagging_replica(&node.cluster().availability(&node.cluster().meta().get()), node);
    match obstacle.or_else(|| Some(has("replicas=all").then(lagging)??.to_string())) {
        None => respond::text(StatusCode::OK, "Flotilla is Ready.\n"),
        Some(reason) => not_ready(node, &reason),
    }
}

/// The answer of everything that needs a ready node.
#[must_use]
pub fn not_ready(node: &ApiHandle, reason: &str) -> Response {
    service_unavailable(node.cluster().is_stopping(), reason)
}

/// 503 as Prometheus answers before it is ready.
#[must_use]
pub fn service_unavailable(stopping: bool, reason: &str) -> Response {
    let mut response = respond::text(StatusCode::SERVICE_UNAVAILABLE, format!("Service Unavailable: {reason}\n"));
    let stopping = if stopping { "true" } else { "false" };
    response.headers_mut().insert(HeaderName::from_static("x-prometheus-stopping"), HeaderValue::from_static(stopping));
    response
}

/// What keeps the node from answering stale reads.
fn unreadable(node: &ApiHandle) -> Option<String> {
    if !node.gate().admits_reads(node) {
        return Some("the node cannot tell whether credentials were revoked".to_owned());
    }
    // A ready node can be read.
    missing(node)?;
    let meta = node.cluster().meta().get();
    node.cluster().health().own_fault(node).map(|fault| fault.to_string()).or_else(|| {
        let Some(workspace) = meta.workspaces.get(WorkspaceId::DEFAULT) else { return missing(node) };
        let is_voter = |shard| meta.replica_on(shard, node.cluster().store_id()).is_some_and(|replica| replica.role == ReplicaRole::Voter);
        let is_open = |shard| node.storage().shards().get(shard).is_some_and(|local| stale::is_readable(&local));
        let closed = shards_in_range(workspace, i64::MIN, i64::MAX).into_iter().find(|shard| is_voter(*shard) && !is_open(*shard))?;
        Some(NotReady::NotOpen(closed).to_string())
    })
}

/// What keeps the node from being ready.
#[must_use]
pub fn missing(node: &ApiHandle) -> Option<String> {
    let obstacle = node.cluster().health().not_ready(node).map(|reason| reason.to_string());
    let obstacle = obstacle.or_else(|| storage::keys::restart::obstacle(node.storage(), &node.cluster().meta().get()));
    let obstacle = obstacle.or_else(|| node.cluster().time().now().err().map(|e| e.to_string()));
    obstacle.or_else(|| scraper::file::is_applying(node.scraper()).then(|| APPLYING.to_owned()))
}

impl LocalReplicas for ApiHandle {
    fn halted(&self) -> Option<String> {
        let meta = self.cluster().meta().get();
        self.cluster().groups().halted().iter().find(|halted| meta.hidden_shard(halted.shard).is_none()).map(ToString::to_string)
    }

    fn shard(&self, shard: ShardId) -> Option<ShardProgress> {
        let local = self.storage().shards().get(shard)?;
        let limits_version = local.shard.has_map().then(|| local.shard.limits().version);
        Some(ShardProgress { is_recovered: local.is_recovered(), is_leaderless: local.group.is_leaderless(), limits_version })
    }

    fn knows_leader(&self, group: ShardId) -> bool {
        self.cluster().groups().group(group).is_some_and(|group| group.status().leader.is_some())
    }

    fn lacks_key(&self, workspace: &WorkspaceId) -> bool {
        self.storage().keys().is_out_of_reach(workspace)
    }
}

/// The process's metrics in the text format.
#[must_use]
pub fn metrics(node: &ApiHandle, head: &Parts) -> Response {
    let detail = if node.gate().shows_workspaces_in_metrics(node, head) { Detail::Workspaces } else { Detail::Summed };
    let text = ingest::self_metrics::text(node.cluster(), detail).unwrap_or_default() + &crate::replacement::gauges::text(node, detail);
    let mut response = respond::text(StatusCode::OK, text);
    response.headers_mut().insert(axum::http::header::CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    response
}
