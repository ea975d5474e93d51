//! Frees the local samples of cold days, and reduces their indexes to the series of their objects.
//!
//! Only the checkpoint in force decides which days these are, because a replay from it must not need their samples.

use crate::error::StoreError;
use crate::metrics;
use crate::shard::Shard;
use crate::state::Cold;
use crate::store::{Day, StoreView, StoredPart};
use roaring::RoaringBitmap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

impl Shard {
    /// Releases all days that wait for it, and returns the first error. The caller holds `checkpoints.writer`.
    pub(in crate::shard) fn release_cold_days(&self, stop: &AtomicBool) -> Result<(), StoreError> {
        let durable = self.checkpoints.durable_cold.lock().clone();
        let store = self.store();
        let mut days: BTreeSet<Day> = store.view().parts().iter().filter(|part| is_needless(&durable, part)).map(|part| part.day).collect();
        days.extend(durable.to_index.keys());
        if days.is_empty() {
            return Ok(());
        }
        // A snapshot of an older checkpoint must not get series records with later times, and it keeps the parts on disk anyway.
        store.reclaim()?;
        if store.has_replaced_pages() {
            return Ok(());
        }
        let mut result = Ok(());
        for day in days {
            let released = self.release_day(&durable, day, stop);
            if store.is_retired() {
                self.halted.store(true, Ordering::SeqCst);
            }
            match released {
                Err(error @ (StoreError::Cancelled | StoreError::Retired | StoreError::Stopped(_))) => return Err(error),
                Err(error) if error.is_damage() => result = result.and(self.quarantine_damaged(day, stop)).and(Err(error)),
                released => result = result.and(released),
            }
        }
        result
    }

    fn release_day(&self, durable: &Cold, day: Day, stop: &AtomicBool) -> Result<(), StoreError> {
        let (store, (_, dropped_before_ms)) = (self.store(), self.hidden());
        let view = store.view();
        // The times of newest samples in a damaged part come back only with its repair.
        if day.first_ms() < dropped_before_ms || view.quarantined().any(|part| part.day == day && part.kind.has_samples()) {
            return Ok(());
        }
        let of_day = view.parts().iter().filter(|part| part.day == day && part.kind.has_samples());
        let (needless, kept): (Vec<StoredPart>, Vec<StoredPart>) = of_day.partition(|part| is_needless(durable, part));
        // The index must list every series of a part that stays.
        let series = durable.to_index.get(&day).filter(|_| kept.is_empty());
        let to_index = match series {
            Some(series) => self.series_to_index(&view, day, series)?,
            None => None,
        };
        drop(view);
        if !needless.is_empty() || to_index.is_some() {
            store.release_day(day, &needless, to_index.as_ref(), stop)?;
            let bytes: u64 = needless.iter().map(|part| part.bytes).sum();
            tracing::info!(shard = %self.id, day = day.0, bytes, "local samples of a cold day released");
        }
        if let Some(series) = series {
            let is_other = |of: &Day, other: &mut Arc<RoaringBitmap>| *of != day || !Arc::ptr_eq(other, series);
            self.checkpoints.durable_cold.lock().to_index.retain(is_other);
            self.replicated.lock().cold.to_index.retain(is_other);
            self.removals.cleanup.lock().note_removal();
        }
        Ok(())
    }

    /// Returns the series of a new index for an object with `series`, or `None` if the present index is that.
    fn series_to_index(&self, view: &StoreView, day: Day, series: &RoaringBitmap) -> Result<Option<RoaringBitmap>, StoreError> {
        // The other series have their samples in the head, and are indexed when they are flushed.
        let wanted = series & view.listed_series();
        let (first_ms, last_ms) = (day.first_ms(), day.last_ms());
        let indexed = match view.select(&[], first_ms, last_ms) {
            Err(error) if error.is_damage() => return Ok(Some(wanted)),
            indexed => indexed?,
        };
        let mut missing = &indexed - series;
        for tombstone in self.hidden().0.meeting(first_ms, last_ms).iter().filter(|tombstone| tombstone.is_final()) {
            if !missing.is_empty() {
                missing -= view.select(&tombstone.matchers, first_ms, last_ms)?;
            }
        }
        let with_samples = view.last_times(day, &missing.iter().collect::<Vec<_>>())?.len() as u64;
        if with_samples > 0 {
            metrics::count_violation("C1");
            return Err(StoreError::NotInObject { day: day.0, series: with_samples });
        }
        // No delete explains why these are gone, so the index keeps them.
        let wanted = wanted | missing;
        let segments = view.parts().iter().filter(|part| part.day == day && !part.kind.has_samples()).count();
        Ok((segments > 1 || indexed != wanted).then_some(wanted))
    }

    /// Reads the parts of a day, and quarantines the damaged ones, so that they are repaired.
    fn quarantine_damaged(&self, day: Day, stop: &AtomicBool) -> Result<(), StoreError> {
        let store = self.store();
        let view = store.view();
        for part in view.parts().iter().filter(|part| part.day == day) {
            match view.verify_part(part, stop) {
                Err(error) if error.is_damage() => {
                    store.quarantine(part.id)?;
                }
                verified => verified?,
            }
        }
        Ok(())
    }
}

/// Whether a part has samples of a cold day, but none that the current attempt to thaw it has brought.
fn is_needless(cold: &Cold, part: &StoredPart) -> bool {
    let is_from_before = || cold.thaw_began.get(&part.day).is_some_and(|began| part.max_log_index < *began);
    part.kind.has_samples() && cold.state.days.get(&part.day).is_some_and(|day| day.thawed.is_none() || is_from_before())
}
