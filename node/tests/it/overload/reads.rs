//! Large answers and expensive documents, each with 12 clients at once.

use super::canary::{Canary, EGRESS};
use super::routes::{DEFINITIONS, DOCUMENTS, SERIES, routes_of};
use super::watchdog::{Watchdog, small_cluster};
use crate::support::scrape::{Peer, flag, write};
use crate::support::{Caller, PATIENCE, Up, compress, methods, now_ms, path_of, remote_write, seconds, send, series};
use api::routes::Route;
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use proto::prometheus::{Exemplar, MetricMetadata, WriteRequest};
use proto::remote_read::{LabelMatcher, Query, ReadRequest};
use reqwest::{Method, RequestBuilder, StatusCode};
use std::io::Write;
use std::time::Duration;

const CLIENTS: usize = 12;
/// The guarantee allows a page this much more than the interval of its rule.
const PAGE_DELAY_MAX: Duration = Duration::from_secs(31);
const WIDE: &str = "{i!=\"\"}";

/// One node with canaries.
struct WatchedNode {
    caller: Caller,
    watchdog: Watchdog,
    up: Up,
}

impl WatchedNode {
    fn start(dir: &tempfile::TempDir, flags: &[&str]) -> Self {
        let up = small_cluster(1, dir, &[&[EGRESS], flags].concat());
        Self { caller: Caller::new(&up), watchdog: Watchdog::start(up.node_pid(1)), up }
    }

    fn request(&self, route: &Route) -> RequestBuilder {
        let path = path_of(route, "default").replace("/label/7/", "/label/i/").replace("/shards/7/", "/shards/1/");
        self.caller.request(0, methods(route).pop().unwrap(), &path).timeout(PATIENCE * 3)
    }

    /// Sends a request from all clients. Every fourth stops reading after the head. Returns the statuses of the others.
    async fn load(&self, name: &str, request: RequestBuilder) -> Vec<StatusCode> {
        let pid = self.up.node_pid(1);
        let client = |number: usize| {
            let request = request.try_clone().unwrap();
            async move {
                let mut response = request.send().await.unwrap();
                let mut bytes = 0;
                while !number.is_multiple_of(4)
                    && let Some(chunk) = response.chunk().await.unwrap()
                {
                    bytes += chunk.len();
                }
                (bytes, response)
            }
        };
        let responses = join_all((0..CLIENTS).map(client)).await;
        let statuses: Vec<_> = responses.iter().map(|(_, response)| response.status()).collect();
        let _ = writeln!(std::io::stderr(), "{name}: {} with {} bytes", statuses[1], responses[1].0);
        self.watchdog.assert_within_limit(name);
        assert_eq!(self.up.node_pid(1), pid, "the node has restarted");
        statuses
    }

    async fn load_and_succeed(&self, name: &str, request: RequestBuilder) {
        let statuses = self.load(name, request).await;
        assert!(statuses.iter().all(StatusCode::is_success), "{name}: {statuses:?}");
    }
}

