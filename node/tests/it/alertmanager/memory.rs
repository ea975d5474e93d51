//! Floods of alerts, and of clients that list them, on small nodes.

use super::{Node, Sink, config};
use crate::support::{Caller, Joined, PATIENCE, Up, ctl, eventually, eventually_async, free_ports, metric_at, now_ms, series};
use futures::future::join_all;
use reqwest::{Method, StatusCode};
use serde_json::Value;
use std::io::Write;
use std::net::TcpStream;

const MACHINE_MIB: u64 = 512;
const LISTS: [&str; 4] = ["/alertmanager/api/v2/alerts", "/alertmanager/api/v2/alerts/groups", "/api/v1/alerts", "/api/v1/rules"];

async fn store_series(caller: &Caller, count: usize) {
    for first in (0..count).step_by(2000) {
        let one = |n: usize| series(&[("__name__", "many"), ("job", "api"), ("pod", &format!("api-7d9c5b6f4-{n}"))], &[(now_ms(), 1.0)]);
        caller.store(0, (first..count.min(first + 2000)).map(one).collect()).await;
    }
}

async fn put_rule(node: &Node, name: &str, fields: &str) {
    let group = format!("{{name: {name}, interval: 20s, rules: [{{alert: {name}, {fields}}}]}}");
    node.succeed(Method::POST, &format!("/config/v1/rules/{name}"), group).await;
}

/// Waits until the rule `Flood` has omitted alerts, and returns their number.
async fn omitted(node: &Node) -> usize {
    let ask = || async {
        let (_, body) = node.0.get(0, "/api/v1/rules", &[("exclude_alerts", "true"), ("rule_name[]", "Flood")]).await;
        body["data"]["groups"][0]["rules"][0]["omittedAlerts"].as_u64()
    };
    eventually_async("the rule omits alerts", ask).await as usize
}

/// Returns the most memory in MiB that a node has had, without the pages of its binary.
fn peak_mib(up: &Up, number: u16) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", up.node_pid(number).as_raw_nonzero())).unwrap();
    let kib = |name| status.lines().find_map(|line| line.strip_prefix(name)?.trim().strip_suffix(" kB")?.parse::<u64>().ok()).unwrap();
    (kib("VmHWM:") - kib("RssFile:")) >> 10
}

/// Returns how many alerts a list has, or `None` if the node asks the client to try again.
async fn count_listed(caller: &Caller, node: usize, path: &str) -> Option<usize> {
    let response = caller.request(node, Method::GET, path).timeout(3 * PATIENCE).send().await.unwrap();
    let status = response.status();
    let body = response.text().await.unwrap();
    if status == StatusCode::SERVICE_UNAVAILABLE && body.contains("--query.memory") {
        return None;
    }
    assert_eq!(status, StatusCode::OK, "{path}: {body}");
    Some(body.matches(r#""pod":"api-"#).count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_rule_that_matches_100000_series_and_its_readers_kill_no_node() {
    const SERIES: usize = 100_000;
    let dir = tempfile::tempdir().unwrap();
    let sink = Sink::start().await;
    let mut up = crate::overload::small_cluster(3, &dir, &["--self-metrics.interval=0", "--query.lookback-delta=1h"]);
    let pids = up.node_pids();
    let node = Node::of(&up, 0);
    let caller = Caller::new(&up);
    node.load(&config(&sink)).await;
    store_series(&caller, SERIES).await;
    put_rule(&node, "Flood", "expr: many, labels: {severity: page}, annotations: {summary: '{{ $labels.pod }} is failing'}").await;
    let admitted = SERIES - omitted(&node).await;
    assert!(admitted > 30_000, "{admitted}");
    assert_eq!(sink.wait("Flood", 1).await[0].body["alerts"].as_array().unwrap().len(), admitted);

    let stall = |index: usize| {
        let mut stream = TcpStream::connect(("127.0.0.1", up.port + 2 * (index as u16 % 2))).unwrap();
        write!(stream, "GET {} HTTP/1.1\r\nhost: a\r\n\r\n", LISTS[index / 2 % LISTS.len()]).unwrap();
        stream
    };
    let stalled: Vec<TcpStream> = (0..8).map(stall).collect();
    put_rule(&node, "Canary", "expr: vector(1)").await;
    let counts = join_all((0..16).map(|index| count_listed(&caller, index % 2, LISTS[index / 2 % LISTS.len()]))).await;
    assert!(counts.contains(&Some(admitted)) && counts.iter().flatten().all(|count| *count == admitted), "{counts:?} of {admitted}");
    sink.wait("Canary", 1).await;
    drop(stalled);
    let peaks = [1, 2, 3].map(|number| peak_mib(&up, number));
    assert!(peaks.iter().all(|peak| *peak < MACHINE_MIB) && up.node_pids() == pids, "{peaks:?} MiB");

    up.kill(1..=3);
    assert_eq!(SERIES - omitted(&node).await, admitted);
    let restarted = [1, 2, 3].map(|number| peak_mib(&up, number));
    assert!(restarted.iter().all(|peak| *peak < MACHINE_MIB), "{restarted:?} MiB");
    assert!(sink.statuses("Flood").iter().all(|status| status == "firing"));
    let _ = writeln!(std::io::stderr(), "{admitted} alerts, peaks of {peaks:?} MiB, and of {restarted:?} MiB after a restart");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_the_smallest_replica_limits_the_alerts_of_all() {
    const SERIES: usize = 400;
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--storage.memory=1GiB", "--self-metrics.interval=0"]);
    let node = Node::of(&up, 0);
    put_rule(&node, "Flood", &format!("expr: many, annotations: {{text: {}}}", "x".repeat(60_000))).await;
    let join = |name, flags: [&str; 2]| {
        Joined::start_with(free_ports(2), name, &dir, up.port + 1, &[flags[0], flags[1], "--self-metrics.interval=0"])
    };
    let _large = join("large", ["--storage.memory=1GiB", "--query.memory=1GiB"]);
    let small = join("small", ["--storage.memory=64MiB", "--query.memory=8MiB"]);
    eventually("every group has three replicas", || {
        let has_three = |shard: &Value| shard["replicas"].as_array().is_some_and(|replicas| replicas.len() == 3);
        ctl(node.url(), &["shards"]).ok()?.as_array()?.iter().all(has_three).then_some(())
    });
    store_series(&node, SERIES).await;
    let admitted = SERIES - omitted(&node).await;
    let pool_bytes = eventually("the pool is reported", || metric_at(small.port, "flotilla_alert_memory_limit_bytes"));
    assert!((pool_bytes * 2 / 5..=pool_bytes / 2).contains(&(admitted as u64 * 60_000)), "{admitted} alerts in {pool_bytes} bytes");
    eventually("the small node holds them", || {
        metric_at(small.port, "flotilla_alert_memory_bytes").filter(|bytes| *bytes > pool_bytes * 2 / 5)
    });
}
