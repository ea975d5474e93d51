//! The ceilings of the cluster and of single workspaces. Their actions are those of the cluster, so `aps:*` does not include them.

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::{respond, user_json};
use axum::body::Body;
use axum::http::{Method, Request};
use axum::response::Response;
use cluster::meta_client::{newest, propose};
use cluster::propagation;
use meta::ceilings::{CLUSTER, Ceilings};
use meta::{MetaCommand, MetaResponse};
use serde_json::{Map, Value, json};
use std::fmt::Display;

/// Shows or replaces the ceilings of workspace `id`, or those of the cluster.
///
/// # Errors
/// 400 with everything that is wrong with the body; 404 without the workspace; 503 without a leader of the meta group.
pub(crate) async fn answer(node: &ApiHandle, id: Option<&str>, request: Request<Body>) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    if head.method == Method::PUT {
        let body = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(ApiError::bad_data)?;
        let given: Map<String, Value> = user_json::parse(&body).map_err(ApiError::bad_data)?;
        let ceilings = Ceilings::read(&given, id.is_none()).map_err(|problems| ApiError::bad_data(problems.join("; ")))?;
        match propose(node.cluster(), MetaCommand::SetCeilings { id: id.map(str::to_owned), ceilings }).await.map_err(unavailable)? {
            MetaResponse::Done => propagation::wait(node.cluster()).await,
            MetaResponse::NotFound { id } => return Err(no_workspace(&id)),
            other => return Err(unavailable(format_args!("unexpected response: {other}"))),
        }
    }
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let mut data = json!({"ceilings": meta.ceilings.get(id.unwrap_or(CLUSTER)).cloned().unwrap_or_default()});
    if let Some(id) = id {
        if !meta.workspaces.contains_key(id) {
            return Err(no_workspace(id));
        }
        data["effective"] = json!(meta.ceilings_of(id));
    }
    Ok(respond::json(json!({"status": "success", "data": data}).to_string().into_bytes()))
}

fn no_workspace(id: &str) -> ApiError {
    ApiError::new(ErrorType::NotFound, format_args!("there is no workspace {id}"))
}

fn unavailable(reason: impl Display) -> ApiError {
    ApiError::new(ErrorType::Unavailable, reason)
}
