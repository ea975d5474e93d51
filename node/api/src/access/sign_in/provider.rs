//! The identity provider of single sign-on: its endpoints, the exchange of an authorization code, and UserInfo.
//!
//! Anyone can cause these requests, so discovery is cached and the number of concurrent exchanges is limited.

use crate::access::issuers::{KeysUnavailable, client_of, discover};
use axum::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use axum::http::{Method, Request, StatusCode};
use base::client::{ClientError, Credentials, HttpClient, ServiceRoute, escape};
use base::config::{ClientAuthMethod, ProxyConfig, SsoConfig};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

/// How long a discovery document is used.
const DISCOVERY_AGE_MAX: Duration = Duration::from_secs(600);
/// The time from a failed discovery to the next attempt.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(2);
const EXCHANGES_MAX: usize = 32;
/// Characters of a provider's error that are passed on.
const REASON_CHARS_MAX: usize = 300;

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum ProviderError {
    #[error("the identity provider cannot be used: {0}")]
    Discovery(Arc<KeysUnavailable>),
    #[error("the identity provider names an endpoint that is not an HTTPS address: {url}")]
    Insecure { url: String },
    #[error("the identity provider cannot be reached: {0}")]
    Unreachable(Arc<ClientError>),
    #[error("the identity provider rejected the sign-in: {reason}")]
    Rejected { reason: String },
    #[error("the identity provider answered with status {status} and no ID token")]
    NoToken { status: StatusCode },
    #[error("the UserInfo endpoint answered with status {status} and no claims in JSON")]
    NoClaims { status: StatusCode },
    #[error("too many sign-ins are in progress; try again")]
    Busy,
}

/// What the browser has after the redirect from the provider.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Authorization {
    code: String,
    code_verifier: String,
    redirect_uri: String,
    pub(super) nonce_secret: String,
}

/// The fields of a discovery document that single sign-on needs.
#[derive(Debug, Deserialize)]
pub(super) struct Endpoints {
    pub(super) authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    #[serde(default)]
    pub(super) authorization_response_iss_parameter_supported: bool,
}

#[derive(Debug)]
pub(super) struct Discovered {
    pub(super) endpoints: Endpoints,
    client: HttpClient,
}

type Discovery = Result<Arc<Discovered>, ProviderError>;

#[derive(Default, Deserialize)]
struct TokenResponse {
    id_token: Option<String>,
    access_token: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

/// What the provider gives for an authorization code.
pub(super) struct Tokens {
    pub(super) id: String,
    pub(super) access: Option<String>,
}

/// The identity provider of a node.
#[derive(Debug)]
pub(in crate::access) struct Provider {
    pub(super) config: SsoConfig,
    /// The last discovery, and when it is due again.
    cache: Mutex<Option<(Instant, Discovery)>>,
    exchanges: Semaphore,
    route: ServiceRoute,
}

impl Provider {
    pub(in crate::access) fn new(config: SsoConfig, proxy: Option<ProxyConfig>) -> Self {
        let route = ServiceRoute { ca_file: config.ca_file.clone(), proxy };
        Self { config, route, cache: Mutex::default(), exchanges: Semaphore::new(EXCHANGES_MAX) }
    }

    pub(super) async fn discovered(&self) -> Discovery {
        let mut cache = self.cache.lock().await;
        if let Some((_, discovery)) = cache.as_ref().filter(|(due, _)| Instant::now() < *due) {
            return discovery.clone();
        }
        let discovery = self.fetch().await;
        if let Err(error) = &discovery {
            tracing::warn!(issuer = self.config.issuer, %error, "single sign-on is unavailable");
        }
        *cache = Some((Instant::now() + if discovery.is_ok() { DISCOVERY_AGE_MAX } else { DISCOVERY_PAUSE }, discovery.clone()));
        discovery
    }

    async fn fetch(&self) -> Discovery {
        let failed = |error: KeysUnavailable| ProviderError::Discovery(Arc::new(error));
        let (client, credentials) = client_of(self.route.clone(), None).await.map_err(failed)?;
        let endpoints: Endpoints = discover(&client, &self.config.issuer, &credentials).await.map_err(failed)?;
        self.check_secure(&endpoints.authorization_endpoint)?;
        self.check_secure(&endpoints.token_endpoint)?;
        Ok(Arc::new(Discovered { endpoints, client }))
    }

