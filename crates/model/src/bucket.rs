//! A rate with bursts, as a bucket of tokens.

use std::time::Duration;

/// How fast tokens come, and how many are kept.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    /// Tokens a second; more than 0.
    pub per_second: f64,
    /// Tokens that are kept at most.
    pub burst: f64,
}

impl Rate {
    /// A part of it.
    #[must_use]
    pub fn share(self, part: f64) -> Self {
        Self { per_second: self.per_second * part, burst: self.burst * part }
    }
}

/// A bucket. Times are the monotonic clock's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bucket {
    level: f64,
    at: Duration,
}

impl Bucket {
    /// A bucket with so many tokens.
    #[must_use]
    pub fn new(level: f64, now: Duration) -> Self {
        Self { level, at: now }
    }

    /// Tokens that are there; fewer than none are owed.
    pub fn level(&mut self, rate: Rate, now: Duration) -> f64 {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        self.level = (self.level + passed * rate.per_second).min(rate.burst);
        self.at = self.at.max(now);
        self.level
    }

    /// Puts tokens back that were not used.
    pub fn put_back(&mut self, tokens: f64) {
        self.level += tokens.max(0.0);
    }

    /// Takes tokens. More than a burst are given once the bucket is full, and owed from then on: what comes in pieces larger than a burst
    /// comes at the same rate, and not never.
    ///
    /// # Errors
    /// There are too few: how long until there are enough, if nobody else takes any.
    pub fn take(&mut self, rate: Rate, tokens: f64, now: Duration) -> Result<(), Duration> {
        let missing = tokens.min(rate.burst) - self.level(rate, now);
        if missing <= 0.0 {
            self.level -= tokens;
            return Ok(());
        }
        Err(Duration::try_from_secs_f64(missing / rate.per_second).unwrap_or(Duration::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const RATE: Rate = Rate { per_second: 10.0, burst: 50.0 };

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn bursts_pass_and_what_is_larger_is_paid_off() {
        let mut bucket = Bucket::new(50.0, seconds(0));
        assert_eq!(bucket.take(RATE, 50.0, seconds(0)), Ok(()));
        assert_eq!(bucket.take(RATE, 5.0, seconds(0)), Err(Duration::from_millis(500)));
        assert_eq!(bucket.take(RATE, 5.0, seconds(1)), Ok(()));
        assert_eq!(bucket.take(RATE, 200.0, seconds(5)), Err(Duration::from_millis(500)), "not before the bucket is full");
        assert_eq!(bucket.take(RATE, 200.0, seconds(6)), Ok(()));
        assert_eq!(bucket.take(RATE, 1.0, seconds(6)), Err(Duration::from_millis(15_100)));
    }

    proptest! {
        #[test]
        fn never_more_passes_than_the_rate_and_one_burst(asked in prop::collection::vec((0u64..3000, 1.0f64..80.0), 1..200)) {
            let mut bucket = Bucket::new(RATE.burst, Duration::ZERO);
            let (mut now, mut passed, mut largest) = (Duration::ZERO, 0.0, 0.0f64);
            for (pause, tokens) in asked {
                now += Duration::from_millis(pause);
                if bucket.take(RATE, tokens, now).is_ok() {
                    passed += tokens;
                    largest = largest.max(tokens);
                }
            }
            let most = RATE.burst.max(largest) + now.as_secs_f64() * RATE.per_second;
            prop_assert!(passed <= most + 1e-6, "{passed} of {most}");
        }
    }
}
