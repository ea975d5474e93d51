//! What the readers of a shard hold, so that writers leave it alone.

use super::forget::IdLimit;
use super::locks::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard, SLOTS, VIEWS};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// Taken to open a view and to flip a checkpoint, so that a view sees the manifest before or after it.
    views: Mutex<OpenViews, VIEWS>,
    slots: RwLock<(), SLOTS>,
    incarnation: AtomicU64,
}

#[derive(Debug, Default)]
struct OpenViews {
    flips: u64,
    /// Their numbers, by the number of checkpoints flipped before each was opened.
    held: BTreeMap<u64, u32>,
    id_limit: IdLimit,
}

impl Readers {
    /// Registers a view, which `open` builds before the next flip. It gets the number for [`Self::release`].
    pub(crate) fn hold<T>(&self, open: impl FnOnce(u64, &IdLimit) -> T) -> T {
        let OpenViews { flips, held, id_limit } = &mut *self.views.lock();
        *held.entry(*flips).or_default() += 1;
        open(*flips, id_limit)
    }

    pub(crate) fn release(&self, flips: u64) {
        let held = &mut self.views.lock().held;
        held.entry(flips).and_modify(|count| *count -= 1);
        held.retain(|_, count| *count > 0);
    }

    /// Notes that a checkpoint has replaced the manifest, and returns the number of this flip.
    pub(super) fn flip(&self) -> u64 {
        let mut views = self.views.lock();
        views.flips += 1;
        views.flips
    }

    /// Whether every view that is held was opened after flip number `flip`.
    pub(super) fn all_opened_since(&self, flip: u64) -> bool {
        self.views.lock().held.keys().next().is_none_or(|oldest| *oldest >= flip)
    }

    /// Returns the limit that the views opened so far share. Later ones get a new one.
    pub(super) fn take_id_limit(&self) -> IdLimit {
        std::mem::take(&mut self.views.lock().id_limit)
    }

    /// Keeps every series in its slot, for a walk of the head in several sections.
    pub(crate) fn pin_slots(&self) -> RwLockReadGuard<'_, ()> {
        self.slots.read_recursive()
    }

    /// Returns the permission to move series, unless the slots are pinned.
    pub(super) fn try_move_slots(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        self.slots.try_write()
    }

    /// How often the data was replaced as a whole.
    pub(crate) fn incarnation(&self) -> u64 {
        self.incarnation.load(Ordering::SeqCst)
    }

    pub(super) fn note_replaced(&self) {
        self.incarnation.fetch_add(1, Ordering::SeqCst);
    }
}
