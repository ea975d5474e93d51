//! What web pages of other origins can do to a node.

use crate::support::{AUTH, Caller, Node, Server, Single, flotilla, free_ports, methods, path_of};
use api::routes;
use reqwest::{Method, Response, StatusCode};
use serde_json::Value;

const OTHER_PAGE: (&str, &str) = ("origin", "http://page.example");
const READ_API: &[&str] = &[
    "rules",
    "alerts",
    "alertmanagers",
    "query",
    "query_range",
    "query_exemplars",
    "series",
    "labels",
    "label/{name}/values",
    "metadata",
    "format_query",
    "parse_query",
    "features",
    "status/buildinfo",
    "status/tsdb",
    "cardinality/label_names",
    "cardinality/label_values",
    "cardinality/active_series",
];

async fn ask(node: &Node, method: Method, path: &str, headers: &[(&str, &str)], body: &str) -> Response {
    let request = Caller::unpooled(&node.url).request(0, method, path).body(body.to_owned());
    headers.iter().fold(request, |request, (name, value)| request.header(*name, *value)).send().await.unwrap()
}

fn allowed_origin(response: &Response) -> Option<&str> {
    response.headers().get("access-control-allow-origin").map(|origin| origin.to_str().unwrap())
}

/// Creates a user with a request that needs no preflight.
async fn create_user(node: &Single, name: &str, headers: &[(&str, &str)]) -> Response {
    let headers = [headers, &[("content-type", "text/plain")]].concat();
    ask(node, Method::POST, "/access/create-user", &headers, &format!("{{\"name\":\"{name}\"}}")).await
}

#[tokio::test]
async fn with_read_only_other_origins_reach_the_read_api_and_change_nothing() {
    let node = Single::start(&["--web.cors.origin=read-only"]);
    for route in routes::all() {
        let is_read = route.path.split_once("/api/v1/").is_some_and(|(_, rest)| READ_API.contains(&rest));
        // Mimir's path of the Alertmanager configuration, which has secrets.
        let is_read = is_read && !route.path.ends_with("/mimir/api/v1/alerts");
        let (path, form) = (path_of(route, "default"), ("content-type", "application/x-www-form-urlencoded"));
        for method in methods(route).into_iter().chain([Method::OPTIONS]) {
            let response = ask(&node, method.clone(), &path, &[OTHER_PAGE, form], "").await;
            assert_eq!(allowed_origin(&response), is_read.then_some("*"), "{method} {path}");
            assert_eq!(response.status() == StatusCode::FORBIDDEN, !is_read && !method.is_safe(), "{method} {path}");
        }
    }
    let unknown = ask(&node, Method::OPTIONS, "/any/path", &[OTHER_PAGE], "").await;
    assert_eq!((unknown.status(), allowed_origin(&unknown)), (StatusCode::NO_CONTENT, None));

    let rebound = create_user(&node, "intruder", &[("host", "page.example"), OTHER_PAGE]).await;
    assert!(rebound.text().await.unwrap().contains("--web.allowed-hosts"));
    let refused = create_user(&node, "intruder", &[OTHER_PAGE]).await;
    assert!(refused.text().await.unwrap().contains("--web.cors.origin"));
    let behind_grafana = [("origin", "https://grafana.example"), ("sec-fetch-site", "same-origin")];
    for (name, headers) in [("program", &[][..]), ("page", &[("origin", node.url.as_str())]), ("proxied", &behind_grafana)] {
        assert_eq!(create_user(&node, name, headers).await.status(), StatusCode::OK, "{name}");
    }
    let users = ask(&node, Method::GET, "/access", &[], "").await.text().await.unwrap();
    assert!(users.contains("proxied") && !users.contains("intruder"), "{users}");
}

#[tokio::test]
async fn configured_origins_reach_every_route_and_other_origins_none() {
    let node = Single::start(&["--web.cors.origin=https://console\\.example"]);
    let created = create_user(&node, "a", &[("origin", "https://console.example"), ("sec-fetch-site", "cross-site")]).await;
    assert_eq!((created.status(), allowed_origin(&created)), (StatusCode::OK, Some("https://console.example")));
    assert_eq!(create_user(&node, "b", &[OTHER_PAGE]).await.status(), StatusCode::FORBIDDEN);
    assert_eq!(allowed_origin(&ask(&node, Method::GET, "/api/v1/labels", &[OTHER_PAGE], "").await), None);
}

