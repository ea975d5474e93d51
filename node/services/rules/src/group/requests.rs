//! The requests to the leader of a workspace, and the tasks for any node.

use super::{UsageRequest, usage};
use crate::alertmanager::relay;
use crate::evaluator::external;
use crate::{RulesHandle, alertmanager, evaluator};
use bytes::Bytes;
use control_groups::{CallError, Service, decode, encode, send};
use futures::future::BoxFuture;
use model::StoreId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// How long a node may take to send its usage of one workspace.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than the default time limit of an attempt.
const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(40);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    Evaluator(evaluator::Request),
    Alertmanager(alertmanager::Request),
    Task(evaluator::Task),
    Documents(documents::Request),
    Usage(UsageRequest),
    Notification(Box<relay::Request>),
    ExternalAlerts(external::Batch),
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

/// Sends a request about the queries of a workspace once to `store`, or else to the leader for as long as its outcome is unknown.
///
/// # Errors
/// See [`CallError`].
pub fn call_usage<'a>(
    node: &'a Arc<RulesHandle>,
    workspace: &'a str,
    store: Option<StoreId>,
    request: UsageRequest,
) -> BoxFuture<'a, Result<Option<query::usage::State>, CallError>> {
    Box::pin(async move {
        let message = Message::Usage(request);
        let Some(store) = store else { return call(node, workspace, &message).await };
        let payload = encode(&message).map_err(CallError::malformed)?;
        send(node, store, workspace, (Service::Rules, payload), FLUSH_TIMEOUT, |payload| serve_local(node, workspace, payload)).await
    })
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
        if store == node.store_id() {
            return tokio::time::timeout(timeout, evaluator::execute(node, workspace, task)).await.map_err(CallError::unavailable);
        }
        let payload = encode(&Message::Task(task)).map_err(CallError::malformed)?;
        send(node, store, workspace, (Service::Rules, payload), timeout, |payload| serve_local(node, workspace, payload)).await
    })
}

/// Has `store` make one attempt of a notification.
pub(crate) fn notify_through<'a>(
    node: &'a Arc<RulesHandle>,
    store: StoreId,
    workspace: &'a str,
    request: relay::Request,
) -> BoxFuture<'a, Result<relay::Outcome, CallError>> {
    Box::pin(async move {
        let payload = encode(&Message::Notification(Box::new(request))).map_err(CallError::malformed)?;
        send(node, store, workspace, (Service::Rules, payload), NOTIFICATION_TIMEOUT, |payload| serve_local(node, workspace, payload)).await
    })
}

/// Has `store` post alerts to an external Alertmanager. Makes one attempt.
pub(crate) fn post_alerts_through<'a>(
    node: &'a Arc<RulesHandle>,
    store: StoreId,
    workspace: &'a str,
    batch: external::Batch,
    timeout: Duration,
) -> BoxFuture<'a, Result<(), CallError>> {
    Box::pin(async move {
        let payload = encode(&Message::ExternalAlerts(batch)).map_err(CallError::malformed)?;
        send(node, store, workspace, (Service::Rules, payload), timeout, |payload| serve_local(node, workspace, payload)).await
    })
}

pub(super) async fn call<T: DeserializeOwned>(node: &Arc<RulesHandle>, workspace: &str, message: &Message) -> Result<T, CallError> {
    control_groups::call(node, workspace, (Service::Rules, message), |payload| serve_local(node, workspace, payload)).await
}

async fn serve_local(node: &Arc<RulesHandle>, workspace: &str, payload: Bytes) -> Bytes {
    serve_remote(node, workspace, &payload).await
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
    let leader = || node.workspace_leaders().get(workspace).ok_or_else(|| CallError::unavailable("it has no leader"));
    match decode(payload).map_err(CallError::malformed)? {
        Message::Evaluator(request) => reply(evaluator::serve(node, &leader()?, request).await?),
        Message::Alertmanager(request) => reply(alertmanager::serve(node, &leader()?, request).await?),
        Message::Documents(request) => reply(super::documents::serve(&*leader()?, request).await?),
        Message::Usage(request) => reply(usage::serve(node, workspace, leader(), request).await?),
        Message::Notification(request) => reply(Box::pin(relay::serve(node, workspace, *request)).await?),
        Message::ExternalAlerts(batch) => Box::pin(external::serve(node, workspace, batch)).await.and_then(reply),
        Message::Task(task) => reply(evaluator::execute(node, workspace, task).await),
    }
}
