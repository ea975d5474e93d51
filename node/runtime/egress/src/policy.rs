//! The egress policy: which addresses a workspace may connect to.

use base::config::EgressConfig;
use base::reach::Zone;
use ipnet::{IpNet, Ipv4Net};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

/// Why an address is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denial {
    /// The address is in a range that is denied by default.
    #[error("{0} addresses are denied unless --egress.allow lists them")]
    Default(&'static str),
    /// The address is not public, and a tenant has chosen it.
    #[error("private addresses are denied to tenants unless --egress.allow lists them")]
    Private,
    /// The operator denies the address.
    #[error("the address is listed in --egress.deny")]
    Configured,
    /// The address may be the RPC listener of a node.
    #[error("the RPC ports of the nodes are always denied")]
    RpcPort,
    /// The address may be the HTTP listener of a node.
    #[error("the HTTP ports of the nodes are denied to the scrapes of tenants")]
    HttpPort,
    /// The address is that of KMS or Vault.
    #[error("the key services of the cluster are denied to the scrapes of tenants")]
    KeyService,
    /// The address is in no network of the source.
    #[error("the address is outside the networks of the source")]
    SourceNetwork,
    /// The port is not one of the source.
    #[error("the port is not among the ports of the source")]
    SourcePort,
    /// The address is in a range that is denied by default, and the source has only a wider network.
    #[error("{0} addresses are denied unless the source lists them explicitly")]
    Unlisted(&'static str),
    /// The request carries the token of the source, and the address may not receive it.
    #[error("the token of the source is sent only to its API server and its token_recipients")]
    TokenRecipient,
}

/// What one source lets the scrapes of tenants reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceRule {
    /// The networks.
    pub networks: Vec<IpNet>,
    /// The ports. Empty means all.
    pub ports: Vec<RangeInclusive<u16>>,
    /// If set, an address must also be one of these recipients of the source's token.
    pub token_recipients: Option<Vec<(IpNet, RangeInclusive<u16>)>>,
}

const LOOPBACK: &str = "loopback";
const DENIED_BY_DEFAULT: [(&str, &[&str]); 5] = [
    (LOOPBACK, &["127.0.0.0/8", "::1/128"]),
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

/// Decides by the longest matching prefix. For an address that no rule matches, the zone of the author decides.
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
    pub fn check(&self, target: SocketAddr, zone: Zone, rpc: &[SocketAddr]) -> Result<(), Denial> {
        let applies = |denial: Option<Denial>| zone != Zone::Loopback || denial != Some(Denial::Default(LOOPBACK));
        let ip = target.ip().to_canonical();
        for ip in std::iter::once(ip).chain(translated(ip)) {
            if rpc.iter().any(|listener| listener.port() == target.port() && (!is_public(ip) || listener.ip().to_canonical() == ip)) {
                return Err(Denial::RpcPort);
            }
            let matching = self.rules.iter().filter(|(network, denial)| network.contains(&ip) && applies(*denial));
            match matching.max_by_key(|(network, _)| network.prefix_len()) {
                Some((_, Some(denial))) => return Err(*denial),
                None if zone == Zone::Public && !is_public(ip) => return Err(Denial::Private),
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks a resolved address against both the policy and a source.
    ///
    /// A network of the source opens a range that is denied by default only if it lies inside that range, and never overrides
    /// `--egress.deny`.
    ///
    /// # Errors
    /// The address is not allowed.
    pub(crate) fn check_source(&self, source: &SourceRule, target: SocketAddr) -> Result<(), Denial> {
        let ip = target.ip().to_canonical();
        let networks = || source.networks.iter().map(|network| unmapped(*network));
        if !networks().any(|network| network.contains(&ip)) {
            return Err(Denial::SourceNetwork);
        }
        if !source.ports.is_empty() && !source.ports.iter().any(|ports| ports.contains(&target.port())) {
            return Err(Denial::SourcePort);
        }
        for ip in std::iter::once(ip).chain(translated(ip)) {
            let matching = || self.rules.iter().filter(|(network, _)| network.contains(&ip));
            let configured = matching().filter(|(_, denial)| !matches!(denial, Some(Denial::Default(_))));
            if let Some((_, Some(denial))) = configured.max_by_key(|(network, _)| network.prefix_len()) {
                return Err(*denial);
            }
            if let Some((range, Some(Denial::Default(name)))) = matching().max_by_key(|(network, _)| network.prefix_len())
                && !networks().any(|network| network.contains(&ip) && range.contains(&network))
            {
                return Err(Denial::Unlisted(name));
            }
        }
        let is_recipient =
            |(network, ports): &(IpNet, RangeInclusive<u16>)| unmapped(*network).contains(&ip) && ports.contains(&target.port());
        match &source.token_recipients {
            Some(recipients) if !recipients.iter().any(is_recipient) => Err(Denial::TokenRecipient),
            _ => Ok(()),
        }
    }
}

/// Returns whether a connection to `ip` may arrive at a listener on the same port, which is at `known`.
///
/// With `covers_port`, every address that is not public counts too.
pub(crate) fn may_reach(ip: IpAddr, known: &[SocketAddr], covers_port: bool) -> bool {
    let ip = ip.to_canonical();
    // A connection to the unspecified address goes to loopback.
    let is_known = |ip: IpAddr| known.iter().any(|listener| listener.ip() == ip || ip.is_unspecified() && listener.ip().is_loopback());
    std::iter::once(ip).chain(translated(ip)).any(|ip| is_known(ip) || covers_port && !is_public(ip))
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

/// Returns whether an address, or the one that it leads to, is not public.
pub(crate) fn is_internal(ip: IpAddr) -> bool {
    may_reach(ip, &[], true)
}

fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => {
            // Providers and Kubernetes clusters use these reserved ranges as private networks.
            let is_reserved = matches!(v4.octets(), [0 | 240.., ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]);
            !(is_reserved || v4.is_loopback() || v4.is_private() || v4.is_link_local())
        }
        IpAddr::V6(v6) => {
            // Site-local addresses, and the prefix for a NAT64 of one's own.
            let is_reserved = matches!(v6.segments(), [0xfec0..=0xfeff, ..] | [0x64, 0xff9b, 1, ..]);
            !(is_reserved || v6.is_loopback() || v6.is_unspecified() || v6.is_unique_local() || v6.is_unicast_link_local())
        }
    }
}

#[cfg(test)]
mod tests;
