//! Prometheus's `admin/tsdb`: deletes, and rewriting what they touch. Off unless `web.enable_admin_api` is set.

use crate::ApiHandle;
use crate::access::change;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use meta::state::WorkspaceRecord;
use std::sync::Arc;
use storage::admin::{AdminError, Selection};
use storage::removals;

/// Deletes what the series that match any of `match[]` hold between `start` and `end`, both included; by default all of time.
///
/// # Errors
/// 503 unless enabled, or if a shard is unavailable; 400 without `match[]` or with a malformed parameter.
pub async fn delete_series(node: &Arc<ApiHandle>, workspace: &WorkspaceRecord, params: &Params) -> Result<Response, ApiError> {
    ensure_enabled(node)?;
    let selectors = params.required_matches()?;
    let (start_ms, end_ms) = params.interval()?;
    let matcher_sets = super::query_api::matcher_sets(node, &selectors).await?;
    let selection = Selection { matcher_sets: &matcher_sets, start_ms, end_ms };
    removals::delete_series(node.storage(), &workspace.id, selection, change::author()).await.map_err(api_error)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Makes the deletes final, and rewrites what they touch, on every replica; answers when all have done it.
///
/// # Errors
/// 503 unless enabled, or if a replica cannot do it now.
pub async fn clean_tombstones(node: &Arc<ApiHandle>, workspace: &WorkspaceRecord) -> Result<Response, ApiError> {
    ensure_enabled(node)?;
    removals::clean_tombstones(node.storage(), &workspace.id, change::author()).await.map_err(api_error)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(crate) fn ensure_enabled(node: &ApiHandle) -> Result<(), ApiError> {
    if node.cluster().config().web.enable_admin_api { Ok(()) } else { Err(ApiError::new(ErrorType::Unavailable, "admin APIs disabled")) }
}

pub(crate) fn api_error(error: AdminError) -> ApiError {
    let error_type = match error {
        AdminError::Delete(_) => return ApiError::invalid_parameter("match[]", error),
        AdminError::NoWorkspace => ErrorType::NotFound,
        AdminError::Refused { .. } => ErrorType::BadData,
        AdminError::Unavailable { .. } | AdminError::Meta(_) => ErrorType::Unavailable,
    };
    ApiError::new(error_type, error)
}
