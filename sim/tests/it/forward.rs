//! Forwarding to a receiver that is as strict as Prometheus without an out-of-order window.

use crate::reshard::reshard;
use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, call, list, numbered, wait_level, write};
use axum::http::Response;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::prometheus::WriteRequest;
use serde_json::Value;
use sim::scenario::{self, Cluster, Node, Series};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const MINUTE_MS: i64 = 60_000;
const SECOND: Duration = Duration::from_secs(1);
const QUEUE: &str = "queue_config: {batch_send_deadline: 1s, max_samples_per_send: 20, max_shards: 3, max_backoff: 1s}";

/// Timestamps by label values.
type Samples = BTreeMap<Vec<String>, BTreeSet<i64>>;

#[derive(Default)]
struct Receiver {
    is_down: bool,
    stored: Samples,
    repeated: usize,
    /// Requests to the destination that hangs.
    hung: usize,
}

impl Receiver {
    /// Stores nothing of a request that has a sample before the newest of its series, or an hour before the newest of all.
    fn receive(&mut self, body: &[u8]) -> u16 {
        if self.is_down {
            return 503;
        }
        let request = WriteRequest::decode(&snap::raw::Decoder::new().decompress_vec(body).unwrap()[..]).unwrap();
        let oldest_ms = self.stored.values().filter_map(BTreeSet::last).max().map_or(0, |newest_ms| newest_ms - 60 * MINUTE_MS);
        let mut rows = Vec::new();
        for series in request.timeseries {
            let labels: Vec<String> = series.labels.into_iter().map(|label| label.value).collect();
            rows.extend(series.samples.iter().map(|sample| (labels.clone(), sample.timestamp)));
        }
        self.repeated += rows.iter().filter(|(labels, t)| self.stored.get(labels).is_some_and(|times| times.contains(t))).count();
        if rows.iter().any(|(labels, t)| *t < oldest_ms || self.stored.get(labels).and_then(BTreeSet::last) > Some(t)) {
            return 400;
        }
        rows.into_iter().for_each(|(labels, t)| _ = self.stored.entry(labels).or_default().insert(t));
        204
    }
}

/// Starts nodes that forward the last three hours to each of `hosts`.
async fn start<'c, const N: usize>(cluster: &'c Cluster, hosts: &[&str]) -> ([Node<'c>; N], Arc<Mutex<Receiver>>) {
    let receiver = Arc::<Mutex<Receiver>>::default();
    let shared = Arc::clone(&receiver);
    cluster.on_start(move |node| {
        let receiver = Arc::clone(&shared);
        node.forward().intercept(Arc::new(move |url, _, body| {
            if url.contains("hanging") {
                receiver.lock().hung += 1;
                return Box::pin(std::future::pending());
            }
            let status = receiver.lock().receive(&body);
            Box::pin(async move {
                tokio::time::sleep(Duration::from_millis(150)).await;
                let message = if status == 400 { "out of order sample" } else { "" };
                Response::builder().status(status).body(Bytes::from(message)).unwrap()
            })
        }));
    });
    let nodes = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING, "--cluster.scale-lead=2s", "--limits.late-window=7d"]).await;
    wait_level(&nodes).await;
    let entries: String = hosts.iter().map(|host| format!("- {{name: {host}, url: 'http://{host}.test/', {QUEUE}}}\n")).collect();
    call(nodes[0], "PUT", "/workspaces/default/forwarding", &format!("remote_write:\n{entries}")).await.assert_status(200);
    for host in hosts {
        let path = format!("/workspaces/default/forwarding/destinations/{host}/seek?time={}", cluster.now_ms() / 1000 - 3 * 3600);
        call(nodes[0], "POST", &path, "").await.assert_status(200);
    }
    (nodes, receiver)
}

async fn status(node: Node<'_>, at: usize) -> Value {
    call(node, "GET", "/workspaces/default/forwarding/status", "").await.assert_status(200).json()["data"]["destinations"][at].take()
}

/// Writes once a second: punctual series, series that are ten seconds late, and both replicas of an HA pair.
async fn write_for(node: Node<'_>, seconds: usize) {
    for _ in 0..seconds {
        let now_ms = node.cluster.now_ms();
        let late = numbered("late", 12, now_ms - 10_000, 1.0);
        write(node, "default", &[numbered("punctual", 24, now_ms, 1.0), late].concat()).await.assert_status(204);
        for (replica, offset_ms) in [("a", 0), ("b", 7)] {
            write(node, "default", &[Series::new("pair", &[("__replica__", replica), ("cluster", "c")], &[(now_ms + offset_ms, 1.0)])])
                .await;
        }
        node.cluster.sleep(SECOND).await;
    }
}

