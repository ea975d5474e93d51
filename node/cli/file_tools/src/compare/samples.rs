//! Decides whether scrape times explain the differences between the samples of two servers.

use std::collections::{BTreeMap, BTreeSet};

use exchange::chunk::{Chunk, Samples};
use model::sample::is_stale;
use model::time::format_time;
use model::{Labels, Timestamp};

use super::report::Outcome;
use crate::transfer::{Series, TransferError};

/// The most scrapes that one server makes between two of the other: one for the offset, and one more where a trial takes over.
const SCRAPES_BETWEEN_MAX: usize = 2;
/// The samples that a series needs before its values are compared, or before the result of a rule counts as missing.
const TELLING_SAMPLES_MIN: usize = 5;
/// A server that begins to scrape has a gap until it has discovered its targets. It must end this soon after [`Separation::from_ms`].
const TAKEOVER_MS: i64 = 120_000;
/// A scrape itself changes some counts, such as those of connections and of requests in flight, by up to this much.
const OBSERVED_COUNT_MAX: f64 = 3.0;
/// Words in the names of such counts. Only they may differ while they are constant on both servers.
const OBSERVED_WORDS: [&str; 12] =
    ["flight", "conn", "queries", "requests", "goroutines", "threads", "fds", "filefd", "sock", "netstat", "procs", "appenders"];
const SETTING_SUFFIXES: [&str; 4] = ["_enabled", "_limit", "_max", "_up"];
/// It measures the server as much as the target.
pub(super) const SCRAPE_DURATION: &str = "scrape_duration_seconds";
const SIDES: [&str; 2] = ["first", "second"];

pub(super) type StoredSeries = BTreeMap<Labels, Vec<Chunk>>;

/// What each server has produced by itself.
#[derive(Debug, Default)]
pub(super) struct Separation {
    /// Samples before this time must be identical. `None` stands for all samples.
    pub(super) from_ms: Option<Timestamp>,
    /// The metrics that rules write. A small change of their inputs can make their series come and go.
    pub(super) derived: BTreeSet<String>,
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

impl Separation {
    pub(super) fn compare(&self, both: &[StoredSeries; 2]) -> Result<Outcome, TransferError> {
        let mut outcome = Outcome::Empty;
        for labels in both.iter().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>() {
            let read = |all: &StoredSeries| decode(labels, all.get(labels).map_or(&[], Vec::as_slice)).map(|samples| timeline(&samples));
            let timelines = [read(&both[0])?, read(&both[1])?];
            if timelines[0] == timelines[1] {
                outcome = if outcome == Outcome::Empty { Outcome::Same } else { outcome };
            } else if let Some(difference) = self.real_difference(labels.metric_name(), timelines) {
                return Ok(Outcome::Different(format!("{labels}: {difference}")));
            } else {
                outcome = Outcome::ScrapeTimes;
            }
        }
        Ok(outcome)
    }

