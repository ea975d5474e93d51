//! The node's own AWS credentials, for S3, KMS, SNS and EC2, and the signing of requests.
//!
//! The operator names one [`CredentialSource`]. No other source is tried when it fails, and no `AWS_*` variable supplies credentials.
//! The exception is the [`DefaultChain`], which only the `prometheus.yml` of `flotilla prometheus` uses.

mod chain;
mod fetch;
mod instance;
mod process;
mod profile;
mod query;
mod role;
#[cfg(test)]
mod tests;

use crate::client::{ClientError, HttpClient};
use crate::config::{CredentialSource, SecretText};
use futures::future::BoxFuture;
use model::Clock;
use model::clock::SystemClock;
use parking_lot::Mutex;
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use auth::sigv4::Service;
pub use chain::{ChainError, DefaultChain};
pub use profile::ProfileError;
pub use query::{FORM_TYPE, Query, error_code};
pub use role::{RoleCache, assume_role};

/// Temporary credentials are refreshed this long before they expire, or after half of their lifetime if that is later.
const REFRESH_MARGIN_MS: i64 = 15 * 60_000;
/// How long the last credentials from a file are used while the file cannot be read, as during its replacement.
const FILE_GRACE_MS: i64 = 5 * 60_000;
/// The time between attempts to refresh credentials that are still valid.
const REFRESH_PAUSE: Duration = Duration::from_secs(10);
/// Without valid credentials, callers share the result of a failed attempt for this long.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// Characters of a server's error that are kept.
const REASON_CHARS_MAX: usize = 300;

/// An access key. Its ID and its session token are valid header values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_key: SecretText,
    /// The session token of temporary credentials.
    pub session_token: Option<SecretText>,
}

/// Why there are no credentials. No message contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialsError {
    /// A credentials file or a token file cannot be used.
    #[error("cannot read {path}: {reason}")]
    File {
        /// The file.
        path: PathBuf,
        /// Why not.
        reason: String,
    },
    /// The credentials file lacks a usable profile.
    #[error("credentials file {path}: {cause}")]
    Profile {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        cause: ProfileError,
    },
    /// The environment names no usable source.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// The issuer did not answer.
    #[error("{issuer}: {reason}")]
    Unreachable {
        /// STS, the Pod Identity agent or the instance metadata service.
        issuer: &'static str,
        /// The failure of the connection.
        reason: String,
    },
    /// The issuer answered with an error.
    #[error("{issuer} answered {status}: {reason}")]
    Refused {
        /// STS, the Pod Identity agent or the instance metadata service.
        issuer: &'static str,
        /// The HTTP status.
        status: u16,
        /// The error code and message.
        reason: String,
    },
    /// The response has no valid credentials.
    #[error("the response of {issuer} contains no valid credentials")]
    Malformed {
        /// STS, the Pod Identity agent or the instance metadata service.
        issuer: &'static str,
    },
    /// New credentials have already expired.
    #[error("the new credentials expired at {at}: check the clock of this node")]
    Expired {
        /// Their expiration time.
        at: String,
    },
}

impl CredentialsError {
    /// Returns whether another attempt can succeed without a change by the operator.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { status, reason, .. } => {
                matches!(status, 408 | 429 | 500..) || ["Throttling", "IDPCommunicationError"].iter().any(|code| reason.starts_with(code))
            }
            Self::File { .. } | Self::Profile { .. } | Self::Chain(_) | Self::Malformed { .. } | Self::Expired { .. } => false,
        }
    }
}

/// Credentials, and the wall-clock times at which they are refreshed and expire.
#[derive(Debug)]
struct Lease {
    credentials: Arc<Credentials>,
    refresh_ms: i64,
    expires_ms: i64,
    /// The monotonic time at which the last refresh started, if it has not succeeded.
    attempted_at: Option<Duration>,
}

/// Caches and refreshes the credentials of one source.
#[derive(Debug)]
pub struct Provider {
    source: CredentialSource,
    clock: Arc<dyn Clock>,
    client: tokio::sync::OnceCell<HttpClient>,
    lease: Mutex<Option<Lease>>,
    /// Held during an attempt without valid credentials. Contains the last failure and its monotonic time.
    failure: tokio::sync::Mutex<Option<(Duration, CredentialsError)>>,
}

impl Provider {
    /// Returns the one provider of `source` in this process, so that all services share its cache. Does no I/O.
    #[must_use]
    pub fn of(source: &CredentialSource) -> Arc<Self> {
        // A configuration has at most three sources: `aws.*`, `kms.*` and `backup.*`.
        static PROVIDERS: Mutex<Vec<Arc<Provider>>> = Mutex::new(Vec::new());
        let mut providers = PROVIDERS.lock();
        providers.iter().find(|provider| provider.source == *source).cloned().unwrap_or_else(|| {
            let provider = Arc::new(Self::new(source.clone(), Arc::new(SystemClock::default())));
            providers.push(Arc::clone(&provider));
            provider
        })
    }

    /// Creates a provider with a cache of its own, for a source that is not in the settings of the node.
    #[must_use]
    pub fn new(source: CredentialSource, clock: Arc<dyn Clock>) -> Self {
        Self { source, clock, client: tokio::sync::OnceCell::new(), lease: Mutex::new(None), failure: tokio::sync::Mutex::new(None) }
    }