/// Stores series with long labels and exemplars, each of another metric.
pub(super) async fn store_wide_series(caller: &Caller, count: usize) {
    let padding = "x".repeat(200);
    for first in (0..count).step_by(2000) {
        let wide = |number: usize| {
            let mut one = series(&[("__name__", &format!("m{number}")), ("i", &format!("{number}{padding}"))], &[(now_ms(), 1.0)]);
            one.exemplars.push(Exemplar { labels: Vec::new(), value: 1.0, timestamp: now_ms() });
            one
        };
        caller.store(0, (first..first + 2000).map(wide).collect()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_reads_of_all_series() {
    let dir = tempfile::tempdir().unwrap();
    let node = WatchedNode::start(&dir, &["--query.lookback-delta=1h"]);
    store_wide_series(&node.caller, 60_000).await;
    let canaries = Canary::pair(&node.caller).await;
    let time_ms = now_ms();
    let matchers = vec![LabelMatcher { r#type: 1, name: "i".to_owned(), value: String::new() }];
    let queries = vec![Query { start_timestamp_ms: 0, end_timestamp_ms: time_ms, matchers, hints: None }];
    let remote_read = compress(&ReadRequest { queries, accepted_response_types: vec![0] }.encode_to_vec());
    let loads = async {
        for (name, route) in routes_of(SERIES) {
            let request = node.request(route);
            let request = match name {
                "Query" | "QueryExemplars" => request.query(&[("query", WIDE)]),
                "QueryRange" => {
                    request.query(&[("query", WIDE), ("start", &seconds(time_ms - 20_000)), ("end", &seconds(time_ms)), ("step", "1")])
                }
                "Series" | "Labels" | "Federate" => request.query(&[("match[]", WIDE)]),
                "TsdbStatus" => request.query(&[("limit", "10000")]),
                "LabelValuesCardinality" => request.query(&[("label_names[]", "i"), ("limit", "500")]),
                "ActiveSeries" => request.query(&[("selector", WIDE)]),
                "RemoteRead" => request.body(remote_read.clone()),
                "ShardDigest" => {
                    // There is no digest while a write of the canary intervenes.
                    let statuses = node.load(name, request).await;
                    assert!(statuses.contains(&StatusCode::OK) && statuses.iter().all(|status| [200, 503].contains(&status.as_u16())));
                    continue;
                }
                _ => request,
            };
            node.load_and_succeed(name, request).await;
        }
    };
    Canary::beside(&canaries, PAGE_DELAY_MAX, loads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_calls_for_the_long_values_of_a_label_take_turns() {
    let dir = tempfile::tempdir().unwrap();
    let node = WatchedNode::start(&dir, &[]);
    let long = |number: usize| series(&[("__name__", "m"), ("i", &format!("{number:02000}"))], &[(now_ms(), 1.0)]);
    for first in (0..20_000).step_by(200) {
        node.caller.store(0, (first..first + 200).map(long).collect()).await;
    }
    for (name, route) in routes_of("LabelValues LabelValues LabelValues") {
        node.load_and_succeed(name, node.request(route)).await;
    }
}

/// Stores rule files until they are refused, metadata at its limits, and a dashboard.
async fn store_definitions(caller: &Caller) {
    for file in 0.. {
        let rule = |number: usize| format!("  - {{record: 'r:{file}_{number}', expr: 'sum by (a) (rate(m{number}[5m]))'}}\n");
        let text = format!("groups:\n- name: g\n  interval: 1d\n  rules:\n{}", (0..15_000).map(rule).collect::<String>());
        let reply = caller.send(Method::PUT, &format!("/config/v1/rules/{file}"), text).await;
        if !reply.status.is_success() {
            assert!(file >= 4 && reply.text().contains("--storage.memory"), "file {file}: {}", reply.text());
            break;
        }
    }
    for request in 0..50 {
        let family = |number: usize| MetricMetadata {
            r#type: 1,
            metric_family_name: format!("m{request}_{number}"),
            help: "h".repeat(4096),
            unit: String::new(),
        };
        let message = WriteRequest { timeseries: Vec::new(), metadata: (0..1000).map(family).collect() };
        send(remote_write(caller.request(0, Method::POST, "/api/v1/write"), &message)).await.expect(204);
    }
    let panels = vec![r#"{"type":"text","title":"t"}"#; 100_000].join(",");
    caller.succeed(Method::PUT, "/workspaces/default/dashboards/7", format!(r#"{{"uid":"7","title":"t","panels":[{panels}]}}"#)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_long_queries_and_lists_of_definitions() {
    let dir = tempfile::tempdir().unwrap();
    let target = Peer::start();
    let group = |number: usize| format!("{{targets: ['127.0.0.1:{}'], labels: {{n: '{number}{}'}}}}", target.port, "x".repeat(500));
    write(&dir, "targets.yml", &format!("[{}]", (0..5000).map(group).collect::<Vec<_>>().join(",")));
    let jobs = "scrape_configs: [{job_name: j, scrape_interval: 1d, file_sd_configs: [files: [targets.yml]]}]";
    let node = WatchedNode::start(&dir, &[&flag(&write(&dir, "prometheus.yml", jobs))]);
    let canaries = Canary::pair(&node.caller).await;
    let long = vec!["(a+b+c+d+e+f+g+h)"; 4000].join("+");
    let matchers = (0..12).map(|number| format!("l{number}=~`\\pL{{1,30}}x{number}`")).collect::<Vec<_>>().join(",");
    let loads = async {
        store_definitions(&node.caller).await;
        for (name, route) in routes_of("Query").chain(routes_of(DEFINITIONS)) {
            let request = if name.ends_with("Query") { node.request(route).form(&[("query", &long)]) } else { node.request(route) };
            node.load_and_succeed(name, request).await;
        }
        let request = node.caller.request(0, Method::POST, "/api/v1/query").form(&[("query", format!("a{{{matchers}}}"))]);
        node.load_and_succeed("regular expressions", request).await;
        let alternatives = (0..20_000).map(|number| format!("a{number}.*b1")).collect::<Vec<_>>().join("|");
        let request = node.caller.request(0, Method::POST, "/api/v1/query").form(&[("query", format!("a{{b=~`{alternatives}`}}"))]);
        node.load_and_succeed("a long regular expression", request).await;
        let request = node.caller.request(0, Method::POST, "/api/v1/series").form(&[("match[]", format!("a{{b=~`{alternatives}`}}"))]);
        node.load_and_succeed("a long selector", request).await;
    };
    Canary::beside(&canaries, PAGE_DELAY_MAX, loads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_documents_that_are_expensive_to_parse() {
    let dir = tempfile::tempdir().unwrap();
    let node = WatchedNode::start(&dir, &[]);
    let canaries = Canary::pair(&node.caller).await;
    let document = |bytes: usize| Bytes::from(format!(r#"{{"a":[{}0]}}"#, r#"{"a":0},"#.repeat(bytes / 8 - 2)));
    let loads = async {
        for (name, route) in routes_of(DOCUMENTS) {
            let bytes = if name.ends_with("Dashboard") { 3 << 20 } else { 1 << 20 };
            let statuses = node.load(name, node.request(route).header("content-type", "application/json").body(document(bytes))).await;
            assert!(statuses.iter().all(|status| !status.is_server_error()), "{name}: {statuses:?}");
        }
    };
    Canary::beside(&canaries, PAGE_DELAY_MAX, loads).await;
}
