//! Exponential backoff.

use std::time::Duration;

/// A sequence of delays that grow by a constant factor up to a maximum.
///
/// It reads no clock and draws no random number. A caller that wants jitter scales the delays itself.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    factor: f64,
}

impl Backoff {
    /// Creates delays that double from `first` to `max`.
    ///
    /// # Panics
    /// See [`Backoff::growing`].
    #[must_use]
    pub const fn doubling(first: Duration, max: Duration) -> Self {
        Self::growing(first, max, 2.0)
    }

    /// Creates delays that grow by `factor` from `first` to `max`.
    ///
    /// # Panics
    /// If `first` is zero or above `max`, or `factor` is not above 1. In a constant, this is a compile error.
    #[must_use]
    pub const fn growing(first: Duration, max: Duration, factor: f64) -> Self {
        assert!(!first.is_zero() && first.as_nanos() <= max.as_nanos() && factor > 1.0, "the delays of a backoff must grow");
        Self { first, max, factor }
    }

    /// The delay after the first failure.
    #[must_use]
    pub const fn first(self) -> Duration {
        self.first
    }

    /// The longest delay.
    #[must_use]
    pub const fn max(self) -> Duration {
        self.max
    }

    /// Returns the delay that follows `previous`, which can be any duration, such as one that a server has asked for.
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        Duration::try_from_secs_f64(previous.as_secs_f64() * self.factor).map_or(self.max, |next| next.min(self.max))
    }

    /// Returns the delay that follows `count` earlier delays.
    #[must_use]
    pub fn nth(self, count: usize) -> Duration {
        let delays = std::iter::successors(Some(self.first), |delay| (*delay < self.max).then(|| self.after(*delay)));
        delays.take(count.saturating_add(1)).last().unwrap_or(self.max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const DOUBLING: Backoff = Backoff::doubling(Duration::from_millis(20), Duration::from_millis(500));

    #[test]
    fn delays_grow_to_the_maximum_and_stay_there() {
        assert_eq!([0, 1, 2, 3, 4, 5, 6, usize::MAX].map(|n| DOUBLING.nth(n).as_millis()), [20, 40, 80, 160, 320, 500, 500, 500]);
        let slow = Backoff::growing(Duration::from_millis(500), Duration::from_secs(2), 1.5);
        assert_eq!([0, 1, 2, 3, 4].map(|n| slow.nth(n).as_micros()), [500_000, 750_000, 1_125_000, 1_687_500, 2_000_000]);
    }

    #[test]
    fn any_previous_delay_is_followed_by_at_most_the_maximum() {
        assert_eq!([Duration::from_secs(1), Duration::MAX].map(|previous| DOUBLING.after(previous)), [DOUBLING.max(); 2]);
    }

    #[test]
    #[should_panic(expected = "must grow")]
    fn a_first_delay_of_zero_is_rejected() {
        let _ = Backoff::doubling(Duration::ZERO, Duration::from_secs(1));
    }

    proptest! {
        #[test]
        fn doubling_is_exact_to_the_nanosecond(nanoseconds in 1..3_600_000_000_000_u64) {
            let (first, max) = (Duration::from_nanos(nanoseconds), Duration::from_secs(3600));
            prop_assert_eq!(Backoff::doubling(first, max).after(first), (first * 2).min(max));
        }
    }
}
