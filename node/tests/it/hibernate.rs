//! Shards that nobody uses sleep, and nobody who uses them notices.

use crate::support::{Caller, Up, eventually_async, metric, now_ms, series, wait_level};
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use std::time::{Duration, Instant};

/// Replicas that sleep on a node.
async fn asleep(caller: &Caller, node: usize) -> u64 {
    let text = caller.client.get(format!("{}/metrics", caller.urls[node])).send().await.unwrap().text().await.unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("flotilla_raft_asleep_replicas "));
    line.map_or(0, |count| count.parse::<f64>().unwrap() as u64)
}

/// Waits until all shards of both workspaces sleep on these nodes.
async fn all_asleep(caller: &Caller, nodes: &[usize]) {
    so_many_asleep(caller, nodes, 6).await;
}

async fn so_many_asleep(caller: &Caller, nodes: &[usize], replicas: u64) {
    let deadline = Instant::now() + Duration::from_secs(60);
    for node in nodes {
        while asleep(caller, *node).await < replicas {
            assert!(Instant::now() < deadline, "node {node} has replicas that stay awake");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn write(caller: &Caller, node: usize, t: i64) {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let rows = (0..30).map(|i| series(&[("__name__", "slept"), ("i", &i.to_string())], &[(t, 1.0)])).collect();
        match caller.write(node, "/api/v1/write", rows).await {
            (StatusCode::NO_CONTENT, _) => return,
            (status, body) => assert!(status == StatusCode::SERVICE_UNAVAILABLE && Instant::now() < deadline, "{status} {body}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c17_shards_sleep_unless_they_are_used_and_a_leader_that_dies_asleep_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    // Without their own metrics and the record of queries, the nodes use no group.
    let mut up = Up::start_with(3, &dir, &["--cluster.hibernate-after=1s", "--self-metrics.interval=0", "--query.usage-tracking=false"]);
    up.wait_ready();
    let (caller, t) = (Caller::new(&up), now_ms());
    write(&caller, 0, t).await;
    for node in 0..3 {
        all_asleep(&caller, &[0, 1, 2]).await;
        write(&caller, node, t + 1 + node as i64).await;
        all_asleep(&caller, &[0, 1, 2]).await;
        let counted = caller.result(node, "sum(count_over_time(slept[1m]))", t + 1000).await;
        assert_eq!(counted[0]["value"][1], (30 * (node + 2)).to_string(), "a read wakes as a write does");
    }
    // One node is gone with the leaders that sleep on it, and does not come back for a while.
    for gone in 0..3 {
        all_asleep(&caller, &[0, 1, 2]).await;
        let pid = up.node_pid(gone + 1);
        kill_process(pid, Signal::STOP).unwrap();
        let others: Vec<usize> = (0..3).filter(|node| *node != usize::from(gone)).collect();
        for node in &others {
            write(&caller, *node, t + 10 + i64::from(gone)).await;
        }
        let counted = caller.result(others[0], "sum(count_over_time(slept[1m]))", t + 1000).await;
        assert_eq!(counted[0]["value"][1], (30 * (5 + usize::from(gone))).to_string());
        kill_process(pid, Signal::CONT).unwrap();
    }
    all_asleep(&caller, &[0, 1, 2]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c17_shards_sleep_although_what_they_took_is_written_down_every_second() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(3, &dir, &["--cluster.hibernate-after=4s", "--self-metrics.interval=1s"]);
    up.wait_ready();
    let caller = Caller::new(&up);
    wait_level(&caller);
    write(&caller, 0, now_ms()).await;
    // Those of `system` take the metrics.
    so_many_asleep(&caller, &[0, 1, 2], 3).await;
    let query = [("query", "flotilla_workspace_ingested_samples_total{workspace=\"default\"}")];
    eventually_async("what was taken is written down", || async {
        let (_, found) = caller.get(1, "/workspaces/system/api/v1/query", &query).await;
        (found["data"]["result"][0]["value"][1] == "30").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c2_shard_that_nobody_writes_to_any_more_has_a_checkpoint_soon() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(1, &dir, &["--self-metrics.interval=0"]);
    up.wait_ready();
    let (caller, t) = (Caller::new(&up), now_ms());
    // Some 600 KiB of log: for so little an idle node does nothing while more may come.
    let long = "x".repeat(100);
    let rows = (0..4000).map(|i| series(&[("__name__", "left_alone"), ("i", &format!("{long}{i}"))], &[(t, 1.0)])).collect();
    assert_eq!(caller.write(0, "/api/v1/write", rows).await.0, StatusCode::NO_CONTENT);
    let written = "flotilla_checkpoint_seconds_count";
    assert_eq!(metric(&caller, 0, written).await, None);
    eventually_async("a checkpoint", || metric(&caller, 0, written)).await;
}
