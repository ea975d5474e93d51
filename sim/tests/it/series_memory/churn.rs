//! Series that end make room for those that replace them.

use super::{SMALL, start_one, wait_pool_ratio};
use crate::support::write;
use sim::scenario::{self, Series};
use std::time::Duration;

const SCRAPE_INTERVAL: Duration = Duration::from_secs(30);
const SERIES_PER_POD: usize = 100;

/// The labels are long enough that 40,000 series fill the pool.
fn pod(number: usize, time_ms: i64) -> Vec<Series> {
    let one = |n: usize| Series::new("usage", &[("id", &format!("{number}-{n:0400}")), ("pod", &number.to_string())], &[(time_ms, 1.0)]);
    (0..SERIES_PER_POD).map(one).collect()
}

#[test]
#[ignore = "slow"]
fn c9_steady_churn_near_the_limit_is_never_refused() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &[SMALL]).await;
        let mut pods = 0..310;
        for scrape in 0..24 {
            for number in pods.clone() {
                let response = write(node, "default", &pod(number, cluster.now_ms())).await;
                assert_eq!(response.status, 204, "scrape {scrape} of pod {number}: {}", response.text);
            }
            if scrape == 0 {
                wait_pool_ratio(node, 0.65..0.75).await;
            }
            pods = pods.start + 9..pods.end + 9;
            cluster.sleep(SCRAPE_INTERVAL).await;
        }
    });
}

#[test]
fn c9_the_series_of_a_late_sender_stay_in_a_nearly_full_head() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &[SMALL]).await;
        for scrape in 0..8 {
            for number in 0..330 {
                let response = write(node, "default", &pod(number, cluster.now_ms() - 600_000)).await;
                assert_eq!(response.status, 204, "scrape {scrape} of pod {number}: {}", response.text);
            }
            cluster.sleep(SCRAPE_INTERVAL).await;
            wait_pool_ratio(node, 0.7..0.9).await;
        }
    });
}
