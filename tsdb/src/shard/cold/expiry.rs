//! Hides expired days before they are dropped, so that they return if the retention is raised again.
//!
//! The index and the series records of a hidden day stay, and deletes apply to it. Only queries do not see it.

use crate::entry;
use crate::shard::Shard;
use crate::state::Replicated;
use crate::store::Day;
use bytes::Bytes;
use model::Timestamp;
use std::sync::atomic::Ordering;

/// What keeps expired days from being dropped at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExpiryDelay {
    /// If one of them is cold, they are hidden for this long first.
    pub cold_grace_ms: Option<i64>,
    /// The longest retention that an undo can bring back. The days within it are only hidden.
    pub kept_retention_ms: i64,
}

impl Shard {
    /// Returns the next entry that applies the retention at the safe time `safe_ms`, with the entry time `time_ms`.
    #[must_use]
    pub fn expiry_entry(&self, time_ms: Timestamp, safe_ms: Timestamp, delay: ExpiryDelay) -> Option<Bytes> {
        let first_kept_ms = |retention_ms: i64| Day::of(safe_ms.saturating_sub(retention_ms)).map_or(0, Day::first_ms);
        let before_ms = first_kept_ms(self.limits().retention_ms);
        let final_before_ms = first_kept_ms(delay.kept_retention_ms).min(before_ms);
        let (_, dropped_before_ms) = self.hidden();
        let cold = self.cold();
        let grace_ms = delay.cold_grace_ms.filter(|_| cold.days.keys().next().is_some_and(|oldest| oldest.first_ms() < before_ms));
        let hides = grace_ms.is_some() || before_ms > final_before_ms.max(dropped_before_ms);
        if before_ms < cold.expired_before_ms() || (before_ms > cold.expired_before_ms() && hides) {
            return Some(entry::cold_expire(time_ms, before_ms));
        }
        let due_before_ms = match grace_ms {
            Some(grace_ms) => {
                cold.expired.iter().take_while(|hidden| hidden.since_ms.saturating_add(grace_ms) <= safe_ms).last()?.before_ms
            }
            None => self.wants_drop_day(safe_ms)?,
        };
        let due_before_ms = due_before_ms.min(final_before_ms);
        (due_before_ms > dropped_before_ms).then(|| entry::drop_day(time_ms, due_before_ms))
    }

    /// Applies a `ColdExpire` entry, as far as the retention allows by now.
    pub(super) fn expire_days(&self, state: &mut Replicated, before_ms: Timestamp, log_index: u64) {
        let before_ms = Day::of(before_ms.min(state.time_ms.saturating_sub(state.limits.retention_ms))).map_or(0, Day::first_ms);
        let earlier_ms = state.cold.state.expired_before_ms();
        if before_ms < earlier_ms {
            self.removals.revealed_index.store(log_index, Ordering::SeqCst);
        }
        state.cold.expire(before_ms, state.dropped_before_ms, state.time_ms);
        // Readers learn of it before the result cache does, so no result from before is kept under this index.
        self.told.all(state);
        let (first_ms, end_ms) = (before_ms.min(earlier_ms).max(state.dropped_before_ms).max(0), before_ms.max(earlier_ms));
        if first_ms < end_ms {
            self.journal.changes.lock().note(first_ms, end_ms - 1, log_index);
        }
    }
}
