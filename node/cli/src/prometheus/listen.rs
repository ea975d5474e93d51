//! Reads `--web.listen-address` as Go does.

use super::FlagError;
use base::config::Address;
use std::net::Ipv6Addr;

pub(super) const FLAG: &str = "web.listen-address";

/// Also accepts any host in brackets, the zone of an IPv6 address, and the name of a service for the port.
pub(super) fn parse(text: &str) -> Result<Address, FlagError> {
    let invalid = || FlagError::Value { flag: FLAG.to_owned(), expected: "HOST:PORT or :PORT, with an IPv6 address in brackets" };
    let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
    let port = port.parse().ok().or_else(|| port_of_service(port)).ok_or_else(invalid)?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).or((!host.contains(':')).then_some(host));
    let address = Address::new(host.map(|host| if host.is_empty() { "::" } else { host }).ok_or_else(invalid)?, port);
    let plain = without_zone(&address);
    Address::parse(&plain.to_string()).map_err(|_| invalid())?;
    // The kernel ignores the zone of any other address, and the resolver refuses it.
    Ok(if plain.host().parse().is_ok_and(|host: Ipv6Addr| host.is_unicast_link_local()) { address } else { plain })
}

/// Returns the address that stands for all in the node's settings. A public one decides how the node treats host names.
pub(super) fn main_address(addresses: &[Address]) -> Option<Address> {
    addresses.iter().find(|address| !address.is_loopback()).or(addresses.first()).map(without_zone)
}

fn without_zone(address: &Address) -> Address {
    Address::new(address.host().split('%').next().unwrap_or_default(), address.port())
}

fn port_of_service(name: &str) -> Option<u16> {
    let services = std::fs::read_to_string("/etc/services").unwrap_or_default() + "\nhttp 80/tcp\nhttps 443/tcp";
    let mut entries = services.lines().map(|line| line.split('#').next().unwrap_or_default().split_whitespace().collect::<Vec<_>>());
    entries.find_map(|words| words.get(1)?.strip_suffix("/tcp").filter(|_| words.contains(&name))?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_go_is_read() {
        for (text, read) in [
            (":1", "[::]:1"),
            ("[localhost]:1", "localhost:1"),
            ("[fe80::1%eth0]:1", "[fe80::1%eth0]:1"),
            ("[::1%lo]:1", "[::1]:1"),
            ("a:https", "a:443"),
        ] {
            assert_eq!(parse(text).unwrap().to_string(), read);
        }
        assert!(["9090", "::1:9090", "a b:1", "http://a:1", ":no-such-service"].into_iter().all(|text| parse(text).is_err()));
        let addresses = ["localhost:1", "[fe80::1%eth0]:2"].map(|text| parse(text).unwrap());
        assert_eq!(main_address(&addresses), Some(Address::new("fe80::1", 2)));
    }
}
