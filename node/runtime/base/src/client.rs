//! Asks HTTP and HTTPS servers, as `flotilla ctl` does.

mod service;

pub use service::ServiceRoute;

use crate::causes::{error_chain, with_causes};
use crate::tls::TlsError;
use crate::tls::explain;
use crate::tls::pem::{certificates, certified_key};
use crate::tls::{client_key, provider, trust};
use axum::http::{HeaderValue, Method, Request, Response, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper_rustls::ConfigBuilderExt;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The `User-Agent` of requests that need no other. Firewalls refuse a request without one, as the common rules of AWS WAF do.
pub const AGENT: &str = concat!("Flotilla/", env!("CARGO_PKG_VERSION"));
/// An upload reports progress after this many bytes.
const PROGRESS_BYTES: usize = 64 << 10;

/// Whom to trust, and who to be.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trust {
    /// Authorities of servers, PEM; those of the system if none are named.
    pub ca_file: Option<PathBuf>,
    /// Own certificate and its key, PEM.
    pub certificate: Option<(PathBuf, PathBuf)>,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// A file cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The own certificate.
    #[error("certificates: {0}")]
    Certificates(String),
    /// The address or a header.
    #[error("invalid request: {0}")]
    Request(#[from] axum::http::Error),
    /// The connection, or what the certificate of the server says.
    #[error("no response: {0}")]
    NoAnswer(String),
    /// Nothing listens at the address.
    #[error("no response: {0}")]
    ConnectionRefused(String),
    /// Not within the time.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The transfer made no progress.
    #[error("no data was sent or received for {0:?}")]
    Stalled(Duration),
    /// More than was asked for.
    #[error("the response is larger than {0} bytes")]
    TooLong(usize),
}

impl Trust {
    /// What the client's side of a handshake takes. Blocks.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn config(&self) -> Result<ClientConfig, ClientError> {
        let bad = |e: rustls::Error| ClientError::Certificates(e.to_string());
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().map_err(bad)?;
        let builder = match &self.ca_file {
            Some(path) => {
                let verifier = trust::verifier(certificates(path)?).map_err(|source| TlsError::Refused { path: path.clone(), source })?;
                builder.dangerous().with_custom_certificate_verifier(verifier)
            }
            // A system without authorities still speaks HTTP.
            None => builder.clone().with_native_roots().unwrap_or_else(|_| builder.with_root_certificates(RootCertStore::empty())),
        };
        match &self.certificate {
            Some((cert, key)) => {
                let (chain, key) = certified_key(cert, key)?;
                let key = client_key(key).ok_or_else(|| ClientError::Certificates("the key cannot be used".to_owned()))?;
                // `with_client_auth_cert` refuses a certificate of version 1, which servers in Go accept.
                Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key)))))
            }
            None => Ok(builder.with_no_client_auth()),
        }
    }
}

/// Returns the TLS settings for plain HTTP. They trust no certificate, which saves reading those of the system.
///
/// # Errors
/// The TLS provider cannot be set up.
pub fn without_trust() -> Result<ClientConfig, ClientError> {
    let tls = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let tls = tls.map_err(|error| ClientError::Certificates(error.to_string()))?;
    Ok(tls.with_root_certificates(RootCertStore::empty()).with_no_client_auth())
}

/// Returns a warning if the system has no CA certificates, as in a minimal container image. Reads files.
#[must_use]
pub fn system_trust_warning() -> Option<String> {
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().ok()?;
    builder.with_native_roots().is_err().then(|| {
        "the system has no CA certificates, so HTTPS requests to KMS, Vault and OIDC issuers fail unless a CA file is configured; \
         install the package ca-certificates or set SSL_CERT_FILE"
            .to_owned()
    })
}

/// How a caller shows who it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Credentials {
    /// Not at all.
    #[default]
    None,
    /// Name and password, with a colon between.
    Basic(String),
    /// A token.
    Bearer(String),
}

impl Credentials {
    /// The header `Authorization`.
    #[must_use]
    pub fn header(&self) -> Option<HeaderValue> {
        let text = match self {
            Self::None => return None,
            Self::Basic(user) => format!("Basic {}", BASE64_STANDARD.encode(user)),
            Self::Bearer(token) => format!("Bearer {token}"),
        };
        let mut value = HeaderValue::try_from(text).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

/// Starts every client for servers that the operator names. Those for targets and for tenants are in the crate `egress`.
///
/// Requests carry credentials and keys, so they go neither through the environment's proxy nor to the target of a redirect.
pub fn builder(tls: ClientConfig) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .user_agent(AGENT)
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .no_gzip()
        .redirect(reqwest::redirect::Policy::none())
}

/// Keeps connections to servers and uses them again; cheap to clone.
#[derive(Clone, Debug)]
pub struct HttpClient {
    inner: reqwest::Client,
    timeout: Duration,
    answer_bytes_max: usize,
    proxy: Option<Arc<crate::config::ProxyConfig>>,
}

impl HttpClient {
    /// A client that gives each whole answer `timeout` and `answer_bytes_max`. Reads files.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn new(trust: &Trust, timeout: Duration, answer_bytes_max: usize) -> Result<Self, ClientError> {
        Self::build(builder(trust.config()?), timeout, answer_bytes_max)
    }

