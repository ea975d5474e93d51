//! The room that was measured for a shard, and what has been admitted into it since.

use super::{Measurement, Room};
use std::time::Duration;
use tokio::time::Instant;
use tsdb::resolve::NewSeries;

/// How long a measurement applies if no other one follows, as when the meta group has no leader.
const VALID_FOR: Duration = Duration::from_secs(30);
/// The measurement of a follower travels by way of the meta leader, so it can lack what was admitted under this many grants.
const FOLLOWER_LAG: usize = 3;

#[derive(Clone, Copy, Debug)]
struct Grant {
    room: Room,
    received: Instant,
    admitted_bytes: u64,
    /// Admitted under the previous grants, newest first, and perhaps not included in this measurement.
    earlier_bytes: [u64; FOLLOWER_LAG],
}

impl Grant {
    /// `lag` is the number of previous grants that `room` may not reflect.
    fn after(previous: Option<Self>, room: Room, lag: usize) -> Self {
        let mut admitted = previous.into_iter().flat_map(|grant| [grant.admitted_bytes].into_iter().chain(grant.earlier_bytes)).take(lag);
        Self { room, received: Instant::now(), admitted_bytes: 0, earlier_bytes: std::array::from_fn(|_| admitted.next().unwrap_or(0)) }
    }

    /// Only half of the room is used before the next measurement, because other workspaces count on the same free memory.
    fn is_exhausted_by(&self, bytes: u64, access: Access) -> bool {
        let unmeasured = self.admitted_bytes + self.earlier_bytes.iter().sum::<u64>();
        unmeasured > 0 && unmeasured + bytes > access.bytes_of(self.room) / 2
    }
}

/// The part of a [`Room`] that some new series may take.
#[derive(Clone, Copy, Debug)]
pub(super) enum Access {
    Regular {
        kept_bytes: u64,
    },
    /// Also the overdraft, which does not wait for the pool.
    Overdraft {
        kept_bytes: u64,
    },
}

impl Access {
    pub(super) const REGULAR: Self = Self::Regular { kept_bytes: 0 };

