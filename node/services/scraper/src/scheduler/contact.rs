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

/// Since when this node has been running, and in contact with a majority of nodes, without a break.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Contact {
    observed_at: Duration,
    majority_seen_at: Duration,
    unbroken_since: Duration,
}

impl Contact {
    /// Records one tick of the scheduler. Returns whether the process has stalled since the last one.
    pub(crate) fn observe(&mut self, now: Duration, majority_seen_at: Option<Duration>) -> bool {
        let seen_at = majority_seen_at.unwrap_or_default();
        let has_stalled = now.saturating_sub(self.observed_at) > STALL_MAX;
        if has_stalled || now.saturating_sub(seen_at) > GAP_MAX || seen_at.saturating_sub(self.majority_seen_at) > GAP_MAX {
            self.unbroken_since = now;
        }
        (self.observed_at, self.majority_seen_at) = (now, seen_at);
        has_stalled
    }

    /// Whether the contact was unbroken from `start` to `end`. `None` until a majority has answered after `end`.
    pub(crate) fn covers(&self, start: Duration, end: Duration) -> Option<bool> {
        if self.unbroken_since > start { Some(false) } else { (self.majority_seen_at > end + MARGIN).then_some(true) }
    }

    pub(crate) fn unbroken_for(&self) -> Duration {
        self.observed_at.saturating_sub(self.unbroken_since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;

    /// Ticks every 250 ms except while `paused`, with a ping every 500 ms except while `cut`. Returns the first result for the scrape.
    fn is_trusted(scrape: Range<u64>, cut: Range<u64>, paused: Range<u64>) -> bool {
        let (mut contact, mut seen_at, ms) = (Contact::default(), None, Duration::from_millis);
        for now in (5_000..60_000).step_by(250).filter(|now| !paused.contains(now)) {
            if now % 500 == 0 && !cut.contains(&now) {
                seen_at = Some(ms(now));
            }
            contact.observe(ms(now), seen_at);
            if let Some(result) = contact.covers(ms(scrape.start), ms(scrape.end)).filter(|_| now >= scrape.end) {
                assert!(now <= scrape.end.max(paused.end) + 1_500, "the result came at {now}");
                return result;
            }
        }
        panic!("no result");
    }

    #[test]
    fn a_failure_counts_only_if_the_node_was_running_and_connected_throughout() {
        let (refused, timed_out, never) = (20_100..20_101, 20_100..30_100, 0..0);
        assert!(is_trusted(refused.clone(), never.clone(), never.clone()));
        assert!(is_trusted(timed_out.clone(), 10_000..15_000, 16_000..18_000), "earlier faults do not matter");
        assert!(is_trusted(timed_out.clone(), 25_000..25_100, never.clone()), "one lost ping does not matter");
        assert!(!is_trusted(refused.clone(), 20_050..50_000, never.clone()));
        assert!(!is_trusted(refused, 20_050..21_100, never.clone()));
        assert!(!is_trusted(timed_out.clone(), 20_000..29_000, never.clone()), "the partition has healed before the timeout");
        assert!(!is_trusted(timed_out, never, 20_200..40_000));
    }
}
