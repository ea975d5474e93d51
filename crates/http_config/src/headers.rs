//! The names of headers that users set.

/// Headers that `http_headers` cannot set.
const RESERVED_HEADERS: &str = "Authorization Host Content-Encoding Content-Length Content-Type User-Agent Connection Keep-Alive \
    Proxy-Authenticate Proxy-Authorization Www-Authenticate Accept-Encoding X-Prometheus-Remote-Write-Version \
    X-Prometheus-Remote-Read-Version X-Prometheus-Scrape-Timeout-Seconds X-Amz-Date X-Amz-Security-Token X-Amz-Content-Sha256";
/// Headers that Alertmanager accepts and that would change how a request is delimited.
const FRAMING_HEADERS: [&str; 4] = ["Transfer-Encoding", "Upgrade", "Te", "Trailer"];

/// A header that the client controls, so that `http_headers` cannot set it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("setting header {name:?} is not allowed")]
pub struct ReservedHeader {
    /// The canonical name of the header.
    pub name: String,
}

/// Returns the canonical name of an entry of `http_headers`.
///
/// # Errors
/// The header is reserved.
pub fn header_name(key: &str) -> Result<String, ReservedHeader> {
    let name = canonical_header(key);
    if RESERVED_HEADERS.split_whitespace().any(|reserved| reserved == name) {
        return Err(ReservedHeader { name });
    }
    Ok(name)
}

/// Returns whether a canonical header name is well-formed and does not control the connection.
#[must_use]
pub fn is_safe_header(name: &str) -> bool {
    is_header_name(name) && !FRAMING_HEADERS.contains(&name)
}

/// Capitalizes each hyphen-separated word of a header name.
#[must_use]
pub fn canonical_header(name: &str) -> String {
    let mut starts_word = true;
    let recase = |c: char| if std::mem::replace(&mut starts_word, c == '-') { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() };
    name.chars().map(recase).collect()
}

/// Returns whether a header name is well-formed and has at most 76 bytes.
#[must_use]
pub fn is_header_name(name: &str) -> bool {
    (1..=76).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}
