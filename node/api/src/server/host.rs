//! Protects a node without access control from DNS rebinding.
//!
//! A web page can point its own domain at a node, and its browser then treats the node as that page's origin. Such a request still
//! has the page's domain in `Host`. Requests of programs are not checked, so agents behind a proxy may use any name.

use axum::http::Request;
use axum::http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN, USER_AGENT};
use axum::http::uri::{Authority, Uri};
use base::config::WebConfig;
use std::net::IpAddr;

/// Returns the host name of a browser's request if a node without access control must refuse it.
pub(super) fn foreign_name<B>(web: &WebConfig, request: &Request<B>) -> Option<String> {
    let text = |name| request.headers().get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    // A same-origin GET has no `Origin`, and over plain HTTP no `Sec-Fetch-Site` either.
    let is_browser = text(USER_AGENT).is_some_and(|agent| agent.starts_with("Mozilla/")) && text(ACCEPT_LANGUAGE).is_some();
    if !text(ORIGIN).map_or(is_browser, |origin| !web.cors_origin.allows(&origin)) {
        return None;
    }
    let name = match request.uri().host() {
        Some(host) => host.to_owned(),
        None => text(HOST).map(|host| host.parse::<Authority>().map_or_else(|_| host.to_string(), |parsed| parsed.host().to_owned()))?,
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let external = web.external_url.as_ref().and_then(|url| url.parse::<Uri>().ok());
    let mut known = web.allowed_hosts.iter().map(String::as_str).chain(external.as_ref().and_then(Uri::host)).chain(["localhost"]);
    let is_own = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || name.ends_with(".localhost")
        || known.any(|host| host == "*" || host.eq_ignore_ascii_case(&name));
    (!is_own).then_some(name)
}
