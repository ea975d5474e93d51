//! `flotilla ctl rules backfill`.

use super::Cluster;
use crate::support::{ctl_command, now_ms, remote_write, send, series};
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

/// The second group reads the first, against the order of their names.
fn slo(objective: &str) -> String {
    format!(
        "groups:
- {{name: sli, interval: 1m, rules: [{{record: ratio, expr: 'avg_over_time(errors[10m])', labels: {{slo: shop}}}}]}}
- {{name: budget, interval: 1m, rules: [{{record: left, expr: '1 - ratio / {objective}', labels: {{slo: shop}}}}]}}
- {{name: alerts, rules: [{{alert: Burning, expr: left < 0}}]}}"
    )
}

const HOUR_MS: i64 = 3_600_000;

impl Cluster {
    /// Starts a node whose `errors` are 0.25 from three hours ago until one hour ago.
    async fn with_errors(flags: &[&str]) -> Self {
        let cluster = Self::start(1, &slo("0.25"), flags);
        let samples: Vec<_> = (0..120).map(|minute| (now_ms() - 3 * HOUR_MS + minute * 60_000, 0.25)).collect();
        cluster.store(0, vec![series(&[("__name__", "errors")], &samples)]).await;
        cluster
    }

    async fn put_rules(&self, namespace: &str, text: &str) {
        self.succeed(Method::PUT, &format!("/config/v1/rules/{namespace}"), text).await;
    }

    /// Backfills the namespace `main` until 90 minutes ago. Returns the exit code and all output.
    fn backfill(&self, arguments: &[&str]) -> (i32, String) {
        let output = ctl_command(self.url(), &["rules", "backfill", "main", "--end", "90m"]).args(arguments).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    async fn budget(&self) -> Value {
        self.result(0, "left{slo='shop'}", now_ms() - 2 * HOUR_MS).await[0]["value"][1].take()
    }
}

#[tokio::test]
async fn a_corrected_slo_conflicts_until_its_results_are_replaced() {
    let cluster = Cluster::with_errors(&["--web.enable-admin-api=true"]).await;
    let other = "groups: [{name: g, rules: [{record: left, expr: vector(7), labels: {slo: other}}]}]";
    cluster.put_rules("other", other).await;
    cluster.ctl(&["backfill", "other", "--start", "150m", "--end", "90m", "--batch", "10000"]).unwrap();
    assert_eq!((cluster.backfill(&["--start", "150m"]).0, cluster.budget().await), (0, "0".into()));

    cluster.put_rules("main", &slo("0.5")).await;
    let (code, output) = cluster.backfill(&["--start", "140m"]);
    assert!(code == 3 && output.contains(" 50 conflicting") && output.contains("--replace"), "{code}: {output}");
    assert_eq!(cluster.budget().await, "0");
    let (code, output) = cluster.backfill(&["--start", "140m", "--replace"]);
    assert!(code == 0 && output.contains("100 samples stored") && output.contains("undo of the delete cannot restore"), "{code}: {output}");
    assert_eq!(cluster.budget().await, "0.5");
    assert_eq!(cluster.result(0, "left{slo='other'}", now_ms() - 2 * HOUR_MS).await[0]["value"][1], "7");
    assert_eq!(cluster.result(0, "left{slo='shop'}", now_ms() - 145 * 60_000).await[0]["value"][1], "0", "before the range");
}

#[tokio::test]
async fn a_backfill_whose_series_a_limit_refuses_exits_with_3() {
    let cluster = Cluster::with_errors(&[]).await;
    cluster.succeed(Method::PUT, "/workspaces/default/retention-rules", r#"{"rules":[{"selector":"old","days":1}]}"#).await;
    cluster.put_rules("main", "groups: [{name: g, interval: 1h, rules: [{record: old, expr: vector(1)}]}]").await;
    let (code, output) = cluster.backfill(&["--start", "2d"]);
    assert!(code == 3 && !output.contains(" 0 refused"), "{code}: {output}");
}

#[tokio::test]
async fn results_that_could_not_be_computed_again_are_not_replaced() {
    let cluster = Cluster::with_errors(&["--web.enable-admin-api=true"]).await;
    assert_eq!(cluster.backfill(&["--start", "150m"]).0, 0);
    let refuses = async |reason: &str| {
        let (code, output) = cluster.backfill(&["--start", "150m", "--replace"]);
        assert!(code == 1 && output.contains(reason), "{code}: {output}");
        assert_eq!(cluster.budget().await, "0");
    };
    cluster.put_rules("other", "groups: [{name: g, rules: [{record: left, expr: up}]}]").await;
    refuses(r#"a rule in group "g" of namespace "other" can write series that match {__name__="left",slo="shop"}"#).await;
    cluster.ctl(&["delete", "other"]).unwrap();

    cluster.put_rules("main", &slo("0.5").replace("errors[10m]", "left[10m]")).await;
    refuses(r#"rule "ratio" reads the results of the later group "budget""#).await;

    for (expr, reason) in [
        ("avg_over_time(ratio[10m])", r#"rule "ratio" reads {__name__="ratio"}, which the delete"#),
        ("errors / reqests", r#"when {__name__="reqests"} has no samples"#),
        (r#"errors * on () (vector(1) or label_replace(vector(1), "a", "b", "", ""))"#, r#"rule "ratio" cannot be evaluated"#),
    ] {
        cluster.put_rules("main", &slo("0.5").replace("avg_over_time(errors[10m])", expr)).await;
        refuses(reason).await;
    }

    cluster.store(0, vec![series(&[("__name__", "errors")], &[(now_ms() - 24 * HOUR_MS, 0.25)])]).await;
    cluster.succeed(Method::PUT, "/workspaces/default/retention-rules", r#"{"rules":[{"selector":"errors","days":1}]}"#).await;
    cluster.put_rules("main", &slo("0.5").replace("10m", "23h")).await;
    refuses("have expired, and the first whole window ends at").await;

    cluster.put_rules("main", &slo("0.5")).await;
    let delete = format!("/api/v1/admin/tsdb/delete_series?match[]=errors&end={}", now_ms() / 1000 - 2 * 3600);
    cluster.succeed(Method::POST, &delete, "").await;
    refuses(r#"the inputs of rule "ratio" do not cover the range: it has a result at"#).await;
}

#[tokio::test]
async fn a_rule_that_has_results_without_its_input_is_replaced() {
    let cluster = Cluster::with_errors(&["--web.enable-admin-api=true"]).await;
    assert_eq!(cluster.backfill(&["--start", "150m"]).0, 0);
    cluster.put_rules("main", &slo("0.5").replace("avg_over_time(errors[10m])", "sum(timeouts) or vector(0)")).await;
    let (code, output) = cluster.backfill(&["--start", "150m", "--replace"]);
    assert_eq!((code, cluster.budget().await), (0, "1".into()), "{output}");
}

#[tokio::test]
async fn a_replacement_needs_the_route_that_deletes() {
    let (code, output) = Cluster::with_errors(&[]).await.backfill(&["--start", "150m", "--replace"]);
    assert!(code == 1 && output.contains("--web.enable-admin-api"), "{code}: {output}");
}
