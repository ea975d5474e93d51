//! Measures the links to other nodes, by the pings and by probes that are larger than a packet.

use super::report::Window;
use super::thresholds::{DELAY_MAX, PINGS, SLOW_PINGS};
use crate::pinger::PING_TIMEOUT;
use std::time::Duration;

/// What a node knows of its link to one store.
#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    round_trips: Window<PINGS>,
    /// The shortest round trip to the store's current process. It comes from the distance, which is no fault.
    fastest: Option<Duration>,
    /// Whether the last probe has failed.
    pub(super) drops_large_messages: bool,
}

impl Link {
    /// Records the round trip of a ping, or `None` if it was lost. `was_down` is the state before it.
    pub(super) fn note_ping(&mut self, round_trip: Option<Duration>, was_down: bool) {
        self.fastest = self.fastest.into_iter().chain(round_trip).min();
        if was_down {
            *self = Self { fastest: self.fastest, ..Self::default() };
        } else {
            self.round_trips.push(round_trip.unwrap_or(PING_TIMEOUT));
        }
    }

    /// Notes that the store has a new process, which may run elsewhere.
    pub(super) fn forget_distance(&mut self) {
        self.fastest = None;
    }

    /// Returns how much longer than the fastest round trip the slow ones take. Lost pings count in full.
    pub(super) fn delay(&self, is_down: bool) -> Duration {
        if is_down || self.drops_large_messages {
            return DELAY_MAX;
        }
        let slow = self.round_trips.reached_by(SLOW_PINGS);
        if slow >= PING_TIMEOUT { slow } else { slow.saturating_sub(self.fastest.unwrap_or_default()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_slow_if_a_third_of_its_pings_are_and_not_after_one_interruption() {
        let delay = |is_lost: fn(usize) -> bool| {
            let mut link = Link::default();
            (0..40).for_each(|ping| link.note_ping((!is_lost(ping)).then_some(Duration::ZERO), false));
            link.delay(false)
        };
        assert_eq!([delay(|ping| ping % 3 == 0), delay(|ping| ping >= 34)], [PING_TIMEOUT, Duration::ZERO]);
        let mut link = Link { drops_large_messages: true, ..Link::default() };
        assert_eq!(link.delay(false), DELAY_MAX);
        link.note_ping(Some(Duration::ZERO), true);
        assert_eq!((link.delay(false), link.delay(true)), (Duration::ZERO, DELAY_MAX));
    }

    #[test]
    fn a_link_that_has_always_been_long_has_no_delay_and_one_that_became_slow_has() {
        let mut link = Link::default();
        let mut delay_ms = |round_trip_ms: Option<u64>| {
            (0..PINGS).for_each(|_| link.note_ping(round_trip_ms.map(Duration::from_millis), false));
            link.delay(false).as_millis()
        };
        assert_eq!([Some(300), Some(330), None, Some(10), Some(300)].map(&mut delay_ms), [0, 30, 450, 0, 290]);
    }
}
