//! Sends requests to the leader of a workspace's control group, or to a given node.

use bytes::Bytes;
use cluster::peers::{header, request};
use cluster::{ClusterHandle, meta_client};
use db_client::state::decode;
use db_client::{CallError, Envelope, Service};
use meta::{MetaCommand, MetaResponse};
use model::{ShardId, StoreId};
use proto::node::RulesRequest;
use serde::de::IgnoredAny;
use std::time::Duration;
use storage::StorageHandle;
use tokio::time::Instant;

/// How long a request looks for the leader.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long one node may take before another one is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);
const PAUSE: Duration = Duration::from_millis(50);

/// Gives the workspace a control group unless it has one. Storing a definition does this too.
///
/// # Errors
/// See [`CallError`].
pub async fn ensure_control_group(node: &ClusterHandle, workspace: &str) -> Result<(), CallError> {
    if control_group(node, workspace).is_ok() {
        return Ok(());
    }
    let assign = meta_client::propose(node, MetaCommand::AssignControlGroup { id: workspace.to_owned() });
    let response = node.while_majority(ShardId::META, assign).await.map_err(CallError::unavailable)?;
    match response.map_err(CallError::unavailable)? {
        MetaResponse::Revision { revision } => {
            let reached = node.meta().reached(revision, Instant::now() + TIMEOUT).await;
            reached.map(drop).ok_or_else(|| CallError::unavailable("this node has outdated cluster metadata"))
        }
        MetaResponse::Conflict { reason, .. } => Err(CallError::Unavailable { reason }),
        _ => Err(CallError::NoWorkspace { workspace: workspace.to_owned() }),
    }
}

fn control_group(node: &ClusterHandle, workspace: &str) -> Result<ShardId, CallError> {
    let known = node.meta().workspace(workspace).ok_or_else(|| CallError::NoWorkspace { workspace: workspace.to_owned() })?;
    known.record.control_group.map(ShardId).ok_or(CallError::NotAssigned)
}

/// Sends a message to the leader of a workspace, and repeats it while its outcome is unknown.
///
/// # Errors
/// See [`CallError`].
pub async fn call(node: &StorageHandle, message: &Envelope<'_>) -> Result<Bytes, CallError> {
    let workspace = message.workspace;
    if control_group(node.cluster(), workspace).is_err() {
        // Another node may have assigned the group a moment ago.
        meta_client::newest(node.cluster()).await.map_err(CallError::unavailable)?;
    }
    let group = control_group(node.cluster(), workspace)?;
    node.cluster().while_majority(group, Box::pin(call_leader(node, message))).await.map_err(CallError::unavailable)?
}

async fn call_leader(node: &StorageHandle, message: &Envelope<'_>) -> Result<Bytes, CallError> {
    let workspace = message.workspace;
    let sync_allowance = node.cluster().groups().sync_allowance();
    let deadline = Instant::now() + TIMEOUT + sync_allowance;
    let mut attempt = 0;
    loop {
        let group = control_group(node.cluster(), workspace)?;
        let timeout = (ATTEMPT_TIMEOUT + sync_allowance).min(deadline.saturating_duration_since(Instant::now()));
        let leader = node.leaders().leader(node, &node.cluster().meta().get(), group, attempt);
        let result = match leader {
            Some(store) => {
                let reply = node.cluster().while_heard(store, send(node.cluster(), store, message, timeout)).await;
                reply.unwrap_or_else(|| Err(CallError::unavailable(format_args!("node {store} does not respond"))))
            }
            None => Err(CallError::unavailable("its replicas are not known")),
        };
        let is_unavailable = matches!(result, Err(CallError::Unavailable { .. }));
        node.leaders().note(group, leader.filter(|_| !is_unavailable));
        if !is_unavailable || Instant::now() + PAUSE >= deadline {
            return result;
        }
        if let Some(local) = node.cluster().groups().group(group) {
            local.stir();
        }
        attempt += 1;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Makes one attempt to send a message to `store`, which may be this node.
///
/// # Errors
/// See [`CallError`].
pub async fn send(node: &ClusterHandle, store: StoreId, message: &Envelope<'_>, timeout: Duration) -> Result<Bytes, CallError> {
    let Envelope { service, workspace, ref payload, local } = *message;
    let reply = async {
        if store == node.store_id() {
            return Ok(local.serve(workspace, payload).await);
        }
        let address = node.others().remove(&store).ok_or_else(|| CallError::unavailable(format_args!("node {store} is not known")))?;
        let mut client = node.peers().client(&address).map_err(CallError::unavailable)?;
        let header = Some(header(&node.cluster_id(), node.store_id().0, timeout));
        let request = request(RulesRequest { header, workspace: workspace.to_owned(), payload: payload.clone() }, timeout);
        let reply = match service {
            Service::Rules => client.rules(request).await,
            Service::Forwarding => client.forwarding(request).await,
            Service::Collector => client.collector(request).await,
        };
        reply.map(|reply| reply.into_inner().payload).map_err(|status| CallError::unavailable(status.message()))
    };
    let reply =
        tokio::time::timeout(timeout, reply).await.map_err(|_| CallError::unavailable(format_args!("node {store} timed out")))??;
    // The receiver decodes a success, which can be large.
    if reply.get(1..).is_some_and(|json| json.starts_with(br#"{"Ok":"#)) {
        return Ok(reply);
    }
    decode::<Result<IgnoredAny, CallError>>(&reply).map_err(CallError::malformed)?.map(|_| reply)
}
