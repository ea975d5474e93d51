//! How far cluster time can be trusted (`invariants.md` C5).
//!
//! A cluster that was off for a month looks the same as one whose clocks are all a month ahead. So the meta group keeps a second time, the
//! *safe time*, which does not follow a large jump and advances only while the cluster runs. Everything that deletes by age uses it.

use model::Timestamp;
use model::planted::{self, Bug};
use serde::{Deserialize, Serialize};

/// A larger change of cluster time is a jump. Data can expire this much too early.
pub const JUMP_MS: i64 = 3_600_000;
/// How long the cluster must run at a new time before the jump counts as confirmed.
pub const PROBATION_MS: i64 = 24 * 3_600_000;
/// A forward jump of up to a long weekend is most likely downtime, and can cost only so much of the oldest data.
const SHORT_JUMP_MS_MAX: i64 = 4 * 24 * 3_600_000;
/// The probation of such a jump is an hour for each of its days.
const SHORT_JUMP_DIVISOR: i64 = 24;
/// A further jump forward does not restart the probation if it adds at most this part to the provisional one. The probation of a host
/// that is off every night would otherwise never end.
const ADDED_JUMP_DIVISOR: i64 = 4;
/// A recorded time that is further ahead of cluster time is stepped back. A smaller lead is waited out.
pub const LEAD_MS_MAX: i64 = 60_000;
/// 2025-01-01, before the first release. A clock that shows an earlier time is wrong.
pub const EARLIEST_MS: Timestamp = 1_735_689_600_000;

/// The last reading of cluster time, and what the readings before it imply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClockState {
    /// The last reading.
    pub now_ms: Timestamp,
    /// The safe time at that reading. It equals `now_ms` unless a jump is provisional.
    pub safe_ms: Timestamp,
    /// A jump back to this time or a later one needs no confirmation. It trails the time at which the cluster last completed
    /// [`PROBATION_MS`] of running time, so a wrong time that was accepted recently can be left again.
    pub floor_ms: Timestamp,
    /// The running time since the probation began, or since `floor_ms` last rose.
    pub running_ms: i64,
}

impl ClockState {
    /// The state after the first reading, which has nothing to be compared with.
    #[must_use]
    pub const fn new(now_ms: Timestamp) -> Self {
        Self { now_ms, safe_ms: now_ms, floor_ms: EARLIEST_MS, running_ms: 0 }
    }

    /// The size of the provisional jump: positive if forward, negative if back, and 0 if there is none.
    #[must_use]
    pub const fn jump_ms(self) -> i64 {
        self.now_ms.saturating_sub(self.safe_ms)
    }

    /// How much longer the cluster must run before the provisional jump counts as confirmed.
    #[must_use]
    pub fn probation_left_ms(self) -> i64 {
        if planted::is(Bug::LongJumpAsShort) {
            return JUMP_MS.saturating_sub(self.running_ms);
        }
        let is_short = 0 < self.jump_ms() && self.jump_ms() <= SHORT_JUMP_MS_MAX;
        (if is_short { self.jump_ms() / SHORT_JUMP_DIVISOR } else { PROBATION_MS }).saturating_sub(self.running_ms)
    }

    /// Returns the state after a reading of `now_ms`, for which the cluster has run for at least `elapsed_ms` since the last one.
    #[must_use]
    pub fn advance(self, now_ms: Timestamp, elapsed_ms: i64) -> Self {
        let safe_ms = self.safe_ms.saturating_add(elapsed_ms);
        let step_ms = now_ms.saturating_sub(self.now_ms.saturating_add(elapsed_ms));
        let is_continuous = is_near(step_ms, 0) || (0..=self.jump_ms() / ADDED_JUMP_DIVISOR).contains(&step_ms);
        let running_ms = if is_continuous { self.running_ms.saturating_add(elapsed_ms) } else { 0 };
        let next = Self { now_ms, safe_ms, running_ms, ..self };
        if !is_near(now_ms, safe_ms) && !(self.floor_ms..safe_ms).contains(&now_ms) {
            next.confirmed().filter(|_| next.probation_left_ms() <= 0).unwrap_or(next)
        } else if running_ms >= PROBATION_MS {
            Self { floor_ms: now_ms.saturating_sub(PROBATION_MS).max(EARLIEST_MS), ..Self::new(now_ms) }
        } else {
            Self { safe_ms: now_ms, ..next }
        }
    }

    /// Returns the state in which the last reading is trusted, or `None` if it is before [`EARLIEST_MS`].
    #[must_use]
    pub fn confirmed(self) -> Option<Self> {
        (self.now_ms >= EARLIEST_MS).then(|| Self { floor_ms: self.floor_ms.min(self.now_ms), ..Self::new(self.now_ms) })
    }

    /// The time by which data expires when cluster time is `now_ms`. It is never later, and does not follow a jump since the last reading.
    #[must_use]
    pub fn safe_at(self, now_ms: Timestamp) -> Timestamp {
        if is_near(now_ms, self.now_ms) { now_ms.saturating_sub(self.jump_ms().max(0)) } else { now_ms.min(self.safe_ms) }
    }

    /// Whether no jump is provisional when cluster time is `now_ms`.
    #[must_use]
    pub fn trusts(self, now_ms: Timestamp) -> bool {
        self.jump_ms() == 0 && is_near(now_ms, self.now_ms)
    }

