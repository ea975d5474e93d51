//! Finds the samples of an HA replica that would interleave with the stored samples of their series.
//!
//! Stored samples do not name their replica, so only timestamps decide. A run of samples that overlaps no stored ones is taken whole,
//! however irregular it is, because it may be the next piece of the same replica. A run that alternates with stored samples is of another
//! replica, and only fills their gaps.

use model::Timestamp;
use model::replicas::{COVERED_MS_MAX, scrape_interval_ms};

/// How far before and after a run stored samples are considered.
pub(super) const REACH_MS: i64 = 3_600_000;
/// The distances on each side of a timestamp from which the scrape interval is estimated.
const SIDE_DISTANCES: usize = 4;
/// The stored samples that an estimate needs. With fewer, a gap could pass for the interval.
const STORED_SAMPLES_MIN: usize = 4;

/// The timestamps of one series. Both lists are strictly increasing, and no timestamp is in both.
#[derive(Clone, Copy, Debug)]
pub(super) struct Times<'a> {
    pub(super) imported: &'a [Timestamp],
    pub(super) stored: &'a [Timestamp],
}

impl Times<'_> {
    /// As [`Self::covered`], if the timestamps show that the stored samples are of another replica.
    pub(super) fn duplicates(self) -> Vec<Timestamp> {
        if !self.alternate(self.stored, self.imported) && !self.alternate(self.imported, self.stored) {
            return Vec::new();
        }
        self.covered()
    }

    /// Returns the imported timestamps that the stored samples cover, in order.
    pub(super) fn covered(self) -> Vec<Timestamp> {
        self.imported.iter().copied().filter(|t| self.is_covered(*t)).collect()
    }

    /// The distance from `t` to the nearest stored sample.
    pub(super) fn distance_ms(self, t: Timestamp) -> u64 {
        let next = self.stored.partition_point(|stored| *stored < t);
        self.stored[next.saturating_sub(1)..].iter().take(2).map(|stored| stored.abs_diff(t)).min().unwrap_or(u64::MAX)
    }

    /// Whether a timestamp of `inner` lies alone between two consecutive scrapes of `outer`.
    fn alternate(self, inner: &[Timestamp], outer: &[Timestamp]) -> bool {
        outer.windows(2).any(|pair| {
            let from = inner.partition_point(|t| *t < pair[0]);
            inner[from..].iter().take(2).filter(|t| **t < pair[1]).count() == 1
                && self.shorter_interval_ms(pair[0]).is_some_and(|interval_ms| self.are_consecutive(pair[1].abs_diff(pair[0]), interval_ms))
        })
    }

    /// Whether no scrape is missing between two samples. A single imported sample has no interval of its own that could show this, so
    /// the stored ones must be regular.
    fn are_consecutive(self, distance_ms: u64, interval_ms: u64) -> bool {
        if self.imported.len() == 1 {
            distance_ms.abs_diff(interval_ms) <= interval_ms / 10
        } else {
            distance_ms <= interval_ms + interval_ms / 2
        }
    }

    /// Whether a stored sample is less than a scrape interval away. A hundredth is allowed for jitter, so that a gap can be filled in
    /// pieces.
    fn is_covered(self, t: Timestamp) -> bool {
        let distance_ms = self.distance_ms(t);
        distance_ms <= COVERED_MS_MAX
            && self.shorter_interval_ms(t).is_some_and(|interval_ms| distance_ms < interval_ms - interval_ms / 100)
    }

    /// The scrape interval at `t`. Replicas have the same one, so the replica with the longer distances has missed scrapes.
    fn shorter_interval_ms(self, t: Timestamp) -> Option<u64> {
        let stored_ms = interval_ms(self.stored, t).filter(|_| self.stored.len() >= STORED_SAMPLES_MIN);
        interval_ms(self.imported, t).into_iter().chain(stored_ms).min()
    }
}

/// The median distance of the samples around `t`. It is local, because a scrape interval can change within a day.
fn interval_ms(times: &[Timestamp], t: Timestamp) -> Option<u64> {
    let at = times.partition_point(|other| *other < t);
    scrape_interval_ms(&times[at.saturating_sub(SIDE_DISTANCES)..times.len().min(at + SIDE_DISTANCES + 1)])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the imported timestamps that are stored. All are in seconds.
    fn kept(stored: &[i64], imported: &[i64]) -> Vec<i64> {
        let [stored, imported] = [stored, imported].map(|times| times.iter().map(|t| t * 1000).collect::<Vec<_>>());
        let duplicates = Times { imported: &imported, stored: &stored }.duplicates();
        imported.iter().filter(|t| !duplicates.contains(t)).map(|t| t / 1000).collect()
    }

    fn every(step: usize, from: i64, to: i64) -> Vec<i64> {
        (from..to).step_by(step).collect()
    }

    #[test]
    fn another_replica_fills_only_gaps_whatever_its_offset() {
        let stored = [every(15, 0, 151), every(15, 300, 451)].concat();
        for offset in 1..15 {
            let expected = [every(15, offset - 60, -15), every(15, offset + 165, 285), every(15, offset + 465, 600)].concat();
            assert_eq!(kept(&stored, &every(15, offset - 60, 600)), expected, "{offset}");
        }
    }

    #[test]
    fn intervals_may_differ_and_change() {
        let none = [0; 0];
        assert_eq!(kept(&every(60, 0, 181), &every(15, 7, 180)), [22, 37, 82, 97, 142, 157]);
        assert_eq!(kept(&every(300, 0, 3600), &every(15, 7, 3600)).len(), 240 - 23);
        assert_eq!(kept(&every(15, 0, 601), &every(60, 7, 600)), none);
        let changing = |offset| [every(15, offset, 3000), every(60, 3000 + 4 * offset, 3600)].concat();
        assert_eq!(kept(&changing(0), &changing(7)), none);
        assert_eq!(kept(&every(3600, 0, 20_000), &every(3600, 100, 20_000)), none);
        assert_eq!(kept(&every(3600, 0, 20_000), &every(15, 7, 7200)).len(), 476, "sparse samples cover only their surroundings");
    }

    #[test]
    fn a_missed_scrape_is_filled_if_queries_would_find_no_value() {
        let stored = [every(300, 0, 2701), every(300, 3300, 6001)].concat();
        assert_eq!(kept(&stored, &every(300, 100, 6000)), [3100]);
    }

    #[test]
    fn short_runs_are_compared_too() {
        assert_eq!(kept(&[0, 60], &[9, 69]), [0; 0]);
        assert_eq!(kept(&every(15, 0, 100), &[37]), [0; 0]);
        assert_eq!(kept(&[0, 15, 30, 60, 75], &[45]), [45]);
        assert_eq!(kept(&[0, 100, 130, 230, 330], &[115]), [115]);
        assert_eq!(kept(&every(15, 15, 600), &[0, 600]), [0, 600]);
    }
}
