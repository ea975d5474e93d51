//! Workspaces share the memory for series, and imports do not lead around the series limits.

use crate::support::{
    Caller, Joined, Up, caller, eventually_async, free_ports, id_of, metric, now_ms, scale, series, shards_with_share, wait_level,
    wait_placed,
};
use proto::prometheus::TimeSeries;
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::ops::Range;
use std::time::Duration;

const SMALL: &str = "--storage.memory=64MiB";
/// The `heads` pool of a node with [`SMALL`].
const POOL_BYTES: f64 = 31_457_280.0;
const WRITE: &str = "/api/v1/write";
const MINUTE_MS: i64 = 60_000;
/// Series in a request of [`explode`].
const BATCH: usize = 100;

fn healthy(of: Range<usize>, t: i64) -> Vec<TimeSeries> {
    of.map(|n| series(&[("__name__", "up"), ("instance", &n.to_string())], &[(t, 1.0)])).collect()
}

/// Series with long labels, so that a few thousand fill the pool.
fn requests(of: Range<usize>, t: i64) -> Vec<TimeSeries> {
    let one = |n: usize| {
        let (id, trace) = (format!("{n:02000}"), format!("{:02000}", n / 2));
        series(&[("__name__", "requests_total"), ("request_id", &id), ("trace", &trace)], &[(t, 1.0)])
    };
    of.map(one).collect()
}

/// Writes new series until they are rejected. Returns how many were accepted, and the message.
async fn explode(caller: &Caller, path: &str, t: i64) -> (usize, String) {
    for first in (0..15_000).step_by(BATCH) {
        match caller.write(0, path, requests(first..first + BATCH, t)).await {
            (StatusCode::NO_CONTENT, _) => {}
            (StatusCode::BAD_REQUEST, message) => return (first, message),
            other => panic!("{other:?}"),
        }
    }
    panic!("series worth more than the pool were accepted");
}

/// Creates a workspace and returns its ID.
async fn create(caller: &Caller) -> String {
    let created = caller.client.post(format!("{}/workspaces", caller.urls[0])).json(&json!({})).send().await.unwrap();
    created.json::<Value>().await.unwrap()["workspaceId"].as_str().unwrap().to_owned()
}

async fn put(caller: &Caller, resource: &str, body: Value) {
    let response = caller.client.put(format!("{}/workspaces/default/{resource}", caller.urls[0])).json(&body).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK, "{}", response.text().await.unwrap());
}

async fn pool_ratio(caller: &Caller, node: usize) -> f64 {
    metric(caller, node, "flotilla_storage_memory_used_bytes{share=\"heads\"}").await.unwrap_or(0.0) / POOL_BYTES
}

async fn wait_pool_ratio(caller: &Caller, node: usize, expected: Range<f64>) {
    let is_within = || async { expected.contains(&pool_ratio(caller, node).await).then_some(()) };
    eventually_async(&format!("the pool is used to {expected:?}"), is_within).await;
}

fn start_one(dir: &tempfile::TempDir, flags: &[&str]) -> (Up, Caller) {
    let mut up = Up::start_with(1, dir, flags);
    up.wait_ready();
    let caller = Caller::new(&up);
    wait_level(&caller);
    (up, caller)
}

