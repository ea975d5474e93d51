//! What it costs a rule to wait for the scrapes that were answered before its slot.

use db_client::TargetScope;
use db_client::recent::{LeftOut, RecentRead};
use db_client::scrape::{RecentScrapes, ScrapeQueues};
use futures::future::BoxFuture;
use model::Labels;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use service_tests::TestNode;
use service_tests::services::Services;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{advance, sleep};

/// It shares no factor with the 250 ms between two shared writes, so the slots meet every phase of them.
const SHORT_INTERVAL_MS: i64 = 107;
const POLL_MS: i64 = 5;
const TARGETS: u32 = 10;

/// The queue of a node that does not answer.
#[derive(Debug)]
struct StuckQueues;

impl ScrapeQueues for StuckQueues {
    fn flush<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }

    fn settled<'a>(&'a self, _: &'a str, _: i64) -> BoxFuture<'a, BTreeSet<u64>> {
        Box::pin(std::future::pending())
    }

    fn gone(&self, _: &str) -> BTreeSet<u64> {
        BTreeSet::new()
    }

    fn scraped(&self, _: &str) -> BTreeSet<u64> {
        (0..TARGETS).map(|n| TargetScope::of(&Labels::from_pairs([("job", "a"), ("instance", &n.to_string())])).key()).collect()
    }

    fn remote_hosts<'a>(&'a self, _: &'a str) -> BoxFuture<'a, std::collections::BTreeMap<u64, Arc<str>>> {
        Box::pin(std::future::pending())
    }

    fn recent<'a>(&'a self, _: &'a str, _: &'a RecentRead) -> BoxFuture<'a, Result<RecentScrapes, LeftOut>> {
        Box::pin(std::future::pending())
    }
}

/// Scrapes targets that answer at all times between two writes, and starts a rule that reads them.
async fn start_rule(node: &TestNode, interval_ms: i64) {
    node.services.scraper.fetcher().intercept(Arc::new(|url| {
        let delay_ms = url.rsplit('/').next().unwrap().parse().unwrap();
        Box::pin(async move {
            sleep(Duration::from_millis(delay_ms)).await;
            Ok(Body { bytes: "m 1\n".into(), protocol: Protocol::Text0 })
        })
    }));
    let target = |n: u32| format!("{{targets: ['127.0.0.1:1'], labels: {{instance: '{n}', __metrics_path__: /{}}}}}", n * 37);
    let targets: Vec<String> = (0..TARGETS).map(target).collect();
    node.set_file(&format!("scrape_configs: [{{job_name: a, scrape_interval: 1s, static_configs: [{}]}}]", targets.join(", ")));
    node.until("up == 1", 10).await;
    node.define(Some("main"), &format!("groups: [{{name: g, interval: {interval_ms}ms, rules: [{{record: r, expr: count(up)}}]}}]")).await;
    node.until("r", 1).await;
}

/// Checks for 5 s that the rule misses no slot, and returns how late its results are at most.
async fn lateness_ms_max(node: &TestNode, interval_ms: i64) -> i64 {
    let since_ms = node.now_ms();
    let mut lateness_ms = 0;
    for _ in 0..5_000 / POLL_MS {
        sleep(Duration::from_millis(POLL_MS.unsigned_abs())).await;
        let slots = node.times("r").await;
        assert!(slots.windows(2).all(|pair| pair[0] < since_ms || pair[1] - pair[0] == interval_ms), "{slots:?}");
        lateness_ms = lateness_ms.max(node.now_ms() - slots.last().unwrap() - interval_ms);
    }
    lateness_ms
}

#[tokio::test(start_paused = true)]
async fn a_rule_does_not_wait_for_the_next_shared_write() {
    let node = TestNode::start(&[]).await;
    start_rule(&node, SHORT_INTERVAL_MS).await;
    let lateness_ms = lateness_ms_max(&node, SHORT_INTERVAL_MS).await;
    assert!(lateness_ms <= 20, "{lateness_ms} ms");
}

/// After an outage the newest slot goes first, so a wait that reached the next slot would keep the earlier ones from ever running.
async fn check_stuck_queue(interval_ms: i64, wait_ms: i64) {
    let queues = Arc::new(StuckQueues);
    let prepare = |services: &mut Services| services.rules.set_scrape_queues(Arc::<StuckQueues>::downgrade(&queues));
    let node = TestNode::start_with(None, &[], prepare).await;
    start_rule(&node, interval_ms).await;
    let before_outage_ms = lateness_ms_max(&node, interval_ms).await;
    advance(Duration::from_secs(20)).await;
    sleep(Duration::from_secs(30)).await;
    let after_outage_ms = lateness_ms_max(&node, interval_ms).await;
    assert!((after_outage_ms - wait_ms).abs() <= 20, "{after_outage_ms} ms after the outage");
    assert!((before_outage_ms - wait_ms).abs() <= 20, "{before_outage_ms} ms");
}

#[tokio::test(start_paused = true)]
async fn a_stuck_queue_delays_each_slot_by_a_second_and_costs_none() {
    check_stuck_queue(3_000, 1_000).await;
}

#[tokio::test(start_paused = true)]
async fn a_stuck_queue_delays_a_frequent_rule_by_half_its_interval() {
    check_stuck_queue(SHORT_INTERVAL_MS, SHORT_INTERVAL_MS / 2).await;
}
