//! `check_alertmanager`: validates an Alertmanager definition without storing it.

use crate::ApiHandle;
use crate::access::Granted;
use crate::amp::{ControlError, alertmanager};
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use serde_json::json;

/// An invalid definition is a result, not a failed request.
pub(super) async fn answer(node: &ApiHandle, granted: &Granted, workspace: &str, request: Request<Body>) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let body = read_body(&head.headers, body, ReadLimits::ALERTMANAGER).await.map_err(ApiError::bad_data)?;
    match alertmanager::validate(node, granted, workspace, body).await {
        Ok(Ok(alertmanager::Valid { warnings, .. })) => Ok(super::success(&json!({"isValid": true, "warnings": warnings}))),
        Ok(Err(error)) => Ok(super::success(&json!({"isValid": false, "error": error.to_string()}))),
        Err(ControlError::Unavailable(reason)) => Err(ApiError::new(ErrorType::Unavailable, reason)),
        Err(other) => Ok(other.into_response()),
    }
}
