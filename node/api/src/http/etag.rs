//! The headers `ETag`, `If-Match` and `If-None-Match` of resources that clients edit.

use axum::http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use meta::precondition::{Precondition, Version};

/// The most entity tags that a request is compared with.
const TAGS_MAX: usize = 16;

/// Reads the precondition of a change. An entity tag that this server cannot have issued matches nothing.
///
/// Weak tags count as strong ones, because proxies that compress a response weaken its tag.
#[must_use]
pub fn precondition(headers: &HeaderMap) -> Precondition {
    let tags =
        |name| headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok()).flat_map(|list| list.split(',')).map(str::trim);
    if tags(IF_MATCH).any(|tag| tag == "*") {
        Precondition::Present
    } else if headers.contains_key(IF_MATCH) {
        let parse = |tag: &str| u64::from_str_radix(tag.trim_start_matches("W/").trim_matches('"'), 16).ok().map(Version);
        Precondition::OneOf(tags(IF_MATCH).filter_map(parse).take(TAGS_MAX).collect())
    } else if tags(IF_NONE_MATCH).any(|tag| tag == "*") {
        Precondition::Absent
    } else {
        Precondition::None
    }
}

/// Returns the entity tag of a version, with its quotes.
#[must_use]
pub fn tag(version: Version) -> String {
    format!("\"{:016x}\"", version.0)
}

/// Sets the `ETag` header of a response.
#[must_use]
pub fn tagged(mut response: Response, version: Version) -> Response {
    if let Ok(tag) = HeaderValue::from_str(&tag(version)) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_issued_tag_matches() {
        let version = Version::of("text");
        let response = tagged(Response::default(), version);
        let tag = response.headers()[ETAG].to_str().unwrap();
        let read = |name, value: &str| precondition(&HeaderMap::from_iter([(name, value.parse().unwrap())]));
        for value in [tag, &format!("W/{tag}"), &format!("\"other\", {tag}"), "*"] {
            assert!(read(IF_MATCH, value).holds(Some(version)), "{value}");
            assert!(!read(IF_MATCH, value).holds(None), "{value}");
        }
        for value in ["", "\"1\"", "nonsense"] {
            assert!(!read(IF_MATCH, value).holds(Some(version)), "{value}");
        }
        assert_eq!(read(IF_NONE_MATCH, "*"), Precondition::Absent);
        assert_eq!(precondition(&HeaderMap::new()), Precondition::None);
    }
}
