//! Gets and caches the access tokens of the OAuth 2.0 client credentials grant.

use crate::SendError;
use crate::http::Session;
use alerting::receivers::{HttpConfig, OAuth2, Protocol, Request, Secret};
use base::client::escape;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use egress::ConnectError;
use model::lru::ByteLru;
use parking_lot::Mutex;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CACHE_BYTES_MAX: u64 = 4 << 20;
/// What the key of a cached token is assumed to cost.
const KEY_BYTES: usize = 4 << 10;
/// A token is renewed this long before it expires.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// The lifetime of a token that states none, or a longer one.
const LIFETIME_MAX_S: u64 = 24 * 3600;

/// The workspace and its client.
type Key = (String, Arc<OAuth2>);

/// `Authorization` headers and their expiry.
pub(crate) struct Tokens(Mutex<ByteLru<Key, (Secret, Instant)>>);

impl Tokens {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(ByteLru::new(CACHE_BYTES_MAX)))
    }

    /// Returns the `Authorization` header for the client.
    pub(crate) async fn authorization(&self, session: Session<'_>, client: &Arc<OAuth2>) -> Result<Secret, SendError> {
        let key = (session.workspace.to_owned(), Arc::clone(client));
        if let Some((header, _)) = self.0.lock().get(&key).filter(|(_, expiry)| Instant::now() + EXPIRY_MARGIN < *expiry) {
            return Ok(header.clone());
        }
        let failed = |cause| SendError::Credentials { service: "the OAuth 2.0 server", cause: Box::new(cause) };
        let (header, lifetime) = fetch(session, client).await.map_err(failed)?;
        self.0.lock().insert(key, (header.clone(), Instant::now() + lifetime), (KEY_BYTES + header.expose().len()) as u64);
        Ok(header)
    }

    /// Drops a token that a server has rejected.
    pub(crate) fn forget(&self, workspace: &str, client: &Arc<OAuth2>) {
        self.0.lock().remove(&(workspace.to_owned(), Arc::clone(client)));
    }
}

async fn fetch(session: Session<'_>, client: &OAuth2) -> Result<(Secret, Duration), SendError> {
    let config = HttpConfig { tls: client.tls.clone(), ..HttpConfig::default() };
    let session = Session { config: &config, ..session };
    let scope = client.scopes.join(" ");
    let mut form = vec![("grant_type", "client_credentials")];
    form.extend((!scope.is_empty()).then_some(("scope", scope.as_str())));
    for (name, value) in &client.endpoint_params {
        form.retain(|(default, _)| *default != name.as_str());
        form.push((name.as_str(), value.expose()));
    }
    let basic = BASE64_STANDARD.encode(format!("{}:{}", escape(&client.client_id), escape(client.client_secret.expose())));
    let request = Request { authorization: Some(format!("Basic {basic}").into()), ..Request::form(client.token_url.clone(), form.clone()) };
    let mut response = session.send(&request, &[]).await?;
    if response.status / 100 == 4 {
        // Some servers take the credentials in the form only.
        form.extend([("client_id", client.client_id.as_str()), ("client_secret", client.client_secret.expose())]);
        response = session.send(&Request::form(client.token_url.clone(), form), &[]).await?;
    }
    response.check(Protocol::Plain).map_err(|rejection| response.error(rejection))?;
    let reply: Value =
        serde_json::from_slice(&response.body).unwrap_or_else(|_| url::form_urlencoded::parse(&response.body).into_owned().collect());
    let token = reply["access_token"].as_str().filter(|token| !token.is_empty()).ok_or(ConnectError::Interrupted)?;
    let kind = reply["token_type"].as_str().filter(|kind| !kind.is_empty() && !kind.eq_ignore_ascii_case("bearer")).unwrap_or("Bearer");
    let lifetime_s = reply["expires_in"].as_u64().or_else(|| reply["expires_in"].as_str()?.parse().ok()).unwrap_or(LIFETIME_MAX_S);
    Ok((format!("{kind} {token}").into(), Duration::from_secs(lifetime_s.min(LIFETIME_MAX_S))))
}
