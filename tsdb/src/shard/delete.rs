//! Deletes (`invariants.md` C14) and the end of days that are older than retention (C5).

use super::Shard;
use crate::entry::{Delete, RulesVersion};
use crate::error::StoreError;
use crate::select::select;
use crate::shard::locks::RwLockWriteGuard;
use crate::state::{Replicated, StoredExemplar, Tombstone, Undoable};
use crate::store::Day;
use crate::store::rewrite::RECORDS_AT_ONCE;
use crate::verdict::PartVerdict;
use model::{Labels, Matcher, Timestamp};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Series whose chunks one section of the head's lock cuts.
pub(super) const SECTION_SERIES: usize = 1024;

/// Deletes that a shard keeps in mind before it takes no further ones: a rewrite of the parts they touch makes room.
pub const TOMBSTONES_MAX: usize = 1024;

impl Shard {
    /// Hides what was written so far into the delete's interval; in memory, O(series that match).
    ///
    /// Gives a verdict with a stale row, and hides nothing, if the shard's map has a generation in
    /// the delete's interval that the asker does not know. With the ID of a `removal`, it can be undone.
    pub(super) fn delete(&self, state: &mut Replicated, delete: Delete, removal: Option<u64>, log_index: u64) -> Option<PartVerdict> {
        let Delete { known_revision, first_ms, last_ms, matcher_sets } = delete;
        if state.map.is_newer_than(known_revision, first_ms, last_ms) {
            return Some(PartVerdict { stale_rows: vec![0], ..PartVerdict::default() });
        }
        let (content_first, content_last) = state.bounds?;
        let first_ms = first_ms.max(content_first).max(state.dropped_before_ms);
        let last_ms = last_ms.min(content_last);
        if first_ms > last_ms || matcher_sets.is_empty() {
            return None;
        }
        self.head.write().forget_ended(first_ms, last_ms);
        for matchers in matcher_sets {
            self.cut_chunks(&matchers, first_ms, last_ms);
            let undoable = removal.map(Undoable::pending);
            state.tombstones.push(Tombstone { matchers, first_ms, last_ms, log_index, time_ms: state.time_ms, undoable });
        }
        state.day_versions.delete(first_ms, last_ms, super::DayVersion { index: log_index, time_ms: state.time_ms }, state.rules_version);
        state.cold.restart_thaws(first_ms, last_ms);
        // Readers learn of it only now: whoever knows of the delete finds no chunk that reaches across it.
        self.told.all(state);
        self.journal.changes.lock().note(first_ms, last_ms, log_index);
        self.note_change();
        None
    }

    /// Removes the exemplars that a delete covers, which may lie outside the time of all samples. O(exemplars), and reads the labels of
    /// their series that have left the head.
    pub(super) fn delete_exemplars(&self, state: &mut Replicated, delete: &Delete) -> Result<(), StoreError> {
        if state.rules_version < RulesVersion::V5 || state.map.is_newer_than(delete.known_revision, delete.first_ms, delete.last_ms) {
            return Ok(());
        }
        let is_in_range = |exemplar: &StoredExemplar| (delete.first_ms..=delete.last_ms).contains(&exemplar.timestamp_ms);
        let is_selected = |labels: &Labels| delete.matcher_sets.iter().any(|set| set.iter().all(|matcher| matcher.matches_labels(labels)));
        let candidates: RoaringBitmap =
            state.exemplars.iter().filter(|exemplar| is_in_range(exemplar)).map(|exemplar| exemplar.sid).collect();
        let mut selected = RoaringBitmap::new();
        let mut evicted = Vec::new();
        for sid in candidates - self.unselected_in_head(&delete.matcher_sets) {
            let head = self.head.read();
            match head.slot_of_sid(sid) {
                Some(slot) => selected.extend(is_selected(&self.labels_in_head(&head, slot)).then_some(sid)),
                None => evicted.push(sid),
            }
        }
        let view = self.store().view();
        evicted.retain(|sid| view.lists_series(*sid));
        for sids in evicted.chunks(RECORDS_AT_ONCE) {
            selected.extend(sids.iter().zip(view.records(sids)?).filter(|(_, record)| is_selected(&record.labels)).map(|(sid, _)| *sid));
        }
        if !selected.is_empty() {
            state.exemplars = Arc::new(state.exemplars.without(|exemplar| is_in_range(exemplar) && selected.contains(exemplar.sid)));
            self.note_change();
        }
        Ok(())
    }

    fn cut_chunks(&self, matchers: &[Matcher], first_ms: Timestamp, last_ms: Timestamp) {
        let Ok(matching) = select(&*self.index.read(), matchers);
        let mut head = self.head.write();
        for (done, sid) in matching.iter().enumerate() {
            if done % SECTION_SERIES == SECTION_SERIES - 1 {
                RwLockWriteGuard::bump(&mut head);
            }
            let Some(slot) = head.slot_of_sid(sid) else { continue };
            head.change(slot, |line| line.delete(first_ms, last_ms));
            head.note_deleted(slot);
        }
    }

