//! Why a delivery failed.

use crate::policy::Denial;
use alerting::receivers::Rejection;
use std::io;
use std::time::Duration;

/// The failure of one attempt. Workspaces read these messages, so none contains a URL, a credential, or more of a response than its error field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// The egress policy allows no address of the host.
    #[error("the egress policy denies the connection: {0}")]
    Denied(#[from] Denial),
    /// A setting cannot be used, usually after its template was expanded.
    #[error("{setting} is not valid")]
    Invalid {
        /// The setting.
        setting: &'static str,
    },
    /// The host has no address.
    #[error("cannot resolve the host name")]
    Resolve,
    /// No address of the host accepted a connection.
    #[error("cannot connect: {0}")]
    Connect(io::ErrorKind),
    /// The TLS handshake failed.
    #[error("TLS handshake failed: {reason}")]
    Tls {
        /// The error of the TLS library.
        reason: String,
    },
    /// The connection ended early, or the server speaks another protocol.
    #[error("the connection ended without a valid response")]
    Interrupted,
    /// The attempt took too long.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The server keeps redirecting.
    #[error("stopped after {0} redirects")]
    Redirects(usize),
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

impl SendError {
    /// Returns whether another attempt can succeed. As in Alertmanager, every failure of an SMTP server counts as temporary.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Denied(_) | Self::Invalid { .. } | Self::TopicNotAllowed { .. } => false,
            Self::Rejected(rejection) => rejection.is_retriable,
            Self::Credentials { cause, .. } => matches!(**cause, Self::Rejected(_)) || cause.is_retriable(),
            _ => true,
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
            Self::Credentials { cause, .. } => cause.reason(),
            _ => "other",
        }
    }

    /// Finds the cause in the chain of a library's error. The library's own messages may quote the address or the peer.
    pub(crate) fn from_chain(error: &(dyn std::error::Error + 'static)) -> Self {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(own) = error.downcast_ref::<Self>() {
                return own.clone();
            }
            if let Some(tls) = error.downcast_ref::<rustls::Error>() {
                let reason = match tls {
                    rustls::Error::InvalidCertificate(rustls::CertificateError::NotValidForNameContext { .. }) => {
                        "the certificate is not valid for the server name".to_owned()
                    }
                    _ => tls.to_string(),
                };
                return Self::Tls { reason };
            }
            // `io::Error::source` skips the error that it wraps.
            next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
                Some(wrapped) => Some(wrapped),
                None => error.source(),
            };
        }
        Self::Interrupted
    }
}
