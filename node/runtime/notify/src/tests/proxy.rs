//! Deliveries through a proxy.

use super::servers::{Certificate, Server, header, response};
use super::{PRIVATE, message, notifier_with};
use base::config::{HostPattern, ProxyConfig};
use egress::{ConnectError, Denial};

fn config(proxy: &Server) -> ProxyConfig {
    ProxyConfig::parse(&format!("http://u:hunter2@{}", proxy.address)).unwrap()
}

fn targets(proxy: &Server) -> Vec<String> {
    proxy.log().iter().map(|head| head.strip_prefix("CONNECT ").unwrap().split(' ').next().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn the_proxy_gets_a_checked_address_and_the_receiver_none_of_its_credentials() {
    let Certificate { acceptor, identity, ca } = Certificate::new();
    let server = Server::http("127.0.0.1", Some(acceptor), |_| response(200, "", "")).await;
    let (proxy, port) = (Server::proxy(200, server.address).await, server.address.port());
    let client = format!("tls_config: {{{identity}, {ca}, server_name: receiver.test}}");
    let webhook = message("webhook", &format!("url: 'https://localhost:{port}/', http_config: {{{client}}}"));
    let listing = ProxyConfig { hosts: vec![HostPattern::Name("localhost".to_owned())], ..config(&proxy) };
    for proxy in [config(&proxy), listing] {
        let denied = notifier_with(&[], 1, Some(proxy.clone())).send("w", &PRIVATE, &webhook).await;
        assert_eq!(denied, Err(ConnectError::Denied(Denial::Default("loopback")).into()));
        notifier_with(&["127.0.0.1/32"], 1, Some(proxy)).send("w", &PRIVATE, &webhook).await.unwrap();
    }
    assert_eq!(targets(&proxy), [format!("127.0.0.1:{port}"), format!("localhost:{port}")]);
    assert_eq!(header(&proxy.log()[0], "Proxy-Authorization"), Some("Basic dTpodW50ZXIy"));
    assert_eq!(header(&proxy.log()[0], "User-Agent"), Some(base::client::AGENT));
    assert!(server.log().len() == 2 && !server.log().concat().to_lowercase().contains("proxy-authorization"));
}

#[tokio::test]
async fn the_operators_webhook_uses_the_proxy_and_mail_and_exempt_hosts_do_not() {
    let (server, relay) = (Server::http("127.0.0.1", None, |_| response(200, "", "")).await, Server::smtp(None, None, "").await);
    let (proxy, url) = (Server::proxy(200, server.address).await, format!("http://{}/", server.address));
    let exempt = ProxyConfig { bypass: vec![HostPattern::Network("127.0.0.0/8".parse().unwrap())], ..config(&proxy) };
    notifier_with(&["127.0.0.0/8"], 1, Some(exempt)).post_json("w", &PRIVATE, &url, Vec::new()).await.unwrap();
    let notifier = notifier_with(&["127.0.0.0/8"], 1, Some(config(&proxy)));
    let mail = message("email", &format!("to: a@b.test, from: a@b.test, smarthost: '{}', require_tls: false", relay.address));
    notifier.send("w", &PRIVATE, &mail).await.unwrap();
    assert_eq!(proxy.connections(), 0);
    notifier.post_json_for_operator(&url, String::new()).await.unwrap();
    assert_eq!((targets(&proxy), server.log().len()), (vec![server.address.to_string()], 2));
}

#[tokio::test]
async fn a_failure_of_the_proxy_is_named_and_retried() {
    let server = Server::http("127.0.0.1", None, |_| response(200, "", "")).await;
    let table = [
        (
            Server::proxy(407, server.address).await,
            "the proxy answered CONNECT with status code 407; check the credentials in --egress.proxy",
        ),
        (Server::proxy(502, server.address).await, "the proxy answered CONNECT with status code 502"),
        (Server::raw(b"hunter2\r\n\r\n").await, "cannot use the proxy in --egress.proxy: the connection ended without a valid response"),
    ];
    for (proxy, want) in table {
        let notifier = notifier_with(&["127.0.0.0/8"], 1, Some(config(&proxy)));
        let error = notifier.post_json("w", &PRIVATE, &format!("https://{}/", server.address), Vec::new()).await.unwrap_err();
        assert_eq!((error.to_string().as_str(), error.is_retriable()), (want, true));
    }
    assert_eq!(server.connections(), 0);
}
