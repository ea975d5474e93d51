//! The part of the pool `heads` that is free for new series.

use std::sync::atomic::{AtomicI64, Ordering};

/// What a new series takes in the head with its labels and first samples, rather more than less.
const SERIES_BYTES: i64 = 1024;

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
