//! The memory that series take in the head: how much it is, and freeing it early.

use super::Shard;
use super::apply::SWEEP_SLOTS;
use crate::head::Line;
use crate::state::{Replicated, is_on};
use model::Timestamp;
use std::sync::atomic::Ordering;

/// Early eviction asks for a checkpoint if that frees one in this many of the head's series.
const CHECKPOINT_FRACTION: u64 = 16;

/// Shorter chunks are not sealed early, because they would free little and compress badly.
const LONG_CHUNK_SAMPLES: usize = 16;

/// Bytes of a head that no checkpoint frees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesMemory {
    /// Slots, labels, the index and HA elections. These grow only with new series and senders.
    pub label_bytes: u64,
    /// Open chunks, out-of-order samples, and the lists of late samples that wait to be forwarded.
    pub sample_bytes: u64,
}

impl SeriesMemory {
    /// The sum of both parts.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.label_bytes + self.sample_bytes
    }
}

impl Shard {
    /// Estimates the memory of this replica's series. It differs between replicas.
    #[must_use]
    pub fn series_memory(&self) -> SeriesMemory {
        let (all, samples, sealed) = self.with_head(|head| (head.bytes(), head.sample_bytes, head.sealed_bytes));
        let unsent = self.told.forwarding_bytes.load(Ordering::Acquire);
        let elections = self.told.election_bytes();
        SeriesMemory { label_bytes: all - samples + self.index.read().bytes() + elections, sample_bytes: samples - sealed + unsent }
    }

    /// Estimates the memory of its exemplars.
    #[must_use]
    pub fn exemplar_bytes(&self) -> u64 {
        self.told.exemplar_bytes.load(Ordering::Acquire)
    }

    /// Seals the open chunks of up to `series_max` series that take at least the average, and makes a checkpoint due. Returns their bytes.
    ///
    /// No entry depends on where a chunk ends (`invariants.md` C1), so each replica does this when its own node is short of memory.
    pub fn seal_long_chunks(&self, series_max: u64) -> u64 {
        let (slots, mean_bytes) = self.with_head(|head| (head.slot_count(), (head.sample_bytes - head.sealed_bytes) / head.live().max(1)));
        let is_long =
            |line: &&Line| line.open().is_some_and(|(open, _)| open.len() >= LONG_CHUNK_SAMPLES) && line.open_bytes() >= mean_bytes;
        let (mut series, mut bytes) = (0, 0);
        for from in (0..slots).step_by(SWEEP_SLOTS as usize) {
            let _between_entries = self.replicated.lock();
            let mut head = self.head.write();
            for slot in from..slots.min(from.saturating_add(SWEEP_SLOTS)) {
                if let Some(line) = head.line(slot).filter(|line| series < series_max && is_long(line)) {
                    (series, bytes) = (series + 1, bytes + line.open_bytes());
                    head.change(slot, Line::seal_open);
                }
            }
        }
        if series > 0 {
            self.request_checkpoint();
        }
        bytes
    }

    /// Estimates the distinct series that this replica, as the leader, has refused for lack of memory in the last minutes.
    #[must_use]
    pub fn refused_series(&self) -> u64 {
        self.leader.refused.lock().estimate(self.time_ms())
    }

    /// Applies an `EvictBefore` entry. Series with unflushed samples are sealed, and leave at such an entry after the next checkpoint.
    pub(super) fn evict_before(&self, state: &mut Replicated, time_ms: Timestamp, before_ms: Timestamp) {
        state.advance(time_ms);
        if let Some(meter) = &mut state.meter {
            meter.evicted_before_ms = meter.evicted_before_ms.max(Some(before_ms.min(state.time_ms)));
        }
        self.count_active(state);
        self.seal_out_of_order();
        let before_ms = state.ended_before_ms();
        self.evict_early(state, |_, latest_ms| latest_ms < before_ms);
    }

    /// Applies an `EvictMoved` entry, in the same two steps. The series that leave are not active here, so the count stays.
    pub(super) fn evict_moved(&self, state: &mut Replicated, time_ms: Timestamp, rev: u64) {
        state.advance(time_ms);
        self.count_moved(state);
        if let Some(here) = state.map.covering(state.time_ms).filter(|here| here.rev == rev) {
            self.evict_early(state, |placement, latest_ms| latest_ms < here.from_ms && !is_on(here, self.id, placement));
        }
    }

    /// The number of early evictions since the replica was opened. Each one outdates the results of [`Shard::possibly_continuing`].
    #[must_use]
    pub fn early_evictions(&self) -> u64 {
        self.removals.early_evictions.load(Ordering::SeqCst)
    }

    fn evict_early(&self, state: &Replicated, is_idle: impl Fn(u64, Timestamp) -> bool) {
        self.release_listed();
        // These series are not expected back, so the head keeps no record of them.
        self.evict(state, is_idle, |head, slot| _ = head.remove(slot));
        self.told.time(state);
        self.removals.early_evictions.fetch_add(1, Ordering::SeqCst);
        self.pack();
        let head = self.head.read();
        let unflushed = (0..head.slot_count()).filter_map(|slot| head.line(slot)).filter(|line| waits_for_checkpoint(line)).count();
        let is_due = unflushed as u64 > head.live() / CHECKPOINT_FRACTION;
        drop(head);
        self.checkpoints.since.lock().blocks_eviction |= is_due;
    }

    /// Turns the out-of-order samples of all series into chunks, which a checkpoint frees.
    fn seal_out_of_order(&self) {
        let slots = self.head.read().slot_count();
        for from in (0..slots).step_by(SWEEP_SLOTS as usize) {
            let mut head = self.head.write();
            for slot in from..slots.min(from.saturating_add(SWEEP_SLOTS)) {
                if head.line(slot).is_some_and(|line| line.out_of_order().is_some()) {
                    head.change(slot, Line::seal_out_of_order);
                }
            }
        }
    }

    /// Moves the series into the lowest slots, because only whole pages of slots can be freed. Does nothing while a checkpoint or a scan
    /// relies on the slots.
    fn pack(&self) {
        let guards = (
            self.checkpoints.writer.try_lock(),
            self.checkpoints.listed.try_lock().filter(|listed| listed.is_empty()),
            self.readers.try_move_slots(),
        );
        let (Some(_), Some(_), Some(_)) = &guards else { return };
        let (live, slots) = self.with_head(|head| (head.live(), head.slot_count()));
        for from in (0..slots).step_by(SWEEP_SLOTS as usize) {
            let (mut head, to) = (self.head.write(), slots.min(from.saturating_add(SWEEP_SLOTS)));
            (from..to).filter(|slot| u64::from(*slot) >= live).for_each(|slot| head.move_to_lowest_slot(slot));
            head.give_up_pages(from, to);
        }
    }
}

/// Whether the line has sealed chunks that no part holds yet.
fn waits_for_checkpoint(line: &Line) -> bool {
    !line.unlisted().is_empty()
}
