//! Decides which small writes wait for the next common proposal time of their node (`invariants.md` C16).

use std::time::Duration;
use tokio::time::Instant;

/// The time between the proposals of a shard that batches.
pub const BATCH_PERIOD: Duration = Duration::from_millis(50);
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
            _ if gap < pause.min(BATCH_PERIOD / 2) => (self.score + 1).min(4 * SCORE_MIN),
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
                    now += BATCH_PERIOD;
                    waited += BATCH_PERIOD;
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
                prop_assert_eq!(policy.arrive(now, BATCH_PERIOD), count >= SCORE_MIN);
            }
            prop_assert!(!policy.arrive(now + QUIET, BATCH_PERIOD));
        }
    }
}
