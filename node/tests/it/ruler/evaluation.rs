//! What rules write and which alerts they have.

use super::Cluster;
use crate::support::{eventually_async, now_ms, remote_write, send, series};
use crate::wire::{Request1, Series1, whole_histogram};
use model::time::parse_time;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

const RULES: &str = r#"
groups:
- name: chain
  labels: {team: a}
  rules:
  - {record: doubled, expr: input * 2}
  - {record: clock, expr: time()}
  - {record: lag, expr: time() - clock}
  - {record: twice_h, expr: h * 2}
  - alert: High
    expr: doubled > 10
    for: 1s
    keep_firing_for: 1s
    labels: {severity: '{{ if gt $value 0.0 }}page{{ end }}'}
    annotations:
      summary: '{{ $labels.instance }} is at {{ $value }} in {{ $externalLabels.site }}'
      input: '{{ printf "input{instance=%q}" $labels.instance | query | first | value }}'
  - {record: alerts, expr: 'count(timestamp(ALERTS{alertname="High"}) == time())'}
- name: late
  query_offset: 1m
  rules:
  - {record: late_clock, expr: time()}
- name: limited
  limit: 1
  rules:
  - {record: too_many, expr: input}
  - {alert: TooMany, expr: input}
  - {record: colliding, expr: input, labels: {instance: same}}
  - {record: after_failures, expr: "1"}
"#;

async fn write_input(cluster: &Cluster, instance: &str, value: f64) {
    let input = series(&[("__name__", "input"), ("instance", instance)], &[(now_ms(), value)]);
    cluster.caller.store(0, vec![input]).await;
}

pub(super) async fn write_histogram(cluster: &Cluster, time_ms: i64) {
    let labels = series(&[("__name__", "h")], &[]).labels;
    let timeseries = vec![Series1 { labels, histograms: vec![whole_histogram(time_ms, 4)], ..Series1::default() }];
    send(remote_write(cluster.request(0, Method::POST, "/api/v1/write"), &Request1 { timeseries, metadata: Vec::new() })).await.success();
}

/// Returns the alerts that the workspace's Alertmanager has.
async fn routed_alerts(cluster: &Cluster) -> Value {
    cluster.send(Method::GET, "/alertmanager/api/v2/alerts", "").await.json()
}

async fn check_recording(cluster: &Cluster) {
    let doubled = cluster.until("doubled{instance='a'}", 1).await;
    assert_eq!(
        (&doubled[0]["metric"], &doubled[0]["value"][1]),
        (&json!({"__name__": "doubled", "instance": "a", "team": "a"}), &json!("14"))
    );
    cluster.until("histogram_count(twice_h) == ignoring(team) 2 * histogram_count(h)", 1).await;
    // `lag` reads what `clock` wrote in the same slot.
    cluster.until("count_over_time(lag[1m]) > 2 and max_over_time(lag[1m]) == 0", 1).await;
    cluster.until("late_clock == timestamp(late_clock) and count_over_time(late_clock[1m] offset 59s)", 1).await;
    assert_eq!(cluster.query("late_clock[55s]").await, [] as [Value; 0]);

    assert_eq!(cluster.rule("too_many", "health", "err").await["lastError"], "exceeded limit of 1 with 2 series");
    assert_eq!(cluster.rule("TooMany", "health", "err").await["lastError"], "exceeded limit of 1 with 2 alerts");
    assert!(cluster.rule("colliding", "health", "err").await["lastError"].as_str().unwrap().contains("same labelset"));
    cluster.rule("after_failures", "health", "ok").await;
    let cost = cluster.rule("doubled", "health", "ok").await;
    assert_eq!((&cost["samplesRead"], &cost["samplesWritten"]), (&json!(2), &json!(2)), "{cost}");
}

