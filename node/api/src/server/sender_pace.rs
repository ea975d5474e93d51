//! Decides whether the writes of a connection may wait for those of others.
//!
//! A sender with a schedule makes up for a wait by a shorter pause. One that pauses for a fixed time, is far away or has a backlog
//! cannot. So a connection is first timed without waits, and then waits only for as long as it keeps that pace.

use std::time::Duration;
use tokio::time::Instant;

/// After this pause, a wait is too short to matter.
const LONG_PAUSE: Duration = Duration::from_millis(800);
/// How long a connection is timed. Each loss of its pace makes that four times as long, which bounds the share of time that it loses.
const TIMING_FIRST: Duration = Duration::from_secs(2);
const TIMING_MAX: Duration = Duration::from_secs(512);
/// How far a connection may be off its pace, beyond a hundredth of the time for which it has been watched.
const DRIFT_MIN_S: f64 = 0.06;
/// What irregular requests add to that at most.
const DRIFT_IRREGULAR_MAX_S: f64 = 1.0;
const DRIFT_MAX_S: f64 = 2.0;

/// The pace of one connection.
#[derive(Debug)]
pub(super) struct SenderPace {
    /// The first request of the current timing, and the number of later ones.
    since: Option<Instant>,
    requests: u32,
    timing: Duration,
    /// The mean time between its requests without waits, once they are timed.
    interval: Option<Duration>,
    /// The time from `since` to the last request, and from the request before to that.
    last: Duration,
    last_gap: Duration,
    /// The sum of the squared changes of that gap. Irregular requests drift by about its root.
    irregularity: f64,
}

impl Default for SenderPace {
    fn default() -> Self {
        Self {
            since: None,
            requests: 0,
            timing: TIMING_FIRST,
            interval: None,
            last: Duration::ZERO,
            last_gap: Duration::ZERO,
            irregularity: 0.0,
        }
    }
}

impl SenderPace {
    /// Records a request that follows `pause`, and returns whether it may wait.
    pub(super) fn may_wait(&mut self, now: Instant, pause: Duration) -> bool {
        if let Some(since) = self.since {
            self.note_request(now, now - since);
        } else {
            self.since = Some(now);
        }
        self.interval.is_some() || pause >= LONG_PAUSE
    }

    fn note_request(&mut self, now: Instant, elapsed: Duration) {
        self.requests = self.requests.saturating_add(1);
        let gap = elapsed - std::mem::replace(&mut self.last, elapsed);
        let change = gap.abs_diff(std::mem::replace(&mut self.last_gap, gap));
        let Some(interval) = self.interval else {
            self.interval = (elapsed >= self.timing).then(|| elapsed / self.requests);
            return;
        };
        self.irregularity += change.as_secs_f64().powi(2);
        let tolerance_s = DRIFT_MIN_S + elapsed.as_secs_f64() / 100.0 + (2.0 * self.irregularity.sqrt()).min(DRIFT_IRREGULAR_MAX_S);
        // A connection that has become faster may now be limited by the waits.
        if elapsed.abs_diff(interval * self.requests).as_secs_f64() > tolerance_s.min(DRIFT_MAX_S) {
            let has_lasted = elapsed >= (self.timing * 50).max(TIMING_MAX);
            let timing = if has_lasted { TIMING_FIRST } else { (self.timing * 4).min(TIMING_MAX) };
            *self = Self { since: Some(now), timing, ..Self::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    const LATENCY_MS: u64 = 3;

    /// Sends for `seconds`. A write that may wait ends with the next 50 ms. `pause_ms` gets the number of the request and the time.
    /// Returns the number of requests, and of those that have waited.
    fn send(has_waits: bool, seconds: u64, pause_ms: impl Fn(u64, u64) -> u64) -> (u64, u64) {
        let began = Instant::now();
        let mut pace = SenderPace::default();
        let (mut now_ms, mut requests, mut waits) = (0, 0, 0);
        while now_ms < seconds * 1000 {
            let pause_ms = pause_ms(requests, now_ms);
            now_ms += pause_ms;
            if pace.may_wait(began + Duration::from_millis(now_ms), Duration::from_millis(pause_ms)) && has_waits {
                now_ms = (now_ms + 1).next_multiple_of(50);
                waits += 1;
            }
            now_ms += LATENCY_MS;
            requests += 1;
        }
        (requests, waits)
    }

    proptest! {
        #[test]
        fn c16_a_sender_that_cannot_make_up_for_waits_keeps_its_throughput(pauses_ms in vec(0..400u64, 1..4), seconds in 60..300u64) {
            let requests = |has_waits| send(has_waits, seconds, |request, _| pauses_ms[request as usize % pauses_ms.len()]).0;
            let percent = if pauses_ms.len() == 1 { 97 } else { 85 };
            prop_assert!(requests(true) * 100 >= requests(false) * percent, "{} of {}", requests(true), requests(false));
        }

        #[test]
        fn c16_a_sender_with_a_schedule_waits(interval_ms in 60..2000u64) {
            let (requests, waits) = send(true, 120, |request, now_ms| (request * interval_ms).saturating_sub(now_ms));
            prop_assert!(requests >= 120_000 / interval_ms && waits * 10 >= requests * 9, "{waits} of {requests}");
        }

        #[test]
        fn c16_a_sender_that_gets_a_backlog_stops_waiting(interval_ms in 60..700u64, round_trip_ms in 0..30u64) {
            let pause_ms = |request: u64, now_ms| if now_ms < 60_000 { (request * interval_ms).saturating_sub(now_ms) } else { round_trip_ms };
            let requests = |has_waits| send(has_waits, 180, pause_ms).0;
            prop_assert!(requests(true) * 100 >= requests(false) * 95, "{} of {}", requests(true), requests(false));
        }
    }
}
