//! Slow syncs on all nodes make a cluster slow, and fail nothing.

use super::{impairments, led_groups};
use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, numbered, value, wait_level, write};
use futures::future::join_all;
use sim::scenario::{self, Cluster, Node};
use std::time::Duration;

/// Starts three nodes whose syncs take `sync`. The one that leads the most groups is last.
async fn start(cluster: &Cluster, sync: Duration) -> [Node<'_>; 3] {
    let mut nodes = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING]).await;
    wait_level(&nodes).await;
    write(nodes[0], "default", &numbered("first", 12, cluster.now_ms(), 1.0)).await.assert_status(204);
    for node in nodes {
        node.disk().delay_syncs(sync);
    }
    write(nodes[0], "default", &numbered("first", 12, cluster.now_ms(), 1.0)).await.assert_status(204);
    nodes.sort_by_key(|node| led_groups(*node));
    nodes
}

/// Begins `count` writes, three a second. Each must succeed without a retry and be readable, on a node that is ready.
async fn assert_writes_succeed(nodes: &[Node<'_>], count: usize) {
    let attempt = async |number: usize| {
        let node = nodes[number % nodes.len()];
        node.cluster.sleep(Duration::from_millis(333 * number as u64)).await;
        node.get("/-/ready").await.assert_status(200);
        let now_ms = node.cluster.now_ms();
        let written = node.write("default", &numbered(&format!("m{now_ms}"), 12, now_ms, 1.0)).await;
        if written.status != 204 {
            return Some(format!("write {number} after {} ms: {}", node.cluster.now_ms() - now_ms, written.text));
        }
        assert_eq!(value(node, "default", &format!("count(m{now_ms})"), now_ms).await, 12.0);
        None
    };
    let failures: Vec<String> = join_all((0..count).map(attempt)).await.into_iter().flatten().collect();
    assert!(failures.is_empty(), "{} of {count} writes failed: {failures:?}", failures.len());
}

#[test]
#[ignore = "slow"]
fn i33_nodes_whose_syncs_all_take_seconds_fail_no_write_and_replace_a_leader() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, leader] = start(cluster, Duration::from_millis(2500)).await;
        assert_writes_succeed(&nodes, 60).await;
        assert_eq!(impairments(one).await, [""; 0]);
        leader.kill();
        // The election takes longer than the client waits for one response.
        let series = numbered("elected", 30, cluster.now_ms(), 1.0);
        let is_written = async || (one.write("default", &series).await.status == 204).then_some(());
        cluster.eventually("the shards of the workspace have leaders", Duration::from_secs(30), is_written).await;
        // A shard of `system` can still be in a second election after a split vote.
        join_all([one, two].map(Node::ready)).await;
        assert_writes_succeed(&[one, two], 10).await;
    });
}

#[test]
fn i33_an_election_leaves_its_voters_ready() {
    scenario::run(async |cluster| {
        let [one, two, leader] = start(cluster, Duration::from_millis(400)).await;
        leader.kill();
        assert_writes_succeed(&[one, two], 20).await;
    });
}
