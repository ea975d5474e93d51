//! Frees series whose samples have all expired or been deleted.
//!
//! Replicas compact at different times, so none may decide alone that a series is gone (`invariants.md` C1, C4):
//!
//! 1. The leader searches for series without samples, and names them in a `ForgetSeries` entry.
//! 2. From that entry on, their IDs are unknown to apply, and their labels begin new series. What a replica still holds of them is hidden
//!    by tombstones or lies in dropped days.
//! 3. Each replica removes them from its head once older read views have ended, and from its manifest once a checkpoint covers the entry
//!    and no index lists them.
//! 4. It deletes their records once no view lists them. Until the files are compacted, the IDs stay in the checkpoint, so that a restart
//!    finishes the work.

use super::Shard;
use crate::entry::ForgetSeries;
use crate::error::StoreError;
use crate::head::Head;
use crate::postings::Index;
use crate::select::Source;
use crate::state::Replicated;
use crate::store::StoredPart;
use bytes::Bytes;
use model::Timestamp;
use roaring::RoaringBitmap;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// Slots that one section of the head's lock handles.
const SECTION_SLOTS: u32 = 4096;
/// Disk space that deleting the records of a series takes until the next compaction.
const DELETE_BYTES: u64 = 64;

/// Shared by the read views that were opened between two `ForgetSeries` entries. The second entry sets it to the next series ID. These
/// views ignore later series, because they may still see the forgotten series with the same labels.
pub(crate) type IdLimit = Arc<OnceLock<u32>>;

/// How far this replica is with freeing series. This is not replicated state.
#[derive(Debug, Default)]
pub(super) struct Cleanup {
    /// Whether a search has begun since series could last have lost their samples.
    is_searched: bool,
    found: Found,
    /// Log index of the last `ForgetSeries` entry since the start.
    forgotten_at: u64,
    /// Forgotten series that stay in the head for older views, oldest first.
    in_head: VecDeque<(IdLimit, Vec<u32>)>,
    /// Whether the manifest lists only those forgotten series that an index needs.
    is_unlisted: bool,
    /// Forgotten series whose records are deleted.
    deleted: RoaringBitmap,
}

/// The series that had no samples at the last search.
#[derive(Debug, Default)]
struct Found {
    sids: RoaringBitmap,
    /// Parts with this number or a higher one came after the search.
    next_part: u64,
    /// The search ignored earlier days.
    dropped_before_ms: Timestamp,
}

impl Cleanup {
    /// Notes that samples have left parts or the days that are kept.
    pub(super) fn note_removal(&mut self) {
        (self.is_searched, self.is_unlisted) = (false, false);
    }

    pub(super) fn has_series_in_head(&self) -> bool {
        !self.in_head.is_empty()
    }

    pub(super) fn has_forgotten_since(&self, log_index: u64) -> bool {
        self.forgotten_at > log_index
    }
}

impl Shard {
    /// Whether the leader should call [`Shard::search_empty_series`].
    #[must_use]
    pub fn wants_series_search(&self) -> bool {
        let is_searched = self.removals.cleanup.lock().is_searched;
        !is_searched && self.store().view().quarantined().next().is_none()
    }

    /// Searches for series without samples. Reads the directory of every index segment, while apply goes on.
    ///
    /// # Errors
    /// A segment cannot be read. The search is then still due.
    pub fn search_empty_series(&self) -> Result<(), StoreError> {
        let _alone = self.checkpoints.writer.lock();
        self.removals.cleanup.lock().is_searched = true;
        let (_, dropped_before_ms) = self.hidden();
        let (with_samples, others) = self.split_head(dropped_before_ms);
        let view = self.store().view();
        let indexed = view.indexed(|part| part.day.first_ms() >= dropped_before_ms);
        let indexed = indexed.inspect_err(|_| self.removals.cleanup.lock().is_searched = false)?;
        let found = (others | view.listed_series()) - with_samples - indexed;
        let state = self.replicated.lock();
        self.removals.cleanup.lock().found = Found { sids: found - &*state.forgotten, next_part: view.next_part(), dropped_before_ms };
        Ok(())
    }

