//! The series and the time range to transfer.

use std::ops::RangeInclusive;

use clap::Args;
use model::labels::METRIC_NAME;
use model::time::{format_time, parse_duration, parse_time};
use model::{Labels, MatchOp, Matcher, Timestamp};

use super::TransferError;

pub(crate) const DAY_MS: i64 = 86_400_000;

/// How far back history is searched for, unless the user gives a start.
pub(crate) const HISTORY_MS: i64 = 3650 * DAY_MS;

/// The last millisecond of the year 9999. It catches times that were typed in milliseconds.
const TIME_MAX: Timestamp = 253_402_300_799_999;

pub(crate) type TimeRange = RangeInclusive<Timestamp>;

/// Returns the number of the UTC day, counted from 1970.
pub(crate) fn day_of(time_ms: Timestamp) -> i64 {
    time_ms.div_euclid(DAY_MS)
}

/// Returns the date of a day, such as `2026-01-31`.
pub(crate) fn day_name(day: i64) -> String {
    format_time(day.saturating_mul(DAY_MS)).split('T').next().unwrap_or_default().to_owned()
}

/// Divides a range into slices, the newest first. They grow with their age from one day to 30, which every server can query.
pub(crate) fn slices_back(range: &TimeRange) -> Vec<TimeRange> {
    let (mut slices, mut end_ms) = (Vec::new(), *range.end());
    while end_ms >= *range.start() {
        let length_ms = ((range.end() - end_ms) / 8).clamp(DAY_MS, 30 * DAY_MS);
        slices.push((end_ms - length_ms + 1).max(*range.start())..=end_ms);
        end_ms -= length_ms;
    }
    slices
}

/// The flags that select series and times.
#[derive(Debug, Args)]
pub(crate) struct SelectionArgs {
    /// Series selector, such as '{job="node"}'. Can be repeated. Default: all series.
    #[arg(long = "match", value_name = "SELECTOR", value_parser = parse_selector)]
    selectors: Vec<Selector>,
    /// Time of the first sample: RFC 3339, a date in UTC, Unix seconds, or a duration before now such as 30d.
    #[arg(long, value_name = "TIME", value_parser = parse_time_argument)]
    start: Option<TimeArgument>,
    /// Time of the last sample, in the same forms. A date includes its whole day.
    #[arg(long, value_name = "TIME", value_parser = parse_time_argument)]
    end: Option<TimeArgument>,
}

#[derive(Clone, Debug)]
struct Selector(Vec<Matcher>);

fn parse_selector(text: &str) -> Result<Selector, promql::ParseErrors> {
    promql::parse_selector(text).map(Selector)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TimeArgument {
    At(Timestamp),
    Date(Timestamp),
    Ago(i64),
}

#[derive(Debug, thiserror::Error)]
#[error("expected a time such as 2026-01-31T12:00:00Z, 2026-01-31, 1769860800 (seconds) or 30d, in the years 1970 to 9999")]
pub(crate) struct NotATime;

pub(crate) fn parse_time_argument(text: &str) -> Result<TimeArgument, NotATime> {
    let time = |text: &str| parse_time(text).ok().filter(|time_ms| (0..=TIME_MAX).contains(time_ms));
    let date = || time(&format!("{text}T00:00:00Z")).map(TimeArgument::Date);
    time(text).map(TimeArgument::At).or_else(date).or_else(|| parse_duration(text).ok().map(TimeArgument::Ago)).ok_or(NotATime)
}

impl TimeArgument {
    /// A date stands for the time `within_day_ms` after its start.
    pub(crate) fn resolve(self, now_ms: Timestamp, within_day_ms: i64) -> Timestamp {
        match self {
            Self::At(time_ms) => time_ms,
            Self::Date(time_ms) => time_ms + within_day_ms,
            Self::Ago(duration_ms) => (now_ms - duration_ms).max(0),
        }
    }
}

impl SelectionArgs {
    pub(crate) fn has_start(&self) -> bool {
        self.start.is_some()
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.selectors.is_empty() && self.start.is_none() && self.end.is_none()
    }

    pub(crate) fn resolve(&self, now_ms: Timestamp) -> Result<Selection, TransferError> {
        let start_ms = self.start.map(|time| time.resolve(now_ms, 0));
        let end_ms = self.end.map(|time| time.resolve(now_ms, DAY_MS - 1));
        if let Some(start_ms) = start_ms
            && start_ms > end_ms.unwrap_or(now_ms)
        {
            return Err(TransferError::EmptyRange { start: format_time(start_ms), end: format_time(end_ms.unwrap_or(now_ms)) });
        }
        Ok(Selection { selectors: self.selectors.iter().map(|selector| selector.0.clone()).collect(), start_ms, end_ms })
    }
}

impl std::hash::Hash for SelectionArgs {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        for Selector(matchers) in &self.selectors {
            matchers.iter().map(|matcher| (&matcher.name, matcher.op, &matcher.value)).collect::<Vec<_>>().hash(state);
        }
        (self.start, self.end).hash(state);
    }
}

