//! When parts are rewritten, and what that makes unnecessary: parts of a day that is over become one, many flushes become fewer,
//! deletes are carried out and forgotten.

use super::{Shard, TOMBSTONES_MAX};
use crate::entry::RulesVersion;
use crate::error::StoreError;
use crate::state::{Tombstone, Tombstones};
use crate::store::rewrite::Rewritten;
use crate::store::{Day, PartKind, RewritePlan, StoredPart};
use model::Timestamp;
use model::planted::{self, Bug};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

const HOUR_MS: i64 = 3_600_000;
/// Time of samples in flushes at which an idle node merges them: a long page at one sample in 15 s.
const LONG_PAGE_MS: i64 = 4 * HOUR_MS;
/// Time that parts keep what was deleted, unless they are rewritten for another reason or somebody asks for it.
const DELETED_KEPT_MS: i64 = 24 * HOUR_MS;
/// A flush that comes after a day's last rewrite is left beside it while it is a smaller share than this.
const LATE_SHARE: u64 = 16;
/// How many times the usual number of flushes a day may have while it is being imported. Its last rewrite follows soon.
const IMPORT_FLUSHES_FACTOR: usize = 8;

impl Shard {
    /// Whether parts are due to be rewritten; an idle node does some of it earlier.
    #[must_use]
    pub fn wants_rewrite(&self, node_is_idle: bool) -> bool {
        self.due_rewrite(node_is_idle).is_some()
    }

    /// Carries out what is due, one day, or tells that nothing is. Blocks on the disk; checkpoints of the shard wait, apply and
    /// reads go on. Durable when it returns.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] once `stop` is set, [`StoreError::PartDamaged`] if an input is not what it was, or the store cannot
    /// be written; the shard stops applying if it is unknown what reached the disk.
    pub fn rewrite_due(&self, node_is_idle: bool, stop: &AtomicBool) -> Result<Option<Rewritten>, StoreError> {
        let _alone = self.checkpoints.writer.lock();
        let Some(plan) = self.due_rewrite(node_is_idle) else { return Ok(None) };
        let done = self.carry_out(&plan, stop)?;
        self.forget_tombstones();
        Ok(Some(done))
    }

    /// Rewrites every day that a delete touches which was final before the call, so that nothing of what was deleted is left on this disk.
    ///
    /// # Errors
    /// As [`Shard::rewrite_due`]; [`StoreError::Quarantined`] if a day waits for its repair, or [`StoreError::ColdDeletes`] if
    /// one waits for its new object, all others being done.
    pub fn clean_tombstones(&self, stop: &AtomicBool) -> Result<(), StoreError> {
        let until = self.applied().map_or(0, |point| point.index);
        self.removals.cleaned_until.fetch_max(until, Ordering::SeqCst);
        // The checkpoint would keep their labels, and no tombstone ends while they are in the head.
        self.remove_forgotten_from_head(&self.replicated.lock());
        self.checkpoint()?;
        let _alone = self.checkpoints.writer.lock();
        // An index is made anew by the rewrite.
        let damaged: Vec<StoredPart> = self.store().view().quarantined().filter(|part| part.kind.has_samples()).copied().collect();
        let mut left = self.release_cold_days(stop);
        for day in self.touched_days(|tombstone| tombstone.settled_index() <= until) {
            if let Some(part) = damaged.iter().find(|part| part.day == day) {
                left = Err(StoreError::Quarantined { part: part.id, day: day.0 });
            } else {
                self.carry_out(&self.whole_day(day), stop)?;
            }
        }
        self.forget_tombstones();
        left.and_then(|()| self.cold_day_with_deleted(until).map_or(Ok(()), |day| Err(StoreError::ColdDeletes { day: day.0 })))
    }

    /// Returns a cold day whose object, index or local samples may have something that a delete up to entry `until` hides.
    fn cold_day_with_deleted(&self, until: u64) -> Option<Day> {
        let (view, (tombstones, _)) = (self.store().view(), self.hidden());
        let (tombstones, is_cold) = (tombstones.settled_by(until), self.cold_or_durably_cold());
        let is_touched = |part: &&StoredPart| part.kind.has_samples() && is_cold(part.day) && tombstones.iter().any(|of| touches(of, part));
        let state = self.replicated.lock();
        let of_object = tombstones.iter().find_map(|tombstone| state.day_behind(tombstone));
        of_object.or_else(|| view.parts().iter().find(is_touched).map(|part| part.day))
    }