async fn check_alert(cluster: &Cluster) {
    let alert = cluster.rule("High", "state", "firing").await["alerts"][0].take();
    assert_eq!(alert["labels"], json!({"alertname": "High", "instance": "a", "severity": "page", "team": "a"}));
    assert_eq!((&alert["annotations"], &alert["value"]), (&json!({"summary": "a is at 14 in eu", "input": "7"}), &json!("1.4e+01")));
    assert_eq!(cluster.data("/api/v1/alerts").await["alerts"], json!([alert]));
    let active_ms = parse_time(alert["activeAt"].as_str().unwrap()).unwrap();
    assert_eq!(cluster.times("ALERTS{alertname='High', alertstate='pending'}").await, [active_ms, active_ms + 500]);
    assert_eq!(cluster.times("ALERTS{alertname='High', alertstate='firing'}").await[0], active_ms + 1000);
    assert_eq!(cluster.query("ALERTS{alertname='High'}").await.len(), 1, "the pending series has ended");
    assert_eq!(cluster.query("ALERTS_FOR_STATE{alertname='High'}").await[0]["value"][1], (active_ms / 1000).to_string());
    assert_eq!(cluster.times("alerts").await[0], active_ms);
    let routed = routed_alerts(cluster).await[0].take();
    let labels = json!({"alertname": "High", "instance": "a", "severity": "page", "site": "eu", "team": "a"});
    assert_eq!((&routed["labels"], &routed["receivers"][0]["name"]), (&labels, &json!("team")), "{routed}");
    assert_eq!(parse_time(routed["startsAt"].as_str().unwrap()).unwrap(), active_ms + 1000);

    write_input(cluster, "a", 8.0).await;
    let changed = |alerts: &Value| alerts[0]["value"] == "1.6e+01" && alerts[0]["annotations"]["input"] == "8";
    eventually_async("the alert shows its value", || async { changed(&cluster.data("/api/v1/alerts").await["alerts"]).then_some(()) })
        .await;

    assert_eq!(routed_alerts(cluster).await[0]["annotations"]["input"], "8");

    write_input(cluster, "a", model::sample::stale_nan()).await;
    cluster.rule("High", "state", "inactive").await;
    assert_eq!(cluster.query("{__name__=~'doubled|ALERTS.*', instance='a', alertname!='TooMany'}").await, [] as [Value; 0]);
    let (input, firing) =
        (cluster.times("doubled{instance='a'}").await, cluster.times("ALERTS{alertname='High', alertstate='firing'}").await);
    assert_eq!(firing.last().unwrap() - input.last().unwrap(), 1000, "keep_firing_for");
}

#[tokio::test]
async fn rules_record_series_and_fire_alerts_and_their_series_end_with_them() {
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&config, "route: {receiver: team}\nreceivers: [{name: team}]").unwrap();
    let cluster = Cluster::start(1, RULES, &["--alertmanager-config", config.path().to_str().unwrap()]);
    let (status, body) = cluster.send(Method::PUT, "/config/v1/rule-settings", "global: {external_labels: {site: eu}}").await.with_text();
    assert_eq!(status, StatusCode::ACCEPTED, "{body}");
    write_input(&cluster, "b", 1.0).await;
    write_input(&cluster, "a", 7.0).await;
    write_histogram(&cluster, now_ms()).await;
    check_recording(&cluster).await;
    check_alert(&cluster).await;

    // An edit keeps the alert of a rule that stays, and ends the series of removed rules and groups.
    let kept = cluster.rule("TooMany", "state", "firing").await["alerts"][0]["activeAt"].take();
    let limited = "{name: limited, rules: [{record: added, expr: '1'}, {alert: TooMany, expr: input > 0}]}";
    cluster
        .put("main", &format!("groups: [{{name: chain, labels: {{team: a}}, rules: [{{record: clock, expr: time()}}]}}, {limited}]"))
        .await;
    cluster.until("{__name__=~'doubled|twice_h|lag|after_failures|added'}", 1).await;
    cluster.until("added", 1).await;
    cluster.until("late_clock", 0).await;
    assert_eq!(cluster.rule("TooMany", "state", "firing").await["alerts"][0]["activeAt"], kept);
    assert!(cluster.times("clock").await.windows(2).all(|pair| pair[1] - pair[0] == 500));

    assert_eq!(cluster.ctl(&["delete", "main"]).unwrap(), "deleted namespace \"main\"\n");
    cluster.until("{__name__=~'clock|added|ALERTS.*'}", 0).await;
    assert_eq!(cluster.data("/api/v1/alerts").await, json!({"alerts": []}));
    eventually_async("the alerts are resolved", || async { (routed_alerts(&cluster).await == json!([])).then_some(()) }).await;
}

