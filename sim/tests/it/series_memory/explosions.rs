//! With no limit configured, a cardinality explosion costs only the metric or job that explodes.

use super::{BATCH, SMALL, start_one};
use crate::support::{THREE_SHARDS, TIMEOUT, list, status, value, wait_level, wait_placed_on, write};
use serde_json::{Value, json};
use sim::scenario::{self, Node, Series};
use std::ops::Range;
use std::time::Duration;

/// Series of the histogram in one pod. Twelve pods take almost half of the fair share.
const BUCKETS: usize = 3 * BATCH;
const SCRAPE_INTERVAL: Duration = Duration::from_secs(60);

/// Returns a label value that makes a few thousand series fill the pool.
fn long(n: usize) -> String {
    format!("{n:01500}")
}

/// Writes one scrape of each pod of the job `web`. Nothing may be refused.
async fn scrape(node: Node<'_>, pods: Range<usize>) {
    for pod in pods {
        let instance = format!("pod-{pod}");
        let sample = [(node.cluster.now_ms(), 1.0)];
        let target = [("instance", instance.as_str()), ("job", "web")];
        let bucket = |le: usize| {
            let path = long(pod * BUCKETS + le);
            Series::new("latency_bucket", &[target[0], target[1], ("le", &le.to_string()), ("path", &path), ("route", &path)], &sample)
        };
        let others = ["up", "ALERTS", "requests_0"].map(|name| Series::new(name, &target, &sample));
        write(node, "default", &(0..BUCKETS).map(bucket).chain(others).collect::<Vec<_>>()).await.assert_status(204);
    }
}

/// Returns a batch of series with a request ID, spread over so many `metrics` of the job `api`.
fn requests(first: usize, metrics: usize, time_ms: i64) -> Vec<Series> {
    let series = |n: usize| {
        let id = long(n);
        Series::new(&format!("requests_{}", n % metrics), &[("job", "api"), ("request_id", &id), ("trace", &id)], &[(time_ms, 1.0)])
    };
    (first..first + BATCH).map(series).collect()
}

/// Writes new series from `first` on until some are refused. Returns the first number of that batch, and the error.
async fn explode(node: Node<'_>, first: usize, metrics: usize) -> (usize, String) {
    for first in (first..15_000).step_by(BATCH) {
        let response = write(node, "default", &requests(first, metrics, node.cluster.now_ms())).await;
        if response.status != 204 {
            return (first, response.assert_status(400).text);
        }
    }
    panic!("series worth more than the pool were accepted");
}

/// Writes the first `count` series of the explosion again.
async fn keep_alive(node: Node<'_>, count: usize) {
    for first in (0..count).step_by(BATCH) {
        write(node, "default", &requests(first, 1, node.cluster.now_ms())).await.assert_status(204);
    }
}

async fn refusal(node: Node<'_>) -> Option<Value> {
    status(node).await["problems"].as_array()?.iter().find(|problem| problem["kind"] == "series_refused").cloned()
}

#[test]
fn c9_a_larger_histogram_rolls_out_beside_an_explosion_whose_refusal_ends_with_it() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &[SMALL]).await;
        scrape(node, 0..12).await;
        cluster.sleep(SCRAPE_INTERVAL).await;
        let (accepted, message) = explode(node, 0, 1).await;
        assert!(accepted < 12 * BUCKETS, "the histogram is not the larger one: {accepted}");
        assert!(message.contains(r#"grew most is "requests_0", by its label "request_id", in the job "api""#), "{message}");
        node.restart().await;
        // Together, the new pods need more than the reserve, so the old ones must be evicted.
        for (round, replaced) in [4, 4, 4, 4, 4, 8].into_iter().enumerate() {
            scrape(node, replaced..replaced + 12).await;
            keep_alive(node, accepted).await;
            // Like a real counter, it repeats its series and adds new ones.
            let further = (0..round + 3).flat_map(|batch| requests(10_000 + batch * BATCH, 1, cluster.now_ms()));
            write(node, "default", &further.collect::<Vec<_>>()).await.assert_status(400);
            cluster.sleep(SCRAPE_INTERVAL).await;
        }
        assert_eq!(value(node, "default", r#"count(latency_bucket{instance="pod-19"})"#, cluster.now_ms()).await, BUCKETS as f64);
        let problem = refusal(node).await.unwrap();
        assert_eq!(problem["series"], json!({"metric": "requests_0", "job": "api", "label": "request_id"}));
        assert_eq!(status(node).await["verdict"], "degraded");

        for _ in 0..3 {
            scrape(node, 8..20).await;
            cluster.sleep(SCRAPE_INTERVAL).await;
        }
        write(node, "default", &requests(10_000, 1, cluster.now_ms())).await.assert_status(204);
        assert_eq!(refusal(node).await, None);
    });
}

#[test]
fn c9_a_large_new_job_that_fits_is_whole_after_three_scrapes() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &[SMALL]).await;
        scrape(node, 0..16).await;
        cluster.sleep(SCRAPE_INTERVAL).await;
        let (accepted, _) = explode(node, 0, 25).await;
        let (end, mut statuses) = (accepted + 10 * BATCH, Vec::new());
        for round in 0..3 {
            statuses.clear();
            // `explode` has sent the start of the first scrape.
            for first in (if round == 0 { accepted + BATCH } else { 0 }..end).step_by(BATCH) {
                statuses.push(write(node, "default", &requests(first, 25, cluster.now_ms())).await.status);
            }
            scrape(node, 0..16).await;
            cluster.sleep(SCRAPE_INTERVAL).await;
        }
        assert!(statuses.iter().all(|status| *status == 204), "{statuses:?}");
        assert_eq!(value(node, "default", r#"count({job="api"})"#, cluster.now_ms()).await, end as f64);
    });
}

