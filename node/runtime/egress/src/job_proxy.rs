//! The proxies that the operator's scrape jobs name. They resolve names themselves, so no policy applies behind them.

use crate::ConnectError;
use crate::client::Stream;
use crate::redirect::{basic_from_url, user_and_password};
use axum::http::{HeaderName, HeaderValue, Uri};
use base::client::AGENT;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_config::Secret;
use hyper_util::client::legacy::connect::proxy::SocksV5;
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use std::fmt::{self, Write};
use std::net::IpAddr;
use tower::ServiceExt;
use url::{Host, Url};

/// An HTTP, HTTPS or SOCKS5 proxy.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct JobProxy {
    url: Url,
    connect_headers: Vec<(String, Secret)>,
}

impl JobProxy {
    /// Parses the URL of a proxy. Without a scheme it is an HTTP proxy.
    ///
    /// # Errors
    /// The URL or a header is not valid.
    pub fn new(url: &str, connect_headers: &[(String, Secret)]) -> Result<Self, ConnectError> {
        let url = if url.contains("://") { Url::parse(url) } else { Url::parse(&format!("http://{url}")) };
        let url = url.ok().filter(|url| url.has_host() && matches!(url.scheme(), "http" | "https" | "socks5" | "socks5h"));
        let is_valid =
            |(name, value): &(String, Secret)| HeaderName::try_from(name).is_ok() && HeaderValue::try_from(value.expose()).is_ok();
        if !connect_headers.iter().all(is_valid) {
            return Err(ConnectError::Invalid { setting: "proxy_connect_header" });
        }
        Ok(Self { url: url.ok_or(ConnectError::Invalid { setting: "the URL of the proxy" })?, connect_headers: connect_headers.to_vec() })
    }

    /// Whether the connection to the proxy itself uses TLS.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        self.url.scheme() == "https"
    }

    pub(crate) fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default()
    }

    pub(crate) fn port(&self) -> u16 {
        self.url.port_or_known_default().unwrap_or(1080)
    }

    /// Whether the proxy is sent the request itself, instead of opening a tunnel.
    pub(crate) fn forwards(&self, target: &Uri) -> bool {
        self.url.scheme().starts_with("http") && target.scheme_str() == Some("http")
    }

    pub(crate) fn authorization(&self) -> Option<HeaderValue> {
        basic_from_url(&self.url)
    }

    fn socks(&self, stream: Stream, target: Uri) -> BoxFuture<'static, Option<Stream>> {
        let mut open = Some(TokioIo::new(stream));
        let connector = tower::service_fn(move |_: Uri| std::future::ready(open.take().ok_or(ConnectError::Interrupted)));
        let mut socks = SocksV5::new(Uri::default(), connector);
        if let Some((user, password)) = user_and_password(&self.url) {
            socks = socks.with_auth(user, password);
        }
        socks.oneshot(target).map(|tunnel| tunnel.ok().map(TokioIo::into_inner)).boxed()
    }

    /// Opens a tunnel on a connection to the proxy.
    pub(crate) async fn tunnel(&self, mut stream: Stream, host: &str, port: u16) -> Result<Stream, ConnectError> {
        let failed = || ConnectError::JobProxy { cause: Box::new(ConnectError::Interrupted) };
        if self.url.scheme().starts_with("socks") {
            let target = format!("tcp://{host}:{port}").parse().map_err(|_| failed())?;
            return self.socks(stream, target).await.ok_or_else(failed);
        }
        let mut request = format!("CONNECT {host}:{port} HTTP/1.1\r\nHost: {host}:{port}\r\n");
        if let Some(basic) = self.authorization() {
            let _ = write!(request, "Proxy-Authorization: {}\r\n", basic.to_str().unwrap_or_default());
        }
        if !self.connect_headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("user-agent")) {
            let _ = write!(request, "User-Agent: {AGENT}\r\n");
        }
        for (name, value) in &self.connect_headers {
            let _ = write!(request, "{name}: {}\r\n", value.expose());
        }
        request.push_str("\r\n");
        match crate::proxy::exchange(&mut stream, &request).await.ok_or_else(failed)? {
            200..300 => Ok(stream),
            status => Err(ConnectError::JobProxyRefused { status }),
        }
    }
}

impl fmt::Debug for JobProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JobProxy").field("host", &self.host()).finish_non_exhaustive()
    }
}

/// Returns whether a `no_proxy` list exempts a URL, by the rules of Go, which always exempt loopback.
#[must_use]
pub fn is_exempt(no_proxy: &str, url: &Url) -> bool {
    let (name, ip) = match url.host() {
        Some(Host::Domain(name)) => (name, None),
        Some(Host::Ipv4(ip)) => ("", Some(IpAddr::V4(ip))),
        Some(Host::Ipv6(ip)) => ("", Some(ip.to_canonical())),
        None => return true,
    };
    let matches = |entry: &str| {
        if let Some(network) = entry.parse::<IpNet>().ok().or_else(|| entry.parse::<IpAddr>().ok().map(IpNet::from)) {
            return ip.is_some_and(|ip| network.contains(&ip));
        }
        let (host, port) = entry.rsplit_once(':').map_or((entry, None), |(host, port)| (host, Some(port)));
        let is_host = match (host.trim_matches(['[', ']']).parse::<IpAddr>(), host.trim_start_matches('*')) {
            (Ok(listed), _) => ip == Some(listed),
            (_, suffix) if suffix.starts_with('.') => name.ends_with(suffix),
            _ => !host.is_empty() && name.strip_suffix(host).is_some_and(|rest| rest.is_empty() || rest.ends_with('.')),
        };
        entry == "*" || is_host && port.is_none_or(|port| port.parse().ok() == url.port_or_known_default())
    };
    name == "localhost" || ip.is_some_and(|ip| ip.is_loopback()) || no_proxy.to_lowercase().split(',').map(str::trim).any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_has_names_domains_networks_and_ports() {
        let list = "A.test, .b.test,*.c.test,d.test:81,10.0.0.0/8,192.168.0.1:81,fd00::1,[fd00::2]:81,";
        let exempt = "a.test x.a.test x.b.test x.c.test d.test:81 10.1.1.1 192.168.0.1:81 [fd00::1] [fd00::2]:81 localhost 127.0.0.9 [::1]";
        let proxied = "xa.test b.test c.test d.test 11.0.0.1 192.168.0.1 [fd00::2] other.test";
        for (hosts, want) in [(exempt, true), (proxied, false)] {
            for host in hosts.split(' ') {
                let url = Url::parse(&format!("http://{host}/")).unwrap();
                assert_eq!((is_exempt(list, &url), is_exempt("*", &url)), (want, true), "{host}");
            }
        }
    }
}
