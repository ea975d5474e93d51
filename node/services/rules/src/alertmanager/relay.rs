//! Makes one attempt of a notification, on this node or on another one.
//!
//! A leader can reach its peers and not a receiver, as in a zone whose gateway has failed. So after an attempt without a response, the next
//! node makes the following ones. It renders the notification itself, because the definition has the secrets.

use super::Loaded;
use crate::RulesHandle;
use alerting::alertmanager::dispatch::Delivery;
use alerting::receivers::{self, Content, Message, Notification};
use base::reach::Reach;
use base::task;
use db_client::CallError;
use model::{StoreId, Timestamp};
use notify::SendError;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::Duration;

/// The values of the label `reason` besides `other`.
const REASONS: [&str; 5] = ["authError", "rateLimited", "clientError", "serverError", "contextDeadlineExceeded"];

/// What is needed to render a notification.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(super) version: Option<(Timestamp, u64)>,
    /// The index in the configuration.
    pub(super) receiver: usize,
    pub(super) delivery: Delivery,
    pub(super) group_key: String,
    pub(super) external_url: String,
    pub(super) now_ms: Timestamp,
    /// The addresses that already have the mail.
    pub(super) reached: BTreeSet<String>,
}

/// The result of an attempt.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(super) receiver_data: BTreeMap<String, String>,
    pub(super) error: Option<String>,
    reason: String,
    pub(super) is_retriable: bool,
    /// Whether the server has not responded.
    is_unanswered: bool,
    pub(super) retry_after: Option<Duration>,
    /// The addresses that have got a mail which others have not.
    pub(super) accepted: Vec<String>,
}

impl Outcome {
    /// A node has not made the attempt, or has not reported it.
    pub(super) fn unreported(store: StoreId, error: &impl Display) -> Self {
        Self {
            error: Some(format!("cannot send through node {store}: {error}")),
            is_retriable: true,
            is_unanswered: true,
            ..Self::default()
        }
    }

    /// Whether another node may do better.
    pub(super) fn needs_detour(&self) -> bool {
        self.is_unanswered && self.is_retriable
    }

    /// The label in metrics.
    pub(super) fn reason(&self) -> &'static str {
        REASONS.into_iter().find(|known| *known == self.reason).unwrap_or("other")
    }
}

/// Makes the attempt on this node for the workspace that owns the receiver, without the recipients in `reached`.
pub(super) async fn send(node: &RulesHandle, workspace: &str, reach: &Reach, message: &mut Message, reached: &BTreeSet<String>) -> Outcome {
    if let Content::Mail(mail) = &mut message.content {
        mail.to.retain(|mailbox| !reached.contains(&format!("{}@{}", mailbox.local_part, mailbox.domain)));
    }
    match node.notifier().send(workspace, reach, message).await {
        Ok(sent) => Outcome { receiver_data: sent.receiver_data, ..Outcome::default() },
        Err(error) => Outcome {
            receiver_data: BTreeMap::new(),
            error: Some(error.to_string()),
            reason: error.reason().to_owned(),
            is_retriable: error.is_retriable(),
            is_unanswered: matches!(error, SendError::Connection(_) | SendError::Timeout(_)),
            retry_after: error.retry_after(),
            accepted: if let SendError::Recipients { accepted, .. } = error { accepted } else { Vec::new() },
        },
    }
}

/// Makes the attempt for the leader.
pub(crate) async fn serve(node: &RulesHandle, workspace: &str, mut request: Request) -> Result<Outcome, CallError> {
    let reached = std::mem::take(&mut request.reached);
    let mut memory = node.alert_pool().notifications.enter(request.delivery.rendering_bytes()).await;
    let slot = node.notification_slot(workspace).await;
    let record = node.metadata.view().workspace(workspace).ok_or_else(|| CallError::NoWorkspace { workspace: workspace.to_owned() })?;
    let (stored, owner) = node.definitions.alertmanager_definition(&record.record).await.map_err(CallError::unavailable)?;
    let stored = node.metadata.fetch_optional(stored.as_ref()).await.map_err(CallError::unavailable)?;
    let (additions, workspace) = (node.definitions.alertmanager_additions(workspace), owner.workspace.clone());
    let rendered = task::blocking(move || {
        let _slot = slot;
        let loaded = Loaded::parse(stored.as_ref()).with(owner, additions);
        render(&loaded, &request).map(|message| (message, loaded.reach_of(request.receiver)))
    });
    let (mut message, reach) = rendered.await.map_err(CallError::unavailable)??;
    memory.shrink_to(message.memory_bytes());
    let outcome = send(node, &workspace, &reach, &mut message, &reached).await;
    // The egress policy of this node must not end what the leader may still deliver.
    Ok(Outcome { is_retriable: outcome.is_retriable || outcome.is_unanswered, ..outcome })
}

fn render(loaded: &Loaded, request: &Request) -> Result<Message, CallError> {
    let Request { delivery, group_key, now_ms, .. } = request;
    let receiver = loaded.definition.config.receivers.get(request.receiver);
    let receiver = receiver.filter(|receiver| loaded.version == request.version && receiver.name == delivery.group.receiver);
    let integration = receiver.and_then(|receiver| receiver.integrations.get(delivery.integration));
    let integration = integration.ok_or_else(|| CallError::unavailable("it has another version of the definition"))?;
    let (id, data) = (&delivery.notification.id, &delivery.data(&loaded.definition.config, &request.external_url));
    let notification = Notification { id, group_key, data, now_ms: *now_ms, receiver_data: &delivery.receiver_data };
    receivers::render(integration, &loaded.definition.templates, &notification).map_err(CallError::unavailable)
}
