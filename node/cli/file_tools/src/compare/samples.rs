//! Decides whether scrape times explain the differences between the samples of two servers.

use std::collections::{BTreeMap, BTreeSet};

use exchange::chunk::{Chunk, Samples};
use model::number::DisplayGeneral;
use model::sample::is_stale;
use model::time::format_time;
use model::{Labels, LabelsBuilder, Timestamp};

use super::report::Outcome;
use crate::transfer::{Series, TransferError};

/// The most scrapes that one server makes between two of the other: one for the offset, and one more where a trial takes over.
const SCRAPES_BETWEEN_MAX: usize = 2;
/// The samples that a series needs before its values are compared, or before the result of a rule counts as missing.
const TELLING_SAMPLES_MIN: usize = 5;
/// A server that begins to scrape has a gap until it has discovered its targets. It must end this soon after [`Separation::from_ms`].
pub(super) const TAKEOVER_MS: i64 = 120_000;
/// A scrape itself changes some counts, such as those of connections and of requests in flight, by up to this much.
const OBSERVED_COUNT_MAX: f64 = 3.0;
/// Words in the names of such counts. Only they may differ while they are constant on both servers.
const OBSERVED_WORDS: [&str; 12] =
    ["flight", "conn", "queries", "requests", "goroutines", "threads", "fds", "filefd", "sock", "netstat", "procs", "appenders"];
const SETTING_SUFFIXES: [&str; 4] = ["_enabled", "_limit", "_max", "_up"];
/// It measures the server as much as the target.
pub(super) const SCRAPE_DURATION: &str = "scrape_duration_seconds";
pub(super) const ALERTS: &str = "ALERTS";
/// Its value is the time of the evaluation in which a server first saw the alert.
pub(super) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
pub(super) const ALERT_STATE: &str = "alertstate";
const SIDES: [&str; 2] = ["first", "second"];

pub(super) type StoredSeries = BTreeMap<Labels, Vec<Chunk>>;

/// What each server has produced by itself.
#[derive(Debug, Default)]
pub(super) struct Separation {
    /// Samples before this time must be identical. `None` stands for all samples.
    pub(super) from_ms: Option<Timestamp>,
    /// The metrics that rules write. A small change of their inputs can make their series come and go.
    pub(super) derived: BTreeSet<String>,
    /// Whether a server does not show them.
    pub(super) ignores_stale_markers: bool,
}

/// A histogram has its count as its value.
#[derive(Clone, Debug)]
struct ComparedSample {
    value: f64,
    histogram: Vec<u8>,
}

impl PartialEq for ComparedSample {
    fn eq(&self, other: &Self) -> bool {
        let are_nan = self.value.is_nan() && other.value.is_nan() && is_stale(self.value) == is_stale(other.value);
        (self.value == other.value || are_nan) && self.histogram == other.histogram
    }
}

type Timeline = BTreeMap<Timestamp, ComparedSample>;

pub(super) fn decode(labels: &Labels, chunks: &[Chunk]) -> Result<Samples, TransferError> {
    Series { labels: labels.clone(), chunks: chunks.to_vec() }.samples()
}

fn timeline(samples: &Samples) -> Timeline {
    let mut all: Timeline =
        samples.floats.iter().map(|sample| (sample.timestamp_ms, ComparedSample { value: sample.value, histogram: Vec::new() })).collect();
    for (time_ms, histogram) in &samples.histograms {
        let mut sample = ComparedSample { value: histogram.sum, histogram: Vec::new() };
        if !histogram.is_stale() {
            sample.value = histogram.count;
            histogram.write_json(&mut sample.histogram);
        }
        all.insert(*time_ms, sample);
    }
    all
}

fn timelines_of(labels: &Labels, both: &[StoredSeries; 2]) -> Result<[Timeline; 2], TransferError> {
    let read = |all: &StoredSeries| decode(labels, all.get(labels).map_or(&[], Vec::as_slice)).map(|samples| timeline(&samples));
    Ok([read(&both[0])?, read(&both[1])?])
}

