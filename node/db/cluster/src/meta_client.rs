//! Sends commands to the leader of the meta group, from any node.

use crate::ClusterHandle;
use crate::peers::{header, request};
use base::config::Config;
use bytes::Bytes;
use futures::future::BoxFuture;
use meta::keys::KeyCommand;
use meta::state::StoreReport;
use meta::{MetaCommand, MetaResponse, MetaState};
use model::ShardId;
use proto::node::ProposeMetaRequest;
use raft::ProposeError;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a command looks for the meta group's leader.
const BUDGET: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_millis(100);

/// Why a command has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// No leader took it in time; it may have been taken by one that then failed.
    #[error("the meta group has no leader: {reason}")]
    Unavailable {
        /// What the last attempt met.
        reason: String,
    },
    /// This node would store keys or secrets that the others cannot read.
    #[error("this node does not have the cluster's key file, so it makes no such change; use another node")]
    WrongKey,
    /// The command cannot be read back, or the answer is of a binary that knows more.
    #[error("a record of the meta group cannot be read: {reason}")]
    Malformed {
        /// Why.
        reason: String,
    },
}

/// What this node tells of its store.
#[must_use]
pub fn store_report(config: &Config, incarnation: &str) -> StoreReport {
    StoreReport {
        incarnation: incarnation.to_owned(),
        name: config.node.name.clone(),
        zone: config.node.zone.clone(),
        rpc_address: config.rpc.advertise_address.to_string(),
        http_address: config.web.listen_address.to_string(),
        level: meta::LEVEL,
        groups_max: config.cluster.groups_max(),
    }
}

/// Brings a command to the meta group's leader, wherever it is, and answers what it decided.
///
/// Commands are repeated when their outcome is unknown: applying one twice must not do more than once.
///
/// # Errors
/// See [`MetaError`].
pub fn propose(node: &ClusterHandle, command: MetaCommand) -> BoxFuture<'_, Result<MetaResponse, MetaError>> {
    Box::pin(async move {
        if node.health().has_wrong_key() && needs_cluster_key(&command) {
            return Err(MetaError::WrongKey);
        }
        let bytes = command.encode();
        // What cannot be read must not get into the log: every replica would stop at it.
        MetaCommand::decode(&bytes).map_err(|e| MetaError::Malformed { reason: e.to_string() })?;
        let deadline = Instant::now() + BUDGET + node.groups().sync_allowance();
        if !may_precede_floor(&command) && node.meta().wait_for(MetaState::is_at_floor, deadline).await.is_none() {
            return Err(MetaError::Unavailable { reason: format!("this node has not seen feature level {} yet", meta::FLOOR) });
        }
        let mut repeated = false;
        loop {
            let reason = match propose_once(node, bytes.clone(), deadline).await {
                Ok(answer) => {
                    let response = MetaResponse::decode(&answer).map_err(|e| MetaError::Malformed { reason: e.to_string() })?;
                    return Ok(if repeated { settle(node, &command, response) } else { response });
                }
                Err((reason, unknown)) => {
                    repeated |= unknown;
                    reason
                }
            };
            if Instant::now() + PAUSE >= deadline {
                return Err(MetaError::Unavailable { reason });
            }
            tokio::time::sleep(PAUSE).await;
        }
    })
}

/// Whether a cluster needs the command to reach the floor. `apply` would treat any other by the rules of an older release until then.
fn may_precede_floor(command: &MetaCommand) -> bool {
    matches!(
        command,
        MetaCommand::FoundCluster { .. }
            | MetaCommand::Confirm
            | MetaCommand::RegisterStore { .. }
            | MetaCommand::ReportSilent { .. }
            | MetaCommand::RaiseToFloor { .. }
            | MetaCommand::AcceptLoss { .. }
            | MetaCommand::Recover { .. }
    )
}

/// Whether a command can carry something that its proposer has encrypted, or should have.
fn needs_cluster_key(command: &MetaCommand) -> bool {
    matches!(
        command,
        MetaCommand::CreateWorkspace { .. }
            | MetaCommand::Serve { .. }
            | MetaCommand::Conditional { .. }
            | MetaCommand::Tracked { .. }
            | MetaCommand::Scraper { .. }
            | MetaCommand::Access { .. }
            | MetaCommand::Backup { .. }
            | MetaCommand::Keys { command: KeyCommand::Replace { .. } | KeyCommand::Reseal { .. } }
    )
}

