//! Samples that cannot be stored, in memory. Alerts read them while their workspace takes no writes.

#[cfg(test)]
mod tests;

use crate::write::RuleSample;
use base::memory::{Charge, Class, NodeMemory};
use meta::state::WorkspaceRecord;
use model::labels::METRIC_NAME;
use model::sample::is_stale;
use model::{Labels, Matcher, Timestamp};
use parking_lot::Mutex;
use promql::{HistogramSample, RawSeries, Select};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;
use tokio::time::Instant;
use tsdb::record::Value;

/// The samples of a workspace are dropped when it has neither added nor read any for this long.
pub const IDLE_MAX: Duration = Duration::from_secs(600);
/// When the memory is used up, the samples are cut to the longest of these ages that fits. Each covers a usual range.
const AGES_MS: [i64; 5] = [365 * 60_000, 65 * 60_000, 35 * 60_000, 17 * 60_000, 7 * 60_000];
/// A series is read with this many samples from before the range. They show its interval, and whether it has ended.
const EARLIER_SAMPLES: usize = 3;
/// What an entry of a table takes besides its key and its samples.
const ENTRY_BYTES: usize = 2 * size_of::<(Labels, RawSeries)>();

/// The series and the times that a selector reads.
#[derive(Clone, Debug)]
pub struct RecentRead {
    /// All must hold.
    pub matchers: Vec<Matcher>,
    /// Samples are needed from after this time.
    pub start_ms: Timestamp,
    /// Samples are needed up to and including this time.
    pub end_ms: Timestamp,
}

impl From<&Select> for RecentRead {
    fn from(select: &Select) -> Self {
        Self { matchers: select.matchers.clone(), start_ms: select.start_ms, end_ms: select.end_ms }
    }
}

/// Why a read would lack samples.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum LeftOut {
    /// The metric is not kept.
    #[error("the memory for recent samples has no room for {0}")]
    Metric(String),
    /// The oldest samples of the range were dropped.
    #[error("the memory for recent samples has no room for the whole range")]
    Range,
    /// The result is too large.
    #[error("its samples exceed {0} bytes")]
    Size(usize),
}

/// The recent samples of all workspaces, within one limit. Its methods take too long for the reactor.
#[derive(Debug)]
pub struct RecentSamples {
    workspaces: Mutex<BTreeMap<String, OfWorkspace>>,
    charge: Charge,
    bytes_max: usize,
}

#[derive(Debug, Default)]
struct OfWorkspace {
    created_ms: Timestamp,
    /// By name. It is `None` for a metric that is left out.
    metrics: BTreeMap<String, Option<OfMetric>>,
    bytes: usize,
    /// The times of which samples were dropped.
    cut: Option<std::ops::RangeInclusive<Timestamp>>,
    /// Since when it is known to be unused.
    idle_since: Option<Instant>,
}

#[derive(Debug, Default)]
struct OfMetric {
    series: HashMap<Labels, RawSeries>,
    bytes: usize,
}

fn bytes_of(series: &RawSeries) -> usize {
    let spare_floats = series.timestamps.capacity() - series.timestamps.len();
    ENTRY_BYTES + series.heap_bytes() + spare_floats * size_of::<(Timestamp, f64)>()
}

fn newest_ms(series: &RawSeries) -> Option<Timestamp> {
    series.timestamps.last().copied().max(series.histograms.last().map(|sample| sample.timestamp_ms))
}

impl OfMetric {
    /// Ignores a sample that is not the newest, unless it replaces a stale marker.
    fn add(&mut self, RuleSample { labels, timestamp_ms, value }: RuleSample) {
        let series = self.series.entry(labels).or_insert_with_key(|labels| RawSeries { labels: labels.clone(), ..RawSeries::default() });
        self.bytes -= if series.is_empty() { 0 } else { bytes_of(series) };
        if series.timestamps.last() == Some(&timestamp_ms) && series.values.pop_if(|value| is_stale(*value)).is_some() {
            series.timestamps.pop();
        }
        match value {
            _ if newest_ms(series) >= Some(timestamp_ms) => {}
            Value::Float(value) => {
                series.timestamps.push(timestamp_ms);
                series.values.push(value);
            }
            Value::Histogram(histogram) => series.histograms.push(HistogramSample { timestamp_ms, start_ms: 0, histogram }),
        }
        self.bytes += bytes_of(series);
    }

