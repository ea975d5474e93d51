//! Compares a sample of the whole history: all samples of a few series in each slice of time.
//!
//! What the servers list decides only which series are read. Those that only one server lists are the most likely to differ.

use std::collections::BTreeSet;

use model::time::format_time;
use model::{Labels, Matcher};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::pair::ServerPair;
use super::report::{Outcome, Report};
use super::samples::{ALERT_STATE, StoredSeries};
use super::side::{Refusal, Side};
use crate::transfer::{Piece, Progress, TimeRange, TransferError};

const SECTION: &str = "history";
/// The metrics of a slice that both servers list, and also of those that only one lists.
const METRICS_PER_KIND: usize = 2;
/// Its series last as long as their targets, so it is in every sample.
const UP: &str = "up";

pub(super) fn compare(pair: &ServerPair<'_>, slices: &[TimeRange], report: &mut Report, progress: &Progress) -> Result<(), TransferError> {
    // A series is followed into the next slice, because some servers list only recent ones.
    let mut followed = None;
    for (seed, slice) in (0..).zip(slices) {
        let subject = format!("history from {} to {}", format_time(*slice.start()), format_time(*slice.end()));
        let mut refusal = None;
        let mut chosen = choose_series(pair.sides(), slice, seed, &mut refusal)?;
        chosen.extend(followed.take());
        if let Some(refusal) = refusal.filter(|_| chosen.is_empty()) {
            report.record(SECTION, &subject, &Outcome::Unknown(refusal));
        }
        for labels in chosen {
            let outcome = compare_series(pair, &labels, slice)?;
            report.record(SECTION, &subject, &outcome);
            if !matches!(outcome, Outcome::Empty | Outcome::Unknown(_)) {
                followed = Some(labels);
            }
        }
        progress.add(1);
    }
    Ok(())
}

fn choose_series(
    sides: &[Side<'_>; 2],
    slice: &TimeRange,
    seed: u64,
    refusal: &mut Option<Refusal>,
) -> Result<BTreeSet<Labels>, TransferError> {
    let names = [listed(sides[0].metric_names(slice)?, refusal), listed(sides[1].metric_names(slice)?, refusal)];
    let mut metrics = choose(&names, METRICS_PER_KIND, seed);
    metrics.extend(names.iter().find_map(|names| names.get(UP)).cloned());
    let mut chosen = BTreeSet::new();
    for name in metrics {
        let series = [listed(sides[0].some_series(&name, slice)?, refusal), listed(sides[1].some_series(&name, slice)?, refusal)];
        chosen.extend(choose(&series, 1, seed));
    }
    Ok(chosen)
}

/// A list that is refused counts as empty.
fn listed<T>(list: Result<BTreeSet<T>, Refusal>, refusal: &mut Option<Refusal>) -> BTreeSet<T> {
    list.map_err(|reason| *refusal = Some(reason)).unwrap_or_default()
}

/// Returns `count` of the items that both have, and as many of those that only one has.
fn choose<T: Ord + Clone + ToString>(both: &[BTreeSet<T>; 2], count: usize, seed: u64) -> BTreeSet<T> {
    let kinds: [Vec<&T>; 2] = [both[0].intersection(&both[1]).collect(), both[0].symmetric_difference(&both[1]).collect()];
    let mut chosen = BTreeSet::new();
    for mut items in kinds {
        items.sort_by_cached_key(|item| xxh3_64_with_seed(item.to_string().as_bytes(), seed));
        chosen.extend(items.into_iter().take(count).cloned());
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
