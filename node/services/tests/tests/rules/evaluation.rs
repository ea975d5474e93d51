//! What rules write and which alerts they have.

use super::Ruler;
use alerting::rules::AlertState;
use db_client::Metadata;
use db_client::write::RuleSample;
use meta::MetaCommand;
use meta::service::ServiceCommand;
use model::FloatHistogram;
use serde_json::json;
use service_tests::{WORKSPACE, eventually, sample};
use tsdb::record::Value;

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

async fn write_input(ruler: &Ruler, instance: &str, value: f64) {
    ruler.node.write([sample("input", &[("instance", instance)], ruler.node.now_ms(), value)]).await;
}

async fn start() -> Ruler {
    let ruler = Ruler::start().await;
    ruler.node.change(ServiceCommand::PutRuleSettings { text: Some("global: {external_labels: {site: eu}}".to_owned()) }).await;
    write_input(&ruler, "b", 1.0).await;
    write_input(&ruler, "a", 7.0).await;
    let histogram = FloatHistogram { count: 4.0, zero_count: 4.0, zero_threshold: 0.5, ..FloatHistogram::default() };
    ruler.node.write([RuleSample { value: Value::Histogram(histogram.into()), ..sample("h", &[], ruler.node.now_ms(), 0.0) }]).await;
    ruler.put("main", RULES).await;
    ruler
}

