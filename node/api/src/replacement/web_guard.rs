//! The users, the headers and the rate limit of `--web.config.file`.
//!
//! As in Prometheus, they apply to every route, an edit of the users or headers applies to the next request, and an invalid file admits nobody.

use crate::http::error::plain;
use axum::Router;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use base::config::{RateLimit, WebFile, WebFileError};
use base::task::blocking;
use base64::prelude::{BASE64_STANDARD, Engine};
use model::bucket::{Bucket, Rate};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The number of correct passwords that need no further bcrypt.
const VERIFIED_MAX: usize = 1024;

/// Why a web configuration cannot guard the routes.
#[derive(Debug, thiserror::Error)]
pub enum WebGuardError {
    /// The file is invalid.
    #[error(transparent)]
    File(#[from] WebFileError),
    /// The value of a header has a character that HTTP does not allow.
    #[error("http_server_config.headers: {0}")]
    Header(#[from] axum::http::Error),
    /// A password is not hashed.
    #[error("the password of {user:?} is not a bcrypt hash; create one with `htpasswd -nB`")]
    NotBcrypt {
        /// Its user.
        user: String,
    },
    /// Both would need the header `Authorization`.
    #[error("basic_auth_users cannot be combined with access control; remove either the users or --root-access-key")]
    AccessControl,
}

/// The hash of each user's password.
type PasswordHashes = BTreeMap<String, String>;

/// What a valid file asks of each request.
#[derive(Debug)]
struct WebRules {
    users: PasswordHashes,
    headers: HeaderMap,
    rate_limit: Option<RateLimit>,
}

impl WebRules {
    fn parse(text: &[u8], path: &Path, has_access_control: bool) -> Result<Self, WebGuardError> {
        let WebFile { mut users, headers, rate_limit, .. } = WebFile::parse(text, path)?;
        for (user, hash) in &mut users {
            hash.truncate(hash.trim_end().len());
            hash.parse::<bcrypt::HashParts>().map_err(|_| WebGuardError::NotBcrypt { user: user.clone() })?;
        }
        if has_access_control && !users.is_empty() {
            return Err(WebGuardError::AccessControl);
        }
        let headers: HashMap<String, String> = headers.into_iter().map(|header| (header.0, header.1.trim().replace('\n', " "))).collect();
        Ok(Self { users, headers: HeaderMap::try_from(&headers)?, rate_limit })
    }
}

/// The file as it was last read.
#[derive(Debug)]
struct LastRead {
    /// `None` if it could not be read.
    text: Option<Vec<u8>>,
    /// `None` if it is invalid.
    rules: Option<Arc<WebRules>>,
}

#[derive(Debug)]
struct RequestBucket {
    rate: Rate,
    bucket: Bucket,
    start: Instant,
}

impl RequestBucket {
    fn new(limit: RateLimit, start: Instant) -> Self {
        let rate = Rate { per_second: limit.interval.as_secs_f64().recip(), burst: limit.burst.into() };
        Self { rate, bucket: Bucket::new(rate.burst, Duration::ZERO), start }
    }

    fn take(&mut self, now: Instant) -> bool {
        // As in Prometheus, a burst of 0 admits nothing.
        self.rate.burst > 0.0 && self.bucket.take(self.rate, 1.0, now - self.start).is_ok()
    }
}

#[derive(Debug)]
struct WebGuard {
    path: PathBuf,
    has_access_control: bool,
    file: Mutex<LastRead>,
    /// With the limit that the file had at the start.
    bucket: Option<Mutex<RequestBucket>>,
    /// The digests of hashes with their correct passwords.
    verified: Mutex<HashSet<Vec<u8>>>,
    /// Limits guessing to one core.
    hashing: Arc<tokio::sync::Mutex<()>>,
}

/// Puts a web configuration in front of `router`. Blocks.
///
/// # Errors
/// See [`WebGuardError`].
pub fn guard(router: Router, path: &Path, has_access_control: bool) -> Result<Router, WebGuardError> {
    let text = std::fs::read(path).map_err(WebFileError::from)?;
    let rules = WebRules::parse(&text, path, has_access_control)?;
    let bucket = rules.rate_limit.map(|limit| RequestBucket::new(limit, Instant::now()));
    let guard = Arc::new(WebGuard {
        path: path.to_owned(),
        has_access_control,
        file: Mutex::new(LastRead { text: Some(text), rules: Some(Arc::new(rules)) }),
        bucket: bucket.map(Mutex::new),
        verified: Mutex::default(),
        hashing: Arc::default(),
    });
    Ok(router.layer(from_fn(move |request: Request, next: Next| Arc::clone(&guard).answer(request, next))))
}

impl WebGuard {
    async fn answer(self: Arc<Self>, request: Request, next: Next) -> Response {
        let guard = Arc::clone(&self);
        let Ok(Some(rules)) = blocking(move || guard.rules()).await else {
            return plain(StatusCode::INTERNAL_SERVER_ERROR, "--web.config.file is invalid; see the log");
        };
        if self.bucket.as_ref().is_some_and(|bucket| !bucket.lock().take(Instant::now())) {
            return plain(StatusCode::TOO_MANY_REQUESTS, "Too Many Requests: see rate_limit in --web.config.file");
        }
        let credentials = request.headers().get(AUTHORIZATION).and_then(decode).unwrap_or_default();
        let mut response = if rules.users.is_empty() || self.verify(&rules.users, &credentials).await {
            next.run(request).await
        } else {
            ([(WWW_AUTHENTICATE, "Basic")], plain(StatusCode::UNAUTHORIZED, "Unauthorized")).into_response()
        };
        for (name, value) in &rules.headers {
            response.headers_mut().entry(name).or_insert_with(|| value.clone());
        }
        response
    }

    /// Returns `None` while the file is invalid. Blocks.
    fn rules(&self) -> Option<Arc<WebRules>> {
        let read = std::fs::read(&self.path);
        let mut file = self.file.lock();
        if read.as_ref().ok() != file.text.as_ref() {
            file.text = read.as_ref().ok().cloned();
            let text = read.map_err(|error| WebGuardError::File(error.into()));
            let rules = text.and_then(|text| WebRules::parse(&text, &self.path, self.has_access_control));
            let report = |error: &WebGuardError| tracing::error!(path = %self.path.display(), %error, "--web.config.file is invalid");
            file.rules = rules.inspect_err(report).ok().map(Arc::new);
        }
        file.rules.clone()
    }

    /// `credentials` are a name, a colon and a password.
    async fn verify(&self, users: &PasswordHashes, credentials: &[u8]) -> bool {
        let Some(colon) = credentials.iter().position(|byte| *byte == b':') else { return false };
        let own_hash = str::from_utf8(&credentials[..colon]).ok().and_then(|name| users.get(name));
        // An unknown user takes as long as a wrong password.
        let Some(hash) = own_hash.or(users.values().next()).cloned() else { return false };
        let key = digest(&SHA256, &[hash.as_bytes(), credentials].concat()).as_ref().to_vec();
        let is_verified = || own_hash.is_some() && self.verified.lock().contains(&key);
        if is_verified() {
            return true;
        }
        let turn = Arc::clone(&self.hashing).lock_owned().await;
        if is_verified() {
            return true;
        }
        let password = credentials[colon + 1..].to_vec();
        // The thread keeps the turn, also if the client disconnects.
        let Ok((Ok(true), _turn)) = blocking(move || (bcrypt::verify(password, &hash), turn)).await else { return false };
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.extend(own_hash.map(|_| key));
        own_hash.is_some()
    }
}

fn decode(header: &HeaderValue) -> Option<Vec<u8>> {
    let (_, encoded) = header.to_str().ok()?.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Basic"))?;
    BASE64_STANDARD.decode(encoded).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_limit_admits_a_burst_and_then_one_request_for_each_interval() {
        let start = Instant::now();
        let mut bucket = RequestBucket::new(RateLimit { interval: Duration::from_secs(2), burst: 2 }, start);
        let admitted = [0, 0, 0, 1, 2, 3, 60, 60, 60].map(|second| u8::from(bucket.take(start + Duration::from_secs(second))));
        assert_eq!(admitted, [1, 1, 0, 0, 1, 0, 1, 1, 0]);
        assert!(!RequestBucket::new(RateLimit { interval: Duration::from_secs(2), burst: 0 }, start).take(start));
    }
}
