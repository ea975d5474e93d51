//! Requests to one remote write destination. It shares no connections, tokens or budgets with targets or with other destinations.

use super::scope::{Egress, Scope};
use super::{FetchError, Fetcher, Get, request};
use axum::http::{HeaderMap, HeaderValue, Response};
use base::config::Config;
use base::reach::Reach;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http_body_util::BodyExt;
use http_config::Secret;
use scrape_config::http::HttpClient;
use std::fmt;
use std::sync::Arc;
use tokio::sync::Semaphore;
use url::Url;

/// The part of a response that is read. It holds the credentials of a role.
const BODY_BYTES_MAX: usize = 16 << 10;

/// An extension of the response to a `POST`: the credentials of the request, which the body may repeat.
#[derive(Clone, Debug)]
pub struct SentSecrets(Vec<Secret>);

impl SentSecrets {
    pub(super) fn of<'a>(url: &Url, headers: impl Iterator<Item = &'a HeaderValue>) -> Self {
        let texts = headers.filter(|value| value.is_sensitive()).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let query = url.query_pairs().map(|(_, value)| value.into_owned()).chain(url.query().map(str::to_owned));
        Self(texts.chain(query).map(Secret::from).collect())
    }

    /// Returns them, with the password of basic authentication decoded too.
    #[must_use]
    pub fn expose(&self) -> Vec<String> {
        let password = |secret: &Secret| {
            let pair = String::from_utf8(BASE64_STANDARD.decode(secret.expose().strip_prefix("Basic ")?).ok()?).ok()?;
            Some(pair.split_once(':')?.1.to_owned())
        };
        self.0.iter().map(|secret| secret.expose().to_owned()).chain(self.0.iter().filter_map(password)).collect()
    }
}

/// An HTTP client for `POST` requests. The caller limits their time and number.
pub struct Poster {
    fetcher: Fetcher,
    scope: Scope,
}

impl Poster {
    /// Creates a client that keeps up to `connections` open. With a `reach`, the egress policy applies, and files and proxies are refused.
    /// The operator's file has none.
    #[must_use]
    pub fn new(fetcher: &Fetcher, config: &Config, reach: Option<Reach>, connections: usize) -> Self {
        let egress = reach.map(|reach| Egress { proxy: config.egress.proxy.clone(), reach });
        Self { fetcher: fetcher.clone(), scope: Scope::new(None, egress, Arc::new(Semaphore::new(connections))) }
    }

    /// Returns the response with the start of its body, whatever the status.
    ///
    /// # Errors
    /// There is no complete response.
    pub async fn post(&self, url: &str, http: &HttpClient, headers: HeaderMap, body: Bytes) -> Result<Response<Bytes>, FetchError> {
        let head = Get { url, http, headers, body_bytes_max: 0 };
        let (head, mut frames) = Box::pin(request::send(&self.fetcher.0, &self.scope, &head, Some(body))).await?.into_parts();
        let mut body = Vec::new();
        while body.len() < BODY_BYTES_MAX
            && let Some(frame) = frames.frame().await
        {
            body.extend_from_slice(&frame.map_err(|_| FetchError::Truncated)?.into_data().unwrap_or_default());
        }
        Ok(Response::from_parts(head, body.into()))
    }
}

impl fmt::Debug for Poster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Poster").finish_non_exhaustive()
    }
}
