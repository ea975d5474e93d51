//! Clients for the services that the operator configures: object stores, key providers, STS and OpenID Connect issuers.

use super::{ClientError, HttpClient, Trust, builder, without_trust};
use crate::config::ProxyConfig;
use axum::http::Response;
use axum::http::header::CONTENT_TYPE;
use bytes::Bytes;
use reqwest::{Proxy, StatusCode};
use rustls::ClientConfig;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How a service is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceRoute {
    /// CAs that verify the service, or `None` for those of the system.
    pub ca_file: Option<PathBuf>,
    /// `--egress.service-proxy`.
    pub proxy: Option<ProxyConfig>,
}

impl ServiceRoute {
    /// A route without a proxy.
    #[must_use]
    pub const fn direct(ca_file: Option<PathBuf>) -> Self {
        Self { ca_file, proxy: None }
    }

    /// Returns a client like that of [`HttpClient::new`]. Reads files.
    ///
    /// # Errors
    /// The CA file cannot be used.
    pub fn client(self, timeout: Duration, answer_bytes_max: usize) -> Result<HttpClient, ClientError> {
        let tls = Trust { ca_file: self.ca_file.clone(), certificate: None }.config()?;
        self.build(tls, timeout, answer_bytes_max)
    }

    /// Returns a client for plain HTTP. It trusts no certificate and reads no file.
    ///
    /// # Errors
    /// The TLS provider cannot be set up.
    pub fn plain_client(self, timeout: Duration, answer_bytes_max: usize) -> Result<HttpClient, ClientError> {
        self.build(without_trust()?, timeout, answer_bytes_max)
    }

    fn build(self, tls: ClientConfig, timeout: Duration, answer_bytes_max: usize) -> Result<HttpClient, ClientError> {
        let proxy = self.proxy.map(Arc::new);
        let builder = proxy.iter().map(selector).fold(builder(tls), reqwest::ClientBuilder::proxy);
        Ok(HttpClient { proxy, ..HttpClient::build(builder, timeout, answer_bytes_max)? })
    }
}

/// The credentials are part of the URL, so that only requests through the proxy carry them.
fn selector(proxy: &Arc<ProxyConfig>) -> Proxy {
    let user = proxy.credentials.as_ref().and_then(|credentials| credentials.expose().split_once(':'));
    let user = user.map(|(name, password)| format!("{}:{}@", super::escape(name), super::escape(password))).unwrap_or_default();
    let url = format!("http://{user}{}", proxy.address);
    let proxy = Arc::clone(proxy);
    Proxy::custom(move |target| is_proxied(&proxy, target.host_str()).then(|| url.clone()))
}

pub(super) fn is_proxied(proxy: &ProxyConfig, host: Option<&str>) -> bool {
    host.is_some_and(|host| !proxy.bypass.iter().any(|pattern| pattern.matches(host)))
}

/// Names the proxy in a failure. Its refusal is no answer of the service, which never refuses with a web page.
pub(super) fn check_proxied(proxy: &ProxyConfig, answer: Result<Response<Bytes>, ClientError>) -> Result<Response<Bytes>, ClientError> {
    let cause = match answer {
        Ok(answer) if answer.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED => "proxy authorization required".to_owned(),
        Ok(answer) if is_refusal_page(&answer) => format!("the request was refused with status {}", answer.status()),
        Err(ClientError::NoAnswer(cause) | ClientError::ConnectionRefused(cause)) => cause,
        other => return other,
    };
    Err(ClientError::NoAnswer(format!("through the proxy {} of --egress.service-proxy: {cause}", proxy.address)))
}

fn is_refusal_page(answer: &Response<Bytes>) -> bool {
    let is_page = answer.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
    is_page && matches!(answer.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_proxy_unless_it_has_the_format_of_a_service() {
        let proxy = ProxyConfig::parse("http://proxy:1").unwrap();
        for (status, kind, is_of_proxy) in [
            (407, "", true),
            (401, "text/html", true),
            (403, "text/html; a=b", true),
            (403, "application/xml", false),
            (200, "text/html", false),
        ] {
            let answer = Response::builder().status(status).header(CONTENT_TYPE, kind).body(Bytes::new()).unwrap();
            let checked = check_proxied(&proxy, Ok(answer));
            assert_eq!(checked.is_err_and(|error| error.to_string().contains("proxy:1")), is_of_proxy, "{status} {kind}");
        }
    }
}
