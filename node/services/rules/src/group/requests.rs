//! The requests to the leader of a workspace, and the tasks for any node.

use super::usage::{self, UsageRequest};
use crate::alertmanager::relay;
use crate::evaluator::external;
use crate::evaluator::outage::refusals::RefusalSpan;
use crate::minority::handover::{self, Handover};
use crate::pool::{self, NodeReport};
use crate::{RulesHandle, alertmanager, emergency, evaluator};
use bytes::Bytes;
use db_client::state::{decode, encode};
use db_client::{CallError, Envelope, Serve, Service};
use futures::future::BoxFuture;
use model::StoreId;
use notify::ServerAddress;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Longer than the default time limit of an attempt.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    Evaluator(evaluator::Request),
    Alertmanager(alertmanager::Request),
    Task(evaluator::Task),
    Outages,
    Documents(documents::Request),
    Usage(UsageRequest),
    Notification(Box<relay::Request>),
    Probe(ServerAddress, Duration),
    ExternalAlerts(external::Batch),
    Refusals(RefusalSpan),
    PoolReport,
    HasCopy,
    Handover(Handover),
    TestEmergencyWebhook,
}

/// Sends a request to the rule evaluator of a workspace. The request is repeated while its outcome is unknown.
///
/// # Errors
/// See [`CallError`].
pub fn call_evaluator<'a>(
    node: &'a Arc<RulesHandle>,
    workspace: &'a str,
    request: evaluator::Request,
) -> BoxFuture<'a, Result<evaluator::Response, CallError>> {
    Box::pin(async move { call(node, workspace, &Message::Evaluator(request)).await })
}

/// Sends a request to the Alertmanager of a workspace. The request is repeated while its outcome is unknown.
///
/// # Errors
/// See [`CallError`].
pub fn call_alertmanager<'a>(
    node: &'a Arc<RulesHandle>,
    workspace: &'a str,
    request: alertmanager::Request,
) -> BoxFuture<'a, Result<alertmanager::Response, CallError>> {
    Box::pin(async move { call(node, workspace, &Message::Alertmanager(request)).await })
}

/// Runs a task on `store`, which may be this node. Makes one attempt.
///
/// # Errors
/// The node did not respond within `timeout`. The task may have run.
pub fn execute_on<'a>(
    node: &'a Arc<RulesHandle>,
    store: StoreId,
    workspace: &'a str,
    task: evaluator::Task,
    timeout: Duration,
) -> BoxFuture<'a, Result<evaluator::TaskResult, CallError>> {
    Box::pin(async move {
        if store == node.local.store_id() {
            return tokio::time::timeout(timeout, evaluator::execute(node, workspace, task)).await.map_err(CallError::unavailable);
        }
        send(node, store, workspace, &Message::Task(task), timeout).await
    })
}

/// Asks `store` when it could not confirm that a workspace took writes.
pub(crate) fn outages_seen_by<'a>(
    node: &'a Arc<RulesHandle>,
    store: StoreId,
    workspace: &'a str,
    timeout: Duration,
) -> BoxFuture<'a, Result<Vec<evaluator::Outage>, CallError>> {
    Box::pin(async move { send(node, store, workspace, &Message::Outages, timeout).await })
}

/// Tells the leader of a workspace that this node refuses writes that its rules read.
pub(crate) fn report_refusals<'a>(
    node: &'a Arc<RulesHandle>,
    workspace: &'a str,
    span: RefusalSpan,
) -> BoxFuture<'a, Result<(), CallError>> {
    Box::pin(async move { call(node, workspace, &Message::Refusals(span)).await })
}

/// Asks `store` whether it acts for a workspace without its control group.
pub(crate) fn has_copy_on<'a>(
    node: &'a Arc<RulesHandle>,
    store: StoreId,
    workspace: &'a str,
    timeout: Duration,
) -> BoxFuture<'a, Result<bool, CallError>> {
    Box::pin(async move { send(node, store, workspace, &Message::HasCopy, timeout).await })
}

/// Gives the leader of a workspace the alerts of a copy. Returns whether its rules have caught up.
pub(crate) fn hand_over<'a>(node: &'a Arc<RulesHandle>, workspace: &'a str, handover: Handover) -> BoxFuture<'a, Result<bool, CallError>> {
    Box::pin(async move { call(node, workspace, &Message::Handover(handover)).await })
}

/// Has `store` call its emergency webhook, and returns why that has failed, if it has.
pub(crate) fn test_webhook_of(
    node: &Arc<RulesHandle>,
    store: StoreId,
    timeout: Duration,
) -> BoxFuture<'_, Result<Option<String>, CallError>> {
    Box::pin(async move { send(node, store, "", &Message::TestEmergencyWebhook, timeout).await })
}

/// Asks another node about its memory for alerts.
pub(crate) async fn pool_report_of(node: &RulesHandle, store: StoreId, timeout: Duration) -> Option<NodeReport> {
    let payload = encode(&Message::PoolReport).ok()?;
    let envelope = Envelope { service: Service::Rules, workspace: "", payload, local: &OwnReport(node) };
    node.messenger.ask(store, envelope, timeout).await.ok()
}

#[derive(Debug)]
struct OwnReport<'a>(&'a RulesHandle);