/// Selected series and times. Both times are inclusive.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    selectors: Vec<Vec<Matcher>>,
    pub(crate) start_ms: Option<Timestamp>,
    pub(crate) end_ms: Option<Timestamp>,
}

impl Selection {
    pub(crate) fn matches(&self, labels: &Labels) -> bool {
        self.selectors.is_empty() || self.selectors.iter().any(|matchers| matchers.iter().all(|matcher| matcher.matches_labels(labels)))
    }

    /// Whether a series that has these labels, and any others, can be selected.
    pub(crate) fn may_match_with(&self, labels: &Labels) -> bool {
        let allows = |matcher: &Matcher| labels.get(&matcher.name).is_none() || matcher.matches_labels(labels);
        self.selectors.is_empty() || self.selectors.iter().any(|matchers| matchers.iter().all(allows))
    }

    /// Returns the selectors of `--match`.
    pub(crate) fn given(&self) -> &[Vec<Matcher>] {
        &self.selectors
    }

    /// Whether every sample of every series within `range` is selected.
    pub(crate) fn includes_all(&self, range: &TimeRange) -> bool {
        self.selectors.is_empty() && self.range().contains(range.start()) && self.range().contains(range.end())
    }

    /// Returns the selectors for a remote read. There is at least one.
    pub(crate) fn selectors(&self) -> Vec<Vec<Matcher>> {
        if self.selectors.is_empty() {
            return vec![Matcher::new(METRIC_NAME, MatchOp::Regex, ".+").into_iter().collect()];
        }
        self.selectors.clone()
    }

    pub(crate) fn range(&self) -> TimeRange {
        self.start_ms.unwrap_or(i64::MIN)..=self.end_ms.unwrap_or(i64::MAX)
    }

    /// Returns the selected part of a day.
    pub(crate) fn range_on(&self, day: i64) -> TimeRange {
        let (range, start_ms) = (self.range(), day.saturating_mul(DAY_MS));
        start_ms.max(*range.start())..=start_ms.saturating_add(DAY_MS - 1).min(*range.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_a_range_without_gaps_and_stay_few() {
        for length_ms in [0, 1, DAY_MS - 1, DAY_MS, 39 * DAY_MS + 7, HISTORY_MS] {
            let slices = slices_back(&(5..=5 + length_ms));
            assert_eq!((*slices[0].end(), *slices[slices.len() - 1].start()), (5 + length_ms, 5));
            assert!(slices.len() <= 160 && slices.windows(2).all(|two| *two[0].start() == two[1].end() + 1));
        }
    }

    #[test]
    fn times_are_read_in_all_forms() {
        let range = |start, end| {
            let [start, end] = [start, end].map(|text| Some(parse_time_argument(text).unwrap()));
            SelectionArgs { selectors: Vec::new(), start, end }.resolve(10 * DAY_MS).map(|selection| selection.range())
        };
        assert_eq!(range("1970-01-02", "1970-01-02").unwrap(), DAY_MS..=2 * DAY_MS - 1);
        assert_eq!(range("1.5", "1970-01-01T02:00:00+01:00").unwrap(), 1500..=3_600_000);
        assert_eq!(range("1y", "2d").unwrap(), 0..=8 * DAY_MS);
        assert!(matches!(range("1d", "2d"), Err(TransferError::EmptyRange { .. })));
        assert!(parse_time_argument("1769860800000").is_err() && parse_time_argument("31.01.2026").is_err());
    }
}
