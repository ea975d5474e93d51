//! Replicas that do not run: they are repaired, reported or replaced.

use crate::support::{Caller, Up, ctl, eventually, id_of, metric, now_ms, replicas, series, set_format, wait_placed};
use model::ReplicaId;
use model::seal::Seal;
use raft::{LogEngine, LogOp, RocksEngine, RocksOptions};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::path::Path;
use tsdb::db::{Db, DbOptions, ShardIdentity};
use tsdb::store::FaultPlan;

/// The tests count groups, and recorded queries would add one.
const FLAGS: [&str; 3] = ["--web.enable-admin-api=true", "--self-metrics.interval=0s", "--query.usage-tracking=false"];
const SERIES: i64 = 30;

fn is_default(identity: &ShardIdentity) -> bool {
    identity.workspace.as_str() == "default"
}

/// Writes ten requests, checkpoints every replica without purging its log, and writes ten more. Returns the time of the last sample.
async fn write_around_a_checkpoint(caller: &Caller) -> i64 {
    let last = now_ms();
    for step in (0..20).rev() {
        let rows = (0..SERIES).map(|i| series(&[("__name__", "kept"), ("i", &i.to_string())], &[(last - step * 100, 1.0)]));
        assert_eq!(caller.write(0, "/api/v1/write", rows.collect()).await.0, StatusCode::NO_CONTENT);
        if step == 10 {
            let url = format!("{}/api/v1/admin/tsdb/clean_tombstones", caller.urls[0]);
            assert_eq!(caller.client.post(url).send().await.unwrap().status(), StatusCode::NO_CONTENT);
        }
    }
    last
}

async fn assert_all_samples(up: &Up, node: usize, last: i64) {
    assert_eq!(Caller::new(up).result(node, "sum(count_over_time(kept[1m]))", last).await[0]["value"][1], (20 * SERIES).to_string());
}

/// Removes the entries up to `past_checkpoint` after the checkpoint from the logs of the default workspace, and records no purge. This is what a
/// dropped file leaves behind.
fn drop_entries(data: &Path, past_checkpoint: i64) -> Vec<ReplicaId> {
    let options = DbOptions { path: data.join("chunkdb"), memory_bytes: 8 << 20, seal: Seal::identity(), faults: FaultPlan::default() };
    let (db, log) = (Db::open(options).unwrap(), RocksEngine::open(&data.join("raftdb"), RocksOptions::default()).unwrap());
    let drop_from = |ShardIdentity { shard, replica, .. }| {
        let index = db.open_shard(shard, replica).unwrap().point().unwrap().index.strict_add_signed(past_checkpoint);
        assert!(!log.entries(replica, index, index + 1, 0).unwrap().is_empty() && log.last_index(replica).unwrap() > Some(index));
        log.write(&[LogOp::Purge { replica, index }], true).unwrap();
        replica
    };
    db.shards().into_iter().filter(is_default).map(drop_from).collect()
}

/// Waits until the node at `url` reports exactly `count` unavailable replicas, all on `store` and for `cause`. Returns its status.
fn wait_unavailable(url: &str, count: usize, store: u64, cause: &str) -> Value {
    eventually(&format!("{count} replicas are reported as {cause}"), || {
        let status = ctl(url, &["status"]).ok()?;
        let listed = status["unavailableReplicas"].as_array()?;
        (listed.len() == count && listed.iter().all(|one| one["node"] == store && one["cause"] == cause)).then_some(status)
    })
}

async fn unavailable_metric(up: &Up, cause: &str) -> Option<f64> {
    metric(&Caller::new(up), 0, &format!("flotilla_cluster_unavailable_replicas{{cause=\"{cause}\"}}")).await
}

#[tokio::test]
async fn a_sole_replica_opens_with_all_samples_if_its_checkpoint_covers_a_gap_and_is_reported_if_not() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(1, &dir, &FLAGS);
    up.wait_ready();
    let (data, last) = (up.data.join("node-1"), write_around_a_checkpoint(&Caller::new(&up)).await);
    up.kill_and(1, || drop_entries(&data, -2));
    up.wait_back(1..=1);
    assert_all_samples(&up, 0, last).await;

    up.kill_and(1, || drop_entries(&data, 2));
    let status = wait_unavailable(&up.urls()[0], 1, 1, "damaged");
    assert_eq!((&status["groups"], &status["groupsAtTarget"]), (&json!(3), &json!(2)));
    assert_eq!(unavailable_metric(&up, "damaged").await, Some(1.0));
}

#[tokio::test]
async fn a_replica_with_a_gap_after_its_checkpoint_is_replaced_and_one_of_a_newer_format_is_only_reported() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(3, &dir, &FLAGS);
    up.wait_ready();
    let (url, last) = (up.urls()[0].clone(), write_around_a_checkpoint(&Caller::new(&up)).await);
    // A read at the node makes it apply everything first.
    assert_all_samples(&up, 1, last).await;
    let stores = ["node-1", "node-2", "node-3"].map(|name| id_of(&url, name));
    let broken = up.kill_and(2, || drop_entries(&up.data.join("node-2"), 2));
    assert_eq!(broken.len(), 3);
    eventually("they are replaced", || broken.iter().all(|id| !replicas(&url, stores[1]).contains(&id.0)).then_some(()));
    wait_placed(&url, &stores);
    assert_eq!(wait_unavailable(&url, 0, 0, "")["groupsAtTarget"], 7);
    assert_all_samples(&up, 1, last).await;

    let before = replicas(&url, stores[2]);
    up.kill_and(3, || set_format(&up.data.join("node-3"), is_default, 99));
    assert_eq!(wait_unavailable(&url, 3, stores[2], "unknown_format")["groupsAtTarget"], 4);
    assert_eq!(unavailable_metric(&up, "unknown_format").await, Some(3.0));
    assert_eq!(replicas(&url, stores[2]), before);
}