/// Writes 150 minutes of history.
async fn write_history(node: Node<'_>, name: &str, count: usize) {
    let samples: Vec<_> = (1..=75).rev().map(|age| (node.cluster.now_ms() - 2 * age * MINUTE_MS, 1.0)).collect();
    let series: Vec<_> = (0..count).map(|i| Series::new(name, &[("i", &i.to_string())], &samples)).collect();
    write(node, "default", &series).await.assert_status(204);
}

async fn source(node: Node<'_>) -> Samples {
    let body = node.query("default", "{__name__=~'.+'}[4h]", node.cluster.now_ms()).await.assert_status(200).json();
    let of_series = |series: &Value| {
        let times = series["values"].as_array().unwrap().iter().map(|point| (point[0].as_f64().unwrap() * 1000.0).round() as i64);
        (series["metric"].as_object().unwrap().values().map(|value| value.as_str().unwrap().to_owned()).collect(), times.collect())
    };
    body["data"]["result"].as_array().unwrap().iter().map(of_series).collect()
}

/// Waits until the first destination reports that all is sent, and compares it with the source.
async fn assert_delivered(node: Node<'_>, receiver: &Mutex<Receiver>) -> Value {
    let is_done = async || Some(status(node, 0).await).filter(|status| status["oldestUnsentMs"].is_null());
    let status = node.cluster.eventually("all samples are sent", TIMEOUT, is_done).await;
    let (expected, stored) = (source(node).await, receiver.lock().stored.clone());
    assert!(expected.len() > 20 && expected.len() == stored.len(), "{} and {} series: {status}", expected.len(), stored.len());
    for (labels, times) in expected {
        assert_eq!(times.symmetric_difference(&stored[&labels]).collect::<Vec<_>>(), [&0; 0], "{labels:?}: {status}");
    }
    status
}

#[test]
fn c18_a_backlog_crosses_reshards_and_a_delete_and_nothing_repeats() {
    scenario::run(async |cluster| {
        let ([node, ..], receiver) = start::<3>(cluster, &["good"]).await;
        receiver.lock().is_down = true;
        write_history(node, "punctual", 24).await;
        for shards in [5, 2] {
            reshard(node, shards).await;
            write_for(node, 6).await;
        }
        write(node, "default", &numbered("deleted", 9, cluster.now_ms(), 1.0)).await.assert_status(204);
        call(node, "POST", "/api/v1/admin/tsdb/delete_series?match[]=deleted", "").await.assert_status(204);
        let waiting = status(node, 0).await;
        assert!(waiting["lagSeconds"].as_f64() > Some(9000.0) && waiting["errors"][0].to_string().contains("503"), "{waiting}");

        write_for(node, 8).await;
        receiver.lock().is_down = false;
        write_for(node, 12).await;
        let from_ms = reshard(node, 4).await;
        write_for(node, 16).await;
        for name in ["delayed_a", "delayed_b", "delayed_c"] {
            let both = [numbered(name, 100, from_ms - 1, 1.0), numbered(name, 100, from_ms, 1.0)].concat();
            write(node, "default", &both).await.assert_status(204);
            cluster.sleep(Duration::from_millis(3300)).await;
        }
        let status = assert_delivered(node, &receiver).await;
        let receiver = receiver.lock();
        assert_eq!(status["sent"], receiver.stored.values().map(BTreeSet::len).sum::<usize>());
        assert!(receiver.repeated == 0 && status["refused"] == 0 && status["errors"][0].is_null(), "{status}");
    });
}

#[test]
fn c18_new_leaders_repeat_the_same_requests() {
    scenario::run(async |cluster| {
        let (nodes, receiver) = start::<3>(cluster, &["good"]).await;
        write_history(nodes[0], "history", 150).await;
        for (at, victim) in nodes.into_iter().chain(nodes).enumerate() {
            let other = nodes[(at + 1) % 3];
            write_for(other, 2).await;
            if at % 2 == 0 {
                victim.kill()
            } else {
                victim.isolate()
            }
            write_for(other, 3).await;
            cluster.heal();
            victim.start();
            victim.ready().await;
        }
        let status = assert_delivered(nodes[0], &receiver).await;
        assert!(receiver.lock().repeated > 0, "no fault has interrupted a round");
        assert!(status["refused"] == 0 && status["losses"][0].is_null(), "a repeat is no loss: {status}");
    });
}

