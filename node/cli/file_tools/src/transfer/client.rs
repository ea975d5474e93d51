//! Requests to a Prometheus-compatible API, with retries.

use model::backoff::Backoff;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::causes::with_causes;
use base::client::{Credentials, Trust};
use bytes::Bytes;
use exchange::frame::{self, FrameReader};
use model::Matcher;
use prost::Message;
use proto::remote_read::ReadResponse;
use reqwest::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use reqwest::{Client, RequestBuilder, Response, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::sigv4::AwsSigner;
use super::{FrameSeries, Progress, TimeRange, TransferError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a server may send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));

/// How long a request is retried before the user is told, and between two such messages.
const RETRY_NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// Bytes of a response that is not streamed, also after decompression.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// Characters of a server's error message that are shown.
const MESSAGE_CHARS_MAX: usize = 500;

/// How long a read is retried after the status 500, with which Cortex also reports that one of its components is restarting.
const INTERNAL_ERROR_RETRY_FOR: Duration = Duration::from_secs(30);

/// How Prometheus, Cortex, Mimir, AMP and Flotilla say that a read is too large or too slow.
const LIMIT_WORDS: [&str; 5] = ["limit", "too many samples", "timed out", "deadline exceeded", "larger than max"];
/// How they say that they are busy, whatever the status is.
const BUSY_WORDS: [&str; 7] = [
    "rate exceeded",
    "throttlingexception",
    "resource limit reached",
    "max concurrent",
    "too many inflight",
    "query queue",
    "other queries",
];

