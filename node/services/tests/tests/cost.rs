//! The recommendations of the cost report, and the review of applied plans.

#![allow(clippy::unwrap_used, reason = "clippy knows test functions, but not the helpers of a test binary")]

use cost::{MetricCost, MetricState, Remedy, Report, ReportInputs};
use documents::{Change, Kind};
use meta::ingest::IngestRecord;
use meta::precondition::Precondition;
use meta::retention::RetentionRule;
use meta::service::ServiceCommand;
use meta::state::ScaleReason;
use model::{MatchOp, Matcher};
use query::federation::Federation;
use query::statistics::{self, StatisticsReader};
use relabel::RelabelRule;
use serde_json::json;
use service_tests::services::Services;
use service_tests::{TestNode, WORKSPACE, eventually, sample};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const OBSERVATION: &str = "--query.usage-observation=30s";

async fn report(node: &TestNode) -> Report {
    let Services { cost, db, .. } = &node.services;
    let workspace = Arc::new(node.workspace().record.clone());
    let inputs = ReportInputs::read(cost, &workspace, BTreeSet::new()).await.unwrap();
    let attempt = |memory, deadline| {
        let statistics = StatisticsReader { node: Arc::clone(&db.storage), workspace: Arc::clone(&workspace), memory, deadline };
        Arc::clone(&inputs).report(cost, statistics)
    };
    statistics::run(&db.query, &Federation::of_sources(vec![node.workspace()]), "cost report", "test", attempt).await.unwrap().0
}

fn metric<'a>(report: &'a Report, name: &str) -> &'a MetricCost {
    report.metrics.iter().find(|metric| metric.name == name).unwrap()
}

/// Writes two samples to `count` series of each metric.
async fn write(node: &TestNode, metrics: &[(&str, usize)]) {
    let now_ms = node.now_ms();
    let series = |name, i: usize| [now_ms - 1, now_ms].map(|time_ms| sample(name, &[("i", &i.to_string())], time_ms, 1.0));
    node.write(metrics.iter().flat_map(|(name, count)| (0..*count).flat_map(|i| series(name, i)))).await;
}

async fn save_page(node: &TestNode, name: &str, expr: &str) {
    let change = Change::new(Kind::Page, name, Some(json!({"panels": [{"expr": [expr]}]}).to_string()), Precondition::None);
    documents::change(&node.services.rules, WORKSPACE, change).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn recommendations_count_each_series_once_after_a_reshard_and_respect_existing_rules() {
    let node = TestNode::start(&[OBSERVATION, "--cluster.scale-lead=2s", "--cluster.initial-shards=2"]).await;
    let metrics = [("s", 40), ("s_sum", 20), ("s_count", 20), ("h_bucket", 30), ("h_sum", 3), ("dropped", 7)];
    write(&node, &metrics).await;
    placement::scaler::begin(&node.services.db.limits, WORKSPACE, 3, ScaleReason::Asked).await.unwrap();
    let is_resharded = || node.workspace().record.generations.get(1).is_some_and(|new| new.from_ms < node.now_ms() - 1);
    eventually("the new generation begins", async || is_resharded().then_some(())).await;
    write(&node, &metrics).await;
    let rules = "[{record: unread_output, expr: 'sum by (job) (h_bucket) or vector(1)'}, {alert: A, expr: 'up == 0'}]";
    node.define(Some("team"), &format!("groups: [{{name: g, interval: 1s, rules: {rules}}}]")).await;
    let rules = json!({"write_relabel_configs": [{"action": "drop", "source_labels": ["__name__"], "regex": "drop.*"}]});
    node.change(ServiceCommand::PutIngestRules { rules: serde_json::from_value(rules).unwrap() }).await;
    let shorten = |matcher: Matcher| RetentionRule {
        selector: format!("{{{matcher}}}"),
        matchers: vec![(&matcher).into()],
        days: 5,
        cost_plan: Default::default(),
    };
    let rules = [Matcher::new("__name__", MatchOp::Regex, "h_.*").unwrap(), Matcher::equal("env", "dev")].map(shorten).into();
    node.change(ServiceCommand::PutRetentionRules { rules }).await;
    sleep(Duration::from_secs(40)).await;

    let found = report(&node).await;
    assert_eq!(metrics.map(|(name, _)| metric(&found, name).series as usize), metrics.map(|(_, count)| count));
    assert_eq!(["h_sum", "s"].map(|name| metric(&found, name).state), [MetricState::Used, MetricState::Unused]);
    assert!(metric(&found, "dropped").is_dropped);
    assert_eq!(metric(&found, "h_bucket").needed_labels, Some(BTreeSet::from(["cluster", "env", "job", "le"].map(str::to_owned))));
    let mut recommended: Vec<_> =
        found.recommendations.iter().map(|one| (one.metrics.join(" "), &one.remedy, one.savings.series)).collect();
    recommended.sort_by(|a, b| a.0.cmp(&b.0));
    let expected = [("s s_count s_sum".to_owned(), &Remedy::Drop, 80), ("unread_output".to_owned(), &Remedy::Retention { days: 7 }, 0)];
    assert_eq!(recommended, expected);
    assert_eq!(found.unread_rules, ["team/g/unread_output"]);

    save_page(&node, "rare", "s_sum").await;
    let found = report(&node).await;
    assert_eq!((metric(&found, "s_sum").readers[0].name.as_str(), found.recommendations.len()), ("rare", 1), "a saved page is a reader");
}

#[tokio::test(start_paused = true)]
async fn a_metric_is_unknown_until_it_has_itself_been_observed() {
    let node = TestNode::start(&[OBSERVATION]).await;
    write(&node, &[("old", 1)]).await;
    sleep(Duration::from_secs(20)).await;
    write(&node, &[("young", 1)]).await;
    for (expected, recommended) in
        [([MetricState::Unknown; 2], 0), ([MetricState::Unused, MetricState::Unknown], 1), ([MetricState::Unused; 2], 2)]
    {
        let found = report(&node).await;
        assert_eq!(["old", "young"].map(|name| metric(&found, name).state), expected);
        assert_eq!(found.recommendations.iter().flat_map(|one| &one.metrics).count(), recommended);
        sleep(Duration::from_secs(20)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_metric_is_stored_again_within_a_minute_of_gaining_a_reader() {
    let node = TestNode::start(&[]).await;
    let mut rules =
        IngestRecord { write_relabel_configs: vec![RelabelRule::generated("idle|wanted".to_owned())], ..IngestRecord::default() };
    rules.index_generated(&IngestRecord::default(), node.now_ms()).unwrap();
    node.change(ServiceCommand::PutIngestRules { rules }).await;
    let planned = || Vec::from_iter(node.workspace().record.service.ingest.cost_plan.keys().cloned());
    // By now the pause between two reviews is at its longest.
    sleep(Duration::from_secs(70)).await;
    assert_eq!(planned(), ["idle", "wanted"]);
    save_page(&node, "late", "wanted").await;
    sleep(Duration::from_secs(63)).await;
    assert_eq!(planned(), ["idle"]);
    let ended = report(&node).await.ended.unwrap();
    assert!(matches!(&ended[..], [only] if only.metric == "wanted" && only.reader == "late"), "{ended:?}");
}
