//! Rules on a node that has replaced a Prometheus: during the import of its blocks, and after an outage.

use super::Ruler;
use base::config::Replacement;
use model::sample::stale_nan;
use rules::ImportedHistory;
use service_tests::{TestNode, sample};
use std::time::Duration;
use tokio::time::{advance, sleep};

const HOUR_MS: i64 = 3_600_000;
/// Expressions, each with the hours of history that it needs.
const RULES: [(&str, i64); 8] = [
    ("absent(m)", 1),
    ("absent_over_time(m[5h])", 5),
    ("absent(m offset 1d)", 25),
    ("absent_over_time(rate(m[1d])[2d:1h])", 72),
    ("r1 or vector(0)", 5),
    ("r4 or r2 or vector(0)", 25),
    // Without a metric name, a selector can match the results of every rule.
    (r#"count({job="j"}) or vector(0)"#, 72),
    (r#"count({job="j", __name__!~"r.*"}) or vector(0)"#, 1),
];

#[tokio::test(start_paused = true)]
async fn a_rule_runs_as_soon_as_the_history_is_stored_that_it_reads_itself_or_through_other_rules() {
    let node = TestNode::start_as(Some(Replacement::default()), &[]).await;
    let groups = [0, 1].map(|group| {
        let rules =
            RULES.iter().enumerate().filter(|(n, _)| n % 2 == group).map(|(n, (expr, _))| format!("{{record: r{n}, expr: '{expr}'}}"));
        format!("{{name: g{group}, interval: 1s, rules: [{}]}}", rules.collect::<Vec<_>>().join(", "))
    });
    node.define(Some("n"), &format!("groups: [{}]", groups.join(", "))).await;
    for stored_hours in [2, 6, 26, 73] {
        node.services.rules.set_imported_history(ImportedHistory::Since(node.now_ms() - stored_hours * HOUR_MS));
        sleep(Duration::from_secs(15)).await;
        for (n, (expr, hours)) in RULES.into_iter().enumerate() {
            assert_eq!(node.query(&format!("r{n}")).await.len(), usize::from(hours < stored_hours), "{expr} with {stored_hours} h");
        }
    }
}

/// The first rule waits for the import. The second writes alerts with the same name and labels.
const NAMESAKES: &str = "
groups:
- name: g
  interval: 5s
  labels: {severity: page, empty: '{{ $labels.missing }}'}
  rules:
  - {alert: A, expr: 'last_over_time(long[9d])', for: 20m, annotations: {text: '{{ $labels.case }} {{ $value }}'}}
  - {alert: A, expr: 'last_over_time(short[1h])', for: 20m}
";

#[tokio::test(start_paused = true)]
async fn a_rule_that_waits_for_the_import_keeps_exactly_its_alerts_that_alertmanager_still_has() {
    let ruler = Ruler::on(TestNode::start_as(Some(Replacement::default()), &[]).await).await;
    let node = &ruler.node;
    let now_ms = node.now_ms();
    let active_s = (now_ms - HOUR_MS) / 1000;
    for case in ["lasting", "recovered", "pending", "ended", "expired", "ticket", "namesake"] {
        let time_ms = now_ms - if case == "expired" { 300_000 } else { 30_000 };
        let severity = if case == "ticket" { case } else { "page" };
        let state = if case == "pending" { case } else { "firing" };
        let labels =
            [("alertstate", state), ("alertname", "A"), ("case", case), ("severity", severity), ("empty", "{{ $labels.missing }}")];
        let value = |value| if case == "ended" { stale_nan() } else { value };
        node.write([
            sample("ALERTS", &labels, time_ms, value(1.0)),
            sample("ALERTS_FOR_STATE", &labels[1..], time_ms, value(active_s as f64)),
        ])
        .await;
    }
    node.write([sample("long", &[("case", "lasting")], now_ms, 7.0), sample("short", &[("case", "namesake")], now_ms, 1.0)]).await;
    ruler.put("n", NAMESAKES).await;
    let importing = ImportedHistory::Since(now_ms - 2 * HOUR_MS);
    for (history, expected) in [(importing, &["lasting NaN", "recovered NaN"][..]), (ImportedHistory::Complete, &["lasting 7"])] {
        node.services.rules.set_imported_history(history);
        sleep(Duration::from_secs(30)).await;
        let alerts = ruler.firing("n", "A").await.alerts;
        let mut texts: Vec<&str> = alerts.iter().map(|alert| &alert.annotations["text"]).collect();
        texts.sort_unstable();
        assert_eq!(texts, expected);
        for alert in &alerts {
            assert_eq!(alert.lifecycle.active_at_ms, active_s * 1000);
            assert!(alert.lifecycle.fired_at_ms.is_some_and(|fired_ms| fired_ms < now_ms + 30_000), "{alert:?}");
        }
        assert_eq!(ruler.routed().await.len(), expected.len() + 1);
    }
}

/// Checks two rules of one group after an outage: one whose window has the gap, and one whose series has vanished in it.
async fn only_the_rule_with_a_silent_series_waits(replacement: Option<Replacement>) {
    let node = TestNode::start_as(replacement, &["--rules.evaluation-interval=1s"]).await;
    node.services.rules.set_imported_history(ImportedHistory::Complete);
    node.define(Some("n"), "groups: [{name: g, rules: [{record: a, expr: gone}, {record: b, expr: 'max_over_time(m[5m])'}]}]").await;
    let scrape = async |names: &[&str], seconds: u32| {
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            node.write(names.iter().map(|name| sample(name, &[], node.now_ms(), 1.0))).await;
        }
    };
    let is_running = async |name: &str| !node.query(&format!("last_over_time({name}[5s])")).await.is_empty();
    scrape(&["m", "gone"], 20).await;
    assert_eq!([is_running("a").await, is_running("b").await], [true, true], "before the outage");
    advance(Duration::from_secs(20)).await;
    // The gap in a pushed series is awaited for 50 s, and a silent series for 90 s.
    scrape(&["m"], 45).await;
    assert_eq!([is_running("a").await, is_running("b").await], [false, false]);
    scrape(&["m"], 10).await;
    assert_eq!([is_running("a").await, is_running("b").await], [false, true]);
    scrape(&["m"], 40).await;
    assert_eq!(node.query("count_over_time(a[90s]) >= 89").await.len(), 1, "the rule makes up for its wait");
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_of_a_replacement_only_the_rule_with_a_silent_series_waits() {
    only_the_rule_with_a_silent_series_waits(Some(Replacement::default())).await;
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_of_any_other_node_only_the_rule_with_a_silent_series_waits() {
    only_the_rule_with_a_silent_series_waits(None).await;
}