/// A successful response of the API.
#[derive(Debug, Deserialize)]
pub(crate) struct Reply<T> {
    pub(crate) data: T,
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{}", with_causes(.0))]
    Connection(reqwest::Error),
    #[error("the response broke off: {}", with_causes(.0))]
    Broken(reqwest::Error),
    #[error("{status}: {message}")]
    Status { status: StatusCode, message: String, retry_after: Option<Duration> },
    #[error("the response has more than {RESPONSE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("unexpected response: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the server does not support streamed remote read: it answered with the content type {content_type:?}")]
    NotStreamed { content_type: String },
    #[error("invalid remote read message: {0}")]
    Compression(#[from] snap::Error),
    #[error("unexpected response: {0}")]
    Protobuf(#[from] prost::DecodeError),
    #[error(transparent)]
    AwsKeys(#[from] Box<base::aws::CredentialsError>),
    #[error("the AWS keys contain a character that an HTTP header cannot hold")]
    AwsKeyText,
}

impl RequestError {
    fn says(&self, words: &[&str]) -> bool {
        matches!(self, Self::Status { message, .. } if words.iter().any(|word| message.to_lowercase().contains(word)))
    }

    /// Whether a smaller read may succeed. Cortex gives every error of remote read the status 400.
    pub(super) fn is_limit(&self) -> bool {
        let Self::Status { status, .. } = self else { return matches!(self, Self::TooLarge) };
        let is_named = matches!(status.as_u16(), 400 | 500 | 503) && self.says(&LIMIT_WORDS);
        (is_named || matches!(status.as_u16(), 413 | 422 | 504)) && !self.says(&BUSY_WORDS)
    }

    /// Whether only a shorter read may succeed.
    pub(crate) fn is_range_limit(&self) -> bool {
        self.says(&["time range exceeds"])
    }

    /// Whether the server does not have the endpoint.
    pub(crate) fn is_no_route(&self) -> bool {
        matches!(self, Self::Status { status, .. } if matches!(status.as_u16(), 404 | 405 | 501)) || self.is_victoria_metrics()
    }

    /// Whether the client lacks a permission.
    pub(crate) fn is_forbidden(&self) -> bool {
        matches!(self, Self::Status { status: StatusCode::FORBIDDEN, .. })
    }

    /// Whether this is the answer of Cortex or Mimir to a request without a tenant.
    pub(crate) fn lacks_tenant(&self) -> bool {
        self.says(&["no org id"])
    }

    /// Whether this is the answer of VictoriaMetrics to a path that it does not serve.
    pub(crate) fn is_victoria_metrics(&self) -> bool {
        self.says(&["unsupported path requested"])
    }
}

/// The API of one server. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    http: Client,
    base: Url,
    retry_for: Duration,
    /// Connection errors are retried only after a first response, so that a wrong URL fails at once.
    has_responded: Arc<AtomicBool>,
    /// Whether a response has reported that the workspace lacks samples.
    has_gaps: Arc<AtomicBool>,
    /// Whether a response has reported that it omits start timestamps which the workspace needs.
    omits_starts: Arc<AtomicBool>,
    /// Whether remote reads ask for the stored labels only.
    omits_external_labels: bool,
    /// Whether the caller divides a read that exceeds a limit, which is therefore not retried.
    divides_reads: bool,
    signer: Option<Arc<AwsSigner>>,
    progress: Progress,
}

impl Server {
    /// Creates a client for the paths below `base`, which ends with a slash.
    pub(crate) fn new(
        base: Url,
        trust: &Trust,
        credentials: &Credentials,
        mut headers: HeaderMap,
        retry_for: Duration,
        progress: &Progress,
    ) -> Result<Self, TransferError> {
        if *credentials != Credentials::None {
            headers.insert(AUTHORIZATION, credentials.header().ok_or(TransferError::Credentials)?);
        }
        let tls = if base.scheme() == "http" && *trust == Trust::default() { base::client::without_trust() } else { trust.config() };
        let http = base::client::builder(tls?)
            .user_agent(concat!("flotilla/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT)
            .build()
            .map_err(|error| TransferError::Request { url: public(&base), source: RequestError::Connection(error) })?;
        Ok(Self {
            http,
            base,
            retry_for,
            has_responded: Arc::default(),
            omits_external_labels: false,
            divides_reads: false,
            signer: None,
            has_gaps: Arc::default(),
            omits_starts: Arc::default(),
            progress: progress.clone(),
        })
    }

    pub(super) fn signed_by(self, signer: Option<AwsSigner>) -> Self {
        Self { signer: signer.map(Arc::new), ..self }
    }

    /// Returns a client of the same server that does not retry what [`RequestError::is_limit`].
    pub(super) fn for_divisible_reads(&self) -> Self {
        Self { divides_reads: true, ..self.clone() }
    }

    /// Returns a client of the same server that does not retry.
    pub(crate) fn without_retries(&self) -> Self {
        Self { retry_for: Duration::ZERO, ..self.clone() }
    }

    /// Returns whether a response has reported that the workspace lacks samples. The first report was printed as a warning.
    pub(crate) fn has_gaps(&self) -> bool {
        self.has_gaps.load(Ordering::Relaxed)
    }

    /// Returns the URL of `path` without credentials.
    pub(crate) fn name(&self, path: &str) -> String {
        public(&self.url(path))
    }

    /// Returns the path of the API, which names the workspace.
    pub(crate) fn path(&self) -> &str {
        self.base.path()
    }

    fn url(&self, path: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}{path}", self.base.path()));
        url
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str, query: &[(&str, String)]) -> Result<T, TransferError> {
        self.retry(path, || self.json(self.http.get(self.url(path)).query(query))).await
    }

    /// Posts a form, for a request that only reads.
    pub(crate) async fn post_form<T: DeserializeOwned>(&self, path: &str, form: &[(&str, String)]) -> Result<T, TransferError> {
        self.retry(path, || self.json(self.http.post(self.url(path)).form(form))).await
    }

    /// Posts frames. The server must tolerate that they arrive more than once.
    pub(crate) async fn post_frames<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<T, TransferError> {
        let request = || self.http.post(self.url(path)).query(query).header(CONTENT_TYPE, frame::CONTENT_TYPE).body(body.clone());
        self.retry(path, || self.json(request())).await
    }

    /// Posts JSON. The server must tolerate that it arrives more than once.
    pub(crate) async fn post_json<T: DeserializeOwned>(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: &serde_json::Value,
    ) -> Result<T, TransferError> {
        let request = || self.http.post(self.url(path)).query(query).header(CONTENT_TYPE, "application/json").body(body.to_string());
        self.retry(path, || self.json(request())).await
    }

    /// Lets remote reads ask for the stored labels only, if `is_omitted`.
    pub(crate) fn omitting_external_labels(self, is_omitted: bool) -> Self {
        Self { omits_external_labels: is_omitted, ..self }
    }

    /// Starts a streamed remote read. This and the iterator block, so they must not be used on the runtime.
    pub(crate) fn read(&self, runtime: &Handle, range: &TimeRange, matchers: &[Matcher]) -> Result<FrameSeries<'static>, TransferError> {
        let attempt = || async {
            let response = self.start_read(range, matchers).await?;
            let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
            if !content_type.starts_with("application/x-streamed-protobuf") {
                return Err(RequestError::NotStreamed { content_type: content_type.to_owned() });
            }
            Ok(response)
        };
        let mut response = runtime.block_on(self.retry("read", attempt))?;
        let (runtime, url) = (runtime.clone(), self.name("read"));
        Ok(FrameSeries::new(url.clone(), move |frames: &mut FrameReader| match runtime.block_on(response.chunk()) {
            Ok(piece) => Ok(piece.map(|piece| frames.push(&piece)).is_some()),
            Err(error) => Err(TransferError::Request { url: url.clone(), source: RequestError::Broken(error.without_url()) }),
        }))
    }

    /// Does a remote read of a server that answers with one message.
    pub(super) async fn read_unstreamed(&self, range: &TimeRange, matchers: &[Matcher]) -> Result<ReadResponse, TransferError> {
        let attempt = || async {
            let compressed = body(self.start_read(range, matchers).await?).await?;
            if snap::raw::decompress_len(&compressed)? > RESPONSE_BYTES_MAX {
                return Err(RequestError::TooLarge);
            }
            Ok(ReadResponse::decode(&snap::raw::Decoder::new().decompress_vec(&compressed)?[..])?)
        };
        self.retry("read", attempt).await
    }

    async fn start_read(&self, range: &TimeRange, matchers: &[Matcher]) -> Result<Response, RequestError> {
        let message = snap::raw::Encoder::new().compress_vec(&frame::read_request(*range.start(), *range.end(), matchers))?;
        let request = self.http.post(self.url("read")).body(message);
        let request = request.header(CONTENT_TYPE, "application/x-protobuf").header(CONTENT_ENCODING, "snappy");
        let request = if self.omits_external_labels { request.header("X-External-Labels", "omit") } else { request };
        self.send(request.header("X-Prometheus-Remote-Read-Version", "0.1.0")).await
    }

    async fn json<T: DeserializeOwned>(&self, request: RequestBuilder) -> Result<T, RequestError> {
        Ok(serde_json::from_slice(&body(self.send(request).await?).await?)?)
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response, RequestError> {
        let unsent = |error: reqwest::Error| RequestError::Connection(error.without_url());
        let mut request = request.build().map_err(unsent)?;
        if let Some(signer) = &self.signer {
            signer.sign(&mut request).await?;
        }
        let response = self.http.execute(request).await.map_err(unsent)?;
        self.has_responded.store(true, Ordering::Relaxed);
        let status = response.status();
        if status.is_success() {
            if let Some(gap) = response.headers().get("x-missing-data").and_then(|value| value.to_str().ok())
                && !self.has_gaps.swap(true, Ordering::Relaxed)
            {
                self.progress.warn(format_args!("{gap}"));
            }
            if response.headers().contains_key("x-start-timestamps") && !self.omits_starts.swap(true, Ordering::Relaxed) {
                self.progress.warn(
                    "the workspace has `delta: counter`, and start timestamps are not copied; \
                     rate and increase will be wrong for the copies of OTLP deltas, but sum_over_time will be right",
                );
            }
            return Ok(response);
        }
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok()).map(Duration::from_secs);
        let body = body(response).await.unwrap_or_default();
        let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        let text = String::from_utf8_lossy(&body);
        let message = json["error"].as_str().or(json["message"].as_str()).unwrap_or(text.trim());
        let message = message.chars().take(MESSAGE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
        Err(RequestError::Status { status, message, retry_after })
    }

    async fn retry<T, F: Future<Output = Result<T, RequestError>>>(&self, path: &str, attempt: impl Fn() -> F) -> Result<T, TransferError> {
        let (mut first_failure, mut next_notice, mut delay) = (None, RETRY_NOTICE_INTERVAL, BACKOFF.first());
        loop {
            let source = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
            let pause = match &source {
                _ if self.divides_reads && source.is_limit() => None,
                RequestError::Connection(_) | RequestError::Broken(_) if self.has_responded.load(Ordering::Relaxed) => Some(delay),
                RequestError::Status { status, retry_after, .. } if matches!(status.as_u16(), 408 | 429 | 502..=504) => {
                    Some(retry_after.unwrap_or(delay).clamp(BACKOFF.first(), RETRY_NOTICE_INTERVAL))
                }
                RequestError::Status { status, .. } if self.divides_reads => {
                    let may_pass = *status == StatusCode::INTERNAL_SERVER_ERROR && waited < INTERNAL_ERROR_RETRY_FOR;
                    (may_pass || source.says(&BUSY_WORDS)).then_some(delay)
                }
                _ => None,
            };
            let Some(pause) = pause.filter(|_| waited < self.retry_for) else {
                return Err(TransferError::Request { url: self.name(path), source });
            };
            if waited >= next_notice {
                self.progress.warn(format_args!("{}: still retrying after {} s: {source}", self.name(path), waited.as_secs()));
                next_notice = waited + RETRY_NOTICE_INTERVAL;
            }
            tokio::time::sleep(pause).await;
            delay = BACKOFF.after(delay);
        }
    }
}

async fn body(mut response: Response) -> Result<Vec<u8>, RequestError> {
    let mut body = Vec::new();
    while let Some(piece) = response.chunk().await.map_err(|error| RequestError::Broken(error.without_url()))? {
        if body.len() + piece.len() > RESPONSE_BYTES_MAX {
            return Err(RequestError::TooLarge);
        }
        body.extend_from_slice(&piece);
    }
    Ok(body)
}

fn public(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}
