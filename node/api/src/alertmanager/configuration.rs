//! Mimir's API for the Alertmanager configuration. It reads and writes the same definition as AMP's operations. Errors are plain text.

use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::amp::{ControlError, alertmanager as store};
use crate::http::error::plain;
use crate::http::respond;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use meta::conditional::Expectation;
use serde_json::json;

/// Grafana recognizes a workspace without a configuration by this text.
const NOT_FOUND: &str = "alertmanager storage object not found";

fn failure(error: ControlError) -> Response {
    let (status, message) = match error {
        ControlError::Validation { message, .. } | ControlError::Quota { message, .. } => (StatusCode::BAD_REQUEST, message),
        ControlError::NotFound { .. } => (StatusCode::NOT_FOUND, NOT_FOUND.to_owned()),
        ControlError::Conflict { message, .. } => (StatusCode::CONFLICT, message),
        ControlError::PreconditionFailed(message) => (StatusCode::PRECONDITION_FAILED, message),
        ControlError::Unavailable(message) => (StatusCode::SERVICE_UNAVAILABLE, message),
    };
    plain(status, &message)
}

/// `GET`: the definition as it was stored, or without its secrets.
pub(super) async fn get(node: &ApiHandle, workspace: &str, hides_secrets: bool) -> Response {
    let (stored, version) = match store::stored(node, workspace, hides_secrets).await {
        Ok(found) => found,
        Err(error) => return failure(error),
    };
    let body = if hides_secrets {
        store::redacted(node, stored.data).await.map(Body::from)
    } else {
        Ok(Body::from(STANDARD.decode(stored.data).unwrap_or_default()))
    };
    body.map_or_else(failure, |body| {
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/yaml"));
        condition::tagged(response, version)
    })
}

/// `POST`: creates or replaces the definition.
pub(super) async fn set(node: &ApiHandle, granted: &Granted, workspace: &str, body: Bytes, expectation: Option<Expectation>) -> Response {
    let store::Valid { warnings, signature } = match store::validate(node, granted, workspace, body.clone()).await {
        Ok(Ok(valid)) => valid,
        Ok(Err(error)) => return plain(StatusCode::BAD_REQUEST, &format!("error validating Alertmanager config: {error}")),
        Err(error) => return failure(error),
    };
    let created = |()| respond::json_with(StatusCode::CREATED, json!({"status": "success", "warnings": warnings}).to_string().into_bytes());
    store::create_or_replace(node, workspace, STANDARD.encode(body), signature, expectation).await.map_or_else(failure, created)
}

/// `DELETE`: succeeds also if there is no definition.
pub(super) async fn delete(node: &ApiHandle, workspace: &str, expectation: Option<Expectation>) -> Response {
    match store::remove(node, workspace, None, expectation).await {
        Ok(()) | Err(ControlError::NotFound { .. }) => Response::new(Body::empty()),
        Err(error) => failure(error),
    }
}
