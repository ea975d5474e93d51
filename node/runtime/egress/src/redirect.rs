//! The URLs of one request and its redirects. No I/O.

use axum::http::header::LOCATION;
use axum::http::{HeaderMap, HeaderValue};
use base::client::Credentials;
use percent_encoding::percent_decode_str;
use url::{Position, Url};

const REDIRECTS_MAX: usize = 10;

/// Why a redirect is not followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedirectError {
    /// It leads to something other than an `http` or `https` URL.
    #[error("the target of a redirect is not valid")]
    Invalid,
    /// The server keeps redirecting.
    #[error("stopped after {0} redirects")]
    TooMany(usize),
}

/// Where a request started, and where it has been redirected to.
pub struct Redirects {
    first: Url,
    latest: Option<Url>,
    count: usize,
    has_left_host: bool,
}

impl Redirects {
    /// Starts at a URL from [`parse_url`].
    #[must_use]
    pub fn new(first: Url) -> Self {
        Self { first, latest: None, count: 0, has_left_host: false }
    }

    /// The URL to request next.
    #[must_use]
    pub fn url(&self) -> &Url {
        self.latest.as_ref().unwrap_or(&self.first)
    }

    /// That URL without its user name, password and fragment.
    #[must_use]
    pub fn uri(&self) -> String {
        [self.url().scheme(), "://", &self.url()[Position::BeforeHost..Position::AfterQuery]].concat()
    }

    /// Whether the URL has the scheme, host and port of the first one.
    #[must_use]
    pub fn is_at_origin(&self) -> bool {
        self.latest.as_ref().is_none_or(|latest| latest.origin() == self.first.origin())
    }

    /// Whether every redirect has kept the host, and none has led from `https` to `http`.
    #[must_use]
    pub fn has_kept_host(&self) -> bool {
        !self.has_left_host
    }

    /// Returns where a response redirects to, if it does.
    ///
    /// # Errors
    /// The target is not an `http` or `https` URL.
    pub fn location(&self, status: u16, headers: &HeaderMap) -> Result<Option<Url>, RedirectError> {
        if !matches!(status, 301..=303 | 307 | 308) {
            return Ok(None);
        }
        let next = headers.get(LOCATION).and_then(|location| self.url().join(&String::from_utf8_lossy(location.as_bytes())).ok());
        next.map(|next| if is_http(&next) { Ok(next) } else { Err(RedirectError::Invalid) }).transpose()
    }

    /// Moves on to `next`.
    ///
    /// # Errors
    /// There were too many redirects.
    pub fn follow(&mut self, next: Url) -> Result<(), RedirectError> {
        if self.count == REDIRECTS_MAX {
            return Err(RedirectError::TooMany(REDIRECTS_MAX));
        }
        self.count += 1;
        self.has_left_host |= next.host() != self.first.host() || (self.url().scheme(), next.scheme()) == ("https", "http");
        self.latest = Some(next);
        Ok(())
    }
}

/// URLs may hold credentials.
impl std::fmt::Debug for Redirects {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Redirects").field("count", &self.count).finish_non_exhaustive()
    }
}

/// Parses an `http` or `https` URL.
#[must_use]
pub fn parse_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(is_http)
}

/// Returns the scheme, host and port of a URL, or nothing if it is invalid. Every other part can hold a secret.
#[must_use]
pub fn origin_of(url: &str) -> String {
    parse_url(url).map(|url| url.origin().ascii_serialization()).unwrap_or_default()
}

fn is_http(url: &Url) -> bool {
    matches!(url.scheme(), "http" | "https") && url.has_host()
}

/// Returns the header for basic authentication with the user name and password of a URL, if it has any.
#[must_use]
pub fn basic_from_url(url: &Url) -> Option<HeaderValue> {
    let (user, password) = user_and_password(url)?;
    Credentials::Basic(format!("{user}:{password}")).header()
}

pub(crate) fn user_and_password(url: &Url) -> Option<(String, String)> {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    (!url.username().is_empty() || url.password().is_some()).then(|| (decode(url.username()), decode(url.password().unwrap_or_default())))
}
