//! The headers of a scrape, and the format of its response.

use super::FetchError;
use axum::http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use egress::ConnectError;
use scrape_config::job::{Job, Protocol};
use std::fmt::Write;
use std::time::Duration;

/// The q value of the preferred protocol, in tenths. It leaves room for all five protocols and the wildcard.
const FIRST_WEIGHT: usize = 6;
const CONTENT_TYPE_CHARS_SHOWN: usize = 100;

pub(super) fn headers(job: &Job, timeout: Duration) -> Result<HeaderMap, FetchError> {
    let value = |text: String| HeaderValue::try_from(text).map_err(|_| ConnectError::Invalid { setting: "metric_name_escaping_scheme" });
    let mut headers = HeaderMap::with_capacity(8);
    headers.insert(ACCEPT, value(accept(job))?);
    headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(if job.enable_compression { "gzip" } else { "identity" }));
    let seconds = timeout.as_millis() as f64 / 1000.0;
    headers.insert(HeaderName::from_static("x-prometheus-scrape-timeout-seconds"), value(seconds.to_string())?);
    Ok(headers)
}

fn accept(job: &Job) -> String {
    let (mut text, mut weight) = (String::with_capacity(256), FIRST_WEIGHT);
    for protocol in job.protocols.iter().take(FIRST_WEIGHT - 1) {
        let (media_type, escaping) = match protocol {
            Protocol::Protobuf => ("application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited", ""),
            Protocol::OpenMetrics1 => ("application/openmetrics-text;version=1.0.0;escaping=", job.escaping_scheme.as_str()),
            Protocol::OpenMetrics0 => ("application/openmetrics-text;version=0.0.1", ""),
            Protocol::Text1 => ("text/plain;version=1.0.0;escaping=", job.escaping_scheme.as_str()),
            Protocol::Text0 => ("text/plain;version=0.0.4", ""),
        };
        let _ = write!(text, "{media_type}{escaping};q=0.{weight},");
        weight -= 1;
    }
    let _ = write!(text, "*/*;q=0.{weight}");
    text
}

/// As in Prometheus, the media type alone selects the parser.
pub(super) fn protocol(headers: &HeaderMap, fallback: Option<Protocol>) -> Result<Protocol, FetchError> {
    let header = String::from_utf8_lossy(headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default());
    let (media_type, parameters) = header.split_once(';').unwrap_or((header.as_ref(), ""));
    match media_type.trim().to_ascii_lowercase().as_str() {
        "application/vnd.google.protobuf" => Ok(Protocol::Protobuf),
        "application/openmetrics-text" if parameters.contains("version=0.0.1") => Ok(Protocol::OpenMetrics0),
        "application/openmetrics-text" => Ok(Protocol::OpenMetrics1),
        "text/plain" if parameters.contains("version=1.0.0") => Ok(Protocol::Text1),
        "text/plain" => Ok(Protocol::Text0),
        _ if header.is_empty() => fallback.ok_or(FetchError::NoContentType),
        _ => fallback.ok_or_else(|| FetchError::ContentType { content_type: header.chars().take(CONTENT_TYPE_CHARS_SHOWN).collect() }),
    }
}
