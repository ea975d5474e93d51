//! Sends a request with the credentials and through the proxy of its job, and follows redirects.

use super::scope::{Route, Scope};
use super::source::{self, ApiServer};
use super::{FetchError, Get, SentSecrets, Shared};
use axum::body::Body;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use base::config::SecretText;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use egress::{ConnectError, Denial, JobProxy, Redirects, TokenReply};
use http_body_util::Full;
use http_config::Secret;
use scrape_config::http::{Authentication, HttpClient, OAuth2, Proxy};
use scrape_config::source::TOKEN_PATH;
use std::sync::Arc;
use url::Url;

/// Some exporters recognize a scraper by the first product.
const AGENT: &str = concat!("Prometheus/3 Flotilla/", env!("CARGO_PKG_VERSION"));
const TOKEN_RESPONSE_BYTES_MAX: u64 = 256 << 10;
const BAD_URL: ConnectError = ConnectError::Invalid { setting: "the URL" };
const BAD_HEADER: ConnectError = ConnectError::Invalid { setting: "a header or a credential" };

/// Returns the response if its status is 200.
pub(super) async fn get(shared: &Shared, scope: &Scope, get: &Get<'_>) -> Result<Response<Body>, FetchError> {
    let response = send(shared, scope, get, None).await?;
    if response.status() == StatusCode::OK { Ok(response) } else { Err(FetchError::Status { status: response.status().as_u16() }) }
}

/// Sends `get`, as a `POST` if there is a `body`. Returns the response, whatever its status.
pub(super) async fn send(shared: &Shared, scope: &Scope, get: &Get<'_>, body: Option<Bytes>) -> Result<Response<Body>, FetchError> {
    let (session, url) = start_session(shared, scope, get.url, get.http).await?;
    let (private, oauth2) = session.private_headers(&url).await?;
    let secrets = body.is_some().then(|| SentSecrets::of(&url, private.values().chain(get.headers.values())));
    let mut response = session.send(url, &get.headers, &private, body).await?;
    if let Some(secrets) = secrets {
        response.extensions_mut().insert(secrets);
    }
    if let (StatusCode::UNAUTHORIZED, Some(client)) = (response.status(), oauth2) {
        scope.tokens.forget("", &client);
    }
    Ok(response)
}

/// Opens a connection as a request to `address` would, and sends nothing.
pub(super) async fn probe(shared: &Shared, scope: &Scope, address: &str, http: &HttpClient) -> Result<(), FetchError> {
    let (session, url) = start_session(shared, scope, address, http).await?;
    let mut route = session.route(&url)?;
    if session.sends_token {
        session.protect_token(&mut route, &url).await?;
    }
    let uri: Uri = Redirects::new(url).uri().try_into().map_err(|_| BAD_URL)?;
    Ok(scope.client(shared, route).await?.probe(&uri).await?)
}

/// Returns the session for a request to `address`, and the URL that the request goes to.
async fn start_session<'a>(
    shared: &'a Shared,
    scope: &'a Scope,
    address: &str,
    http: &'a HttpClient,
) -> Result<(Session<'a>, Url), FetchError> {
    // As in Go, an address without a host, such as `:9100`, is on this machine.
    let local = || address.split_once("://:").and_then(|(scheme, rest)| egress::parse_url(&format!("{scheme}://localhost:{rest}")));
    let mut url = egress::parse_url(address).or_else(local).ok_or(BAD_URL)?;
    let token_source = scope.source.as_ref().filter(|_| source::sends_token(http));
    let omits_token = token_source.is_some_and(|own| source::omits_token(own, &url));
    let sends_token = token_source.is_some() && !omits_token;
    let api = match &scope.source {
        Some(own) if sends_token || source::is_api_alias(&url) => ApiServer::of(shared, own).await?,
        _ => None,
    };
    if let Some(api) = api.as_ref().filter(|_| source::is_api_alias(&url)) {
        url = api.resolve(&url);
    }
    Ok((Session { shared, scope, http, sends_token, omits_token, api }, url))
}

struct Session<'a> {
    shared: &'a Shared,
    scope: &'a Scope,
    http: &'a HttpClient,
    /// Whether the credentials are the token of the source.
    sends_token: bool,
    /// Whether the job names that token, and the request is sent without it.
    omits_token: bool,
    api: Option<ApiServer>,
}

