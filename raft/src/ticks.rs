//! Common times for the periodic work of a process, so that one wake-up serves all of it. Heartbeats use them too.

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

fn last_tick(epoch: Instant, period: Duration, now: Instant) -> Instant {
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
