//! The senders of an untidy workspace, and the targets that the cluster scrapes itself.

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
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(super) const SCRAPE_CONFIG: &str =
    "scrape_configs: [{job_name: scraped, scrape_interval: 5s, static_configs: [{targets: ['a.invalid:80', 'b.invalid:80']}]}]";
const SCRAPE_INTERVAL_MS: usize = 5000;
/// Public rule files read this job and these metrics.
pub(super) const AGENTS: &str = "node-exporter";
pub(super) const COUNTER: &str = "node_vmstat_pgmajfault";
pub(super) const FAULT: &str = "node_textfile_scrape_error";
const METRICS: [&str; 3] = ["up", COUNTER, FAULT];
pub(super) const NEVER: i64 = i64::MAX / 2;
const PAUSE: Duration = Duration::from_millis(500);
/// No scenario is longer.
const LENGTH_MS: i64 = 2_400_000;

/// All samples that were taken of a series, or that an outage has prevented.
#[derive(Clone)]
pub(super) struct Input {
    pub(super) series: RawSeries,
    /// When each sample was stored, or [`NEVER`].
    pub(super) arrivals_ms: Vec<i64>,
    /// False for steady lag and for rare pushes. Rules may not wait for those.
    pub(super) is_punctual: bool,
    /// How long a sample is on its way without an outage.
    pub(super) lag_ms: i64,
}

/// The values of one source at any time.
#[derive(Clone)]
pub(super) struct Signal {
    start_ms: i64,
    /// When [`FAULT`] changes between 0 and 1.
    changes_ms: Vec<i64>,
}

impl Signal {
    /// Half of the incidents are short. They begin when the rules have run for a while.
    pub(super) fn new(now_ms: i64, random: &mut Random) -> Self {
        let mut changes_ms = vec![now_ms + random.within(45_000..=120_000) as i64];
        while let Some(last_ms) = changes_ms.last().copied().filter(|last_ms| *last_ms < now_ms + LENGTH_MS) {
            let is_short = changes_ms.len() % 2 == 1 && random.chance(50);
            changes_ms.push(last_ms + random.within(if is_short { 5000..=35_000 } else { 35_000..=150_000 }) as i64);
        }
        Self { start_ms: now_ms, changes_ms }
    }

