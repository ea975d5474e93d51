//! Estimates how many distinct series the leader has recently refused for lack of memory.

use model::Timestamp;
use std::collections::BTreeSet;

/// The standard error is the inverse of its square root: 3 %.
const HASHES_MAX: usize = 1024;
/// A series counts for one to two periods after its last refusal.
const PERIOD_MS: i64 = 2 * 60_000;

/// A sketch of the k minimum values of the identity hashes, for two periods.
#[derive(Debug, Default)]
pub(crate) struct RefusedSeries {
    period: i64,
    current: BTreeSet<u64>,
    previous: BTreeSet<u64>,
}

impl RefusedSeries {
    fn advance(&mut self, now_ms: Timestamp) {
        let period = now_ms / PERIOD_MS;
        if period != self.period {
            let ended = std::mem::take(&mut self.current);
            self.previous = if period == self.period + 1 { ended } else { BTreeSet::new() };
            self.period = period;
        }
    }

    pub(crate) fn add(&mut self, now_ms: Timestamp, hashes: impl IntoIterator<Item = u64>) {
        self.advance(now_ms);
        for hash in hashes {
            if self.current.insert(hash) && self.current.len() > HASHES_MAX {
                self.current.pop_last();
            }
        }
    }

    pub(crate) fn estimate(&mut self, now_ms: Timestamp) -> u64 {
        self.advance(now_ms);
        let hashes = self.current.union(&self.previous);
        match hashes.clone().nth(HASHES_MAX - 1) {
            Some(largest) => ((HASHES_MAX - 1) as f64 * u64::MAX as f64 / *largest as f64) as u64,
            None => hashes.count() as u64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xxhash_rust::xxh3::xxh3_64;

    #[test]
    fn repeated_series_count_once_and_expire() {
        for count in (0..12).map(|power| 3u64.pow(power)) {
            let mut refused = RefusedSeries::default();
            for now_ms in [0, 1, PERIOD_MS] {
                refused.add(now_ms, (0..count).map(|number| xxh3_64(&number.to_le_bytes())));
            }
            assert!(refused.estimate(PERIOD_MS).abs_diff(count) <= count / 10, "{count}");
            assert!(refused.current.len() <= HASHES_MAX);
            assert_eq!(refused.estimate(3 * PERIOD_MS), 0);
        }
    }
}
