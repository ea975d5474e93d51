//! Why a request failed.

use axum::http::StatusCode;
use egress::{ConnectError, NoToken, RedirectError};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why a request failed. The text never quotes a body or a credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// The response was not complete in time.
    #[error("the scrape timed out after {timeout:?}")]
    Timeout {
        /// The timeout of the target.
        timeout: Duration,
    },
    /// The body is too large after decompression.
    #[error("body size limit exceeded: the limit is {bytes_max} bytes")]
    TooLarge {
        /// The limit.
        bytes_max: u64,
    },
    /// The body is larger than the node's memory allows.
    #[error("body size limit exceeded: the node allows {bytes_max} bytes for a response, half of --storage.memory")]
    LargerThanMemory {
        /// The limit.
        bytes_max: u64,
    },
    /// The target stopped sending, and the request was cancelled to free memory for others.
    #[error("the response stalled while the node's memory for responses was full")]
    Stalled,
    /// The request was cancelled to free a connection for others.
    #[error("all of the node's connections for scrapes are busy, and this request was the slowest one in progress")]
    OutOfConnections,
    /// The connection could not be opened, or ended before a response.
    #[error(transparent)]
    Connection(ConnectError),
    /// A redirect cannot be followed.
    #[error(transparent)]
    Redirect(#[from] RedirectError),
    /// The status is not 200.
    #[error("server returned HTTP status {}", describe_status(*status))]
    Status {
        /// The HTTP status.
        status: u16,
    },
    /// The response names no format, and the job has no fallback.
    #[error("non-compliant scrape target sending blank Content-Type and no fallback_scrape_protocol specified for target")]
    NoContentType,
    /// The response names an unknown format, and the job has no fallback.
    #[error("received unsupported Content-Type {content_type:?} and no fallback_scrape_protocol specified for target")]
    ContentType {
        /// The start of the header.
        content_type: String,
    },
    /// The body broke off.
    #[error("the connection ended before the end of the response")]
    Truncated,
    /// The body is declared as gzip, and is not.
    #[error("the response is not valid gzip")]
    Gzip,
    /// A file with a credential or a certificate cannot be read.
    #[error("cannot read {}: {}", path.display(), if *kind == io::ErrorKind::NotFound { "no such file".to_owned() } else { kind.to_string() })]
    File {
        /// The path as the job names it.
        path: PathBuf,
        /// The cause.
        kind: io::ErrorKind,
    },
    /// A file with a certificate or a key is empty.
    #[error("{} is empty", path.display())]
    EmptyFile {
        /// The path as the job names it.
        path: PathBuf,
    },
    /// The job of a tenant breaks a rule of sources.
    #[error("{rule}")]
    Forbidden {
        /// The rule.
        rule: &'static str,
    },
    /// The request has the token of the source, and the server may not receive it.
    #[error("the token of the source is sent only to its token_recipients and its API server, which this is not: {cause}")]
    NotApiServer {
        /// Why the handshake with the source's CA and `api_server_name` failed.
        cause: ConnectError,
    },
    /// The job needs something that its source lacks.
    #[error("the source has no {setting}")]
    NotInSource {
        /// The key in the sources file.
        setting: &'static str,
    },
    /// The sources file of this node does not define the source.
    #[error("the source {name:?} is not defined")]
    UnknownSource {
        /// Its name.
        name: String,
    },
    /// The request to the token endpoint failed.
    #[error("cannot get an OAuth 2.0 token: {cause}")]
    OAuth2 {
        /// The failure of that request.
        cause: Box<FetchError>,
    },
    /// The token endpoint reported a success without a token.
    #[error("the response has no access_token")]
    NoToken,
    /// The node is shutting down, or lacked the workers, memory or name lookups for the request. It says nothing about the server.
    #[error("the node is too busy to process the response: it lacks memory (raise --storage.memory) or name lookups")]
    Busy,
}

impl FetchError {
    /// Whether a missing route from this node to the server can be the cause.
    #[must_use]
    pub fn is_unanswered(&self) -> bool {
        match self {
            Self::Timeout { .. } | Self::Connection(_) | Self::OutOfConnections => true,
            Self::OAuth2 { cause } => cause.is_unanswered(),
            _ => false,
        }
    }
}

impl From<ConnectError> for FetchError {
    fn from(error: ConnectError) -> Self {
        if error == ConnectError::LookupsBusy { Self::Busy } else { Self::Connection(error) }
    }
}

impl From<NoToken> for FetchError {
    fn from(_: NoToken) -> Self {
        Self::NoToken
    }
}

/// Uses the standard reason phrase, because the server's own is text that it chooses.
fn describe_status(status: u16) -> String {
    let reason = StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
    reason.map_or_else(|| status.to_string(), |reason| format!("{status} {reason}"))
}
