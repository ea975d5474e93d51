//! What web pages of other origins may do.
//!
//! With `web.cors_origin=read-only`, any page may call the read API, and no other response is readable across origins. Otherwise matching
//! origins may call every route and other origins none. Browsers send some requests, such as form posts, without a preflight, so
//! response headers are not enough: a cross-origin request that can change something is rejected unless its origin is configured.

use crate::routes::{Endpoint, PrometheusEndpoint};
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, HOST, ORIGIN,
    VARY,
};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Request};
use base::config::{CorsOrigin, WebConfig};

/// Whether an endpoint only reads series or their metadata, whatever the method.
#[must_use]
pub(super) fn is_read_api(endpoint: Endpoint) -> bool {
    use PrometheusEndpoint as E;
    if let Endpoint::Ruler(endpoint) = endpoint {
        return endpoint.is_status();
    }
    let Endpoint::Prometheus(endpoint) = endpoint else { return false };
    matches!(
        endpoint,
        E::Query
            | E::QueryRange
            | E::QueryExemplars
            | E::Series
            | E::Labels
            | E::LabelValues
            | E::Metadata
            | E::FormatQuery
            | E::ParseQuery
            | E::BuildInfo
            | E::Features
            | E::TsdbStatus
            | E::LabelNamesCardinality
            | E::LabelValuesCardinality
            | E::ActiveSeries
    )
}

/// Adds the CORS headers to a response; `origin` is the request's `Origin`.
pub(super) fn apply(origins: &CorsOrigin, is_read_api: bool, origin: Option<&HeaderValue>, headers: &mut HeaderMap) {
    headers.append(VARY, HeaderValue::from_static("Origin"));
    let Some(origin) = origin.filter(|origin| !origin.is_empty()) else { return };
    let allowed = if origins.is_any() || (origins.is_read_only() && is_read_api) {
        Some(HeaderValue::from_static("*"))
    } else {
        origin.to_str().is_ok_and(|o| origins.allows(o)).then(|| origin.clone())
    };
    // The read API has no conditional requests, and keeps the headers of Prometheus.
    let (allowed_headers, exposed_headers) = if is_read_api {
        ("Accept, Authorization, Content-Type, Origin", "Date")
    } else {
        ("Accept, Authorization, Content-Type, If-Match, If-None-Match, Origin", "Date, ETag")
    };
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(allowed_headers));
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, POST, OPTIONS"));
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(exposed_headers));
    if let Some(allowed) = allowed {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    }
}

/// Whether a request can change something and comes from a page of another origin that is not configured.
#[must_use]
pub(super) fn is_forbidden<B>(web: &WebConfig, endpoint: Endpoint, request: &Request<B>) -> bool {
    if request.method().is_safe() || is_read_api(endpoint) {
        return false;
    }
    let origin = request.headers().get(ORIGIN).and_then(|origin| origin.to_str().ok());
    is_cross_origin(request, web.external_url.as_deref()) && !web.cors_origin.allows(origin.unwrap_or("null"))
}

/// Browsers send `Sec-Fetch-Site` to HTTPS and loopback addresses, and it stays correct behind a proxy. Elsewhere `Origin` is compared
/// with the names of this server. Programs send neither header. A page cannot set `X-Forwarded-Host` without a preflight, which fails.
fn is_cross_origin<B>(request: &Request<B>, external_url: Option<&str>) -> bool {
    let headers = request.headers();
    if let Some(site) = headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let Some(origin) = headers.get(ORIGIN) else { return false };
    let Some(origin) = origin.to_str().ok().and_then(host_of) else { return true };
    let first = |name: &str| Some(headers.get(name)?.to_str().ok()?.split(',').next()?.trim());
    let own =
        [request.uri().authority().map(Authority::as_str), first(HOST.as_str()), first("x-forwarded-host"), external_url.and_then(host_of)];
    !own.into_iter().flatten().any(|host| host.eq_ignore_ascii_case(origin))
}

/// Returns the host and port of a URL.
fn host_of(url: &str) -> Option<&str> {
    url.split_once("://")?.1.split('/').next()
}

#[cfg(test)]
mod tests;
