//! Credentials, kubeconfigs and the sources of tenants.

use super::api_server::ApiServer;
use super::{addresses, config, next, next_list, pod};
use crate::discovery::kubernetes::{KubernetesError, Lists, Watches, follow_source, groups};
use http_config::TlsVersion;
use scrape_config::discovery::{Kubernetes, KubernetesApi, Role, TargetGroup};
use scrape_config::http::{Authentication, HttpClient, Proxy, Tls, Value};
use scrape_config::source::{KubernetesSource, Source, Sources};
use serde_json::json;
use std::fs;
use std::sync::Arc;
use tokio::sync::watch;

fn pods(api: KubernetesApi) -> Lists<TargetGroup> {
    groups::follow(&Watches::default(), config(api, Role::Pod), false)
}

fn with_settings(server: &ApiServer, http: HttpClient) -> Lists<TargetGroup> {
    pods(KubernetesApi::Server { url: server.url.clone(), http: Box::new(http) })
}

fn kubeconfig(server: &ApiServer, user: &serde_json::Value) -> String {
    let config = json!({
        "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": server.url}}],
        "users": [{"name": "test", "user": user}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "own"}}],
    });
    config.to_string()
}

#[tokio::test]
async fn a_rotated_token_file_is_read_again() {
    let (server, folder) = (ApiServer::start().await, tempfile::tempdir().unwrap());
    let path = folder.path().join("token");
    fs::write(&path, "old\n").unwrap();
    server.cluster.send_modify(|cluster| cluster.authorization = Some("Bearer new"));
    let authentication = Some(Authentication::Header { scheme: "Bearer".to_owned(), credentials: Value::File(path.clone()) });
    let mut lists = with_settings(&server, HttpClient { authentication, ..HttpClient::default() });
    assert!(matches!(next(&mut lists).await, Err(KubernetesError::Refused { status: 401, .. })));
    fs::write(&path, "new\n").unwrap();
    assert_eq!(next_list(&mut lists).await, []);

    server.wait_for(|cluster| cluster.open_watches == 1).await;
    let (lists_before, requests_before) = (server.lists().len(), server.cluster.borrow().requests.len());
    fs::write(&path, "newer").unwrap();
    server.cluster.send_modify(|cluster| (cluster.authorization, cluster.ends_watches) = (Some("Bearer newer"), true));
    server.wait_for(|cluster| cluster.requests.len() > requests_before).await;
    server.cluster.send_modify(|cluster| cluster.ends_watches = false);
    server.put("pods", pod("a", "p1", "10.0.0.1"));
    assert_eq!(addresses(&next(&mut lists).await.unwrap()), ["10.0.0.1"]);
    assert_eq!(server.lists().len(), lists_before, "the watch resumes with the new token");
}

#[tokio::test]
async fn basic_authentication_headers_and_a_path_prefix_are_sent() {
    let server = ApiServer::start().await;
    server.cluster.send_modify(|cluster| cluster.authorization = Some("Basic YTpi"));
    let inline = |text: &str| Value::Inline(text.into());
    let http = Box::new(HttpClient {
        authentication: Some(Authentication::Basic { username: inline("a"), password: inline("b") }),
        headers: vec![("X-Team".to_owned(), inline("1")), ("X-Team".to_owned(), inline("2"))],
        ..HttpClient::default()
    });
    next(&mut pods(KubernetesApi::Server { url: format!("{}/prefix/", server.url), http })).await.unwrap();
    assert_eq!(server.lists(), ["/prefix/api/v1/pods?limit=500"]);
    assert_eq!(server.cluster.borrow().requests[0].1.get_all("x-team").iter().collect::<Vec<_>>(), ["1", "2"]);
}

#[tokio::test]
async fn settings_that_cannot_be_applied_are_named() {
    let server = ApiServer::start().await;
    let proxy = Some(Proxy { url: Some(server.url.clone().into()), no_proxy: String::new(), connect_headers: Vec::new() });
    let tls = Tls { min_version: Some(TlsVersion::V1_3), ..Tls::default() };
    let cases = [
        (HttpClient { proxy, ..HttpClient::default() }, "a proxy"),
        (HttpClient { tls, ..HttpClient::default() }, "tls_config.min_version TLS13"),
    ];
    for (http, setting) in cases {
        assert_eq!(next(&mut with_settings(&server, http)).await, Err(KubernetesError::Unsupported { setting }));
    }
    assert_eq!(server.lists(), [""; 0]);
}