#[test]
fn c18_a_hanging_destination_adds_no_entries_and_a_backlog_outlives_a_hibernating_leader() {
    scenario::run(async |cluster| {
        let (nodes, receiver) = start::<3>(cluster, &["good", "hanging"]).await;
        write_for(nodes[0], 5).await;
        assert_delivered(nodes[0], &receiver).await;

        receiver.lock().is_down = true;
        write_for(nodes[0], 3).await;
        // The failover timeout of the HA pair adds entries.
        cluster.sleep(40 * SECOND).await;
        let applied = || {
            let replicas = nodes[0].inspect(|node| node.storage().shards().all()).unwrap();
            replicas.iter().filter(|local| local.workspace.as_str() == "default").map(|local| local.shard.applied()).collect::<Vec<_>>()
        };
        let before = applied();
        cluster.sleep(35 * SECOND).await;
        assert_eq!(applied(), before);
        assert!((3..=18).contains(&receiver.lock().hung));

        let shard = list(nodes[0], "/cluster/shards").await.into_iter().find(|shard| shard["workspace"] == "default").unwrap();
        let leader = nodes.iter().position(|node| shard["leader"] == node.id()).unwrap();
        assert!(nodes[leader].inspect(|node| node.storage().shards().all().iter().all(|local| local.group.is_asleep())).unwrap());
        nodes[leader].kill();
        receiver.lock().is_down = false;
        let is_complete = async || receiver.lock().stored.values().all(|times| times.len() == 8).then_some(());
        cluster.eventually("the backlog arrives without any request to the cluster", TIMEOUT, is_complete).await;
    });
}

#[test]
fn c18_unsent_samples_that_a_retention_rule_deletes_are_reported() {
    scenario::run(async |cluster| {
        let ([node, ..], _) = start::<3>(cluster, &["good"]).await;
        let (path, old_ms) = ("/workspaces/default/forwarding/destinations/good", cluster.now_ms() - 4 * 1440 * MINUTE_MS);
        call(node, "POST", &format!("{path}/pause"), "").await.assert_status(200);
        cluster.sleep(2 * SECOND).await;
        write(node, "default", &numbered("old", 3, old_ms, 1.0)).await.assert_status(204);
        call(node, "PUT", "/workspaces/default/retention-rules", r#"{"rules":[{"selector":"old","days":1}]}"#).await.assert_status(200);
        let is_deleted = async || {
            node.inspect(|node| node.cluster().meta().workspace("default")?.record.service.retention_rules.first()?.deleted_before_ms)?
        };
        cluster.eventually("the rule has deleted the samples", 2 * TIMEOUT, is_deleted).await;
        call(node, "POST", &format!("{path}/resume"), "").await.assert_status(200);
        let is_reported = async || Some(status(node, 0).await["losses"][0].clone()).filter(Value::is_object);
        let loss = cluster.eventually("the loss is reported", TIMEOUT, is_reported).await;
        assert!(loss["cause"] == "retention" && loss["firstMs"] == old_ms, "{loss}");
    });
}

#[test]
#[ignore = "slow"]
fn a_shard_without_a_majority_delays_the_others_and_its_successors_by_about_five_minutes() {
    scenario::run(async |cluster| {
        let (nodes, receiver) = start::<5>(cluster, &["good"]).await;
        receiver.lock().is_down = true;
        write_history(nodes[0], "punctual", 24).await;
        reshard(nodes[0], 6).await;
        cluster.sleep(3 * SECOND).await;
        let written_ms = cluster.now_ms();
        write(nodes[0], "default", &numbered("moved", 60, written_ms, 1.0)).await.assert_status(204);
        let groups = list(nodes[0], "/cluster/shards").await;
        let stops = |group: &Value, victims: &[Node<'_>; 2]| {
            let replicas = group["replicas"].as_array().unwrap();
            2 * replicas.iter().filter(|one| victims.iter().any(|node| one["store"] == node.id())).count() >= replicas.len()
        };
        let stops_only_shards = |victims: &[Node<'_>; 2]| {
            let mut stopped = groups.iter().filter(|group| stops(group, victims)).peekable();
            stopped.peek().is_some() && stopped.all(|group| group["workspace"] == "default")
        };
        let victims = nodes.iter().flat_map(|a| nodes.iter().filter(move |b| a != *b).map(move |b| [*a, *b])).find(stops_only_shards);
        victims.expect("two nodes hold the majority of a shard, and not that of the meta group").iter().for_each(|node| node.kill());
        receiver.lock().is_down = false;

        let arrived = || receiver.lock().stored.values().filter(|times| times.contains(&written_ms)).count();
        cluster.sleep(280 * SECOND).await;
        assert_eq!(arrived(), 0, "the other shards wait");
        cluster.sleep(70 * SECOND).await;
        let after_wait = arrived();
        cluster.sleep(60 * SECOND).await;
        assert!(after_wait >= 10 && arrived() == after_wait, "{after_wait}, and then {}", arrived());
    });
}