/// Whether the servers share series, and in each of them one server has all samples of the other. Stale markers do not count.
pub(super) fn differ_only_by_gaps(both: &[StoredSeries; 2]) -> Result<bool, TransferError> {
    for labels in both[0].keys().filter(|labels| both[1].contains_key(*labels)) {
        let mut timelines = timelines_of(labels, both)?;
        timelines.iter_mut().for_each(remove_stale_markers);
        timelines.sort_by_key(Timeline::len);
        if timelines[0].iter().any(|(time_ms, sample)| timelines[1].get(time_ms) != Some(sample)) {
            return Ok(false);
        }
    }
    Ok(both[0].keys().any(|labels| both[1].contains_key(labels)))
}

impl Separation {
    pub(super) fn compare(&self, both: &[StoredSeries; 2]) -> Result<Outcome, TransferError> {
        let mut outcome = Outcome::Empty;
        for labels in both.iter().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let mut timelines = timelines_of(labels, both)?;
            if self.ignores_stale_markers {
                timelines.iter_mut().for_each(remove_stale_markers);
            }
            if timelines[0] == timelines[1] {
                outcome = if outcome == Outcome::Empty { Outcome::Same } else { outcome };
                continue;
            }
            match self.explain(labels.metric_name(), timelines, is_alert_of_both(labels, both)) {
                Outcome::Different(how) => return Ok(Outcome::Different(format!("{labels}: {how}"))),
                _ if matches!(outcome, Outcome::Unknown(_)) => {}
                Outcome::Unknown(why) => outcome = Outcome::Unknown(format!("{labels} {why}")),
                other => outcome = other,
            }
        }
        Ok(outcome)
    }

    /// Returns the outcome for a series whose samples differ. With `may_be_absent`, the result of a rule may be on one server only.
    fn explain(&self, name: &str, mut shared: [Timeline; 2], may_be_absent: bool) -> Outcome {
        let is_derived = self.derived.contains(name);
        // Servers that get their samples from the same senders still evaluate their rules at their own times.
        let has_own = |side: usize| shared[side].keys().any(|time_ms| !shared[1 - side].contains_key(time_ms));
        let is_own = name == ALERTS_FOR_STATE || (is_derived && has_own(1));
        let from_ms = self.from_ms.or(is_own.then_some(Timestamp::MIN)).unwrap_or(Timestamp::MAX);
        let mut separate = shared.each_mut().map(|timeline| timeline.split_off(&from_ms));
        let differing = shared.iter().flat_map(Timeline::keys).filter(|time_ms| shared[0].get(time_ms) != shared[1].get(time_ms)).min();
        if let Some(time_ms) = differing {
            let [first, second] = shared
                .each_ref()
                .map(|timeline| timeline.get(time_ms).map_or("missing".to_owned(), |one| DisplayGeneral(one.value).to_string()));
            return Outcome::Different(format!("the sample at {} is {first} against {second}", format_time(*time_ms)));
        }
        separate.iter_mut().for_each(remove_stale_markers);
        let takeover_ms = from_ms.saturating_add(TAKEOVER_MS);
        let hole = (0..2).find_map(|side| {
            let own = &separate[side];
            let other = &separate[1 - side];
            let start_ms = match is_derived {
                true => own.keys().next().copied().filter(|_| other.is_empty() && own.len() >= TELLING_SAMPLES_MIN && !may_be_absent),
                false => first_hole(own, other, takeover_ms),
            };
            Some(format!("the {} server lacks the samples from {} on", SIDES[1 - side], format_time(start_ms?)))
        });
        let is_young = separate.iter().any(|timeline| timeline.range(..takeover_ms).next().is_some());
        // The last imported samples would make any values look alike.
        let imported = separate[0].range(..takeover_ms).filter(|(time_ms, sample)| separate[1].get(time_ms) == Some(sample));
        for time_ms in imported.map(|(time_ms, _)| *time_ms).collect::<Vec<_>>() {
            separate.iter_mut().for_each(|timeline| drop(timeline.remove(&time_ms)));
        }
        let distance = distant_values(name, &separate).or_else(|| distant_values(name, &last_of_flags(&separate)?));
        let finite = |timeline: &Timeline| timeline.values().filter(|sample| sample.value.is_finite()).count();
        let scrapes = finite(&separate[0]).min(finite(&separate[1]));
        let too_few = format!("has only {scrapes} of the {TELLING_SAMPLES_MIN} separate scrapes that a comparison needs");
        match (hole, distance) {
            (Some(how), _) => Outcome::Different(how),
            (None, Some(how)) if scrapes >= TELLING_SAMPLES_MIN => Outcome::Different(how),
            (None, Some(how)) => Outcome::Unknown(format!("{too_few}, and {how}")),
            (None, None) if name == SCRAPE_DURATION && is_young && scrapes < TELLING_SAMPLES_MIN => Outcome::Unknown(too_few),
            (None, None) => Outcome::ScrapeTimes,
        }
    }
}

