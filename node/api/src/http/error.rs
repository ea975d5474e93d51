//! Errors as clients see them: Prometheus's JSON types with their statuses, and the plain texts of remote write.

use crate::http::json;
use crate::http::write_headers::HeaderError;
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, Response, StatusCode};
use axum::response::IntoResponse;
use ingest::decode::DecodeError;
use ingest::write::WriteError as Refused;
use std::fmt;
use std::time::Duration;

/// Prometheus's `errorType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorType {
    /// The request is wrong.
    BadData,
    /// The query failed.
    Execution,
    /// The client went away.
    Canceled,
    /// The query took too long.
    Timeout,
    /// A fault of the server.
    Internal,
    /// Nothing there.
    NotFound,
    /// No answer in an accepted form.
    NotAcceptable,
    /// The resource was changed since the client read it.
    PreconditionFailed,
    /// The workspace asks for too much at once; not one of Prometheus's, which has no workspaces.
    TooManyRequests,
    /// A shard cannot answer, or the server is not ready; worth a retry.
    Unavailable,
}

impl ErrorType {
    /// The text in the envelope.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BadData => "bad_data",
            Self::Execution => "execution",
            Self::Canceled => "canceled",
            Self::Timeout => "timeout",
            Self::Internal => "internal",
            Self::NotFound => "not_found",
            Self::NotAcceptable => "not_acceptable",
            Self::PreconditionFailed => "precondition_failed",
            Self::TooManyRequests => "too_many_requests",
            Self::Unavailable => "unavailable",
        }
    }

    /// The status; `unavailable` is 503 where Prometheus, which has no shards, says 500.
    #[must_use]
    pub fn status(self) -> StatusCode {
        match self {
            Self::BadData => StatusCode::BAD_REQUEST,
            Self::Execution => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Canceled => client_closed_request(),
            Self::Timeout | Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::NotAcceptable => StatusCode::NOT_ACCEPTABLE,
            Self::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
            Self::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
        }
    }
}

fn client_closed_request() -> StatusCode {
    StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST)
}

/// An error of the query API: the JSON envelope.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", error_type.as_str())]
pub struct ApiError {
    /// Its type, which gives the status.
    pub error_type: ErrorType,
    /// The text for the client.
    pub message: String,
}

impl ApiError {
    /// An error of any type.
    pub fn new(error_type: ErrorType, message: impl fmt::Display) -> Self {
        Self { error_type, message: message.to_string() }
    }

    /// The request is wrong.
    pub fn bad_data(message: impl fmt::Display) -> Self {
        Self::new(ErrorType::BadData, message)
    }

