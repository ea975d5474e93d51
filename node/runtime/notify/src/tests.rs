//! Deliveries to servers that the tests start on 127.0.0.0/8. No other address is ever given to a notifier.
#![allow(clippy::disallowed_methods, reason = "tests have real sockets")]

mod mail;
mod proxy;
mod requests;
mod servers;
mod sns;
mod tls;

use crate::{Notifier, Parts};
use alerting::receivers::{DEFAULT_TEMPLATES, Findings, Global, Message, Notification, Receiver, render};
use alerting::template::TemplateSet;
use alerting::template::notification::{Alert, Data, KeyValues};
use base::config::{Address, EgressConfig, ProxyConfig};
use base::reach::{Reach, Zone};
use egress::Policy;
use model::clock::SystemClock;
use std::sync::Arc;

/// The value of the label `text` in every message.
const HOSTILE: &str = "a\r\nBcc: other@example.org\r\n\r\n.\r\n<b>ü";

static PRIVATE: Reach = Reach { zone: Zone::Private, kept: std::collections::BTreeSet::new() };

fn notifier(allow: &[&str], rpc_port: u16) -> Notifier {
    notifier_with(allow, rpc_port, None)
}

fn notifier_with(allow: &[&str], rpc_port: u16, proxy: Option<ProxyConfig>) -> Notifier {
    let config = EgressConfig { allow: allow.iter().map(|network| network.parse().unwrap()).collect(), ..EgressConfig::default() };
    let rpc_addresses = Arc::new(move || vec![Address::new("127.0.0.1", rpc_port)]);
    Notifier::new(Parts { policy: Policy::new(&config), proxy, clock: Arc::new(SystemClock::default()), rpc_addresses, sns: None })
}

fn local_notifier() -> Notifier {
    notifier(&["127.0.0.0/8"], 1)
}

fn message(kind: &str, settings: &str) -> Message {
    let text = format!("{{name: r, {kind}_configs: [{{{settings}}}]}}");
    let (node, mut findings) = (yaml::parse(text.as_bytes(), yaml::Dialect::Configuration).unwrap().root, Findings::default());
    let receiver = Receiver::parse(&node, &Global::parse(None, &mut findings).unwrap(), &mut findings).unwrap();
    assert_eq!(findings, Findings::default());
    let mut templates = TemplateSet::new();
    templates.add("default", DEFAULT_TEMPLATES).unwrap();
    let alert = Alert { labels: [("text".to_owned(), HOSTILE.to_owned())].into(), ..Alert::default() };
    let data = Data::new("r", KeyValues::new(), vec![alert], "", "");
    let notification = Notification { id: "n1", group_key: "", data: &data, now_ms: 0, receiver_data: &KeyValues::new() };
    render(&receiver.integrations[0], &templates, &notification).unwrap()
}
