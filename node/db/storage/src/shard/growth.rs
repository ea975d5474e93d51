//! Finds the metrics and jobs whose live series grew most, in a shard that is short of memory.
//!
//! The head records when each series began and when it was last written. A sample of it therefore shows the live series of the past, on any
//! replica and after a restart. Only the series that were evicted early are missing, so each replica remembers those of its samples.
//! None of this is replicated state: the leader writes its decisions into the log (`invariants.md` C1).

mod census;
#[cfg(test)]
mod tests;

use census::{Census, Cut};
use model::Timestamp;
use model::labels::METRIC_NAME;
use std::sync::Arc;
use tsdb::resolve::NewRow;
use tsdb::shard::{SampledSeries, Shard};

/// Time without a sample after which a series can be evicted early: two scrapes of one minute.
pub(super) const IDLE_MS: i64 = 2 * 60_000;
/// Series in a sample. The error of a part of the head is then about 1 % of the head.
const SAMPLED_SERIES: u64 = 2048;
/// Evicted series that are remembered.
const DEPARTED_MAX: usize = 4096;
/// How long a census applies.
const CENSUS_VALID_MS: u64 = 10_000;
/// It applies only until the head has changed by one in this many series.
const CENSUS_CHANGE_FRACTION: u64 = 64;
/// Ended series stay in the head this long, unless they are evicted early. Older growth cannot be told from a rollout.
const HISTORY_MS: i64 = 2 * 3_600_000;
/// The reserve is at most one in this many of the bytes of the fair share.
const RESERVE_FRACTION: u64 = 4;
const JOB: &str = "job";

/// The series of a metric, of a job, or of a metric in a job.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Culprit {
    /// The name of the metric. `None` stands for all but the vital series of the job.
    pub metric: Option<Arc<str>>,
    /// The value of the label `job`, which is empty for series without it. `None` stands for all jobs.
    pub job: Option<Arc<str>>,
    /// The label that has the most values among these series.
    pub label: Arc<str>,
}

impl Culprit {
    pub(super) fn covers(&self, series: SeriesName<'_>) -> bool {
        let is_of_metric = self.metric.as_ref().map_or(!series.is_vital, |metric| metric.as_bytes() == series.metric);
        is_of_metric && self.job.as_ref().is_none_or(|job| job.as_bytes() == series.job)
    }

    /// Returns a sentence for the error of a write, with a space after it.
    pub(super) fn describe(&self) -> String {
        let Self { metric, job, label } = self;
        match (metric, job.as_ref().filter(|job| !job.is_empty())) {
            (Some(metric), Some(job)) => format!("The metric that grew most is {metric:?}, by its label {label:?}, in the job {job:?}. "),
            (Some(metric), None) => format!("The metric that grew most is {metric:?}, by its label {label:?}. "),
            (None, _) => format!("The job that grew most is {:?}, by its label {label:?}. ", job.as_deref().unwrap_or_default()),
        }
    }
}

/// What decides whether a series belongs to a [`Culprit`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SeriesName<'a> {
    metric: &'a [u8],
    job: &'a [u8],
    /// Whether it is the output of a rule or the report of a scrape. These carry the label of a job that does not produce them.
    pub(super) is_vital: bool,
}

impl<'a> SeriesName<'a> {
    pub(super) fn of(row: &NewRow<'a>, is_rule_output: bool) -> Self {
        let mut found = Self::default();
        // The labels of a `NewRow` are valid.
        _ = tsdb::rows::walk_labels(row.labels, |name, value| {
            if name == METRIC_NAME.as_bytes() {
                found.metric = value;
            } else if name == JOB.as_bytes() {
                found.job = value;
            }
        });
        Self { is_vital: is_rule_output || has_vital_name(found.metric), ..found }
    }

    pub(super) fn is_of_alert(self) -> bool {
        matches!(self.metric, b"ALERTS" | b"ALERTS_FOR_STATE")
    }
}

/// Recognizes the vital series of senders that scrape and evaluate rules themselves. A colon is reserved for recording rules.
fn has_vital_name(metric: &[u8]) -> bool {
    matches!(metric, b"up" | b"ALERTS" | b"ALERTS_FOR_STATE") || metric.starts_with(b"scrape_") || metric.contains(&b':')
}

