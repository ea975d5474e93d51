//! What a replica has yet to do, as its stored state shows it. The answers ignore why a task may be holding the work back.

use super::Shard;
use super::compact::touches;
use crate::store::Day;
use model::Timestamp;

impl Shard {
    /// The log index of the checkpoint in force, or 0.
    #[must_use]
    pub fn checkpoint_index(&self) -> u64 {
        self.store().view().point().map_or(0, |point| point.index)
    }

    /// The day that is due to be rewritten first, and the oldest part that the rewrite replaces.
    #[must_use]
    pub fn day_to_rewrite(&self) -> Option<(Day, u64)> {
        let plan = self.due_rewrite(false)?;
        Some((plan.day, plan.parts.iter().copied().min().unwrap_or(0)))
    }

    /// The time before which all days are dropped.
    #[must_use]
    pub fn dropped_before_ms(&self) -> Timestamp {
        self.hidden().1
    }

    /// The days before `before_ms` that have samples on the disk and no object, oldest first.
    #[must_use]
    pub fn local_days_before(&self, before_ms: Timestamp) -> Vec<Day> {
        let (view, cold, dropped_before_ms) = (self.store().view(), self.cold(), self.dropped_before_ms());
        let mut days: Vec<Day> = view.parts().iter().filter(|part| part.kind.has_samples()).map(|part| part.day).collect();
        days.dedup();
        days.retain(|day| day.last_ms() < before_ms && day.first_ms() >= dropped_before_ms);
        days.retain(|day| !cold.days.contains_key(day) && !cold.is_expired(*day));
        days
    }

    /// The log index of the oldest final delete that is not carried out, and the first day that still holds what it hides. Cold objects
    /// count only if `includes_cold`.
    #[must_use]
    pub fn oldest_unerased(&self, includes_cold: bool) -> Option<(u64, Day)> {
        let (view, cold, (tombstones, dropped_before_ms)) = (self.store().view(), self.cold(), self.hidden());
        let is_kept = |day: &Day| day.first_ms() >= dropped_before_ms && !cold.is_expired(*day);
        tombstones.iter().filter(|tombstone| tombstone.is_final()).find_map(|tombstone| {
            let parts = view.parts().iter().filter(|part| !cold.days.contains_key(&part.day) && touches(tombstone, part));
            let objects =
                cold.days_in(tombstone.first_ms, tombstone.last_ms).filter(|day| includes_cold && day.log_index < tombstone.log_index);
            Some((tombstone.log_index, parts.map(|part| part.day).chain(objects.map(|day| day.object.day)).find(is_kept)?))
        })
    }
}