#[tokio::test]
async fn c9_a_cardinality_explosion_stops_only_its_own_new_series_until_a_drop_rule_frees_the_memory() {
    let dir = tempfile::tempdir().unwrap();
    let (_up, caller) = start_one(&dir, &[SMALL]);
    let t = now_ms();
    assert_eq!(caller.write(0, WRITE, healthy(0..50, t)).await.0, StatusCode::NO_CONTENT);
    let (accepted, message) = explode(&caller, WRITE, t - 5 * MINUTE_MS).await;
    for part in ["fair share", "--storage.memory", r#"grew most is "requests_total", by its label "request_id""#] {
        assert!(message.contains(part), "{message}");
    }
    wait_pool_ratio(&caller, 0, 0.8..0.93).await;
    let ratio = metric(&caller, 0, "flotilla_series_memory_fair_share_ratio{workspace=\"default\"}").await;
    assert!(ratio > Some(0.9), "{ratio:?}");

    let mixed = [requests(accepted..accepted + 10 * BATCH, t), healthy(0..50, t + 1)].concat();
    assert_eq!(caller.write_once(0, WRITE, mixed).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(caller.result(0, "sum(count_over_time(up[1m]))", t + 1).await[0]["value"][1], "100");
    for workspace in [create(&caller).await, "system".to_owned()] {
        let written = caller.write(0, &format!("/workspaces/{workspace}{WRITE}"), healthy(0..1000, t)).await;
        assert_eq!(written.0, StatusCode::NO_CONTENT, "{workspace}: {}", written.1);
    }

    put(&caller, "ingest-rules", json!([{"source_labels": ["request_id"], "regex": ".+", "action": "drop"}])).await;
    wait_pool_ratio(&caller, 0, 0.0..0.2).await;
    let is_accepted = || async { (caller.write(0, WRITE, healthy(50..5000, t)).await.0 == StatusCode::NO_CONTENT).then_some(()) };
    eventually_async("new series are accepted again", is_accepted).await;
    assert_eq!(caller.result(0, "count(requests_total)", t - 5 * MINUTE_MS).await[0]["value"][1], accepted.to_string());
}

/// Writes the first `count` series of [`explode`] again. None may be rejected.
async fn resend(caller: &Caller, count: usize, t: i64) {
    for first in (0..count).step_by(BATCH) {
        assert_eq!(caller.write(0, WRITE, requests(first..first + BATCH, t)).await, (StatusCode::NO_CONTENT, String::new()));
    }
}

async fn active_series(caller: &Caller) -> Value {
    caller.get(0, "/workspaces/default/usage", &[]).await.1["data"]["active_series"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c9_across_a_reshard_at_max_series_active_series_continue_and_new_ones_stay_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(3, &dir, &["--cluster.scale-lead=5s", "--cluster.initial-shards=1"]);
    up.wait_ready();
    let caller = Caller::new(&up);
    wait_level(&caller);
    assert_eq!(caller.write(0, WRITE, healthy(0..100, now_ms())).await.0, StatusCode::NO_CONTENT);
    put(&caller, "limits", json!({"max_series": 100})).await;
    eventually_async("the limit has reached the shard", || async { (shards_with_share(&up).await == 1).then_some(()) }).await;
    let url = caller.urls[0].clone();
    let resharding = std::thread::spawn(move || scale(&url, 3));
    let mut rounds_after = 0;
    while rounds_after < 10 {
        let t = now_ms();
        assert_eq!(caller.write(1, WRITE, healthy(100..600, t)).await.0, StatusCode::BAD_REQUEST);
        assert_eq!(caller.write(2, WRITE, healthy(0..100, t)).await, (StatusCode::NO_CONTENT, String::new()));
        rounds_after += u32::from(resharding.is_finished());
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    resharding.join().unwrap();
    assert_eq!(caller.result(0, "count(up)", now_ms()).await[0]["value"][1], "100");
    assert_eq!(active_series(&caller).await, 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c9_the_series_of_a_workspace_at_its_fair_share_continue_across_a_reshard() {
    let dir = tempfile::tempdir().unwrap();
    let (_up, caller) = start_one(&dir, &[SMALL, "--cluster.scale-lead=4s"]);
    let other = format!("/workspaces/{}{WRITE}", create(&caller).await);
    let (accepted, _) = explode(&caller, WRITE, now_ms()).await;
    scale(&caller.urls[0], 3);
    assert_eq!(caller.write(0, WRITE, requests(20_000..20_000 + 10 * BATCH, now_ms())).await.0, StatusCode::BAD_REQUEST);
    resend(&caller, accepted, now_ms()).await;
    assert_eq!(caller.write(0, &other, healthy(0..500, now_ms())).await.0, StatusCode::NO_CONTENT);
    // On a slow machine the workspace shrinks again meanwhile, and the series that this moves count from their next sample on.
    let are_all_counted = || async {
        resend(&caller, accepted, now_ms()).await;
        (active_series(&caller).await == accepted).then_some(())
    };
    eventually_async("each series counts once", are_all_counted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c9_a_full_workspace_stays_full_after_a_crash_until_its_idle_series_leave_and_those_may_return() {
    let dir = tempfile::tempdir().unwrap();
    let (mut up, caller) = start_one(&dir, &[SMALL]);
    let (accepted, _) = explode(&caller, WRITE, now_ms() - 5 * MINUTE_MS).await;
    let new = requests(20_000..20_000 + 10 * BATCH, now_ms());
    up.kill(1..=1);
    assert_eq!(caller.write(0, WRITE, new).await.0, StatusCode::BAD_REQUEST);

    wait_pool_ratio(&caller, 0, 0.8..0.97).await;
    wait_pool_ratio(&caller, 0, 0.0..0.2).await;
    let is_accepted = || async { (caller.write(0, WRITE, healthy(0..5000, now_ms())).await.0 == StatusCode::NO_CONTENT).then_some(()) };
    eventually_async("new series are accepted again", is_accepted).await;
    resend(&caller, accepted, now_ms()).await;
}

#[tokio::test]
async fn c9_the_memory_of_a_small_follower_limits_new_series() {
    let dir = tempfile::tempdir().unwrap();
    let large = ["--storage.memory=1GiB", "--self-metrics.interval=0s"];
    let (up, _) = start_one(&dir, &large);
    let url = up.urls()[0].clone();
    let _two = Joined::start_with(free_ports(2), "two", &dir, up.port + 1, &large);
    let small = Joined::start_with(free_ports(2), "small", &dir, up.port + 1, &[SMALL, large[1]]);
    let small_id = id_of(&url, "small");
    wait_placed(&url, &[1, id_of(&url, "two"), small_id]);
    let (caller, t) = (caller(&[&url, &small.url]), now_ms());
    let other = create(&caller).await;
    let led_elsewhere = || async {
        let (_, shards) = caller.get(0, "/cluster/shards", &[]).await;
        let is_user = |shard: &&Value| shard["workspace"] == "default" || shard["workspace"] == other;
        let shard =
            shards["data"].as_array()?.iter().filter(is_user).find(|shard| shard["leader"].as_u64().is_some_and(|id| id != small_id));
        Some(shard?["workspace"].as_str()?.to_owned())
    };
    let loud = eventually_async("a large node leads a workspace", led_elsewhere).await;
    let quiet = if loud == other { "default" } else { &other };
    // The room of a new replica reaches its leader after one measurement and two exchanges, and no route shows when it has.
    tokio::time::sleep(Duration::from_secs(5)).await;

    let (_, message) = explode(&caller, &format!("/workspaces/{loud}{WRITE}"), t).await;
    assert!(message.contains("fair share"), "{message}");
    wait_pool_ratio(&caller, 1, 0.8..0.97).await;
    assert_eq!(caller.write(1, &format!("/workspaces/{quiet}{WRITE}"), healthy(0..500, t)).await.0, StatusCode::NO_CONTENT);
}

#[tokio::test]
async fn c9_imported_series_count_against_the_import_quota_and_against_max_series_once_they_are_written() {
    let dir = tempfile::tempdir().unwrap();
    let (up, caller) = start_one(&dir, &[]);
    let t = now_ms();
    let import = async |of: Range<usize>| {
        let line =
            |n: usize| json!({"metric": {"__name__": "up", "instance": n.to_string()}, "values": [1], "timestamps": [t - 180 * MINUTE_MS]});
        let body = of.map(|n| line(n).to_string()).collect::<Vec<_>>().join("\n");
        let response = caller.client.post(format!("{}/api/v1/import", caller.urls[0])).body(body).send().await.unwrap();
        (response.status(), response.text().await.unwrap())
    };
    put(&caller, "limits", json!({"max_series": 100})).await;
    eventually_async("the limit has reached the shard", || async { (shards_with_share(&up).await == 1).then_some(()) }).await;
    assert_eq!(import(0..2000).await, (StatusCode::NO_CONTENT, String::new()));
    let (status, message) = caller.write(0, WRITE, healthy(0..2000, t)).await;
    assert!(status == StatusCode::BAD_REQUEST && message.starts_with("per-user series limit of 100 exceeded"), "{status} {message}");
    assert_eq!(caller.result(0, "count(up)", t).await[0]["value"][1], "100");
    assert_eq!(caller.get(0, "/workspaces/default/usage", &[]).await.1["data"]["active_series"], 100);

    put(&caller, "limits", json!({"max_imported_series_per_day": 2010})).await;
    let (status, message) = import(2000..2100).await;
    assert!(status == StatusCode::BAD_REQUEST && message.contains("max_imported_series_per_day"), "{status} {message}");
    assert_eq!(caller.result(0, "count(up)", t - 180 * MINUTE_MS).await[0]["value"][1], "2010");
}