    /// The same for plain HTTP. It trusts no certificate and reads no file.
    ///
    /// # Errors
    /// The TLS provider cannot be set up.
    pub fn plain(timeout: Duration, answer_bytes_max: usize) -> Result<Self, ClientError> {
        ServiceRoute::direct(None).plain_client(timeout, answer_bytes_max)
    }

    fn build(builder: reqwest::ClientBuilder, timeout: Duration, answer_bytes_max: usize) -> Result<Self, ClientError> {
        Ok(Self { inner: builder.build().map_err(|e| ClientError::Certificates(with_causes(&e)))?, timeout, answer_bytes_max, proxy: None })
    }

    /// Sends a request and reads the whole answer, whatever its status.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Bytes>, ClientError>> {
        Box::pin(async move { self.exchange(request.map(Into::into), || {}).await })
    }

    /// As [`send`](Self::send), but also fails when no data moves for `stall_timeout`. A slow transfer continues.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn send_unless_stalled(
        &self,
        mut request: Request<Bytes>,
        stall_timeout: Duration,
    ) -> BoxFuture<'_, Result<Response<Bytes>, ClientError>> {
        Box::pin(async move {
            let (progress, length) = (Arc::new(Notify::new()), request.body().len());
            let request = if length <= PROGRESS_BYTES {
                request.map(Into::into)
            } else {
                request.headers_mut().insert(header::CONTENT_LENGTH, length.into());
                let progress = Arc::clone(&progress);
                request.map(|body| {
                    reqwest::Body::wrap_stream(futures::stream::iter((0..length).step_by(PROGRESS_BYTES).map(move |start| {
                        progress.notify_one();
                        Ok::<_, std::convert::Infallible>(body.slice(start..length.min(start + PROGRESS_BYTES)))
                    })))
                })
            };
            let stalled = async { while tokio::time::timeout(stall_timeout, progress.notified()).await.is_ok() {} };
            tokio::select! {
                biased;
                result = self.exchange(request, || progress.notify_one()) => result,
                () = stalled => Err(ClientError::Stalled(stall_timeout)),
            }
        })
    }

    async fn exchange(&self, request: Request<reqwest::Body>, on_progress: impl Fn() + Sync) -> Result<Response<Bytes>, ClientError> {
        let proxy = self.proxy.as_deref().filter(|proxy| service::is_proxied(proxy, request.uri().host()));
        let answered = async {
            let answer = self.inner.execute(request.try_into().map_err(failed)?).await.map_err(failed)?;
            on_progress();
            let (head, body) = Response::from(answer).into_parts();
            let (mut body, mut bytes) = (Limited::new(body, self.answer_bytes_max), Vec::new());
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|e| {
                    if e.is::<LengthLimitError>() {
                        ClientError::TooLong(self.answer_bytes_max)
                    } else {
                        ClientError::NoAnswer(format!("the response with status {} breaks off: {}", head.status, with_causes(&*e)))
                    }
                })?;
                bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| &data[..]));
                on_progress();
            }
            Ok(Response::from_parts(head, bytes.into()))
        };
        let answer = tokio::time::timeout(self.timeout, answered).await.map_err(|_| ClientError::Timeout(self.timeout))?;
        match proxy {
            Some(proxy) => service::check_proxied(proxy, answer),
            None => answer,
        }
    }

    /// Asks for `url` with parameters and without a body.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn ask(
        &self,
        method: Method,
        url: &str,
        query: &[(&str, String)],
        credentials: &Credentials,
    ) -> Result<Response<Bytes>, ClientError> {
        let query: Vec<String> = query.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect();
        let url = if query.is_empty() { url.to_owned() } else { format!("{url}?{}", query.join("&")) };
        let mut request = Request::builder().method(method).uri(url);
        if let Some(value) = credentials.header() {
            request = request.header(header::AUTHORIZATION, value);
        }
        self.send(request.body(Bytes::new())?).await
    }
}

/// A value as it stands in a query.
#[must_use]
pub fn escape(value: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(value, ESCAPED).to_string()
}

/// An error with what led to it: hyper's own texts tell only where it happened.
fn failed(error: reqwest::Error) -> ClientError {
    let error = error.without_url();
    if let Some(tls) = error_chain(&error).find_map(|cause| cause.downcast_ref::<rustls::Error>()) {
        return ClientError::NoAnswer(format!("TLS handshake failed: {}", explain::for_client(tls, "the CA file, such as that of --ca")));
    }
    let is_refused = error_chain(&error)
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::ConnectionRefused);
    if is_refused { ClientError::ConnectionRefused(with_causes(&error)) } else { ClientError::NoAnswer(with_causes(&error)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_escaped_and_credentials_are_not_shown() {
        assert_eq!(escape("a b&c=ü/~"), "a%20b%26c%3D%C3%BC%2F~");
        let header = Credentials::Basic("Aladdin:open sesame".to_owned()).header().unwrap();
        assert_eq!(header.to_str().unwrap(), "Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==");
        assert!(header.is_sensitive() && Credentials::None.header().is_none());
        assert_eq!(Credentials::Bearer("t".to_owned()).header().unwrap(), "Bearer t");
    }
}
