//! Senders with a backlog and a backoff, and the targets that the cluster scrapes itself.

use super::Site;
use api::ApiHandle;
use model::{Clock, Labels};
use promql::RawSeries;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use serde_json::Value;
use sim::clock::SimClock;
use sim::random::Random;
use sim::scenario::{Node, Series};
use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(super) const SCRAPED_JOB: &str = "scraped";
pub(super) const SCRAPE_CONFIG: &str =
    "scrape_configs: [{job_name: scraped, scrape_interval: 5s, static_configs: [{targets: ['a.invalid:80', 'b.invalid:80']}]}]";
const STEP_MS: i64 = 5000;
const METRICS: [&str; 3] = ["up", "requests_total", "level"];
const PAUSE: Duration = Duration::from_millis(500);

/// The values of one source at any time.
#[derive(Clone)]
pub(super) struct Signal {
    pub(super) start_ms: i64,
    /// When `level` changes between 0 and 1.
    pub(super) changes_ms: Vec<i64>,
}

impl Signal {
    fn value(&self, metric: &str, time_ms: i64) -> f64 {
        match metric {
            "requests_total" => 10_000.0 + (time_ms - self.start_ms) as f64 / 100.0,
            "level" => (self.changes_ms.partition_point(|change_ms| *change_ms <= time_ms) % 2) as f64,
            _ => 1.0,
        }
    }

    /// Answers the scrapes of a node.
    pub(super) fn export_to(&self, node: &ApiHandle) {
        let signal = self.clone();
        node.scraper().fetcher().intercept(Arc::new(move |_| {
            let line = |metric: &&str| format!("{metric} {}\n", signal.value(metric, SimClock::default().now_ms()));
            let text: String = METRICS[1..].iter().map(line).collect();
            Box::pin(async { Ok(Body { bytes: text.into(), protocol: Protocol::Text0 }) })
        }));
    }

    /// Returns the stored scrapes, with those that the outages have prevented. An outage of a few seconds counts as a failover.
    pub(super) async fn scraped_series(&self, node: Node<'_>, outages: &[Range<i64>]) -> Vec<RawSeries> {
        let mut all = stored(node, &format!("{{__name__=~'{}', job='{SCRAPED_JOB}'}}", METRICS.join("|"))).await;
        let is_prevented = |time_ms: &i64| outages.iter().any(|outage| outage.end - outage.start > 10_000 && outage.contains(time_ms));
        for series in &mut all {
            for time_ms in (series.timestamps[0]..node.cluster.now_ms()).step_by(STEP_MS as usize).filter(is_prevented) {
                if let Err(index) = series.timestamps.binary_search(&time_ms) {
                    series.timestamps.insert(index, time_ms);
                    series.values.insert(index, self.value(series.labels.metric_name(), time_ms));
                }
            }
        }
        all
    }
}

/// Returns all stored samples of a selector.
pub(super) async fn stored(node: Node<'_>, selector: &str) -> Vec<RawSeries> {
    let body = node.query("default", &format!("{selector}[2h]"), node.cluster.now_ms()).await.assert_status(200).json();
    let series = |series: &Value| {
        let points = series["values"].as_array().unwrap().iter();
        let timestamps = points.clone().map(|point| (point[0].as_f64().unwrap() * 1000.0).round() as i64).collect();
        RawSeries::floats(labels(&series["metric"]), timestamps, points.map(|point| point[1].as_str().unwrap().parse().unwrap()).collect())
    };
    body["data"]["result"].as_array().unwrap().iter().map(series).collect()
}

pub(super) fn labels(object: &Value) -> Labels {
    Labels::from_pairs(object.as_object().unwrap().iter().map(|(name, value)| (name.as_str(), value.as_str().unwrap())))
}

/// A remote write client. Each series has a queue of its own, so they catch up independently.
pub(super) struct Sender {
    job: &'static str,
    signal: Signal,
    backoff_max: Duration,
    batch_samples: usize,
    /// Whether it sends its newest samples before its backlog.
    is_newest_first: bool,
    died_ms: Cell<i64>,
}

impl Sender {
    pub(super) fn new(job: &'static str, backoff_max: Duration, now_ms: i64, random: &mut Random) -> Self {
        let start_ms = now_ms - 60_000 - random.within(0..=4999) as i64;
        // A new rule group evaluates no past slot, so the changes begin later.
        let next = |time_ms: &i64| Some(time_ms + random.within(10_000..=150_000) as i64);
        let signal = Signal { start_ms, changes_ms: std::iter::successors(Some(now_ms + 30_000), next).take(40).collect() };
        let batch_samples = random.within(2..=12) as usize;
        Self { job, signal, backoff_max, batch_samples, is_newest_first: random.chance(30), died_ms: Cell::new(i64::MAX) }
    }

    /// It takes no more samples, and sends no stale markers.
    pub(super) fn die(&self) {
        self.died_ms.set(self.died_ms.get().min(SimClock::default().now_ms()));
    }

    fn times(&self, now_ms: i64) -> impl Iterator<Item = i64> {
        (self.signal.start_ms..now_ms.min(self.died_ms.get())).step_by(STEP_MS as usize)
    }

    /// Returns all samples that it has taken.
    pub(super) fn series(&self, now_ms: i64) -> [RawSeries; 3] {
        METRICS.map(|metric| {
            let values = self.times(now_ms).map(|time_ms| self.signal.value(metric, time_ms)).collect();
            RawSeries::floats(Labels::from_pairs([("__name__", metric), ("job", self.job)]), self.times(now_ms).collect(), values)
        })
    }

    pub(super) async fn run(&self, site: &Site<'_>) {
        futures::future::join_all(METRICS.map(|metric| self.send(site, metric))).await;
    }

    async fn send(&self, site: &Site<'_>, metric: &str) {
        let mut random = site.cluster.random(&format!("{} {metric}", self.job));
        let mut queue: Vec<(i64, f64)> = Vec::new();
        let mut sent = 0;
        let mut pause = PAUSE;
        loop {
            site.cluster.sleep(pause + random.millis(0, pause.as_millis() as u64 / 10)).await;
            let taken = self.times(site.cluster.now_ms()).skip(sent + queue.len());
            queue.extend(taken.map(|time_ms| (time_ms, self.signal.value(metric, time_ms))));
            let count = queue.len().min(self.batch_samples);
            if count == 0 {
                continue;
            }
            let batch = if self.is_newest_first { queue.len() - count..queue.len() } else { 0..count };
            let series = [Series::new(metric, &[("job", self.job)], &queue[batch.clone()])];
            let node = random.pick(&site.serving.borrow()).copied();
            pause = (pause * 2).min(self.backoff_max);
            if let Some(node) = node
                && node.write("default", &series).await.status == 204
            {
                sent += queue.drain(batch).len();
                pause = PAUSE;
            }
        }
    }
}
