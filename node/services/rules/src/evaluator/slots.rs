//! Decides which slot of a group is evaluated next.

use super::state::Cursor;
use alerting::rules::{RuleGroup, slot_at, slot_offset_ms};
use base::config::Config;
use meta::state::WorkspaceRecord;
use model::Timestamp;
use model::planted::{self, Bug};
use rule_definitions::definition::interval_ms;
use rule_definitions::settings::Settings;

/// A group that has fallen behind replays at most so many slots, and so much time.
const CATCH_UP_SLOTS_MAX: i64 = 60;
const CATCH_UP_MS_MAX: i64 = 3_600_000;
/// How far a group may fall behind if its evaluations take longer than its interval, so that it cannot catch up. Prometheus
/// skips to the present, and the lag delays every page.
const OVERRUN_LAG_MS_MAX: i64 = 15_000;

/// The times at which a group is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    pub(super) interval_ms: i64,
    phase_ms: i64,
    pub(super) query_offset_ms: i64,
}

impl Schedule {
    pub(super) fn new(workspace: &WorkspaceRecord, namespace: &str, group: &RuleGroup, settings: &Settings, config: &Config) -> Self {
        let interval_ms = interval_ms(group, settings, config);
        let configured_offset_ms = i64::from(workspace.service.rule_query_offset_s.unwrap_or(0)) * 1000;
        // Workspaces that have the same files are spread over the interval too.
        let spread_ms = || slot_offset_ms(&format!("{}/{namespace}", workspace.id), &group.name, interval_ms);
        Self {
            interval_ms,
            phase_ms: if group.mimir.is_aligned { 0 } else { spread_ms() },
            query_offset_ms: group.query_offset_ms.or(settings.query_offset_ms).unwrap_or(configured_offset_ms),
        }
    }

    /// Returns the last slot that is not after `now_ms`.
    pub(super) fn at(self, now_ms: Timestamp) -> Cursor {
        let Self { interval_ms, phase_ms, query_offset_ms } = self;
        Cursor { slot_ms: slot_at(now_ms, interval_ms, phase_ms), interval_ms, query_offset_ms }
    }

    /// Returns the last time, not after `time_ms`, that the samples of a slot have.
    pub(super) fn sample_at(self, time_ms: Timestamp) -> Timestamp {
        slot_at(time_ms, self.interval_ms, self.phase_ms - self.query_offset_ms % self.interval_ms)
    }

    /// Returns the slot that follows `last`, which may lie in the future, and how many slots are skipped for it.
    pub(super) fn next(self, last: Cursor, now_ms: Timestamp, is_overrunning: bool) -> (Cursor, u64) {
        let following = self.at(last.slot_ms.saturating_add(self.interval_ms));
        let newest_ms = self.at(now_ms).slot_ms;
        // The slots of a new interval did not exist while the old one was in force.
        let is_rescheduled = last.interval_ms != self.interval_ms;
        let is_lagging = is_overrunning && now_ms - following.slot_ms > OVERRUN_LAG_MS_MAX;
        let oldest_ms = if is_rescheduled || is_lagging || planted::is(Bug::MissedSlotsSkipped) {
            newest_ms
        } else {
            newest_ms - (CATCH_UP_MS_MAX / self.interval_ms).min(CATCH_UP_SLOTS_MAX) * self.interval_ms
        };
        let slot_ms = following.slot_ms.max(oldest_ms);
        let missed = if is_rescheduled { 0 } else { (slot_ms - following.slot_ms) / self.interval_ms };
        (Cursor { slot_ms, ..following }, missed.unsigned_abs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(interval_s: i64, now_s: i64, is_overrunning: bool) -> (i64, u64) {
        let schedule = Schedule { interval_ms: interval_s * 1000, phase_ms: 0, query_offset_ms: 0 };
        let (cursor, missed) = schedule.next(schedule.at(0), now_s * 1000, is_overrunning);
        (cursor.slot_ms / 1000, missed)
    }

    #[test]
    fn missed_slots_are_replayed_within_sixty_slots_and_one_hour() {
        assert_eq!([next(10, -50, false), next(10, 5, false), next(10, 615, false)], [(10, 0); 3]);
        assert_eq!(next(10, 1000, false), (400, 39));
        assert_eq!(next(600, 6000, false), (2400, 3));
        assert_eq!(next(7200, 22_000, false), (21_600, 2));
    }

    #[test]
    fn a_group_that_cannot_catch_up_skips_to_the_newest_slot() {
        assert_eq!(next(10, 25, true), (10, 0));
        assert_eq!(next(10, 26, true), (20, 1));
        assert_eq!(next(10, 75, true), (70, 6));
    }

    #[test]
    fn a_shorter_interval_is_not_replayed() {
        let schedule = Schedule { interval_ms: 1000, phase_ms: 300, query_offset_ms: 50 };
        let (cursor, missed) = schedule.next(Cursor { slot_ms: 0, interval_ms: 60_000, query_offset_ms: 0 }, 40_000, false);
        assert_eq!((cursor.slot_ms, cursor.sample_ms(), missed), (39_300, 39_250, 0));
    }
}
