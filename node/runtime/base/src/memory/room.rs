//! Shares that are given out piece by piece: to write requests, and to new series.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Bytes that one permit of [`WriteRoom`] stands for.
const UNIT: usize = 1024;
/// How long a request that is larger than the room waits until it has it alone.
const ALONE: Duration = Duration::from_secs(5);
/// What a new series takes in the head with its labels and first samples, rather more than less.
const SERIES_BYTES: i64 = 1024;

/// Bytes of an unauthenticated body that are not charged, so that signed queries do not depend on the load of writes.
const UNCHARGED_BYTES: usize = 16 << 10;

/// Room for write requests that are being read, split or routed.
#[derive(Debug)]
pub struct WriteRoom {
    room: Arc<Semaphore>,
    units: u32,
    /// Limits bodies that await authentication to half of `room`; clients without a secret cannot take the other half.
    unverified: Arc<Semaphore>,
}

impl WriteRoom {
    /// Makes room for so many bytes.
    #[must_use]
    pub fn new(bytes: u64) -> Self {
        let units = u32::try_from(bytes / UNIT as u64).unwrap_or(u32::MAX).max(1);
        Self { room: Arc::new(Semaphore::new(units as usize)), units, unverified: Arc::new(Semaphore::new(units.div_ceil(2) as usize)) }
    }

    /// Starts to account for a body that is read before its request is authenticated.
    #[must_use]
    pub fn unverified_body(&self) -> UnverifiedBody {
        let pool = |semaphore| Held { semaphore: Arc::clone(semaphore), permit: None };
        UnverifiedBody { room: pool(&self.room), unverified: pool(&self.unverified), units_max: self.units.div_ceil(2) }
    }

    /// Takes room for a request until what is given is dropped; none where there is too little now.
    #[must_use]
    pub fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.room).try_acquire_many_owned(units_of(bytes).min(self.units)).ok()
    }

    /// Raises `held` to `bytes` in total, or to all the room if that is less. Returns false if too little is free now.
    #[must_use]
    pub fn extend_to(&self, held: &mut OwnedSemaphorePermit, bytes: usize) -> bool {
        let more = units_of(bytes).min(self.units).saturating_sub(u32::try_from(held.num_permits()).unwrap_or(u32::MAX));
        Arc::clone(&self.room).try_acquire_many_owned(more).map(|more| held.merge(more)).is_ok()
    }

    /// Takes room for more of the same request. One that needs more than there is at all waits until it has everything to itself: any request
    /// that is allowed gets through, whatever the budget.
    pub async fn grow(&self, mut held: OwnedSemaphorePermit, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let more = units_of(bytes);
        if held.num_permits() + more as usize <= self.units as usize {
            held.merge(Arc::clone(&self.room).try_acquire_many_owned(more).ok()?);
            return Some(held);
        }
        // Whoever waits holds nothing, and the room is given in turn.
        drop(held);
        tokio::time::timeout(ALONE, Arc::clone(&self.room).acquire_many_owned(self.units)).await.ok()?.ok()
    }
}

/// The memory charged for one body that awaits authentication; dropping it releases the charge.
#[derive(Debug)]
pub struct UnverifiedBody {
    room: Held,
    unverified: Held,
    units_max: u32,
}

impl UnverifiedBody {
    /// Raises the charge to a body of `bytes`; returns false if that much is not free. A body larger than the whole allowance is
    /// charged all of it, so any valid request can pass alone.
    #[must_use]
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let units = units_of(bytes.saturating_sub(UNCHARGED_BYTES)).min(self.units_max);
        self.unverified.grow_to(units) && self.room.grow_to(units)
    }

    /// Releases the charge on the write pool, where the handler makes its own. The body counts against the allowance until `self` is
    /// dropped.
    pub fn hand_over(&mut self) {
        self.room.permit = None;
    }
}

/// Permits of one semaphore.
#[derive(Debug)]
struct Held {
    semaphore: Arc<Semaphore>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Held {
    fn grow_to(&mut self, units: u32) -> bool {
        let held = self.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let more = units.saturating_sub(u32::try_from(held).unwrap_or(u32::MAX));
        if more > 0 {
            let Ok(more) = Arc::clone(&self.semaphore).try_acquire_many_owned(more) else { return false };
            match &mut self.permit {
                Some(permit) => permit.merge(more),
                None => self.permit = Some(more),
            }
        }
        true
    }
}

fn units_of(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(UNIT)).unwrap_or(u32::MAX)
}