    fn bytes_of(self, room: Room) -> u64 {
        match self {
            Self::Regular { kept_bytes } => room.bytes.saturating_sub(kept_bytes),
            Self::Overdraft { kept_bytes } => room.bytes.max(room.overdraft_bytes.saturating_sub(kept_bytes)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Admit,
    Defer,
    Reject,
}

/// The grants of this node and of the followers.
#[derive(Debug, Default)]
pub(super) struct Grants {
    pub(super) measured: Measurement,
    local: Option<Grant>,
    followers: Option<Grant>,
}

impl Grants {
    pub(super) fn set_local(&mut self, measured: Measurement) {
        self.measured = measured;
        self.local = Some(Grant::after(self.local, measured.room, 1));
    }

    pub(super) fn set_followers(&mut self, room: Room) {
        self.followers = Some(Grant::after(self.followers, room, FOLLOWER_LAG));
    }

    pub(super) fn local_room(&self) -> Option<Room> {
        self.local.map(|grant| grant.room)
    }

    fn valid(&mut self) -> impl Iterator<Item = &mut Grant> {
        self.local.iter_mut().chain(&mut self.followers).filter(|grant| grant.received.elapsed() < VALID_FOR)
    }

    /// The least room of any replica.
    pub(super) fn room(&mut self) -> Room {
        self.valid().map(|grant| grant.room).reduce(Room::least).unwrap_or(Room { bytes: u64::MAX, ..Room::default() })
    }

    /// Whether the shard uses at least half of what it may, once `added_bytes` are admitted.
    pub(super) fn is_tight(&mut self, added_bytes: u64) -> bool {
        self.room().bytes <= self.measured.used.bytes() + added_bytes
    }

    /// Decides about some new series, and counts them if they are admitted.
    pub(super) fn decide(&mut self, new: NewSeries, access: Access, has_pool_room: bool) -> Decision {
        let has_pool_room = has_pool_room || self.measured.is_reserved;
        // Continuing series are never rejected (`invariants.md` C9), so they only wait for the pool.
        if new.continuing > 0 && !has_pool_room {
            return Decision::Defer;
        }
        if new.count == 0 {
            return Decision::Admit;
        }
        if new.bytes > access.bytes_of(self.room()) {
            return Decision::Reject;
        }
        let waits_for_pool = !has_pool_room && matches!(access, Access::Regular { .. });
        if waits_for_pool || self.valid().any(|grant| grant.is_exhausted_by(new.bytes, access)) {
            return Decision::Defer;
        }
        self.valid().for_each(|grant| grant.admitted_bytes += new.bytes);
        Decision::Admit
    }

    pub(super) fn refund(&mut self, bytes: u64) {
        for grant in self.valid() {
            grant.earlier_bytes[0] = grant.earlier_bytes[0].saturating_sub(bytes.saturating_sub(grant.admitted_bytes));
            grant.admitted_bytes = grant.admitted_bytes.saturating_sub(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Admit, Defer, Reject};
    use super::*;

    fn series(bytes: u64) -> NewSeries {
        NewSeries { count: 1, bytes, continuing: 0 }
    }

    fn decide(grants: &mut Grants, bytes: u64) -> Decision {
        grants.decide(series(bytes), Access::REGULAR, true)
    }

    fn room(bytes: u64) -> Measurement {
        Measurement { room: Room { bytes, ..Room::default() }, ..Measurement::default() }
    }

    #[test]
    fn c7_estimates_defer_and_only_a_measurement_rejects() {
        let grants = &mut Grants::default();
        assert_eq!(decide(grants, 1 << 40), Admit);
        grants.set_local(room(1000));
        assert_eq!([1001, 400, 100, 1, 900].map(|bytes| decide(grants, bytes)), [Reject, Admit, Admit, Defer, Defer]);
        grants.refund(100);
        assert_eq!(decide(grants, 100), Admit);
        grants.set_local(room(1000));
        assert_eq!(decide(grants, 900), Defer, "the measurement may have missed entries in flight");
        grants.set_local(room(1000));
        assert_eq!(decide(grants, 900), Admit);
    }

    #[test]
    fn the_replica_with_the_least_room_decides_until_its_report_expires() {
        let grants = &mut Grants::default();
        grants.set_local(room(1000));
        grants.set_followers(room(10).room);
        assert_eq!(decide(grants, 11), Reject);
        grants.followers.as_mut().unwrap().received -= VALID_FOR;
        assert_eq!(decide(grants, 11), Admit);
    }

    #[test]
    fn the_overdraft_is_the_least_that_any_replica_has() {
        let overdraft = Access::Overdraft { kept_bytes: 0 };
        for (follower_bytes, follower_overdraft, expected) in [(0, 0, Reject), (0, 100, Admit), (100, 0, Admit)] {
            let mut grants = Grants::default();
            grants.set_local(Measurement { room: Room { overdraft_bytes: 100, ..Room::default() }, ..Measurement::default() });
            grants.set_followers(Room { bytes: follower_bytes, overdraft_bytes: follower_overdraft, ..Room::default() });
            assert_eq!([101, 100].map(|bytes| grants.decide(series(bytes), overdraft, false)), [Reject, expected]);
        }
    }

    #[test]
    fn a_full_pool_defers_all_but_reserved_room() {
        let mut grants = Grants::default();
        for (is_reserved, expected) in [(false, Defer), (true, Admit)] {
            grants.set_local(Measurement { is_reserved, ..room(1000) });
            assert_eq!(grants.decide(series(1), Access::REGULAR, false), expected);
        }
    }

    #[test]
    fn c9_continuing_series_need_no_room_and_wait_while_the_pool_is_full() {
        let mut grants = Grants::default();
        grants.set_local(room(0));
        let mut decide = |count, has_room| grants.decide(NewSeries { count, bytes: count, continuing: 5 }, Access::REGULAR, has_room);
        assert_eq!([decide(0, true), decide(1, true), decide(0, false), decide(1, false)], [Admit, Reject, Defer, Defer]);
    }
}
