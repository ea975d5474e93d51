//! Undoes pending deletes, or makes them final (`invariants.md` C14).

use super::apply::Fault;
use super::delete::SECTION_SERIES;
use super::judge::settled;
use super::{DayVersion, Shard};
use crate::entry::Settlement;
use crate::head::{Decoded, Head};
use crate::select::select;
use crate::shard::locks::RwLockWriteGuard;
use crate::state::{Replicated, Tombstone};
use model::SeriesId;
use std::collections::BTreeSet;

impl Shard {
    /// The removals whose deletes wait for a `Settle` entry. Does not wait for apply.
    #[must_use]
    pub fn pending_removals(&self) -> BTreeSet<u64> {
        self.hidden().0.iter().filter_map(Tombstone::pending_removal).collect()
    }

    /// Applies a `Settle` entry. An undo is O(series that match), and reads the newest sample of those that have got no later one.
    pub(super) fn settle(&self, state: &mut Replicated, settlement: &Settlement, log_index: u64) -> Result<(), Fault> {
        let undone = state.tombstones.settle(settlement, log_index);
        for tombstone in &undone {
            let Tombstone { first_ms, last_ms, .. } = *tombstone;
            self.head.write().forget_ended(first_ms, last_ms);
            self.reveal_in_head(state, tombstone)?;
            state.day_versions.delete(first_ms, last_ms, DayVersion { index: log_index, time_ms: state.time_ms }, state.rules_version);
            state.cold.restart_thaws(first_ms, last_ms);
        }
        self.told.all(state);
        undone.iter().for_each(|tombstone| self.journal.changes.lock().note(tombstone.first_ms, tombstone.last_ms, log_index));
        self.note_change();
        // Compaction acts only on what a checkpoint holds.
        self.request_checkpoint();
        Ok(())
    }

    /// Seals the chunks that may have samples which were written again, so that the next checkpoint brings them into parts.
    fn reveal_in_head(&self, state: &Replicated, tombstone: &Tombstone) -> Result<(), Fault> {
        let Ok(matching) = select(&*self.index.read(), &tombstone.matchers);
        let mut head = self.head.write();
        for (done, sid) in matching.iter().enumerate() {
            if done % SECTION_SERIES == SECTION_SERIES - 1 {
                RwLockWriteGuard::bump(&mut head);
            }
            let Some(slot) = head.slot_of_sid(sid) else { continue };
            head.change(slot, |line| line.seal_until(tombstone.last_ms));
            self.restore_newest(state, &mut head, slot)?;
        }
        Ok(())
    }

    /// Gives a series the content of its newest sample back, if that counts as deleted and is visible again.
    fn restore_newest(&self, state: &Replicated, head: &mut Head, slot: u32) -> Result<(), Fault> {
        let Some((series, line)) = head.series(slot).zip(head.line(slot)) else { return Ok(()) };
        let deleted_ms = line.newest_sample().filter(|newest| newest.is_deleted).map(|newest| newest.timestamp_ms);
        // Replicas need not agree on the samples of cold or dropped days.
        let Some(t) = deleted_ms.filter(|t| *t >= state.dropped_before_ms && !state.cold.holds(*t)) else { return Ok(()) };
        let mut scratch = Decoded::default();
        let mut found = None;
        for since in state.tombstones.at(t, || self.labels_of_series(series)).search_order(t) {
            found = match settled(line.search(t, since, &mut scratch)?) {
                Some(in_head) => in_head,
                None => self.store().view().lookup(SeriesId(series.sid), series.metric, t, since)?,
            };
            if found.is_some() {
                break;
            }
        }
        if let Some(content) = found {
            head.change(slot, |line| line.restore_newest(content));
        }
        Ok(())
    }
}