    /// Drops the samples up to `until_ms`, and returns the time of the oldest. The newest stays, to show whether its series has ended.
    fn cut(&mut self, until_ms: Timestamp) -> Option<Timestamp> {
        let mut dropped_ms = None;
        for series in self.series.values_mut() {
            let until_ms = until_ms.min(newest_ms(series).unwrap_or(until_ms) - 1);
            let oldest = series.timestamps.first().copied().into_iter().chain(series.histograms.first().map(|sample| sample.timestamp_ms));
            if let Some(oldest_ms) = oldest.min().filter(|oldest_ms| *oldest_ms <= until_ms) {
                dropped_ms = Some(dropped_ms.map_or(oldest_ms, |known_ms: Timestamp| known_ms.min(oldest_ms)));
                *series = series.view().between(until_ms, Timestamp::MAX).to_raw();
            }
        }
        self.bytes = self.series.values().map(bytes_of).sum();
        dropped_ms
    }
}

impl OfWorkspace {
    fn count_bytes(&mut self) {
        self.bytes =
            self.metrics.iter().map(|(name, metric)| ENTRY_BYTES + name.len() + metric.as_ref().map_or(0, |kept| kept.bytes)).sum();
    }

    fn cut(&mut self, until_ms: Timestamp) {
        if let Some(oldest_ms) = self.metrics.values_mut().flatten().filter_map(|metric| metric.cut(until_ms)).min() {
            let known = self.cut.take().unwrap_or(oldest_ms..=until_ms);
            self.cut = Some(oldest_ms.min(*known.start())..=until_ms.max(*known.end()));
        }
        self.count_bytes();
    }

    /// Leaves out the largest metrics until an eighth of the memory is free. `up` goes last, and then the workspace as a whole.
    fn leave_out_largest(&mut self) {
        let mut kept: Vec<_> = self.metrics.iter_mut().filter(|(_, metric)| metric.is_some()).collect();
        kept.sort_by_key(|(name, metric)| (*name != "up", metric.as_ref().map(|kept| kept.bytes)));
        let (mut freed, is_exhausted) = (0, kept.is_empty());
        while let Some((name, metric)) = kept.pop().filter(|_| freed <= self.bytes / 8) {
            if name != "up" || freed == 0 {
                freed += metric.take().map_or(0, |kept| kept.bytes);
            }
        }
        if is_exhausted {
            self.metrics.clear();
            self.cut = Some(Timestamp::MIN..=Timestamp::MAX);
        }
        self.count_bytes();
    }

    fn is_left_out(&self) -> bool {
        self.cut.as_ref().is_some_and(|cut| *cut.end() == Timestamp::MAX)
    }
}

impl RecentSamples {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new(memory: &NodeMemory, bytes_max: u64) -> Self {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        Self { workspaces: Mutex::default(), charge: memory.charge(Class::RecentSamples), bytes_max }
    }

    /// Adds samples. Those of one series must come in the order of their times.
    pub fn add(&self, workspace: &WorkspaceRecord, samples: Vec<RuleSample>, now_ms: Timestamp) {
        let mut workspaces = self.workspaces.lock();
        let own = workspaces.entry(workspace.id.clone()).or_default();
        if own.created_ms != workspace.created_ms {
            *own = OfWorkspace { created_ms: workspace.created_ms, ..OfWorkspace::default() };
        }
        own.idle_since = None;
        for sample in if own.is_left_out() { Vec::new() } else { samples } {
            let name = sample.labels.metric_name();
            if !own.metrics.contains_key(name) {
                own.bytes += ENTRY_BYTES + name.len();
                own.metrics.insert(name.to_owned(), Some(OfMetric::default()));
            }
            if let Some(Some(metric)) = own.metrics.get_mut(name) {
                own.bytes -= metric.bytes;
                metric.add(sample);
                own.bytes += metric.bytes;
            }
        }
        if total_bytes(&workspaces) > self.bytes_max {
            make_room(&mut workspaces, self.bytes_max / 8 * 7, now_ms);
        }
        self.charge.set(total_bytes(&workspaces) as u64);
    }

