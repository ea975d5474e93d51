//! A cluster that writes, queries, scrapes, evaluates rules and pages, and the check that all of these work.

use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, call, wait_level};
use alerting::receivers::Content;
use api::ApiHandle;
use futures::FutureExt;
use futures::future::{Either, join_all, select};
use parking_lot::Mutex;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use serde_json::Value;
use sim::scenario::{Cluster, Node, Series};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// Everything works again this long after a fault has begun.
const GUARANTEE: Duration = Duration::from_secs(15);
/// How long the cluster is watched after that.
const WATCHED: Duration = Duration::from_secs(5);
const ROUND: Duration = Duration::from_millis(500);
/// With this many rule groups and targets, every node has some.
const TASKS: usize = 6;
/// The URL is never dialed, because the notifiers are intercepted.
const ALERTMANAGER: &str = "route: {receiver: hook, group_by: [alertname], group_wait: 0s, group_interval: 1s}
receivers: [{name: hook, webhook_configs: [{url: 'http://webhook.invalid/'}]}]
";

/// The newest evaluation of each rule group that has caused a page, in seconds.
type Pages = Arc<Mutex<BTreeMap<String, i64>>>;

/// What counts as normal in a cluster.
#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// The interval of rules and scrapes. One may be missed.
    interval_s: i64,
    /// How long a write and a query may take together.
    latency_max: Duration,
}

pub(super) const FAST: Pace = Pace { interval_s: 2, latency_max: Duration::from_millis(200) };
/// For a cluster in which every commit takes most of a second. An evaluation needs several.
pub(super) const SLOW: Pace = Pace { interval_s: 6, latency_max: Duration::from_secs(3) };

pub(super) struct Load<'c> {
    cluster: &'c Cluster,
    pages: Pages,
    pace: Pace,
    _files: tempfile::TempDir,
}

fn intercept(node: &ApiHandle, pages: Pages) {
    node.scraper().fetcher().intercept(Arc::new(|_| Box::pin(async { Ok(Body { bytes: "m 1\n".into(), protocol: Protocol::Text0 }) })));
    node.rules().notifier().intercept(move |_, message| {
        let Content::Http(http) = &message.content else { panic!("the only integration is a webhook") };
        let body: Value = serde_json::from_str(http.requests[0].body.expose()).unwrap();
        for alert in body["alerts"].as_array().unwrap() {
            let slot: f64 = alert["labels"]["slot"].as_str().unwrap().parse().unwrap();
            let mut pages = pages.lock();
            let newest = pages.entry(alert["labels"]["group"].to_string()).or_default();
            *newest = (slot as i64).max(*newest);
        }
        async { Ok(Default::default()) }.boxed()
    });
}

/// Each group records the time, and fires a new alert at every evaluation.
fn rules(interval_s: i64) -> String {
    let group = |n: usize| {
        format!(
            "- name: g{n}
  interval: {interval_s}s
  labels: {{group: '{n}'}}
  rules:
  - {{record: clock, expr: time()}}
  - {{alert: Page, expr: 'count_values(\"slot\", clock{{group=\"{n}\"}})'}}
"
        )
    };
    format!("groups:\n{}", (0..TASKS).map(group).collect::<String>())
}

/// Returns samples that do not compress, so that the part for each shard exceeds a packet.
fn samples(node: Node<'_>, now_ms: i64) -> Vec<Series> {
    let series = |i: i64| {
        let sample = |at: i64| (now_ms - at, xxh3_64(&[now_ms, i, at].map(i64::to_le_bytes).concat()) as f64);
        Series::new("load", &[("i", &i.to_string()), ("node", &node.name())], &(0..50).rev().map(sample).collect::<Vec<_>>())
    };
    (0..24).map(series).collect()
}

