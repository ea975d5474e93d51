//! HA replicas across a resharding, and series that only one of them sends (`invariants.md` C10).

use crate::support::{Caller, Up, ctl, eventually_async, now_ms, scale, series, wait_level};
use reqwest::{Method, StatusCode};
use serde_json::json;
use std::ops::Range;

/// Longer than any test, so that no replica fails over. Unmatched series are found by the times of their samples.
const TIMEOUT_MS: i64 = 20 * 60_000;

async fn write(caller: &Caller, replica: &str, services: Range<u32>, time_ms: i64) -> StatusCode {
    let one = |i: u32| series(&[("__name__", "up"), ("__replica__", replica), ("cluster", "eu"), ("i", &i.to_string())], &[(time_ms, 1.0)]);
    caller.write(0, "/api/v1/write", services.map(one).collect()).await.0
}

async fn set_rules(caller: &Caller, keeps_unmatched: bool) {
    let rules = format!("ha_failover_timeout: {TIMEOUT_MS}ms\nha_keep_unmatched: {keeps_unmatched}\n");
    caller.succeed(Method::PUT, "/workspaces/default/ingest-rules", rules).await;
}

#[tokio::test]
async fn c10_new_shards_inherit_the_election() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &["--cluster.scale-lead=2s", "--cluster.initial-shards=1"]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    set_rules(&caller, false).await;
    assert_eq!(write(&caller, "a", 0..20, now_ms()).await, StatusCode::NO_CONTENT);
    let from_ms = scale(caller.url(), 4);
    assert_eq!(write(&caller, "b", 0..20, from_ms).await, StatusCode::ACCEPTED);
    assert_eq!(write(&caller, "a", 0..20, from_ms + 1).await, StatusCode::NO_CONTENT);
    assert_eq!(caller.result(1, "sum(count_over_time(up[1h]))", from_ms + 1).await[0]["value"][1], "40");
}

