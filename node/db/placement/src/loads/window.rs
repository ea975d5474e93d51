//! The mean rate of a counter over a moving window.

use std::collections::VecDeque;
use std::time::Duration;

/// Readings that are kept per window. The mean covers at most this fraction more than the window.
const READINGS: u32 = 24;

/// Readings of a counter by monotonic time. Only the first is older than the window.
#[derive(Clone, Debug, Default)]
pub(super) struct Window(VecDeque<(Duration, u64)>);

impl Window {
    pub(super) fn record(&mut self, at: Duration, count: u64, length: Duration) {
        if self.0.back().is_none_or(|(last, _)| at.saturating_sub(*last) >= length / READINGS) {
            self.0.push_back((at, count));
        }
        while self.0.get(1).is_some_and(|(second, _)| at.saturating_sub(*second) >= length) {
            self.0.pop_front();
        }
    }

    /// Returns the time since the first reading, and the increase per second from then to `count`.
    pub(super) fn mean(&self, now: Duration, count: u64) -> (Duration, f64) {
        let (since, first) = self.0.front().copied().unwrap_or((now, count));
        let covered = now.saturating_sub(since);
        (covered, count.saturating_sub(first) as f64 / covered.as_secs_f64().max(1.0))
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_readings_are_dropped() {
        let (mut window, length) = (Window::default(), Duration::from_secs(7200));
        (0..=86_400).step_by(10).for_each(|at| window.record(Duration::from_secs(at), at * 3, length));
        assert!(window.0.len() <= READINGS as usize + 2);
        let (covered, rate) = window.mean(Duration::from_secs(86_400), 86_400 * 3);
        assert!((length..=length + length / READINGS).contains(&covered), "{covered:?}");
        assert_eq!(rate, 3.0);
    }
}