#[tokio::test(start_paused = true)]
async fn rules_record_series_and_a_failure_costs_only_its_rule() {
    let ruler = start().await;
    let node = &ruler.node;
    assert_eq!(node.until("doubled{instance='a', team='a'}", 1).await[0].1, 14.0);
    node.until("histogram_count(twice_h) == ignoring(team) 2 * histogram_count(h)", 1).await;
    // `lag` reads what `clock` wrote in the same slot.
    node.until("count_over_time(lag[1m]) > 2 and max_over_time(lag[1m]) == 0", 1).await;
    node.until("late_clock == timestamp(late_clock) and count_over_time(late_clock[1m] offset 59s)", 1).await;
    assert_eq!(node.query("count_over_time(late_clock[55s])").await, []);

    assert_eq!(ruler.error("too_many").await, "exceeded limit of 1 with 2 series");
    assert_eq!(ruler.error("TooMany").await, "exceeded limit of 1 with 2 alerts");
    assert!(ruler.error("colliding").await.contains("same labelset"));
    assert_eq!(ruler.error("after_failures").await, "");
    let stats = ruler.rule("main", "doubled", |_| true).await.stats.unwrap();
    assert_eq!((stats.samples_read, stats.samples_written), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn an_alert_fires_follows_its_value_and_ends() {
    let ruler = start().await;
    let node = &ruler.node;
    let alert = ruler.firing("main", "High").await.alerts.remove(0);
    assert_eq!(alert.labels.to_string(), r#"{alertname="High", instance="a", severity="page", team="a"}"#);
    assert_eq!((json!(alert.annotations), f64::from_bits(alert.value_bits)), (json!({"summary": "a is at 14 in eu", "input": "7"}), 14.0));
    let active_ms = alert.lifecycle.active_at_ms;
    assert_eq!(node.times("ALERTS{alertname='High', alertstate='pending'}").await, [active_ms, active_ms + 500]);
    assert_eq!(node.times("ALERTS{alertname='High', alertstate='firing'}").await[0], active_ms + 1000);
    assert_eq!(node.query("ALERTS{alertname='High'}").await.len(), 1, "the pending series has ended");
    assert_eq!(node.query("ALERTS_FOR_STATE{alertname='High'}").await[0].1, (active_ms / 1000) as f64);
    assert_eq!(node.times("alerts").await[0], active_ms);
    let routed = ruler.routed().await.remove(0);
    assert_eq!(json!(routed.alert.labels), json!({"alertname": "High", "instance": "a", "severity": "page", "site": "eu", "team": "a"}));
    assert_eq!((routed.alert.starts_at_ms, routed.groups[0].0.receiver.as_str()), (active_ms + 1000, "team"));

    write_input(&ruler, "a", 8.0).await;
    ruler.rule("main", "High", |rule| rule.alerts[0].value_bits == 16f64.to_bits() && &rule.alerts[0].annotations["input"] == "8").await;
    assert_eq!(&ruler.routed().await[0].alert.annotations["input"], "8");

    write_input(&ruler, "a", model::sample::stale_nan()).await;
    ruler.rule("main", "High", |rule| rule.state != Some(AlertState::Firing)).await;
    assert_eq!(node.query("{__name__=~'doubled|ALERTS.*', instance='a', alertname!='TooMany'}").await, []);
    let last = async |selector| node.times(selector).await.pop().unwrap();
    assert_eq!(last("ALERTS{alertname='High', alertstate='firing'}").await - last("doubled{instance='a'}").await, 1000, "keep_firing_for");
}

#[tokio::test(start_paused = true)]
async fn an_edit_keeps_the_alert_of_a_rule_that_stays_and_ends_the_series_of_removed_rules_and_groups() {
    let ruler = start().await;
    let node = &ruler.node;
    node.until("{__name__=~'twice_h|lag|after_failures|late_clock'}", 4).await;
    write_input(&ruler, "a", model::sample::stale_nan()).await;
    let kept = ruler.firing("main", "TooMany").await.alerts[0].lifecycle.active_at_ms;
    let limited = "{name: limited, rules: [{record: added, expr: '1'}, {alert: TooMany, expr: input > 0}]}";
    ruler
        .put("main", &format!("groups: [{{name: chain, labels: {{team: a}}, rules: [{{record: clock, expr: time()}}]}}, {limited}]"))
        .await;
    node.until("added", 1).await;
    node.until("{__name__=~'doubled|twice_h|lag|after_failures|late_clock'}", 0).await;
    assert_eq!(ruler.firing("main", "TooMany").await.alerts[0].lifecycle.active_at_ms, kept);
    assert!(node.times("clock").await.windows(2).all(|pair| pair[1] - pair[0] == 500));

    ruler.delete("main").await;
    node.until("{__name__=~'clock|added|ALERTS.*'}", 0).await;
    eventually("the alerts are resolved", async || ruler.routed().await.is_empty().then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn rules_obey_the_limits_of_their_workspace_and_large_changes_are_committed() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _installed = metrics::set_default_local_recorder(&recorder);
    let ruler = Ruler::start().await;
    let node = &ruler.node;
    node.write((0..2500).map(|n| sample("many", &[("n", &n.to_string())], node.now_ms() - 60_000, 1.0))).await;
    let quotas = json!({"max_label_value_length": 20, "max_query_range_ms": 3_600_000, "max_series_per_metric": 100_000});
    node.services
        .db
        .propose(MetaCommand::SetQuotas { id: WORKSPACE.to_owned(), quotas: serde_json::from_value(quotas).unwrap() })
        .await
        .unwrap();
    let rule_query_offset_s = Some(30);
    node.change(ServiceCommand::Configure {
        rule_query_offset_s,
        retention_ms: None,
        out_of_order_window_ms: None,
        late_window_ms: None,
        label_set_limits: None,
    })
    .await;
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
    ruler.put("main", &rules).await;
    assert!(ruler.error("long_label").await.contains("label value too long"));
    assert!(ruler.error("long_range").await.contains("time range exceeds the limit"));
    assert_eq!(ruler.error("before").await, "");
    assert!(node.times("after").await.pop().unwrap() <= node.now_ms() - 30_000, "the offset of the workspace applies");

    // 5 MB of alerts do not fit into one log entry, and appear at once.
    assert_eq!(ruler.firing("main", "Many").await.alerts.len(), 2500);
    assert_eq!(node.query("count(ALERTS)").await[0].1, 2500.0);

    let value = |name: &str| {
        let series = format!("{name}{{workspace=\"default\"}} ");
        recorder.handle().render().lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok()).unwrap()
    };
    assert!(value("prometheus_rule_evaluation_failures_total") >= 2.0);
    assert!(value("flotilla_ingest_samples_total") > 7500.0);
    assert_eq!(value("prometheus_rule_group_rules"), 5.0);
}

#[tokio::test(start_paused = true)]
async fn annotations_leave_labels_alone_and_a_query_in_a_template_runs_once() {
    const MANY: usize = 800;
    let ruler = Ruler::start().await;
    ruler.node.write((0..MANY).map(|n| sample("slow", &[("namespace", &n.to_string())], ruler.node.now_ms(), 1.0))).await;
    let rule = r#"{alert: Many, expr: slow, labels: {owner: '{{ $labels.namespace }}', one: '{{ query "1" | first | value }}'},
        annotations: {count: '{{ query "count(slow)" | first | value }}'}}"#;
    ruler.put("many", &format!("groups: [{{name: g, interval: 2s, rules: [{rule}]}}]")).await;
    let rule = ruler.firing("many", "Many").await;
    assert_eq!((rule.alerts.len(), rule.stats.unwrap().samples_read), (MANY, 2 * MANY as u64));
    for alert in rule.alerts {
        assert_eq!(alert.labels.get("owner"), alert.labels.get("namespace"));
        assert_eq!((alert.labels.get("one"), &alert.annotations["count"]), (Some("1"), "800"));
    }
}