impl<'c> Load<'c> {
    /// Starts a cluster of `N` nodes, and waits until everything works.
    pub(super) async fn start<const N: usize>(cluster: &'c Cluster, pace: Pace) -> (Self, [Node<'c>; N]) {
        let (files, pages) = (tempfile::tempdir().unwrap(), Pages::default());
        let targets: Vec<String> = (0..TASKS).map(|n| format!("target-{n}.invalid:80")).collect();
        let interval_s = pace.interval_s;
        let file = files.path().join("prometheus.yml");
        let jobs = format!("scrape_configs: [{{job_name: a, scrape_interval: {interval_s}s, static_configs: [{{targets: {targets:?}}}]}}]");
        std::fs::write(&file, jobs).unwrap();
        let intercepted = Arc::clone(&pages);
        cluster.on_start(move |node| intercept(node, Arc::clone(&intercepted)));
        let nodes = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING, &format!("--scrape.config-file={}", file.display())]).await;
        wait_level(&nodes).await;
        let definition = alerting::alertmanager::definition::wrap(ALERTMANAGER, &[]);
        call(nodes[0], "POST", "/mimir/api/v1/alerts", &definition).await.assert_status(201);
        call(nodes[0], "PUT", "/config/v1/rules/main", &rules(interval_s)).await.assert_status(202);
        let load = Self { cluster, pages, pace, _files: files };
        cluster.eventually("everything works", TIMEOUT, async || load.round().await.ok().filter(|ready| *ready == N)).await;
        (load, nodes)
    }

    /// The age at which the last evaluation, scrape or page counts as late.
    fn age_max_s(&self) -> i64 {
        2 * self.pace.interval_s + 1
    }

    /// Writes and queries through a node.
    async fn serve(&self, node: Node<'_>) -> Result<(), String> {
        let now_ms = self.cluster.now_ms();
        let written = node.write("default", &samples(node, now_ms)).await;
        if written.status != 204 {
            return Err(format!("a write got {}: {}", written.status, written.text));
        }
        let age_max = self.age_max_s();
        let query = format!("count(time() - clock < {age_max}) + count(time() - timestamp(up) < {age_max})");
        let answer = node.query("default", &query, now_ms).await;
        let is_current = answer.json()["data"]["result"][0]["value"][1].as_str() == Some(&(2 * TASKS).to_string());
        if is_current { Ok(()) } else { Err(format!("rules or scrapes are late: {}", answer.text)) }
    }

    /// Checks every node that says it is ready, and returns their number.
    async fn round(&self) -> Result<usize, String> {
        let check = async |node: Node<'_>| {
            if node.get("/-/ready").await.status != 200 {
                return Ok(0);
            }
            match select(pin!(self.serve(node)), pin!(self.cluster.sleep(self.pace.latency_max))).await {
                Either::Left((served, _)) => served.map(|()| 1).map_err(|error| format!("{}: {error}", node.name())),
                Either::Right(_) => Err(format!("{} is slow", node.name())),
            }
        };
        let nodes = self.cluster.nodes();
        let ready = join_all(nodes.iter().map(|node| check(*node))).await.into_iter().sum::<Result<usize, String>>()?;
        let oldest = self.cluster.now_ms() / 1000 - self.age_max_s();
        if self.pages.lock().values().filter(|slot| **slot >= oldest).count() < TASKS {
            return Err("pages are late".to_owned());
        }
        if ready * 2 > nodes.len() { Ok(ready) } else { Err(format!("only {ready} nodes are ready")) }
    }

    /// Checks the guarantee for a fault that has just begun. Returns the number of ready nodes.
    #[allow(clippy::print_stdout, reason = "the manual quotes this time")]
    pub(super) async fn assert_recovery(&self) -> usize {
        let began_ms = self.cluster.now_ms();
        let elapsed = || Duration::from_millis((self.cluster.now_ms() - began_ms).unsigned_abs());
        let (mut recovered, mut ready) = (Duration::ZERO, 0);
        while elapsed() < GUARANTEE + WATCHED {
            match self.round().await {
                Ok(count) => ready = count,
                Err(error) => {
                    recovered = elapsed();
                    assert!(recovered < GUARANTEE, "{recovered:?} after the fault: {error}");
                }
            }
            self.cluster.sleep(ROUND).await;
        }
        println!("recovered after {:.1} s", recovered.as_secs_f64());
        ready
    }
}