impl Session<'_> {
    /// Sends a `GET`, or a `POST` of `body`, and returns the last response, whatever its status.
    ///
    /// `private` headers and the body stay with the first host. The token of a source also stays with the first port.
    async fn send(&self, url: Url, public: &HeaderMap, private: &HeaderMap, body: Option<Bytes>) -> Result<Response<Body>, FetchError> {
        let mut redirects = Redirects::new(url);
        loop {
            let is_trusted = redirects.has_kept_host() && (!self.sends_token || redirects.is_at_origin());
            let mut route = self.route(redirects.url())?;
            let mut request = Request::new(Full::new(body.clone().unwrap_or_default()));
            *request.method_mut() = if body.is_some() { Method::POST } else { Method::GET };
            *request.uri_mut() = redirects.uri().try_into().map_err(|_| BAD_URL)?;
            *request.headers_mut() = public.clone();
            request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
            if is_trusted {
                if self.sends_token {
                    self.protect_token(&mut route, redirects.url()).await?;
                }
                for (name, value) in private {
                    request.headers_mut().try_append(name, value.clone()).map_err(|_| BAD_HEADER)?;
                }
            }
            let response = self.send_once(route, request).await?;
            let status = response.status().as_u16();
            let next = if self.http.follow_redirects { redirects.location(status, response.headers())? } else { None };
            let Some(next) = next else { return Ok(response) };
            redirects.follow(next)?;
            if body.is_some() && (status <= 303 || !redirects.has_kept_host()) {
                return Ok(response);
            }
        }
    }

    /// Nodes come and go, so each request is checked against them, and not each connection.
    async fn protect_token(&self, route: &mut Route, url: &Url) -> Result<(), FetchError> {
        source::protect_token(route, url, self.api.as_ref())?;
        if let Some(own) = self.scope.source.as_ref().filter(|_| route.is_for_token_recipients) {
            route.is_for_token_recipients = !source::is_recipient_node(self.shared, own, url).await;
        }
        Ok(())
    }

    async fn send_once(&self, route: Route, request: Request<Full<Bytes>>) -> Result<Response<Body>, FetchError> {
        let to_api = self.scope.source.as_ref().and_then(|own| source::route_to_api_endpoint(own, &route));
        let to_api = to_api.map(|route| Box::new((route, request.clone())));
        let result = self.scope.client(self.shared, route).await?.send(request).await;
        // This denial comes before any connection.
        let is_denied = matches!(result, Err(ConnectError::Denied(Denial::TokenRecipient)));
        let Some((route, request)) = to_api.filter(|_| is_denied).map(|boxed| *boxed) else { return Ok(result?) };
        self.scope.client(self.shared, route).await?.send(request).await.map_err(|cause| match cause {
            ConnectError::Tls { .. } => FetchError::NotApiServer { cause },
            cause => cause.into(),
        })
    }

    fn route(&self, url: &Url) -> Result<Route, FetchError> {
        let proxy = match &self.http.proxy {
            Some(_) if self.scope.source.is_some() || self.scope.egress.is_some() => {
                return Err(FetchError::Forbidden { rule: "a tenant may not use a proxy" });
            }
            Some(proxy) => self.proxy(proxy, url)?,
            None => None,
        };
        let tls = (url.scheme() == "https" || proxy.as_ref().is_some_and(JobProxy::is_tls)).then(|| self.http.tls.clone());
        Ok(Route { offers_http2: self.http.enable_http2 && tls.is_some(), tls, proxy, is_for_token_recipients: false })
    }

    fn proxy(&self, proxy: &Proxy, url: &Url) -> Result<Option<JobProxy>, ConnectError> {
        let environment = &self.shared.parts.environment;
        let address = match &proxy.url {
            Some(address) => (proxy.no_proxy.is_empty() || !egress::is_exempt(&proxy.no_proxy, url)).then(|| address.expose()),
            None if egress::is_exempt(environment.no_proxy.as_deref().unwrap_or_default(), url) => None,
            None if url.scheme() == "https" => environment.https_proxy.as_ref().map(SecretText::expose),
            None => environment.http_proxy.as_ref().map(SecretText::expose),
        };
        address.map(|address| JobProxy::new(address, &proxy.connect_headers)).transpose()
    }

    /// Returns the credentials and the configured headers, and the OAuth 2.0 client if there is one.
    async fn private_headers(&self, url: &Url) -> Result<(HeaderMap, Option<Arc<http_config::OAuth2>>), FetchError> {
        let Self { shared, scope, .. } = *self;
        let (mut headers, mut oauth2) = (HeaderMap::new(), None);
        for (name, value) in &self.http.headers {
            let value = sensitive(scope.text(shared, value, None).await?.expose())?;
            headers.try_append(HeaderName::try_from(name).map_err(|_| BAD_HEADER)?, value).map_err(|_| BAD_HEADER)?;
        }
        // As in Prometheus, the credentials in a URL take precedence.
        let authorization = match (egress::basic_from_url(url), self.http.authentication.as_ref().filter(|_| !self.omits_token)) {
            (basic @ Some(_), _) | (basic, None) => basic,
            (None, Some(Authentication::Basic { username, password })) => {
                let (username, password) = (scope.text(shared, username, None).await?, scope.text(shared, password, None).await?);
                Some(sensitive(&format!("Basic {}", BASE64_STANDARD.encode([username.expose(), password.expose()].join(":"))))?)
            }
            (None, Some(Authentication::Header { scheme, credentials })) => {
                let credentials = scope.text(shared, credentials, self.sends_token.then_some(TOKEN_PATH)).await?;
                Some(sensitive(&format!("{scheme} {}", credentials.expose()))?)
            }
            (None, Some(Authentication::OAuth2(settings))) => {
                let token = Box::pin(self.oauth2(settings)).await;
                let (header, client) = token.map_err(|cause| FetchError::OAuth2 { cause: Box::new(cause) })?;
                oauth2 = Some(client);
                Some(sensitive(header.expose())?)
            }
        };
        if let Some(authorization) = authorization {
            headers.try_insert(AUTHORIZATION, authorization).map_err(|_| BAD_HEADER)?;
        }
        Ok((headers, oauth2))
    }

    async fn oauth2(&self, settings: &OAuth2) -> Result<(Secret, Arc<http_config::OAuth2>), FetchError> {
        let Self { shared, scope, .. } = *self;
        let client = Arc::new(http_config::OAuth2 {
            client_id: settings.client_id.clone(),
            client_secret: scope.text(shared, &settings.client_secret, None).await?,
            scopes: settings.scopes.clone(),
            token_url: settings.token_url.clone(),
            endpoint_params: settings.endpoint_params.clone(),
            // Part of the key, because a client certificate may be what identifies the client.
            tls: scope.tls_config(shared, &settings.tls).await?,
        });
        let http = HttpClient { tls: settings.tls.clone(), proxy: settings.proxy.clone(), ..HttpClient::default() };
        let session = Session { shared, scope, http: &http, sends_token: false, omits_token: false, api: None };
        let header = scope.tokens.authorization("", &client, |request| session.post(request)).await?;
        Ok((header, client))
    }

    async fn post(&self, request: http_config::Request) -> Result<TokenReply<FetchError>, FetchError> {
        let url = egress::parse_url(request.url.expose()).ok_or(BAD_URL)?;
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(request.content_type));
        if let Some(authorization) = &request.authorization {
            headers.insert(AUTHORIZATION, sensitive(authorization.expose())?);
        }
        let form = Bytes::copy_from_slice(request.body.expose().as_bytes());
        let (head, frames) = self.send(url, &HeaderMap::new(), &headers, Some(form)).await?.into_parts();
        let status = head.status.as_u16();
        if !head.status.is_success() {
            return Ok(TokenReply { status, body: Err(FetchError::Status { status }) });
        }
        let body = super::body::read(self.shared, &head.headers, frames, TOKEN_RESPONSE_BYTES_MAX, None, &Arc::default()).await?;
        Ok(TokenReply { status, body: Ok(body.to_vec()) })
    }
}

fn sensitive(text: &str) -> Result<HeaderValue, ConnectError> {
    let mut value = HeaderValue::from_bytes(text.as_bytes()).map_err(|_| BAD_HEADER)?;
    value.set_sensitive(true);
    Ok(value)
}
