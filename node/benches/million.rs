//! What a whole node takes for a million active series of twelve labels: resident bytes a series, CPU a sample, and the time from
//! `kill -9` until it says that it is ready.
//!
//! `cargo bench -p node --bench million -- [SERIES] [SCRAPES]`; by default 1,000,000 series and 20 scrapes. Linux only: memory and
//! CPU are read off `/proc`.
#![allow(missing_docs)]
#![allow(clippy::disallowed_methods, reason = "a sender has its own clock")]

#[allow(dead_code, clippy::unwrap_used, reason = "shared with the tests")]
#[path = "../tests/it/support/launcher.rs"]
mod launcher;
#[allow(dead_code, clippy::unwrap_used, reason = "shared with the tests")]
#[path = "../tests/it/support/ports.rs"]
mod ports;
#[allow(dead_code, clippy::unwrap_used, reason = "shared with the tests")]
#[path = "../tests/it/support/process.rs"]
mod process;
#[allow(dead_code, reason = "shared with the tests")]
#[path = "../tests/it/support/wait.rs"]
mod wait;

use launcher::Node;
use prost::Message;
use proto::prometheus::{Label, Sample, TimeSeries, WriteRequest};
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Series of one target.
const PER_TARGET: usize = 1000;
/// Series of one request.
const PER_REQUEST: usize = 2000;
const CONNECTIONS: usize = 4;
const INTERVAL_MS: i64 = 15_000;
const SETTLE: Duration = Duration::from_secs(15);
const RESTARTS: usize = 3;
/// Clock ticks a second in `/proc`; the same on every Linux that user programs see.
const TICKS: f64 = 100.0;

fn labels(series: usize) -> Vec<Label> {
    let label = |name: &str, value: String| Label { name: name.into(), value };
    let (target, metric) = (series / PER_TARGET, series % PER_TARGET);
    vec![
        label("__name__", format!("service_metric_{:03}_total", metric / 4)),
        label("cluster", "production-eu-west-1".into()),
        label("container", format!("container-{}", target % 13)),
        label("device", format!("nvme{}n1", metric % 2)),
        label("environment", "production".into()),
        label("instance", format!("10.20.{}.{}:9100", target / 250, target % 250)),
        label("job", format!("job-{}", target % 20)),
        label("mode", ["idle", "system"][metric / 2 % 2].into()),
        label("namespace", format!("team-{}", target % 50)),
        label("node", format!("ip-10-20-{}-{}.compute.internal", target / 250, target % 250)),
        label("pod", format!("service-{}-7d4b9c6f5-{target:05x}", target % 20)),
        label("zone", format!("eu-west-1{}", ["a", "b", "c"][target % 3])),
    ]
}

/// Half never changes, a quarter counts, the rest walks with two decimals.
fn value(series: usize, scrape: usize) -> f64 {
    match series % 4 {
        0 | 1 => series as f64,
        2 => (scrape * (series % 97)) as f64,
        _ => ((series * 31 + scrape * scrape * 7) % 10_000) as f64 / 100.0,
    }
}

fn request(first: usize, end: usize, scrape: usize, start_ms: i64) -> Vec<u8> {
    let timeseries = (first..end).map(|series| {
        let timestamp = start_ms + scrape as i64 * INTERVAL_MS + (series / PER_TARGET) as i64 % 1000;
        TimeSeries { labels: labels(series), samples: vec![Sample { value: value(series, scrape), timestamp }], exemplars: vec![] }
    });
    let message = WriteRequest { timeseries: timeseries.collect(), metadata: vec![] };
    snap::raw::Encoder::new().compress_vec(&message.encode_to_vec()).expect("a body below 4 GiB")
}

/// Starts the node; gives the time until it was ready.
fn start(folder: &Path, port: u16) -> (Node, Duration) {
    let (began, rpc) = (Instant::now(), format!("127.0.0.1:{}", port + 1));
    let flags = ["--rpc.advertise-address", &rpc, "--initial-nodes", &rpc, "--bootstrap", "--limits.late-window=24h", "--log.level=warn"];
    let mut node = Node::start(folder, port, &flags);
    while !node.is_ready() {
        assert!(began.elapsed() < Duration::from_secs(120), "the node is not ready");
        std::thread::sleep(Duration::from_millis(5));
    }
    (node, began.elapsed())
}

