//! Small writes of concurrent senders share log entries, and a lone sender does not wait.

use crate::support::{numbered, value, wait_level, write};
use futures::future::{join, join_all};
use sim::scenario::{self, Cluster, Node};
use std::time::Duration;

const SHARDS: u64 = 3;
const SERIES: usize = 24;
const ROUNDS: u64 = 5;
const SENDERS: u64 = 96;
/// Each request has a new connection, whose pace is unknown. It can wait only after a long pause.
const PAUSE_MS: u64 = 800;

async fn start<'c>(cluster: &'c Cluster, flag: &str) -> [Node<'c>; 3] {
    let nodes: [Node<'_>; 3] = cluster.start(&["--cluster.initial-shards=3", flag]).await;
    wait_level(&nodes).await;
    write(nodes[0], "default", &numbered("first", SERIES, cluster.now_ms(), 1.0)).await.assert_status(204);
    nodes
}

fn entries(node: Node<'_>) -> u64 {
    let shards = node.inspect(|node| node.storage().shards().all()).unwrap();
    shards.iter().filter(|local| local.workspace.as_str() == "default").map(|local| local.shard.applied().unwrap().index).sum()
}

/// Sends [`ROUNDS`] requests, each of which must succeed.
async fn send(node: Node<'_>, sender: u64, pause_ms: u64) {
    for _ in 0..ROUNDS {
        let series = numbered(&format!("sent_{sender}"), SERIES, node.cluster.now_ms(), 1.0);
        node.write_after(Duration::from_millis(pause_ms), &series).await.assert_status(204);
    }
}

async fn send_all(nodes: &[Node<'_>]) {
    join_all((0..SENDERS).zip(nodes.iter().cycle()).map(|(sender, node)| send(*node, sender, PAUSE_MS + 7 * sender))).await;
}

fn assert_entries_per_part(flag: &str, expected: std::ops::Range<f64>) {
    scenario::run(async |cluster| {
        let nodes = start(cluster, flag).await;
        let before = entries(nodes[0]);
        send_all(&nodes).await;
        let per_part = (entries(nodes[0]) - before) as f64 / (SENDERS * ROUNDS * SHARDS) as f64;
        assert!(expected.contains(&per_part), "{per_part} entries per part");
    });
}

#[test]
fn c16_concurrent_senders_share_entries() {
    assert_entries_per_part("--ingest.batch-wait=true", 0.0..0.4);
}

#[test]
fn c16_the_wait_for_a_batch_can_be_turned_off() {
    assert_entries_per_part("--ingest.batch-wait=false", 0.6..1.1);
}

#[test]
fn c16_a_lone_sender_that_pauses_is_answered_as_quickly_as_one_that_does_not() {
    scenario::run(async |cluster| {
        let [node, ..] = start(cluster, "--ingest.batch-wait=true").await;
        let mut latencies_ms = Vec::new();
        for pause_ms in [0, 11, 35, PAUSE_MS] {
            let began_ms = cluster.now_ms();
            send(node, 0, pause_ms).await;
            latencies_ms.push(cluster.now_ms().abs_diff(began_ms) / ROUNDS - pause_ms);
        }
        assert!(latencies_ms.iter().all(|ms| *ms <= latencies_ms[0] + 5), "{latencies_ms:?}");
    });
}

#[test]
fn c16_concurrent_senders_with_short_pauses_are_answered_as_quickly_as_those_without() {
    scenario::run(async |cluster| {
        let [node, ..] = start(cluster, "--ingest.batch-wait=true").await;
        let mut latencies_ms = Vec::new();
        for pause_ms in [0, 12, 60] {
            let began_ms = cluster.now_ms();
            join_all((0..8).map(|sender| send(node, sender, pause_ms + sender))).await;
            latencies_ms.push(cluster.now_ms().abs_diff(began_ms) / ROUNDS - pause_ms);
        }
        assert!(latencies_ms.iter().all(|ms| *ms <= latencies_ms[0] + 5), "{latencies_ms:?}");
    });
}

#[test]
fn c7_batched_writes_survive_the_death_of_a_leader() {
    scenario::run(async |cluster| {
        let mut nodes = start(cluster, "--ingest.batch-wait=true").await;
        nodes.sort_by_key(|node| {
            let shards = node.inspect(|node| node.storage().shards().all()).unwrap();
            shards.iter().filter(|local| local.workspace.as_str() == "default" && local.group.is_leader()).count()
        });
        let kill = async {
            cluster.sleep(Duration::from_millis(3 * PAUSE_MS)).await;
            nodes[2].kill();
        };
        join(send_all(&nodes[..2]), kill).await;
        for sender in 0..SENDERS {
            let query = format!("sum(count_over_time(sent_{sender}[1h]))");
            assert_eq!(value(nodes[0], "default", &query, cluster.now_ms()).await, ROUNDS as f64 * SERIES as f64);
        }
    });
}
