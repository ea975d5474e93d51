//! Common times for the periodic work of a process, so that one wake-up serves all of it. Heartbeats use them too.

use parking_lot::Mutex;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior};

static EPOCH: OnceLock<Instant> = OnceLock::new();

/// Aligns all later timers of this module. Tests and simulations do not call it, because each of their runtimes has its own clock.
pub fn align() {
    EPOCH.get_or_init(Instant::now);
}

pub(crate) fn epoch() -> Instant {
    EPOCH.get().copied().unwrap_or_else(Instant::now)
}

pub(crate) fn last_tick(epoch: Instant, period: Duration, now: Instant) -> Instant {
    now - Duration::from_nanos((now.saturating_duration_since(epoch).as_nanos() % period.as_nanos().max(1)) as u64)
}

/// Returns the next multiple of `period`.
#[must_use]
pub fn next(period: Duration) -> Instant {
    last_tick(epoch(), period, Instant::now()) + period
}

/// Returns a timer that ticks at once, and then at the multiples of `period`. It skips missed ticks.
#[must_use]
pub fn interval(period: Duration) -> Interval {
    let mut interval = tokio::time::interval_at(last_tick(epoch(), period, Instant::now()), period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}

/// The multiples of a period in wall-clock time, so that all nodes choose about the same moments.
#[derive(Debug, Default)]
pub struct WallClockTicks(Mutex<Option<Instant>>);

impl WallClockTicks {
    /// Returns the end of the current period. It is computed once, because rounding would spread the callers over two ticks of the timer.
    pub fn next(&self, period: Duration, now_ms: impl FnOnce() -> i64) -> Instant {
        let now = Instant::now();
        let period_ms = period.as_millis().max(1) as i64;
        let mut end = self.0.lock();
        end.take_if(|end| *end <= now);
        *end.get_or_insert_with(|| now + period - Duration::from_millis(now_ms().rem_euclid(period_ms).unsigned_abs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_that_start_at_different_times_share_their_ticks() {
        let epoch = Instant::now();
        for now_ms in 0..2000 {
            let tick = last_tick(epoch, Duration::from_millis(250), epoch + Duration::from_millis(now_ms));
            assert_eq!(tick - epoch, Duration::from_millis(now_ms / 250 * 250));
        }
    }
}
