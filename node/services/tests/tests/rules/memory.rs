//! Alerts, silences and histories that would exceed the memory for alerts.

use super::Ruler;
use alerting::LabelSet;
use alerting::alertmanager::alert::PostedAlert;
use alerting::alertmanager::matchers::parse_list;
use alerting::alertmanager::silence::{Silence, SilenceError};
use alerting::rules::AlertState;
use rules::alertmanager::{Rejected, client};
use rules::evaluator::Request;
use rules::evaluator::status::{AlertPage, RuleStatus};
use rules::group::{WorkspaceState, call_evaluator};
use service_tests::{TestNode, WORKSPACE, eventually, sample};
use std::collections::BTreeSet;

const SERIES: usize = 400;
/// With 60 KB, all series together are more than the pool of 22 MiB.
const TEXT_BYTES: usize = 60_000;

async fn start() -> Ruler {
    let node = TestNode::start(&["--rules.evaluation-interval=5s", "--storage.memory=64MiB", "--query.memory=8MiB"]).await;
    node.write((0..SERIES).map(|n| sample("many", &[("n", &n.to_string())], node.now_ms(), 1.0))).await;
    Ruler::on(node).await
}

fn flood(name: &str) -> String {
    format!("{{name: {name}, rules: [{{alert: {name}, expr: many, annotations: {{text: {}}}}}]}}", "x".repeat(TEXT_BYTES))
}

fn memory_bytes(rule: &RuleStatus) -> usize {
    rule.alerts.iter().map(|alert| alert.load().memory_bytes).sum()
}

impl Ruler {
    fn pool_bytes(&self) -> usize {
        self.node.services.rules.alert_pool().bytes()
    }

    fn state<T>(&self, read: impl FnOnce(&WorkspaceState) -> T) -> T {
        self.node.services.rules.leaders().get(WORKSPACE).unwrap().read(read)
    }

    /// Returns the status of each alert in the notifications about a rule.
    fn notified(&self, name: &str) -> Vec<String> {
        let notifications = self.notifications.lock();
        let alerts = notifications.iter().filter(|body| body["groupLabels"]["alertname"] == name).map(|body| &body["alerts"]);
        alerts.flat_map(|alerts| alerts.as_array().unwrap()).map(|alert| alert["status"].as_str().unwrap().to_owned()).collect()
    }

    async fn canary_pages(&self) {
        self.put("canary", "groups: [{name: g, rules: [{alert: Canary, expr: 'vector(1)'}]}]").await;
        eventually("the canary pages", async || (self.notified("Canary") == ["firing"]).then_some(())).await;
    }

    async fn post(&self, alerts: Vec<PostedAlert>) -> Rejected {
        client::post_alerts(&self.node.services.rules, WORKSPACE, alerts).await.unwrap()
    }

