//! Idle connections, rejected bodies and the limit of open files.

use crate::support::{Shared, Single, caller, eventually_async, metric_at, now_ms, series};
use proto::node::ProbeRequest;
use reqwest::{Method, StatusCode};
use rustix::process::{Resource, Rlimit, prlimit};
use std::io::{Read, Write};
use std::net::TcpStream;

fn idle(port: u16, count: usize, sent: &[u8]) -> Vec<TcpStream> {
    base::connections::raise_descriptor_limit();
    let connect = |_| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.write_all(sent).unwrap();
        stream
    };
    (0..count).map(connect).collect()
}

/// Writes and reads on a new connection. Each write is synced, and so updates the ledger.
async fn assert_serves(node: &Single) {
    let (caller, t) = (caller(&[&node.url]), now_ms());
    for i in 0..5 {
        let written = caller.write(0, "/api/v1/write", vec![series(&[("__name__", "m")], &[(t + i, 1.0)])]).await;
        assert_eq!(written.0, StatusCode::NO_CONTENT, "{}", node.log());
    }
    assert_eq!(caller.result(0, "m", t + 5).await[0]["value"][1], "1");
    assert!(!node.log().contains("ERROR"), "{}", node.log());
}

#[tokio::test]
async fn the_soft_limit_of_open_files_is_raised_to_the_hard_limit() {
    let node = Single::start_with("ulimit -Sn 1024 && ulimit -Hn 4096", "127.0.0.1", &[]);
    assert_eq!(node.proc_numbers("limits", "Max open files"), [4096, 4096]);
    let _idle = idle(node.port, 1050, b"");
    assert_serves(&node).await;
    assert!(metric_at(node.port, "flotilla_open_connections{listener=\"web\"}") > Some(1050));
}

#[tokio::test]
async fn idle_connections_beyond_a_low_hard_limit_make_way_for_new_clients() {
    let node = Single::start_with("ulimit -n 256", "127.0.0.1", &[]);
    assert!(node.log().contains("the limit of open files restricts connections"), "{}", node.log());
    assert_eq!(metric_at(node.port, "flotilla_connections_limit{listener=\"web\"}"), Some(96));
    let _kept_alive = idle(node.port, 100, b"GET /-/healthy HTTP/1.1\r\nhost: a\r\n\r\n");
    let _silent = (idle(node.port, 300, b""), idle(node.port + 1, 150, b""));
    assert_serves(&node).await;
    let mut rpc = cluster::peers::Peers::default().client(&format!("127.0.0.1:{}", node.port + 1)).unwrap();
    rpc.probe(ProbeRequest::default()).await.unwrap();
    assert!(metric_at(node.port, "flotilla_evicted_connections_total{listener=\"web\"}") > Some(400 - 96));
    assert!(metric_at(node.port, "flotilla_evicted_connections_total{listener=\"rpc\"}") > Some(150 - 32));
}

#[tokio::test]
async fn a_connection_survives_a_request_that_is_rejected_before_its_body_arrives() {
    let shared = Shared::node().await;
    let body = vec![b'x'; 8 << 20];
    for (path, status) in
        [("/workspaces/none/api/v1/write", 404), ("/workspaces/none/api/v1/import", 404), ("/a/b/c", 404), ("/metrics", 405)]
    {
        let head = format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
        let mut stream = idle(shared.port, 1, head.as_bytes()).remove(0);
        let mut first = [0; 12];
        stream.read_exact(&mut first).unwrap();
        assert_eq!(first, format!("HTTP/1.1 {status}").as_bytes(), "{path}");
        stream.write_all(&body).unwrap();
        stream.write_all(b"GET /-/healthy HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").unwrap();
        assert!(std::io::read_to_string(stream).unwrap().contains("HTTP/1.1 200"), "{path}");
    }
}

#[tokio::test]
async fn a_node_without_descriptors_is_not_ready_and_says_why_until_it_has_some() {
    let node = Single::start_with("ulimit -n 1024", "127.0.0.1", &["--self-metrics.interval=0"]);
    // The requests share one connection, because the node will accept no other.
    let client = &caller(&[&node.url]);
    let text = |path| async move { client.request(0, Method::GET, path).send().await.unwrap().text().await.unwrap() };
    let readiness = |part: &'static str| eventually_async(part, move || async move { text("/-/ready").await.contains(part).then_some(()) });
    readiness("is Ready").await;

    let limit = prlimit(Some(node.pid()), Resource::Nofile, Rlimit { current: Some(3), maximum: Some(1024) }).unwrap();
    let mut waiting = idle(node.port, 1, b"GET /-/healthy HTTP/1.0\r\n\r\n");
    readiness("out of file descriptors").await;
    let status = text("/cluster/status").await;
    assert!(status.contains("Node only is impaired: it is out of file descriptors."), "{status}");

    prlimit(Some(node.pid()), Resource::Nofile, limit).unwrap();
    assert!(std::io::read_to_string(waiting.remove(0)).unwrap().contains("is Healthy"));
    readiness("is Ready").await;
    assert_eq!(node.log().matches("raise the limit of open files").count(), 1, "{}", node.log());
}
