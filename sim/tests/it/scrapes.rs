//! Scrapes while a node lacks its peers or its targets (I31).

mod handovers;
mod hosts;
mod outages;
mod routes;
mod rules;

use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, wait_level};
use fetch::FetchError;
use model::Clock;
use parking_lot::Mutex;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use serde_json::Value;
use sim::clock::SimClock;
use sim::scenario::{Cluster, Node};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const TARGETS: usize = 9;

/// What a node gets from a target.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Link {
    Open,
    /// A series `epoch` that is replaced by another every three seconds.
    Churning,
    /// An error at once.
    Closed,
    /// Nothing.
    Silent,
}

/// Returns the link from a node ID to a target.
type Network = Box<dyn Fn(u64, usize) -> Link + Send>;

/// The values of each target by their slots.
type Slots = BTreeMap<usize, BTreeMap<i64, u64>>;

/// Targets that expose the ID of the node which scrapes them, as the value of `scraped_by` and as a label of `only_for`.
struct Targets {
    files: tempfile::TempDir,
    network: Arc<Mutex<Network>>,
    interval_ms: i64,
}

impl Targets {
    /// Starts a cluster, and waits until it has scraped all targets.
    async fn start<'c, const N: usize>(cluster: &'c Cluster, interval_ms: i64, flags: &[&str]) -> (Self, [Node<'c>; N]) {
        let network: Arc<Mutex<Network>> = Arc::new(Mutex::new(Box::new(|_, _| Link::Open)));
        let targets = Self { files: tempfile::tempdir().unwrap(), network: Arc::clone(&network), interval_ms };
        cluster.on_start(move |node| {
            let id = node.cluster().store_id().0;
            let network = Arc::clone(&network);
            node.scraper().fetcher().intercept(Arc::new(move |url| {
                let link = network.lock()(id, url.split(['-', '.']).nth(1).unwrap().parse().unwrap());
                Box::pin(async move {
                    // As on a real network, the scrapes of two nodes differ in their durations.
                    tokio::time::sleep(Duration::from_millis(10 * id)).await;
                    let bytes = format!("scraped_by {id}\nonly_for{{node=\"{id}\"}} {id}\n").into();
                    match link {
                        Link::Open => Ok(Body { bytes, protocol: Protocol::Text0 }),
                        Link::Churning => {
                            let bytes = format!("epoch{{number=\"{}\"}} 1\n", SimClock::default().now_ms() / 3_000).into();
                            Ok(Body { bytes, protocol: Protocol::Text0 })
                        }
                        Link::Closed => Err(FetchError::Timeout { timeout: Duration::ZERO }),
                        Link::Silent => std::future::pending().await,
                    }
                })
            }));
        });
        let file = targets.files.path().join("prometheus.yml");
        let job =
            format!("{{job_name: a, scrape_interval: {interval_ms}ms, file_sd_configs: [{{files: [t.json], refresh_interval: 1s}}]}}");
        std::fs::write(&file, format!("scrape_configs: [{job}]")).unwrap();
        targets.list(TARGETS);
        let file = format!("--scrape.config-file={}", file.display());
        let nodes = cluster.start(&[&[THREE_SHARDS, NO_USAGE_TRACKING, file.as_str()], flags].concat()).await;
        wait_level(&nodes).await;
        wait_for_slots(nodes[0], TARGETS, cluster.now_ms()).await;
        (targets, nodes)
    }

    /// Lets discovery find the first `count` targets.
    fn list(&self, count: usize) {
        let group = |n| serde_json::json!({"targets": [format!("target-{n}.invalid:80")], "labels": {"instance": format!("{n}")}});
        std::fs::write(self.files.path().join("t.json"), Value::from_iter((0..count).map(group)).to_string()).unwrap();
    }

    fn set_network(&self, network: impl Fn(u64, usize) -> Link + Send + 'static) {
        *self.network.lock() = Box::new(network);
    }

    /// The slots that are missing between the samples of any target.
    fn gaps(&self, slots: &Slots) -> Vec<i64> {
        let of_target = |values: &BTreeMap<i64, u64>| {
            let all = (*values.keys().next().unwrap()..*values.keys().last().unwrap()).step_by(usize::try_from(self.interval_ms).unwrap());
            all.filter(|slot_ms| !values.contains_key(slot_ms)).collect::<Vec<_>>()
        };
        slots.values().flat_map(of_target).collect()
    }
}

/// Returns the samples of a metric until `until_ms`, or none if the query fails. Those of one target and slot are added up.
async fn slots(node: Node<'_>, metric: &str, until_ms: i64) -> Slots {
    let body = node.query("default", &format!("{metric}[1h]"), until_ms).await.json();
    let mut slots = Slots::new();
    for series in body["data"]["result"].as_array().into_iter().flatten() {
        let values = slots.entry(series["metric"]["instance"].as_str().unwrap().parse().unwrap()).or_default();
        for point in series["values"].as_array().unwrap() {
            let slot_ms = (point[0].as_f64().unwrap() * 1000.0).round() as i64;
            *values.entry(slot_ms).or_default() += point[1].as_str().unwrap().parse::<u64>().unwrap();
        }
    }
    slots
}

/// Waits until `count` targets have a slot from `from_ms` on, and returns `up` at that moment.
async fn wait_for_slots(node: Node<'_>, count: usize, from_ms: i64) -> Slots {
    let has_slots = |up: &Slots| up.values().filter(|values| values.range(from_ms..).next().is_some()).count() >= count;
    node.cluster
        .eventually("the targets are scraped", TIMEOUT, async || Some(slots(node, "up", node.cluster.now_ms()).await).filter(has_slots))
        .await
}

#[track_caller]
fn assert_never_down(up: &Slots) {
    assert!(!up.is_empty() && up.values().flat_map(BTreeMap::values).all(|value| *value == 1), "{up:?}");
}
