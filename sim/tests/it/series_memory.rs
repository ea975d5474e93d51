//! Workspaces share the memory for series, and neither imports nor resharding bypass the series limits.

mod churn;
mod explosions;

use crate::support::{TIMEOUT, call, create_workspace, data, list, value, wait_level, wait_metric, wait_placed_on, write};
use model::ShardId;
use serde_json::{Value, json};
use sim::scenario::{self, Cluster, Node, Series};
use std::cell::Cell;
use std::ops::Range;
use std::time::Duration;

const SMALL: &str = "--storage.memory=64MiB";
const MANUAL_RESHARDS: [&str; 4] = [SMALL, "--cluster.scale-lead=4s", "--cluster.scale-samples=0", "--cluster.scale-series=0"];
/// The `heads` pool of a node with [`SMALL`].
const POOL_BYTES: f64 = 31_457_280.0;
const MINUTE_MS: i64 = 60_000;
/// Series in a request of [`explode`].
const BATCH: usize = 100;

fn healthy(numbers: Range<usize>, time_ms: i64) -> Vec<Series> {
    numbers.map(|n| Series::new("up", &[("instance", &n.to_string())], &[(time_ms, 1.0)])).collect()
}

/// Series with long labels, so that a few thousand fill the pool. They share no long value: each shard would keep its own copy, and the
/// series would no longer fit after a reshard.
fn requests(numbers: Range<usize>, time_ms: i64) -> Vec<Series> {
    let series = |n: usize| {
        let (pair, id, trace) = ((n / 2).to_string(), format!("{n:02000}"), format!("{n:01000}"));
        Series::new("requests_total", &[("pair", &pair), ("request_id", &id), ("trace", &trace)], &[(time_ms, 1.0)])
    };
    numbers.map(series).collect()
}

/// Writes new series until they are rejected. Returns how many were accepted, and the message.
async fn explode(node: Node<'_>, workspace: &str, time_ms: i64) -> (usize, String) {
    for first in (0..15_000).step_by(BATCH) {
        let response = write(node, workspace, &requests(first..first + BATCH, time_ms)).await;
        if response.status != 204 {
            return (first, response.assert_status(400).text);
        }
    }
    panic!("series worth more than the pool were accepted");
}

/// Writes the first `count` series of [`explode`] again. None may be rejected.
async fn resend(node: Node<'_>, count: usize) {
    for first in (0..count).step_by(BATCH) {
        write(node, "default", &requests(first..first + BATCH, node.cluster.now_ms())).await.assert_status(204);
    }
}

async fn put(node: Node<'_>, resource: &str, body: Value) {
    call(node, "PUT", &format!("/workspaces/default/{resource}"), &body.to_string()).await.assert_status(200);
}

async fn wait_pool_ratio(node: Node<'_>, expected: Range<f64>) {
    wait_metric(node, r#"flotilla_storage_memory_used_bytes{share="heads"}"#, |bytes| expected.contains(&(bytes / POOL_BYTES))).await;
}

async fn wait_accepted(node: Node<'_>, series: &[Series]) {
    let is_accepted = async || (node.write("default", series).await.status == 204).then_some(());
    node.cluster.eventually("new series are accepted again", TIMEOUT, is_accepted).await;
}

async fn active_series(node: Node<'_>) -> Value {
    data(node, "/workspaces/default/usage").await["active_series"].take()
}

async fn start_one<'c>(cluster: &'c Cluster, flags: &[&str]) -> Node<'c> {
    let [node] = cluster.start(flags).await;
    wait_level(&[node]).await;
    node
}

/// Sets `max_series` of `default` to 100, and waits until its only shard enforces that.
async fn limit_series(node: Node<'_>) {
    put(node, "limits", json!({"max_series": 100})).await;
    let shard = list(node, "/cluster/shards").await.into_iter().find(|shard| shard["workspace"] == "default").unwrap();
    let shard = ShardId(shard["id"].as_u64().unwrap());
    let budget = async || node.inspect(|node| node.storage().shards().get(shard)?.shard.budget_use()?.budgets.series)?;
    node.cluster.eventually("the limit has reached the shard", TIMEOUT, budget).await;
}