    /// Returns valid credentials. While one caller refreshes them, and if that fails, the previous ones are returned until they expire.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// There are no valid credentials, and the source gave no new ones.
    pub fn credentials(&self) -> BoxFuture<'_, Result<Arc<Credentials>, CredentialsError>> {
        Box::pin(async move {
            if self.claim_refresh() {
                return self.refresh().await.or_else(|error| {
                    let previous = self.valid().ok_or_else(|| error.clone())?;
                    tracing::warn!(%error, "cannot refresh the AWS credentials; the previous ones are used until they expire");
                    Ok(previous)
                });
            }
            if let Some(credentials) = self.valid() {
                return Ok(credentials);
            }
            let mut failure = self.failure.lock().await;
            match (self.valid(), &*failure) {
                (Some(credentials), _) => Ok(credentials),
                (None, Some((at, error))) if self.clock.monotonic() < *at + FAILURE_PAUSE => Err(error.clone()),
                (None, _) => {
                    let result = self.refresh().await;
                    // A file is cheap to read again, and the operator may just have corrected it.
                    let is_remote =
                        |error: &&CredentialsError| !matches!(error, CredentialsError::File { .. } | CredentialsError::Profile { .. });
                    *failure = result.as_ref().err().filter(is_remote).map(|error| (self.clock.monotonic(), error.clone()));
                    result
                }
            }
        })
    }

    /// Returns the region of this EC2 instance. Unless the source is the instance role, returns `None` and does no I/O.
    ///
    /// # Errors
    /// The instance metadata service gave no region.
    pub async fn instance_region(&self) -> Result<Option<String>, CredentialsError> {
        let CredentialSource::InstanceRole { endpoint } = &self.source else { return Ok(None) };
        Box::pin(async { instance::Session::open(endpoint, &self.client).await?.region().await.map(Some) }).await
    }

    /// Discards the cached credentials if `error`, the text of a service's error, says that they have expired, as it does when this node's
    /// clock is behind. Returns whether the request is worth repeating with new ones.
    pub fn discard_if_expired(&self, error: &str) -> bool {
        let is_issued = !matches!(self.source, CredentialSource::Keys(..) | CredentialSource::Profile { .. });
        let is_expired = is_issued && (error.contains("ExpiredToken") || error == "RequestExpired");
        if is_expired {
            *self.lease.lock() = None;
        }
        is_expired
    }

    fn valid(&self) -> Option<Arc<Credentials>> {
        self.lease.lock().as_ref().filter(|lease| self.clock.now_ms() < lease.expires_ms).map(|lease| Arc::clone(&lease.credentials))
    }

    /// Returns whether valid credentials are due for a refresh, which the caller then has to attempt.
    fn claim_refresh(&self) -> bool {
        let (now_ms, now) = (self.clock.now_ms(), self.clock.monotonic());
        let is_due = |lease: &&mut Lease| {
            (lease.refresh_ms..lease.expires_ms).contains(&now_ms) && lease.attempted_at.is_none_or(|at| now >= at + REFRESH_PAUSE)
        };
        self.lease.lock().as_mut().filter(is_due).map(|lease| lease.attempted_at = Some(now)).is_some()
    }

    async fn refresh(&self) -> Result<Arc<Credentials>, CredentialsError> {
        let (credentials, expiration_ms) = Box::pin(fetch::fetch(&self.source, &self.client, &*self.clock)).await?;
        let now_ms = self.clock.now_ms();
        let (refresh_ms, expires_ms) = match expiration_ms {
            Some(at) if at <= now_ms => return Err(CredentialsError::Expired { at: model::time::format_time(at) }),
            Some(at) => (at - REFRESH_MARGIN_MS.min((at - now_ms) / 2), at),
            None => (i64::MIN, now_ms + FILE_GRACE_MS),
        };
        let credentials = Arc::new(credentials);
        *self.lease.lock() = Some(Lease { credentials: Arc::clone(&credentials), refresh_ms, expires_ms, attempted_at: None });
        Ok(credentials)
    }
}

impl Credentials {
    /// Returns `None` if a part is empty or cannot be sent in a header.
    fn checked(access_key_id: &str, secret_key: &str, session_token: Option<&str>) -> Option<Self> {
        let secret = |text: &str| SecretText::new(text.to_owned());
        (is_header_text(access_key_id) && !secret_key.is_empty() && session_token.is_none_or(is_header_text)).then(|| Self {
            access_key_id: access_key_id.to_owned(),
            secret_key: secret(secret_key),
            session_token: session_token.map(secret),
        })
    }
}

fn is_header_text(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn unreachable(issuer: &'static str, error: &ClientError) -> CredentialsError {
    CredentialsError::Unreachable { issuer, reason: error.to_string() }
}

/// Returns the URL of an AWS service in a region, without a slash at the end.
#[must_use]
pub fn endpoint(service: &str, region: &str) -> String {
    format!("https://{service}.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" })
}

/// Returns one bounded line for the body of an error response, without `secret`.
///
/// Of an XML error only the code and the message are kept, because its other elements can repeat the headers of the request.
#[must_use]
pub fn error_text(body: &[u8], secret: Option<&str>) -> String {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Reply {
        code: Option<String>,
        message: Option<String>,
        error: Option<Box<Reply>>,
    }
    let text = yaml::decode_lossy(body);
    let reply = quick_xml::de::from_str::<Reply>(&text).ok().map(|mut reply| reply.error.take().map_or(reply, |inner| *inner));
    let mut text = match reply {
        Some(Reply { code: Some(code), message: Some(message), .. }) => format!("{code}: {message}"),
        Some(Reply { code: Some(code), .. }) => code,
        _ => text.into_owned(),
    };
    if let Some(secret) = secret {
        text = text.replace(secret, "(not shown)");
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(REASON_CHARS_MAX).collect()
}
