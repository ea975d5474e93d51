//! What receivers get while the disk of the only node is full.

use super::{ALERTMANAGER, Ruler};
use alerting::alertmanager::definition::wrap;
use base::memory::Class;
use db_client::LocalNode;
use db_client::duty::{Duty, MINUTE};
use parking_lot::Mutex;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use service_tests::services::Services;
use service_tests::{TestNode, eventually, sample};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const WATCHDOG: &str = "- {name: switch, interval: 15s, rules: [{alert: Watchdog, expr: vector(1)}]}";

/// A node with one target, whose body the test sets.
struct Scraping {
    ruler: Ruler,
    body: Arc<Mutex<String>>,
}

impl Scraping {
    async fn start(flags: &[&str], groups: &str) -> Self {
        let prepare = |services: &mut Services| services.db.cluster.tasks().withhold("disk space");
        let ruler = Ruler::on(TestNode::start_with(None, flags, prepare).await).await;
        ruler.node.define(None, &wrap(&ALERTMANAGER.replace("group_wait: 0s", "group_wait: 0s, repeat_interval: 30s"), &[])).await;
        let body = Arc::new(Mutex::new("temperature 0\n".to_owned()));
        let served = Arc::clone(&body);
        ruler.node.services.scraper.fetcher().intercept(Arc::new(move |_| {
            let bytes = served.lock().clone().into();
            Box::pin(async { Ok(Body { bytes, protocol: Protocol::Text0 }) })
        }));
        ruler.node.set_file("scrape_configs: [{job_name: a, scrape_interval: 15s, static_configs: [targets: ['127.0.0.1:1']]}]");
        ruler.put("main", &format!("groups:\n{groups}")).await;
        sleep(MINUTE).await;
        Self { ruler, body }
    }

    fn set_disk_full(&self, is_full: bool) {
        self.ruler.node.services.db.cluster.disk_state().record(if is_full { 9 } else { 11 }, 10);
    }

    /// Returns the name and the status of each notification in the next `time`.
    async fn sent_within(&self, time: Duration) -> Vec<String> {
        self.ruler.notifications.lock().clear();
        sleep(time).await;
        let text = |body: &serde_json::Value| format!("{} {}", body["groupLabels"]["alertname"], body["status"]).replace('"', "");
        self.ruler.notifications.lock().iter().map(text).collect()
    }

    async fn wait_reason(&self, rule: &str) -> String {
        self.ruler.rules("main", rule).await.remove(0).wait_reason.unwrap_or_default()
    }

    fn buffered_bytes(&self) -> u64 {
        self.ruler.node.services.db.memory().held(Class::RecentSamples)
    }
}