/// The result of a census.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// What has multiplied through a label with many values. It is refused once only the reserve is left.
    pub(super) exploding: Vec<Culprit>,
    /// What else has a large part in the newest growth. It is refused at the fair share.
    pub(super) growing: Vec<Culprit>,
    /// The reserve that the other series need, as a part of the memory in use.
    reserve_ratio: f64,
    /// Whether early eviction would free enough to be worth a checkpoint.
    pub(super) has_idle_series: bool,
    /// Where the explosion began.
    since: Option<Cut>,
}

impl Findings {
    /// Returns the part of the fair share that the exploding series must leave free.
    pub(super) fn reserve_bytes(&self, used_bytes: u64, room_bytes: u64) -> u64 {
        ((used_bytes as f64 * self.reserve_ratio) as u64).min(used_bytes.saturating_add(room_bytes) / RESERVE_FRACTION)
    }

    pub(super) fn culprits(&self) -> impl Iterator<Item = &Culprit> {
        self.exploding.iter().chain(&self.growing)
    }
}

/// What a replica remembers while it is short of memory.
#[derive(Debug)]
pub(super) struct GrowthWatch {
    /// The last sample of the head, with only the labels that group series.
    sample: Vec<SampledSeries>,
    /// The series of earlier samples that have left the head.
    departed: Vec<SampledSeries>,
    /// Series that ended before this time may be missing from both.
    complete_since_ms: Timestamp,
    taken_ms: Timestamp,
    series_in_head: u64,
    findings: Arc<Findings>,
}

impl GrowthWatch {
    pub(super) fn new(complete_since_ms: Timestamp) -> Self {
        let findings = Arc::default();
        Self { sample: Vec::new(), departed: Vec::new(), complete_since_ms, taken_ms: Timestamp::MIN, series_in_head: 0, findings }
    }

    pub(super) fn findings(&self) -> Arc<Findings> {
        Arc::clone(&self.findings)
    }

    pub(super) fn is_outdated(&self, shard: &Shard, now_ms: Timestamp) -> bool {
        let change = shard.series_in_head().abs_diff(self.series_in_head);
        now_ms.abs_diff(self.taken_ms) >= CENSUS_VALID_MS || change > self.series_in_head / CENSUS_CHANGE_FRACTION
    }

    /// Takes a census. Its cost does not depend on the size of the shard. See [`Self::examine`] for `is_refusing`.
    pub(super) fn update(&mut self, shard: &Shard, now_ms: Timestamp, is_refusing: bool) {
        self.series_in_head = shard.series_in_head();
        // The series that resharding brings here look new.
        let moved_ms = shard.generations().iter().map(|generation| generation.from_ms).filter(|from_ms| *from_ms <= now_ms).max();
        self.complete_since_ms = self.complete_since_ms.max(moved_ms.unwrap_or(Timestamp::MIN).saturating_add(IDLE_MS));
        self.note_departures(|sid| shard.is_in_head(sid), now_ms);
        self.examine(shard.sample_series(SAMPLED_SERIES), now_ms, is_refusing);
    }

    fn note_departures(&mut self, is_in_head: impl Fn(u32) -> bool, now_ms: Timestamp) {
        // A series with a single sample was never live for long.
        let left = self.sample.drain(..).filter(|series| series.latest_ms > series.first_ms && !is_in_head(series.sid));
        self.departed.extend(left);
        self.departed.retain(|series| series.latest_ms > now_ms.saturating_sub(HISTORY_MS + census::LIVE_MS));
        let excess = self.departed.len().saturating_sub(DEPARTED_MAX);
        let forgotten_ms = self.departed.drain(..excess).map(|series| series.latest_ms).max();
        self.complete_since_ms = self.complete_since_ms.max(forgotten_ms.unwrap_or(Timestamp::MIN));
    }

    /// While the exploding series are being refused, growth is measured from where they began. They would otherwise stop looking like
    /// the newest growth.
    fn examine(&mut self, mut sample: Vec<SampledSeries>, now_ms: Timestamp, is_refusing: bool) {
        let horizon_ms = self.complete_since_ms.max(now_ms.saturating_sub(HISTORY_MS));
        let kept = self.findings.since.filter(|_| is_refusing);
        self.findings = Arc::new(Census::new(&sample, &self.departed, now_ms).findings(horizon_ms, kept));
        for series in &mut sample {
            series.labels.retain(|(name, _)| matches!(&**name, METRIC_NAME | JOB));
            series.labels.shrink_to_fit();
        }
        self.sample = sample;
        self.taken_ms = now_ms;
    }
}
