//! Locks that panic if a thread takes them out of order.

use super::{LAST, WRITER};
use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

thread_local! {
    static HELD: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The entry of one guard in [`HELD`].
#[derive(Debug)]
struct HeldRank(u8);

impl HeldRank {
    #[track_caller]
    fn in_order(rank: u8, may_repeat: bool) -> Self {
        let highest = HELD.with_borrow(|held| held.iter().copied().max());
        assert!(highest < Some(rank) || (may_repeat && highest == Some(rank)), "lock of rank {rank} taken after one of rank {highest:?}");
        Self::any(rank)
    }

    /// For a lock that was taken without waiting, which cannot deadlock.
    fn any(rank: u8) -> Self {
        HELD.with_borrow_mut(|held| held.push(rank));
        Self(rank)
    }
}

impl Drop for HeldRank {
    fn drop(&mut self) {
        HELD.with_borrow_mut(|held| held.iter().position(|rank| *rank == self.0).map(|at| held.swap_remove(at)));
    }
}

#[derive(Debug)]
pub(crate) struct RankedGuard<G> {
    rank: Option<HeldRank>,
    guard: G,
}

pub(crate) type MutexGuard<'a, T> = RankedGuard<parking_lot::MutexGuard<'a, T>>;
pub(crate) type RwLockReadGuard<'a, T> = RankedGuard<parking_lot::RwLockReadGuard<'a, T>>;
pub(crate) type RwLockWriteGuard<'a, T> = RankedGuard<parking_lot::RwLockWriteGuard<'a, T>>;

impl<G: Deref> Deref for RankedGuard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for RankedGuard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.guard
    }
}

impl<T> RwLockWriteGuard<'_, T> {
    pub(crate) fn bump(this: &mut Self) {
        this.rank = this.rank.take().map(|held| held.0).map(|rank| HeldRank::in_order(rank, false));
        parking_lot::RwLockWriteGuard::bump(&mut this.guard);
    }

    pub(crate) fn unlocked<R>(this: &mut Self, work: impl FnOnce() -> R) -> R {
        let rank = this.rank.take().map(|held| held.0);
        let result = parking_lot::RwLockWriteGuard::unlocked(&mut this.guard, work);
        this.rank = rank.map(|rank| HeldRank::in_order(rank, false));
        result
    }
}

#[derive(Debug, Default)]
pub(crate) struct Mutex<T, const RANK: u8 = LAST>(parking_lot::Mutex<T>);

impl<T, const RANK: u8> Mutex<T, RANK> {
    #[track_caller]
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        RankedGuard { rank: Some(HeldRank::in_order(RANK, RANK == WRITER)), guard: self.0.lock() }
    }

    pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        self.0.try_lock().map(|guard| RankedGuard { rank: Some(HeldRank::any(RANK)), guard })
    }

    pub(crate) fn is_locked(&self) -> bool {
        self.0.is_locked()
    }
}

#[derive(Debug, Default)]
pub(crate) struct RwLock<T, const RANK: u8 = LAST>(parking_lot::RwLock<T>);

impl<T, const RANK: u8> RwLock<T, RANK> {
    pub(crate) fn new(value: T) -> Self {
        Self(parking_lot::RwLock::new(value))
    }

    #[track_caller]
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, T> {
        RankedGuard { rank: Some(HeldRank::in_order(RANK, false)), guard: self.0.read() }
    }

    #[track_caller]
    pub(crate) fn read_recursive(&self) -> RwLockReadGuard<'_, T> {
        RankedGuard { rank: Some(HeldRank::in_order(RANK, true)), guard: self.0.read_recursive() }
    }

    #[track_caller]
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, T> {
        RankedGuard { rank: Some(HeldRank::in_order(RANK, false)), guard: self.0.write() }
    }

    pub(crate) fn try_write(&self) -> Option<RwLockWriteGuard<'_, T>> {
        self.0.try_write().map(|guard| RankedGuard { rank: Some(HeldRank::any(RANK)), guard })
    }
}

#[test]
#[should_panic(expected = "lock of rank 5 taken after one of rank Some(6)")]
fn the_head_cannot_be_locked_after_the_index() {
    let head = RwLock::<(), { super::HEAD }>::default();
    let index = RwLock::<(), { super::INDEX }>::default();
    drop((head.read(), index.read()));
    let _guards = (index.read(), head.read());
}
