//! What the jobs of tenants reach.

use super::servers::{Reply, Server, certificate, ok, path, redirect};
use super::{Scraper, bearer, eventually, inline, job, oauth2, parts, source};
use crate::{FetchError, Parts};
use base::config::Address;
use egress::{ConnectError, Denial, Extent, Protected};
use scrape_config::discovery::KubernetesApi;
use scrape_config::http::{Authentication, HttpClient, Proxy, Tls, Value};
use scrape_config::source::{CA_PATH, KubernetesSource, Source, TOKEN_PATH};
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;

fn denied(denial: Denial) -> FetchError {
    ConnectError::Denied(denial).into()
}

fn forward(request: &str) -> Reply {
    path(request).strip_prefix("/to/").map_or_else(|| ok(request), redirect)
}

#[tokio::test]
async fn an_address_outside_the_source_sees_no_connection_by_any_route() {
    let (inside, outside, other_port) = (Server::start("127.0.0.2", None, forward), Server::http(ok), Server::start("127.0.0.2", None, ok));
    let ports = vec![inside.address.port()..=inside.address.port()];
    let scraper = Scraper::tenant(parts(), Source { ports, ..source("127.0.0.2/32") });
    scraper.get(&inside.url("/")).await.unwrap();
    let port = outside.address.port();
    let spellings = ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "2130706433"].map(|host| format!("http://{host}:{port}/"));
    for url in spellings.into_iter().chain([inside.url(&format!("/to/{}", outside.url("/")))]) {
        assert_eq!(scraper.get(&url).await, Err(denied(Denial::SourceNetwork)), "{url}");
    }
    let token = scraper.scrape(&job(oauth2(&outside.url("/"), inline("s"))), &inside.url("/")).await;
    assert_eq!(token, Err(FetchError::OAuth2 { cause: Box::new(denied(Denial::SourceNetwork)) }));
    assert_eq!(scraper.get(&other_port.url("/")).await, Err(denied(Denial::SourcePort)));
    let proxy = Some(Proxy { url: Some(outside.url("").into()), no_proxy: String::new(), connect_headers: Vec::new() });
    let proxied = scraper.scrape(&job(HttpClient { proxy, ..HttpClient::default() }), &inside.url("/")).await;
    assert!(matches!(proxied, Err(FetchError::Forbidden { .. })), "{proxied:?}");
    assert_eq!(Scraper::tenant(parts(), source("0.0.0.0/0")).get(&outside.url("/")).await, Err(denied(Denial::Unlisted("loopback"))));
    assert_eq!((outside.accepted(), other_port.accepted()), (0, 0));
}

#[tokio::test]
async fn the_listeners_of_the_cluster_are_denied_to_tenants_only() {
    let server = Server::http(ok);
    let table = [("localhost", Extent::Host, true), ("127.0.0.2", Extent::Port, true), ("127.0.0.2", Extent::PortIfUnresolved, false)];
    for (host, extent, is_denied) in table {
        let listener = Protected { address: Address::new(host, server.address.port()), extent, denial: Denial::KeyService };
        let parts = || {
            let listener = listener.clone();
            Parts { protected: Arc::new(move || vec![listener.clone()]), ..parts() }
        };
        let before = server.accepted();
        let result = Scraper::tenant(parts(), source("127.0.0.0/8")).get(&server.url("/")).await;
        assert_eq!((result.err(), server.accepted() == before), (is_denied.then(|| denied(Denial::KeyService)), is_denied), "{host}");
        Scraper::operator(parts()).get(&server.url("/")).await.unwrap();
    }
}

#[tokio::test]
async fn sources_share_no_connections_and_lose_them_when_they_change() {
    let server = Server::http(|request| if path(request) == "/hangs" { Reply::Send(Vec::new()) } else { ok(request) });
    let (first, kept) = (Scraper::tenant(parts(), source("127.0.0.1/32")), Source { name: "kept".to_owned(), ..source("127.0.0.1/32") });
    let second = first.clone().with_source("kept");
    first.set_sources(vec![source("127.0.0.1/32"), kept.clone()]);
    for scraper in [&first, &second, &first, &second] {
        scraper.get(&server.url("/")).await.unwrap();
    }
    assert_eq!(server.accepted(), 2);
    let (scraper, url) = (first.clone(), server.url("/hangs"));
    let running = tokio::spawn(async move { scraper.get(&url).await });
    eventually("the request has arrived", async || server.log().len() == 5).await;
    first.set_sources(vec![source("127.0.0.2/32"), kept]);
    assert_eq!(running.await.unwrap(), Err(denied(Denial::SourceNetwork)));
    second.get(&server.url("/")).await.unwrap();
    assert_eq!(server.accepted(), 2, "an unchanged source keeps its connection");
    first.set_sources(Vec::new());
    eventually("all connections are closed", async || server.open() == 0).await;
    assert_eq!(second.get(&server.url("/")).await, Err(FetchError::UnknownSource { name: "kept".to_owned() }));
}

