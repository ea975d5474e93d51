//! The slow log, the export of spans and debug bundles. The profiles of the optimized binary are tested in `deploy/tests`.

use crate::support::peers::run_script;
use crate::support::{Machines, PATIENCE, Single, Up, ctl, ctl_command, ctl_text, eventually, free_ports, get, key_flag, run};
use axum::Router;
use axum::http::{StatusCode, Uri};
use serde_json::json;
use std::fs;
use std::process::Command;
use std::sync::mpsc;

#[test]
fn a_bundle_has_every_node_and_no_secret_or_names_what_it_lacks() {
    let machines = Machines::new("bundle", 3);
    let mut nodes = machines.start(&["--tracing.headers=authorization=hidden-marker"]);
    let url = nodes[0].url.clone();
    eventually("all nodes are listed", || ctl(&url, &["nodes"]).ok().filter(|listed| listed[2].is_object()));
    let dir = tempfile::tempdir().unwrap();
    let bundle = |name: &str| ctl_text(&url, &["debug", "bundle", "--seconds=0", &format!("--output={}/{name}", dir.path().display())]);
    let content = |name: &str| run(Command::new("tar").arg("-xzOf").arg(dir.path().join(name))).unwrap();

    bundle("whole").unwrap();
    let whole = content("whole");
    for part in ["node.name = \"bundle-0\"", "node.name = \"bundle-1\"", "\"name\": \"bundle-1\"", "process_cpu_", "\"missing\": {}"] {
        assert!(whole.contains(part), "{part}");
    }
    assert!(!whole.contains("hidden-marker"));
    fs::write(dir.path().join("taken"), "kept").unwrap();
    assert!(bundle("taken").unwrap_err().contains("File exists"));
    assert_eq!(fs::read_to_string(dir.path().join("taken")).unwrap(), "kept");
    for (path, status) in [("profile?seconds=0", 400), ("profile?seconds=121", 400), ("heap?seconds=1", 400), ("heap?node=none", 404)] {
        assert_eq!(get(nodes[0].port, &format!("/debug/pprof/{path}")).unwrap().0, status, "{path}");
    }

    nodes[1].kill();
    let error = bundle("partial").unwrap_err();
    assert_eq!(error.matches("is unreachable").count(), 3, "{error}");
    assert!(content("partial").contains("node.name = \"bundle-0\""));
}

/// Starts a mock node that answers the routes under `/debug` with `status`, or never. Returns its URL and the requests to those routes.
async fn failing_node(status: Option<StatusCode>) -> (String, mpsc::Receiver<Uri>) {
    let (asked, requests) = mpsc::sync_channel(16);
    let answer = move |uri: Uri| async move {
        if !uri.path().starts_with("/debug") {
            let node = json!({
                "id": 1, "name": "n", "zone": "", "state": "up", "level": 11, "replicas": 0, "groupsMax": 0, "preferredLeader": 0,
                "isShortOfRoom": false, "httpAddress": "", "rpcAddress": "",
            });
            return (StatusCode::OK, json!({"status": "success", "data": [node]}).to_string());
        }
        asked.try_send(uri).unwrap();
        match status {
            Some(status) => (status, "the cause".to_owned()),
            None => std::future::pending().await,
        }
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let router = Router::new().fallback(answer);
    tokio::spawn(async move { axum::serve(listener, router).await });
    (url, requests)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_bundle_gives_up_on_a_node_only_if_it_is_unavailable() {
    for (status, expected) in [(StatusCode::SERVICE_UNAVAILABLE, 1), (StatusCode::NOT_IMPLEMENTED, 5)] {
        let (url, requests) = failing_node(Some(status)).await;
        let dir = tempfile::tempdir().unwrap();
        let error = run(ctl_command(&url, &["debug", "bundle"]).current_dir(dir.path())).unwrap_err();
        assert_eq!(error.matches("the cause").count(), 5, "{error}");
        assert_eq!(requests.try_iter().count(), expected, "{status}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_bundle_leaves_no_file() {
    let (url, requests) = failing_node(None).await;
    let dir = tempfile::tempdir().unwrap();
    let mut child = ctl_command(&url, &["debug", "bundle"]).current_dir(dir.path()).spawn().unwrap();
    let request = requests.recv_timeout(PATIENCE);
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(request.unwrap().to_string(), "/debug/status?node=1");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn a_dash_as_the_name_of_a_bundle_is_a_usage_error() {
    let url = format!("http://127.0.0.1:{}", free_ports(1));
    let output = ctl_command(&url, &["debug", "bundle", "--output", "-"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("standard output"), "{output:?}");
}

#[test]
fn a_slow_query_logs_its_stages_and_its_text_unless_the_node_encrypts() {
    for is_encrypted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let key = key_flag(&dir);
        let mut flags = vec!["--log.level=info", "--log.slow-requests=1ms"];
        flags.extend(is_encrypted.then_some(key.as_str()));
        let node = Single::start(&flags);
        assert_eq!(get(node.port, "/api/v1/query?query=sum_over_time(vector(time())[2d:1s])").unwrap().0, 200);
        let is_expected =
            |line: &&str| ["slow request", "kind=query", "workspace=default", "evaluate "].iter().all(|part| line.contains(part));
        let line = eventually("the query is logged", || node.log().lines().find(is_expected).map(str::to_owned));
        assert_eq!(line.contains("sum_over_time"), !is_encrypted, "{line}");
    }
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn the_official_protobuf_classes_read_the_spans_of_writes_queries_and_rules() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(1).to_string();
    let endpoint = format!("--tracing.endpoint=http://127.0.0.1:{port}");
    let up = Up::ready(1, &dir, &[&endpoint, "--tracing.sample-ratio=1", "--tracing.headers=x-key=a%20b"]);
    run_script("otlp_spans.py", &up, &[("PORT", &port)]);
}
