//! The egress policy: which addresses a workspace may connect to.

use base::config::EgressConfig;
use ipnet::{IpNet, Ipv4Net};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Why an address is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The address is in a range that is denied by default.
    #[error("{0} addresses are denied unless --egress.allow lists them")]
    Default(&'static str),
    /// The operator denies the address.
    #[error("the address is listed in --egress.deny")]
    Configured,
    /// The address may be the RPC listener of a node.
    #[error("the RPC ports of the nodes are always denied")]
    RpcPort,
}

const DENIED_BY_DEFAULT: [(&str, &[&str]); 5] = [
    ("loopback", &["127.0.0.0/8", "::1/128"]),
    ("link-local", &["169.254.0.0/16", "fe80::/10"]),
    ("unspecified", &["0.0.0.0/8", "::/128"]),
    ("multicast and broadcast", &["224.0.0.0/4", "255.255.255.255/32", "ff00::/8"]),
    (
        "cloud metadata",
        &[
            // Most clouds; the credentials of ECS tasks and EKS pods; AWS over IPv6
            "169.254.169.254/32",
            "169.254.170.2/32",
            "169.254.170.23/32",
            "fd00:ec2::254/128",
            "fd00:ec2::23/128",
            // Google Cloud over IPv6, Azure's host agent, Alibaba Cloud, Oracle Cloud
            "fd20:ce::254/128",
            "168.63.129.16/32",
            "100.100.100.200/32",
            "192.0.0.192/32",
        ],
    ),
];

/// Decides by the longest matching prefix. An address that no rule matches is allowed.
#[derive(Clone, Debug)]
pub struct Policy {
    /// `None` allows. Among rules of equal length the last one wins.
    rules: Vec<(IpNet, Option<Denial>)>,
}

impl Policy {
    /// Combines the default rules with the operator's.
    #[must_use]
    pub fn new(config: &EgressConfig) -> Self {
        let defaults = DENIED_BY_DEFAULT.iter().flat_map(|(name, networks)| {
            networks.iter().filter_map(|network| network.parse().ok()).map(|network| (network, Some(Denial::Default(name))))
        });
        let allowed = config.allow.iter().map(|network| (unmapped(*network), None));
        let denied = config.deny.iter().map(|network| (unmapped(*network), Some(Denial::Configured)));
        Self { rules: defaults.chain(allowed).chain(denied).collect() }
    }

    /// Checks a resolved address. `rpc` holds the addresses of the nodes' RPC listeners.
    ///
    /// A listener on a wildcard address, or behind a Kubernetes service, has addresses that no node knows. So an RPC port is denied on
    /// every address that is not public, in addition to the known ones.
    ///
    /// # Errors
    /// The address is not allowed.
    pub fn check(&self, target: SocketAddr, rpc: &[SocketAddr]) -> Result<(), Denial> {
        let ip = target.ip().to_canonical();
        for ip in std::iter::once(ip).chain(translated(ip)) {
            if rpc.iter().any(|listener| listener.port() == target.port() && (!is_public(ip) || listener.ip().to_canonical() == ip)) {
                return Err(Denial::RpcPort);
            }
            let rule = self.rules.iter().filter(|(network, _)| network.contains(&ip)).max_by_key(|(network, _)| network.prefix_len());
            if let Some((_, Some(denial))) = rule {
                return Err(*denial);
            }
        }
        Ok(())
    }
}

/// Converts a network of IPv4-mapped addresses to IPv4, the form in which addresses are compared.
fn unmapped(network: IpNet) -> IpNet {
    let IpNet::V6(v6) = network else { return network };
    let v4 = v6.addr().to_ipv4_mapped().zip(v6.prefix_len().checked_sub(96));
    v4.and_then(|(address, length)| Ipv4Net::new(address, length).ok()).map_or(network, IpNet::V4)
}

/// Returns the IPv4 address that a NAT64, 6to4 or IPv4-compatible address leads to.
fn translated(ip: IpAddr) -> Option<IpAddr> {
    let IpAddr::V6(v6) = ip else { return None };
    let join = |high: u16, low: u16| IpAddr::V4(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)));
    match v6.segments() {
        _ if v6 == Ipv6Addr::LOCALHOST || v6.is_unspecified() => None,
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0, 0, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => Some(join(high, low)),
        _ => None,
    }
}

fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => {
            let is_shared = matches!(v4.octets(), [0, ..] | [100, 64..=127, ..]);
            !(is_shared || v4.is_loopback() || v4.is_private() || v4.is_link_local())
        }
        IpAddr::V6(v6) => !(v6.is_loopback() || v6.is_unspecified() || v6.is_unique_local() || v6.is_unicast_link_local()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nothing here opens a socket.
    fn check(allow: &str, deny: &str, ip: &str, port: u16) -> Result<(), Denial> {
        let networks = |text: &str| text.split_whitespace().map(|network| network.parse().unwrap()).collect();
        let rpc = ["10.0.0.1:9481".parse().unwrap(), "203.0.113.1:9481".parse().unwrap()];
        Policy::new(&EgressConfig { allow: networks(allow), deny: networks(deny), proxy: None })
            .check(SocketAddr::new(ip.parse().unwrap(), port), &rpc)
    }

    #[test]
    fn every_default_network_parses() {
        let listed: usize = DENIED_BY_DEFAULT.iter().map(|(_, networks)| networks.len()).sum();
        assert_eq!(Policy::new(&EgressConfig::default()).rules.len(), listed);
    }

    #[test]
    fn special_addresses_are_denied_by_default_in_every_spelling() {
        let denied = [
            ("loopback", "127.0.0.1 127.255.255.254 ::1 ::ffff:127.0.0.1 ::127.0.0.1 64:ff9b::7f00:1 2002:7f00:1::"),
            ("link-local", "169.254.0.1 fe80::1 ::ffff:169.254.0.1"),
            ("unspecified", "0.0.0.0 0.1.2.3 :: ::ffff:0.0.0.0"),
            ("multicast and broadcast", "224.0.0.1 239.255.255.255 255.255.255.255 ff02::1"),
            ("cloud metadata", "169.254.169.254 ::ffff:169.254.169.254 64:ff9b::a9fe:a9fe fd00:ec2::254 100.100.100.200 168.63.129.16"),
        ];
        for (name, addresses) in denied {
            for ip in addresses.split(' ') {
                assert_eq!(check("", "", ip, 80), Err(Denial::Default(name)), "{ip}");
            }
        }
        for ip in ["10.0.0.1", "192.168.1.1", "128.0.0.1", "203.0.113.9", "2001:db8::1", "fd00::1", "64:ff9b::cb00:7109"] {
            assert_eq!(check("", "", ip, 80), Ok(()), "{ip}");
        }
    }

    #[test]
    fn the_longest_prefix_decides_and_deny_wins_a_tie() {
        let table = [
            ("127.0.0.0/8", "", "127.0.0.1", Ok(())),
            ("127.0.0.0/8", "", "::ffff:127.0.0.1", Ok(())),
            ("127.0.0.0/8", "", "::1", Err(Denial::Default("loopback"))),
            ("::1/128", "", "::1", Ok(())),
            ("127.0.0.2/32", "", "127.0.0.1", Err(Denial::Default("loopback"))),
            ("0.0.0.0/0", "", "127.0.0.1", Err(Denial::Default("loopback"))),
            ("169.254.0.0/16", "", "169.254.0.1", Ok(())),
            ("169.254.0.0/16", "", "169.254.169.254", Err(Denial::Default("cloud metadata"))),
            ("169.254.169.254/32", "", "169.254.169.254", Ok(())),
            ("", "10.0.0.0/8", "::ffff:10.1.2.3", Err(Denial::Configured)),
            ("", "::ffff:10.0.0.0/104", "10.1.2.3", Err(Denial::Configured)),
            ("10.1.0.0/16", "0.0.0.0/0", "10.1.2.3", Ok(())),
            ("10.1.0.0/16", "0.0.0.0/0", "10.2.2.3", Err(Denial::Configured)),
            ("10.0.0.0/8", "10.1.0.0/16", "10.1.2.3", Err(Denial::Configured)),
            ("127.0.0.0/8", "127.0.0.0/8", "127.0.0.1", Err(Denial::Configured)),
        ];
        for (allow, deny, ip, want) in table {
            assert_eq!(check(allow, deny, ip, 443), want, "allow {allow}, deny {deny}: {ip}");
        }
    }

    #[test]
    fn no_setting_allows_an_rpc_port() {
        let allow = "127.0.0.0/8 ::1/128 0.0.0.0/32 10.0.0.1/32 203.0.113.1/32";
        for ip in ["10.0.0.1", "10.96.0.7", "127.0.0.2", "::1", "0.0.0.0", "203.0.113.1", "::ffff:203.0.113.1"] {
            assert_eq!((check(allow, "", ip, 9481), check(allow, "", ip, 9482)), (Err(Denial::RpcPort), Ok(())), "{ip}");
        }
        assert_eq!(check("", "", "203.0.113.2", 9481), Ok(()), "another public host may use the same port");
    }
}