/// The meta state with everything that was decided before the call, wherever it was decided.
///
/// # Errors
/// See [`MetaError`]: also where this node does not hear of it in time.
pub fn newest(node: &ClusterHandle) -> BoxFuture<'_, Result<Arc<MetaState>, MetaError>> {
    Box::pin(async move {
        let confirmed = node.while_majority(ShardId::META, propose(node, MetaCommand::Confirm)).await;
        let MetaResponse::Revision { revision } = confirmed.map_err(|lost| MetaError::Unavailable { reason: lost.to_string() })?? else {
            return Err(MetaError::Malformed { reason: "no revision".to_owned() });
        };
        let reached = node.meta().reached(revision, Instant::now() + BUDGET).await;
        reached.ok_or_else(|| MetaError::Unavailable { reason: "this node has not received the newest cluster metadata".to_owned() })
    })
}

/// A repeated command that finds its own work done has succeeded.
fn settle(node: &ClusterHandle, command: &MetaCommand, response: MetaResponse) -> MetaResponse {
    match (command, response) {
        (MetaCommand::DeleteWorkspace { .. } | MetaCommand::HideWorkspace { .. }, MetaResponse::NotFound { .. }) => MetaResponse::Done,
        (MetaCommand::CreateWorkspace { id, placement_key, .. }, conflict @ MetaResponse::Conflict { .. }) => {
            match node.meta().get().workspaces.get(id).filter(|w| w.placement_key == *placement_key) {
                Some(made) => MetaResponse::Workspace { workspace: Box::new(made.clone()) },
                None => conflict,
            }
        }
        (_, response) => response,
    }
}

/// One attempt; an error says why, and whether the command may have been taken all the same.
async fn propose_once(node: &ClusterHandle, command: Bytes, deadline: Instant) -> Result<Bytes, (String, bool)> {
    // A replica that a recovery has left out still follows the lost leader.
    let is_listed = |group: &raft::Group| {
        let meta = node.meta().get();
        meta.recoveries.is_empty() || meta.store_of(ShardId::META, group.replica()).is_some()
    };
    if let Some(group) = node.groups().group(ShardId::META).filter(is_listed) {
        let proposal = tokio::time::timeout_at(deadline, node.while_heard(node.store_id(), group.propose(command.clone(), None)));
        let Ok(Some(outcome)) = proposal.await else {
            // A replica whose disk hangs never answers.
            return forward(node, &node.addresses(), command, deadline).await.map_err(|(reason, _)| (reason, true));
        };
        match outcome {
            Ok(answer) => return Ok(answer),
            Err(ProposeError::NotLeader { leader: Some((_, store)) }) if store != node.store_id() && !node.health().is_impaired() => {
                return forward(node, &node.others().remove(&store).into_iter().collect::<Vec<_>>(), command, deadline).await;
            }
            // A replica that was removed from the group, or has stopped, knows no leader for ever. One on an impaired node may know an old one.
            Err(ProposeError::NotLeader { leader: None } | ProposeError::Stopped) => {}
            Err(ProposeError::NotLeader { .. }) if node.health().is_impaired() => {}
            Err(e) => return Err((e.to_string(), e == ProposeError::Unknown)),
        }
    }
    forward(node, &node.addresses(), command, deadline).await
}

async fn forward(node: &ClusterHandle, addresses: &[String], command: Bytes, deadline: Instant) -> Result<Bytes, (String, bool)> {
    let mut last = ("no member of the meta group is known".to_owned(), false);
    for address in addresses {
        let left = deadline.saturating_duration_since(Instant::now()).min(Duration::from_secs(3));
        let message = ProposeMetaRequest {
            header: Some(header(&node.cluster_id(), node.store_id().0, left)),
            command: command.clone(),
            key_id: None,
        };
        let Ok(mut client) = node.peers().client(address) else { continue };
        match client.propose_meta(request(message, left)).await {
            Ok(reply) if crate::fence::rejects_reply(node, reply.get_ref().store_id) => last.0 = format!("{address} was declared lost"),
            Ok(reply) => return Ok(reply.into_inner().response),
            Err(status) => last = (format!("{address}: {}", status.message()), last.1 || status.code() != tonic::Code::FailedPrecondition),
        }
    }
    Err(last)
}
