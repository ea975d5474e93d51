//! Writes the URL of a target with the escaping of Prometheus, and recognizes loopback addresses.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;
use url::{Host, Url};

const fn except(mut set: AsciiSet, mut kept: &[u8]) -> AsciiSet {
    while let [first, rest @ ..] = kept {
        set = set.remove(*first);
        kept = rest;
    }
    set
}

/// A host has `@`, `?` and `#` escaped, so that an address cannot add credentials or a query to the URL.
const HOST: &AsciiSet = &except(NON_ALPHANUMERIC.remove(b'~'), b"-_.!$&'()*+,;=:[]<>\"");
const PATH: &AsciiSet = &except(NON_ALPHANUMERIC.remove(b'~'), b"-_.$&+,/:;=@");
const QUERY: &AsciiSet = &except(NON_ALPHANUMERIC.remove(b'~'), b"-_.");

pub(super) fn url(scheme: &str, host: &str, path: &str, params: &BTreeMap<&str, Vec<&str>>) -> String {
    let colon = if scheme.is_empty() { "" } else { ":" };
    let slash = if path.is_empty() || path.starts_with('/') { "" } else { "/" };
    let mut url = format!("{scheme}{colon}//{}{slash}{}", utf8_percent_encode(host, HOST), utf8_percent_encode(path, PATH));
    let escaped = |text: &str| utf8_percent_encode(text, QUERY).to_string().replace("%20", "+");
    let mut separator = "?";
    for (name, values) in params {
        for value in values {
            url.extend([separator, &escaped(name), "=", &escaped(value)]);
            separator = "&";
        }
    }
    url
}

/// Returns the host of a URL that leads to another machine.
#[must_use]
pub fn remote_host(url: &str) -> Option<String> {
    let host = Url::parse(url.split('?').next()?).ok()?.host_str()?.to_owned();
    loopback_port(url).is_none().then_some(host)
}

/// Returns the port of a URL that leads to the machine which connects to it.
#[must_use]
pub fn loopback_port(url: &str) -> Option<u16> {
    // The query of a probe can be long.
    let url = Url::parse(url.split('?').next()?).ok()?;
    let is_loopback = match url.host()? {
        Host::Domain(name) => {
            let name = name.trim_end_matches('.');
            name.rsplit('.').next() == Some("localhost") || ["localhost.localdomain", "ip6-localhost", "ip6-loopback"].contains(&name)
        }
        Host::Ipv4(address) => address.is_loopback() || address.is_unspecified(),
        Host::Ipv6(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
    };
    url.port_or_known_default().filter(|_| is_loopback)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_the_scraping_machine_are_recognized() {
        for host in ["localhost", "LOCALHOST.", "app.localhost", "127.0.0.2", "127.1", "[::1]", "[::ffff:127.0.0.1]", "0.0.0.0", "[::]"] {
            assert_eq!(loopback_port(&format!("http://{host}:9100/metrics")), Some(9100), "{host}");
        }
        let others = ["https://localhost/", "http://localhost.example/", "http://192.0.2.1/?target=localhost"];
        assert_eq!(others.map(loopback_port), [Some(443), None, None]);
    }
}
