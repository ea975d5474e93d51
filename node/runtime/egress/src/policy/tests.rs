use super::*;

/// Nothing here opens a socket.
fn check(allow: &str, deny: &str, ip: &str, port: u16) -> Result<(), Denial> {
    check_in(Zone::Private, allow, deny, ip, port)
}

fn check_in(zone: Zone, allow: &str, deny: &str, ip: &str, port: u16) -> Result<(), Denial> {
    let rpc = ["10.0.0.1:9481".parse().unwrap(), "203.0.113.1:9481".parse().unwrap()];
    Policy::new(&EgressConfig { allow: networks(allow), deny: networks(deny), ..EgressConfig::default() }).check(
        SocketAddr::new(ip.parse().unwrap(), port),
        zone,
        &rpc,
    )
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
fn each_zone_adds_one_kind_of_address_and_the_settings_hold_in_all() {
    let kinds = [
        ([true; 3], "203.0.113.9 172.32.0.1 100.128.0.1 2001:db8::1 64:ff9b::cb00:7109"),
        ([false, true, true], "10.0.0.2 172.31.0.1 192.168.1.1 100.64.0.1 198.19.0.1 240.0.0.1 fd00::1 fec0::1 64:ff9b:1::1"),
        ([false, true, true], "::ffff:10.0.0.2 64:ff9b::a00:2 2002:a00:2::"),
        ([false, false, true], "127.0.0.1 ::1 ::ffff:127.0.0.1"),
        ([false; 3], "169.254.169.254 fd00:ec2::254 100.100.100.200 168.63.129.16 169.254.0.1 0.0.0.0 224.0.0.1"),
    ];
    let zones =
        |allow, deny, ip, port| [Zone::Public, Zone::Private, Zone::Loopback].map(|zone| check_in(zone, allow, deny, ip, port).is_ok());
    for (want, addresses) in kinds {
        for ip in addresses.split(' ') {
            assert_eq!((zones("", "", ip, 80), zones("", "0.0.0.0/0 ::/0", ip, 80)), (want, [false; 3]), "{ip}");
        }
    }
    assert_eq!(check_in(Zone::Public, "10.1.0.0/16", "", "10.2.0.1", 80), Err(Denial::Private));
    assert_eq!((zones("10.1.0.0/16", "", "10.1.0.1", 80), zones("0.0.0.0/0", "", "10.1.0.1", 80)), ([true; 3], [true; 3]));
    assert_eq!(zones("", "", "127.0.0.1", 9481), [false; 3]);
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

fn networks(text: &str) -> Vec<IpNet> {
    text.split_whitespace().map(|network| network.parse().unwrap()).collect()
}

#[test]
fn a_source_opens_only_what_it_lists_explicitly_and_deny_wins() {
    let metadata = Err(Denial::Unlisted("cloud metadata"));
    let table = [
        ("", "", "", "10.0.0.1", Err(Denial::SourceNetwork)),
        ("10.0.0.0/8", "", "", "10.0.0.1", Ok(())),
        ("10.0.0.0/8", "", "", "::ffff:10.0.0.1", Ok(())),
        ("::ffff:10.0.0.0/104", "", "", "10.0.0.1", Ok(())),
        ("10.0.0.0/8", "192.168.0.0/16", "", "192.168.0.1", Err(Denial::SourceNetwork)),
        ("127.0.0.0/8", "", "", "127.0.0.1", Ok(())),
        ("127.0.0.2/32 ::1/128", "", "", "::1", Ok(())),
        ("127.0.0.2/32 0.0.0.0/0", "", "", "127.0.0.1", Err(Denial::Unlisted("loopback"))),
        ("0.0.0.0/0", "", "", "203.0.113.9", Ok(())),
        ("0.0.0.0/0", "", "", "0.0.0.0", Err(Denial::Unlisted("unspecified"))),
        ("0.0.0.0/0", "", "", "169.254.0.1", Err(Denial::Unlisted("link-local"))),
        ("0.0.0.0/0", "", "", "169.254.169.254", metadata),
        ("0.0.0.0/0", "127.0.0.0/8", "", "127.0.0.1", Ok(())),
        ("169.254.0.0/16", "", "", "169.254.0.1", Ok(())),
        ("169.254.0.0/16", "", "", "169.254.169.254", metadata),
        ("100.64.0.0/10", "", "", "100.100.100.200", metadata),
        ("fd00::/8", "", "", "fd00:ec2::254", metadata),
        ("::/0", "", "", "64:ff9b::a9fe:a9fe", metadata),
        ("::/0", "", "", "::1", Err(Denial::Unlisted("loopback"))),
        ("10.1.2.3/32", "", "10.0.0.0/8", "10.1.2.3", Err(Denial::Configured)),
        ("127.0.0.1/32", "", "0.0.0.0/0", "127.0.0.1", Err(Denial::Configured)),
        ("10.0.0.0/8", "10.1.0.0/16", "0.0.0.0/0", "10.1.2.3", Ok(())),
    ];
    for (listed, allow, deny, ip, want) in table {
        let policy = Policy::new(&EgressConfig { allow: networks(allow), deny: networks(deny), ..EgressConfig::default() });
        let source = SourceRule { networks: networks(listed), ..SourceRule::default() };
        let result = policy.check_source(&source, SocketAddr::new(ip.parse().unwrap(), 80));
        assert_eq!(result, want, "source {listed}, allow {allow}, deny {deny}: {ip}");
    }
}

#[test]
fn ports_and_token_recipients_narrow_a_source() {
    let token_recipients = Some(vec![("10.1.0.0/16".parse().unwrap(), 10250..=10250), ("192.168.0.0/16".parse().unwrap(), 80..=80)]);
    let source = SourceRule { networks: networks("10.0.0.0/8"), ports: vec![80..=80, 10000..=11000], token_recipients };
    let table = [
        ("10.1.0.1:10250", Ok(())),
        ("10.1.0.1:81", Err(Denial::SourcePort)),
        ("10.1.0.1:10251", Err(Denial::TokenRecipient)),
        ("10.2.0.1:10250", Err(Denial::TokenRecipient)),
        ("192.168.0.1:80", Err(Denial::SourceNetwork)),
    ];
    for (address, want) in table {
        assert_eq!(Policy::new(&EgressConfig::default()).check_source(&source, address.parse().unwrap()), want, "{address}");
    }
}

#[test]
fn a_protected_listener_is_recognized_in_every_spelling() {
    let known = ["203.0.113.1:1".parse().unwrap(), "127.0.0.1:1".parse().unwrap()];
    let table = [
        ("203.0.113.1 ::ffff:203.0.113.1 64:ff9b::cb00:7101 127.0.0.1 0.0.0.0", [true, true]),
        ("10.0.0.1 127.0.0.2 fd00::1", [false, true]),
        ("203.0.113.2 2001:db8::1", [false, false]),
    ];
    for (addresses, want) in table {
        for ip in addresses.split(' ') {
            assert_eq!([false, true].map(|covers_port| may_reach(ip.parse().unwrap(), &known, covers_port)), want, "{ip}");
        }
    }
}
