//! Snapshots being sent: what they keep of the log, and the checkpoint with which an interrupted one can go on.

use crate::snapshot::SnapshotView;
use crate::state_machine::SnapshotSource;
use model::ReplicaId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// How long a finished transfer still holds the log: until the follower's progress is known.
const LINGER: Duration = Duration::from_secs(10);
/// A copy may keep log of its own size divided by this.
const COPY_TO_LOG: u64 = 10;

#[derive(Debug)]
struct Hold {
    index: u64,
    /// Set once the transfer ended.
    expires: Option<Instant>,
}

/// The log behind a snapshot that is being sent must stay, or the follower would need another one at once.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    holds: Mutex<Vec<(u64, Hold)>>,
    next: AtomicU64,
    /// The last entry known as purged.
    purged: AtomicU64,
    views: Mutex<Views>,
    /// The log that a copy may keep beyond the limits, from its first block until its receiver has caught up.
    copy_log_bytes: Mutex<Option<u64>>,
}

#[derive(Debug, Default)]
struct Views {
    /// What was opened last, while somebody has it.
    latest: Weak<SnapshotView>,
    /// The same, where a transfer has begun.
    kept: Option<Kept>,
}

impl Views {
    fn is_latest(&self, view: &Arc<SnapshotView>) -> bool {
        self.latest.upgrade().is_some_and(|latest| Arc::ptr_eq(&latest, view))
    }
}

/// A checkpoint that stays readable between transfers.
#[derive(Debug)]
struct Kept {
    view: Arc<SnapshotView>,
    /// Who has not taken all of it.
    receivers: BTreeSet<ReplicaId>,
    used: Instant,
}

/// Keeps the log after a snapshot while it is in flight and a little longer.
#[derive(Debug)]
pub(crate) struct TransferGuard {
    transfers: Arc<Transfers>,
    number: u64,
}

impl Transfers {
    /// Holds the log after `index`.
    pub(crate) fn begin(self: &Arc<Self>, index: u64) -> TransferGuard {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.holds.lock().push((number, Hold { index, expires: None }));
        TransferGuard { transfers: Arc::clone(self), number }
    }

    /// The lowest index held.
    pub(crate) fn lowest(&self, now: Instant) -> Option<u64> {
        let kept = self.views.lock().kept.as_ref().map(|kept| kept.view.durable.point.index);
        let mut holds = self.holds.lock();
        holds.retain(|(_, hold)| hold.expires.is_none_or(|expires| expires > now));
        holds.iter().map(|(_, hold)| hold.index).chain(kept).min()
    }

    /// The log is purged up to `index`: who takes a snapshot that ends before would lack what follows it.
    pub(crate) fn purged(&self, index: u64) {
        self.purged.fetch_max(index, Ordering::Relaxed);
        self.holds.lock().retain(|(_, hold)| hold.index >= index);
        let mut views = self.views.lock();
        if views.kept.as_ref().is_some_and(|kept| self.is_outdated(&kept.view)) {
            views.kept = None;
        }
    }

    fn is_outdated(&self, view: &SnapshotView) -> bool {
        view.durable.point.index < self.purged.load(Ordering::Relaxed)
    }

    /// The checkpoint that others take or have taken in part. Whoever needs one is given the same: nobody knows who asks, and only with that one
    /// can they go on.
    pub(crate) fn view(&self) -> Option<Arc<SnapshotView>> {
        self.views.lock().latest.upgrade().filter(|view| !self.is_outdated(view))
    }

    /// Opens another one, since there is none.
    pub(crate) fn open(&self, source: Box<dyn SnapshotSource>) -> Arc<SnapshotView> {
        let view = SnapshotView::new(source);
        self.views.lock().latest = Arc::downgrade(&view);
        view
    }

    /// A transfer begins. From now on the checkpoint stays readable until the receiver has all of it ([`Transfers::end`]) or it is given up. One
    /// that was given up already is read to the end of its transfer, no longer.
    pub(crate) fn keep(&self, view: &Arc<SnapshotView>, receiver: ReplicaId) {
        let mut views = self.views.lock();
        if !views.is_latest(view) || self.is_outdated(view) {
            return;
        }
        let before = views.kept.take().filter(|kept| Arc::ptr_eq(&kept.view, view));
        let mut receivers = before.map(|kept| kept.receivers).unwrap_or_default();
        receivers.insert(receiver);
        views.kept = Some(Kept { view: Arc::clone(view), receivers, used: Instant::now() });
        *self.copy_log_bytes.lock() = Some(view.bytes / COPY_TO_LOG);
    }

    /// Returns the log that a copy may keep beyond the limits, if there is one. It ends once nothing is sent and no replica `catches_up`.
    pub(crate) fn copy_log_bytes(&self, catches_up: impl FnOnce() -> bool) -> Option<u64> {
        let bytes = (*self.copy_log_bytes.lock())?;
        if self.lowest(Instant::now()).is_some() || catches_up() {
            return Some(bytes);
        }
        // A transfer holds the log before it sets this, so one that has begun meanwhile is seen.
        let holds = self.holds.lock();
        let mut copy = self.copy_log_bytes.lock();
        copy.take_if(|_| holds.is_empty());
        *copy
    }

