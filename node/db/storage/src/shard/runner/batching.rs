//! Decides which small writes wait for the next common proposal time of their node (`invariants.md` C16).

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The time between the proposals of a shard that batches.
const PERIOD: Duration = Duration::from_millis(50);
/// A shard without writes for this long stops batching.
const QUIET: Duration = Duration::from_millis(200);
/// A shard batches from this score on. The score is capped at four times as much.
const SCORE_MIN: u32 = 4;
/// After this many waits in a row that gathered no second write, a shard does not batch for [`SUSPENSION`].
const LONE_WAITS_MAX: u32 = 3;
const SUSPENSION: Duration = Duration::from_secs(5);

/// Permission for a write to wait for others.
#[derive(Clone, Copy, Debug)]
pub struct BatchWait {
    /// How long the sender's connection was idle before the request.
    pub pause: Duration,
    /// The next proposal time.
    pub until: Instant,
}

/// The ends of batching periods. They are multiples of the period in cluster time, so all nodes choose about the same ones.
#[derive(Debug, Default)]
pub struct BatchClock(Mutex<Option<Instant>>);

impl BatchClock {
    /// Returns the end of the current period. It is computed once, because rounding would spread the callers over two ticks of the timer.
    pub fn next(&self, now_ms: impl FnOnce() -> i64) -> Instant {
        let now = Instant::now();
        let mut end = self.0.lock();
        end.take_if(|end| *end <= now);
        *end.get_or_insert_with(|| now + PERIOD - Duration::from_millis(now_ms().rem_euclid(PERIOD.as_millis() as i64).unsigned_abs()))
    }
}

/// Whether waiting pays off in one shard.
#[derive(Debug, Default)]
pub(super) struct BatchPolicy {
    last_arrival: Option<Instant>,
    /// Rises with each write that closely follows one of another sender, and falls with each other write.
    score: u32,
    lone_waits: u32,
    suspended_until: Option<Instant>,
}

impl BatchPolicy {
    /// Records a write that may wait, and returns whether it should.
    pub(super) fn arrive(&mut self, now: Instant, pause: Duration) -> bool {
        let gap = self.last_arrival.replace(now).map_or(QUIET, |last| now - last);
        // A write that arrived while this sender paused was not its own.
        self.score = match gap {
            _ if gap >= QUIET => 0,
            _ if gap < pause.min(PERIOD / 2) => (self.score + 1).min(4 * SCORE_MIN),
            _ => self.score.saturating_sub(1),
        };
        self.score >= SCORE_MIN && self.suspended_until.is_none_or(|until| until <= now)
    }

    /// Records how many writes a wait has gathered. This reveals a single sender that uses several connections in turn.
    pub(super) fn end_wait(&mut self, now: Instant, writes: usize) {
        self.lone_waits = if writes > 1 { 0 } else { self.lone_waits.saturating_add(1) };
        if self.lone_waits >= LONE_WAITS_MAX {
            self.suspended_until = Some(now + SUSPENSION);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn c16_a_lone_sender_never_waits(requests in vec((0u64..60, 0u64..20), 1..200)) {
            let mut policy = BatchPolicy::default();
            let mut now = Instant::now();
            for (pause_ms, latency_ms) in requests {
                now += Duration::from_millis(latency_ms + pause_ms);
                prop_assert!(!policy.arrive(now, Duration::from_millis(pause_ms)));
            }
        }

        #[test]
        fn c16_a_lone_sender_with_several_connections_loses_under_two_percent(gap_ms in 1u64..40) {
            let mut policy = BatchPolicy::default();
            let began = Instant::now();
            let mut now = began;
            let mut waited = Duration::ZERO;
            while now - began < 6 * SUSPENSION {
                now += Duration::from_millis(gap_ms);
                if policy.arrive(now, QUIET) {
                    now += PERIOD;
                    waited += PERIOD;
                    policy.end_wait(now, 1);
                }
            }
            prop_assert!(waited < (now - began) / 50);
        }

        #[test]
        fn c16_concurrent_senders_wait_until_the_shard_is_quiet(gaps_ms in vec(0u64..25, 5..100)) {
            let mut policy = BatchPolicy::default();
            let mut now = Instant::now();
            for (count, gap_ms) in (0..).zip(gaps_ms) {
                now += Duration::from_millis(gap_ms);
                prop_assert_eq!(policy.arrive(now, PERIOD), count >= SCORE_MIN);
            }
            prop_assert!(!policy.arrive(now + QUIET, PERIOD));
        }
    }
}
