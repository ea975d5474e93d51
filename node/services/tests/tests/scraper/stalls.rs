//! What the stalls and the overload of a node cost a target that is down, and one that is not.

use super::*;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::advance;

/// Starts a node with 15 healthy targets and 15 that get `fault` once the flag is set. They are scraped every 15 s, with a timeout of 10 s.
async fn start_with_fault(fault: Option<FetchError>) -> (TestNode, Arc<AtomicBool>) {
    let node = TestNode::start(&[]).await;
    let has_fault = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_fault);
    node.services.scraper.fetcher().intercept(Arc::new(move |url| {
        let is_faulty = url.ends_with("faulty") && flag.load(Ordering::Relaxed);
        let fault = fault.clone();
        Box::pin(async move {
            // A response that takes several steps is delayed by each stall.
            for _ in 0..4 {
                sleep(Duration::from_millis(250)).await;
            }
            match fault {
                _ if !is_faulty => Ok(Body { bytes: "steady 1\n".into(), protocol: Protocol::Text0 }),
                Some(error) => Err(error),
                None => std::future::pending().await,
            }
        })
    }));
    let targets: Vec<String> = (0..15).map(|n| format!("{{targets: ['127.0.0.1:1'], labels: {{instance: '{n}'}}}}")).collect();
    let job =
        |name| format!("- {{job_name: {name}, metrics_path: /{name}, scrape_interval: 15s, static_configs: [{}]}}\n", targets.join(", "));
    node.set_file(&format!("scrape_configs:\n{}{}", job("healthy"), job("faulty")));
    node.until("up == 1", 30).await;
    (node, has_fault)
}

/// Stalls the node for `stall_ms` of every `period_ms`. Returns the seconds from the fault to the last target's first `up` 0.
async fn seconds_until_down(fault: Option<FetchError>, stall_ms: u64, period_ms: u64) -> Option<i64> {
    let (node, has_fault) = start_with_fault(fault).await;
    has_fault.store(true, Ordering::Relaxed);
    let began_ms = node.now_ms();
    while node.now_ms() < began_ms + 150_000 {
        sleep(Duration::from_millis(period_ms - stall_ms)).await;
        advance(Duration::from_millis(stall_ms)).await;
    }
    let first_down = "min_over_time(timestamp(up == 0)[10m:1s])";
    let down = node.query(first_down).await;
    if 2 * stall_ms < 10_000 {
        assert_eq!(node.query("min_over_time(up{job='healthy'}[10m]) == 0").await, []);
    }
    let faulty: Vec<i64> = down.iter().filter(|(labels, _)| labels.contains("faulty")).map(|(_, time_s)| *time_s as i64).collect();
    faulty.iter().max().filter(|_| faulty.len() == 15).map(|time_s| time_s - began_ms / 1000)
}

#[tokio::test(start_paused = true)]
async fn i31_short_stalls_do_not_delay_up_0_of_a_target_that_hangs() {
    let seconds = seconds_until_down(None, 1_300, 9_000).await;
    assert!(seconds.is_some_and(|seconds| seconds <= 15), "{seconds:?}");
}

#[tokio::test(start_paused = true)]
async fn i31_long_stalls_delay_up_0_by_at_most_three_slots() {
    let seconds = seconds_until_down(None, 6_000, 7_500).await;
    assert!(seconds.is_some_and(|seconds| seconds <= 60), "{seconds:?}");
}

#[tokio::test(start_paused = true)]
async fn i31_one_pause_beyond_the_timeout_writes_no_up_0() {
    let (node, _) = start_with_fault(None).await;
    for _ in 0..3 {
        advance(Duration::from_secs(23)).await;
        sleep(Duration::from_secs(31)).await;
    }
    assert_eq!(node.query("min_over_time(up[10m]) == 0").await, []);
}

#[tokio::test(start_paused = true)]
async fn i31_a_target_for_which_the_node_stays_too_busy_is_down_after_a_minute() {
    let seconds = seconds_until_down(Some(FetchError::Busy), 0, 9_000).await;
    assert!(seconds.is_some_and(|seconds| (60..=90).contains(&seconds)), "{seconds:?}");
}
