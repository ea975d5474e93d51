//! The order of a shard's locks. A thread takes only locks of a higher rank than those that it holds.
//!
//! The unit tests of this crate check that at every lock. Other builds use the plain locks.

#[cfg(test)]
mod checked;

#[cfg(test)]
pub(crate) use checked::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
#[cfg(not(test))]
pub(crate) use parking_lot::{MutexGuard, RwLockReadGuard, RwLockWriteGuard};
#[cfg(not(test))]
pub(crate) type Mutex<T, const RANK: u8 = LAST> = parking_lot::Mutex<T>;
#[cfg(not(test))]
pub(crate) type RwLock<T, const RANK: u8 = LAST> = parking_lot::RwLock<T>;

/// Writing parts. A thread may hold this lock of several shards.
pub(crate) const WRITER: u8 = 0;
pub(crate) const LISTING: u8 = 1;
/// The replicated state, or the leader's view of standby HA replicas, but never both.
pub(crate) const STATE: u8 = 2;
pub(crate) const LISTED: u8 = 3;
pub(crate) const SLOTS: u8 = 4;
pub(crate) const HEAD: u8 = 5;
pub(crate) const INDEX: u8 = 6;
pub(crate) const VIEWS: u8 = 7;
/// No lock is taken while such a lock is held.
pub(crate) const LAST: u8 = 8;