#[tokio::test]
async fn c10_unmatched_series_are_reported_and_can_be_kept() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--cluster.initial-shards=1", "--self-metrics.interval=1s"]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    set_rules(&caller, false).await;
    let start_ms = now_ms() - 4 * TIMEOUT_MS;
    let round = async |n: i64| {
        assert_eq!(write(&caller, "a", 0..2, start_ms + n * TIMEOUT_MS).await, StatusCode::NO_CONTENT);
        write(&caller, "b", 1..3, start_ms + n * TIMEOUT_MS + 1).await
    };
    let status = || ctl(caller.url(), &["ingest-rules", "default", "--status"]).unwrap();
    assert_eq!([round(0).await, round(1).await], [StatusCode::ACCEPTED; 2]);
    let example = json!({"series": r#"{__name__="up", cluster="eu", i="2"}"#, "cluster": "eu", "replica": "b", "elected": "a"});
    assert_eq!(status(), json!({"ha_unmatched_series": 1, "ha_unmatched_examples": [example]}));
    let query = [("query", r#"flotilla_workspace_ha_unmatched_series{workspace="default"}"#)];
    let is_reported = async || {
        let (_, body) = caller.get(0, "/workspaces/system/api/v1/query", &query).await;
        (body["data"]["result"][0]["value"][1] == "1").then_some(())
    };
    eventually_async("the metric reports the series", is_reported).await;

    set_rules(&caller, true).await;
    assert_eq!([round(2).await, round(3).await], [StatusCode::NO_CONTENT; 2]);
    assert_eq!(status(), json!({"ha_unmatched_series": 0, "ha_unmatched_examples": []}));
    let counts = caller.result(0, "count_over_time(up[2h])", now_ms()).await;
    assert_eq!([0, 1, 2].map(|at| counts[at]["value"][1].clone()), ["4", "4", "2"]);
}

/// The Prometheus Operator runs `shards` pairs with the same `cluster`. Each scrapes its own targets, and evaluates the same rule.
#[tokio::test]
async fn c10_by_default_every_target_of_sharded_pairs_counts_once() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--cluster.initial-shards=3", "--self-metrics.interval=0"]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    caller.succeed(Method::PUT, "/workspaces/default/ingest-rules", format!("ha_failover_timeout: {TIMEOUT_MS}ms")).await;
    let (start_ms, rounds) = (now_ms() - 5 * TIMEOUT_MS, 6);
    let operator = ["prometheus-k8s", "prometheus-k8s-shard-1", "prometheus-k8s-shard-2"];
    let setups: [(&[&str], Option<&str>, bool); 8] = [
        (&operator[..2], None, true),
        (&operator, Some("prometheus_replica"), true),
        (&[operator[1], operator[0]], Some("prometheus_replica"), true),
        (&operator[..1], Some("prometheus_replica"), true),
        (&operator, Some("replica"), true),
        (&[operator[1], operator[0]], Some("sender"), true),
        (&["host"], Some("source"), true),
        // These names do not tell the pairs apart, so the series of the second are stored once they are found unmatched.
        (&["first", "second"], None, false),
    ];
    for (case, (pairs, repeating, keeps_first_scrape)) in setups.into_iter().enumerate() {
        let cluster = format!("c{case}");
        for round in 0..rounds {
            for (pair, ordinal) in pairs.iter().flat_map(|pair| [(pair, 0), (pair, 1)]) {
                let replica = format!("{pair}-{ordinal}");
                let one = |name: &str, target: &str| {
                    let mut labels = vec![("__name__", name), ("__replica__", &replica), ("cluster", &cluster), ("instance", target)];
                    labels.extend(repeating.map(|label| (label, replica.as_str())));
                    series(&labels, &[(start_ms + round * TIMEOUT_MS + ordinal, 1.0)])
                };
                let scraped = (0..20).map(|i| one("up", &format!("{pair}:{i}"))).chain([one("recorded", "all")]).collect();
                assert!(caller.write(0, "/api/v1/write", scraped).await.0.is_success());
            }
        }
        let counts = caller.result(0, &format!("sum by (instance) (count_over_time(up{{cluster='{cluster}'}}[3h]))"), now_ms() + 1).await;
        let counts: Vec<i64> = counts.as_array().unwrap().iter().map(|one| one["value"][1].as_str().unwrap().parse().unwrap()).collect();
        let expected = if keeps_first_scrape { rounds..=rounds } else { rounds - 2..=rounds };
        assert!(counts.len() == 20 * pairs.len() && counts.iter().all(|count| expected.contains(count)), "{cluster}: {counts:?}");
        if repeating.is_none_or(|label| label == "prometheus_replica") {
            let recorded = caller.result(0, &format!("sum(count_over_time(recorded{{cluster='{cluster}'}}[3h]))"), now_ms() + 1).await;
            let results = if repeating.is_some() { pairs.len() as i64 } else { 1 };
            assert_eq!(recorded[0]["value"][1], (results * rounds).to_string(), "{cluster}");
        }
    }
}

/// Each replica is the first to reach some of the shards.
#[tokio::test]
async fn c10_a_pair_with_prometheus_replica_counts_once_whichever_replica_each_shard_elects() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--cluster.initial-shards=8", "--self-metrics.interval=0"]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    let start_ms = now_ms() - 15_000;
    for (round, target) in (0..2).flat_map(|round| (0..40).map(move |target| (round, target))) {
        for ordinal in [target % 2, 1 - target % 2] {
            let (replica, instance) = (format!("prometheus-k8s-{ordinal}"), target.to_string());
            let named = [("__replica__", &*replica), ("cluster", "eu"), ("instance", &instance), ("prometheus_replica", &replica)];
            let up = series(&[&[("__name__", "up")], &named[..]].concat(), &[(start_ms + round * 15_000 + ordinal, 1.0)]);
            assert!(caller.write(0, "/api/v1/write", vec![up]).await.0.is_success());
        }
    }
    assert_eq!(caller.result(0, "count(count by (instance) (up) == 1)", now_ms() + 1).await[0]["value"][1], "40");
}

/// As above, but the label stays, so the two copies of a target are in different shards.
#[tokio::test]
async fn c10_all_shards_come_to_follow_one_replica_of_a_pair_whose_other_label_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &["--cluster.initial-shards=8", "--self-metrics.interval=0"]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    let scrape = async |target: i64, ordinal: i64| {
        let (replica, instance) = (format!("prometheus-{ordinal}"), target.to_string());
        let labels = [("__name__", "up"), ("__replica__", &replica), ("cluster", "eu"), ("instance", &instance), ("pod", &replica)];
        assert!(caller.write(0, "/api/v1/write", vec![series(&labels, &[(now_ms(), 1.0)])]).await.0.is_success());
    };
    let is_each_stored_once = async || {
        let since_ms = now_ms();
        for target in 0..100 {
            scrape(target, target % 2).await;
            scrape(target, 1 - target % 2).await;
        }
        let counts = caller.result(0, &format!("count by (pod) (timestamp(up) * 1000 >= {since_ms} - 0.5)"), now_ms() + 1).await;
        (counts.as_array().unwrap().len() == 1 && counts[0]["value"][1] == "100").then_some(())
    };
    eventually_async("one replica has all targets", is_each_stored_once).await;
}