#[tokio::test(start_paused = true)]
async fn alerts_on_scrapes_page_and_resolve_on_a_full_disk_and_recorded_values_follow_afterwards() {
    let groups = "- {name: records, interval: 15s, rules: [{record: hot, expr: temperature > 0}, {record: unread, expr: temperature}]}
- name: alerts
  interval: 15s
  rules:
  - {alert: Hot, expr: hot, for: 30s, annotations: {up: '{{ query \"up\" | first | value }}'}}
  - {alert: Meta, expr: 'ALERTS{alertname=\"Hot\", alertstate=\"firing\"}'}";
    let node = Scraping::start(&[], groups).await;
    assert_eq!(node.buffered_bytes(), 0);
    node.set_disk_full(true);
    *node.body.lock() = "temperature 1\n".to_owned();
    let mut sent = node.sent_within(MINUTE * 3 / 2).await;
    let hot = node.ruler.firing("main", "Hot").await;
    assert_eq!(hot.alerts[0].annotations.get("up"), Some("1"));
    sent.sort();
    sent.dedup();
    assert_eq!(sent, ["Hot firing", "Meta firing"]);
    assert!(node.sent_within(MINUTE * 6).await.len() >= 20, "the pages are repeated");
    *node.body.lock() = "temperature 0\n".to_owned();
    let sent = node.sent_within(MINUTE).await;
    assert!(sent.contains(&"Hot resolved".to_owned()) && sent.contains(&"Meta resolved".to_owned()), "{sent:?}");
    assert!(!node.ruler.node.overdue(Duty::Rules).is_empty() && node.buffered_bytes() > 0);

    node.set_disk_full(false);
    assert_eq!(node.sent_within(MINUTE * 2).await, [""; 0], "the replay pages nobody again");
    let recorded = node.ruler.node.query("count_over_time(unread[11m])").await;
    assert_eq!(recorded[0].1, 44.0, "every slot since before the outage is stored");
    sleep(db_client::recent::IDLE_MAX).await;
    assert_eq!(node.buffered_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn watchdog_is_repeated_on_a_full_disk_only_while_no_rule_is_frozen() {
    let scraped = format!("{WATCHDOG}\n- {{name: g, interval: 15s, rules: [{{alert: Down, expr: up == 0}}]}}");
    let node = Scraping::start(&[], &scraped).await;
    for _ in 0..3 {
        node.ruler.node.write([sample("beat", &[], node.ruler.node.now_ms(), 1.0)]).await;
        sleep(Duration::from_secs(10)).await;
    }
    node.set_disk_full(true);
    sleep(MINUTE * 6).await;
    assert!(node.sent_within(MINUTE * 2).await.len() >= 3);

    let pushed = "- {name: pushed, interval: 15s, rules: [{alert: Silent, expr: absent(beat)}]}";
    node.ruler.put("main", &format!("groups:\n{scraped}\n{pushed}")).await;
    let sent = node.sent_within(MINUTE * 9 / 2).await;
    assert!(sent.len() >= 6 && sent.iter().all(|sent| sent == "Watchdog firing"), "a short stall raises no false alarm: {sent:?}");
    assert_eq!(node.sent_within(MINUTE * 15).await, [""; 0]);
    assert_eq!(node.wait_reason("Silent").await, r#"frozen during an outage, because samples of {__name__="beat"} are missing"#);
    assert_eq!(node.wait_reason("Watchdog").await, "not confirmed during an outage, because other rules are frozen");

    node.ruler.put("main", &format!("groups:\n{scraped}")).await;
    node.set_disk_full(false);
    assert!((1..=2).contains(&node.sent_within(MINUTE).await.len()), "the omitted repeats are not made up for");
    eventually("the rules are current", async || node.ruler.node.overdue(Duty::Rules).is_empty().then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn a_metric_that_exceeds_the_memory_freezes_only_its_own_alerts() {
    let groups = "- {name: g, interval: 15s, rules: [{alert: Hot, expr: temperature > 0}, {alert: Gone, expr: 'absent(large{n=\"0\"})'}]}";
    let node = Scraping::start(&["--storage.memory=64MiB"], "- {name: g, rules: [{alert: Down, expr: up == 0}]}").await;
    let large = |count: usize| (0..count).map(|n| format!("large{{n=\"{n}\"}} 1\n")).collect::<Vec<_>>().concat();
    *node.body.lock() = large(1);
    sleep(MINUTE).await;
    node.ruler.put("main", &format!("groups:\n{groups}")).await;
    sleep(MINUTE / 2).await;
    node.set_disk_full(true);
    *node.body.lock() = format!("temperature 1\n{}", large(40_000));
    let sent = node.sent_within(MINUTE * 2).await;
    assert!(!sent.is_empty() && sent.iter().all(|sent| sent == "Hot firing"), "{sent:?}");
    assert!(node.wait_reason("Gone").await.ends_with("the memory for recent samples has no room for large"));
    assert!(node.buffered_bytes() < 16 << 20);
    let warnings = scraper::warnings(&node.ruler.node.services.scraper);
    assert!(warnings.concat().contains("no room for its largest metrics, such as large"), "{warnings:?}");
}
