//! Answers the routes of the recovery from the permanent loss of nodes, and of copies of a cluster.

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use crate::http::respond;
use crate::routes::RecoveryEndpoint;
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use cluster::copies::{self, Restriction};
use placement::recovery::{self, RecoveryError};
use serde_json::json;

/// Answers one of these routes.
///
/// # Errors
/// 400 for a node that is alive or a missing `acceptLoss`; 404 for an unknown node; 503 if the recovery cannot complete now.
pub async fn answer(node: &ApiHandle, endpoint: RecoveryEndpoint, request: Request<Body>) -> Result<Response, ApiError> {
    match endpoint {
        RecoveryEndpoint::ConfirmOriginal => {
            let has_adopted = backup::copies::confirm_original(node.cluster()).await?;
            let has_lifted = lift(node, &[Restriction::Moved, Restriction::Renamed, Restriction::SharedColdFolder]).await?;
            return Ok(changed(has_adopted || has_lifted));
        }
        RecoveryEndpoint::ResumeClone => return lift(node, &[Restriction::Paused]).await.map(changed),
        RecoveryEndpoint::PlanRecovery | RecoveryEndpoint::Recover => {}
    }
    let params = Params::new(request.uri().query().unwrap_or(""), None)?;
    let is_accepted = endpoint == RecoveryEndpoint::Recover;
    if is_accepted && params.get("acceptLoss") != "true" {
        return Err(ApiError::bad_data("a recovery can lose data and needs the parameter acceptLoss=true; GET shows its plan"));
    }
    let lost: Vec<&str> = params.all("lost").collect();
    let data = recovery::recover(node.placement(), &lost, is_accepted).await.map_err(api_error)?;
    Ok(respond::json(json!({"status": "success", "data": data}).to_string().into_bytes()))
}

async fn lift(node: &ApiHandle, restrictions: &[Restriction]) -> Result<bool, ApiError> {
    copies::lift(node.cluster(), restrictions).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))
}

fn changed(is_changed: bool) -> Response {
    respond::json(json!({"status": "success", "data": {"isChanged": is_changed}}).to_string().into_bytes())
}

fn api_error(error: RecoveryError) -> ApiError {
    let kind = match error {
        RecoveryError::UnknownNode { .. } => ErrorType::NotFound,
        RecoveryError::Alive { .. } | RecoveryError::NoMetaCopy | RecoveryError::Rejected { .. } => ErrorType::BadData,
        RecoveryError::Unreachable { .. }
        | RecoveryError::Survivor { .. }
        | RecoveryError::Postponed { .. }
        | RecoveryError::Meta(_)
        | RecoveryError::NoLeader { .. } => ErrorType::Unavailable,
    };
    ApiError::new(kind, error)
}