    fn check_secure(&self, url: &str) -> Result<(), ProviderError> {
        let is_plain_allowed = url.starts_with("http://") && self.config.issuer.starts_with("http://");
        if url.starts_with("https://") || is_plain_allowed { Ok(()) } else { Err(ProviderError::Insecure { url: url.to_owned() }) }
    }

    /// Returns the claims of the UserInfo endpoint, or `None` if the provider has no such endpoint.
    pub(super) async fn user_info(&self, access_token: String) -> Result<Option<Value>, ProviderError> {
        let discovered = self.discovered().await?;
        let Some(url) = &discovered.endpoints.userinfo_endpoint else { return Ok(None) };
        self.check_secure(url)?;
        let _permit = self.exchanges.try_acquire().map_err(|_| ProviderError::Busy)?;
        let credentials = Credentials::Bearer(access_token);
        let response = discovered.client.ask(Method::GET, url, &[], &credentials).await;
        let response = response.map_err(|error| ProviderError::Unreachable(Arc::new(error)))?;
        match serde_json::from_slice::<Value>(response.body()) {
            Ok(claims) if response.status().is_success() => Ok(Some(claims)),
            _ => Err(ProviderError::NoClaims { status: response.status() }),
        }
    }

    /// Exchanges an authorization code for tokens. The caller must verify the ID token.
    pub(super) async fn exchange(&self, authorization: &Authorization) -> Result<Tokens, ProviderError> {
        let _permit = self.exchanges.try_acquire().map_err(|_| ProviderError::Busy)?;
        let discovered = self.discovered().await?;
        let unreachable = |error: ClientError| ProviderError::Unreachable(Arc::new(error));
        let request = self.token_request(&discovered.endpoints, authorization).map_err(unreachable)?;
        let response = discovered.client.send(request).await.map_err(unreachable)?;
        let status = response.status();
        match serde_json::from_slice::<TokenResponse>(response.body()).unwrap_or_default() {
            TokenResponse { id_token: Some(id), access_token, .. } if status.is_success() => Ok(Tokens { id, access: access_token }),
            TokenResponse { error: Some(error), error_description, .. } if !status.is_server_error() => {
                let mut reason = error_description.map_or_else(|| error.clone(), |description| format!("{error}: {description}"));
                if let Some(secret) = &self.config.client_secret {
                    reason = reason.replace(secret.expose(), "(secret)").replace(&escape(secret.expose()), "(secret)");
                }
                Err(ProviderError::Rejected { reason: reason.chars().take(REASON_CHARS_MAX).collect() })
            }
            _ => Err(ProviderError::NoToken { status }),
        }
    }

    /// Without a setting, sends the client secret by basic authentication, the default of OpenID Connect, if the provider offers that.
    fn token_request(&self, endpoints: &Endpoints, authorization: &Authorization) -> Result<Request<Bytes>, ClientError> {
        let SsoConfig { client_id, client_secret, .. } = &self.config;
        let methods = endpoints.token_endpoint_auth_methods_supported.as_ref();
        let offers_basic = methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));
        let takes_basic = self.config.client_auth.map_or(offers_basic, |method| method == ClientAuthMethod::Basic);
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", authorization.code.as_str()),
            ("code_verifier", authorization.code_verifier.as_str()),
            ("redirect_uri", authorization.redirect_uri.as_str()),
        ];
        let mut credentials = Credentials::None;
        match client_secret {
            Some(secret) if takes_basic => credentials = Credentials::Basic(format!("{}:{}", escape(client_id), escape(secret.expose()))),
            Some(secret) => form.extend([("client_id", client_id.as_str()), ("client_secret", secret.expose())]),
            None => form.push(("client_id", client_id.as_str())),
        }
        let mut request = Request::post(endpoints.token_endpoint.as_str())
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json");
        if let Some(value) = credentials.header() {
            request = request.header(AUTHORIZATION, value);
        }
        let pairs: Vec<String> = form.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect();
        Ok(request.body(Bytes::from(pairs.join("&")))?)
    }
}
