//! Settings of outbound connections: the egress policy, the proxies and the emergency webhook.

use super::resolve::Reader;
use super::settings as s;
use super::value::{self, ValueError};
use super::{Address, SecretText};
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use std::net::IpAddr;
use std::time::Duration;
use url::Url;

/// What a proxy cannot reach for this node: its loopback and link-local addresses, and the metadata services of clouds.
const LOCAL_HOSTS: &str =
    "localhost,*.localhost,127.0.0.0/8,::1,169.254.0.0/16,fe80::/10,fd00:ec2::/32,100.100.100.200,metadata.google.internal";

/// The operator's changes to the default egress policy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EgressConfig {
    /// Exceptions from the denied networks.
    pub allow: Vec<IpNet>,
    /// Networks that are denied in addition to the default ones.
    pub deny: Vec<IpNet>,
    /// The proxy for HTTP notifications.
    pub proxy: Option<ProxyConfig>,
    /// The proxy for the services that the operator configures.
    pub service_proxy: Option<ProxyConfig>,
}

/// An HTTP proxy that supports `CONNECT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyConfig {
    /// Where it listens.
    pub address: Address,
    /// `USER:PASSWORD` for basic authentication.
    pub credentials: Option<SecretText>,
    /// The names that the proxy may resolve.
    pub hosts: Vec<HostPattern>,
    /// The hosts that are reached without the proxy.
    pub bypass: Vec<HostPattern>,
}

impl ProxyConfig {
    /// Parses `http://[USER:PASSWORD@]HOST[:PORT]`. The lists of hosts are empty.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let url = Url::parse(text).ok().filter(|url| url.scheme() == "http" && url.path() == "/" && url.query().is_none())?;
        // The rest of a password with an unescaped `#`.
        if url.fragment().is_some() {
            return None;
        }
        let address = Address::parse_dialable(&format!("{}:{}", url.host_str()?, url.port_or_known_default()?)).ok()?;
        let user = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let credentials = (user != ":").then(|| SecretText::new(percent_decode_str(&user).decode_utf8_lossy().into_owned()));
        Some(Self { address, credentials, hosts: Vec::new(), bypass: Vec::new() })
    }
}

/// Selects hosts as a URL writes them, without resolving them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostPattern {
    /// One name, in lower case.
    Name(String),
    /// The names that end with this text, which is empty or starts with a dot.
    Suffix(String),
    /// The addresses of a network.
    Network(IpNet),
}

impl HostPattern {
    /// Returns whether the pattern selects a name or an address. An IPv6 address may have brackets.
    #[must_use]
    pub fn matches(&self, host: &str) -> bool {
        let name = host.trim_end_matches('.').to_ascii_lowercase();
        match (self, host.trim_matches(['[', ']']).parse::<IpAddr>()) {
            (Self::Name(own), Err(_)) => name == *own,
            (Self::Suffix(suffix), Err(_)) => name.ends_with(suffix),
            (Self::Network(network), Ok(address)) => network.contains(&address.to_canonical()),
            _ => false,
        }
    }
}

/// The notification that a node sends by itself when a group has no leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EmergencyConfig {
    /// The webhook. Without one, nothing is sent.
    pub webhook_url: Option<SecretText>,
    /// How long a group must have had no leader.
    pub after: Duration,
}

/// Must precede the settings of the services, which take the proxy from `reader`.
pub(super) fn read(reader: &mut Reader<'_>) -> EgressConfig {
    let hosts = reader.read(&s::EGRESS_PROXY_HOSTS, name_patterns);
    let bypass = reader.read(&s::EGRESS_NO_PROXY, host_patterns);
    let direct = [host_patterns(LOCAL_HOSTS).expect("a test parses the list"), bypass.clone()].concat();
    let service_proxy = reader.read(&s::EGRESS_SERVICE_PROXY, proxy).map(|proxy| ProxyConfig { bypass: direct, ..proxy });
    reader.service_proxy.clone_from(&service_proxy);
    let proxy = reader.read(&s::EGRESS_PROXY, proxy).map(|proxy| ProxyConfig { hosts, bypass, ..proxy });
    EgressConfig { allow: reader.read(&s::EGRESS_ALLOW, networks), deny: reader.read(&s::EGRESS_DENY, networks), proxy, service_proxy }
}

pub(super) fn read_emergency(reader: &mut Reader<'_>) -> EmergencyConfig {
    EmergencyConfig {
        webhook_url: reader.read(&s::EMERGENCY_WEBHOOK_URL, secret_url),
        after: reader.read(&s::EMERGENCY_AFTER, value::positive_duration),
    }
}

fn network(text: &str) -> Result<IpNet, ValueError> {
    let parsed = text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
    parsed.ok_or_else(|| ValueError::Network { text: text.to_owned() })
}

