//! Scraping on several nodes: owners, handovers and pauses.

use crate::support::scrape::write;
use crate::support::{Caller, Up, eventually_async, http, now_ms, suspend, value_of};
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::sleep;

const TARGETS: usize = 24;
const INTERVAL_MS: i64 = 4_000;
/// Long enough that scrapes are running whenever a node is stopped or paused.
const ANSWER_DELAY: Duration = Duration::from_millis(1_000);

struct Cluster {
    up: Up,
    caller: Caller,
    _dir: TempDir,
}

async fn answer() -> ([(&'static str, &'static str); 1], &'static str) {
    sleep(ANSWER_DELAY).await;
    ([("content-type", "text/plain; version=0.0.4")], "steady 1\n")
}

impl Cluster {
    async fn start() -> Self {
        let address = http::serve(axum::Router::new().fallback(answer)).await.replace("http://", "");
        let dir = tempfile::tempdir().unwrap();
        let targets: String = (0..TARGETS).map(|id| format!("  - {{targets: ['{address}'], labels: {{instance: '{id}'}}}}\n")).collect();
        let job = format!("- job_name: test\n  scrape_interval: {INTERVAL_MS}ms\n  scrape_timeout: 3s\n  static_configs:\n{targets}");
        let file = write(&dir, "prometheus.yml", &format!("scrape_configs:\n{job}"));
        let up = Up::ready(3, &dir, &["--self-metrics.interval=0", "--scrape.config-file", file.to_str().unwrap()]);
        Self { caller: Caller::new(&up), up, _dir: dir }
    }

    async fn query(&self, query: &str) -> Vec<Value> {
        eventually_async(query, || async {
            let (status, mut body) = self.caller.get(0, "/api/v1/query", &[("query", query)]).await;
            (status == StatusCode::OK).then(|| serde_json::from_value(body["data"]["result"].take()).unwrap())
        })
        .await
    }

    async fn until(&self, query: &str, series: usize) {
        eventually_async(query, || async { (self.query(query).await.len() == series).then_some(()) }).await;
    }

    /// Waits until so many targets have been scraped from now on. Returns the time at which the wait began.
    async fn until_scraped(&self, targets: usize) -> i64 {
        let since_ms = now_ms();
        self.until(&format!("timestamp(up) * 1000 >= {since_ms}"), targets).await;
        since_ms
    }

    /// The number of targets that each node owns.
    async fn owned(&self) -> Vec<usize> {
        let mut owned = Vec::new();
        for node in 0..self.caller.urls.len() {
            owned.push(value_of(&self.caller.metrics(node).await, "flotilla_scrape_targets{workspace=\"default\"}").unwrap_or(0));
        }
        owned
    }

    async fn until_spread(&self) {
        let is_spread = |owned: Vec<usize>| owned.iter().sum::<usize>() == TARGETS && !owned.contains(&0);
        eventually_async("each target has one owner", || async { is_spread(self.owned().await).then_some(()) }).await;
    }

    /// The most slots that a target has missed since `since_ms`. Asserts that no sample is between two slots.
    async fn most_missed(&self, since_ms: i64) -> i64 {
        let missed = |series: &Value| {
            let times = series["values"].as_array().unwrap().iter().map(|point| (point[0].as_f64().unwrap() * 1000.0).round() as i64);
            let times: Vec<i64> = times.filter(|time_ms| *time_ms >= since_ms).collect();
            assert!(times.len() > 1 && times.iter().all(|time_ms| (time_ms - times[0]) % INTERVAL_MS == 0), "{series}");
            (times[times.len() - 1] - since_ms) / INTERVAL_MS + 1 - times.len() as i64
        };
        self.query("steady[10m]").await.iter().map(missed).max().unwrap()
    }

    async fn assert_nothing_failed(&self) {
        for query in ["min_over_time(up[10m]) == 0", "(last_over_time(steady[4m]) unless steady)[10m:500ms]"] {
            assert_eq!(self.query(query).await, Vec::<Value>::new(), "{query}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_stop_costs_no_slot_and_a_pause_or_death_at_most_one_and_none_writes_a_false_failure() {
    let mut cluster = Cluster::start().await;
    cluster.until_spread().await;

    let since_ms = cluster.until_scraped(TARGETS).await;
    let stopped = cluster.up.node_pid(2);
    kill_process(stopped, Signal::TERM).unwrap();
    cluster.up.wait_back(2..=2);
    cluster.until_spread().await;
    cluster.until_scraped(TARGETS).await;
    assert_eq!(cluster.most_missed(since_ms).await, 0);

    // The timeouts of the running scrapes fire when the process continues.
    let (since_ms, paused) = (cluster.until_scraped(TARGETS).await, cluster.up.node_pid(3));
    suspend(paused);
    sleep(Duration::from_secs(13)).await;
    kill_process(paused, Signal::CONT).unwrap();
    cluster.until_spread().await;
    cluster.until_scraped(TARGETS).await;
    assert!(cluster.most_missed(since_ms).await <= 1);

    // One of them is the leader.
    for node in 1..=3 {
        let since_ms = cluster.until_scraped(TARGETS).await;
        cluster.up.kill(node..=node);
        cluster.until_spread().await;
        cluster.until_scraped(TARGETS).await;
        assert!(cluster.most_missed(since_ms).await <= 1, "node {node}");
    }
    cluster.assert_nothing_failed().await;
}