/// A source with a token, and the servers of its cluster.
struct Cluster {
    scraper: Scraper,
    api: Server,
    kubelet: Server,
    /// Has a port that may get the token on Kubernetes nodes.
    node: Server,
    /// Has a certificate from the CA of the source, too.
    pod: Server,
    dir: TempDir,
}

impl Cluster {
    fn new(is_api_genuine: bool) -> Self {
        Self::with(is_api_genuine, "", false)
    }

    fn with(is_api_genuine: bool, api_server_name: &str, omits_token_over_http: bool) -> Self {
        let ((acceptor, pem), dir) = (certificate(), tempfile::tempdir().unwrap());
        let api = Server::start("127.0.0.1", Some(if is_api_genuine { acceptor.clone() } else { certificate().0 }), forward);
        let (kubelet, pod) = (Server::start("127.0.0.1", Some(certificate().0), ok), Server::start("127.0.0.1", Some(acceptor), ok));
        let node = Server::start("127.0.0.1", Some(certificate().0), ok);
        fs::write(dir.path().join("token"), "hunter2\n").unwrap();
        fs::write(dir.path().join("ca"), pem).unwrap();
        let kubernetes = Some(KubernetesSource {
            api: KubernetesApi::Server { url: api.url(""), http: Box::new(bearer(inline("discovery"))) },
            scrape_token_file: Some(dir.path().join("token")),
            ca_file: Some(dir.path().join("ca")),
            token_recipients: vec![("127.0.0.1/32".parse().unwrap(), kubelet.address.port()..=kubelet.address.port())],
            token_node_ports: vec![node.address.port()..=node.address.port()],
            api_server_name: api_server_name.to_owned(),
            omits_token_over_http,
            monitors: Vec::new(),
        });
        Self { scraper: Scraper::tenant(parts(), Source { kubernetes, ..source("127.0.0.1/32") }), api, kubelet, node, pod, dir }
    }

    async fn scrape_with_token(&self, url: &str) -> Result<String, FetchError> {
        let http = HttpClient { tls: Tls { insecure_skip_verify: true, ..Tls::default() }, ..bearer(Value::File(TOKEN_PATH.into())) };
        self.scraper.scrape(&job(http), url).await
    }
}

#[tokio::test]
async fn the_token_goes_only_to_the_api_server_and_the_listed_recipients() {
    let cluster = Cluster::new(true);
    let Cluster { api, kubelet, pod, .. } = &cluster;
    for (server, url) in [(api, api.url("/")), (api, "https://kubernetes.default.svc:443/m?a=b".to_owned()), (kubelet, kubelet.url("/"))] {
        cluster.scrape_with_token(&url).await.unwrap();
        assert_eq!(server.authorization().unwrap(), "Bearer hunter2", "{url}");
    }
    assert_eq!(path(&api.log()[1]), "/m?a=b");
    assert_eq!(cluster.scrape_with_token(&pod.url("/")).await, Err(denied(Denial::TokenRecipient)));
    let plain = cluster.scrape_with_token(&format!("http://{}/", kubelet.address)).await;
    assert!(matches!(plain, Err(FetchError::Forbidden { .. })), "{plain:?}");
    assert_eq!((pod.accepted(), kubelet.accepted()), (0, 1));

    cluster.scrape_with_token(&api.url(&format!("/to/{}", pod.url("/")))).await.unwrap();
    assert_eq!(pod.authorization(), None);
    let again = cluster.scrape_with_token(&pod.url("/")).await;
    assert_eq!(again, Err(denied(Denial::TokenRecipient)), "an open connection is no way around the rule");
}