    /// Tells which days are cold now or in the checkpoint in force. They must not be rewritten: their parts are incomplete, and an index
    /// that is built from these would lose series. The same goes for the day of an upload that deletes do not end.
    fn cold_or_durably_cold(&self) -> impl Fn(Day) -> bool {
        let (now, durable) = (self.cold(), Arc::clone(&self.checkpoints.durable_cold.lock().state));
        let uploading = now.upload.as_ref().map(|upload| upload.day).filter(|_| self.rules_version() >= RulesVersion::V7);
        move |day| {
            uploading == Some(day)
                || (!planted::is(Bug::ColdDayRewritten) && (now.days.contains_key(&day) || durable.days.contains_key(&day)))
        }
    }

    /// Tells which deletes are due to be carried out at entry time `now_ms`.
    pub(super) fn due_deletes(&self, now_ms: Timestamp) -> impl Fn(&Tombstone) -> bool {
        let is_crowded = self.has_many_settled_deletes();
        move |tombstone| due_ms(tombstone).is_some_and(|due_ms| is_crowded || due_ms <= now_ms)
    }

    pub(super) fn has_many_settled_deletes(&self) -> bool {
        self.hidden().0.iter().filter(|tombstone| !tombstone.is_pending()).count() > TOMBSTONES_MAX / 4
    }

    fn carry_out(&self, plan: &RewritePlan, stop: &AtomicBool) -> Result<Rewritten, StoreError> {
        let store = self.store();
        let done = store.rewrite(plan, &self.hidden().0, self.hash_key(), stop);
        if store.is_retired() {
            self.halted.store(true, Ordering::SeqCst);
        }
        let done = done?;
        let Rewritten { series, samples, bytes_read } = done;
        tracing::info!(shard = %self.id, day = plan.day.0, parts = plan.parts.len(), series, samples, bytes_read, "parts rewritten");
        Ok(done)
    }

    /// The deletes that are final or undone in the checkpoint in force.
    fn tombstones_of(&self, log_index: u64) -> Tombstones {
        self.hidden().0.settled_by(log_index)
    }

    pub(super) fn due_rewrite(&self, node_is_idle: bool) -> Option<RewritePlan> {
        let now_ms = self.time_ms();
        let view = self.store().view();
        let durable = view.point().map_or(0, |point| point.index);
        let (_, dropped_before_ms) = self.hidden();
        let kept = || view.parts().iter().filter(|part| part.kind.has_samples() && part.day.first_ms() >= dropped_before_ms);
        let (damaged, is_cold) = (self.damaged_days(), self.cold_or_durably_cold());
        if let Some((day, _)) = damaged.iter().find(|(day, has_samples)| !has_samples && !is_cold(*day)) {
            return Some(self.whole_day(*day));
        }
        let mut days: Vec<Day> = kept().map(|part| part.day).collect();
        days.dedup();
        days.retain(|day| !is_cold(*day) && damaged.iter().all(|(of, _)| of != day));
        let of_day = |day: Day| kept().filter(move |part| part.day == day).collect::<Vec<_>>();
        let is_growing = |day: Day| self.journal.imports.lock().is_growing(day, now_ms);
        let over = days.iter().copied().find(|day| self.is_over(*day, now_ms) && !is_growing(*day) && wants_last_rewrite(&of_day(*day)));
        if let Some(day) = over {
            return Some(self.whole_day(day));
        }
        let merge = days.iter().find_map(|day| {
            let flushes: Vec<&StoredPart> = of_day(*day).into_iter().filter(|part| part.kind == PartKind::Flush).collect();
            let is_due = if is_growing(*day) {
                flushes.len() >= self.config.flush_parts_max.saturating_mul(IMPORT_FLUSHES_FACTOR)
            } else {
                flushes.len() >= self.config.flush_parts_max || (node_is_idle && fill_long_pages(&flushes))
            };
            // A merge carries deletes out, and the day's index must forget the series of which nothing is left.
            let is_touched = || flushes.iter().any(|part| self.tombstones_of(durable).iter().any(|tombstone| touches(tombstone, part)));
            let parts = || flushes.iter().map(|part| part.id).collect();
            is_due.then(|| match is_touched() {
                true => self.whole_day(*day),
                false => RewritePlan { day: *day, parts: parts(), is_whole_day: false, is_over: false },
            })
        });
        merge.or_else(|| {
            let touched = self.touched_days(self.due_deletes(now_ms));
            let day = touched.into_iter().find(|day| damaged.iter().all(|(of, _)| of != day))?;
            Some(self.whole_day(day))
        })
    }

    /// Whether no window lets a sample of the day in any more, and idle series had an hour to leave.
    pub(super) fn is_over(&self, day: Day, now_ms: Timestamp) -> bool {
        let limits = self.limits();
        let window_ms = limits.late_window_ms.max(limits.out_of_order_window_ms);
        now_ms > day.last_ms().saturating_add(window_ms).saturating_add(HOUR_MS)
    }

