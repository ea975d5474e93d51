//! Compares a sample of the whole history: all samples of some series in each slice of time.
//!
//! What the servers list decides only which series are read. Those that only one server lists are the most likely to differ.

use std::collections::BTreeSet;
use std::ops::Range;

use model::time::format_time;
use model::{Labels, Matcher, Timestamp};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::pair::ServerPair;
use super::report::{Outcome, Report};
use super::samples::{ALERT_STATE, StoredSeries};
use super::side::{Refusal, Side};
use crate::transfer::{Piece, Progress, TimeRange, TransferError};

const SECTION: &str = "history";
/// The metrics of a slice that both servers list, and also of those that only one lists, which show whether it has samples.
const FIRST_METRICS: usize = 2;
/// The further metrics of each kind, which are divided among the slices that have samples.
const FURTHER_METRICS: usize = 1000;
/// The series from which one is chosen, and those among which one is searched that has ended.
const LISTED_SERIES_MAX: usize = 100;
const SEARCHED_SERIES_MAX: usize = 10_000;
/// Its series last as long as their targets, so it is in every sample.
const UP: &str = "up";

pub(super) fn compare(pair: &ServerPair<'_>, slices: &[TimeRange], report: &mut Report, progress: &Progress) -> Result<(), TransferError> {
    let mut sample = HistorySample { pair, report, followed: None };
    let mut filled = Vec::new();
    for slice in slices {
        if sample.compare_slice(slice, &(0..FIRST_METRICS))? {
            filled.push(slice);
        }
        progress.add(1);
    }
    let further = FIRST_METRICS..FIRST_METRICS + FURTHER_METRICS / filled.len().max(1);
    for slice in filled {
        progress.set_step(format!("history until {}", format_time(*slice.end())));
        sample.followed = None;
        sample.compare_slice(slice, &further)?;
    }
    report.notes.push("Only a sample of the series is compared in the history, so the loss of single series can go unnoticed.".to_owned());
    Ok(())
}

struct HistorySample<'a> {
    pair: &'a ServerPair<'a>,
    report: &'a mut Report,
    /// A series is followed into the next slice, because some servers list only recent ones.
    followed: Option<Labels>,
}

impl HistorySample<'_> {
    /// Compares the metrics that have these `ranks` in the slice's own order. Returns whether there were any samples.
    fn compare_slice(&mut self, slice: &TimeRange, ranks: &Range<usize>) -> Result<bool, TransferError> {
        let subject = format!("history from {} to {}", format_time(*slice.start()), format_time(*slice.end()));
        let mut refusal = None;
        let mut chosen = choose_series(self.pair.sides(), slice, ranks, &mut refusal)?;
        chosen.extend(self.followed.take());
        if let Some(refusal) = refusal.filter(|_| chosen.is_empty() && ranks.start == 0) {
            self.report.record(SECTION, &subject, &Outcome::Unknown(refusal));
        }
        let is_listed = !chosen.is_empty();
        self.compare_all(chosen, slice, &subject)?;
        if is_listed && self.followed.is_none() && ranks.start == 0 {
            for side in self.pair.sides() {
                self.compare_all(choose_ended_series(side, slice, *self.pair.history().end())?, slice, &subject)?;
            }
        }
        Ok(self.followed.is_some())
    }

    fn compare_all(&mut self, chosen: BTreeSet<Labels>, slice: &TimeRange, subject: &str) -> Result<(), TransferError> {
        for labels in chosen {
            let outcome = compare_series(self.pair, &labels, slice)?;
            self.report.record(SECTION, subject, &outcome);
            if !matches!(outcome, Outcome::Empty | Outcome::Unknown(_)) {
                self.followed = Some(labels);
            }
        }
        Ok(())
    }
}

/// Returns series that a server lists for `slice`, and not for `present_ms`. Cortex adds its present series to the list of any time.
fn choose_ended_series(side: &Side<'_>, slice: &TimeRange, present_ms: Timestamp) -> Result<BTreeSet<Labels>, TransferError> {
    let (names, present) = (side.metric_names(slice)?.unwrap_or_default(), present_ms..=present_ms);
    let (up, ended_names) = (names.get(UP).cloned(), &names - &side.metric_names(&present)?.unwrap_or_default());
    let mut chosen = BTreeSet::new();
    for name in choose(&[names, ended_names], &(0..FIRST_METRICS), slice.end().unsigned_abs()).into_iter().chain(up) {
        let list = |range| side.some_series(&name, range, SEARCHED_SERIES_MAX).map(Result::unwrap_or_default);
        chosen.extend(list(slice)?.difference(&list(&present)?).next().cloned());
    }
    Ok(chosen)
}

fn choose_series(
    sides: &[Side<'_>; 2],
    slice: &TimeRange,
    ranks: &Range<usize>,
    refusal: &mut Option<Refusal>,
) -> Result<BTreeSet<Labels>, TransferError> {
    let seed = slice.end().unsigned_abs();
    let mut names = [listed(sides[0].metric_names(slice)?, refusal), listed(sides[1].metric_names(slice)?, refusal)];
    let [first_up, second_up] = names.each_mut().map(|names| names.take(UP));
    let mut metrics = choose(&names, ranks, seed);
    metrics.extend(first_up.or(second_up).filter(|_| ranks.start == 0));
    let mut chosen = BTreeSet::new();
    for name in metrics {
        let list = |side: usize| sides[side].some_series(&name, slice, LISTED_SERIES_MAX);
        let series = [listed(list(0)?, refusal), listed(list(1)?, refusal)];
        chosen.extend(choose(&series, &(0..1), seed));
    }
    Ok(chosen)
}

/// A list that is refused counts as empty.
fn listed<T>(list: Result<BTreeSet<T>, Refusal>, refusal: &mut Option<Refusal>) -> BTreeSet<T> {
    list.map_err(|reason| *refusal = Some(reason)).unwrap_or_default()
}

/// Shuffles the items that both have, and those that only one has. Returns those of each kind that have these `ranks`.
fn choose<T: Ord + Clone + ToString>(both: &[BTreeSet<T>; 2], ranks: &Range<usize>, seed: u64) -> BTreeSet<T> {
    let kinds: [Vec<&T>; 2] = [both[0].intersection(&both[1]).collect(), both[0].symmetric_difference(&both[1]).collect()];
    let mut chosen = BTreeSet::new();
    for mut items in kinds {
        items.sort_by_cached_key(|item| xxh3_64_with_seed(item.to_string().as_bytes(), seed));
        chosen.extend(items.into_iter().take(ranks.end).skip(ranks.start).cloned());
    }
    chosen
}

fn compare_series(pair: &ServerPair<'_>, labels: &Labels, slice: &TimeRange) -> Result<Outcome, TransferError> {
    let matchers = labels.iter().filter(|(name, _)| *name != ALERT_STATE).map(|(name, value)| Matcher::equal(name, value));
    let stored = match pair.read(&[Piece::new(matchers.collect(), slice.clone())])? {
        Ok(stored) => stored,
        Err(refusal) => return Ok(Outcome::Unknown(refusal)),
    };
    Ok(match pair.separation().compare(&stored)? {
        // More time would not add samples to the past.
        Outcome::Unknown(_) => Outcome::ScrapeTimes,
        Outcome::Different(how) => {
            let count = |all: &StoredSeries| all.values().flatten().map(|chunk| chunk.sample_count()).sum::<usize>();
            Outcome::Different(format!("{} samples against {}; {how}", count(&stored[0]), count(&stored[1])))
        }
        other => other,
    })
}
