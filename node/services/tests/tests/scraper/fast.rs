//! Jobs with an interval below a second.

use super::*;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::advance;

/// Starts a node that scrapes a counter of its requests at `/counter`, and `others`. `/refusing` fails, and `/hanging` never answers.
async fn start_fast(interval_ms: i64, others: &[&str]) -> TestNode {
    let node = TestNode::start(&[]).await;
    let requests = Arc::new(AtomicU64::new(0));
    node.services.scraper.fetcher().intercept(Arc::new(move |url| {
        let (path, requests) = (url.rsplit('/').next().unwrap_or_default().to_owned(), Arc::clone(&requests));
        Box::pin(async move {
            match &*path {
                "refusing" => return Err(FetchError::Status { status: 500 }),
                "hanging" => std::future::pending().await,
                _ => sleep(Duration::from_millis(2)).await,
            }
            let count = requests.fetch_add(1, Ordering::Relaxed);
            Ok(Body { bytes: format!("requests_total {count} # {{id=\"{count}\"}} 1\n# EOF\n").into(), protocol: Protocol::OpenMetrics1 })
        })
    }));
    let job = |name| {
        format!(
            "- {{job_name: {name}, metrics_path: /{name}, scrape_interval: {interval_ms}ms, static_configs: [{{targets: ['a.test']}}]}}\n"
        )
    };
    node.set_file(&format!("scrape_configs:\n{}", ["counter"].iter().chain(others).map(job).collect::<String>()));
    node.until("up", 1 + others.len()).await;
    node
}

#[tokio::test(start_paused = true)]
async fn a_fast_target_is_readable_at_once_and_skips_no_slot_beside_targets_that_fail() {
    for (interval_ms, others, age_ms_max) in
        [(10, &[][..], 15), (100, &[], 105), (10, &["refusing"], 35), (100, &["refusing", "hanging"], 125)]
    {
        let node = start_fast(interval_ms, others).await;
        for _ in 0..100 {
            sleep(Duration::from_millis(17)).await;
            let age_ms = node.now_ms() - node.times("requests_total").await.last().unwrap();
            assert!(age_ms <= age_ms_max, "{interval_ms} {others:?}: {age_ms}");
        }
        for selector in ["requests_total", "up{job='refusing'}"].iter().take(1 + others.len()) {
            assert!(node.times(selector).await.windows(2).all(|pair| pair[1] - pair[0] == interval_ms), "{interval_ms} {selector}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_host_costs_a_fast_target_only_the_slots_that_it_sleeps_through() {
    let node = start_fast(10, &[]).await;
    let began_ms = node.now_ms();
    for delay_ms in (1..=7).cycle().take(300) {
        advance(Duration::from_millis(delay_ms)).await;
        sleep(Duration::from_millis(3)).await;
    }
    let ended_ms = node.now_ms();
    node.until(&format!("timestamp(up) * 1000 > {ended_ms}"), 1).await;
    let stored = node.times("up").await.into_iter().filter(|t| (began_ms..ended_ms).contains(t)).count() as i64;
    assert!(stored >= (ended_ms - began_ms) / 10 - 1, "{stored} in {} ms", ended_ms - began_ms);
    assert_eq!(node.query("resets(requests_total[10m]) > 0").await, []);
}

/// After a pause of the process, several slots of a target start at once. A worker thread runs the task that it has spawned last first.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_slots_of_a_fast_target_are_requested_in_order_after_a_pause() {
    let node = start_fast(10, &[]).await;
    for _ in 0..10 {
        tokio::spawn(async { std::thread::sleep(Duration::from_millis(25)) }).await.unwrap();
        node.until(&format!("timestamp(requests_total) * 1000 > {}", node.now_ms()), 1).await;
    }
    assert_eq!(node.query("resets(requests_total[10m]) > 0").await, []);
}
