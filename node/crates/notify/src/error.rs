//! Why a delivery failed.

use crate::policy::Denial;
use alerting::receivers::Rejection;
use rustls::{AlertDescription, CertificateError};
use std::io;
use std::time::Duration;

const CIPHERS: &str = "the server may require a client certificate, or offer no supported version and cipher suite: TLS 1.2 or 1.3 with \
                       ECDHE and AES-GCM or ChaCha20-Poly1305";
const REFUSALS_SHOWN_MAX: usize = 10;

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
    /// The proxy cannot be reached, or does not speak HTTP.
    #[error("cannot use the proxy in --egress.proxy: {cause}")]
    Proxy {
        /// The failure of the connection to the proxy.
        cause: Box<SendError>,
    },
    /// The proxy did not open the tunnel.
    #[error("the proxy answered CONNECT with status code {status}{}", match status {
        403 => "; if it allows hosts by name, the operator must list this one in --egress.proxy-hosts",
        407 => "; check the credentials in --egress.proxy",
        _ => "",
    })]
    ProxyRefused {
        /// The HTTP status.
        status: u16,
    },
    /// The host has no address that the policy could check, and the proxy may not resolve it.
    #[error("cannot resolve the host name, and --egress.proxy-hosts does not allow the proxy to resolve it")]
    ProxyResolve,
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

impl SendError {
    /// Returns whether another attempt can succeed. As in Alertmanager, every failure of an SMTP server counts as temporary,
    /// unless it has taken the mail and refused the other recipients permanently.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Denied(_) | Self::Moved { .. } | Self::Invalid { .. } | Self::TopicNotAllowed { .. } => false,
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

    /// Finds the cause in the chain of a library's error. The library's own messages may quote the address or the peer.
    pub(crate) fn from_chain(error: &(dyn std::error::Error + 'static)) -> Self {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(own) = error.downcast_ref::<Self>() {
                return own.clone();
            }
            if let Some(tls) = error.downcast_ref::<rustls::Error>() {
                return Self::Tls { reason: describe(tls) };
            }
            // `io::Error::source` skips the error that it wraps.
            next = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
                Some(wrapped) => Some(wrapped),
                None => error.source(),
            };
        }
        Self::Interrupted
    }

    /// Like [`Self::from_chain`], for an error during a TLS handshake. Some servers close the connection instead of sending an alert.
    pub(crate) fn from_handshake(error: &(dyn std::error::Error + 'static)) -> Self {
        match Self::from_chain(error) {
            Self::Interrupted => Self::Tls { reason: format!("the server closed the connection; {CIPHERS}") },
            cause => cause,
        }
    }
}

/// Adds the likely cause to the library's message.
fn describe(error: &rustls::Error) -> String {
    use rustls::Error as E;
    let text = error.to_string();
    let hint = match error {
        E::InvalidCertificate(CertificateError::NotValidForNameContext { .. } | CertificateError::NotValidForName) => {
            return "the certificate is not valid for the server name".to_owned();
        }
        E::AlertReceived(
            AlertDescription::HandshakeFailure | AlertDescription::ProtocolVersion | AlertDescription::InsufficientSecurity,
        )
        | E::PeerIncompatible(_) => CIPHERS,
        // rustls passes these two errors of webpki on without a variant of its own.
        E::InvalidCertificate(_) if text.contains("CaUsedAsEndEntity") || text.contains("UnsupportedCertVersion") => {
            "the server's certificate is marked as a CA or has version 1, so it must itself be in tls_config.ca"
        }
        E::InvalidCertificate(CertificateError::UnknownIssuer) => "put the certificate of the server or of its CA in tls_config.ca",
        E::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => "the server does not speak TLS on this port",
        _ => return text,
    };
    format!("{text}; {hint}")
}
