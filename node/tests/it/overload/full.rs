//! Nodes whose series have all the memory that they may have.

use super::canary::{Canary, EGRESS};
use super::together::{panels, store_panel_series};
use super::watchdog::{Watchdog, small_cluster};
use crate::support::{Caller, ctl, eventually, eventually_async, metric, now_ms, remote_write, scale, send, series};
use proto::prometheus::TimeSeries;
use proto::remote_read::histogram::Count;
use proto::remote_read::{self as with_histograms, BucketSpan, Histogram, Label, QueryResult, Sample};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::{Method, StatusCode};
use rustix::process::{Signal, kill_process};
use std::ops::Range;
use std::time::Duration;
use tokio::time::timeout;

const BATCH: usize = 1000;
const HEADS_USED: &str = r#"flotilla_storage_memory_used_bytes{share="heads"}"#;

/// Each batch is one target. A series has a label of `padding` bytes that no other one shares, unless that is 0.
fn batch(number: usize, padding: usize) -> Vec<TimeSeries> {
    let (instance, time_ms) = (number.to_string(), now_ms());
    let one = |index: usize| {
        let id = if padding == 0 { String::new() } else { format!("{:0padding$}", number * BATCH + index) };
        let name = format!("metric_{}", index / 10);
        let labels = [("__name__", &*name), ("id", &id), ("instance", &instance), ("job", "node"), ("n", &(index % 10).to_string())];
        series(&labels, &[(time_ms, 1.0)])
    };
    (0..BATCH).map(one).collect()
}

/// Writes new series until they are refused, and returns the batches that were accepted.
async fn fill(caller: &Caller, padding: usize) -> Range<usize> {
    for number in 0..1000 {
        let (status, text) = caller.write(0, "/api/v1/write", batch(number, padding)).await;
        if status != StatusCode::NO_CONTENT {
            assert!(text.starts_with("series memory limit exceeded"), "{status}: {text}");
            return 0..number;
        }
    }
    panic!("a million series were accepted");
}