    /// Returns the selected series, with their samples in the range and a few earlier ones.
    ///
    /// # Errors
    /// Samples that the read may need were dropped, or the result would exceed `bytes_max`.
    pub fn select(&self, workspace: &WorkspaceRecord, read: &RecentRead, bytes_max: usize) -> Result<Vec<RawSeries>, LeftOut> {
        let mut workspaces = self.workspaces.lock();
        let Some(own) = workspaces.get_mut(&workspace.id).filter(|own| own.created_ms == workspace.created_ms) else {
            return Ok(Vec::new());
        };
        own.idle_since = None;
        if own.cut.as_ref().is_some_and(|cut| read.start_ms < *cut.end() && *cut.start() <= read.end_ms) {
            return Err(LeftOut::Range);
        }
        let has_name = |name: &str| read.matchers.iter().all(|matcher| matcher.name != METRIC_NAME || matcher.matches(name));
        let (mut found, mut bytes) = (Vec::new(), 0);
        for (name, metric) in own.metrics.iter().filter(|(name, _)| has_name(name)) {
            let all = metric.as_ref().ok_or_else(|| LeftOut::Metric(name.clone()))?.series.values();
            for series in all.filter(|series| read.matchers.iter().all(|matcher| matcher.matches_labels(&series.labels))) {
                let earlier = series.view().between(Timestamp::MIN, read.start_ms);
                let float_ms = earlier.timestamps.iter().nth_back(EARLIER_SAMPLES).copied();
                let histogram_ms = earlier.histograms.iter().nth_back(EARLIER_SAMPLES).map(|sample| sample.timestamp_ms);
                let part = series.view().between(float_ms.max(histogram_ms).unwrap_or(Timestamp::MIN), read.end_ms).to_raw();
                bytes += part.heap_bytes();
                if bytes > bytes_max {
                    return Err(LeftOut::Size(bytes_max));
                }
                found.extend(Some(part).filter(|part| !part.is_empty()));
            }
        }
        Ok(found)
    }

    /// Drops the workspaces that have been idle for [`IDLE_MAX`]. It must be called regularly.
    pub fn expire(&self, now: Instant) {
        let mut workspaces = self.workspaces.lock();
        workspaces.retain(|_, own| now - *own.idle_since.get_or_insert(now) < IDLE_MAX);
        self.charge.set(total_bytes(&workspaces) as u64);
    }

    /// Returns the workspaces of which metrics are left out, each with the names of the first `count`. There are none if all are.
    #[must_use]
    pub fn left_out(&self, count: usize) -> BTreeMap<String, Vec<String>> {
        let names = |(id, own): (&String, &OfWorkspace)| {
            let names: Vec<String> =
                own.metrics.iter().filter(|(_, kept)| kept.is_none()).map(|(name, _)| name.clone()).take(count).collect();
            (own.is_left_out() || !names.is_empty()).then(|| (id.clone(), names))
        };
        self.workspaces.lock().iter().filter_map(names).collect()
    }
}

fn total_bytes(workspaces: &BTreeMap<String, OfWorkspace>) -> usize {
    workspaces.values().map(|own| own.bytes).sum()
}

/// Drops old samples, and then metrics. A workspace within an equal share loses nothing.
fn make_room(workspaces: &mut BTreeMap<String, OfWorkspace>, bytes_max: usize, now_ms: Timestamp) {
    let share = bytes_max / workspaces.len();
    for age_ms in AGES_MS {
        if total_bytes(workspaces) > bytes_max {
            workspaces.values_mut().filter(|own| own.bytes > share).for_each(|own| own.cut(now_ms - age_ms));
        }
    }
    while total_bytes(workspaces) > bytes_max {
        workspaces.values_mut().max_by_key(|own| own.bytes).into_iter().for_each(OfWorkspace::leave_out_largest);
    }
}