#[tokio::test]
async fn the_token_goes_to_a_port_of_nodes_only_while_its_address_is_that_of_a_node() {
    let cluster = Cluster::new(true);
    let url = cluster.node.url("/");
    let list =
        |ip: &str| cluster.scraper.fetcher.change_node_addresses(|all| drop(all.insert("s".to_owned(), [ip.parse().unwrap()].into())));
    let (scraped, ()) = tokio::join!(biased; cluster.scrape_with_token(&url), async { list("127.0.0.1") });
    assert!(scraped.is_ok(), "a scrape waits for the first list: {scraped:?}");
    assert_eq!(cluster.node.authorization().unwrap(), "Bearer hunter2");
    assert_eq!(cluster.scrape_with_token(&cluster.pod.url("/")).await, Err(denied(Denial::TokenRecipient)), "another port");
    list("127.0.0.2");
    assert_eq!(cluster.scrape_with_token(&url).await, Err(denied(Denial::TokenRecipient)), "a pod has the address now");
    assert_eq!(cluster.node.log().len(), 1);
}

#[tokio::test]
async fn a_server_at_another_address_gets_the_token_only_with_a_certificate_for_the_name_of_the_api_server() {
    let (named, other) = (Cluster::with(true, "target.test", false), Cluster::with(true, "kubernetes.default.svc", false));
    for server in [&named.pod, &named.kubelet] {
        named.scrape_with_token(&server.url("/")).await.unwrap();
        assert_eq!(server.authorization().unwrap(), "Bearer hunter2");
    }
    let foreign = Server::start("127.0.0.1", Some(certificate().0), ok);
    for (cluster, server) in [(&named, &foreign), (&other, &other.pod)] {
        let result = cluster.scrape_with_token(&server.url("/")).await;
        assert!(matches!(result, Err(FetchError::NotApiServer { .. })) && server.log().is_empty(), "{result:?}");
    }
}

#[tokio::test]
async fn a_source_can_scrape_over_http_without_the_token() {
    let (cluster, plain) = (Cluster::with(true, "", true), Server::http(forward));
    cluster.scrape_with_token(&plain.url("/")).await.unwrap();
    assert_eq!(plain.authorization(), None);
    cluster.scrape_with_token(&cluster.api.url("/")).await.unwrap();
    assert_eq!(cluster.api.authorization().unwrap(), "Bearer hunter2");
}

#[tokio::test]
async fn a_tenant_cannot_turn_off_the_verification_of_the_api_server() {
    let cluster = Cluster::new(false);
    let result = cluster.scrape_with_token(&cluster.api.url("/")).await;
    assert!(matches!(result, Err(FetchError::Connection(ConnectError::Tls { .. }))) && cluster.api.log().is_empty(), "{result:?}");
}

#[tokio::test]
async fn no_other_setting_reads_the_token_and_no_setting_reads_another_file() {
    let Cluster { scraper, api, pod, dir, .. } = Cluster::new(true);
    let with_tls = |tls| HttpClient { tls, ..HttpClient::default() };
    let with_authentication = |authentication| HttpClient { authentication: Some(authentication), ..HttpClient::default() };
    let mut clients = vec![bearer(Value::File(dir.path().join("token"))), bearer(Value::File(CA_PATH.into()))];
    for file in [Value::File(TOKEN_PATH.into()), Value::File(dir.path().join("token"))] {
        clients.extend([
            HttpClient { headers: vec![("x-key".to_owned(), file.clone())], ..bearer(Value::File(TOKEN_PATH.into())) },
            with_authentication(Authentication::Basic { username: file.clone(), password: inline("p") }),
            with_authentication(Authentication::Basic { username: inline("u"), password: file.clone() }),
            with_authentication(Authentication::Header { scheme: "Other".to_owned(), credentials: file.clone() }),
            with_tls(Tls { ca: Some(file.clone()), ..Tls::default() }),
            with_tls(Tls { cert: Some(file.clone()), ..Tls::default() }),
            with_tls(Tls { key: Some(file.clone()), ..Tls::default() }),
            oauth2(&api.url("/"), file),
        ]);
    }
    for client in clients {
        let error = match scraper.scrape(&job(client.clone()), &api.url("/")).await.unwrap_err() {
            FetchError::OAuth2 { cause } => *cause,
            error => error,
        };
        assert!(matches!(error, FetchError::Forbidden { .. }), "{client:?}: {error}");
    }
    assert_eq!(api.accepted(), 0);
    scraper.scrape(&job(with_tls(Tls { ca: Some(Value::File(CA_PATH.into())), ..Tls::default() })), &pod.url("/")).await.unwrap();
}
