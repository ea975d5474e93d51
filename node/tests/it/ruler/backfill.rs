//! `flotilla ctl rules backfill`.

use super::Cluster;
use crate::support::{now_ms, remote_write, send, series};
use crate::wire::{Request1, Series1, whole_histogram};
use reqwest::Method;
use serde_json::Value;

const RULES: &str = "
groups:
- name: chain
  interval: 1s
  rules:
  - {record: third, expr: input / 3}
  - {alert: Skipped, expr: third}
  - {record: lag, expr: time() - timestamp(third)}
  - {record: twice_h, expr: h * 2}
  - {record: clock, expr: time()}
- name: feedback
  interval: 1s
  rules:
  - {record: steps, expr: (sum(steps) or vector(0)) + 1}
- name: failing
  rules:
  - {record: colliding, expr: '{__name__=~\"input|third\"}'}
";

async fn write_histogram(cluster: &Cluster, time_ms: i64) {
    let labels = series(&[("__name__", "h")], &[]).labels;
    let timeseries = vec![Series1 { labels, histograms: vec![whole_histogram(time_ms, 4)], ..Series1::default() }];
    send(remote_write(cluster.request(0, Method::POST, "/api/v1/write"), &Request1 { timeseries, metadata: Vec::new() })).await.success();
}

#[tokio::test]
async fn a_backfill_writes_what_the_group_would_have_written() {
    let cluster = Cluster::start(1, RULES, &[]);
    // The input ends after 20 s, and with the second batch.
    let start_ms = now_ms() / 1000 * 1000 - 400_000;
    let input = series(&[("__name__", "input")], &[(start_ms, 1.0), (start_ms + 20_000, model::sample::stale_nan())]);
    cluster.caller.store(0, vec![input]).await;
    write_histogram(&cluster, start_ms).await;
    let time = |after_ms: i64| model::time::format_time(start_ms + after_ms);
    let backfill =
        |group: &str, end_ms: i64| cluster.ctl(&["backfill", "main", group, "--start", &time(0), "--end", &time(end_ms), "--batch", "10"]);

    assert_eq!(backfill("chain", 29_999).unwrap(), "30 slots: 102 samples stored, 0 already present, 0 conflicting, 0 refused\n");
    assert_eq!(backfill("chain", 29_999).unwrap(), "30 slots: 0 samples stored, 102 already present, 0 conflicting, 0 refused\n");
    let at = async |query: &str, after_ms: i64| cluster.caller.result(0, query, start_ms + after_ms).await;
    assert_eq!(at("third", 19_999).await[0]["value"][1], (1.0 / 3.0_f64).to_string());
    assert_eq!(at("count_over_time(lag[1m]) + max_over_time(lag[1m])", 30_000).await[0]["value"][1], "20");
    assert_eq!(at("third or lag or ALERTS", 21_000).await, Value::Array(Vec::new()));
    assert_eq!(at("twice_h", 30_000).await[0]["histogram"][1], at("h * 2", 30_000).await[0]["histogram"][1]);
    cluster.until("clock", 1).await;
    let slots = cluster.times("clock").await;
    assert!(slots.len() > 30 && slots.iter().all(|slot_ms| (slot_ms - slots[0]) % 1000 == 0), "live slots have the same phase");

    backfill("feedback", 4_999).unwrap();
    assert_eq!(at("steps", 5_000).await[0]["value"][1], "5");
    let error = backfill("failing", 4_999).unwrap_err();
    assert!(error.contains("rule \"colliding\"") && error.contains("same labelset"), "{error}");
    assert!(backfill("none", 0).unwrap_err().contains("group does not exist"));
}
