//! The settings of the slow log and of the export of spans.

use super::resolve::Reader;
use super::{ValueError, settings, value};
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use std::path::PathBuf;
use std::time::Duration;

/// What happens to the spans of requests.
#[derive(Debug, Clone, Default)]
pub struct TracingConfig {
    /// The duration from which a request is logged; zero if none is.
    pub slow_after: Duration,
    /// The whole URL that spans are posted to.
    pub endpoint: Option<String>,
    /// The headers of those requests.
    pub headers: HeaderMap,
    /// The CAs that verify the endpoint, in place of the system's.
    pub ca_file: Option<PathBuf>,
    /// The exported fraction of the requests without a `traceparent`, from 0 to 1.
    pub sample_ratio: f64,
    /// Whether queries and the names of rule groups are left out, because the node encrypts what it stores of them.
    pub hides_details: bool,
}

pub(super) fn read(reader: &mut Reader<'_>) -> TracingConfig {
    TracingConfig {
        slow_after: reader.read(&settings::LOG_SLOW_REQUESTS, value::duration),
        endpoint: reader.read(&settings::TRACING_ENDPOINT, endpoint),
        headers: reader.read(&settings::TRACING_HEADERS, headers),
        ca_file: reader.read(&settings::TRACING_CA_FILE, value::optional_path),
        sample_ratio: reader.read(&settings::TRACING_SAMPLE_RATIO, ratio),
        hides_details: false,
    }
}

fn endpoint(text: &str) -> Result<Option<String>, ValueError> {
    let url = value::optional_url(text).ok().filter(|_| !text.contains(['@', '#'])).ok_or(ValueError::TracingEndpoint)?;
    Ok(url.map(|url| format!("{}/v1/traces", url.trim_end_matches("/v1/traces"))))
}

/// Reads the syntax of `OTEL_EXPORTER_OTLP_HEADERS`.
fn headers(text: &str) -> Result<HeaderMap, ValueError> {
    let header = |item: &str| {
        let (name, encoded) = item.split_once('=')?;
        let mut value = HeaderValue::try_from(percent_decode_str(encoded.trim()).collect::<Vec<u8>>()).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name.trim()).ok()?, value))
    };
    value::items(text).map(|item| header(item).ok_or(ValueError::Headers)).collect()
}

fn ratio(text: &str) -> Result<f64, ValueError> {
    text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio)).ok_or_else(|| ValueError::Ratio { text: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracing_settings_are_validated() {
        for text in ["http://h/otlp", "http://h/otlp/", "http://h/otlp/v1/traces"] {
            assert_eq!(endpoint(text).unwrap().unwrap(), "http://h/otlp/v1/traces");
        }
        assert!(["h:4318", "http://a:b@h", "http://h?key=a"].into_iter().all(|text| endpoint(text).is_err()));
        assert_eq!(headers("a=1, Authorization=Basic%20YQ==").unwrap()["authorization"], "Basic YQ==");
        assert!(["a", "a b=1", "a=%0A"].into_iter().all(|text| headers(text).is_err()));
        assert!(["NaN", "-0.1", "2", ""].into_iter().all(|text| ratio(text).is_err()));
    }
}
