//! Sends HTTP requests through the connector, and follows redirects.

use crate::{SendError, retry_after};
use alerting::receivers::{HttpConfig, Protocol, Rejection, Request, Secret};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION, USER_AGENT};
use axum::http::{self, HeaderMap, HeaderName, HeaderValue};
use base::client::Credentials;
use bytes::Bytes;
use egress::{PoolKey, Pools};
use http_body_util::{BodyExt, Full};
use model::Clock;
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use url::{Position, Url};

/// Some services recognize Alertmanager's payloads by the first product.
const AGENT: &str = concat!("Alertmanager/0.33 Flotilla/", env!("CARGO_PKG_VERSION"));
const REDIRECTS_MAX: usize = 10;
/// The rest of a longer response is not read. Responses are not decompressed.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
const BAD_URL: SendError = SendError::Invalid { setting: "the URL" };

/// The HTTP client of one integration.
#[derive(Clone, Copy)]
pub(crate) struct Session<'a> {
    pub(crate) pools: &'a Pools,
    pub(crate) clock: &'a dyn Clock,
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
        let key = PoolKey { workspace: self.workspace.to_owned(), tls, offers_http2: self.config.enable_http2 };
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
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host()).ok_or(BAD_URL)
}