#[test]
fn c9_a_job_that_explodes_in_several_shards_keeps_its_up_and_leaves_room_for_other_jobs() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &[SMALL, THREE_SHARDS]).await;
        // Too small and too recent for a reserve, so the new pods use the overdraft.
        scrape(node, 0..1).await;
        let (mut first, _) = explode(node, 0, 20).await;
        for _ in 0..10 {
            (first, _) = explode(node, first + BATCH, 20).await;
        }
        let (_, message) = explode(node, first + BATCH, 20).await;
        assert!(message.contains(r#"The job that grew most is "api""#), "{message}");
        let new = |name: &str, job: &str, pod: usize| {
            Series::new(name, &[("instance", &pod.to_string()), ("job", job)], &[(cluster.now_ms(), 1.0)])
        };
        let innocent = (0..500).flat_map(|pod| [new("up", "api", pod), new("ALERTS", "api", pod), new("requests_3", "web", pod)]);
        let mixed: Vec<_> = requests(14_000, 20, cluster.now_ms()).into_iter().chain(innocent).collect();
        write(node, "default", &mixed).await.assert_status(400);
        assert_eq!(value(node, "default", r#"count({instance=~"[0-9]+"})"#, cluster.now_ms()).await, 1500.0);
    });
}

#[test]
fn c9_a_new_leader_keeps_the_reserve_of_a_small_follower() {
    scenario::run(async |cluster| {
        let one = start_one(cluster, &["--storage.memory=1GiB"]).await;
        let two = cluster.add(one, &[]).await;
        let small = cluster.add(one, &[SMALL]).await;
        let nodes = [one, two, small];
        wait_placed_on(&nodes).await;
        wait_level(&nodes).await;
        scrape(one, 0..8).await;
        cluster.sleep(SCRAPE_INTERVAL).await;
        let (accepted, _) = explode(one, 0, 1).await;
        let shard = list(one, "/cluster/shards").await.into_iter().find(|shard| shard["workspace"] == "default").unwrap();
        let leader = nodes.into_iter().find(|node| shard["leader"] == node.id()).unwrap();
        let other = if leader.id() == one.id() { two } else { one };
        let problem = cluster.eventually("another node reports the refusal", TIMEOUT, async || refusal(other).await).await;
        assert_eq!(problem["series"]["metric"], "requests_0");

        leader.restart().await;
        // The new leader decides once it has the room of the restarted node, which no route shows.
        cluster.sleep(Duration::from_secs(5)).await;
        let (later, message) = explode(other, accepted, 1).await;
        assert!(later <= accepted + 3 * BATCH && message.contains("only what grew most"), "{later} after {accepted}: {message}");
        scrape(other, 4..12).await;
    });
}

#[test]
fn c9_a_first_migration_is_refused_nothing_while_it_fits() {
    scenario::run(async |cluster| {
        let node = start_one(cluster, &[SMALL]).await;
        // One metric has two thirds of the series, which together take most of the fair share.
        for pod in 0..8 {
            scrape(node, pod..pod + 1).await;
            for batch in 6 * pod..6 * (pod + 1) {
                write(node, "default", &requests(batch * BATCH, 1, cluster.now_ms())).await.assert_status(204);
            }
            cluster.sleep(Duration::from_secs(20)).await;
        }
        let ratio = node.metric(r#"flotilla_series_memory_fair_share_ratio{workspace="default"}"#).await;
        assert!(ratio > Some(0.85), "{ratio:?}");
        assert_eq!(refusal(node).await, None);
    });
}