/// Reshards `default` and waits until the new shards have been in effect for 3 s.
async fn reshard(node: Node<'_>, shards: u32) {
    let cluster = node.cluster;
    call(node, "POST", &format!("/cluster/workspaces/default/scale?shards={shards}"), "").await.assert_status(200);
    let is_in_effect = async || {
        let workspace = list(node, "/cluster/workspaces").await.into_iter().find(|workspace| workspace["id"] == "default")?;
        let from_ms = workspace["generations"].as_array()?.last()?["from_ms"].as_i64()?;
        (workspace["pending"].is_null() && workspace["shards"] == shards && cluster.now_ms() > from_ms + 3000).then_some(())
    };
    cluster.eventually("the new shards are in effect", TIMEOUT, is_in_effect).await;
}

#[test]
fn c9_a_cardinality_explosion_stops_only_its_own_new_series_until_a_drop_rule_frees_the_memory() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &[SMALL]).await;
        let t = cluster.now_ms();
        write(node, "default", &healthy(0..50, t)).await.assert_status(204);
        let (accepted, message) = explode(node, "default", t).await;
        for part in ["fair share", "--storage.memory", r#"grew most is "requests_total", by its label "request_id""#] {
            assert!(message.contains(part), "{message}");
        }
        wait_pool_ratio(node, 0.8..0.93).await;
        let ratio = node.metric(r#"flotilla_series_memory_fair_share_ratio{workspace="default"}"#).await;
        assert!(ratio > Some(0.9), "{ratio:?}");

        let mixed = [requests(accepted..accepted + 10 * BATCH, t), healthy(0..50, t + 1)].concat();
        node.write("default", &mixed).await.assert_status(400);
        assert_eq!(value(node, "default", "sum(count_over_time(up[1m]))", t + 1).await, 100.0);
        for workspace in [&create_workspace(node).await, "system"] {
            write(node, workspace, &healthy(0..1000, t)).await.assert_status(204);
        }

        put(node, "ingest-rules", json!([{"source_labels": ["request_id"], "regex": ".+", "action": "drop"}])).await;
        cluster.sleep(Duration::from_secs(120)).await;
        wait_pool_ratio(node, 0.0..0.2).await;
        wait_accepted(node, &healthy(50..5000, t)).await;
        assert_eq!(value(node, "default", "count(requests_total)", t).await, accepted as f64);
    });
}

#[test]
fn c9_across_a_reshard_at_max_series_active_series_continue_and_new_ones_stay_refused() {
    scenario::run(async |cluster| {
        let nodes @ [one, two, three] = cluster.start(&["--cluster.scale-lead=5s"]).await;
        wait_level(&nodes).await;
        write(one, "default", &healthy(0..100, cluster.now_ms())).await.assert_status(204);
        limit_series(one).await;
        let is_finished = Cell::new(false);
        let operator = async {
            reshard(one, 3).await;
            cluster.sleep(Duration::from_secs(3)).await;
            is_finished.set(true);
        };
        let senders = async {
            while !is_finished.get() {
                let t = cluster.now_ms();
                write(two, "default", &healthy(100..600, t)).await.assert_status(400);
                write(three, "default", &healthy(0..100, t)).await.assert_status(204);
                cluster.sleep(Duration::from_millis(300)).await;
            }
        };
        futures::future::join(operator, senders).await;
        assert_eq!(value(one, "default", "count(up)", cluster.now_ms()).await, 100.0);
        assert_eq!(active_series(one).await, 100);
    });
}

#[test]
fn c9_series_continue_across_two_reshards_without_a_sample_between_them() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &MANUAL_RESHARDS).await;
        let (accepted, _) = explode(node, "default", cluster.now_ms()).await;
        reshard(node, 3).await;
        // Reshards are at least eight times the lead apart.
        cluster.sleep(Duration::from_secs(32)).await;
        reshard(node, 2).await;
        resend(node, accepted).await;
    });
}

#[test]
fn c9_the_series_of_a_workspace_at_its_fair_share_continue_across_a_reshard() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &MANUAL_RESHARDS).await;
        let other = create_workspace(node).await;
        let (accepted, _) = explode(node, "default", cluster.now_ms()).await;
        reshard(node, 3).await;
        write(node, "default", &requests(20_000..20_000 + 10 * BATCH, cluster.now_ms())).await.assert_status(400);
        resend(node, accepted).await;
        write(node, &other, &healthy(0..500, cluster.now_ms())).await.assert_status(204);
        cluster.eventually("each series counts once", TIMEOUT, async || (active_series(node).await == accepted).then_some(())).await;
        wait_pool_ratio(node, 0.8..1.0).await;
    });
}