    /// Drops the days before `before_ms`, but never the current one: at once for readers and verdicts; the checkpoint that is
    /// then due lets go of their parts.
    pub(super) fn drop_days(&self, state: &mut Replicated, before_ms: Timestamp, log_index: u64) {
        let Some(day) = Day::of(before_ms.min(state.time_ms)) else { return };
        let before_ms = day.first_ms();
        if before_ms <= state.dropped_before_ms {
            return;
        }
        let from_ms = state.bounds.map_or(before_ms, |(first, _)| first).max(state.dropped_before_ms);
        state.dropped_before_ms = before_ms;
        state.day_versions.drop_before(day);
        Arc::make_mut(&mut state.import_sources).drop_before(before_ms);
        Arc::make_mut(&mut state.families).expire(before_ms);
        state.cold.drop_before(day, state.time_ms);
        self.journal.imports.lock().drop_days_before(day);
        state.tombstones.retain(|tombstone| tombstone.last_ms >= before_ms);
        if let Some(meter) = &mut state.meter {
            meter.stored.retain(|kept, _| *kept >= day.0);
        }
        self.told.all(state);
        if from_ms < before_ms {
            self.journal.changes.lock().note(from_ms, before_ms - 1, log_index);
        }
        self.note_change();
        self.removals.cleanup.lock().note_removal();
        self.request_checkpoint();
    }

    /// Accepts samples again for the dropped days that are within the retention. Replicas differ in what they still hold of these days, so
    /// a delete keeps it hidden.
    pub(super) fn reopen_dropped_days(&self, state: &mut Replicated, log_index: u64) {
        let kept_from_ms = Day::of(state.time_ms.saturating_sub(state.limits.retention_ms)).map_or(0, Day::first_ms);
        state.once_dropped_before_ms = state.once_dropped_before_ms.min(kept_from_ms);
        if kept_from_ms < state.dropped_before_ms {
            let last_ms = std::mem::replace(&mut state.dropped_before_ms, kept_from_ms) - 1;
            let everything = Delete { known_revision: u64::MAX, first_ms: kept_from_ms, last_ms, matcher_sets: vec![Vec::new()] };
            self.delete(state, everything, None, log_index);
        }
    }

    /// Lets imports fill the dropped days that a raised retention covers.
    pub(super) fn reopen_for_imports(&self, state: &mut Replicated, log_index: u64) {
        let dropped_before_ms = state.dropped_before_ms;
        let known_from_ms = state.known_from_ms();
        self.reopen_dropped_days(state, log_index);
        state.once_dropped_before_ms = known_from_ms;
        state.bounds = state.bounds.map(|(first_ms, last_ms)| (first_ms.max(dropped_before_ms).min(last_ms), last_ms));
    }

    /// The time before which the leader should propose to drop everything, if there are whole days older than retention.
    #[must_use]
    pub fn wants_drop_day(&self, now_ms: Timestamp) -> Option<Timestamp> {
        let before_ms = Day::of(now_ms.saturating_sub(self.limits().retention_ms))?.first_ms();
        let (_, dropped_before_ms) = self.told.hidden();
        // Of samples that are all deleted there is no part left, and they count as stored until their day goes.
        let oldest_ms = self.oldest_day_ms().into_iter().chain(self.told.stored_since_ms()).min()?;
        (before_ms > dropped_before_ms && oldest_ms < before_ms).then_some(before_ms)
    }

    /// The size of the parts of each day that has not been dropped.
    #[must_use]
    pub fn bytes_by_day(&self) -> BTreeMap<Day, u64> {
        let (_, dropped_before_ms) = self.told.hidden();
        let mut days = BTreeMap::new();
        for part in self.store().view().parts().iter().filter(|part| part.day.first_ms() >= dropped_before_ms) {
            *days.entry(part.day).or_default() += part.bytes;
        }
        days
    }

    /// A time before which the shard has no sample, unless it has never had one. Deletes do not raise it.
    #[must_use]
    pub fn oldest_sample_ms(&self) -> Option<Timestamp> {
        let state = self.replicated.lock();
        state.bounds.map(|(first_ms, _)| first_ms.max(state.kept_from_ms()))
    }

    /// Whether a delete with so many sets of matchers may be proposed.
    #[must_use]
    pub fn takes_deletes(&self, sets: usize) -> bool {
        self.told.hidden().0.len().saturating_add(sets) <= TOMBSTONES_MAX
    }

    /// The first day that parts or objects hold.
    fn oldest_day_ms(&self) -> Option<Timestamp> {
        let local = self.store().view().parts().first().map(|part| part.day);
        local.into_iter().chain(self.cold().days.keys().next().copied()).min().map(Day::first_ms)
    }
}
