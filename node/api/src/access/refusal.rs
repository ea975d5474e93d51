//! How a refusal is answered: AMP's name in a header, its text in JSON.

use crate::http::error::{ApiError, BodyError, ErrorType};
use crate::http::respond;
use auth::{AuthError, ErrorName};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use model::limits::WORKSPACES_PER_QUERY_MAX;
use serde_json::json;

/// Why a request is not served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Its credentials are not accepted.
    Credentials(AuthError),
    /// The credentials of a write are not accepted, but its sender should repeat it.
    CredentialsForNow(AuthError),
    /// Its path was signed in another form than the one that is served.
    PathForm,
    /// Who asks may not; the text says what.
    Denied(String),
    /// Its body did not arrive, which a signature covers.
    Body(BodyError),
    /// There is too much to do to verify it now, or nobody can tell.
    Busy(String),
    /// It names more workspaces than are read together.
    TooManyWorkspaces {
        /// How many.
        named: usize,
    },
}

impl From<BodyError> for Refusal {
    fn from(error: BodyError) -> Self {
        Self::Body(error)
    }
}

impl Refusal {
    fn name(&self) -> Option<ErrorName> {
        match self {
            Self::Credentials(error) => Some(error.name()),
            Self::PathForm => Some(ErrorName::InvalidSignature),
            Self::Denied(_) => Some(ErrorName::AccessDenied),
            Self::CredentialsForNow(_) | Self::Body(_) | Self::Busy(_) | Self::TooManyWorkspaces { .. } => None,
        }
    }

    /// The text for the sender.
    #[must_use]
    pub fn message(&self) -> String {
        match self {
            Self::Credentials(error) | Self::CredentialsForNow(error) => error.to_string(),
            Self::PathForm => "The path must be signed as it is sent".to_owned(),
            Self::Denied(message) | Self::Busy(message) => message.clone(),
            Self::Body(error) => error.to_string(),
            Self::TooManyWorkspaces { named } => {
                format!("{named} workspaces are named, at most {WORKSPACES_PER_QUERY_MAX} can be read together")
            }
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Some(name) = self.name() else {
            return match self {
                Self::Body(error) => error.into_response(),
                Self::TooManyWorkspaces { .. } => ApiError::bad_data(self.message()).into_response(),
                busy => ApiError::new(ErrorType::Unavailable, busy.message()).into_response(),
            };
        };
        // Prometheus's clients read `error`, AWS's `message`.
        let body = json!({"status": "error", "errorType": "forbidden", "error": self.message(), "message": self.message()});
        let status = StatusCode::from_u16(name.status()).unwrap_or(StatusCode::FORBIDDEN);
        let mut response = respond::json_with(status, body.to_string().into_bytes());
        response.headers_mut().insert(HeaderName::from_static("x-amzn-errortype"), HeaderValue::from_static(name.as_str()));
        response
    }
}
