//! `/-/healthy`, `/-/ready` and `/metrics`.

use crate::ApiHandle;
use crate::http::respond;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use cluster::availability::{Cause, Overview};
use meta::MetaState;
use meta::placement::target_of;
use meta::state::{ReplicaRecord, ReplicaRole};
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
    match obstacle.or_else(|| has("replicas=all").then(|| lagging_replica(node)).flatten()) {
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
    own_fault(node, &meta).or_else(|| {
        let Some(workspace) = meta.workspaces.get(WorkspaceId::DEFAULT) else { return missing(node) };
        let is_voter = |shard| meta.replica_on(shard, node.cluster().store_id()).is_some_and(|replica| replica.role == ReplicaRole::Voter);
        let is_open = |shard| node.storage().shards().get(shard).is_some_and(|local| stale::is_readable(&local));
        let closed = shards_in_range(workspace, i64::MIN, i64::MAX).into_iter().find(|shard| is_voter(*shard) && !is_open(*shard))?;
        Some(format!("the replica of shard {closed} is not open"))
    })
}

/// What keeps the node from serving, even if all other nodes work.
fn own_fault(node: &ApiHandle, meta: &MetaState) -> Option<String> {
    if node.cluster().is_stopping() {
        return Some("shutting down".to_owned());
    }
    let store = node.cluster().store_id();
    if meta.cluster_id.is_none() {
        return Some("the cluster is not bootstrapped".to_owned());
    }
    if meta.removed_stores.contains_key(&store.0) {
        return Some(placement::operator::REMOVED.to_owned());
    }
    if node.cluster().conditions().has_wrong_key() {
        return Some(crate::admin::health::WRONG_KEY.to_owned());
    }
    if let Some(impairment) = node.cluster().unready_impairment().filter(|_| node.cluster().nodes_at_fault().contains_key(&store)) {
        return Some(format!("the node is impaired: {}", node.cluster().describe(impairment)));
    }
    // Whoever changes one binary after the other must not go on.
    node.cluster().groups().halted().first().map(ToString::to_string)
}

/// What keeps the node from being ready.
#[must_use]
pub fn missing(node: &ApiHandle) -> Option<String> {
    let store = node.cluster().store_id();
    let meta = node.cluster().meta().get();
    if let Some(fault) = own_fault(node, &meta) {
        return Some(fault);
    }
    if node.cluster().is_impaired()
        && let Some(lost) = node.cluster().isolation()
    {
        return Some(lost.to_string());
    }
    // On a full disk a replica does not get what it lacks until there is room, and others answer for it.
    let can_catch_up = !node.cluster().disk_state().is_reserve_spent();
    for id in [WorkspaceId::DEFAULT, WorkspaceId::SYSTEM] {
        let Some(workspace) = meta.workspaces.get(id) else { return Some(format!("workspace {id} does not exist yet")) };
        // A disabled key must not keep the node from serving the other workspaces. `restart::obstacle` decides whether to wait for it.
        if workspace.service.kms_key_arn.is_some() && node.storage().keys().is_out_of_reach(&WorkspaceId::new(id)) {
            continue;
        }
        for shard in workspace.generations.iter().flat_map(|g| &g.shards).map(|s| ShardId(*s)) {
            if meta.replica_on(shard, store).is_none_or(|r| r.role == ReplicaRole::Learner) {
                continue;
            }
            let Some(local) = node.storage().shards().get(shard) else { return Some(format!("the replica of shard {shard} is not open")) };
            if can_catch_up && !local.is_recovered() {
                return Some(format!("the replica of shard {shard} has not applied what was committed"));
            }
            if local.group.is_leaderless() {
                return Some(format!("shard {shard} has no known leader"));
            }
            if can_catch_up && (!local.shard.has_map() || local.shard.limits().version < workspace.limits.version) {
                return Some(format!("shard {shard} has not applied its shard map and limits"));
            }
        }
    }
    let obstacle = storage::keys::restart::obstacle(node.storage(), &meta);
    let obstacle = obstacle.or_else(|| node.cluster().time().now().err().map(|e| e.to_string()));
    obstacle.or_else(|| scraper::file::is_applying(node.scraper()).then(|| APPLYING.to_owned()))
}

/// Names a group that has less redundancy until this node catches up.
///
/// Groups that cannot make progress are skipped, so the result does not depend on nodes that are down.
fn lagging_replica(node: &ApiHandle) -> Option<String> {
    if node.cluster().disk_state().is_reserve_spent() {
        return None;
    }
    let (store, meta) = (node.cluster().store_id(), node.cluster().meta().get());
    let overview = Overview::of(node.cluster(), &meta);
    let address = &meta.stores.get(&store.0)?.report.rpc_address;
    let is_predecessor = |id: u64| id < store.0 && meta.stores.get(&id).is_some_and(|old| old.report.rpc_address == *address);
    meta.records().find_map(|record| {
        let shard = ShardId(record.shard);
        let voters = || record.replicas.iter().filter(|replica| replica.role == ReplicaRole::Voter);
        let is_usable = |replica: &ReplicaRecord| matches!(overview.cause(replica), None | Some(Cause::Opening));
        let usable_voters = voters().filter(|replica| is_usable(replica)).count();
        if usable_voters * 2 <= voters().count() {
            return None;
        }
        if voters().any(|replica| is_predecessor(replica.store)) {
            return Some(format!("the replica of shard {shard} that this node lost is not replaced yet"));
        }
        let own = record.replicas.iter().find(|replica| replica.store == store.0 && is_usable(replica))?;
        let has_caught_up = if own.role == ReplicaRole::Learner {
            usable_voters >= target_of(&meta, record)
        } else if shard == ShardId::META || record.is_control_group() {
            node.cluster().groups().group(shard).is_some_and(|group| group.status().leader.is_some())
        } else {
            node.storage().shards().get(shard).is_some_and(|local| local.is_recovered())
        };
        (!has_caught_up).then(|| format!("the replica of shard {shard} has not caught up"))
    })
}

/// The process's metrics in the text format.
#[must_use]
pub fn metrics(node: &ApiHandle) -> Response {
    let text = ingest::self_metrics::text(node.cluster()).unwrap_or_default() + &crate::replacement::gauges::text(node);
    let mut response = respond::text(StatusCode::OK, text);
    response.headers_mut().insert(axum::http::header::CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    response
}
