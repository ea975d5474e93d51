//! What it costs a rule to wait for the scrapes that were answered before its slot.

use db_client::scrape::ScrapeQueues;
use futures::future::BoxFuture;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use service_tests::TestNode;
use service_tests::services::Services;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// It shares no factor with the 250 ms between two shared writes, so the slots meet every phase of them.
const INTERVAL_MS: i64 = 107;
const POLL_MS: i64 = 5;

/// The queue of a node that does not answer.
#[derive(Debug)]
struct StuckQueues;

impl ScrapeQueues for StuckQueues {
    fn flush<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(std::future::pending())
    }
}

/// Scrapes targets that answer at all times between two writes. Checks that a rule misses no slot, and returns how late its results are.
async fn lateness_ms_max(node: &TestNode) -> i64 {
    node.services.scraper.fetcher().intercept(Arc::new(|url| {
        let delay_ms = url.rsplit('/').next().unwrap().parse().unwrap();
        Box::pin(async move {
            sleep(Duration::from_millis(delay_ms)).await;
            Ok(Body { bytes: "m 1\n".into(), protocol: Protocol::Text0 })
        })
    }));
    let target = |n: u32| format!("{{targets: ['127.0.0.1:1'], labels: {{instance: '{n}', __metrics_path__: /{}}}}}", n * 37);
    let targets: Vec<String> = (0..10).map(target).collect();
    node.set_file(&format!("scrape_configs: [{{job_name: a, scrape_interval: 1s, static_configs: [{}]}}]", targets.join(", ")));
    node.until("up == 1", 10).await;
    node.define(Some("main"), &format!("groups: [{{name: g, interval: {INTERVAL_MS}ms, rules: [{{record: r, expr: count(up)}}]}}]")).await;
    node.until("r", 1).await;

    let mut lateness_ms = 0;
    for _ in 0..3_000 / POLL_MS {
        sleep(Duration::from_millis(POLL_MS.unsigned_abs())).await;
        let slots = node.times("r").await;
        assert!(slots.windows(2).all(|pair| pair[1] - pair[0] == INTERVAL_MS), "{slots:?}");
        lateness_ms = lateness_ms.max(node.now_ms() - slots.last().unwrap() - INTERVAL_MS);
    }
    lateness_ms
}

#[tokio::test(start_paused = true)]
async fn a_rule_does_not_wait_for_the_next_shared_write() {
    let lateness_ms = lateness_ms_max(&TestNode::start(&[]).await).await;
    assert!(lateness_ms <= 20, "{lateness_ms} ms");
}

#[tokio::test(start_paused = true)]
async fn a_stuck_queue_delays_each_slot_by_a_second_and_costs_none() {
    let queues = Arc::new(StuckQueues);
    let prepare = |services: &mut Services| services.rules.set_scrape_queues(Arc::<StuckQueues>::downgrade(&queues));
    let lateness_ms = lateness_ms_max(&TestNode::start_with(None, &[], prepare).await).await;
    assert!((980..=1_020).contains(&lateness_ms), "{lateness_ms} ms");
}