    /// Takes note that a receiver takes blocks; false if the checkpoint is of no more use to it.
    pub(crate) fn goes_on(&self, view: &Arc<SnapshotView>) -> bool {
        if let Some(kept) = self.views.lock().kept.as_mut().filter(|kept| Arc::ptr_eq(&kept.view, view)) {
            kept.used = Instant::now();
        }
        !self.is_outdated(view)
    }

    /// This receiver will not go on with the checkpoint.
    pub(crate) fn end(&self, receiver: ReplicaId) {
        let mut views = self.views.lock();
        if let Some(kept) = &mut views.kept {
            kept.receivers.remove(&receiver);
            if kept.receivers.is_empty() {
                views.kept = None;
            }
        }
    }

    /// This checkpoint cannot be read or is of no use: who needs one is given another.
    pub(crate) fn forget(&self, view: &Arc<SnapshotView>) {
        let mut views = self.views.lock();
        if views.is_latest(view) {
            *views = Views::default();
        }
    }

    /// Nobody goes on with the checkpoint that is kept, and who needs one is given another.
    pub(crate) fn give_up(&self) {
        *self.views.lock() = Views::default();
    }

    /// When the kept checkpoint was used last, and the bytes on disk that are there only for it.
    pub(crate) fn kept(&self) -> Option<(Instant, u64)> {
        self.views.lock().kept.as_ref().map(|kept| (kept.used, kept.view.replaced_bytes()))
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        let expires = Instant::now() + LINGER;
        for (number, hold) in self.transfers.holds.lock().iter_mut() {
            if *number == self.number {
                hold.expires = Some(expires);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_machine::{AppliedEntry, StateMachine};
    use crate::testing::{Disk, KvMachine};
    use bytes::Bytes;
    use model::LogPoint;

    /// A checkpoint that ends with the entry at `index`.
    fn source(index: u64) -> Box<dyn SnapshotSource> {
        let machine = KvMachine::open(&Disk::new());
        let point = |index| LogPoint { term: 1, leader: ReplicaId(1), index };
        let entry = |index| AppliedEntry { point: point(index), membership: None, payload: Bytes::new() };
        machine.apply((0..=index).map(entry).collect()).unwrap();
        assert_eq!(machine.checkpoint(), Some(point(index)));
        machine.snapshot().unwrap().unwrap()
    }

    #[test]
    fn all_receivers_are_given_the_same_checkpoint_until_each_has_it() {
        let transfers = Transfers::default();
        let view = transfers.open(source(7));
        transfers.keep(&view, ReplicaId(2));
        transfers.keep(&transfers.view().unwrap(), ReplicaId(3));
        drop(view);
        transfers.end(ReplicaId(2));
        assert_eq!(transfers.view().map(|view| view.durable.point.index), Some(7), "replica 3 may go on with it");
        assert_eq!(transfers.lowest(Instant::now()), Some(7), "and will need the log behind it");
        transfers.end(ReplicaId(3));
        assert!(transfers.view().is_none());
        assert_eq!(transfers.lowest(Instant::now()), None);
    }

    #[test]
    fn checkpoint_is_of_no_use_once_the_log_behind_it_is_purged() {
        let transfers = Transfers::default();
        let view = transfers.open(source(7));
        transfers.keep(&view, ReplicaId(2));
        transfers.purged(7);
        assert!(transfers.goes_on(&view) && transfers.view().is_some());
        transfers.purged(8);
        assert!(!transfers.goes_on(&view) && transfers.view().is_none());
        assert_eq!(transfers.kept(), None);
    }

    #[test]
    fn transfer_of_an_older_checkpoint_leaves_the_newer_one_to_others() {
        let transfers = Transfers::default();
        let old = transfers.open(source(7));
        transfers.keep(&old, ReplicaId(2));
        transfers.give_up();
        let new = transfers.open(source(9));
        transfers.keep(&new, ReplicaId(3));
        transfers.keep(&old, ReplicaId(2));
        transfers.forget(&old);
        assert_eq!(transfers.lowest(Instant::now()), Some(9), "the older one is not kept again");
        assert!(transfers.view().is_some_and(|view| Arc::ptr_eq(&view, &new)));
        transfers.forget(&new);
        assert!(transfers.view().is_none() && transfers.kept().is_none());
    }

    #[test]
    fn log_is_held_during_a_transfer_and_a_little_longer() {
        let transfers = Arc::new(Transfers::default());
        let (far, near) = (transfers.begin(10), transfers.begin(4));
        assert_eq!(transfers.lowest(Instant::now()), Some(4));
        drop(near);
        assert_eq!(transfers.lowest(Instant::now()), Some(4));
        let later = Instant::now() + LINGER + LINGER;
        assert_eq!(transfers.lowest(later), Some(10));
        drop(far);
        assert_eq!(transfers.lowest(Instant::now()), Some(10));
        assert_eq!(transfers.lowest(later), None);
    }
}