    /// Whether the leader should propose [`Shard::forget_series_entry`].
    #[must_use]
    pub fn has_empty_series(&self) -> bool {
        !self.removals.cleanup.lock().found.sids.is_empty()
    }

    /// Returns the entry that forgets the series that the search found and that still have no samples. It takes effect only if the shard
    /// accepts no sample between this call and the entry, so the leader holds writes back. O(series in the head).
    ///
    /// # Errors
    /// A segment that was written since the search cannot be read. The search is then due again.
    pub fn forget_series_entry(&self) -> Result<Option<Bytes>, StoreError> {
        let (samples, dropped_before_ms, incarnation, mut found) = {
            let state = self.replicated.lock();
            let found = std::mem::take(&mut self.removals.cleanup.lock().found);
            (state.samples, state.dropped_before_ms, self.readers.incarnation(), found)
        };
        if dropped_before_ms < found.dropped_before_ms {
            // Time has stepped back, and the days that the search ignored take samples again.
            self.removals.cleanup.lock().is_searched = false;
            return Ok(None);
        }
        // The head comes first: chunks leave it only after the manifest lists them.
        found.sids -= self.split_head(dropped_before_ms).0;
        let is_new = |part: &StoredPart| part.id >= found.next_part && part.day.first_ms() >= dropped_before_ms;
        let indexed = self.store().view().indexed(is_new).inspect_err(|_| self.removals.cleanup.lock().is_searched = false)?;
        found.sids -= indexed;
        found.dropped_before_ms = dropped_before_ms;
        let entry = (!found.sids.is_empty()).then(|| ForgetSeries { samples, sids: found.sids.clone() }.encode());
        let _state = self.replicated.lock();
        if incarnation != self.readers.incarnation() {
            return Ok(None);
        }
        // They stay until an entry has taken effect, unless a later search has finished meanwhile.
        let mut cleanup = self.removals.cleanup.lock();
        if cleanup.found.sids.is_empty() {
            cleanup.found = found;
        }
        Ok(entry)
    }

    /// Returns the series whose chunks in the head may hold samples from `first_ms` on, and the other series of the head.
    fn split_head(&self, first_ms: Timestamp) -> (RoaringBitmap, RoaringBitmap) {
        let (mut with_samples, mut others) = (RoaringBitmap::new(), RoaringBitmap::new());
        let _pinned = self.readers.pin_slots();
        let slots = self.head.read().slot_count();
        for from in (0..slots).step_by(SECTION_SLOTS as usize) {
            let head = self.head.read();
            for slot in from..slots.min(from.saturating_add(SECTION_SLOTS)) {
                let (Some(series), Some(line)) = (head.series(slot), head.line(slot)) else { continue };
                let is_empty = line.is_all_stored() || line.latest_ms().is_some_and(|t| t < first_ms);
                if is_empty { &mut others } else { &mut with_samples }.insert(series.sid);
            }
        }
        (with_samples, others)
    }

    /// Applies a `ForgetSeries` entry. O(series in the head).
    pub(super) fn forget_series(&self, state: &mut Replicated, ForgetSeries { samples, mut sids }: ForgetSeries, log_index: u64) {
        sids.remove_range(state.next_sid..);
        if samples != state.samples || sids.is_empty() {
            return;
        }
        let in_head: Vec<u32> = (&sids & self.index.read().all()).iter().collect();
        for section in in_head.chunks(SECTION_SLOTS as usize) {
            let mut head = self.head.write();
            section.iter().for_each(|sid| head.detach(*sid));
        }
        self.head.write().forget_ended_series(&sids);
        if state.exemplars.iter().any(|exemplar| sids.contains(exemplar.sid)) {
            state.exemplars = Arc::new(state.exemplars.without(|exemplar| sids.contains(exemplar.sid)));
        }
        if let Some(rest) = state.kept.without(&sids) {
            state.kept = Arc::new(rest);
        }
        *Arc::make_mut(&mut state.forgotten) |= &sids;
        self.count_active(state);
        let older_views = self.readers.take_id_limit();
        older_views.get_or_init(|| state.next_sid);
        {
            let mut cleanup = self.removals.cleanup.lock();
            cleanup.found.sids -= sids;
            (cleanup.forgotten_at, cleanup.is_unlisted) = (log_index, false);
            cleanup.in_head.push_back((older_views, in_head));
        }
        self.remove_forgotten_from_head(state);
        self.request_checkpoint();
    }

