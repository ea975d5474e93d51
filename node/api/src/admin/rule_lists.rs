//! What the routes of ingest rules and retention rules share. Both replace a whole list, optionally by compare-and-set.

use crate::ApiHandle;
use crate::access::condition;
use crate::http::error::{ApiError, ErrorType};
use crate::http::respond;
use axum::response::Response;
use cluster::propagation;
use meta::conditional::Expectation;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse};
use serde_json::{Value, json};

/// Proposes a change of the workspace `id`, and returns the workspace once all nodes know it.
pub(super) async fn replace(
    node: &ApiHandle,
    id: &str,
    expectation: Option<Expectation>,
    command: ServiceCommand,
    now_ms: i64,
) -> Result<Box<WorkspaceRecord>, ApiError> {
    let command = MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms };
    match condition::propose(node, expectation, command).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))? {
        MetaResponse::Workspace { workspace } => {
            propagation::wait(node.cluster()).await;
            Ok(workspace)
        }
        MetaResponse::NotFound { .. } => Err(ApiError::new(ErrorType::NotFound, format!("there is no workspace {id}"))),
        MetaResponse::PreconditionFailed { reason } => Err(ApiError::new(ErrorType::PreconditionFailed, reason)),
        MetaResponse::Full { reason, .. } | MetaResponse::Conflict { reason, .. } => Err(ApiError::bad_data(reason)),
        other => Err(ApiError::new(ErrorType::Unavailable, format!("unexpected response: {other}"))),
    }
}

/// Warns a client that removes the generated rules of so many `metrics`, and may never have read them.
pub(super) fn undo_warning(expectation: Option<&Expectation>, metrics: usize) -> Option<String> {
    (metrics > 0 && expectation.is_none())
        .then(|| format!("these rules replace those of a cost plan, which is undone for {metrics} metric(s)"))
}

pub(super) fn success(data: Value, warnings: impl IntoIterator<Item = String>) -> Response {
    let (mut body, warnings) = (json!({"status": "success"}), Vec::from_iter(warnings));
    body["data"] = data;
    if !warnings.is_empty() {
        body["warnings"] = json!(warnings);
    }
    respond::json(body.to_string().into_bytes())
}
