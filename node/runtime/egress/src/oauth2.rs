//! Gets and caches the access tokens of the OAuth 2.0 client credentials grant.

use base::client::escape;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_config::{OAuth2, Request, Secret};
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

/// The owner and its client.
type Key = (String, Arc<OAuth2>);
/// An `Authorization` header and its expiry. It is locked during a renewal, so that concurrent requests share one.
type Entry = Arc<tokio::sync::Mutex<Option<(Secret, Instant)>>>;

/// The response of a token endpoint.
#[derive(Debug)]
pub struct TokenReply<E> {
    /// The HTTP status.
    pub status: u16,
    /// The body of a success, or else the error to report.
    pub body: Result<Vec<u8>, E>,
}

/// The token endpoint reported a success without a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoToken;

/// A bounded cache of access tokens. Owners share no tokens.
#[derive(Debug)]
pub struct Tokens(Mutex<ByteLru<Key, Entry>>);

impl Default for Tokens {
    fn default() -> Self {
        Self(Mutex::new(ByteLru::new(CACHE_BYTES_MAX)))
    }
}

impl Tokens {
    /// Returns the `Authorization` header for a client. `send` makes a request to the token endpoint, if one is needed.
    ///
    /// # Errors
    /// The request failed, or its response has no token.
    pub async fn authorization<E, F>(&self, owner: &str, client: &Arc<OAuth2>, send: impl Fn(Request) -> F) -> Result<Secret, E>
    where
        E: From<NoToken>,
        F: Future<Output = Result<TokenReply<E>, E>>,
    {
        let key = (owner.to_owned(), Arc::clone(client));
        let entry = self.entry(&key);
        let mut token = entry.lock().await;
        if let Some((header, _)) = token.as_ref().filter(|(_, expiry)| Instant::now() + EXPIRY_MARGIN < *expiry) {
            return Ok(header.clone());
        }
        let (with_header, with_form) = requests(client);
        let mut reply = send(with_header).await?;
        if reply.status / 100 == 4 {
            reply = send(with_form).await?;
        }
        let (header, lifetime) = parse(&reply.body?).ok_or(NoToken)?;
        *token = Some((header.clone(), Instant::now() + lifetime));
        self.0.lock().insert(key, Arc::clone(&entry), (KEY_BYTES + header.expose().len()) as u64);
        Ok(header)
    }

    /// Drops a token that a server has rejected.
    pub fn forget(&self, owner: &str, client: &Arc<OAuth2>) {
        self.0.lock().remove(&(owner.to_owned(), Arc::clone(client)));
    }

    fn entry(&self, key: &Key) -> Entry {
        let mut entries = self.0.lock();
        entries.get(key).cloned().unwrap_or_else(|| {
            let entry = Entry::default();
            entries.insert(key.clone(), Arc::clone(&entry), KEY_BYTES as u64);
            entry
        })
    }
}

/// Returns the request with the credentials in a header, and the one for servers that take them only in the form.
fn requests(client: &OAuth2) -> (Request, Request) {
    let scope = client.scopes.join(" ");
    let mut form = vec![("grant_type", "client_credentials")];
    form.extend((!scope.is_empty()).then_some(("scope", scope.as_str())));
    for (name, value) in &client.endpoint_params {
        form.retain(|(default, _)| *default != name.as_str());
        form.push((name.as_str(), value.expose()));
    }
    let basic = BASE64_STANDARD.encode(format!("{}:{}", escape(&client.client_id), escape(client.client_secret.expose())));
    let first = Request { authorization: Some(format!("Basic {basic}").into()), ..Request::form(client.token_url.clone(), form.clone()) };
    form.extend([("client_id", client.client_id.as_str()), ("client_secret", client.client_secret.expose())]);
    (first, Request::form(client.token_url.clone(), form))
}

/// Returns the header and its lifetime.
fn parse(body: &[u8]) -> Option<(Secret, Duration)> {
    let reply: Value = serde_json::from_slice(body).unwrap_or_else(|_| url::form_urlencoded::parse(body).into_owned().collect());
    let token = reply["access_token"].as_str().filter(|token| !token.is_empty())?;
    let kind = reply["token_type"].as_str().filter(|kind| !kind.is_empty() && !kind.eq_ignore_ascii_case("bearer")).unwrap_or("Bearer");
    let lifetime_s = reply["expires_in"].as_u64().or_else(|| reply["expires_in"].as_str()?.parse().ok()).unwrap_or(LIFETIME_MAX_S);
    Some((format!("{kind} {token}").into(), Duration::from_secs(lifetime_s.min(LIFETIME_MAX_S))))
}