    /// Whether a group whose entry time is `time_ms` must step back to cluster time `now_ms`. Groups follow only a step that the meta
    /// group has recorded and accepted.
    #[must_use]
    pub fn steps_back(self, time_ms: Timestamp, now_ms: Timestamp) -> bool {
        is_ahead(time_ms, now_ms) && self.jump_ms() >= 0 && !is_ahead(self.now_ms, now_ms)
    }
}

/// Whether `time_ms` is more than [`LEAD_MS_MAX`] after `now_ms`.
#[must_use]
pub const fn is_ahead(time_ms: Timestamp, now_ms: Timestamp) -> bool {
    time_ms.saturating_sub(now_ms) > LEAD_MS_MAX
}

const fn is_near(a_ms: Timestamp, b_ms: Timestamp) -> bool {
    a_ms.saturating_sub(b_ms).saturating_abs() <= JUMP_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;
    const YEAR: i64 = 365 * 24 * HOUR;
    const T0: i64 = EARLIEST_MS + 3 * YEAR;

    fn run(clock: ClockState, hours: i64) -> ClockState {
        (0..hours).fold(clock, |clock, _| clock.advance(clock.now_ms + HOUR, HOUR))
    }

    /// A cluster that has run for two days, until `T0`.
    fn established() -> ClockState {
        run(ClockState::new(T0 - 48 * HOUR), 48)
    }

    #[test]
    fn c5_a_forward_jump_is_provisional_for_a_day_of_running_time() {
        assert_eq!(established().safe_at(T0 + YEAR), T0, "before the meta group has seen the jump");
        let jumped = run(established().advance(T0 + YEAR, 0), 12);
        assert_eq!((jumped.jump_ms(), jumped.safe_at(jumped.now_ms + 5)), (YEAR, T0 + 12 * HOUR + 5));
        let restarted = run(jumped.advance(jumped.now_ms + HOUR / 2, 0), 11);
        assert!(!restarted.trusts(restarted.now_ms), "time in which the cluster was off does not count");
        let proven = run(restarted, 1);
        assert!(proven.trusts(proven.now_ms));
        assert_eq!(proven.safe_at(proven.now_ms), proven.now_ms);
    }

    #[test]
    fn c5_a_night_is_provisional_for_an_hour_for_each_day_of_it_and_a_longer_jump_for_a_day() {
        for (jump_hours, minutes) in [(2, 5), (14, 35), (62, 155), (96, 240), (97, 1440)] {
            let jumped = established().advance(T0 + jump_hours * HOUR, 0);
            let after = |minutes: i64| jumped.advance(jumped.now_ms + minutes * 60_000, minutes * 60_000).jump_ms();
            assert_eq!([after(minutes - 1), after(minutes)], [jump_hours * HOUR, 0], "{jump_hours} h");
        }
    }

    proptest::proptest! {
        /// The host runs for some hours and is off for some, again and again. In the end, its clock starts a year ahead.
        #[test]
        fn c5_every_probation_ends_and_none_shortens_that_of_a_clock_that_is_a_year_ahead(
            first_off_hours in 0i64..2000,
            off_hours in 2i64..400,
            on_hours in 1i64..20,
            periods in 1usize..100,
        ) {
            let mut clock = established().advance(T0 + first_off_hours * HOUR, 0);
            let mut provisional_hours = 0;
            for _ in 0..periods {
                clock = clock.advance(clock.now_ms + off_hours * HOUR, 0);
                for _ in 0..on_hours {
                    clock = run(clock, 1);
                    provisional_hours = if clock.jump_ms() == 0 { 0 } else { provisional_hours + 1 };
                    proptest::prop_assert!(provisional_hours < 24 + 4 * on_hours, "{clock:?}");
                }
            }
            let wrong = run(clock.advance(clock.now_ms + YEAR, 0), 23);
            proptest::prop_assert_eq!(wrong.safe_at(wrong.now_ms), clock.safe_ms + 23 * HOUR);
        }
    }

    #[test]
    fn c5_each_jump_starts_the_day_again() {
        let twice = run(established().advance(T0 + YEAR, 0), 23).advance(T0 + 2 * YEAR, 0);
        assert_eq!(run(twice, 23).safe_ms, T0 + 46 * HOUR);
        assert_eq!(run(twice, 24).jump_ms(), 0);
    }

    #[test]
    fn c5_clocks_that_return_are_followed_at_once_even_after_a_confirmation() {
        let jumped = established().advance(T0 + YEAR, 0);
        for ahead in [jumped, jumped.confirmed().unwrap(), run(jumped, 30), ClockState::new(T0 + YEAR)] {
            assert!(!ahead.steps_back(T0 + YEAR, T0), "the meta group goes first");
            let back = ahead.advance(T0, 0);
            assert!(back.trusts(T0) && back.steps_back(T0 + YEAR, T0), "{ahead:?}");
            assert!(!back.steps_back(T0 + LEAD_MS_MAX, T0));
        }
    }

    #[test]
    fn c5_a_jump_to_the_past_is_provisional_and_1970_is_never_accepted() {
        let behind = established().advance(T0 - YEAR, 0);
        assert!(!behind.steps_back(T0, T0 - YEAR) && !behind.trusts(T0 - YEAR));
        assert_eq!(behind.safe_at(T0 - YEAR), T0 - YEAR);
        assert!(run(behind, 2).advance(T0 + 2 * HOUR, 0).trusts(T0 + 2 * HOUR));
        assert!(run(behind, 24).steps_back(T0, T0 - YEAR + 24 * HOUR));
        let epoch = run(ClockState::new(T0).advance(0, 0), 100);
        assert!(!epoch.steps_back(T0, epoch.now_ms));
        assert_eq!(epoch.confirmed(), None);
    }
}
