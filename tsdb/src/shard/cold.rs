//! Applies the entries about cold days, and tells the leader which to propose.
//!
//! A replica may hold samples of a cold day: those from before it was cooled, and those of a thaw. With tombstones applied they are always
//! a subset of the object, so reads merge both. Replicas drop them at different times, so apply never looks at them (`invariants.md` C1).

mod expiry;
mod release;

pub use expiry::ExpiryDelay;

use super::Shard;
use super::apply::Fault;
use crate::cold::{ColdDay, ColdDeletes, ColdState, OutdatedDay, Upload};
use crate::entry::{ColdEntry, RulesVersion, WriteRows};
use crate::error::Corruption;
use crate::state::{DayVersion, Replicated, Tombstone, Tombstones};
use crate::store::Day;
use crate::view::TimeRange;
use model::Timestamp;
use roaring::RoaringBitmap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Shard {
    pub(super) fn apply_cold(&self, state: &mut Replicated, entry: ColdEntry<'_>, log_index: u64) -> Result<(), Fault> {
        match entry {
            ColdEntry::Begin(upload) => state.begin_upload(upload),
            ColdEntry::Abandon(stem) => state.cold.abandon_if(state.time_ms, |upload| upload.stem == stem),
            ColdEntry::DayCold { version, object, series } => {
                let day = object.day;
                if state.finish_upload(version, object, series) {
                    self.journal.imports.lock().forget_day(day);
                    self.checkpoints.since.lock().has_cold_day = true;
                }
            }
            ColdEntry::Advance { day, version } => state.advance_cold_day(day, version),
            ColdEntry::ThawPages { day, version, position, batch } => {
                let next = state.cold_day_at(day, version).filter(|cold| position == 0 || cold.thawed == Some(position));
                if let Some(object_index) = next.map(|cold| cold.log_index).filter(|_| batch.day == day) {
                    state.tombstones.note_thawed(day, object_index, log_index);
                    // Readers must know what hides the pages before they can find them.
                    self.told.all(state);
                    if self.add_thawed(state, &batch, log_index)? {
                        state.cold.note_thawed(day, position, log_index);
                    }
                }
            }
            ColdEntry::ThawEnd { day, version, entries } => {
                if state.end_thaw(day, version, entries) {
                    // The day is compacted and compared like an imported one.
                    self.journal.imports.lock().note_day(day, state.time_ms, log_index);
                }
            }
            ColdEntry::Removed(stems) => state.cold.forget_garbage(stems),
            ColdEntry::Expire { before_ms } => self.expire_days(state, before_ms, log_index),
        }
        self.told.all(state);
        self.note_change();
        Ok(())
    }

    /// What the shard has in the object store. Does not wait for apply.
    #[must_use]
    pub fn cold(&self) -> Arc<ColdState> {
        self.told.cold()
    }

    /// The local days with samples that end before `before_ms` and may be cooled, oldest first, each with its [`Shard::object_version`].
    /// They are over and undamaged, and have neither got samples nor thawed for [`crate::ShardConfig::cold_settle`]. Waits for an entry
    /// that is being applied.
    #[must_use]
    pub fn days_to_cool(self: &Arc<Self>, before_ms: Timestamp, now_ms: Timestamp) -> Vec<(Day, DayVersion)> {
        let days = self.settled_days(before_ms, now_ms);
        days.into_iter().filter_map(|day| Some((day, self.object_version(day)?))).collect()
    }

    /// The version that a new object of a day holds. It precedes the pending deletes, whose samples the object carries along.
    ///
    /// Returns `None` if the day is dropped, or while a delete is pending that came before its last write: one object cannot keep the
    /// samples from before and after a delete apart. Reads the day's index, and waits for an entry that is being applied.
    #[must_use]
    pub fn object_version(self: &Arc<Self>, day: Day) -> Option<DayVersion> {
        self.next_object(day).map(|(version, _)| version)
    }

    /// Returns [`Shard::object_version`], and the deletes that its present object does not include.
    fn next_object(self: &Arc<Self>, day: Day) -> Option<(DayVersion, Tombstones)> {
        let (current, later) = {
            let state = self.replicated.lock();
            let object_index = state.cold.state.days.get(&day).map_or(0, |cold| cold.log_index);
            (state.day_versions.get(day)?, state.tombstones.only(|later| later.log_index > object_index && later.meets_day(day)))
        };
        let carried = self.read_view().pending_on(day, &later).next().map(Tombstone::version_before);
        let is_possible = carried.is_none_or(|version| self.replicated.lock().can_stand_for(day, version));
        is_possible.then_some((carried.unwrap_or(current), later))
    }

    /// The upload that has begun, unless a change of its day has made it useless. Waits for an entry that is being applied.
    #[must_use]
    pub fn valid_upload(&self) -> Option<Upload> {
        self.replicated.lock().valid_upload().cloned()
    }

    fn settled_days(&self, before_ms: Timestamp, now_ms: Timestamp) -> Vec<Day> {
        let (view, damaged) = (self.store().view(), self.damaged_days());
        let durable = view.point().map_or(0, |point| point.index);
        // After time has stepped back, a change can lie far ahead.
        let has_settled = |time_ms: Timestamp| u128::from(now_ms.abs_diff(time_ms)) >= self.config.cold_settle.as_millis();
        let state = self.replicated.lock();
        if state.rules_version < RulesVersion::V3 {
            return Vec::new();
        }
        let has_samples = |day: Day, version: DayVersion| {
            let is_unflushed = version.index > durable || state.cold.thawed_ms.contains_key(&day);
            let may_be_in_head = is_unflushed && state.meter.as_ref().is_none_or(|meter| meter.stored.contains_key(&day.0));
            may_be_in_head || view.parts().iter().any(|part| part.day == day && part.kind.has_samples())
        };
        let old = state.day_versions.iter().take_while(|(day, _)| day.last_ms() < before_ms && self.is_over(*day, now_ms));
        old.filter(|(day, _)| !state.cold.has(*day) && !state.cold.state.is_expired(*day) && damaged.iter().all(|(of, _)| of != day))
            .filter(|(day, _)| state.day_versions.written(*day).is_some_and(|written| has_settled(written.time_ms)))
            .filter(|(day, version)| state.cold.thawed_ms.get(day).copied().is_none_or(has_settled) && has_samples(*day, *version))
            .map(|(day, _)| day)
            .collect()
    }

    /// The cold days whose [`Shard::object_version`] is newer than their object, oldest first. Reads the index of each, and waits for an
    /// entry that is being applied.
    #[must_use]
    pub fn cold_days_with_deletes(self: &Arc<Self>) -> Vec<OutdatedDay> {
        let outdated: Vec<Arc<ColdDay>> = {
            let state = self.replicated.lock();
            let is_outdated = |cold: &&Arc<ColdDay>| state.day_versions.get(cold.object.day).is_some_and(|now| cold.log_index < now.index);
            state.cold.state.days.values().filter(is_outdated).cloned().collect()
        };
        let (is_due, is_crowded) = (self.due_deletes(self.time_ms()), self.has_many_settled_deletes());
        let cleaned_until = self.removals.cleaned_until.load(Ordering::SeqCst);
        let describe = |cold: Arc<ColdDay>| {
            let day = cold.object.day;
            let (version, later) = self.next_object(day).filter(|(version, _)| cold.log_index < version.index)?;
            let included = later.only(|tombstone| tombstone.log_index <= version.index);
            let view = self.read_view();
            let may_match = included.iter().any(|tombstone| tombstone.is_final() && view.may_have(&tombstone.matchers, day));
            // Waiting for the deletes that were pending when one became final replaces an object about once in a window, however many come.
            let may_wait = may_match && !is_crowded && included.len() < later.len();
            let has_waited = |tombstone: &Tombstone| !may_wait || tombstone.settled_index() <= version.index;
            let is_due = included.iter().any(|one| one.settled_index() <= cleaned_until || (is_due(one) && has_waited(one)));
            Some(OutdatedDay { day, version, may_match, is_due })
        };
        outdated.into_iter().filter_map(describe).collect()
    }

    /// Whether [`Shard::cold_days_with_deletes`] may have a day that is due, now or after the upload. Reads no index, and waits for an
    /// entry that is being applied.
    #[must_use]
    pub fn has_due_cold_deletes(&self) -> bool {
        let (is_due, cleaned_until) = (self.due_deletes(self.time_ms()), self.removals.cleaned_until.load(Ordering::SeqCst));
        let state = self.replicated.lock();
        let mut due = state.tombstones.iter().filter(|tombstone| tombstone.settled_index() <= cleaned_until || is_due(tombstone));
        due.any(|tombstone| state.object_behind(tombstone).is_some())
    }

    /// Returns the deletes that hide samples of the object of `cold`. Returns `None` if the day has another object by now or is local,
    /// because the shard may then have dropped some of them. Waits for an entry that is being applied.
    #[must_use]
    pub fn cold_deletes(&self, cold: &ColdDay) -> Option<ColdDeletes> {
        let (day, state) = (cold.object.day, self.replicated.lock());
        let log_index = state.cold.state.days.get(&day).filter(|current| current.object == cold.object)?.log_index;
        let mut tombstones: Tombstones = state.tombstones.meeting(day.first_ms(), day.last_ms());
        tombstones.retain(|tombstone| tombstone.log_index > log_index && !tombstone.is_undone());
        Some(ColdDeletes { version: state.day_versions.get(day)?, log_index, tombstones })
    }

    /// Returns the final deletes that came after the version of an upload. Its object may or may not have their samples.
    #[must_use]
    pub fn deletes_since(&self, Upload { day, version, .. }: &Upload) -> ColdDeletes {
        let tombstones = self.hidden().0.only(|later| later.is_final() && later.log_index > version.index && later.meets_day(*day));
        ColdDeletes { version: *version, log_index: version.index, tombstones }
    }

    /// Whether the index and the final deletes show that nothing is left of a cold day, so that its object need not be read. Waits for an
    /// entry that is being applied.
    #[must_use]
    pub fn is_wholly_deleted(self: &Arc<Self>, day: Day) -> bool {
        // A delete reaches only as far as the shard's samples do.
        let Some((first_ms, last_ms)) = self.replicated.lock().bounds else { return false };
        let range = TimeRange { after_ms: first_ms.max(day.first_ms()) - 1, to_ms: last_ms.min(day.last_ms()) };
        range.after_ms < range.to_ms
            && self.read_view().before_pending_deletes(0).series(&[], range, 1).is_ok_and(|series| series.is_empty())
    }

    /// The cold days with a damaged index that only [`Shard::repair_cold_index`] can rebuild. Waits for an entry that is being applied.
    #[must_use]
    pub fn cold_days_without_index(&self) -> Vec<Arc<ColdDay>> {
        let view = self.store().view();
        let mut days: Vec<Day> = view.quarantined().filter(|part| !part.kind.has_samples()).map(|part| part.day).collect();
        days.dedup();
        let state = self.replicated.lock();
        days.iter().filter(|day| !state.cold.to_index.contains_key(day)).filter_map(|day| state.cold.state.days.get(day)).cloned().collect()
    }

    /// Has the next checkpoint, which is then due, rebuild the index of a cold day. `series` are the IDs in the directory of its object.
    /// Does nothing if the day has another object by now or is local.
    pub fn repair_cold_index(&self, cold: &ColdDay, series: RoaringBitmap) {
        let (day, mut state) = (cold.object.day, self.replicated.lock());
        if state.cold.state.days.get(&day).is_some_and(|current| current.object == cold.object) {
            state.cold.to_index.insert(day, Arc::new(series));
            self.request_checkpoint();
        }
    }
}

/// Returns a cold day into which the sample windows admit a sample of `rows`. Reads the rows only if the windows overlap a cold day.
pub(super) fn admitting_cold_day(state: &Replicated, rows: &WriteRows<'_>) -> Result<Option<Day>, Corruption> {
    let window_ms = state.limits.late_window_ms.max(state.limits.out_of_order_window_ms).min(state.limits.retention_ms);
    let admitted_ms = state.time_ms.saturating_sub(window_ms)..=state.accepted_until_ms();
    if state.cold.state.days_in(*admitted_ms.start(), *admitted_ms.end()).next().is_none() {
        return Ok(None);
    }
    let mut found = None;
    rows.for_each_timestamp(|t| {
        if found.is_none() && admitted_ms.contains(&t) && state.cold.holds(t) {
            found = Day::of(t);
        }
    })?;
    Ok(found)
}