    fn whole_day(&self, day: Day) -> RewritePlan {
        let view = self.store().view();
        let parts = view.parts().iter().filter(|part| part.kind.has_samples() && part.day == day).map(|part| part.id).collect();
        RewritePlan { day, parts, is_whole_day: true, is_over: self.is_over(day, self.time_ms()) }
    }

    /// Local days with a part that may hold something that a delete, in the checkpoint in force, takes away.
    fn touched_days(&self, is_meant: impl Fn(&Tombstone) -> bool) -> Vec<Day> {
        let view = self.store().view();
        let tombstones = self.tombstones_of(view.point().map_or(0, |point| point.index));
        let is_cold = self.cold_or_durably_cold();
        let is_touched =
            |part: &&StoredPart| !is_cold(part.day) && tombstones.iter().any(|tombstone| is_meant(tombstone) && touches(tombstone, part));
        let mut days: Vec<Day> = view.parts().iter().filter(is_touched).map(|part| part.day).collect();
        days.dedup();
        days
    }

    /// Forgets the deletes of which nothing is left to hide. The caller keeps checkpoints away.
    pub(super) fn forget_tombstones(&self) {
        self.release_listed();
        if !self.checkpoints.listed.lock().is_empty() {
            // The head still holds what parts held before, for older readers.
            return;
        }
        let view = self.store().view();
        let durable = view.point().map_or(0, |point| point.index);
        let mut state = self.replicated.lock();
        if self.removals.cleanup.lock().has_series_in_head() {
            // The chunks of forgotten series are not flushed.
            return;
        }
        // The index of a cold day follows its object, not the log.
        let parts = || view.parts().iter().filter(|part| part.kind.has_samples() || !state.cold.has(part.day));
        let is_done = |tombstone: &Tombstone| {
            // The chunks it met were cut, so the checkpoint brought all of them into parts.
            tombstone.settled_index() <= durable && state.day_behind(tombstone).is_none() && !parts().any(|part| touches(tombstone, part))
        };
        if state.tombstones.iter().any(is_done) {
            let kept = state.tombstones.only(|tombstone| !is_done(tombstone));
            state.tombstones = kept;
            self.told.all(&state);
            self.removals.cleanup.lock().note_removal();
            if !state.forgotten.is_empty() {
                // The matchers in the last checkpoint may name their labels.
                self.request_checkpoint();
            }
        }
    }

    /// Whether a delete is due to be carried out at `now_ms`, but not yet at entry time, which stands still in a shard without writes.
    pub(super) fn has_overdue_delete(&self, now_ms: Timestamp) -> bool {
        let time_ms = self.time_ms();
        self.hidden().0.iter().filter_map(due_ms).any(|due_ms| time_ms < due_ms && due_ms <= now_ms)
    }
}

/// Returns the entry time at which a delete is carried out, unless it is pending. One that was pending has waited already.
fn due_ms(tombstone: &Tombstone) -> Option<Timestamp> {
    let has_waited = tombstone.undoable.is_some() && tombstone.is_final();
    (!tombstone.is_pending()).then(|| if has_waited { Timestamp::MIN } else { tombstone.time_ms.saturating_add(DELETED_KEPT_MS) })
}

/// Whether a part may hold something that a delete takes away. An index may: it lists series until the whole day is rewritten, also where
/// their samples have gone otherwise, with a damaged part that another replica replaced.
pub(super) fn touches(tombstone: &Tombstone, part: &StoredPart) -> bool {
    part.min_log_index < tombstone.settled_index() && part.overlaps(tombstone.first_ms, tombstone.last_ms)
}

/// Whether several flushes hold samples of so many hours that their pages become long ones.
fn fill_long_pages(flushes: &[&StoredPart]) -> bool {
    let first = flushes.iter().map(|part| part.first_ms).min();
    let last = flushes.iter().map(|part| part.last_ms).max();
    flushes.len() > 1 && first.zip(last).is_some_and(|(first, last)| last.saturating_sub(first) >= LONG_PAGE_MS)
}

/// Whether a day that is over is not in its last form, and what is beside it is worth another rewrite.
fn wants_last_rewrite(parts: &[&StoredPart]) -> bool {
    let bytes = |is_last: bool| parts.iter().filter(|part| (part.kind == PartKind::Day) == is_last).map(|part| part.bytes).sum::<u64>();
    let (last, beside) = (bytes(true), bytes(false));
    beside > 0 && beside >= last / LATE_SHARE
}