/// What new series may still take until somebody looks at the heads again.
#[derive(Debug)]
pub struct HeadRoom(AtomicI64);

impl Default for HeadRoom {
    fn default() -> Self {
        Self(AtomicI64::new(i64::MAX))
    }
}

impl HeadRoom {
    /// Takes note of what the heads have of their share; tells whether there is still room where there was none, or none any more.
    pub fn look(&self, bytes: u64, share: u64) -> bool {
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        let left = signed(share).saturating_sub(signed(bytes));
        (self.0.swap(left, Ordering::Relaxed) > 0) != (left > 0)
    }

    /// The bytes that the heads leave free.
    #[must_use]
    pub fn left_bytes(&self) -> u64 {
        u64::try_from(self.0.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Whether another series may come.
    #[must_use]
    pub fn is_left(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Takes note of series that are about to come.
    pub fn take(&self, series: u64) {
        if series > 0 {
            self.0.fetch_sub(bytes_of(series), Ordering::Relaxed);
        }
    }

    /// Takes note of series that were to come and were not begun: those of one workspace beyond its limits leave room for those of others.
    pub fn put_back(&self, series: u64) {
        if series > 0 {
            self.0.fetch_add(bytes_of(series), Ordering::Relaxed);
        }
    }
}

fn bytes_of(series: u64) -> i64 {
    SERIES_BYTES.saturating_mul(i64::try_from(series).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn c16_requests_share_the_room_and_one_larger_than_it_has_it_alone() {
        let room = WriteRoom::new(100 * UNIT as u64);
        let small = room.take(10 * UNIT).unwrap();
        let small = room.grow(small, 50 * UNIT).await.unwrap();
        let other = room.take(30 * UNIT).unwrap();
        assert!(room.take(20 * UNIT).is_none());
        assert!(room.grow(other, 20 * UNIT).await.is_none(), "what it had is free again");
        let large = room.take(40 * UNIT).unwrap();
        let (alone, ()) = tokio::join!(room.grow(large, 1000 * UNIT), async {
            tokio::task::yield_now().await;
            drop(small);
        });
        assert!(alone.is_some() && room.take(1).is_none());
        drop(alone);
        assert!(room.take(usize::MAX).is_some());
    }

    #[test]
    fn c16_unauthenticated_bodies_take_at_most_half_of_the_write_pool() {
        let room = WriteRoom::new(100 * UNIT as u64);
        let (mut first, mut second) = (room.unverified_body(), room.unverified_body());
        assert!(first.grow_to(UNCHARGED_BYTES + 30 * UNIT) && !second.grow_to(UNCHARGED_BYTES + 21 * UNIT));
        assert!(first.grow_to(16 << 20), "a body larger than the allowance passes alone");
        assert!(second.grow_to(UNCHARGED_BYTES) && !second.grow_to(UNCHARGED_BYTES + 1));
        assert!(room.take(50 * UNIT).is_some() && room.take(51 * UNIT).is_none());
        first.hand_over();
        assert!(room.take(100 * UNIT).is_some() && !second.grow_to(UNCHARGED_BYTES + 1));
        drop(first);
        assert!(second.grow_to(16 << 20));
    }

    #[test]
    fn c16_series_that_come_between_two_looks_at_the_heads_stay_within_their_share() {
        let room = HeadRoom::default();
        assert!(room.is_left() && !room.look(90 << 10, 100 << 10));
        room.take(9);
        assert!(room.is_left());
        room.take(1);
        assert!(!room.is_left());
        room.put_back(1);
        assert!(room.is_left(), "one that was refused takes nothing");
        room.take(1);
        assert!(room.look(99 << 10, 100 << 10) && room.is_left());
        assert!(room.look(100 << 10, 100 << 10) && !room.is_left());
        assert!(!room.look(u64::MAX, 100 << 10), "as before");
    }
}