#[tokio::test]
async fn rules_obey_the_limits_of_their_workspace_and_large_changes_are_committed() {
    let cluster = Cluster::start(1, "groups: []", &[]);
    let many = (0..2500).map(|n| series(&[("__name__", "many"), ("n", &n.to_string())], &[(now_ms() - 60_000, 1.0)])).collect();
    cluster.caller.store(0, many).await;
    let limits = json!({"max_label_value_length": 20, "max_query_range_ms": 3_600_000, "max_series_per_metric": 100_000}).to_string();
    assert_eq!(cluster.send(Method::PUT, "/workspaces/default/limits", &limits).await.status, StatusCode::OK);
    let offset = json!({"ruleQueryOffsetInSeconds": 30}).to_string();
    assert_eq!(cluster.send(Method::PATCH, "/workspaces/default/configuration", &offset).await.status, StatusCode::ACCEPTED);
    let (long, summary) = ("x".repeat(21), "x".repeat(2000));
    let rules = format!(
        "groups:
- name: limits
  rules:
  - {{record: before, expr: '1'}}
  - {{record: long_label, expr: '1', labels: {{a: {long}}}}}
  - {{record: long_range, expr: 'rate(many[1d])'}}
  - {{record: after, expr: '1'}}
- name: large
  interval: 3s
  rules:
  - {{alert: Many, expr: many, annotations: {{summary: {summary}}}}}"
    );
    cluster.put("main", &rules).await;
    for (rule, error) in [("long_label", "label value too long"), ("long_range", "time range exceeds the limit")] {
        let shown = cluster.rule(rule, "health", "err").await;
        assert!(shown["lastError"].as_str().unwrap().contains(error), "{shown}");
    }
    cluster.rule("before", "health", "ok").await;
    assert!(*cluster.times("after").await.last().unwrap() < now_ms() - 29_000, "the offset of the workspace applies");

    // 5 MB of alerts do not fit into one log entry, and appear at once.
    assert_eq!(cluster.rule("Many", "state", "firing").await["alerts"].as_array().unwrap().len(), 2500);
    assert_eq!(cluster.query("count(ALERTS)").await[0]["value"][1], "2500");

    let metrics = cluster.send(Method::GET, "/metrics", "").await.text();
    let value = |name: &str| metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok()).unwrap();
    assert!(value("prometheus_rule_evaluation_failures_total{workspace=\"default\"}") >= 2.0);
    assert!(value("flotilla_ingest_samples_total{workspace=\"default\"}") > 7500.0);
    assert_eq!(value("prometheus_rule_group_rules{workspace=\"default\"}"), 5.0);
}

#[tokio::test]
async fn a_query_that_times_out_on_its_shard_fails_only_its_rule() {
    let slow = "{record: slow, expr: 'max_over_time(quantile_over_time(0.5, sin(clock)[1m:1ms])[5m:1ms])'}";
    let rules = format!(
        "groups: [{{name: a, rules: [{{record: clock, expr: time()}}]}}, {{name: b, rules: [{slow}, {{record: after, expr: '1'}}]}}]"
    );
    let cluster = Cluster::start(1, &rules, &["--query.timeout=1s"]);
    assert!(cluster.rule("slow", "lastError", "query timed out in expression evaluation").await["evaluationTime"].as_f64() > Some(0.5));
    cluster.rule("after", "health", "ok").await;
}
