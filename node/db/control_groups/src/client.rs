//! Sends requests to the leader of a workspace's control group, or to a given node.

use crate::state::{decode, encode};
use bytes::Bytes;
use cluster::peers::{header, request};
use cluster::{ClusterHandle, meta_client};
use meta::{MetaCommand, MetaResponse};
use model::{ShardId, StoreId};
use proto::node::RulesRequest;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt::Display;
use std::time::Duration;
use storage::StorageHandle;
use tokio::time::Instant;
use tonic::Code;

/// How long a request looks for the leader.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How long one node may take before another one is tried.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(6);
const PAUSE: Duration = Duration::from_millis(50);

/// The receiver of a message. Each has its own RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Rules and Alertmanager.
    Rules,
    /// Scraping. A node of an older release answers [`CallError::Malformed`].
    Collector,
    /// The progress of forwarding.
    Forwarding,
}

/// Why a request has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CallError {
    /// The workspace does not exist.
    #[error("workspace {workspace} does not exist")]
    NoWorkspace {
        /// Its ID.
        workspace: String,
    },
    /// The workspace has no control group, so it has no rule state, alerts or silences.
    #[error("the workspace has no rules and no Alertmanager configuration")]
    NotAssigned,
    /// No leader responded. A change may still take effect.
    #[error("the control group is unavailable: {reason}")]
    Unavailable {
        /// The result of the last attempt.
        reason: String,
    },
    /// A command does not fit into a log entry.
    #[error("the change has {bytes} bytes, which exceeds the limit of {bytes_max}")]
    TooLarge {
        /// Its encoded size.
        bytes: usize,
        /// The limit of an entry.
        bytes_max: usize,
    },
    /// A message cannot be encoded or decoded.
    #[error("malformed message of a control group: {reason}")]
    Malformed {
        /// The error of the codec.
        reason: String,
    },
}

impl CallError {
    /// Returns [`Self::Unavailable`].
    pub fn unavailable(reason: impl Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }

    /// Returns [`Self::Malformed`].
    pub fn malformed(reason: impl Display) -> Self {
        Self::Malformed { reason: reason.to_string() }
    }
}

/// Gives the workspace a control group unless it has one. Storing a definition does this too.
///
/// # Errors
/// See [`CallError`].
pub async fn ensure_control_group(node: &ClusterHandle, workspace: &str) -> Result<(), CallError> {
    if control_group(node, workspace).is_ok() {
        return Ok(());
    }
    match meta_client::propose(node, MetaCommand::AssignControlGroup { id: workspace.to_owned() }).await.map_err(CallError::unavailable)? {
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

/// Sends a message to the leader of a workspace, and repeats it while its outcome is unknown. For `serve`, see [`send`].
///
/// # Errors
/// See [`CallError`].
pub async fn call<T: DeserializeOwned, F: Future<Output = Bytes>>(
    node: &StorageHandle,
    workspace: &str,
    (service, message): (Service, &impl Serialize),
    serve: impl Fn(Bytes) -> F + Copy,
) -> Result<T, CallError> {
    if control_group(node, workspace).is_err() {
        // Another node may have assigned the group a moment ago.
        meta_client::newest(node).await.map_err(CallError::unavailable)?;
    }
    let payload = encode(message).map_err(CallError::malformed)?;
    let deadline = Instant::now() + TIMEOUT;
    let mut attempt = 0;
    loop {
        let group = control_group(node, workspace)?;
        let timeout = ATTEMPT_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()));
        let leader = node.leaders().leader(node, &node.meta().get(), group, attempt);
        let result = match leader {
            Some(store) => {
                let reply = node.while_heard(store, send(node, store, workspace, (service, payload.clone()), timeout, serve)).await;
                reply.unwrap_or_else(|| Err(CallError::unavailable(format_args!("node {store} does not respond"))))
            }
            None => Err(CallError::unavailable("its replicas are not known")),
        };
        let is_unavailable = matches!(result, Err(CallError::Unavailable { .. }));
        node.leaders().note(group, leader.filter(|_| !is_unavailable));
        if !is_unavailable || Instant::now() + PAUSE >= deadline {
            return result;
        }
        if let Some(local) = node.groups().group(group) {
            local.stir();
        }
        attempt += 1;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Makes one attempt to send an encoded message to `store`.
///
/// If that is this node, `serve` takes the place of the RPC. It returns an encoded `Result<T, CallError>`.
///
/// # Errors
/// See [`CallError`].
pub async fn send<T: DeserializeOwned, F: Future<Output = Bytes>>(
    node: &ClusterHandle,
    store: StoreId,
    workspace: &str,
    (service, payload): (Service, Bytes),
    timeout: Duration,
    serve: impl FnOnce(Bytes) -> F,
) -> Result<T, CallError> {
    let reply = async {
        if store == node.store_id() {
            return Ok(serve(payload).await);
        }
        let address = node.others().remove(&store).ok_or_else(|| CallError::unavailable(format_args!("node {store} is not known")))?;
        let mut client = node.peers().client(&address).map_err(CallError::unavailable)?;
        let header = Some(header(&node.cluster_id(), node.store_id().0, timeout));
        let request = request(RulesRequest { header, workspace: workspace.to_owned(), payload }, timeout);
        let reply = match service {
            Service::Rules => client.rules(request).await,
            Service::Forwarding => client.forwarding(request).await,
            Service::Collector => client.collector(request).await,
        };
        reply.map(|reply| reply.into_inner().payload).map_err(|status| match (service, status.code()) {
            (Service::Collector, Code::Unimplemented) => {
                CallError::malformed(format_args!("node {store} runs a release that cannot scrape"))
            }
            _ => CallError::unavailable(status.message()),
        })
    };
    let reply =
        tokio::time::timeout(timeout, reply).await.map_err(|_| CallError::unavailable(format_args!("node {store} timed out")))??;
    decode::<Result<T, CallError>>(&reply).map_err(CallError::malformed)?
}
