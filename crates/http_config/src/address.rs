//! Checks URLs, and removes their credentials.

use url::Url;

/// Returns whether the text is an `http` or `https` URL with a host.
#[must_use]
pub fn is_http_url(text: &str) -> bool {
    // The parser repairs `http:host` and `http:///host`, which Alertmanager rejects.
    let has_authority = text.split_once("://").is_some_and(|(_, rest)| !rest.starts_with('/'));
    has_authority && Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
}

/// Removes the user name, password and query of a URL. Returns `None` if the text is not a URL that has one of them.
#[must_use]
pub fn without_credentials(text: &str) -> Option<String> {
    let mut url = Url::parse(text).ok().filter(|url| !url.username().is_empty() || url.password().is_some() || url.query().is_some())?;
    url.set_username("").and_then(|()| url.set_password(None)).ok()?;
    url.set_query(None);
    Some(url.into())
}
