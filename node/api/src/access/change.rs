//! Runs a change between the two writes of its audit record.

use super::Trail;
use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use auth::audit::STATUS_UNKNOWN;
use axum::body::Body;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use base::task::isolated;
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a change runs on after its client has gone, so that its record gets the outcome. Most changes end or time out sooner.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(15);

tokio::task_local! {
    /// The ARN of the principal that asks for the running change.
    pub(crate) static AUTHOR: Option<String>;
}

/// Returns who asks for the running change. There is none without access control.
pub(crate) fn author() -> Option<String> {
    AUTHOR.try_with(Clone::clone).ok().flatten()
}

/// Records a change, calls `serve`, and completes the record. This runs in a task of its own, so dropping the future loses no record.
pub async fn run<F>(node: &Arc<ApiHandle>, path: HashMap<String, String>, mut trail: Trail, request: Request<Body>, serve: F) -> Response
where
    F: for<'t> FnOnce(&'t HashMap<String, String>, Request<Body>, &'t mut Trail) -> BoxFuture<'t, Response> + Send + 'static,
{
    let (mut sender, receiver) = oneshot::channel();
    let owned = Arc::clone(node);
    let work = async move {
        let node = &*owned;
        let response = match trail.begin(node, &path, request).await {
            Ok(request) => tokio::select! {
                biased;
                response = isolated("request", serve(&path, request, &mut trail)) => Some(response.unwrap_or_else(interrupted)),
                () = abandoned(node, &mut sender) => None,
            },
            Err(response) => Some(response),
        };
        match response {
            Some(response) => drop(sender.send(trail.finish(node, &path, response).await)),
            None => trail.record(node, &path, STATUS_UNKNOWN).await,
        }
    };
    node.cluster().tasks().spawn("change", async move {
        isolated("change", work).await;
    });
    receiver.await.unwrap_or_else(|_| interrupted())
}

/// Resolves when the change is to be cancelled because nobody waits for it.
async fn abandoned(node: &ApiHandle, sender: &mut oneshot::Sender<Response>) {
    sender.closed().await;
    if let Ok(_permit) = node.audit().abandoned.try_acquire() {
        tokio::time::sleep(ABANDONED_TIMEOUT).await;
    }
}

fn interrupted() -> Response {
    ApiError::new(ErrorType::Internal, "the change was interrupted, and may have taken effect").into_response()
}
