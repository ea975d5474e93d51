//! How far the connections go that a user has configured. The egress policy applies it to resolved addresses.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Among the kept servers, it stands for those whose host is the result of a template.
pub const ANY_SERVER: &str = "*";

/// The addresses that are allowed without `--egress.allow`. Each zone includes the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Zone {
    /// For tenants.
    Public,
    /// For Kubernetes objects, and for what was stored before feature level 13.
    #[default]
    Private,
    /// For operators.
    Loopback,
}

/// The zone of an author, and the exceptions of its workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Reach {
    /// The zone of all other servers.
    pub zone: Zone,
    /// The servers that may have an address outside [`Zone::Public`], each as [`server_name`] returns it.
    pub kept: BTreeSet<String>,
}

impl From<Zone> for Reach {
    fn from(zone: Zone) -> Self {
        Self { zone, kept: BTreeSet::new() }
    }
}

impl Reach {
    /// Returns the zone in which the addresses of a server must be.
    #[must_use]
    pub fn zone_of(&self, host: &str, port: u16) -> Zone {
        // Many servers redirect from HTTP to HTTPS.
        let is_kept = self.kept.contains(&server_name(host, port)) || (port == 443 && self.kept.contains(&server_name(host, 80)));
        match self.zone {
            // Whoever controls another name could point it to the node.
            Zone::Public if is_kept && is_loopback(host) => Zone::Loopback,
            Zone::Public if is_kept || self.kept.contains(ANY_SERVER) => Zone::Private,
            zone => zone,
        }
    }
}

/// Returns `HOST:PORT`, in one spelling for each host.
#[must_use]
pub fn server_name(host: &str, port: u16) -> String {
    match address_of(host) {
        Some(ip) => std::net::SocketAddr::new(ip, port).to_string(),
        None => format!("{}:{port}", host.trim_end_matches('.').to_ascii_lowercase()),
    }
}

/// Returns the address of a host that needs no lookup.
#[must_use]
pub fn address_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok().map(|ip: IpAddr| ip.to_canonical())
}

fn is_loopback(host: &str) -> bool {
    address_of(host).map_or_else(|| host.eq_ignore_ascii_case("localhost"), |ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kept_server_opens_only_its_own_host_and_port() {
        let kept = |names: &str| Reach { zone: Zone::Public, kept: names.split(' ').map(str::to_owned).collect() };
        let reach = kept("am.internal:80 10.0.0.1:9093 [::1]:25 localhost:1");
        for (host, port, zone) in [
            ("AM.internal.", 80, Zone::Private),
            ("am.internal", 443, Zone::Private),
            ("am.internal", 8200, Zone::Public),
            ("[::ffff:10.0.0.1]", 9093, Zone::Private),
            ("10.0.0.1", 443, Zone::Public),
            ("10.0.0.2", 9093, Zone::Public),
            ("::1", 25, Zone::Loopback),
            ("localhost", 1, Zone::Loopback),
            ("localhost", 2, Zone::Public),
        ] {
            assert_eq!(reach.zone_of(host, port), zone, "{host}:{port}");
        }
        assert_eq!(kept(ANY_SERVER).zone_of("localhost", 1), Zone::Private);
    }
}
