//! Connects `object_store` to the project's HTTP client, and decides which failures it retries.

use super::s3::Signer;
use super::{OBJECT_BYTES_MAX, listing};
use axum::http::{Request, Response, StatusCode};
use base::aws;
use base::client::{ClientError, HttpClient, ServiceRoute};
use base::config::StoreConfig;
use bytes::Bytes;
use http_body_util::BodyExt;
use object_store::client::{self, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use object_store::{BackoffConfig, ClientOptions, RetryConfig};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use url::{Origin, Url};

const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// How long the first attempt of a read may make no progress. A query waits for it, and repeating it is cheap.
const FIRST_READ_STALL_MAX: Duration = Duration::from_secs(5);
/// More than fit into any timeout.
const RETRIES_MAX: usize = 1_000_000;
/// Errors of S3 with status 400 that the network causes.
const TRANSIENT_CODES: [&str; 3] = ["RequestTimeout", "BadDigest", "IncompleteBody"];

/// Why a store cannot be opened.
pub(super) type OpenError = Box<dyn std::error::Error + Send + Sync>;

/// The failure of one request.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Credentials(#[from] aws::CredentialsError),
    #[error("cannot sign the request: {0}")]
    Signature(OpenError),
    #[error("the server answered {status}: {reason}")]
    Status { status: StatusCode, reason: String },
    #[error("{url} is not an endpoint of the configured store")]
    ForeignOrigin { url: String },
}

impl Failure {
    /// Every request is idempotent, so it can be repeated even if it has arrived.
    fn is_retriable(&self) -> bool {
        match self {
            Self::Client(error) => matches!(
                error,
                ClientError::NoAnswer(_) | ClientError::ConnectionRefused(_) | ClientError::Timeout(_) | ClientError::Stalled(_)
            ),
            Self::Credentials(error) => error.is_retriable(),
            Self::Status { status: StatusCode::INSUFFICIENT_STORAGE | StatusCode::NOT_IMPLEMENTED, .. } => false,
            Self::Status { .. } => true,
            Self::Signature(_) | Self::ForeignOrigin { .. } => false,
        }
    }
}

/// How a store retries.
#[derive(Clone, Debug)]
pub(super) struct Retries {
    /// No retry starts later than this after the first attempt.
    period: Duration,
    /// The failure of the last request, if it was retriable.
    last_failure: Arc<Mutex<Option<String>>>,
}

impl Retries {
    pub(super) fn new(period: Duration) -> Self {
        Self { period, last_failure: Arc::default() }
    }

    pub(super) fn last_failure(&self) -> Option<String> {
        self.last_failure.lock().clone()
    }

    pub(super) fn config(&self) -> RetryConfig {
        let backoff = BackoffConfig::default();
        let backoff = BackoffConfig { max_backoff: (self.period / 10).clamp(backoff.init_backoff, BACKOFF_MAX), ..backoff };
        RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: self.period }
    }
}

/// Sends the requests of one store.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: HttpClient,
    /// No other server is contacted. Without credentials, `object_store` would turn to an instance metadata service.
    origins: Vec<Origin>,
    stall_timeout: Duration,
    retries: Retries,
    signer: Option<Signer>,
}

impl Transport {
    /// Creates a transport that reaches only the servers of `endpoints`. Reads files.
    pub(super) fn new(config: &StoreConfig, endpoints: &[&str], retries: &Retries, signer: Option<Signer>) -> Result<Self, OpenError> {
        let urls = endpoints.iter().map(|url| Url::parse(url).map_err(|error| format!("{url}: {error}"))).collect::<Result<Vec<_>, _>>()?;
        let route = ServiceRoute { ca_file: config.ca_file.clone(), proxy: config.proxy.clone() };
        let client = if urls.iter().all(|url| url.scheme() == "http") {
            route.plain_client(config.timeout, OBJECT_BYTES_MAX)?
        } else {
            route.client(config.timeout, OBJECT_BYTES_MAX)?
        };
        let origins = urls.iter().map(Url::origin).collect();
        Ok(Self { client, origins, stall_timeout: config.timeout / 4, retries: retries.clone(), signer })
    }

    /// Sends a request, and once more if it stalls: finding that out can take longer than the retry period.
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Failure> {
        let first_timeout = if request.method().is_safe() { self.stall_timeout.min(FIRST_READ_STALL_MAX) } else { self.stall_timeout };
        let is_listing = listing::is_request(&request);
        let response = match self.attempt(request.clone(), first_timeout).await {
            Err(Failure::Client(ClientError::Stalled(_))) => self.attempt(request, self.stall_timeout).await?,
            response => response?,
        };
        Ok(if is_listing && response.status().is_success() { response.map(|page| listing::cleaned(&page).into()) } else { response })
    }

    /// Returns a success, or an error response that `object_store` interprets, such as 404.
    async fn attempt(&self, mut request: Request<Bytes>, stall_timeout: Duration) -> Result<Response<Bytes>, Failure> {
        if !Url::parse(&request.uri().to_string()).is_ok_and(|url| self.origins.contains(&url.origin())) {
            return Err(Failure::ForeignOrigin { url: request.uri().authority().map(ToString::to_string).unwrap_or_default() });
        }
        if let Some(signer) = &self.signer {
            request = signer.sign(request).await?;
        }
        let token = request.headers().get("x-amz-security-token").or_else(|| request.headers().get("authorization")).cloned();
        let response = self.client.send_unless_stalled(request, stall_timeout).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let token = token.as_ref().and_then(|token| token.to_str().ok()).map(|token| token.trim_start_matches("Bearer "));
        let reason = aws::error_text(response.body(), token);
        let is_transient = status == StatusCode::BAD_REQUEST && TRANSIENT_CODES.iter().any(|code| reason.starts_with(code));
        let is_expired = self.signer.as_ref().is_some_and(|signer| signer.provider.discard_if_expired(&reason));
        if is_transient || is_expired || matches!(status.as_u16(), 408 | 429 | 500..) {
            return Err(Failure::Status { status, reason });
        }
        Ok(response.map(|_| reason.into()))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<client::HttpClient> {
        Ok(client::HttpClient::new(self.clone()))
    }
}

#[tonic::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let result = self.send(Request::from_parts(head, body.collect().await?.to_bytes())).await;
        *self.retries.last_failure.lock() = result.as_ref().err().filter(|failure| failure.is_retriable()).map(ToString::to_string);
        // `object_store` retries the kind `Request` for every method.
        let kind = |failure: &Failure| if failure.is_retriable() { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
        result.map(|response| response.map(Into::into)).map_err(|failure| HttpError::new(kind(&failure), failure))
    }
}
