//! Backlogs, stalled uploads, and requests at their limits, beside a small sender in another workspace.

mod bodies;

use super::watchdog::{Watchdog, small_cluster};
use crate::support::scrape::{Peer, flag, write};
use crate::support::{Caller, Reply, Single, Up, eventually_async, now_ms, send, send_once, series, sum_of};
use bodies::Upload;
use futures::future::join_all;
use model::limits::REMOTE_WRITE_DECODED_BYTES_MAX;
use reqwest::{Method, RequestBuilder, StatusCode};
use std::cell::Cell;
use std::io::Write;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

const CLIENTS: usize = 12;

/// Sends an upload to the workspace `default`.
fn request(caller: &Caller, node: usize, upload: &Upload) -> RequestBuilder {
    let request = caller.request(node, Method::POST, &format!("/workspaces/default{}", upload.path));
    request.header("content-type", upload.content_type).header("content-encoding", upload.encoding).body(upload.body.clone())
}

/// A sender in a workspace of its own. Its requests are as large as those of a backlog, so they fit into no remainder of the pool.
struct SmallSender {
    caller: Caller,
    path: String,
    sent: Cell<usize>,
}

impl SmallSender {
    async fn start(up: &Up) -> Self {
        let caller = Caller::new(up);
        let path = format!("/workspaces/{}/api/v1/remote_write", caller.create_workspace().await);
        assert_eq!(caller.write(0, &path, Self::series()).await.0, StatusCode::NO_CONTENT);
        Self { caller, path, sent: Cell::new(0) }
    }

    fn series() -> Vec<proto::prometheus::TimeSeries> {
        let time_ms = now_ms();
        (0..500).map(|number| series(&[("__name__", "small"), ("number", &format!("{number:0600}"))], &[(time_ms, 1.0)])).collect()
    }

    /// Writes ten times a second while `pressure` runs, and fails the test if a write is refused.
    async fn beside<T>(&self, pressure: impl Future<Output = T>) -> T {
        let mut refused = Vec::new();
        let mut slowest = Duration::ZERO;
        let is_over = Cell::new(false);
        let writes = async {
            while !is_over.get() {
                let began = Instant::now();
                let (status, text) = self.caller.write_once(0, &self.path, Self::series()).await;
                refused.extend((status != StatusCode::NO_CONTENT).then_some(text));
                slowest = slowest.max(began.elapsed());
                self.sent.set(self.sent.get() + 1);
                sleep(Duration::from_millis(100)).await;
            }
        };
        let pressure = async {
            let result = Box::pin(pressure).await;
            is_over.set(true);
            result
        };
        let (result, ()) = tokio::join!(pressure, writes);
        let _ = writeln!(std::io::stderr(), "small sender: {} of {} refused, slowest {slowest:?}", refused.len(), self.sent.get());
        assert_eq!(refused.first(), None, "{} of {} writes were refused", refused.len(), self.sent.get());
        result
    }
}

