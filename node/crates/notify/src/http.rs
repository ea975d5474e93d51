//! Sends HTTP requests through the connector, and follows redirects.

use crate::connector::Connector;
use crate::{SendError, proxy, retry_after, tls};
use alerting::receivers::{HttpConfig, Protocol, Rejection, Request, Secret, TlsConfig};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION, USER_AGENT};
use axum::http::{self, HeaderMap, HeaderName, HeaderValue, Uri};
use base::client::Credentials;
use base::config::ProxyConfig;
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt, Full};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use model::Clock;
use model::lru::ByteLru;
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use url::{Position, Url};

/// Some services recognize Alertmanager's payloads by the first product.
const AGENT: &str = concat!("Alertmanager/0.33 Flotilla/", env!("CARGO_PKG_VERSION"));
const REDIRECTS_MAX: usize = 10;
/// The rest of a longer response is not read. Responses are not decompressed.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_CONNECTIONS_PER_HOST: usize = 8;
const POOLS_BYTES_MAX: u64 = 16 << 20;
/// What a pool is assumed to cost in addition to its certificates.
const POOL_BYTES: usize = 32 << 10;
const BAD_URL: SendError = SendError::Invalid { setting: "the URL" };

type Pool = Client<HttpsConnector<Dial>, Full<Bytes>>;

/// Workspaces share no connections.
#[derive(Clone, PartialEq, Eq, Hash)]
struct PoolKey {
    workspace: String,
    /// `None` for `http` URLs.
    tls: Option<TlsConfig>,
    offers_http2: bool,
}

/// The connection pools of one connector.
pub(crate) struct Pools {
    dial: Dial,
    clock: Arc<dyn Clock>,
    pools: Mutex<ByteLru<PoolKey, Pool>>,
}

/// The HTTP client of one integration.
#[derive(Clone, Copy)]
pub(crate) struct Session<'a> {
    pub(crate) pools: &'a Pools,
    pub(crate) workspace: &'a str,
    pub(crate) config: &'a HttpConfig,
}

pub(crate) struct Response {
    pub(crate) status: u16,
    headers: HeaderMap,
    pub(crate) body: Vec<u8>,
    received_ms: i64,
}

impl Response {
    pub(crate) fn check(&self, protocol: Protocol) -> Result<BTreeMap<String, String>, Rejection> {
        protocol.check(self.status, self.header(&CONTENT_TYPE).unwrap_or_default(), &self.body)
    }

    /// Adds to a rejection the wait that the response asks for.
    pub(crate) fn error(&self, rejection: Rejection) -> SendError {
        let error = SendError::from(rejection);
        match retry_after::parse(&self.headers, &self.body, self.received_ms) {
            Some(wait) if error.is_retriable() => SendError::RetryAfter { cause: Box::new(error), wait },
            _ => error,
        }
    }

    fn header(&self, name: &HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

impl Pools {
    pub(crate) fn new(connector: Arc<Connector>, proxy: Option<Arc<ProxyConfig>>, clock: Arc<dyn Clock>) -> Self {
        Self { dial: Dial { connector, proxy }, clock, pools: Mutex::new(ByteLru::new(POOLS_BYTES_MAX)) }
    }

    async fn get(&self, key: PoolKey) -> Result<Pool, SendError> {
        if let Some(pool) = self.pools.lock().get(&key) {
            return Ok(pool.clone());
        }
        let config = key.tls.clone();
        let config = base::task::blocking(move || tls::client(config.as_ref())).await.map_err(|_| SendError::Interrupted)??;
        let mut builder = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http();
        if let Some(name) = key.tls.as_ref().map(|tls| tls.server_name.clone()).filter(|name| !name.is_empty()) {
            let name = ServerName::try_from(name).map_err(|_| SendError::Invalid { setting: "tls_config.server_name" })?;
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name));
        }
        let (builder, dial) = (builder.enable_http1(), self.dial.clone());
        let connector = if key.offers_http2 { builder.enable_http2().wrap_connector(dial) } else { builder.wrap_connector(dial) };
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_PER_HOST)
            .build(connector);
        let bytes = POOL_BYTES + key.tls.as_ref().map_or(0, |tls| 2 * (tls.ca.len() + tls.cert.len() + tls.key.expose().len()));
        self.pools.lock().insert(key, pool.clone(), bytes as u64);
        Ok(pool)
    }
}

