//! What a workspace may take: shown, and replaced as a whole; and what it took.

use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::amp::ControlError;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use crate::http::{etag, respond};
use api_types::workspace as answers;
use axum::body::Body;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use cluster::meta_client::newest;
use limits::usage::{self, Usage, UsageError};
use meta::conditional::Part;
use meta::quotas::Quotas;
use meta::service::LabelSetLimit;
use meta::state::WorkspaceRecord;
use meta::{MetaCommand, MetaResponse};
use model::limits::{CONTROL_BODY_BYTES_MAX, REQUEST_BODY_TIMEOUT};
use serde_json::{Map, Value, json};
use std::fmt::Display;
use std::sync::Arc;

/// All limits of a workspace by name, `null` where there is none. Includes what any node changed before.
///
/// # Errors
/// 503 without a leader of the meta group.
pub async fn show(node: &ApiHandle, id: &str) -> Result<Response, ApiError> {
    let meta = newest(node.cluster()).await.map_err(unavailable)?;
    let response = meta.workspaces.get(id).map_or_else(|| ControlError::no_workspace(id).into_response(), shown);
    Ok(condition::tagged(response, meta.version_of(&Part::Quotas(id.to_owned()))))
}

/// Replaces all limits of a workspace by the JSON object in the body: one that it does not name is none from then on.
///
/// # Errors
/// 400 with everything that is wrong with the body or exceeds a ceiling; 412 if its precondition does not hold;
/// 503 without a leader of the meta group.
pub async fn put(node: &ApiHandle, id: &str, granted: &Granted, request: Request<Body>) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let limits = ReadLimits { bytes: CONTROL_BODY_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
    let body = match read_body(&head.headers, body, limits).await {
        Ok(body) => body,
        Err(error) => return Ok(error.into_response()),
    };
    let given: Map<String, Value> = crate::http::user_json::parse(&body).map_err(ApiError::bad_data)?;
    let quotas = Quotas::read(&given).map_err(|problems| ApiError::bad_data(problems.join("; ")))?;
    let expectation = condition::expect(node, granted, etag::precondition(&head.headers), Part::Quotas(id.to_owned()));
    match condition::propose(node, expectation, MetaCommand::SetQuotas { id: id.to_owned(), quotas }).await.map_err(unavailable)? {
        MetaResponse::PreconditionFailed { reason } => Err(ApiError::new(ErrorType::PreconditionFailed, reason)),
        MetaResponse::Workspace { workspace } => Ok(shown(&workspace)),
        MetaResponse::NotFound { id } => Ok(ControlError::no_workspace(&id).into_response()),
        MetaResponse::Full { reason, .. } => Err(ApiError::bad_data(reason)),
        other => Err(ApiError::new(ErrorType::Internal, format_args!("unexpected response: {other}"))),
    }
}

/// What a workspace took since it was created, and holds now, with everything that was acknowledged before.
///
/// # Errors
/// 503 if a shard or the meta group does not answer.
pub async fn usage(node: &Arc<ApiHandle>, id: &str) -> Result<Response, ApiError> {
    let usage = match usage::of(node.limits(), id).await {
        Ok(usage) => usage,
        Err(UsageError::NoWorkspace(id)) => return Ok(ControlError::no_workspace(&id).into_response()),
        Err(error) => return Err(unavailable(error)),
    };
    let record = node.cluster().meta().workspace(id).map(|workspace| workspace.record.clone());
    let sets = record.map(|record| record.service.label_set_limits).unwrap_or_default();
    let Usage { taken, stored, active, label_sets, .. } = usage;
    let of_set = |(set, series): (&LabelSetLimit, &u64)| answers::LabelSetUsage {
        label_set: set.label_set.clone(),
        active_series: *series,
        max_series: set.enforced(),
    };
    let data = answers::Usage {
        ingested_samples: taken.ingested,
        stored_samples: stored,
        queried_samples: taken.queried,
        discarded_samples: taken.discarded,
        active_series: active,
        label_sets: sets.iter().zip(&label_sets).map(of_set).collect(),
    };
    Ok(respond::json(json!({"status": "success", "data": data}).to_string().into_bytes()))
}

fn shown(workspace: &WorkspaceRecord) -> Response {
    respond::json(json!({"status": "success", "data": workspace.quotas.shown()}).to_string().into_bytes())
}

fn unavailable(reason: impl Display) -> ApiError {
    ApiError::new(ErrorType::Unavailable, reason)
}