    /// A parameter is wrong: `invalid parameter "step": <cause>`.
    pub fn invalid_parameter(name: &str, cause: impl fmt::Display) -> Self {
        Self::bad_data(format_args!("invalid parameter {}: {cause}", model::labels::quote(name)))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response<Body> {
        let body = json::error_body(self.error_type.as_str(), &self.message);
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = self.error_type.status();
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(json::CONTENT_TYPE_JSON));
        if matches!(self.error_type, ErrorType::Unavailable | ErrorType::TooManyRequests) {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// Why a body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// More bytes than the limit, announced or sent.
    #[error("request body larger than max ({limit} bytes)")]
    TooLarge {
        /// Bytes allowed.
        limit: usize,
    },
    /// The client took too long.
    #[error("request body not received within {} s", after.as_secs())]
    Timeout {
        /// Time allowed.
        after: Duration,
    },
    /// The connection broke, or the transfer coding is wrong.
    #[error("request body cut off")]
    Incomplete,
    /// Other requests hold the memory.
    #[error("too many inflight push requests")]
    NoRoom,
}

impl BodyError {
    /// 413, 408, 400 or 503.
    #[must_use]
    pub fn status(self) -> StatusCode {
        match self {
            Self::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Timeout { .. } => StatusCode::REQUEST_TIMEOUT,
            Self::Incomplete => StatusCode::BAD_REQUEST,
            Self::NoRoom => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl IntoResponse for BodyError {
    fn into_response(self) -> Response<Body> {
        plain(self.status(), &self.to_string())
    }
}

/// A refused write request, answered in plain text. Senders repeat 5xx (and 429 if told to), and drop the data on any other 4xx.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RemoteWriteError {
    /// Media type or encoding.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The body did not arrive.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The write pipeline refused some or all of it.
    #[error(transparent)]
    Ingest(#[from] Refused),
}

impl RemoteWriteError {
    /// The status a sender acts on.
    #[must_use]
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Header(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::Body(error) => error.status(),
            Self::Ingest(Refused::Decode(DecodeError::TooLarge { .. } | DecodeError::OverBudget { .. })) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Ingest(Refused::Otlp(error)) if error.is_too_large() => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Ingest(Refused::Decode(_) | Refused::Otlp(_) | Refused::Rejected { .. }) => StatusCode::BAD_REQUEST,
            Self::Ingest(Refused::Forbidden { .. }) => StatusCode::FORBIDDEN,
            Self::Ingest(Refused::RateLimited { .. }) => StatusCode::TOO_MANY_REQUESTS,
            Self::Ingest(Refused::NoRoom { .. } | Refused::NoFreeMemory { .. } | Refused::Unavailable { .. }) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        }
    }

    /// The word for metrics labels.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Header(_) => "media_type",
            Self::Body(BodyError::TooLarge { .. })
            | Self::Ingest(Refused::Decode(DecodeError::TooLarge { .. } | DecodeError::OverBudget { .. })) => "too_large",
            Self::Body(BodyError::Timeout { .. }) => "slow_body",
            Self::Body(BodyError::Incomplete) => "cut_off",
            Self::Ingest(Refused::Otlp(error)) if error.is_too_large() => "too_large",
            Self::Ingest(Refused::Decode(_) | Refused::Otlp(_)) => "malformed",
            Self::Ingest(Refused::Rejected { .. }) => "samples",
            Self::Ingest(Refused::Forbidden { .. }) => "forbidden",
            Self::Ingest(Refused::RateLimited { .. }) => "rate",
            Self::Body(BodyError::NoRoom) | Self::Ingest(Refused::NoRoom { .. } | Refused::NoFreeMemory { .. }) => "no_room",
            Self::Ingest(Refused::Unavailable { .. }) => "unavailable",
        }
    }

    /// Whether the cause is a lack of memory.
    pub(crate) fn is_overload(&self) -> bool {
        match self {
            Self::Body(error) => *error == BodyError::NoRoom,
            Self::Ingest(error) => error.is_overload(),
            Self::Header(_) => false,
        }
    }

    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Body(BodyError::NoRoom) => Some(ingest::write::RETRY_AFTER),
            Self::Ingest(Refused::RateLimited { retry_after, .. })
            | Self::Ingest(Refused::Unavailable { retry_after, .. })
            | Self::Ingest(Refused::NoRoom { retry_after } | Refused::NoFreeMemory { retry_after, .. }) => Some(*retry_after),
            Self::Header(_)
            | Self::Body(_)
            | Self::Ingest(Refused::Decode(_) | Refused::Otlp(_))
            | Self::Ingest(Refused::Rejected { .. })
            | Self::Ingest(Refused::Forbidden { .. }) => None,
        }
    }
}

impl IntoResponse for RemoteWriteError {
    fn into_response(self) -> Response<Body> {
        let mut response = plain(self.status(), &self.to_string());
        if let Some(after) = self.retry_after() {
            insert_retry_after(&mut response, after);
        }
        if matches!(self, Self::Ingest(Refused::Forbidden { .. })) {
            response.headers_mut().insert("x-amzn-errortype", HeaderValue::from_static("AccessDeniedException"));
        }
        response
    }
}

/// Sets `Retry-After` to `after` in whole seconds, at least one.
pub fn insert_retry_after(response: &mut Response<Body>, after: Duration) {
    let seconds = after.as_millis().div_ceil(1000).max(1);
    if let Ok(value) = HeaderValue::from_str(&seconds.to_string()) {
        response.headers_mut().insert(RETRY_AFTER, value);
    }
}

/// The answer of every route while the server is not ready: 503 in plain text, and whether it is about to stop.
#[must_use]
pub fn not_ready(stopping: bool) -> Response<Body> {
    let mut response = plain(StatusCode::SERVICE_UNAVAILABLE, "Service Unavailable");
    let value = HeaderValue::from_static(if stopping { "true" } else { "false" });
    response.headers_mut().insert("x-prometheus-stopping", value);
    response
}

/// A plain text answer as Go's `http.Error` gives it: the text, a newline, `nosniff`.
#[must_use]
pub fn plain(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(format!("{text}\n")));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests;
