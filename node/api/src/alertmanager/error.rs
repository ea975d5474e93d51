//! Errors in the two forms of API v2: a JSON string, and an object for requests that do not fit the schema.

use crate::http::error::{ApiError, BodyError, insert_retry_after};
use crate::http::respond;
use alerting::alertmanager::silence::SilenceError;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use base::compute::ComputeError;
use db_client::CallError;
use serde_json::{Value, json};
use std::fmt::Display;
use std::time::Duration;
use storage::read::fragment_service::ReadError;

#[derive(Debug)]
pub(super) struct Error {
    status: StatusCode,
    body: Value,
}

impl Error {
    pub(super) fn new(status: StatusCode, message: impl Display) -> Self {
        Self { status, body: json!(message.to_string()) }
    }

    pub(super) fn bad_request(message: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// The body is not JSON of the expected shape.
    pub(super) fn malformed(message: impl Display) -> Self {
        Self { status: StatusCode::BAD_REQUEST, body: json!({"code": 400, "message": format!("parsing body failed: {message}")}) }
    }

    /// A parameter has the wrong type.
    pub(super) fn wrong_type(name: &str, expected: &str, value: &str) -> Self {
        let message = format!("{name} must be of type {expected}: {}", model::labels::quote(value));
        Self { status: StatusCode::UNPROCESSABLE_ENTITY, body: json!({"code": 601, "message": message}) }
    }

    /// A required field is missing.
    pub(super) fn missing(name: &str) -> Self {
        Self { status: StatusCode::UNPROCESSABLE_ENTITY, body: json!({"code": 602, "message": format!("{name} in body is required")}) }
    }

    /// The leader did not answer a query with data.
    pub(super) fn of_response(response: rules::alertmanager::Response) -> Self {
        match response {
            rules::alertmanager::Response::InvalidFilter(reason) => Self::bad_request(reason),
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "the response of the leader does not fit the request"),
        }
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let mut response = respond::json_with(self.status, self.body.to_string().into_bytes());
        if self.status == StatusCode::SERVICE_UNAVAILABLE {
            insert_retry_after(&mut response, Duration::from_secs(1));
        }
        response
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        let status = match error {
            CallError::NoWorkspace { .. } | CallError::NotAssigned => StatusCode::NOT_FOUND,
            CallError::Unavailable { .. } => StatusCode::SERVICE_UNAVAILABLE,
            CallError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            CallError::Malformed { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, error)
    }
}

impl From<SilenceError> for Error {
    fn from(error: SilenceError) -> Self {
        let status = match error {
            SilenceError::NotFound => StatusCode::NOT_FOUND,
            SilenceError::Changed => StatusCode::PRECONDITION_FAILED,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error)
    }
}

impl From<BodyError> for Error {
    fn from(error: BodyError) -> Self {
        Self::new(error.status(), error)
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        let ApiError { error_type, message } = ApiError::from(error);
        Self::new(error_type.status(), message)
    }
}

impl From<ComputeError> for Error {
    fn from(error: ComputeError) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, error)
    }
}