/// Returns the labels of the `pod` of a pair, which names the replica in a label that is kept.
fn of_named<'a>(cluster: &'a str, pod: &'a str, instance: &'a str) -> [(&'a str, &'a str); 5] {
    [("__name__", "up"), ("__replica__", pod), ("cluster", cluster), ("instance", instance), ("pod", pod)]
}

#[tokio::test]
async fn c10_a_named_pair_with_fewer_series_than_shards_counts_once() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--cluster.initial-shards=8", "--self-metrics.interval=0"]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    for cluster in ["a", "b", "c", "d", "e", "f"] {
        for pod in ["first", "second"] {
            let all = ["0", "1", "2"].map(|instance| series(&of_named(cluster, pod, instance), &[(now_ms(), 1.0)]));
            assert!(caller.write(0, "/api/v1/write", all.into()).await.0.is_success());
        }
    }
    let counts = caller.result(0, "count by (pod) (up)", now_ms() + 1).await;
    assert_eq!((counts.as_array().unwrap().len(), &counts[0]["value"][1]), (1, &json!("18")), "{counts}");
}

/// Both replicas return at once with six hours, and most shards get series of at most one. In the last cluster, one of them dies after two.
#[tokio::test]
async fn c10_the_backlogs_of_a_named_pair_leave_no_target_out_and_count_once() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &["--cluster.initial-shards=8", "--self-metrics.interval=0"]);
    let caller = Caller::new(&up);
    wait_level(&caller);
    let start_ms = now_ms() - 9 * 3_600_000;
    let request = async |cluster: &str, pod: &str, hour: i64| {
        let samples: Vec<_> = (0..60).map(|minute| (start_ms + (hour * 60 + minute) * 60_000, 1.0)).collect();
        let all = (0..3).map(|target| series(&of_named(cluster, pod, &target.to_string()), &samples));
        let (status, body) = caller.write_once(usize::from(pod == "second"), "/api/v1/write", all.collect()).await;
        assert!(status.is_success() || status == StatusCode::SERVICE_UNAVAILABLE, "{status}: {body:?}");
        status.is_success().then_some(())
    };
    let send = async |cluster: &str, pod: &str, hours: Range<i64>| {
        for hour in hours {
            eventually_async("a backlog is accepted", || request(cluster, pod, hour)).await;
        }
    };
    for cluster in ["a", "b", "c", "d"] {
        tokio::join!(send(cluster, "first", 0..6), send(cluster, "second", 0..6));
    }
    send("e", "first", 0..2).await;
    send("e", "second", 0..2).await;
    assert_eq!(request("e", "second", 2).await, None, "the elected replica has not sent this hour");
    caller.succeed(Method::PUT, "/workspaces/default/ingest-rules", "ha_failover_timeout: 1s").await;
    send("e", "second", 2..6).await;
    let whole = caller.result(0, "count(sum by (cluster, instance) (count_over_time(up[10h])) == 360)", now_ms()).await;
    assert_eq!(whole[0]["value"][1], "15");
}