#[test]
fn c9_a_full_workspace_stays_full_after_a_crash_until_its_idle_series_leave_and_those_may_return() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &[SMALL]).await;
        let (accepted, _) = explode(node, "default", cluster.now_ms() - 5 * MINUTE_MS).await;
        node.restart().await;
        write(node, "default", &requests(20_000..20_000 + 10 * BATCH, cluster.now_ms())).await.assert_status(400);

        wait_pool_ratio(node, 0.8..0.97).await;
        wait_pool_ratio(node, 0.0..0.2).await;
        wait_accepted(node, &healthy(0..5000, cluster.now_ms())).await;
        resend(node, accepted).await;
    });
}

#[test]
fn c9_the_memory_of_a_small_follower_limits_new_series() {
    scenario::run(async |cluster| {
        let one = start_one(cluster, &["--storage.memory=1GiB"]).await;
        let (two, small) = (cluster.add(one, &[]).await, cluster.add(one, &[SMALL]).await);
        wait_placed_on(&[one, two, small]).await;
        let other = create_workspace(one).await;
        let led_elsewhere = async || {
            let is_user = |shard: &Value| shard["workspace"] == "default" || shard["workspace"] == other;
            let has_large_leader = |shard: &Value| shard["leader"].as_u64().is_some_and(|id| id != small.id());
            let shard = list(one, "/cluster/shards").await.into_iter().filter(is_user).find(has_large_leader)?;
            shard["workspace"].as_str().map(str::to_owned)
        };
        let loud = cluster.eventually("a large node leads a workspace", TIMEOUT, led_elsewhere).await;
        let quiet = if loud == other { "default" } else { &other };
        // The free memory of a new replica reaches its leader after one measurement and two exchanges. No route shows when it has.
        cluster.sleep(Duration::from_secs(5)).await;

        let (_, message) = explode(one, &loud, cluster.now_ms()).await;
        assert!(message.contains("fair share") && message.contains(r#"The node with the least room is "store-3"."#), "{message}");
        wait_pool_ratio(small, 0.8..0.97).await;
        write(small, quiet, &healthy(0..500, cluster.now_ms())).await.assert_status(204);
    });
}

#[test]
fn c9_imported_series_count_against_the_import_quota_and_against_max_series_once_they_are_written() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &["--storage.memory=1GiB"]).await;
        let (t, history_ms) = (cluster.now_ms(), cluster.now_ms() - 180 * MINUTE_MS);
        let import = async |numbers: Range<usize>| {
            let line = |n| format!(r#"{{"metric": {{"__name__": "up", "instance": "{n}"}}, "values": [1], "timestamps": [{history_ms}]}}"#);
            node.send("POST", "/api/v1/import", &numbers.map(line).collect::<Vec<_>>().join("\n")).await
        };
        limit_series(node).await;
        import(0..2000).await.assert_status(204);
        let refused = write(node, "default", &healthy(0..2000, t)).await.assert_status(400);
        assert!(refused.text.starts_with("per-user series limit of 100 exceeded"), "{refused:?}");
        assert_eq!(value(node, "default", "count(up)", t).await, 100.0);
        assert_eq!(active_series(node).await, 100);

        put(node, "limits", json!({"max_imported_series_per_day": 2010})).await;
        let refused = import(2000..2100).await.assert_status(400);
        assert!(refused.text.contains("max_imported_series_per_day"), "{refused:?}");
        assert_eq!(value(node, "default", "count(up)", history_ms).await, 2010.0);
    });
}

#[test]
fn c8_a_new_workspace_that_refuses_series_gets_the_shards_for_all_of_them_in_one_step() {
    scenario::run(async |cluster| {
        let nodes: [Node<'_>; 4] = cluster.start(&[SMALL, "--cluster.scale-lead=3s", "--cluster.scale-series=1000"]).await;
        wait_level(&nodes).await;
        let node = nodes[0];
        let (accepted, _) = explode(node, "default", cluster.now_ms()).await;
        write(node, "default", &healthy(0..14_000 - accepted, cluster.now_ms())).await.assert_status(400);
        let resharded = async || {
            let workspace = list(node, "/cluster/workspaces").await.into_iter().find(|workspace| workspace["id"] == "default")?;
            workspace["shards"].as_u64().filter(|shards| *shards > 1)
        };
        let shards = cluster.eventually("the workspace has more shards", 2 * TIMEOUT, resharded).await;
        assert!((16..=20).contains(&shards), "{shards} shards after {accepted} accepted series");
    });
}