impl Session<'_> {
    /// Sends a request with additional headers and returns the last response, whatever its status.
    ///
    /// Only redirects that keep the method and the body are followed. Credentials and configured headers go only to the origin of the
    /// request's URL.
    pub(crate) async fn send(&self, request: &Request, headers: &[(&str, Secret)]) -> Result<Response, SendError> {
        let mut url = parse_url(request.url.expose())?;
        let (origin, private) = (url.origin(), self.private_headers(request, &url, headers)?);
        let body = Bytes::copy_from_slice(request.body.expose().as_bytes());
        for _ in 0..=REDIRECTS_MAX {
            let target = format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterQuery]);
            let builder = http::Request::builder().method(request.method).uri(target).header(USER_AGENT, AGENT);
            let mut hop = builder.header(CONTENT_TYPE, request.content_type).body(Full::new(body.clone())).map_err(|_| BAD_URL)?;
            if url.origin() == origin {
                hop.headers_mut().extend(private.clone());
            }
            let response = self.exchange(&url, hop).await?;
            let is_redirect = self.config.follow_redirects && matches!(response.status, 301..=303 | 307 | 308);
            let Some(next) = response.header(&LOCATION).filter(|_| is_redirect).and_then(|location| url.join(location).ok()) else {
                return Ok(response);
            };
            let next = parse_url(next.as_str()).map_err(|_| SendError::Invalid { setting: "the target of a redirect" })?;
            if response.status <= 303 {
                return Err(SendError::Moved { status: response.status, target: describe_target(&url, &next) });
            }
            url = next;
        }
        Err(SendError::Redirects(REDIRECTS_MAX))
    }

    fn private_headers(&self, request: &Request, url: &Url, additional: &[(&str, Secret)]) -> Result<HeaderMap, SendError> {
        let invalid = || SendError::Invalid { setting: "a header or a credential" };
        let configured = self.config.headers.iter().map(|(name, value)| (name.as_str(), value));
        let authorization = request.authorization.iter().map(|value| ("authorization", value));
        let mut headers = HeaderMap::new();
        for (name, value) in configured.chain(authorization).chain(additional.iter().map(|(name, value)| (*name, value))) {
            let mut value = HeaderValue::from_bytes(value.expose().as_bytes()).map_err(|_| invalid())?;
            value.set_sensitive(true);
            headers.try_append(HeaderName::try_from(name).map_err(|_| invalid())?, value).map_err(|_| invalid())?;
        }
        if !headers.contains_key(AUTHORIZATION) && (!url.username().is_empty() || url.password().is_some()) {
            let user = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let basic = Credentials::Basic(percent_decode_str(&user).decode_utf8_lossy().into_owned());
            headers.try_insert(AUTHORIZATION, basic.header().ok_or_else(invalid)?).map_err(|_| invalid())?;
        }
        Ok(headers)
    }

    async fn exchange(&self, url: &Url, request: http::Request<Full<Bytes>>) -> Result<Response, SendError> {
        let tls = (url.scheme() == "https").then(|| self.config.tls.clone());
        let pool = self.pools.get(PoolKey { workspace: self.workspace.to_owned(), tls, offers_http2: self.config.enable_http2 }).await?;
        let failed = |error: hyper_util::client::legacy::Error| {
            if error.is_connect() && url.scheme() == "https" { SendError::from_handshake(&error) } else { SendError::from_chain(&error) }
        };
        let (head, mut frames) = pool.request(request).await.map_err(failed)?.into_parts();
        let mut body = Vec::new();
        // The status has arrived, so a body that breaks off does not undo the delivery.
        while body.len() < RESPONSE_BYTES_MAX
            && let Some(Ok(frame)) = frames.frame().await
        {
            body.extend(frame.data_ref().into_iter().flatten().take(RESPONSE_BYTES_MAX - body.len()));
        }
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body, received_ms: self.pools.clock.now_ms() })
    }
}

/// Says where a redirect leads without quoting a URL, which may contain a token.
fn describe_target(from: &Url, to: &Url) -> &'static str {
    match from.host() == to.host() {
        true if (from.scheme(), to.scheme()) == ("http", "https") => "the URL with https",
        true if to.path().strip_suffix('/') == Some(from.path()) => "the URL with a trailing slash",
        _ => "the URL that it redirects to, or the credentials if that is a login page",
    }
}

pub(crate) fn parse_url(text: &str) -> Result<Url, SendError> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host()).ok_or(BAD_URL)
}

/// Adapts the connector to hyper.
#[derive(Clone)]
struct Dial {
    connector: Arc<Connector>,
    proxy: Option<Arc<ProxyConfig>>,
}

impl tower::Service<Uri> for Dial {
    type Response = TokioIo<TcpStream>;
    type Error = SendError;
    type Future = BoxFuture<'static, Result<Self::Response, SendError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), SendError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dial = self.clone();
        Box::pin(async move {
            let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
            proxy::connect(&dial.connector, dial.proxy.as_deref(), uri.host().ok_or(BAD_URL)?, port).await.map(TokioIo::new)
        })
    }
}
