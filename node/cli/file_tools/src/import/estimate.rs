//! Estimates the samples of a server from a few of them, because AMP bills those that are counted too.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::transfer::{MetricPieces, Piece, Progress, Reader, Selection, TransferError, day_name};

/// The days on which each metric is counted.
const DAYS_PER_METRIC: usize = 4;
/// The time for which it is counted on such a day.
const WINDOW_MS: i64 = 900_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SampleEstimate {
    pub(super) samples: u64,
    /// The samples that were counted for it.
    pub(super) counted: u64,
}

/// A series that several selectors match counts for each, as it is also queried for each.
pub(super) fn estimate(
    reader: &Reader,
    selection: &Selection,
    days: &BTreeMap<i64, u64>,
    progress: &Progress,
) -> Result<SampleEstimate, TransferError> {
    let stride = days.len().div_ceil(DAYS_PER_METRIC) as u64;
    let mut estimate = SampleEstimate::default();
    for day in days.keys() {
        progress.set_step(format!("estimating {}", day_name(*day)));
        let range = selection.range_on(*day);
        let length_ms = range.end() - range.start() + 1;
        let window_ms = WINDOW_MS.min(length_ms);
        // Each metric has its own days and times, so that together they cover the whole range.
        let sampled = |piece: &Piece| {
            let hash = |seed| xxh3_64_with_seed(piece.metric().unwrap_or_default().as_bytes(), seed);
            let start_ms = range.start() + (hash(day.unsigned_abs()) % (length_ms - window_ms + 1).unsigned_abs()) as i64;
            (hash(0) % stride == day.unsigned_abs() % stride).then(|| piece.during(start_ms..=start_ms + window_ms - 1))
        };
        let names = reader.metric_names(&range).unwrap_or_default();
        for selector in selection.selectors() {
            let MetricPieces { known, rest } = Piece::new(selector, range.clone()).by_metric(&names)?;
            let counted = reader.count(known.iter().chain(&rest).filter_map(sampled).collect())?;
            progress.add(counted);
            estimate.counted += counted;
            estimate.samples += (counted as f64 * stride as f64 * length_ms as f64 / window_ms as f64) as u64;
        }
    }
    Ok(estimate)
}
