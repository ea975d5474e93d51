//! The times at which a target is scraped: multiples of its interval, plus an offset from the hash of its labels.

/// Offsets are multiples of this if the interval is, so that scrapes start together and their writes share log entries.
pub(crate) const TICK_MS: i64 = 250;
/// From this interval on, offsets are whole seconds, so that still more writes share an entry.
const LONG_INTERVAL_MS: i64 = 10_000;

/// Targets with a shorter interval do not wait for the tick to be written.
const SUBSECOND_MS: i64 = 1000;
/// How late any scrape may start. A busy host delays a process this long, which is several slots of the fastest jobs.
const DELAY_MS_ALLOWED: i64 = 50;

/// The slots of one target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slots {
    interval_ms: i64,
    offset_ms: i64,
    /// Whether a scrape may start at any time before the next slot.
    may_be_late: bool,
}

impl Slots {
    pub(crate) fn new(hash: u64, interval_ms: i64) -> Self {
        let interval_ms = interval_ms.max(1);
        let offset_ms = (hash % interval_ms.unsigned_abs()).cast_signed();
        let step_ms = if interval_ms >= LONG_INTERVAL_MS && interval_ms % 1000 == 0 { 1000 } else { TICK_MS };
        // The targets of a faster job have no tick in common, so they all start together.
        let step_ms = if interval_ms < SUBSECOND_MS && interval_ms % step_ms != 0 { interval_ms } else { step_ms };
        let offset_ms = if interval_ms % step_ms == 0 { offset_ms - offset_ms % step_ms } else { offset_ms };
        Self { interval_ms, offset_ms, may_be_late: false }
    }

    pub(crate) fn allowing_late(self) -> Self {
        Self { may_be_late: true, ..self }
    }

    pub(crate) fn interval_ms(self) -> i64 {
        self.interval_ms
    }

    pub(crate) fn is_subsecond(self) -> bool {
        self.interval_ms < SUBSECOND_MS
    }

    /// The last slot at or before `time_ms`.
    pub(crate) fn latest(self, time_ms: i64) -> i64 {
        time_ms - (time_ms - self.offset_ms).rem_euclid(self.interval_ms)
    }

    /// The first slot after `time_ms`.
    pub(crate) fn next(self, time_ms: i64) -> i64 {
        self.latest(time_ms).saturating_add(self.interval_ms)
    }

    /// Whether a scrape that starts at `now_ms` may still have the timestamp `slot_ms`.
    pub(crate) fn is_in_time(self, slot_ms: i64, now_ms: i64) -> bool {
        let late_ms = now_ms - slot_ms;
        late_ms < DELAY_MS_ALLOWED || late_ms.saturating_mul(if self.may_be_late { 1 } else { 4 }) < self.interval_ms
    }

    /// Whether a target that shares these slots, and has an interval at least as long, is scraped in `slot_ms`.
    pub(crate) fn includes(self, slot_ms: i64, own_interval_ms: i64) -> bool {
        slot_ms.div_euclid(self.interval_ms) % (own_interval_ms / self.interval_ms).max(1) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn slots_are_one_interval_apart_and_spread_over_the_ticks() {
        let slots = Slots::new(15_000 * 7 + 1_300, 15_000);
        assert_eq!((slots.latest(30_999), slots.latest(31_000), slots.next(31_000)), (16_000, 31_000, 46_000));
        assert!(slots.is_in_time(31_000, 34_749) && !slots.is_in_time(31_000, 34_750));
        assert_eq!([Slots::new(1_037, 100).next(0), Slots::new(1_037, 1_100).next(0)], [100, 1_037]);
        let offsets = |interval_ms| (0..10_000).map(|hash| Slots::new(hash * 7_919, interval_ms).next(-1)).collect::<BTreeSet<i64>>();
        assert_eq!(offsets(5_000), (0..20).map(|tick| tick * TICK_MS).collect());
        assert_eq!(offsets(15_000), (0..15).map(|second| second * 1000).collect());
    }

    #[test]
    fn a_target_with_a_longer_interval_takes_every_nth_slot() {
        let slots = Slots::new(500, 15_000);
        let taken = |interval_ms| (0..8).filter(|n| slots.includes(500 + n * 15_000, interval_ms)).count();
        assert_eq!([15_000, 20_000, 60_000].map(taken), [8, 8, 2]);
    }
}