    fn value(&self, metric: &str, time_ms: i64) -> f64 {
        match metric {
            COUNTER => 100_000.0 + (time_ms - self.start_ms) as f64 / 100.0,
            FAULT => (self.changes_ms.partition_point(|change_ms| *change_ms <= time_ms) % 2) as f64,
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

    /// Returns the stored scrapes, with those that the outages have prevented.
    pub(super) async fn scraped_inputs(&self, node: Node<'_>, outages: &[Range<i64>]) -> Vec<Input> {
        // Scrapes resume a moment after writes do.
        let outage_at = |time_ms: i64| outages.iter().find(|outage| (outage.start - 2000..outage.end + 6000).contains(&time_ms));
        let input = |mut series: RawSeries| {
            let arrival = |time_ms: &i64| outage_at(*time_ms).map_or(*time_ms, |outage| outage.end.max(*time_ms)) + 100;
            let mut arrivals_ms: Vec<i64> = series.timestamps.iter().map(arrival).collect();
            let due = (series.timestamps[0]..node.cluster.now_ms()).step_by(SCRAPE_INTERVAL_MS);
            for time_ms in due.filter(|time_ms| outage_at(*time_ms).is_some()) {
                if let Err(index) = series.timestamps.binary_search(&time_ms) {
                    series.timestamps.insert(index, time_ms);
                    series.values.insert(index, self.value(series.labels.metric_name(), time_ms));
                    arrivals_ms.insert(index, NEVER);
                }
            }
            Input { series, arrivals_ms, is_punctual: true, lag_ms: 0 }
        };
        stored(node, &format!("{{__name__=~'{}', job='scraped'}}", METRICS.join("|"))).await.into_iter().map(input).collect()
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
    pub(super) instance: &'static str,
    signal: Signal,
    /// When it takes its samples.
    times_ms: Vec<i64>,
    lag_ms: i64,
    /// How far its clock is ahead.
    lead_ms: i64,
    /// `None` if it drops what it cannot send.
    backoff_max: Option<Duration>,
    batch_samples: usize,
    /// Whether it sends its newest samples before its backlog.
    is_newest_first: bool,
    /// Whether the first request that fails is retried on its own, long after the others.
    has_workers: bool,
    died_ms: Cell<i64>,
    /// When each sample was acknowledged, or sent if it is not retried. By metric and timestamp.
    sent_ms: RefCell<BTreeMap<(&'static str, i64), i64>>,
}

impl Sender {
    /// Returns one sender of each kind.
    pub(super) fn all(now_ms: i64, lead_ms: i64, random: &mut Random) -> Vec<Self> {
        let mut new = |job, instance, intervals_s: [u64; 2], backoff_max_s: Option<u64>| {
            let mut times_ms = vec![now_ms - 60_000 - random.within(0..=intervals_s[0] * 1000) as i64];
            while let Some(last_ms) = times_ms.last().copied().filter(|last_ms| *last_ms < now_ms + LENGTH_MS) {
                times_ms.push(last_ms + random.within(intervals_s[0] * 1000..=intervals_s[1] * 1000) as i64);
            }
            Self {
                job,
                instance,
                signal: Signal::new(now_ms, random),
                times_ms,
                lag_ms: 0,
                lead_ms,
                backoff_max: backoff_max_s.map(Duration::from_secs),
                batch_samples: random.within(2..=12) as usize,
                is_newest_first: random.chance(25),
                has_workers: instance == "vmagent" && random.chance(50),
                died_ms: Cell::new(NEVER),
                sent_ms: RefCell::default(),
            }
        };
        let mut all = vec![
            new(AGENTS, "prometheus", [5, 5], Some(5)),
            new(AGENTS, "vmagent", [15, 15], Some(60)),
            new(AGENTS, "mortal", [10, 10], Some(30)),
            new("batch", "irregular", [3, 25], None),
            new("batch", "rare", [150, 150], None),
            Self { lag_ms: 70_000, lead_ms: 0, is_newest_first: false, ..new("batch", "lagging", [10, 10], Some(5)) },
            new("visitors", "visitor", [5, 5], Some(5)),
        ];
        let arrives_ms = now_ms + random.within(0..=300_000) as i64;
        let stay = arrives_ms..arrives_ms + random.within(30_000..=300_000) as i64;
        all.last_mut().unwrap().times_ms.retain(|time_ms| stay.contains(time_ms));
        all
    }

    /// It takes no more samples, and sends no stale markers.
    pub(super) fn die(&self) {
        self.died_ms.set(self.died_ms.get().min(SimClock::default().now_ms() + self.lead_ms));
    }

    fn taken(&self, until_ms: i64) -> &[i64] {
        &self.times_ms[..self.times_ms.partition_point(|time_ms| *time_ms < until_ms.min(self.died_ms.get()))]
    }

    /// Returns all samples that it has taken. `stored` shows which of them have arrived.
    pub(super) fn inputs(&self, stored: &[RawSeries], now_ms: i64) -> [Input; 3] {
        METRICS.map(|metric| {
            let labels = Labels::from_pairs([("__name__", metric), ("job", self.job), ("instance", self.instance)]);
            let stored = stored.iter().find(|series| series.labels == labels);
            let times_ms = self.taken(now_ms);
            let arrival = |time_ms: &i64| {
                let is_stored = stored.is_some_and(|series| series.timestamps.contains(time_ms));
                self.sent_ms.borrow().get(&(metric, *time_ms)).copied().filter(|_| is_stored).unwrap_or(NEVER)
            };
            let values = times_ms.iter().map(|time_ms| self.signal.value(metric, *time_ms)).collect();
            Input {
                series: RawSeries::floats(labels, times_ms.to_vec(), values),
                arrivals_ms: times_ms.iter().map(arrival).collect(),
                is_punctual: !matches!(self.instance, "rare" | "lagging"),
                lag_ms: self.lag_ms,
            }
        })
    }

    pub(super) async fn run(&self, site: &Site<'_>) {
        futures::future::join_all(METRICS.map(|metric| self.send(site, metric))).await;
    }

    async fn send(&self, site: &Site<'_>, metric: &'static str) {
        let mut random = site.cluster.random(&format!("{} {metric}", self.instance));
        let mut queue: Vec<(i64, f64)> = Vec::new();
        let mut sent = 0;
        let mut pause = PAUSE;
        let mut held = 0;
        let mut held_until_ms = NEVER;
        loop {
            site.cluster.sleep(pause + random.millis(0, pause.as_millis() as u64 / 10)).await;
            let taken = self.taken(site.cluster.now_ms() + self.lead_ms - self.lag_ms).iter().skip(sent + queue.len());
            queue.extend(taken.map(|time_ms| (*time_ms, self.signal.value(metric, *time_ms))));
            held = if site.cluster.now_ms() < held_until_ms { held } else { 0 };
            let count = (queue.len() - held).min(self.batch_samples);
            if count == 0 {
                continue;
            }
            let batch = if self.is_newest_first { queue.len() - count..queue.len() } else { held..held + count };
            let series = [Series::new(metric, &[("job", self.job), ("instance", self.instance)], &queue[batch.clone()])];
            let node = random.pick(&site.serving.borrow()).copied();
            let is_acknowledged = match node {
                Some(node) => node.write("default", &series).await.status == 204,
                None => false,
            };
            if let Some(backoff_max) = self.backoff_max.filter(|_| !is_acknowledged) {
                pause = (pause * 2).min(backoff_max);
                if self.has_workers && held == 0 && pause == backoff_max {
                    held = 1;
                    held_until_ms = NEVER;
                }
                continue;
            }
            if held > 0 && held_until_ms == NEVER {
                held_until_ms = site.cluster.now_ms() + random.within(0..=45_000) as i64;
            }
            sent += count;
            self.sent_ms.borrow_mut().extend(queue.drain(batch).map(|(time_ms, _)| ((metric, time_ms), site.cluster.now_ms())));
            pause = PAUSE;
        }
    }
}