impl Node {
    fn resident_bytes(&self, field: &str) -> f64 {
        self.proc_numbers("status", field)[0] as f64 * 1024.0
    }

    fn cpu_seconds(&self) -> f64 {
        let stat = self.proc_file("stat");
        let fields: Vec<&str> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
        let ticks = |at: usize| fields.get(at).and_then(|t: &&str| t.parse::<f64>().ok()).expect("a number");
        (ticks(11) + ticks(12)) / TICKS
    }
}

async fn write(node: &Node, series: usize, scrapes: usize, start_ms: i64) {
    let _ = (*base::tls::provider()).clone().install_default();
    let client = reqwest::Client::builder().tls_certs_only([]).pool_max_idle_per_host(CONNECTIONS).build().expect("a client");
    let share = series.div_ceil(CONNECTIONS).next_multiple_of(PER_REQUEST);
    for scrape in 0..scrapes {
        let senders = (0..CONNECTIONS).map(|connection| {
            let (client, url) = (client.clone(), format!("{}/api/v1/write", node.url));
            tokio::spawn(async move {
                let end = series.min((connection + 1) * share);
                for first in (connection * share..end).step_by(PER_REQUEST) {
                    let body = request(first, end.min(first + PER_REQUEST), scrape, start_ms);
                    send(&client, &url, body).await;
                }
            })
        });
        for sender in senders.collect::<Vec<_>>() {
            sender.await.expect("a sender ends well");
        }
    }
}

/// Sends one request until it is taken.
async fn send(client: &reqwest::Client, url: &str, body: Vec<u8>) {
    let body = bytes::Bytes::from(body);
    loop {
        let post = client.post(url).header("content-encoding", "snappy").header("content-type", "application/x-protobuf");
        match post.body(body.clone()).send().await {
            Ok(answer) if answer.status().is_success() => return,
            Ok(answer) if answer.status().is_server_error() => tokio::time::sleep(Duration::from_millis(50)).await,
            other => panic!("a write was not taken: {other:?}"),
        }
    }
}

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| i64::try_from(t.as_millis()).unwrap_or(0))
}

fn main() {
    let numbers: Vec<usize> = std::env::args().skip(1).filter_map(|argument| argument.parse().ok()).collect();
    let (series, scrapes) = (numbers.first().copied().unwrap_or(1_000_000), numbers.get(1).copied().unwrap_or(20).max(1));
    let mut out = std::io::stdout().lock();
    let folder = tempfile::tempdir().expect("a folder");
    let port = ports::free_ports(2);
    let (node, _) = start(folder.path(), port);
    let empty = node.resident_bytes("VmRSS");
    let (samples, per_series) = ((series * scrapes) as f64, |bytes: f64| bytes / series as f64);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("a runtime");
    let before = node.cpu_seconds();
    runtime.block_on(write(&node, series, scrapes, now_ms() - scrapes as i64 * INTERVAL_MS));
    let mut say = |what: &str, n: f64| writeln!(out, "{what:<44} {n:>10.3}").expect("written");
    say("series", series as f64);
    say("scrapes", scrapes as f64);
    say("resident bytes a series after the writes", per_series(node.resident_bytes("VmRSS")));
    say("resident bytes a series at the peak", per_series(node.resident_bytes("VmHWM")));
    std::thread::sleep(SETTLE);
    say("CPU seconds a million samples, settled", (node.cpu_seconds() - before) / samples * 1e6);
    say("resident bytes a series, settled", per_series(node.resident_bytes("VmRSS")));
    say("resident MiB of the node before any series", empty / f64::from(1 << 20));
    let mut node = node;
    for _ in 0..RESTARTS {
        node.kill();
        let (again, took) = start(folder.path(), port);
        node = again;
        say("seconds from the start after kill -9 to ready", took.as_secs_f64());
        say("resident bytes a series after the restart", per_series(node.resident_bytes("VmRSS")));
    }
    node.kill();
}
