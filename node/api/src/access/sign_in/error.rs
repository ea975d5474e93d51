//! Why signing in or out fails.

use super::provider::ProviderError;
use crate::access::Refusal;
use crate::http::error::{ApiError, ErrorType};
use auth::console::BeginError;
use auth::sts::TokenError;
use axum::response::{IntoResponse, Response};

#[derive(Debug, thiserror::Error)]
pub(super) enum SignInError {
    #[error("access control is off, so there are no sessions")]
    NoAccessControl,
    #[error("single sign-on is not configured; set --auth.sso-issuer")]
    NotConfigured,
    #[error("the request has no session")]
    NoSession,
    #[error("the cluster could not record the end of the session: {reason}")]
    NotEnded { reason: String },
    #[error("the body must be a JSON object with code, codeVerifier, nonceSecret and redirectUri, or with ticket and role")]
    Malformed,
    #[error("{}", .0.message())]
    Refused(Refusal),
    #[error(transparent)]
    Provider(#[from] ProviderError),
    #[error("the ID token of the identity provider is not accepted: {0}")]
    Token(#[from] TokenError),
    #[error("the time to choose a role has passed; sign in again")]
    Ticket,
    #[error("no role trusts the account {name} ({groups}); ask an administrator to add it to the trust policy of a role")]
    NoRole { name: String, groups: String },
    #[error(transparent)]
    Begin(#[from] BeginError),
}

impl SignInError {
    /// The name of the error in the audit log.
    pub(super) fn code(&self) -> &'static str {
        match self {
            Self::Token(error) => error.code(),
            Self::Provider(ProviderError::Rejected { .. }) => "IDPRejectedClaim",
            Self::Provider(_) => "IDPCommunicationError",
            Self::Ticket | Self::NoRole { .. } | Self::Begin(BeginError::NotTrusted) => "AccessDenied",
            Self::NotEnded { .. } | Self::Begin(BeginError::Seal(_)) | Self::Refused(Refusal::Busy(_)) => "ServiceUnavailable",
            _ => "ValidationError",
        }
    }
}

impl IntoResponse for SignInError {
    fn into_response(self) -> Response {
        let kind = match &self {
            Self::Refused(refusal) => return refusal.clone().into_response(),
            Self::NotConfigured => ErrorType::NotFound,
            Self::NoAccessControl | Self::NoSession | Self::Malformed | Self::Begin(BeginError::Credentials) => ErrorType::BadData,
            Self::Token(TokenError::NoKeys { .. }) => ErrorType::Unavailable,
            Self::Provider(ProviderError::Rejected { .. })
            | Self::Token(_)
            | Self::Ticket
            | Self::NoRole { .. }
            | Self::Begin(BeginError::NotTrusted) => return Refusal::Denied(self.to_string()).into_response(),
            Self::NotEnded { .. } | Self::Provider(_) | Self::Begin(BeginError::Seal(_)) => ErrorType::Unavailable,
        };
        ApiError::new(kind, self).into_response()
    }
}
