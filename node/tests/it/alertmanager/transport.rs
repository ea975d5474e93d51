//! Rate limits of receivers, the proxy, settings that name files, and test notifications.

use super::{Node, Sink};
use crate::support::{Up, ctl_command, eventually_async, http};
use alerting::alertmanager::definition::wrap;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

type Log = Arc<Mutex<Vec<String>>>;

/// Starts a Slack that takes one message a second. Returns its URL and the messages that it has taken.
async fn slack() -> (String, Log) {
    let (taken, next) = (Log::default(), Arc::new(Mutex::new(Instant::now())));
    let log = Arc::clone(&taken);
    let receive = move |body: String| async move {
        let mut next = next.lock();
        if Instant::now() < *next {
            return (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "1")], "rate_limited");
        }
        *next = Instant::now() + Duration::from_secs(1);
        log.lock().push(body);
        (StatusCode::OK, [("server", "test")], "ok")
    };
    (http::serve(axum::Router::new().route("/", axum::routing::post(receive))).await + "/", taken)
}

/// Starts a proxy that tunnels to ports of 127.0.0.1. Returns its address and the heads of its requests.
async fn proxy() -> (String, Log) {
    let (listener, heads) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Log::default());
    let (address, log) = (listener.local_addr().unwrap().to_string(), Arc::clone(&heads));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut client, mut head) = (BufReader::new(stream), String::new());
            while !head.ends_with("\r\n\r\n") && client.read_line(&mut head).await.unwrap() > 0 {}
            let port: u16 = head.strip_prefix("CONNECT 127.0.0.1:").unwrap().split(' ').next().unwrap().parse().unwrap();
            log.lock().push(head);
            let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
        }
    });
    (address, heads)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eight_groups_reach_a_slack_that_takes_one_message_a_second_through_the_proxy() {
    let (dir, (url, taken), (proxy, heads)) = (tempfile::tempdir().unwrap(), slack().await, proxy().await);
    let up = Up::ready(1, &dir, &["--self-metrics.alerts=false", &format!("--egress.proxy=http://u:hunter2@{proxy}")]);
    let node = Node::of(&up, 0);
    let config = |proxy: &str| {
        format!(
            "route: {{receiver: r, group_by: [alertname], group_wait: 0s, group_interval: 1h}}\n\
             receivers: [{{name: r, slack_configs: [{{api_url: '{url}', http_config: {{proxy_url: 'http://{proxy}'}}}}]}}]\n"
        )
    };
    let (status, error) = node.send(Method::POST, "/mimir/api/v1/alerts", wrap(&config("127.0.0.1:1"), &[])).await.with_json();
    assert!(status == StatusCode::BAD_REQUEST && error.to_string().contains("line 2: proxy_url is not supported"), "{error}");
    let amp = json!({"data": BASE64_STANDARD.encode(wrap(&config("127.0.0.1:1"), &[]))}).to_string();
    let (status, error) = node.send(Method::POST, "/workspaces/default/alertmanager/definition", amp).await.with_json();
    assert!(status == StatusCode::BAD_REQUEST && error.to_string().contains("proxy_url is not supported"), "{error}");
    let own = wrap(&config(&proxy), &[]);
    eventually_async("the cluster's level allows proxy_url", || async {
        (node.send(Method::POST, "/mimir/api/v1/alerts", &own).await.status == StatusCode::CREATED).then_some(())
    })
    .await;
    let alerts: Vec<Value> = (0..8).map(|group| json!({"labels": {"alertname": format!("Group{group}")}})).collect();
    assert_eq!(node.post("alerts", alerts.into()).await.0, StatusCode::OK);
    eventually_async("all are delivered", || async { node.get("history?kind=delivered").await["events"].get(7).map(drop) }).await;
    let taken = taken.lock().clone();
    assert!(taken.len() == 8 && (0..8).all(|group| taken.concat().contains(&format!("Group{group}"))), "{taken:?}");
    assert_eq!(node.get("history?kind=failed").await["events"], json!([]));
    assert!(heads.lock()[0].contains("Proxy-Authorization: Basic dTpodW50ZXIy\r\n"));
    for path in ["/api/v1/status/flags", "/api/v1/status/config", "/alertmanager/api/v2/history"] {
        let (status, body) = node.send(Method::GET, path, "").await.with_json();
        assert!(status == StatusCode::OK && !body.to_string().contains("hunter2"), "{path}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ctl_loads_secrets_from_files_and_tests_each_integration() {
    let (dir, files, sink) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap(), Sink::start().await);
    let up = Up::ready(1, &dir, &["--self-metrics.alerts=false"]);
    let node = Node::of(&up, 0);
    let test = async |receiver: &str| node.post(&format!("receivers/test?receiver={receiver}"), Value::Null).await;
    assert_eq!(test("none").await, (StatusCode::NOT_FOUND, json!("the Alertmanager configuration of the workspace is missing")));

    let config = format!(
        "route: {{receiver: good}}\nreceivers:\n- {{name: good, webhook_configs: [{{url_file: url}}]}}\n\
         - {{name: mixed, webhook_configs: [{{url: '{}/flaky'}}, {{url_file: url}}]}}\n- {{name: empty}}\n",
        sink.url
    );
    let (status, error) = node.send(Method::POST, "/mimir/api/v1/alerts", wrap(&config, &[])).await.with_json();
    assert!(status == StatusCode::BAD_REQUEST && error.to_string().contains("reads the file on the client"), "{error}");
    let load = |text: &str| {
        let path = files.path().join("alertmanager.yml");
        std::fs::write(&path, text).unwrap();
        node.ctl(&["alertmanager", "load", path.to_str().unwrap()])
    };
    assert!(load(&config).unwrap_err().contains("line 3: url_file: "));
    std::fs::write(files.path().join("url"), format!("{}/ok?key=hunter2\n", sink.url)).unwrap();
    load(&wrap(&config, &[])).unwrap();
    load(&config).unwrap();
    assert!(!node.ctl(&["alertmanager", "show"]).unwrap().contains("hunter2"));

    assert_eq!(node.ctl(&["alertmanager", "test", "good", "team=db"]).unwrap(), "webhook[0]: delivered\n");
    assert_eq!(sink.of("FlotillaTest")[0].body["commonLabels"], json!({"alertname": "FlotillaTest", "team": "db"}));
    let mixed = ctl_command(node.url(), &["alertmanager", "test", "mixed"]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&mixed.stdout), "webhook[0]: failed: unexpected status code 503\nwebhook[1]: delivered\n");
    assert!(!mixed.status.success() && sink.of("FlotillaTest").len() == 3);
    assert!(node.ctl(&["alertmanager", "test", "other"]).unwrap_err().contains("no receiver \"other\""));
    assert_eq!([test("mixed").await.0, test("empty").await.0], [StatusCode::MULTI_STATUS, StatusCode::BAD_REQUEST]);
    assert_eq!(node.get("alerts").await, json!([]));
    eventually_async("tests are limited", || async { (test("good").await.0 == StatusCode::TOO_MANY_REQUESTS).then_some(()) }).await;
}
