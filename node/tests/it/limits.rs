//! What workspaces may take and what they took, over all nodes and through the death of any.

use crate::support::{
    Caller, PATIENCE, Shared, Up, eventually, eventually_async, metric_at, now_ms, series, shards_with_share, wait_level,
};
use proto::prometheus::TimeSeries;
use reqwest::StatusCode;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// A cluster that can do all of it.
fn start(nodes: u16, dir: &TempDir) -> (Up, Caller) {
    let up = Up::ready(nodes, dir, &[]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    (up, caller)
}

async fn put_limits(caller: &Caller, node: usize, workspace: &str, limits: Value) -> (StatusCode, Value) {
    let request = caller.client.put(format!("{}/workspaces/{workspace}/limits", caller.urls[node])).json(&limits);
    let answer = request.send().await.unwrap();
    (answer.status(), answer.json().await.unwrap())
}

async fn usage(caller: &Caller, node: usize) -> Value {
    let (status, body) = caller.get(node, "/workspaces/default/usage", &[]).await;
    assert_eq!(status, StatusCode::OK, "{body}");
    body["data"].clone()
}

fn many(of: std::ops::Range<usize>, t: i64) -> Vec<TimeSeries> {
    of.map(|n| series(&[("__name__", "m"), ("i", &n.to_string())], &[(t, 1.0)])).collect()
}

async fn leader_of_meta(caller: &Caller, node: usize) -> u16 {
    let leader = || async { caller.get(node, "/cluster/status", &[]).await.1["data"]["metaLeader"].as_u64() };
    u16::try_from(eventually_async("somebody leads the meta group", leader).await).unwrap()
}

#[tokio::test]
async fn only_the_leader_of_the_meta_group_reports_the_configured_limits() {
    let dir = tempfile::tempdir().unwrap();
    let (mut up, caller) = start(3, &dir);
    assert_eq!(put_limits(&caller, 0, "default", json!({"max_series": 7})).await.0, StatusCode::OK);
    for is_first in [true, false] {
        let leader = eventually("the leader reports the limit, and no other node", || {
            let having = |series| (1..=3).filter(|n| metric_at(up.port + 2 * (n - 1), series).is_some_and(|value| value > 0)).collect();
            let leaders: Vec<u16> = having("flotilla_raft_leader{group=\"0\"}");
            let reporting: Vec<u16> = having("flotilla_configured_limit{workspace=\"default\",limit=\"max_series\"}");
            (leaders.len() == 1 && leaders == reporting).then(|| leaders[0])
        });
        if is_first {
            up.kill(leader..=leader);
        }
    }
}

#[tokio::test]
async fn limits_are_replaced_as_a_whole_and_all_that_is_wrong_is_told() {
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let (status, body) = put_limits(caller, 0, &shared.id, json!({"ingestion_rate": 1000, "max_label_names_per_series": 2})).await;
    assert_eq!((status, &body["data"]["ingestion_rate"], &body["data"]["max_series"]), (StatusCode::OK, &json!(1000.0), &Value::Null));
    let long = vec![series(&[("__name__", "m"), ("a", "1"), ("b", "2")], &[(now_ms(), 1.0)])];
    let (status, text) = caller.write(0, "/api/v1/write", long.clone()).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert!(text.contains("series has too many labels (actual: 3, limit: 2)"), "{text}");
    let (status, body) = put_limits(caller, 0, &shared.id, json!({"max_serie": 1, "max_rules": "x"})).await;
    let error = body["error"].as_str().unwrap();
    assert!(status == StatusCode::BAD_REQUEST && error.contains("max_serie") && error.contains("max_rules"), "{status} {body}");
    assert_eq!(put_limits(caller, 0, &shared.id, json!({"max_series": 7})).await.0, StatusCode::OK);
    let (_, body) = caller.get(0, &shared.path("limits"), &[]).await;
    assert_eq!((&body["data"]["ingestion_rate"], &body["data"]["max_series"]), (&Value::Null, &json!(7)));
    caller.store(0, long).await;
    assert_eq!(caller.get(0, "/workspaces/ws-none/limits", &[]).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c9_the_ingestion_rate_holds_over_all_nodes_also_when_its_leader_dies() {
    const RATE: f64 = 2000.0;
    let dir = tempfile::tempdir().unwrap();
    let (up, caller) = start(3, &dir);
    let limits = json!({"ingestion_rate": RATE, "ingestion_burst_size": 2000});
    assert_eq!(put_limits(&caller, 1, "default", limits).await.0, StatusCode::OK);
    for node in 0..3 {
        // Whoever tells the limits has heard of the newest.
        assert_eq!(caller.get(node, "/workspaces/default/limits", &[]).await.1["data"]["ingestion_rate"], RATE);
    }
    let t = now_ms();
    caller.store(0, many(0..100, t)).await;
    let leader = leader_of_meta(&caller, 0).await;
    let alive: Vec<usize> = (0..3).filter(|node| *node + 1 != usize::from(leader)).collect();
    for is_killed in [false, true] {
        if is_killed {
            kill_process(up.node_pid(leader), Signal::KILL).unwrap();
        }
        let (began, mut accepted, mut refused) = (Instant::now(), 0u32, 0u32);
        let mut n = 0i64;
        while began.elapsed() < Duration::from_secs(8) {
            let node = if is_killed { alive[n as usize % 2] } else { n as usize % 3 };
            n += 1;
            let at = t + n + if is_killed { 100_000 } else { 0 };
            match caller.write(node, "/api/v1/write", many(0..100, at)).await {
                (StatusCode::NO_CONTENT, _) => accepted += 100,
                (StatusCode::TOO_MANY_REQUESTS, text) => {
                    assert!(text.starts_with("ingestion rate limit (2000) exceeded while adding 100 samples and 0 metadata"), "{text}");
                    refused += 100;
                }
                // Shards look for leaders after the kill.
                (StatusCode::SERVICE_UNAVAILABLE, _) if is_killed => {}
                (status, text) => panic!("{status} {text}"),
            }
        }
        let most = RATE * began.elapsed().as_secs_f64();
        // A burst more at first, and one when another leads; never twice the rate.
        assert!(f64::from(accepted) <= most + 2.0 * RATE + 200.0, "{accepted} of {most}, {refused} refused, killed: {is_killed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c9_the_limit_of_series_is_used_up_but_not_passed_and_who_is_there_stays() {
    const LIMIT: usize = 300;
    let dir = tempfile::tempdir().unwrap();
    let (mut up, caller) = start(3, &dir);
    assert_eq!(put_limits(&caller, 0, "default", json!({"max_series": LIMIT})).await.0, StatusCode::OK);
    eventually_async("every shard has its share", || async { (shards_with_share(&up).await == 3).then_some(()) }).await;
    let t = now_ms();
    let deadline = Instant::now() + PATIENCE;
    let mut round = 0;
    let active = loop {
        let (status, text) = caller.write(round % 3, "/api/v1/write", many(0..1000, t + round as i64)).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{text}");
        assert!(text.contains("per-user series limit of 300 exceeded, "), "{text}");
        let active = usage(&caller, (round + 1) % 3).await["active_series"].as_u64().unwrap() as usize;
        assert!(active <= LIMIT + 3, "{active}");
        // Each shard may have one that no series comes for.
        if active >= LIMIT - 3 || Instant::now() > deadline {
            break active;
        }
        round += 1;
        tokio::time::sleep(Duration::from_millis(500)).await;
    };
    assert!(active >= LIMIT - 3, "{active} of {LIMIT}");
    let shown = caller.result(0, "count(m)", t + 60_000).await;
    assert_eq!(shown[0]["value"][1], active.to_string());

    let leader = leader_of_meta(&caller, 0).await;
    kill_process(up.node_pid(leader), Signal::KILL).unwrap();
    up.line(&format!("node-{leader}: died"));
    up.line(&format!("node-{leader}: ready"));
    up.line(&format!("node-{leader}: ready"));
    let caller = Caller::new(&up);
    let deadline = Instant::now() + PATIENCE;
    loop {
        let (status, text) = caller.write(0, "/api/v1/write", many(0..1000, t + 10_000)).await;
        if status == StatusCode::BAD_REQUEST {
            break;
        }
        assert!(status == StatusCode::SERVICE_UNAVAILABLE && Instant::now() < deadline, "{status} {text}");
    }
    let again = caller.result(1, "count(m)", t + 10_000).await;
    let count: usize = again[0]["value"][1].as_str().unwrap().parse().unwrap();
    assert!((active..=LIMIT + 3).contains(&count), "{count} after {active}");
}

#[tokio::test]
async fn series_of_a_new_workspace_are_active_also_where_their_first_samples_are_old() {
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let usage = shared.path("usage");
    let t = now_ms() - 600_000;
    caller.store(0, many(0..50, t)).await;
    eventually_async("all series are active", || async {
        (caller.get(0, &usage, &[]).await.1["data"]["active_series"] == 50).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_is_what_was_acknowledged_whichever_nodes_die() {
    let dir = tempfile::tempdir().unwrap();
    let (mut up, caller) = start(3, &dir);
    let (mut t, mut acknowledged, mut rounds) = (now_ms(), 0, 0usize);
    let deadline = Instant::now() + PATIENCE;
    // Shards begin to count what they refuse, and which series are active, a moment after the cluster's level allows it.
    while rounds < 20 || usage(&caller, 0).await["active_series"] != 50 {
        t = now_ms().max(t + 1);
        assert_eq!(caller.write(rounds % 3, "/api/v1/write", many(0..50, t)).await.0, StatusCode::NO_CONTENT);
        (acknowledged, rounds) = (acknowledged + 50, rounds + 1);
        assert!(Instant::now() < deadline, "series are not counted");
    }
    // A retry of what is there, and another value: neither is ingested.
    caller.store(1, many(0..50, t)).await;
    let other = vec![series(&[("__name__", "m"), ("i", "0")], &[(t, 2.0)])];
    assert_eq!(caller.write(2, "/api/v1/write", other).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(caller.write(2, "/api/v1/write", vec![series(&[("a", "b")], &[(t, 2.0)])]).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(caller.result(2, "count_over_time(m{i=\"1\"}[10m])", t).await[0]["value"][1], rounds.to_string());
    let before = usage(&caller, 2).await;
    assert_eq!((&before["ingested_samples"], &before["stored_samples"]), (&json!(acknowledged), &json!(acknowledged)));
    assert_eq!(before["queried_samples"], rounds as u64);
    assert_eq!(before["discarded_samples"], json!({"new-value-for-timestamp": 1, "missing_metric_name": 1}));
    for number in 1..=3 {
        kill_process(up.node_pid(number), Signal::KILL).unwrap();
        up.line(&format!("node-{number}: died"));
        up.line(&format!("node-{number}: ready"));
        up.line(&format!("node-{number}: ready"));
    }
    let caller = Caller::new(&up);
    let after = usage(&caller, 0).await;
    assert_eq!((&after["ingested_samples"], &after["stored_samples"]), (&json!(acknowledged), &json!(acknowledged)));
    assert_eq!(after["discarded_samples"], before["discarded_samples"], "what another node told the meta group stays");
}

#[tokio::test]
async fn mimirs_cardinality_api_counts_over_all_shards() {
    let shared = Shared::cluster().await;
    let caller = &shared.caller;
    let t = now_ms();
    let one = |n: usize| series(&[("__name__", "m"), ("job", ["a", "a", "b"][n % 3]), ("pod", &format!("p{n}"))], &[(t, 1.0)]);
    caller.store(0, (0..30).map(one).collect()).await;
    let (status, names) = caller.get(1, "/prometheus/api/v1/cardinality/label_names", &[("limit", "2")]).await;
    let largest = json!([{"label_name": "pod", "label_values_count": 30}, {"label_name": "job", "label_values_count": 2}]);
    assert_eq!(status, StatusCode::OK, "{names}");
    assert_eq!(names, json!({"label_values_count_total": 33, "label_names_count": 3, "cardinality": largest}));
    let query = [("label_names[]", "job"), ("selector", "{pod=~\"p.\"}"), ("count_method", "active")];
    let (_, values) = caller.get(2, "/api/v1/cardinality/label_values", &query).await;
    let jobs = json!([{"label_value": "a", "series_count": 7}, {"label_value": "b", "series_count": 3}]);
    let label = json!({"label_name": "job", "label_values_count": 2, "series_count": 10, "cardinality": jobs});
    assert_eq!(values, json!({"series_count_total": 30, "labels": [label]}));
    let (_, active) = caller.get(0, "/api/v1/cardinality/active_series", &[("selector", "m{pod=\"p4\"}")]).await;
    assert_eq!(active, json!({"data": [{"__name__": "m", "job": "a", "pod": "p4"}]}));
    assert_eq!(caller.get(0, "/api/v1/cardinality/active_series", &[]).await.0, StatusCode::BAD_REQUEST);
    assert_eq!(caller.get(0, "/api/v1/cardinality/label_names", &[("limit", "501")]).await.0, StatusCode::BAD_REQUEST);
}