    fn real_difference(&self, name: &str, mut shared: [Timeline; 2]) -> Option<String> {
        let mut separate = shared.each_mut().map(|timeline| timeline.split_off(&self.from_ms.unwrap_or(Timestamp::MAX)));
        let differing = shared.iter().flat_map(Timeline::keys).filter(|time_ms| shared[0].get(time_ms) != shared[1].get(time_ms)).min();
        if let Some(time_ms) = differing {
            let [first, second] =
                shared.each_ref().map(|timeline| timeline.get(time_ms).map_or("missing".to_owned(), |one| one.value.to_string()));
            return Some(format!("the sample at {} is {first} against {second}", format_time(*time_ms)));
        }
        separate.iter_mut().for_each(|timeline| timeline.retain(|_, sample| !is_stale(sample.value)));
        let is_derived = self.derived.contains(name);
        let hole = (0..2).find_map(|side| {
            let own = &separate[side];
            let other = &separate[1 - side];
            let start_ms = match is_derived {
                true => own.keys().next().copied().filter(|_| other.is_empty() && own.len() >= TELLING_SAMPLES_MIN),
                false => first_hole(own, other, self.from_ms?.saturating_add(TAKEOVER_MS)),
            };
            Some(format!("the {} server lacks the samples from {} on", SIDES[1 - side], format_time(start_ms?)))
        });
        hole.or_else(|| distant_values(name, &separate)).or_else(|| distant_values(name, &last_of_flags(&separate)?))
    }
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
        (values().count() >= TELLING_SAMPLES_MIN).then(|| values().fold(f64::MAX, f64::min)..=values().fold(f64::MIN, f64::max))
    };
    let [first, second] = [span(&both[0])?, span(&both[1])?];
    let gap = (second.start() - first.end()).max(first.start() - second.end());
    let is_count = name != "up" && both.iter().flat_map(Timeline::values).all(|sample| sample.value.fract() == 0.0);
    let is_constant = first.start() == first.end() && second.start() == second.end();
    let is_setting = SETTING_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
    let may_be_observed = !is_constant || (!is_setting && OBSERVED_WORDS.iter().any(|word| name.contains(word)));
    // The value of the latter is the time of an evaluation.
    if name == SCRAPE_DURATION || name == "ALERTS_FOR_STATE" || (is_count && may_be_observed && gap <= OBSERVED_COUNT_MAX) {
        return None;
    }
    // The values of a counter interleave, so any gap is real.
    let is_counter = both.iter().all(|timeline| timeline.values().is_sorted_by(|a, b| a.value <= b.value));
    let noise = if is_counter { 0.0 } else { (first.end() - first.start()).max(second.end() - second.start()) };
    (gap > noise).then(|| format!("the values are {} to {} against {} to {}", first.start(), first.end(), second.start(), second.end()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Sample;

    const INTERVAL_MS: i64 = 15_000;

    /// A counter that is scraped 40 times. The first 20 scrapes are those of the other server.
    fn scraped(offset_ms: i64) -> Vec<Sample> {
        let times = (0..40).map(|scrape| scrape * INTERVAL_MS + if scrape < 20 { 0 } else { offset_ms });
        times.map(|timestamp_ms| Sample { timestamp_ms, value: timestamp_ms as f64 }).collect()
    }

    fn outcome(name: &str, second: Vec<Sample>) -> Outcome {
        let stored =
            |floats| StoredSeries::from([(Labels::from_pairs([("__name__", name)]), Samples { floats, histograms: Vec::new() }.encode())]);
        let separation = Separation { from_ms: Some(20 * INTERVAL_MS - 1000), derived: ["rule".to_owned()].into() };
        separation.compare(&[stored(scraped(0)), stored(second)]).unwrap()
    }

    #[test]
    fn a_count_that_the_scrape_itself_changes_may_differ_a_little() {
        let differs = |name: &str, values: [f64; 2]| {
            let constant = |value| (0..9).map(|time_ms| (time_ms, ComparedSample { value, histogram: Vec::new() })).collect();
            distant_values(name, &values.map(constant)).is_some()
        };
        assert!(!differs("in_flight", [1.0, 0.0]) && !differs("ALERTS_FOR_STATE", [100.0, 159.0]));
        assert!(differs("requests_enabled", [1.0, 0.0]) && differs("threads_max", [2.0, 5.0]));
        for (name, values) in [("flag", [1.0, 0.0]), ("replicas", [3.0, 6.0]), ("up", [1.0, 0.0]), ("fds", [1.0, 5.0]), ("fds", [1.0, 0.9])]
        {
            assert!(differs(name, values), "{name}");
        }
    }

    #[test]
    fn a_flag_differs_once_its_last_ten_values_do() {
        let separation = Separation { from_ms: Some(0), ..Separation::default() };
        let flag = |zeros: i64| {
            (0..40).map(|scrape| (scrape, ComparedSample { value: f64::from(scrape < 40 - zeros), histogram: Vec::new() })).collect()
        };
        for zeros in 0..=40 {
            assert_eq!(separation.real_difference("pg_up", [flag(0), flag(zeros)]).is_some(), zeros >= 10, "{zeros}");
            assert_eq!(separation.real_difference("pg_up", [flag(zeros), flag(zeros + 1)]), None, "{zeros}");
        }
    }

    #[test]
    fn every_offset_is_a_difference_of_scrape_times_and_every_planted_fault_a_real_one() {
        assert_eq!(outcome("m", scraped(0)), Outcome::Same);
        assert_eq!(outcome("m", [&scraped(1)[..20], &scraped(1)[26..]].concat()), Outcome::ScrapeTimes, "a slow start");
        let faults: [fn(&mut Vec<Sample>); 6] = [
            |samples| samples[7].value += 1.0,
            |samples| samples.retain(|sample| sample.timestamp_ms != 7 * INTERVAL_MS),
            |samples| drop(samples.drain(28..31)),
            |samples| samples.truncate(36),
            |samples| samples.truncate(20),
            |samples| samples[20..].iter_mut().for_each(|sample| sample.value *= 10.0),
        ];
        for offset_ms in (1..2 * INTERVAL_MS).step_by(499) {
            assert_eq!(outcome("m", scraped(offset_ms)), Outcome::ScrapeTimes, "{offset_ms}");
            for (number, plant) in faults.iter().enumerate().filter(|_| offset_ms < INTERVAL_MS) {
                let mut samples = scraped(offset_ms);
                plant(&mut samples);
                assert!(matches!(outcome("m", samples.clone()), Outcome::Different(_)), "{offset_ms} {number}");
                assert_eq!(outcome("rule", samples) == Outcome::ScrapeTimes, matches!(number, 2 | 3), "{offset_ms} {number}");
            }
        }
    }
}
