//! Why a delivery failed.

use alerting::receivers::Rejection;
use egress::{ConnectError, NoToken, RedirectError};
use std::time::Duration;

const REFUSALS_SHOWN_MAX: usize = 10;

/// The failure of one attempt. Workspaces read these messages, so none contains a URL, a credential, or more of a response than its error field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The connection could not be opened, or ended early.
    #[error(transparent)]
    Connection(#[from] ConnectError),
    /// A setting cannot be used, usually after its template was expanded.
    #[error("{setting} is not valid")]
    Invalid {
        /// The setting.
        setting: &'static str,
    },
    /// The attempt took too long.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The server keeps redirecting.
    #[error("stopped after {0} redirects")]
    Redirects(usize),
    /// The server redirects with a status that turns the request into a `GET` without a body.
    #[error("the server redirects with status code {status}, which would drop the notification; configure {target}")]
    Moved {
        /// The HTTP status.
        status: u16,
        /// A description of the target that does not quote it.
        target: &'static str,
    },
    /// The HTTP server reported a temporary failure and named a time to wait.
    #[error("{cause}; the server asks to wait {wait:?}")]
    RetryAfter {
        /// The failure.
        cause: Box<SendError>,
        /// At most [`crate::RETRY_AFTER_MAX`].
        wait: Duration,
    },
    /// The HTTP server reported a failure.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The SMTP server reported a failure.
    #[error("the SMTP server answered {step} with code {code}{}{text}", if text.is_empty() { "" } else { " " })]
    Smtp {
        /// What the client sent.
        step: &'static str,
        /// The reply code.
        code: u16,
        /// The text of the reply, which starts with the enhanced status code if there is one.
        text: String,
    },
    /// The SMTP server refused recipients. It has taken the mail for the others.
    #[error("the SMTP server answered {}", describe_refusals(refused, accepted))]
    Recipients {
        /// At least one.
        refused: Vec<RefusedRecipient>,
        /// The addresses that must not get the mail again.
        accepted: Vec<String>,
    },
    /// The SMTP server does not offer what the configuration needs.
    #[error("the SMTP server does not offer {feature}")]
    SmtpFeature {
        /// What is missing.
        feature: &'static str,
    },
    /// An SNS integration has no access key, and the operator does not allow it the node's credentials.
    #[error("sigv4.access_key is not set, and the operator has not allowed the server's credentials with --sns.allow={workspace}={topic}")]
    TopicNotAllowed {
        /// The ID of the workspace.
        workspace: String,
        /// The ARN of the topic.
        topic: String,
    },
    /// The node's source of AWS credentials failed.
    #[error("the server cannot get its AWS credentials; its log has the cause")]
    NodeCredentials,
    /// The request for temporary credentials failed.
    #[error("cannot get credentials from {service}: {cause}")]
    Credentials {
        /// The issuer.
        service: &'static str,
        /// The failure of the request.
        cause: Box<SendError>,
    },
}

/// The reply of an SMTP server that refuses a recipient.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedRecipient {
    /// The address.
    pub address: String,
    /// The reply code.
    pub code: u16,
    /// The text of the reply.
    pub text: String,
}

fn describe_refusals(refused: &[RefusedRecipient], accepted: &[String]) -> String {
    let describe = |RefusedRecipient { address, code, text }: &RefusedRecipient| format!("RCPT for {address} with code {code} {text}");
    let mut parts: Vec<String> = refused.iter().take(REFUSALS_SHOWN_MAX).map(describe).collect();
    if refused.len() > REFUSALS_SHOWN_MAX {
        parts.push(format!("it refused {} more recipients", refused.len() - REFUSALS_SHOWN_MAX));
    }
    if !accepted.is_empty() {
        parts.push("the other recipients got the mail".to_owned());
    }
    parts.join("; ")
}

impl From<NoToken> for SendError {
    fn from(_: NoToken) -> Self {
        ConnectError::Interrupted.into()
    }
}

impl From<RedirectError> for SendError {
    fn from(error: RedirectError) -> Self {
        match error {
            RedirectError::Invalid => Self::Invalid { setting: "the target of a redirect" },
            RedirectError::TooMany(count) => Self::Redirects(count),
        }
    }
}

impl SendError {
    /// Returns whether another attempt can succeed. As in Alertmanager, every failure of an SMTP server counts as temporary,
    /// unless it has taken the mail and refused the other recipients permanently.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connection(cause) => cause.is_retriable(),
            Self::Moved { .. } | Self::Invalid { .. } | Self::TopicNotAllowed { .. } => false,
            Self::Rejected(rejection) => rejection.is_retriable || matches!(rejection.status, 408 | 429),
            Self::Recipients { refused, accepted } => accepted.is_empty() || refused.iter().any(|recipient| recipient.code < 500),
            Self::Credentials { cause, .. } => matches!(**cause, Self::Rejected(_)) || cause.is_retriable(),
            _ => true,
        }
    }

    /// Returns how long the server should get no request, if it limits the rate or asks to wait. Zero if it names no time.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::RetryAfter { wait, .. } => Some(*wait),
            Self::Rejected(Rejection { status: 429, .. }) => Some(Duration::ZERO),
            Self::Credentials { cause, .. } => cause.retry_after(),
            _ => None,
        }
    }

    /// Returns the label `reason` that Alertmanager gives to this failure in its metrics.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Rejected(Rejection { status: 401 | 403, .. }) | Self::Smtp { step: "AUTH", .. } => "authError",
            Self::Rejected(Rejection { status: 429, .. }) => "rateLimited",
            Self::Rejected(Rejection { status: 200..300 | 400..500, .. }) => "clientError",
            Self::Rejected(Rejection { status: 500..600, .. }) => "serverError",
            Self::Timeout(_) => "contextDeadlineExceeded",
            Self::Credentials { cause, .. } | Self::RetryAfter { cause, .. } => cause.reason(),
            _ => "other",
        }
    }
}