#[tokio::test]
async fn without_access_control_a_browser_may_use_only_known_host_names() {
    let node = Single::start(&["--web.allowed-hosts=Metrics.example", "--web.external-url=https://public.example/flotilla"]);
    let page = [("user-agent", "Mozilla/5.0"), ("accept-language", "en")];
    for (number, (host, is_known)) in [
        ("rebound.example:9480", false),
        ("localhost.rebound.example", false),
        ("127.0.0.1.rebound.example", false),
        ("localhost:9480", true),
        ("ui.localhost", true),
        ("[::1]:9480", true),
        ("metrics.example.:80", true),
        ("public.example", true),
    ]
    .into_iter()
    .enumerate()
    {
        let (origin, expected) = (format!("http://{host}"), if is_known { StatusCode::OK } else { StatusCode::FORBIDDEN });
        let created = create_user(&node, &format!("page{number}"), &[("host", host), ("origin", &origin)]).await;
        assert_eq!(created.status(), expected, "{host}");
        assert_eq!(created.text().await.unwrap().contains("--web.allowed-hosts"), !is_known, "{host}");
        assert_eq!(ask(&node, Method::GET, "/access", &[("host", host), page[0], page[1]], "").await.status(), expected, "{host}");
        let proxied = [("host", host), ("user-agent", "Prometheus/3"), ("sec-fetch-site", "same-origin")];
        assert_eq!(create_user(&node, &format!("agent{number}"), &proxied).await.status(), StatusCode::OK, "{host}");
    }
}

#[tokio::test]
async fn by_default_pages_read_only_with_credentials() {
    for (flags, expected) in [(&[][..], None), (&AUTH, Some("*"))] {
        let node = Single::start(flags);
        for method in [Method::GET, Method::POST, Method::OPTIONS] {
            let response = ask(&node, method.clone(), "/api/v1/query?query=1", &[OTHER_PAGE], "").await;
            assert_eq!(allowed_origin(&response), expected, "{method} {flags:?}");
        }
    }
}

#[tokio::test]
async fn on_a_wildcard_address_a_page_cannot_use_a_foreign_name_except_to_read_in_the_place_of_prometheus() {
    let host_name = base::config::Machine::read().host_name;
    for (command, foreign_read) in [("serve", StatusCode::FORBIDDEN), ("prometheus", StatusCode::OK)] {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2));
        std::fs::write(dir.path().join("prometheus.yml"), "global: {}").unwrap();
        let addresses = [format!("--web.listen-address=0.0.0.0:{port}"), format!("--rpc.listen-address=127.0.0.1:{}", port + 1)];
        let mut process = flotilla();
        process.current_dir(&dir).args([command, "--bootstrap", "--auth=off", "--node-name=own"]).args(addresses);
        let node = Node::serving(Server::spawn(&mut process), port);
        let from_page = async |method: Method, path: &str, host: &str| {
            ask(&node, method, path, &[("host", host), ("origin", &format!("http://{host}"))], "").await
        };
        Caller::unpooled(&node.url).succeed(Method::PUT, "/cluster/workspaces/kept", "").await;
        let refused = from_page(Method::DELETE, "/workspaces/kept", "rebound.example").await;
        assert!(refused.text().await.unwrap().contains("--web.allowed-hosts"), "{command}");
        for method in [Method::GET, Method::POST] {
            let read = from_page(method, "/api/v1/query?query=1", "rebound.example").await;
            assert_eq!((read.status(), allowed_origin(&read).is_some()), (foreign_read, foreign_read.is_success()), "{command}");
        }
        for own in ["own:80", &host_name, "192.0.2.1"] {
            assert_eq!(from_page(Method::GET, "/workspaces/kept", own).await.status(), StatusCode::OK, "{command} {own}");
        }
        let program = ask(&node, Method::DELETE, "/workspaces/kept", &[("host", "proxy.example")], "").await;
        assert!(program.status().is_success(), "{command}");
    }
}

#[test]
fn compose_publishes_ports_on_loopback_only() {
    let lists = include_str!("../../../docker-compose.yml").lines().filter_map(|line| line.trim().strip_prefix("ports:"));
    let ports: Vec<Value> = lists.flat_map(|list| serde_json::from_str::<Vec<Value>>(list).unwrap()).collect();
    assert_eq!(ports.len(), 6);
    assert!(ports.iter().all(|port| port.as_str().unwrap().starts_with("127.0.0.1:")), "{ports:?}");
}
