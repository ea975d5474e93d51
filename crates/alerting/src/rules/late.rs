//! Alerts that fire in a slot that is evaluated late.
//!
//! Late slots are evaluated in quick succession, so an alert can fire and resolve within milliseconds. Alertmanager would then notify
//! nobody. A [`LateNotice`] keeps such an alert firing there for long enough. The JSON form is stored from feature level 12 on.

#[cfg(test)]
mod tests;

use super::{AlertState, Change, Lifecycle, RuleState};
use serde::{Deserialize, Serialize};

/// A slot is late if its evaluation begins more than this after it.
pub const LATE_SLOT_MS: i64 = 5000;
/// The least time for the following slots and for inhibiting alerts to be evaluated, before a late alert is announced.
const SETTLE_MS: i64 = 3000;
/// Late alerts are announced at multiples of this, so that those of different groups reach Alertmanager together.
const ANNOUNCE_STEP_MS: i64 = 5000;
/// The longest time for which an incident that has ended is shown as firing. It exceeds the default `group_wait`.
const SHOWN_MS_MAX: i64 = 35_000;
/// For a shorter incident, `group_wait` counts from the announcement. An external Alertmanager gets that time as the start for this.
pub(crate) const BRIEF_MS: i64 = 30_000;

/// How Alertmanager is told about an alert that has fired late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateNotice {
    /// Nothing is notified before this time.
    pub announced_ms: i64,
    /// The start that an external Alertmanager gets.
    pub starts_at_ms: i64,
    /// The alert fires there at least until this time.
    pub shown_until_ms: i64,
}

/// The time in which Alertmanager has an alert as firing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FiringPeriod {
    /// Its start.
    pub starts_at_ms: i64,
    /// Its end, if that is known. For a late alert it can be in the future.
    pub ends_at_ms: Option<i64>,
}

/// When a slot is evaluated.
#[derive(Clone, Copy, Debug)]
pub struct SlotTiming {
    /// The slot.
    pub slot_ms: i64,
    /// When its evaluation began.
    pub began_ms: i64,
    /// When it ended.
    pub now_ms: i64,
    /// Whether another leader may evaluate the slot again for the same alerts.
    pub may_repeat: bool,
}

impl Lifecycle {
    /// Returns `None` if Alertmanager has nothing to learn about the alert.
    #[must_use]
    pub fn firing_period(&self) -> Option<FiringPeriod> {
        let Some(notice) = self.late else {
            return Some(FiringPeriod { starts_at_ms: self.fired_at_ms?, ends_at_ms: self.resolved_at_ms });
        };
        let ends_at_ms = (self.state() != AlertState::Firing).then_some(notice.shown_until_ms);
        Some(FiringPeriod { starts_at_ms: notice.starts_at_ms, ends_at_ms })
    }

    /// Returns the notice if Alertmanager still has the alert as firing because of it.
    fn open_notice(&self, now_ms: i64) -> Option<LateNotice> {
        self.late.filter(|notice| self.state() == AlertState::Firing || now_ms < notice.shown_until_ms)
    }

    /// Returns the notice for this lifecycle, which follows `before`. Incidents are joined while a notice is open.
    fn notice_after(&self, before: Option<Self>, timing: SlotTiming) -> Option<LateNotice> {
        let open = before.and_then(|before| before.open_notice(timing.now_ms));
        let fired_ms = before.filter(|before| before.state() == AlertState::Firing).and_then(|before| before.fired_at_ms);
        match (fired_ms, self.state() == AlertState::Firing) {
            (None, true) if open.is_none() && timing.began_ms - timing.slot_ms > LATE_SLOT_MS => {
                let announced_ms = (timing.now_ms + SETTLE_MS + ANNOUNCE_STEP_MS - 1).div_euclid(ANNOUNCE_STEP_MS) * ANNOUNCE_STEP_MS;
                Some(LateNotice { announced_ms, starts_at_ms: timing.slot_ms, shown_until_ms: announced_ms })
            }
            (Some(fired_ms), false) => open.map(|notice| notice.ended(fired_ms, timing)),
            (None, false) => open.or(self.late),
            _ => open,
        }
    }
}

impl LateNotice {
    /// Accounts for an incident that began at `fired_ms`, and ends in this slot.
    fn ended(self, fired_ms: i64, timing: SlotTiming) -> Self {
        let length_ms = timing.slot_ms - fired_ms;
        let starts_at_ms = match length_ms < BRIEF_MS {
            true if self.starts_at_ms == fired_ms && timing.now_ms < self.announced_ms => self.announced_ms,
            true => self.starts_at_ms,
            false => self.starts_at_ms.min(fired_ms),
        };
        let shown_until_ms = (self.announced_ms + length_ms.min(SHOWN_MS_MAX)).max(self.shown_until_ms).max(timing.slot_ms);
        Self { starts_at_ms, shown_until_ms, ..self }
    }
}

impl RuleState {
    /// Adds to the `changes` of one slot what depends on the time of its evaluation.
    pub fn account_for_timing(&self, changes: &mut [Change], timing: SlotTiming) {
        for change in changes {
            let before = |key| self.get(key).map(|alert| alert.lifecycle);
            // The notice must outlast the alert.
            if let Change::Remove { key } = *change
                && let Some(removed) = before(key).filter(|removed| removed.late.is_some_and(|late| timing.now_ms < late.shown_until_ms))
            {
                let fired_at_ms = removed.fired_at_ms.or(Some(timing.slot_ms));
                let resolved_at_ms = removed.resolved_at_ms.or(Some(timing.slot_ms));
                *change = Change::Lifecycle { key, lifecycle: Lifecycle { fired_at_ms, resolved_at_ms, ..removed } };
            }
            // A pending alert may have replaced a resolved one. Without a trace of it, a repetition would fire that one again.
            if let Change::Remove { key } = *change
                && let Some(removed) = before(key).filter(|removed| timing.may_repeat && removed.state() == AlertState::Pending)
            {
                *change = Change::Lifecycle { key, lifecycle: Lifecycle { resolved_at_ms: Some(timing.slot_ms), ..removed } };
            }
            let (key, lifecycle) = match change {
                Change::Put(alert) => (alert.key(), &mut alert.lifecycle),
                Change::Lifecycle { key, lifecycle } => (*key, lifecycle),
                Change::Annotations { .. } | Change::Value { .. } | Change::Remove { .. } => continue,
            };
            lifecycle.late = lifecycle.notice_after(before(key), timing);
            lifecycle.changed_ms = timing.may_repeat.then_some(timing.slot_ms);
        }
    }
}
