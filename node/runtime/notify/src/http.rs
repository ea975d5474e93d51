//! Sends HTTP requests through the connector, and follows redirects.

use crate::{SendError, retry_after};
use alerting::receivers::{Protocol, Rejection};
use axum::http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, USER_AGENT};
use axum::http::{self, HeaderMap, HeaderName, HeaderValue};
use base::reach::Reach;
use bytes::Bytes;
use egress::{PoolKey, Pools, Redirects, TokenReply, Tokens};
use http_body_util::{BodyExt, Full};
use http_config::{HttpConfig, OAuth2, Request, Secret};
use model::Clock;
use std::collections::BTreeMap;
use std::sync::Arc;
use url::Url;

/// Some services recognize Alertmanager's payloads by the first product.
const AGENT: &str = concat!("Alertmanager/0.33 Flotilla/", env!("CARGO_PKG_VERSION"));
/// The rest of a longer response is not read. Responses are not decompressed.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
const BAD_URL: SendError = SendError::Invalid { setting: "the URL" };

/// The HTTP client of one integration.
#[derive(Clone, Copy)]
pub(crate) struct Session<'a> {
    pub(crate) pools: &'a Pools,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) workspace: &'a str,
    pub(crate) reach: &'a Reach,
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

impl Session<'_> {
    /// Sends a request with additional headers and returns the last response, whatever its status.
    ///
    /// Only redirects that keep the method and the body are followed. Credentials and configured headers go only to the origin of the
    /// request's URL.
    pub(crate) async fn send(&self, request: &Request, headers: &[(&str, Secret)]) -> Result<Response, SendError> {
        let mut redirects = Redirects::new(parse_url(request.url.expose())?);
        let private = self.private_headers(request, redirects.url(), headers)?;
        let body = Bytes::copy_from_slice(request.body.expose().as_bytes());
        loop {
            let builder = http::Request::builder().method(request.method).uri(redirects.uri()).header(USER_AGENT, AGENT);
            let mut hop = builder.header(CONTENT_TYPE, request.content_type).body(Full::new(body.clone())).map_err(|_| BAD_URL)?;
            if body.is_empty() {
                // The client omits the length of an empty body, and a server may answer such a POST with 411.
                hop.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
            }
            if redirects.is_at_origin() {
                hop.headers_mut().extend(private.clone());
            }
            let response = self.exchange(redirects.url(), hop).await?;
            let next = if self.config.follow_redirects { redirects.location(response.status, &response.headers)? } else { None };
            let Some(next) = next else { return Ok(response) };
            if response.status <= 303 {
                return Err(SendError::Moved { status: response.status, target: describe_target(redirects.url(), &next) });
            }
            redirects.follow(next)?;
        }
    }

    /// Returns the `Authorization` header for an OAuth 2.0 client.
    pub(crate) async fn authorization(&self, tokens: &Tokens, client: &Arc<OAuth2>) -> Result<Secret, SendError> {
        let config = HttpConfig { tls: client.tls.clone(), ..HttpConfig::default() };
        let session = Session { config: &config, ..*self };
        let send = |request: Request| async move {
            let response = session.send(&request, &[]).await?;
            let checked = response.check(Protocol::Plain).map_err(|rejection| response.error(rejection));
            Ok(TokenReply { status: response.status, body: checked.map(|_| response.body) })
        };
        let failed = |cause: SendError| SendError::Credentials { service: "the OAuth 2.0 server", cause: Box::new(cause) };
        tokens.authorization(self.workspace, client, send).await.map_err(failed)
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
        if !headers.contains_key(AUTHORIZATION)
            && let Some(basic) = egress::basic_from_url(url)
        {
            headers.try_insert(AUTHORIZATION, basic).map_err(|_| invalid())?;
        }
        Ok(headers)
    }

    async fn exchange(&self, url: &Url, request: http::Request<Full<Bytes>>) -> Result<Response, SendError> {
        let tls = (url.scheme() == "https").then(|| self.config.tls.clone());
        let zone = self.reach.zone_of(url.host_str().ok_or(BAD_URL)?, url.port_or_known_default().ok_or(BAD_URL)?);
        let key = PoolKey { workspace: self.workspace.to_owned(), zone, tls, offers_http2: self.config.enable_http2 };
        let (head, mut frames) = self.pools.send(key, request).await?.into_parts();
        let mut body = Vec::new();
        // The status has arrived, so a body that breaks off does not undo the delivery.
        while body.len() < RESPONSE_BYTES_MAX
            && let Some(Ok(frame)) = frames.frame().await
        {
            body.extend(frame.data_ref().into_iter().flatten().take(RESPONSE_BYTES_MAX - body.len()));
        }
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body, received_ms: self.clock.now_ms() })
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
    egress::parse_url(text).ok_or(BAD_URL)
}