    async fn silence(&self, number: usize, comment_bytes: usize) -> Result<String, SilenceError> {
        let matchers = parse_list(&format!("n={number}")).unwrap();
        let silence =
            Silence { matchers, ends_at_ms: self.node.now_ms() + 3_600_000, comment: "x".repeat(comment_bytes), ..Silence::default() };
        client::put_silence(&self.node.services.rules, WORKSPACE, None, number.to_string(), silence, None, None).await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn c16_a_rule_with_too_many_alerts_pages_for_those_that_fit_and_leaves_room_for_others() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _installed = metrics::set_default_local_recorder(&recorder);
    let has_omitted =
        |alerts| recorder.handle().render().contains(&format!("flotilla_rule_omitted_alerts{{workspace=\"default\"}} {alerts}\n"));
    let ruler = start().await;
    ruler.put("first", &format!("groups: [{}]", flood("First"))).await;
    let first = ruler.firing("first", "First").await;
    let stats = first.stats.clone().unwrap();
    let omitted = SERIES - first.alerts.len();
    assert!((ruler.pool_bytes() * 2 / 5..=ruler.pool_bytes() / 2).contains(&memory_bytes(&first)), "{}", memory_bytes(&first));
    assert_eq!(stats.omissions.alerts, omitted as u64);
    let error = stats.error.unwrap();
    assert!(error.starts_with(&format!("{omitted} alerts are omitted")) && error.contains("--storage.memory"), "{error}");
    assert!(has_omitted(omitted));
    eventually("those that fit page", async || (ruler.notified("First").len() == first.alerts.len()).then_some(())).await;

    let names: Vec<String> = (0..20).map(|number| format!("Flood{number}")).collect();
    let mut used_bytes = memory_bytes(&first);
    for name in &names {
        ruler.put(name, &format!("groups: [{}]", flood(name))).await;
    }
    for name in &names {
        used_bytes += memory_bytes(&ruler.rule(name, name, |_| true).await);
    }
    assert!(used_bytes <= ruler.pool_bytes(), "{used_bytes}");
    ruler.canary_pages().await;
    assert!(ruler.silence(0, 10).await.is_ok(), "a flood can be silenced");
    assert_eq!(ruler.firing("first", "First").await.alerts, first.alerts);
    assert!(ruler.notified("First").iter().all(|status| status == "firing"));

    for name in names.iter().map(String::as_str).chain(["first"]) {
        ruler.delete(name).await;
    }
    eventually("nothing is omitted", async || has_omitted(0).then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn a_rule_that_is_corrected_pages_for_an_alert_that_it_had_omitted() {
    let ruler = start().await;
    let rules = format!("groups: [{}]", flood("Flood"));
    ruler.put("main", &rules).await;
    let flooded = ruler.firing("main", "Flood").await;
    let omitted = (0..SERIES).map(|n| n.to_string()).find(|n| flooded.alerts.iter().all(|alert| alert.labels.get("n") != Some(n))).unwrap();
    ruler.put("main", &rules.replace("expr: many", &format!("expr: 'many{{n=\"{omitted}\"}}'"))).await;
    let corrected = ruler.rule("main", "Flood", |rule| rule.alerts.len() == 1 && rule.state == Some(AlertState::Firing)).await;
    assert_eq!((corrected.alerts[0].labels.get("n"), corrected.stats.unwrap().error), (Some(omitted.as_str()), None));
}

#[tokio::test(start_paused = true)]
async fn the_pages_of_a_status_list_each_alert_once() {
    let ruler = start().await;
    let rule = |name| format!("{{alert: {name}, expr: many, annotations: {{text: {}}}}}", "x".repeat(700));
    let group = |name| format!("{{name: {name}, rules: [{}, {}]}}", rule(format!("{name}1")), rule(format!("{name}2")));
    ruler.put("main", &format!("groups: [{}]", ["A", "B", "C"].map(group).join(", "))).await;
    for name in ["A2", "B2", "C2"] {
        ruler.firing("main", name).await;
    }
    let mut listed = Vec::new();
    let mut pages = 0;
    let mut next = Some(Request { groups: None, has_alerts: true, page: Some(AlertPage::First) });
    while let Some(request) = next {
        let response = call_evaluator(&ruler.node.services.rules, WORKSPACE, request).await.unwrap();
        listed.extend(response.groups.iter().flat_map(|group| group.rules.values()).flat_map(|rule| &rule.alerts).map(|alert| alert.key()));
        next = response.remaining.map(|remaining| remaining.request);
        pages += 1;
    }
    assert_eq!((listed.len(), BTreeSet::from_iter(listed).len(), pages), (6 * SERIES, 6 * SERIES, 5));
}

fn posted(number: usize, text_bytes: usize) -> PostedAlert {
    let labels = LabelSet::from_pairs([("alertname", "Posted"), ("n", number.to_string().as_str())]);
    PostedAlert { labels, annotations: LabelSet::from_pairs([("text", "x".repeat(text_bytes).as_str())]), ..PostedAlert::default() }
}

#[tokio::test(start_paused = true)]
async fn c16_posted_alerts_and_silences_are_refused_beyond_their_share_and_stored_alerts_still_end() {
    let ruler = start().await;
    let rejected = ruler.post((0..SERIES).map(|number| posted(number, TEXT_BYTES)).collect()).await;
    let stored = ruler.state(|state| state.alertmanager.posted_alerts());
    assert_eq!((rejected.over_limit + stored, rejected.lacks_memory), (SERIES, true));
    assert!((ruler.pool_bytes() / 2..=ruler.pool_bytes() * 3 / 4).contains(&(stored * TEXT_BYTES)), "{stored}");

    let mut silences = 0;
    while ruler.silence(silences, TEXT_BYTES).await.is_ok() && silences < SERIES {
        silences += 1;
    }
    assert_eq!(ruler.silence(silences, TEXT_BYTES).await, Err(SilenceError::PoolFull));
    assert!(silences > 0 && (stored + silences) * TEXT_BYTES <= ruler.pool_bytes(), "{silences}");
    ruler.canary_pages().await;

    let now_ms = ruler.node.now_ms();
    let ended = (0..stored).map(|number| PostedAlert { ends_at_ms: Some(now_ms), ..posted(number, TEXT_BYTES + 5000) });
    assert_eq!(ruler.post(ended.collect()).await, Rejected::default());
    assert_eq!(ruler.routed().await.len(), 1, "only the canary fires");
}

#[tokio::test(start_paused = true)]
async fn c16_a_history_that_outgrows_the_pool_loses_its_oldest_events() {
    let ruler = start().await;
    let text = "x".repeat(TEXT_BYTES);
    for number in 0..SERIES {
        let labels = LabelSet::from_pairs([("n", number.to_string().as_str()), ("text", text.as_str())]);
        let ended = PostedAlert { labels, ends_at_ms: Some(ruler.node.now_ms()), ..PostedAlert::default() };
        eventually("there is room", async || (ruler.post(vec![ended.clone()]).await.over_limit == 0).then_some(())).await;
    }
    let history = || ruler.state(|state| state.alertmanager.history().clone());
    let trimmed = eventually("the history fits", async || Some(history()).filter(|found| found.memory_bytes() <= ruler.pool_bytes())).await;
    assert!(trimmed.events()[0].sequence > 1 && trimmed.memory_bytes() >= ruler.pool_bytes() / 5, "{}", trimmed.memory_bytes());
}
