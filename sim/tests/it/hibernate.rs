//! Idle shards hibernate, and their clients do not notice.

use crate::support::{NO_USAGE_TRACKING, THREE_SHARDS, TIMEOUT, numbered, value, wait_level, wait_metric, write};
use sim::scenario::{self, Node, Series};

const SERIES: u32 = 30;

/// Waits until at least so many replicas hibernate on each node.
pub(crate) async fn wait_hibernating(nodes: &[Node<'_>], replicas: u32) {
    for node in nodes {
        wait_metric(*node, "flotilla_raft_asleep_replicas", |count| count >= f64::from(replicas)).await;
    }
}

async fn write_samples(node: Node<'_>, time_ms: i64) {
    write(node, "default", &numbered("slept", SERIES as usize, time_ms, 1.0)).await.assert_status(204);
}

async fn assert_writes(node: Node<'_>, writes: u32) {
    assert_eq!(value(node, "default", "sum(count_over_time(slept[1h]))", node.cluster.now_ms()).await, f64::from(SERIES * writes));
}

#[test]
fn c17_shards_hibernate_unless_they_are_used_and_a_hibernating_leader_that_fails_is_replaced() {
    scenario::run(async |cluster| {
        let nodes: [_; 3] = cluster.start(&[THREE_SHARDS, NO_USAGE_TRACKING, "--cluster.hibernate-after=1s"]).await;
        // The shards of `default` and `system`.
        let all_hibernate = async || wait_hibernating(&nodes, 6).await;
        write_samples(nodes[0], cluster.now_ms()).await;
        for (writes, node) in (2..).zip(nodes) {
            all_hibernate().await;
            write_samples(node, cluster.now_ms()).await;
            all_hibernate().await;
            assert_writes(node, writes).await;
        }
        for (writes, failed) in (5..).zip(nodes) {
            all_hibernate().await;
            failed.isolate();
            let (others, time_ms): (Vec<_>, _) = (nodes.into_iter().filter(|node| *node != failed).collect(), cluster.now_ms());
            for node in &others {
                write_samples(*node, time_ms).await;
            }
            assert_writes(others[0], writes).await;
            cluster.heal();
        }
        all_hibernate().await;
    });
}

#[test]
fn c17_shards_hibernate_although_their_usage_is_recorded_every_second() {
    scenario::run(async |cluster| {
        let nodes: [_; 3] = cluster.start(&[THREE_SHARDS, "--cluster.hibernate-after=4s", "--self-metrics.interval=1s"]).await;
        wait_level(&nodes).await;
        write_samples(nodes[0], cluster.now_ms()).await;
        // The shards of `system` receive the metrics.
        wait_hibernating(&nodes, 3).await;
        let is_recorded = async || {
            let query = r#"flotilla_workspace_ingested_samples_total{workspace="default"}"#;
            let found = nodes[1].query("system", query, cluster.now_ms()).await.json();
            (found["data"]["result"][0]["value"][1] == "30").then_some(())
        };
        cluster.eventually("the usage is recorded", TIMEOUT, is_recorded).await;
    });
}

#[test]
fn c2_a_shard_that_is_no_longer_written_soon_has_a_checkpoint() {
    scenario::run(async |cluster| {
        let [node] = cluster.start(&[]).await;
        // About 600 KiB of log, which is too little for a checkpoint while writes continue.
        let series = |i| Series::new("idle", &[("i", &format!("{i:0104}"))], &[(cluster.now_ms(), 1.0)]);
        write(node, "default", &(0..4000).map(series).collect::<Vec<_>>()).await.assert_status(204);
        let checkpoints = "flotilla_checkpoint_seconds_count";
        assert_eq!(node.metric(checkpoints).await, None);
        wait_metric(node, checkpoints, |count| count > 0.0).await;
    });
}
