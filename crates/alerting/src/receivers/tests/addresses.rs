//! Mail address lists.

use super::*;
use crate::alertmanager::definition::{Definition, wrap};

fn addresses(text: &str) -> Result<String, AddressError> {
    let address = |mailbox: &Mailbox| format!("{}@{}", mailbox.local_part, mailbox.domain);
    Mailbox::parse_list(text).map(|list| list.iter().map(address).collect::<Vec<_>>().join(" "))
}

#[test]
fn every_form_that_alertmanager_sends_to_is_read() {
    for (text, want) in [
        ("Alerts (prod) <a@example.org>", "a@example.org"),
        ("a@example.org (Alerts, (nested) \\) <b@c>)", "a@example.org"),
        ("\"Doe, \\\"J\\\" <x@y>\" <j@d.test>, J. Q. Public <q@d.test> (home)", "j@d.test q@d.test"),
        ("On call: a@x, B <b@x>; (night), Nobody:;, c@x", "a@x b@x c@x"),
        (",a@x,, b@x , ,", "a@x b@x"),
        ("<a+tag@localhost>", "a+tag@localhost"),
        ("=?utf-8?q?J=C3=B6rg?= <j@x>, Jörg<k@x>, [prod] Alerts <l@x>", "j@x k@x l@x"),
        ("\"plain\"@x, \"a b\\\"\"@x, o'neil/=?{}@x_y", "plain@x \"a b\\\"\"@x o'neil/=?{}@x_y"),
        ("a@[192.0.2.1], b@[IPv6:2001:db8::1], c@[2001:db8::1]", "a@[192.0.2.1] b@[IPv6:2001:db8::1] c@[IPv6:2001:db8::1]"),
        ("jörg@bücher.test", "jörg@xn--bcher-kva.test"),
        ("\ta@ x\n", "a@x"),
    ] {
        assert_eq!(addresses(text).as_deref(), Ok(want), "{text}");
    }
    let names = Mailbox::parse_list("Älerts (prod) <a@x>, b@x (B), c@x").unwrap().into_iter().map(|mailbox| mailbox.name);
    assert_eq!(Vec::from_iter(names), ["Älerts (prod)", "B", ""]);
}

#[test]
fn a_malformed_list_is_an_error_and_never_loses_a_recipient() {
    for (text, want) in [
        (" , ", AddressError::Empty),
        ("Nobody:;", AddressError::Empty),
        ("alertmanager", AddressError::Item(1)),
        ("a@x b@x", AddressError::Item(1)),
        ("a@x; b@x", AddressError::Item(1)),
        ("a@x B <b@x>", AddressError::Item(1)),
        ("a@x, Doe, John <j@x>", AddressError::Item(2)),
        ("A <a@x", AddressError::Item(1)),
        ("a..b@x", AddressError::Item(1)),
        ("a@x.", AddressError::Item(1)),
        ("a\u{a0}@x", AddressError::Item(1)),
        ("a@[host]", AddressError::Item(1)),
        ("\"A <a@x>", AddressError::Unclosed('"')),
        ("a@x (A", AddressError::Unclosed(')')),
        ("Team: a@x", AddressError::Unclosed(';')),
        ("\"a\r\nRCPT TO:<b@x>\"@x", AddressError::Control),
        (&"a@x,".repeat(70_000), AddressError::TooLong),
    ] {
        assert_eq!(addresses(text), Err(want), "{text}");
    }
}

#[test]
fn a_bad_constant_address_is_refused_when_it_is_new_and_a_fault_when_it_is_stored() {
    let definition = |settings: &str| {
        let receivers = format!("receivers:\n- name: r\n  email_configs:\n  - {{smarthost: 'h:25', {settings}}}\n");
        wrap(&format!("route: {{receiver: r}}\n{receivers}"), &[]).into_bytes()
    };
    for (settings, want) in [
        ("from: 'a@x, b@x', to: c@x", "from is not a valid address list: it has more than one address"),
        ("from: a@x, to: 'b@x; c@x'", "to is not a valid address list: item 1 is neither"),
    ] {
        let want = format!("line 5: notifications to email will fail: {want}");
        assert!(Definition::parse_new(&definition(settings)).unwrap_err().to_string().contains(&want), "{want}");
        assert!(Definition::parse(&definition(settings)).unwrap().faults[0].to_string().starts_with(&want), "{want}");
    }
    let templated = "from: 'Alerts (prod) <a@x>', to: 'b@x{{ .CommonLabels.to }}'";
    assert_eq!(Definition::parse_new(&definition(templated)).unwrap().faults, []);
    let injected = message("email", &format!("smarthost: 'h:25', {templated}"), vec![alert(&[("to", "\r\nBcc: c@x")])], &KeyValues::new());
    assert_eq!(injected.unwrap_err(), RenderError::Address { field: "to", error: AddressError::Control });
}