/// Delivers a backlog to all nodes, until the small sender, a scrape and a rule of the same workspace have all written for a while.
async fn backlog(nodes: u16, connections: usize) {
    let dir = tempfile::tempdir().unwrap();
    write(&dir, "a.rules", "groups: [{name: g, interval: 1s, rules: [{record: recorded, expr: vector(1)}]}]\n");
    let config = write(&dir, "prometheus.yml", &format!("rule_files: [a.rules]\n{}", Peer::start().jobs(&["job"])));
    let up = small_cluster(nodes, &dir, &[&flag(&config)]);
    let watchdogs: Vec<Watchdog> = up.node_pids().into_iter().map(Watchdog::start).collect();
    let small = SmallSender::start(&up).await;
    let caller = Caller::new(&up);
    let upload = bodies::version_1(300 << 10);
    send(request(&caller, 0, &upload)).await.expect(204);

    let delivered = Cell::new(0);
    let connection = async |number: usize| {
        loop {
            let reply = send_once(request(&caller, number % usize::from(nodes), &upload)).await;
            if reply.status == StatusCode::SERVICE_UNAVAILABLE {
                sleep(Duration::from_millis(100)).await;
            } else {
                reply.expect(204);
                delivered.set(delivered.get() + 1);
            }
        }
    };
    let began = Instant::now();
    let has_written = async |name: &str| {
        let query = format!("count_over_time({name}[{}ms]) >= 8", began.elapsed().as_millis() + 1);
        caller.get(0, "/api/v1/query", &[("query", &query)]).await.1["data"]["result"][0].is_object()
    };
    let all_have_written = eventually_async("all have written", || async {
        (small.sent.get() >= 50 && delivered.get() >= connections && has_written("up").await && has_written("recorded").await).then_some(())
    });
    let pressure = async {
        tokio::select! {
            _ = join_all((0..connections).map(&connection)) => {}
            () = all_have_written => {}
        }
        let _ = writeln!(std::io::stderr(), "backlog: {} requests in {:?}", delivered.get(), began.elapsed());
    };
    small.beside(pressure).await;
    watchdogs.iter().for_each(|watchdog| watchdog.assert_within_limit("backlog"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_backlog_on_100_connections_refuses_nobody_else() {
    Box::pin(backlog(1, 100)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_backlog_on_400_connections_refuses_nobody_else() {
    Box::pin(backlog(1, 400)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_backlog_through_three_nodes_refuses_nobody_else() {
    Box::pin(backlog(3, 400)).await;
}

/// Sends all of an upload but its last byte, or as much as the node takes before it closes the connection.
async fn stall(port: u16, upload: &Upload) -> TcpStream {
    let Upload { path, content_type, encoding, body } = upload;
    let headers = format!("host: a\r\ncontent-type: {content_type}\r\ncontent-encoding: {encoding}\r\ncontent-length: {}", body.len());
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream.write_all(format!("POST /workspaces/default{path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await.unwrap();
    let _ = stream.write_all(&body[..body.len() - 1]).await;
    stream
}

/// Sends an upload from 12 fast clients at once, and then from 12 that stall. Returns the responses of those that were not refused for others.
async fn at_its_limit(nodes: u16, upload: Upload) -> Vec<Reply> {
    let dir = tempfile::tempdir().unwrap();
    let up = small_cluster(nodes, &dir, &[]);
    let watchdogs: Vec<Watchdog> = up.node_pids().into_iter().map(Watchdog::start).collect();
    let small = SmallSender::start(&up).await;
    let caller = Caller::new(&up);
    let pressure = async {
        let mut replies = join_all((0..CLIENTS).map(|client| send_once(request(&caller, client % usize::from(nodes), &upload)))).await;
        replies.retain(|reply| reply.status != StatusCode::SERVICE_UNAVAILABLE);
        let last = send_once(request(&caller, 0, &upload)).await;
        if last.status == StatusCode::SERVICE_UNAVAILABLE && last.text().contains("lacks") && have_series_borrowed(&caller).await {
            // The first request has filled the node. Such a node need only take a quarter of the largest one.
            replies.push(send_once(request(&caller, 0, &bodies::otlp_of(REMOTE_WRITE_DECODED_BYTES_MAX / 4))).await);
        } else {
            replies.push(last);
        }
        watchdogs.iter().for_each(|watchdog| watchdog.assert_within_limit("fast clients"));
        let mut stalled: Vec<_> = (0..CLIENTS).map(|_| Box::pin(stall(up.port, &upload))).collect();
        // A stream of lines may pause for 30 s, and the next import waits for it.
        let _streams = if upload.path.ends_with("/import") {
            vec![futures::future::select_all(&mut stalled).await.0]
        } else {
            join_all(&mut stalled).await
        };
        send(request(&caller, 0, &bodies::version_1(300 << 10))).await;
        watchdogs.iter().for_each(|watchdog| watchdog.assert_within_limit("stalled clients"));
        replies
    };
    small.beside(pressure).await
}

/// Whether the series take more than their floor, which is under an eighth of a node of 512 MiB.
async fn have_series_borrowed(caller: &Caller) -> bool {
    let metrics = send(caller.request(0, Method::GET, "/metrics")).await.text();
    sum_of(&metrics, "flotilla_memory_charged_bytes", &[r#""series""#]) > f64::from(64 << 20)
}

/// Fails the test unless each request was processed. The series of a large one need not fit into the head, and a build without
/// optimization may not apply them in time.
fn assert_processed(replies: &[Reply]) {
    for reply in replies {
        let is_head_full = reply.status == StatusCode::BAD_REQUEST && reply.text().contains("memory");
        let is_late = reply.status == StatusCode::SERVICE_UNAVAILABLE && reply.text().contains("shard ");
        assert!(reply.status.is_success() || is_head_full || is_late, "{}: {}", reply.status, reply.text());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_remote_write_of_64_mib() {
    assert_processed(&at_its_limit(1, bodies::version_1(REMOTE_WRITE_DECODED_BYTES_MAX)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_remote_write_of_64_mib_through_three_nodes() {
    assert_processed(&at_its_limit(3, bodies::version_1(REMOTE_WRITE_DECODED_BYTES_MAX)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_remote_write_of_16_mib_compressed() {
    assert_processed(&at_its_limit(1, bodies::incompressible()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_remote_write_2_of_64_mib() {
    assert_processed(&at_its_limit(1, bodies::version_2(32_900, 0)).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_remote_write_2_whose_symbols_expand_beyond_the_node_gets_413() {
    for reply in at_its_limit(1, bodies::version_2(20_000, 14)).await {
        assert!(reply.expect(413).text().contains("--storage.memory"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_otlp_of_64_mib() {
    assert_processed(&at_its_limit(1, bodies::otlp_protobuf()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_otlp_of_64_mib_in_gzip() {
    assert_processed(&at_its_limit(1, bodies::otlp_protobuf().gzip()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_otlp_of_64_mib_in_json_and_gzip() {
    assert_processed(&at_its_limit(1, bodies::otlp_json().gzip()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_imports_of_16_mib_of_chunks() {
    assert_processed(&at_its_limit(1, bodies::import_chunks()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_imports_of_lines_of_10_mib() {
    assert_processed(&at_its_limit(1, bodies::import_lines()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_write_beyond_its_pool_needs_free_memory_in_the_process() {
    let node = Single::start_with("ulimit -m 200000", "127.0.0.1", &["--storage.memory=128MiB"]);
    let caller = crate::support::caller(&[&node.url]);
    send(request(&caller, 0, &bodies::version_1(8 << 20))).await.expect(204);
    let reply = send_once(request(&caller, 0, &bodies::version_1(REMOTE_WRITE_DECODED_BYTES_MAX))).await;
    assert!(reply.expect(503).text().contains("memory"));
}