    /// Removes the forgotten series that no view needs from the head. Holding the state keeps apply out.
    pub(super) fn remove_forgotten_from_head(&self, _state: &Replicated) {
        loop {
            let next = self.removals.cleanup.lock().in_head.pop_front_if(|(views, _)| Arc::strong_count(views) == 1);
            let Some((_, sids)) = next else { return };
            for section in sids.chunks(SECTION_SLOTS as usize) {
                remove_from_head(&mut self.head.write(), &mut self.index.write(), section.iter().copied());
                // The last checkpoint has their labels.
                self.request_checkpoint();
            }
        }
    }

    /// Frees what views, checkpoints and compactions no longer need: replaced parts, samples of cold days, tombstones that are carried
    /// out, and forgotten series. It writes at most about `room_bytes`. Returns whether it deleted series records. Blocks on the disk, and checkpoints wait for it.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] once `stop` is set, or the store cannot be read or written. A later call continues.
    pub fn clean_up(&self, room_bytes: u64, stop: &AtomicBool) -> Result<bool, StoreError> {
        let Some(_alone) = self.checkpoints.writer.try_lock().filter(|_| !self.is_halted()) else { return Ok(false) };
        let store = self.store();
        store.reclaim()?;
        let released = self.release_cold_days(stop);
        self.remove_forgotten_from_head(&self.replicated.lock());
        self.forget_tombstones();
        released?;
        // A replay from the last checkpoint needs every series that was known there.
        let durable = store.point().map_or(0, |point| point.index);
        let (forgotten, is_unlisted) = {
            let mut state = self.replicated.lock();
            let mut cleanup = self.removals.cleanup.lock();
            if !cleanup.deleted.is_empty() && !store.awaits_compaction() {
                *Arc::make_mut(&mut state.forgotten) -= std::mem::take(&mut cleanup.deleted);
            }
            if state.forgotten.is_empty() || cleanup.has_forgotten_since(durable) || cleanup.has_series_in_head() {
                return Ok(false);
            }
            (&*state.forgotten - &cleanup.deleted, std::mem::replace(&mut cleanup.is_unlisted, true))
        };
        if !is_unlisted {
            let unlisted = store.unlist_series(&forgotten);
            if store.is_retired() {
                self.halted.store(true, Ordering::SeqCst);
            }
            unlisted.inspect_err(|_| self.removals.cleanup.lock().is_unlisted = false)?;
        }
        let unused = forgotten - store.held_series();
        if unused.is_empty() || unused.len() * DELETE_BYTES > room_bytes {
            return Ok(false);
        }
        store.delete_records(&unused, stop)?;
        tracing::info!(shard = %self.id, series = unused.len(), "records of series without samples deleted");
        self.removals.cleanup.lock().deleted |= unused;
        Ok(true)
    }

    /// Whether apply has stopped in the middle of an entry. Waits for an entry that is being applied.
    fn is_halted(&self) -> bool {
        let _state = self.replicated.lock();
        self.halted.load(Ordering::SeqCst)
    }
}

/// Removes those of `sids` that are in the head.
pub(super) fn remove_from_head(head: &mut Head, index: &mut Index, sids: impl Iterator<Item = u32>) {
    for sid in sids {
        let Some(slot) = head.slot_of_sid(sid) else { continue };
        if let Some(series) = head.series(slot) {
            index.remove(sid, series.pairs);
        }
        head.remove(slot);
    }
}
