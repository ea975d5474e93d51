//! The operations of a workspace's Alertmanager, for any node. They work without a definition too.

use super::serve::{INVALID_LISTED_MAX, answer};
use super::{Loaded, Query, Rejected, Request, Response, State, metrics};
use crate::RulesHandle;
use crate::group::call_alertmanager;
use crate::log::{Level, Log};
use alerting::alertmanager::alert::{AlertError, PostedAlert};
use alerting::alertmanager::limits::{ALERT_BYTES_MAX, batches};
use alerting::alertmanager::silence::{Silence, SilenceError};
use db_client::CallError;
use futures::future::BoxFuture;
use std::sync::Arc;

fn unexpected() -> CallError {
    CallError::malformed("the response does not fit the request")
}

/// Stores the valid alerts, and returns what was rejected.
///
/// # Errors
/// See [`CallError`]. Some alerts may have been stored, and posting them again is safe.
pub fn post_alerts<'a>(
    node: &'a Arc<RulesHandle>,
    workspace: &'a str,
    alerts: Vec<PostedAlert>,
) -> BoxFuture<'a, Result<Rejected, CallError>> {
    Box::pin(async move {
        let (alerts, too_large): (Vec<_>, Vec<_>) = alerts.into_iter().partition(|alert| alert.bytes() <= ALERT_BYTES_MAX);
        metrics::count_rejected(workspace, too_large.len(), 0);
        let invalid = too_large.into_iter().map(|alert| AlertError::TooLarge { bytes: alert.bytes() }).collect();
        let mut rejected = Rejected { invalid, ..Rejected::default() };
        for batch in batches(alerts, PostedAlert::bytes) {
            node.messenger.ensure_control_group(workspace).await?;
            let Response::Posted(more) = call_alertmanager(node, workspace, Request::PostAlerts(batch)).await? else {
                return Err(unexpected());
            };
            rejected.invalid.extend(more.invalid);
            rejected.over_limit += more.over_limit;
            rejected.lacks_memory |= more.lacks_memory;
        }
        rejected.invalid.truncate(INVALID_LISTED_MAX);
        if let Some(log) = Log::of(node, workspace) {
            rejected
                .invalid
                .iter()
                .for_each(|error| log.alertmanager(Level::Warn, format_args!("Failed to validate alerts, {error}"), &[]));
        }
        Ok(rejected)
    })
}

/// Creates a silence with the ID `new_id`, or edits the silence `id`. Returns the ID of the result, which is committed on return.
/// With `expected`, the silence `id` must have one of those versions.
///
/// # Errors
/// See [`CallError`].
pub async fn put_silence(
    node: &Arc<RulesHandle>,
    workspace: &str,
    id: Option<String>,
    new_id: String,
    silence: Silence,
    expected: Option<Vec<u64>>,
    editor: Option<String>,
) -> Result<Result<String, SilenceError>, CallError> {
    let silence = match node.local.compute(move || silence.validate().map(|()| silence)).await.map_err(CallError::unavailable)? {
        Ok(silence) => silence,
        Err(error) => return Ok(Err(error)),
    };
    node.messenger.ensure_control_group(workspace).await?;
    change_silence(node, workspace, Request::PutSilence { new_id, id, silence, expected, editor }).await
}

/// Ends a silence.
///
/// # Errors
/// See [`CallError`].
pub async fn expire_silence(node: &Arc<RulesHandle>, workspace: &str, id: String) -> Result<Result<String, SilenceError>, CallError> {
    change_silence(node, workspace, Request::ExpireSilence(id)).await
}

async fn change_silence(node: &Arc<RulesHandle>, workspace: &str, request: Request) -> Result<Result<String, SilenceError>, CallError> {
    match call_alertmanager(node, workspace, request).await {
        Ok(Response::SilenceId(result)) => Ok(result),
        Ok(_) => Err(unexpected()),
        Err(CallError::NotAssigned) => Ok(Err(SilenceError::NotFound)),
        Err(error) => Err(error),
    }
}

/// Answers a query with everything that was acknowledged before the call.
///
/// # Errors
/// See [`CallError`].
pub async fn read(node: &Arc<RulesHandle>, workspace: &str, query: Query) -> Result<Response, CallError> {
    match call_alertmanager(node, workspace, Request::Read(query.clone())).await {
        Err(CallError::NotAssigned) => {
            let now_ms = node.local.clock().now_ms();
            node.local
                .compute(move || answer(&Loaded::parse(None), &State::default(), now_ms, &query))
                .await
                .map_err(CallError::unavailable)
        }
        result => result,
    }
}