async fn resend(caller: &Caller, batches: Range<usize>, padding: usize) {
    for number in batches {
        caller.store(0, batch(number, padding)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_a_node_with_all_the_series_that_it_takes_pages_under_a_flood_of_panels_and_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let up = small_cluster(1, &dir, &[EGRESS]);
    let (pid, caller) = (up.node_pid(1), Caller::new(&up));
    let watchdog = Watchdog::start(pid);
    let batches = fill(&caller, 0).await;
    // The node keeps room for scrapes, and its fixed costs weigh more than on 2 GiB. Without borrowing, it would take half of this.
    assert!(batches.len() * BATCH >= 480_000, "{batches:?}");
    store_panel_series(&caller).await;
    let canaries = Canary::pair(&caller).await;
    Canary::beside(&canaries, Duration::from_secs(6), async {
        resend(&caller, batches.clone(), 0).await;
        timeout(Duration::from_secs(20), panels(&caller)).await.unwrap_err();
    })
    .await;
    watchdog.assert_within_limit("full of series");

    kill_process(pid, Signal::KILL).unwrap();
    let watchdog = Watchdog::start(eventually("the node runs again", || up.started_pid(1).filter(|restarted| *restarted != pid)));
    let count = || async { caller.get(0, "/api/v1/query", &[("query", r#"count(count_over_time(metric_7[1h]) == 2)"#)]).await.1 };
    eventually("the node is ready", || ctl(caller.url(), &["status"]).ok());
    let counted = eventually_async("the node answers", || async { count().await["data"]["result"][0]["value"][1].as_str()?.parse().ok() });
    let counted: usize = counted.await;
    assert_eq!(counted, batches.len() * 10);
    resend(&caller, batches, 0).await;
    watchdog.assert_within_limit("restarted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_four_full_nodes_survive_the_loss_of_one_and_a_resharding() {
    const PADDING: usize = 2000;
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--cluster.initial-shards=4", "--cluster.replace-after=10s", "--cluster.scale-lead=5s", "--self-metrics.interval=0"];
    let up = small_cluster(4, &dir, &flags);
    let (pids, caller) = (up.node_pids(), Caller::new(&up));
    let watchdogs: Vec<_> = pids.iter().copied().map(Watchdog::start).collect();
    let batches = fill(&caller, PADDING).await;

    kill_process(pids[3], Signal::STOP).unwrap();
    let series_bytes = (batches.len() * BATCH * PADDING) as f64;
    for node in 0..3 {
        let has_all = || async { metric(&caller, node, HEADS_USED).await.filter(|bytes| *bytes > series_bytes) };
        eventually_async("the node has a replica of every shard", has_all).await;
    }
    resend(&caller, batches.clone(), PADDING).await;
    tokio::task::block_in_place(|| scale(caller.url(), 6));
    resend(&caller, batches.clone(), PADDING).await;
    let counted = caller.result(0, "count(count_over_time(metric_7[1h]) == 3)", now_ms()).await;
    assert_eq!(counted[0]["value"][1], (batches.len() * 10).to_string());
    watchdogs.iter().for_each(|watchdog| watchdog.assert_within_limit("three of four nodes"));
    assert_eq!(up.node_pids(), pids, "a node has restarted");
    kill_process(pids[3], Signal::CONT).unwrap();
}

/// Writes `scrapes` samples of `count` series, and a new pod after each scrape. None may be refused, and all must be stored.
async fn samples_leave_room(flags: &[&str], count: usize, scrapes: Range<i64>, fill: impl Fn(&mut with_histograms::TimeSeries, i64, u64)) {
    let dir = tempfile::tempdir().unwrap();
    let up = small_cluster(1, &dir, flags);
    let (watchdog, caller) = (Watchdog::start(up.node_pid(1)), Caller::new(&up));
    let first_ms = now_ms() - scrapes.end * 1000;
    let mut random = StdRng::seed_from_u64(1);
    for scrape in scrapes.clone() {
        let time_ms = first_ms + scrape * 1000;
        let mut one = |number: usize| {
            let labels = [("__name__", "latency".to_owned()), ("n", number.to_string())];
            let labels = labels.map(|(name, value)| Label { name: name.to_owned(), value }).to_vec();
            let mut one = with_histograms::TimeSeries { labels, ..Default::default() };
            fill(&mut one, time_ms, random.random());
            one
        };
        for first in (0..count).step_by(BATCH) {
            // A `WriteRequest` has the same encoding.
            let request = QueryResult { timeseries: (first..first + BATCH).map(&mut one).collect() };
            send(remote_write(caller.request(0, Method::POST, "/api/v1/write"), &request)).await.expect(204);
        }
        caller.store(0, vec![series(&[("__name__", "pod_info"), ("pod", &scrape.to_string())], &[(time_ms, 1.0)])]).await;
    }
    let stored = caller.result(0, r#"sum(count_over_time(latency{n=~".*77"}[1h]))"#, now_ms()).await;
    assert_eq!(stored[0]["value"][1], (count / 100 * scrapes.count()).to_string());
    watchdog.assert_within_limit("long chunks");
}

fn add_float(series: &mut with_histograms::TimeSeries, timestamp: i64, random: u64) {
    series.samples.push(Sample { value: Some((random as f64).sqrt()), timestamp });
}

fn add_histogram(series: &mut with_histograms::TimeSeries, timestamp: i64, random: u64) {
    let counts: Vec<i64> = (0..64).map(|bucket| (random.rotate_left(bucket) % 100) as i64).collect();
    series.histograms.push(Histogram {
        count: Some(Count::CountInt(counts.iter().sum::<i64>().cast_unsigned())),
        sum: Some(1.0),
        positive_spans: vec![BucketSpan { offset: 0, length: 64 }],
        positive_deltas: counts.iter().scan(0, |last, count| Some(count - std::mem::replace(last, *count))).collect(),
        timestamp,
        ..Histogram::default()
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_20000_native_histograms_leave_room_for_new_pods() {
    samples_leave_room(&[], 20_000, 0..40, add_histogram).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn c16_open_chunks_that_would_exceed_the_pool_are_flushed_and_leave_room_for_new_pods() {
    samples_leave_room(&["--storage.memory=64MiB"], 30_000, 0..115, add_float).await;
}
