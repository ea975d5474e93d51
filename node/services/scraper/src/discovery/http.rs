//! Discovery from an HTTP server.

use super::poll::{self, Groups, Mechanism, Round};
use super::{DiscoveryError, GroupStream};
use axum::http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue};
use fetch::{Caller, Fetcher, Get};
use http_config::Secret;
use scrape_config::http::HttpClient;
use std::time::Duration;

const URL_LABEL: &str = "__meta_url";
/// A request may take as long as the interval, within these bounds.
const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);

struct Server {
    fetcher: Fetcher,
    caller: Caller,
    url: Secret,
    http: HttpClient,
    interval: Duration,
}

pub(super) fn discover(fetcher: Fetcher, caller: Caller, url: &Secret, http: &HttpClient, interval: Duration) -> GroupStream {
    poll::changes(Server { fetcher, caller, url: url.clone(), http: http.clone(), interval }, interval)
}

impl Mechanism for Server {
    async fn refresh(&mut self) -> Round {
        self.groups().await.map_or_else(Round::from, |groups| Round { parts: Some(vec![groups]), error: None })
    }
}

impl Server {
    async fn groups(&self) -> Result<Groups, DiscoveryError> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        if let Ok(seconds) = HeaderValue::try_from((self.interval.as_millis() as f64 / 1000.0).to_string()) {
            headers.insert("x-prometheus-refresh-interval-seconds", seconds);
        }
        let get = Get { url: self.url.expose(), http: &self.http, headers, body_bytes_max: super::bytes_max(&self.caller) };
        let timeout = self.interval.clamp(TIMEOUT_MIN, TIMEOUT_MAX);
        let response = tokio::time::timeout(timeout, self.fetcher.get(&self.caller, get, is_json)).await;
        let (is_json, body) = response.map_err(|_| DiscoveryError::Timeout(timeout))?.map_err(DiscoveryError::Request)?;
        if !is_json {
            return Err(DiscoveryError::NotJson);
        }
        let (is_tenant, url) = (self.caller.is_tenant(), without_credentials(self.url.expose()));
        let parsed = self.fetcher.compute(move || super::parse(&body, true, is_tenant, URL_LABEL, &url)).await?;
        parsed.map_err(|cause| DiscoveryError::InvalidResponse { cause })
    }
}

fn is_json(headers: &HeaderMap) -> bool {
    let header = headers.get(CONTENT_TYPE).and_then(|header| header.to_str().ok()).unwrap_or_default().to_ascii_lowercase();
    let (media_type, parameter) = header.split_once(';').unwrap_or((header.as_str(), "charset=utf-8"));
    media_type == "application/json" && matches!(parameter.trim(), "charset=utf-8" | "charset=\"utf-8\"")
}

/// Everyone who may list targets sees the label.
fn without_credentials(text: &str) -> String {
    let Some(mut url) = egress::parse_url(text).filter(|url| egress::basic_from_url(url).is_some()) else { return text.to_owned() };
    let _ = url.set_password(None).and(url.set_username(""));
    url.into()
}