#[tokio::test]
async fn a_refused_connection_is_named() {
    // The socket keeps its port, and does not listen.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let mut lists = pods(KubernetesApi::Server { url: socket.local_addr().unwrap().to_string(), http: Box::default() });
    assert_eq!(next(&mut lists).await.unwrap_err().to_string(), "cannot read pods from the API server: cannot connect: connection refused");
}

#[tokio::test]
async fn a_kubeconfig_is_retried_until_it_works_and_errors_do_not_quote_it() {
    let (server, folder) = (ApiServer::start().await, tempfile::tempdir().unwrap());
    let (path, new) = (folder.path().join("kubeconfig"), folder.path().join("new"));
    let write = |text: &str| fs::write(&new, text).and_then(|()| fs::rename(&new, &path)).unwrap();
    server.cluster.send_modify(|cluster| cluster.authorization = Some("Bearer private"));
    server.put("pods", pod("own", "p1", "10.0.0.1"));
    server.put("pods", pod("other", "p1", "10.0.0.2"));
    let config = Kubernetes { own_namespace: true, ..config(KubernetesApi::Kubeconfig(path.clone()), Role::Pod) };
    let mut lists = groups::follow(&Watches::default(), config, false);
    assert!(next(&mut lists).await.unwrap_err().to_string().contains("No such file"));
    write("users: private");
    assert_eq!(next(&mut lists).await, Err(KubernetesError::client(format!("{} is not a valid kubeconfig", path.display()))));
    let exec = json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", "echo private; exit 3"]});
    write(&kubeconfig(&server, &json!({"exec": exec})));
    assert_eq!(next(&mut lists).await, Err(KubernetesError::client("the credential plugin ended with exit status: 3")));
    fs::write(folder.path().join("token"), "private").unwrap();
    write(&kubeconfig(&server, &json!({"tokenFile": "token"})));
    assert_eq!(addresses(&next(&mut lists).await.unwrap()), ["10.0.0.1"]);
}

fn sources(api: Option<KubernetesApi>) -> Arc<Sources> {
    let cluster = |api| KubernetesSource {
        api,
        scrape_token_file: None,
        ca_file: None,
        token_recipients: Vec::new(),
        token_node_ports: Vec::new(),
        api_server_name: String::new(),
        omits_token_over_http: false,
        monitors: Vec::new(),
    };
    Arc::new(Sources { sources: vec![Source { name: "prod".to_owned(), kubernetes: api.map(cluster), ..Source::default() }] })
}

#[tokio::test]
async fn a_tenant_follows_the_api_of_its_source() {
    let (first, second, sender) = (ApiServer::start().await, ApiServer::start().await, watch::Sender::<Arc<Sources>>::default());
    first.put("pods", pod("a", "p1", "10.0.0.1"));
    second.put("pods", pod("a", "p1", "10.0.0.2"));
    let mut lists = follow_source(&Watches::default(), sender.subscribe(), "prod", &config(KubernetesApi::InCluster, Role::Pod));
    assert_eq!(next(&mut lists).await, Err(KubernetesError::UnknownSource { name: "prod".to_owned() }));
    sender.send_replace(sources(Some(first.api())));
    assert_eq!(addresses(&next(&mut lists).await.unwrap()), ["10.0.0.1"]);

    sender.send_replace(sources(Some(first.api())));
    first.put("pods", pod("a", "p1", "10.0.0.3"));
    assert_eq!(addresses(&next(&mut lists).await.unwrap()), ["10.0.0.3"]);
    assert_eq!(first.lists().len(), 1, "a reload without a change keeps the watch");

    sender.send_replace(sources(Some(second.api())));
    assert_eq!(addresses(&next(&mut lists).await.unwrap()), ["10.0.0.2"]);
    sender.send_replace(sources(None));
    assert_eq!(next(&mut lists).await, Err(KubernetesError::SourceWithoutApi { name: "prod".to_owned() }));
    for server in [first, second] {
        server.wait_for(|cluster| cluster.open_watches == 0).await;
    }
}

#[tokio::test]
async fn a_tenant_cannot_name_an_api() {
    let server = ApiServer::start().await;
    let sender = watch::Sender::new(sources(Some(server.api())));
    for api in [server.api(), KubernetesApi::Kubeconfig("kubeconfig".into())] {
        let mut lists = follow_source(&Watches::default(), sender.subscribe(), "prod", &config(api, Role::Pod));
        assert_eq!(next(&mut lists).await, Err(KubernetesError::ApiOfTenant));
    }
    assert_eq!(server.lists(), [""; 0]);
}