fn networks(text: &str) -> Result<Vec<IpNet>, ValueError> {
    value::items(text).map(network).collect()
}

fn proxy(text: &str) -> Result<Option<ProxyConfig>, ValueError> {
    if text.is_empty() { Ok(None) } else { ProxyConfig::parse(text).map(Some).ok_or(ValueError::ProxyUrl) }
}

fn name_pattern(text: &str) -> Result<HostPattern, ValueError> {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let is_name = |name: &str| name.split('.').all(is_label) && name.parse::<IpAddr>().is_err();
    let lower = text.to_ascii_lowercase();
    match lower.strip_prefix('*') {
        Some(suffix) if suffix.is_empty() || suffix.strip_prefix('.').is_some_and(is_name) => Ok(HostPattern::Suffix(suffix.to_owned())),
        None if is_name(&lower) => Ok(HostPattern::Name(lower)),
        _ => Err(ValueError::HostPattern { text: text.to_owned() }),
    }
}

fn name_patterns(text: &str) -> Result<Vec<HostPattern>, ValueError> {
    value::items(text).map(name_pattern).collect()
}

fn host_patterns(text: &str) -> Result<Vec<HostPattern>, ValueError> {
    value::items(text).map(|item| network(item).map(HostPattern::Network).or_else(|_| name_pattern(item))).collect()
}

fn secret_url(text: &str) -> Result<Option<SecretText>, ValueError> {
    match text.parse::<axum::http::Uri>() {
        Ok(url) if url.host().is_some() && matches!(url.scheme_str(), Some("http" | "https")) => Ok(Some(SecretText::new(text.to_owned()))),
        _ if text.is_empty() => Ok(None),
        _ => Err(ValueError::SecretUrl),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_cidr_ranges_or_addresses() {
        let parsed: Vec<String> = networks("10.0.0.0/8, 127.0.0.1,::1,").unwrap().iter().map(ToString::to_string).collect();
        assert_eq!(parsed, ["10.0.0.0/8", "127.0.0.1/32", "::1/128"]);
        for text in ["localhost", "10.0.0.0/33", "10.0.0.1:80"] {
            assert_eq!(networks(text), Err(ValueError::Network { text: text.to_owned() }));
        }
    }

    #[test]
    fn a_proxy_is_an_http_url_whose_password_is_never_shown() {
        let parsed = proxy("http://u:hunter%402@Proxy.example/").unwrap().unwrap();
        assert!(!format!("{parsed:?}").contains("hunter"));
        assert_eq!((parsed.address, parsed.credentials.unwrap().expose()), (Address::new("proxy.example", 80), "u:hunter@2"));
        for text in [
            "proxy:3128",
            "https://u:hunter2@proxy",
            "socks5://proxy:1080",
            "http://proxy/path",
            "http://proxy:99999",
            "http://u:1#2@proxy",
        ] {
            assert_eq!(proxy(text), Err(ValueError::ProxyUrl), "{text}");
        }
    }

    #[test]
    fn patterns_for_names_select_no_address() {
        let matches = |patterns: &str, host: &str| host_patterns(patterns).unwrap().iter().any(|pattern| pattern.matches(host));
        for (patterns, host) in [("A.test", "a.TEST."), ("*.a.test", "b.c.a.test"), ("*", "a"), ("x,10.0.0.0/8", "[::ffff:10.0.0.1]")] {
            assert!(matches(patterns, host), "{patterns} {host}");
        }
        for (patterns, host) in [("a.test", "b.a.test"), ("*.a.test", "ba.test"), ("*", "10.0.0.1"), ("*", "[::1]"), ("0.0.0.0/0", "a")] {
            assert!(!matches(patterns, host), "{patterns} {host}");
        }
        for text in ["*a.test", "a.*.test", ".a.test", "a.test:443", "10.0.0.1"] {
            assert_eq!(name_patterns(text), Err(ValueError::HostPattern { text: text.to_owned() }));
        }
    }

    #[test]
    fn local_hosts_and_metadata_services_bypass_the_service_proxy() {
        let is_local = |host: &str| host_patterns(LOCAL_HOSTS).unwrap().iter().any(|pattern| pattern.matches(host));
        for host in ["LocalHost", "127.9.9.9", "[::1]", "169.254.169.254", "169.254.170.23", "[fd00:ec2::254]", "metadata.google.internal."]
        {
            assert!(is_local(host), "{host}");
        }
        for host in ["s3.amazonaws.com", "10.0.0.1", "notlocalhost", "[fd00::1]"] {
            assert!(!is_local(host), "{host}");
        }
    }

    #[test]
    fn a_bad_webhook_url_is_not_quoted() {
        assert!(secret_url("https://user:password@hooks.example/a?token=b").unwrap().is_some());
        assert_eq!((secret_url(""), secret_url("hooks.example/token")), (Ok(None), Err(ValueError::SecretUrl)));
    }
}