impl Serve for OwnReport<'_> {
    fn serve<'a>(&'a self, _: &'a str, _: &'a [u8]) -> BoxFuture<'a, Bytes> {
        Box::pin(async move { encode(&Ok::<_, CallError>(pool::report(self.0))).unwrap_or_default() })
    }
}

/// Has `store` make one attempt of a notification.
pub(crate) fn notify_through<'a>(
    node: &'a Arc<RulesHandle>,
    store: StoreId,
    workspace: &'a str,
    request: relay::Request,
) -> BoxFuture<'a, Result<relay::Outcome, CallError>> {
    Box::pin(async move { send(node, store, workspace, &Message::Notification(Box::new(request)), NOTIFICATION_TIMEOUT).await })
}

/// Returns whether `store` connects to a server within `timeout`, or `None` if it does not tell.
pub(crate) fn probe_through(
    node: &Arc<RulesHandle>,
    store: StoreId,
    server: ServerAddress,
    timeout: Duration,
) -> BoxFuture<'_, Option<bool>> {
    Box::pin(async move { send(node, store, "", &Message::Probe(server, timeout), NOTIFICATION_TIMEOUT).await.ok() })
}

/// Has `store` post alerts to an external Alertmanager. Makes one attempt.
pub(crate) fn post_alerts_through<'a>(
    node: &'a Arc<RulesHandle>,
    store: StoreId,
    workspace: &'a str,
    batch: external::Batch,
    timeout: Duration,
) -> BoxFuture<'a, Result<(), CallError>> {
    Box::pin(async move { send(node, store, workspace, &Message::ExternalAlerts(batch), timeout).await })
}

pub(super) async fn call<T: DeserializeOwned>(node: &Arc<RulesHandle>, workspace: &str, message: &Message) -> Result<T, CallError> {
    node.messenger.ask_leader(Receiver(node).envelope(workspace, message)?).await
}

pub(super) async fn send<T: DeserializeOwned>(
    node: &Arc<RulesHandle>,
    store: StoreId,
    workspace: &str,
    message: &Message,
    timeout: Duration,
) -> Result<T, CallError> {
    node.messenger.ask(store, Receiver(node).envelope(workspace, message)?, timeout).await
}

#[derive(Debug)]
struct Receiver<'a>(&'a Arc<RulesHandle>);

impl Receiver<'_> {
    fn envelope<'a>(&'a self, workspace: &'a str, message: &Message) -> Result<Envelope<'a>, CallError> {
        Ok(Envelope { service: Service::Rules, workspace, payload: encode(message).map_err(CallError::malformed)?, local: self })
    }
}

impl Serve for Receiver<'_> {
    fn serve<'a>(&'a self, workspace: &'a str, payload: &'a [u8]) -> BoxFuture<'a, Bytes> {
        serve_remote(self.0, workspace, payload)
    }
}

/// Serves an encoded message and returns the encoded result.
pub fn serve_remote<'a>(node: &'a Arc<RulesHandle>, workspace: &'a str, payload: &'a [u8]) -> BoxFuture<'a, Bytes> {
    Box::pin(async move {
        let failed = |error: CallError| encode(&Err::<(), _>(error)).unwrap_or_default();
        Box::pin(serve(node, workspace, payload)).await.unwrap_or_else(failed)
    })
}

async fn serve(node: &Arc<RulesHandle>, workspace: &str, payload: &[u8]) -> Result<Bytes, CallError> {
    fn reply<T: Serialize>(response: T) -> Result<Bytes, CallError> {
        encode(&Ok::<T, CallError>(response)).map_err(CallError::malformed)
    }
    let leader = || node.leaders().get(workspace).ok_or_else(|| CallError::unavailable("it has no leader"));
    match decode(payload).map_err(CallError::malformed)? {
        Message::Evaluator(request) => reply(evaluator::serve(node, &leader()?, request).await?),
        Message::Alertmanager(request) => reply(alertmanager::serve(node, &leader()?, request).await?),
        Message::Documents(request) => reply(super::documents::serve(&*leader()?, request).await?),
        Message::Usage(request) => reply(usage::serve(node, workspace, leader(), request).await?),
        Message::Notification(request) => reply(Box::pin(relay::serve(node, workspace, *request)).await?),
        Message::Probe(server, timeout) => reply(node.notifier().probe(&server, timeout).await),
        Message::ExternalAlerts(batch) => Box::pin(external::serve(node, workspace, batch)).await.and_then(reply),
        Message::Outages => reply(evaluator::outage::monitor::outages_for_peer(node, workspace)),
        Message::Refusals(span) => {
            let leader = leader()?;
            leader.evaluator().recovery.note_refusals(&leader, span).await?;
            reply(())
        }
        Message::PoolReport => reply(pool::report(node)),
        Message::HasCopy => reply(node.copies.get(workspace).is_some_and(|copy| !copy.ended().is_cancelled())),
        Message::Handover(round) => reply(Box::pin(handover::serve(node, &*leader()?, round)).await?),
        Message::TestEmergencyWebhook => reply(Box::pin(emergency::test_own(node)).await.err().map(|error| error.to_string())),
        Message::Task(task) => reply(evaluator::execute(node, workspace, task).await),
    }
}
