//! The blocked queries of a workspace. The routes need `flotilla:` actions, so the workspace's owner cannot lift a block.

use crate::ApiHandle;
use crate::amp::ControlError;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::{respond, user_json};
use axum::body::Body;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use cluster::meta_client::{newest, propose};
use meta::blocked::{self, BlockedQuery};
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse};
use model::limits::{CONTROL_BODY_BYTES_MAX, REQUEST_BODY_TIMEOUT};
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    blocked_queries: Vec<BlockedQuery>,
}

/// Returns the list, with all changes that any node has acknowledged.
///
/// # Errors
/// 503 without a leader of the meta group.
pub async fn show(node: &ApiHandle, id: &str) -> Result<Response, ApiError> {
    let meta = newest(node.cluster()).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))?;
    Ok(meta.workspaces.get(id).map_or_else(|| ControlError::no_workspace(id).into_response(), shown))
}

/// Replaces the list.
///
/// # Errors
/// 400 for an invalid list; 503 without a leader of the meta group.
pub async fn put(node: &ApiHandle, id: &str, request: Request<Body>) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let body = match read_body(&head.headers, body, ReadLimits { bytes: CONTROL_BODY_BYTES_MAX, time: REQUEST_BODY_TIMEOUT }).await {
        Ok(body) => body,
        Err(error) => return Ok(error.into_response()),
    };
    let Document { blocked_queries: queries } = user_json::parse(&body).map_err(ApiError::bad_data)?;
    blocked::validate(&queries).map_err(ApiError::bad_data)?;
    for (index, rule) in queries.iter().enumerate().filter(|(_, rule)| !rule.regex) {
        promql::parse_with(&rule.pattern, node.cluster().config().query.parser_options()).map_err(|error| {
            ApiError::bad_data(format_args!("blocked_queries[{index}]: the pattern is not a query, and regex is not set: {error}"))
        })?;
    }
    let response = propose(node.cluster(), MetaCommand::SetBlockedQueries { id: id.to_owned(), queries }).await;
    match response.map_err(|error| ApiError::new(ErrorType::Unavailable, error))? {
        MetaResponse::Workspace { workspace } => Ok(shown(&workspace)),
        MetaResponse::NotFound { id } => Ok(ControlError::no_workspace(&id).into_response()),
        other => Err(ApiError::new(ErrorType::Internal, format_args!("unexpected response: {other}"))),
    }
}

fn shown(workspace: &WorkspaceRecord) -> Response {
    respond::json(json!({"status": "success", "data": {"blocked_queries": workspace.blocked_queries}}).to_string().into_bytes())
}
