//! A query that answers on one shard answers on many, under the same limits and across a resharding.

use crate::support::{Caller, MINUTE_MS, Up, scale, seconds, series, wait_level};
use futures::future::join_all;
use proto::prometheus::TimeSeries;
use reqwest::StatusCode;
use serde_json::Value;

const JOINS: [&str; 3] = [
    "sum by (node) (rate(x_total[5m]) * on (namespace, pod) group_left (node) kube_pod_info)",
    "count(x_total and on (pod) kube_pod_info{node=\"1\"})",
    "max by (namespace) (x_total unless on (pod) kube_pod_info{node=\"1\"})",
];
const MOVED: [&str; 2] = ["sum(increase(m_total[30d]))", "sum(avg_over_time(m_total[30d]))"];

/// The rows of `x_total` and the samples of `m_total` each take more than the memory for queries.
fn data(change_ms: i64) -> Vec<TimeSeries> {
    let minutes = |factor: usize| (-3..9).map(|m| (change_ms + m * MINUTE_MS, ((m + 3) * factor as i64) as f64)).collect::<Vec<_>>();
    let container = |i: usize| {
        let (pod, id) = ((i % 100).to_string(), format!("{i}{}", "x".repeat(1500)));
        series(&[("__name__", "x_total"), ("id", &id), ("namespace", "n"), ("pod", &pod)], &minutes(i))
    };
    let info = |pod: usize| {
        let labels = [("__name__", "kube_pod_info"), ("namespace", "n"), ("node", &(pod % 7).to_string()), ("pod", &pod.to_string())];
        series(&labels, &minutes(1))
    };
    let long = |i: i64| {
        let samples: Vec<_> = (0..1200).map(|k| (change_ms + (k - 1190) * 500, (k * i) as f64)).collect();
        series(&[("__name__", "m_total"), ("i", &i.to_string())], &samples)
    };
    (0..6000).map(container).chain((0..100).map(info)).chain((0..600).map(long)).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn c15_large_joins_and_moved_series_answer_within_the_memory_of_one_shard() {
    let dir = tempfile::tempdir().unwrap();
    let flags =
        ["--query.memory=8MiB", "--query.cache=0", "--cluster.initial-shards=1", "--cluster.scale-lead=2s", "--self-metrics.interval=0"];
    let up = Up::ready(4, &dir, &flags);
    let caller = Caller::new(&up);
    wait_level(&caller);
    let one_shard = caller.create_workspace().await;
    let change_ms = scale(caller.url(), 8);
    for workspace in ["default", &one_shard] {
        for request in data(change_ms).chunks(200) {
            let (status, text) = caller.write(0, &format!("/workspaces/{workspace}/api/v1/remote_write"), request.to_vec()).await;
            assert_eq!(status, StatusCode::NO_CONTENT, "{text}");
        }
    }
    let ask = async |node: usize, workspace: &str, query: &str, minute: i64, explain: &str| -> Value {
        let form = [("query", query), ("time", &seconds(change_ms + minute * MINUTE_MS)), ("explain", explain)];
        let (status, body) = caller.get(node, &format!("/workspaces/{workspace}/api/v1/query"), &form).await;
        assert_eq!(status, StatusCode::OK, "{query} in {workspace} at minute {minute}: {body}");
        body["data"].clone()
    };
    // The windows of the first time span the resharding.
    for (query, minute) in JOINS.iter().chain(&MOVED).flat_map(|query| [(query, 1), (query, 8)]) {
        let expected = ask(0, &one_shard, query, minute, "").await;
        assert_ne!(expected["result"][0], Value::Null, "{query}");
        // Together they need more than the pools have, so some wait or are preempted while they hold a side.
        for answer in join_all((0..12).map(|i| ask(i % 4, "default", query, minute, ""))).await {
            assert_eq!(answer, expected, "{query} at minute {minute}");
        }
    }
    for (workspace, join) in [("default", "broadcast"), (&one_shard, "local")] {
        assert_eq!(ask(0, workspace, JOINS[0], 8, "analyze").await["explain"]["plan"]["inputs"][0]["join"], join);
    }
}