fn remove_stale_markers(timeline: &mut Timeline) {
    timeline.retain(|_, sample| !is_stale(sample.value));
}

/// Whether both servers have this alert, in any state. A trial waits for the `for` of a pending alert again, so it fires later.
fn is_alert_of_both(labels: &Labels, both: &[StoredSeries; 2]) -> bool {
    let has = |all: &StoredSeries, state: &str| {
        let mut builder = LabelsBuilder::from_labels(labels);
        builder.set(ALERT_STATE, state);
        all.contains_key(&builder.build())
    };
    labels.metric_name() == ALERTS && both.iter().all(|all| has(all, "pending") || has(all, "firing"))
}

/// Returns the first of too many samples of `own` between which `other` has none, unless `other` resumes before `takeover_ms`.
fn first_hole(own: &Timeline, other: &Timeline, takeover_ms: Timestamp) -> Option<Timestamp> {
    let times: Vec<Timestamp> = own.keys().copied().collect();
    let is_hole = |run: &&[Timestamp]| other.range(run[0]..=run[SCRAPES_BETWEEN_MAX].max(takeover_ms)).next().is_none();
    times.windows(SCRAPES_BETWEEN_MAX + 1).find(is_hole).map(|run| run[0])
}

/// Returns the last samples if all values are 0 or 1. Such series can differ for a long time, although both have had either value.
fn last_of_flags(both: &[Timeline; 2]) -> Option<[Timeline; 2]> {
    let is_flag = both.iter().flat_map(Timeline::values).all(|sample| sample.value == 0.0 || sample.value == 1.0);
    let last = |timeline: &Timeline| timeline.clone().into_iter().rev().take(2 * TELLING_SAMPLES_MIN).collect();
    is_flag.then(|| both.each_ref().map(last))
}

/// Describes values that are further apart between the servers than they vary on either.
fn distant_values(name: &str, both: &[Timeline; 2]) -> Option<String> {
    let span = |timeline: &Timeline| {
        let values = || timeline.values().map(|sample| sample.value).filter(|value| value.is_finite());
        values().next().map(|_| values().fold(f64::MAX, f64::min)..=values().fold(f64::MIN, f64::max))
    };
    let [first, second] = [span(&both[0])?, span(&both[1])?];
    let gap = (second.start() - first.end()).max(first.start() - second.end());
    let is_count = name != "up" && both.iter().flat_map(Timeline::values).all(|sample| sample.value.fract() == 0.0);
    let is_constant = first.start() == first.end() && second.start() == second.end();
    let is_setting = SETTING_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
    let may_be_observed = !is_constant || (!is_setting && OBSERVED_WORDS.iter().any(|word| name.contains(word)));
    if name == SCRAPE_DURATION || name == ALERTS_FOR_STATE || (is_count && may_be_observed && gap <= OBSERVED_COUNT_MAX) {
        return None;
    }
    // The values of a counter interleave, so any gap is real.
    let is_counter = both.iter().all(|timeline| timeline.values().is_sorted_by(|a, b| a.value <= b.value));
    let noise = if is_counter { 0.0 } else { (first.end() - first.start()).max(second.end() - second.start()) };
    let [first, second] = [first, second].map(|span| format!("{} to {}", DisplayGeneral(*span.start()), DisplayGeneral(*span.end())));
    (gap > noise).then(|| format!("the values are {first} against {second}"))
}

#[cfg(test)]
mod tests;
