//! Tells a target that is down from a node that was paused or cut off. Only in the first case does a failed scrape write `up` 0.
//!
//! All times are of the monotonic clock.

use std::time::Duration;

/// A majority that has not answered for this long has missed two pings.
const GAP_MAX: Duration = Duration::from_millis(1250);
/// A scheduler that has not run for this long has missed three ticks.
const STALL_MAX: Duration = Duration::from_secs(1);
/// A reply that was under way when a scrape failed proves nothing.
const MARGIN: Duration = Duration::from_millis(50);
/// A node is cut off once no majority has answered for this long.
pub(super) const CONFIRMATION_MAX: Duration = Duration::from_secs(3);

/// The breaks in which this node was not running, or not in contact with a majority of nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contact {
    observed_at: Duration,
    majority_seen_at: Duration,
    unbroken_since: Duration,
    /// The length of all breaks so far.
    lost: Duration,
}

impl Contact {
    /// Records one tick of the scheduler. Returns whether the process has stalled since the last one.
    pub(crate) fn observe(&mut self, now: Duration, majority_seen_at: Option<Duration>) -> bool {
        let seen_at = majority_seen_at.unwrap_or_default();
        let has_stalled = now.saturating_sub(self.observed_at) > STALL_MAX;
        if has_stalled || now.saturating_sub(seen_at) > GAP_MAX || seen_at.saturating_sub(self.majority_seen_at) > GAP_MAX {
            self.lost += now.saturating_sub(self.unbroken_since.max(self.observed_at.min(self.majority_seen_at)));
            self.unbroken_since = now;
        }
        (self.observed_at, self.majority_seen_at) = (now, seen_at);
        has_stalled
    }

    /// Returns the length of the breaks since `earlier`, once a majority has answered after `end`.
    pub(crate) fn lost_since(&self, earlier: &Self, end: Duration) -> Option<Duration> {
        (self.majority_seen_at > end + MARGIN).then(|| self.lost.saturating_sub(earlier.lost))
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.observed_at.saturating_sub(self.majority_seen_at) > CONFIRMATION_MAX
    }

    pub(crate) fn unbroken_for(&self) -> Duration {
        self.observed_at.saturating_sub(self.unbroken_since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    /// Ticks every 250 ms except while `paused`, with a ping every 500 ms except while `cut`. Returns the milliseconds that a scrape lost.
    fn lost_ms(scrape: Range<u64>, cut: Range<u64>, paused: Range<u64>) -> Option<u128> {
        let ms = Duration::from_millis;
        let mut contact = Contact::default();
        let mut at_start = contact;
        let mut seen_at = None;
        for now in (5_000..scrape.end.max(paused.end) + 4_000).step_by(250).filter(|now| !paused.contains(now)) {
            if now % 500 == 0 && !cut.contains(&now) {
                seen_at = Some(ms(now));
            }
            contact.observe(ms(now), seen_at);
            if now <= scrape.start {
                at_start = contact;
            }
            if let Some(lost) = contact.lost_since(&at_start, ms(scrape.end)) {
                return Some(lost.as_millis());
            }
        }
        assert!(contact.is_cut_off());
        None
    }

    #[test]
    fn a_scrape_loses_the_time_in_which_the_node_was_paused_or_cut_off() {
        const REFUSED: Range<u64> = 20_100..20_101;
        const TIMED_OUT: Range<u64> = 20_100..30_100;
        const NEVER: Range<u64> = 0..0;
        assert_eq!(lost_ms(REFUSED, NEVER, NEVER), Some(0));
        assert_eq!(lost_ms(TIMED_OUT, 10_000..15_000, 16_000..18_000), Some(0), "earlier faults do not matter");
        assert_eq!(lost_ms(TIMED_OUT, 25_000..25_100, NEVER), Some(0), "one lost ping does not matter");
        assert_eq!(lost_ms(REFUSED, 20_050..50_000, NEVER), None);
        assert_eq!(lost_ms(REFUSED, 20_050..21_100, NEVER), Some(1_500));
        assert_eq!(lost_ms(TIMED_OUT, 20_000..29_000, NEVER), Some(9_500), "the partition has healed before the timeout");
        assert_eq!(lost_ms(TIMED_OUT, NEVER, 22_200..23_500), Some(1_500));
        assert_eq!(lost_ms(TIMED_OUT, NEVER, 20_200..40_000), Some(20_000));
    }
}
