//! The memory that a shard has for new series, and the leader's decision about them.
//!
//! `limits::memory` measures the room on this node and on the followers. New series are rejected permanently only on the grounds of such a
//! measurement. Between two measurements there are only estimates, which can defer a part but never reject it.

use base::memory::HeadRoom;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::resolve::{Admission, NewSeries};
use tsdb::shard::Shard;

/// How long a measurement applies if no other one follows, as when the meta group has no leader.
const VALID_FOR: Duration = Duration::from_secs(30);
/// How long the description of what grew is reused.
const GROWTH_VALID_FOR: Duration = Duration::from_secs(5);
/// Imports wait unless the room is at least one in this many of the bytes in use. The rest is for live writes.
const IMPORT_MARGIN: u64 = 16;
/// A head of this size takes no new series before its first measurement, as after a restart.
const UNMEASURED_BYTES_MAX: u64 = 256 << 10;
/// The estimated memory of a series is less than this many times the size of its row.
const BYTES_PER_ROW_BYTE: u64 = 8;

/// A node's measurement for one of its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measurement {
    /// Bytes that the replica's series take.
    pub used_bytes: u64,
    /// Bytes that new series may take.
    pub room_bytes: u64,
    /// Whether the room is reserved for the workspace, and so is available although the pool is full.
    pub is_reserved: bool,
}

/// Room that was measured, and what has been admitted into it.
#[derive(Clone, Copy, Debug)]
struct Grant {
    room_bytes: u64,
    received: Instant,
    admitted_bytes: u64,
    /// Admitted under the previous grant, and perhaps not included in this measurement.
    earlier_bytes: u64,
}

impl Grant {
    fn after(previous: Option<Self>, room_bytes: u64) -> Self {
        Self { room_bytes, received: Instant::now(), admitted_bytes: 0, earlier_bytes: previous.map_or(0, |grant| grant.admitted_bytes) }
    }

    /// Only half of the room is used before the next measurement, because other workspaces count on the same free memory.
    fn is_exhausted_by(&self, bytes: u64) -> bool {
        let unmeasured = self.admitted_bytes + self.earlier_bytes;
        unmeasured > 0 && unmeasured + bytes > self.room_bytes / 2
    }
}

#[derive(Debug, Default)]
struct State {
    measured: Measurement,
    local: Option<Grant>,
    followers: Option<Grant>,
    growth: Option<(Instant, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Admit,
    Defer,
    Reject,
}

impl State {
    fn grants(&mut self) -> impl Iterator<Item = &mut Grant> {
        self.local.iter_mut().chain(&mut self.followers).filter(|grant| grant.received.elapsed() < VALID_FOR)
    }

    fn room_bytes(&mut self) -> u64 {
        self.grants().map(|grant| grant.room_bytes).min().unwrap_or(u64::MAX)
    }

    fn decide(&mut self, new: NewSeries, has_pool_room: bool) -> Decision {
        let has_pool_room = has_pool_room || self.measured.is_reserved;
        // Continuing series are never rejected (`invariants.md` C9), so they only wait for the pool.
        if new.continuing > 0 && !has_pool_room {
            return Decision::Defer;
        }
        if new.count == 0 {
            return Decision::Admit;
        }
        if new.bytes > self.room_bytes() {
            return Decision::Reject;
        }
        if !has_pool_room || self.grants().any(|grant| grant.is_exhausted_by(new.bytes)) {
            return Decision::Defer;
        }
        self.grants().for_each(|grant| grant.admitted_bytes += new.bytes);
        Decision::Admit
    }
}

/// The room of one shard, as its replica on this node knows it.
#[derive(Debug, Default)]
pub struct Allowance(Mutex<State>);

impl Allowance {
    /// Records this node's measurement.
    pub fn set_local(&self, measured: Measurement) {
        let mut state = self.0.lock();
        (state.measured, state.local) = (measured, Some(Grant::after(state.local, measured.room_bytes)));
    }

    /// The room that this node measured last.
    #[must_use]
    pub fn local_room_bytes(&self) -> Option<u64> {
        self.0.lock().local.map(|grant| grant.room_bytes)
    }

    /// Records the least room that a follower has.
    pub fn set_followers(&self, room_bytes: u64) {
        let mut state = self.0.lock();
        state.followers = Some(Grant::after(state.followers, room_bytes));
    }

    /// Whether the room may not suffice for the new series in a part of `part_bytes`, now or by the time that it is proposed.
    #[must_use]
    pub fn may_reject(&self, part_bytes: usize) -> bool {
        let mut state = self.0.lock();
        state.local.is_none() || state.room_bytes() < state.measured.used_bytes + BYTES_PER_ROW_BYTE * part_bytes as u64
    }

    /// Decides about the new series of a part, and counts those that it admits.
    pub(super) fn admit(&self, shard: &Shard, new: NewSeries, pool: &HeadRoom) -> Admission {
        if self.local_room_bytes().is_none() && shard.head_bytes() >= UNMEASURED_BYTES_MAX {
            return Admission::Defer;
        }
        let decision = self.0.lock().decide(new, pool.is_left());
        match decision {
            Decision::Admit => Admission::Admit,
            Decision::Defer => Admission::Defer,
            Decision::Reject => Admission::Reject { growth: self.growth(shard) },
        }
    }

    /// Gives back the room of admitted series that a series limit has refused.
    pub(super) fn refund(&self, bytes: u64) {
        for grant in self.0.lock().grants() {
            grant.earlier_bytes = grant.earlier_bytes.saturating_sub(bytes.saturating_sub(grant.admitted_bytes));
            grant.admitted_bytes = grant.admitted_bytes.saturating_sub(bytes);
        }
    }

    /// Whether the shard uses more than half of what it may.
    pub(super) fn is_tight(&self) -> bool {
        let mut state = self.0.lock();
        state.room_bytes() < state.measured.used_bytes
    }

    /// Whether an import may add series.
    pub(super) fn has_room_for_imports(&self) -> bool {
        let mut state = self.0.lock();
        state.room_bytes() > state.measured.used_bytes / IMPORT_MARGIN
    }

    fn growth(&self, shard: &Shard) -> String {
        if let Some((_, text)) = self.0.lock().growth.as_ref().filter(|(at, _)| at.elapsed() < GROWTH_VALID_FOR) {
            return text.clone();
        }
        let describe = |(metric, label)| format!("The metric that grew most is {metric:?}, by its label {label:?}. ");
        let text = shard.fastest_growing().map(describe).unwrap_or_default();
        self.0.lock().growth = Some((Instant::now(), text.clone()));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Admit, Defer, Reject};
    use super::*;

    fn decide(allowance: &Allowance, bytes: u64) -> Decision {
        allowance.0.lock().decide(NewSeries { count: 1, bytes, continuing: 0 }, true)
    }

    fn room(room_bytes: u64) -> Measurement {
        Measurement { room_bytes, ..Measurement::default() }
    }

    #[test]
    fn c7_estimates_defer_and_only_a_measurement_rejects() {
        let allowance = Allowance::default();
        assert_eq!(decide(&allowance, 1 << 40), Admit);
        allowance.set_local(room(1000));
        assert_eq!([1001, 400, 100, 1, 900].map(|bytes| decide(&allowance, bytes)), [Reject, Admit, Admit, Defer, Defer]);
        allowance.refund(100);
        assert_eq!(decide(&allowance, 100), Admit);
        allowance.set_local(room(1000));
        assert_eq!(decide(&allowance, 900), Defer, "the measurement may have missed entries in flight");
        allowance.set_local(room(1000));
        assert_eq!(decide(&allowance, 900), Admit);
    }

    #[test]
    fn the_replica_with_the_least_room_decides_until_its_report_expires() {
        let allowance = Allowance::default();
        allowance.set_local(room(1000));
        allowance.set_followers(10);
        assert_eq!(decide(&allowance, 11), Reject);
        allowance.0.lock().followers.as_mut().unwrap().received -= VALID_FOR;
        assert_eq!(decide(&allowance, 11), Admit);
    }

    #[test]
    fn a_full_pool_defers_all_but_reserved_room() {
        let allowance = Allowance::default();
        for (is_reserved, expected) in [(false, Defer), (true, Admit)] {
            allowance.set_local(Measurement { is_reserved, ..room(1000) });
            assert_eq!(allowance.0.lock().decide(NewSeries { count: 1, bytes: 1, continuing: 0 }, false), expected);
        }
    }

    #[test]
    fn c9_continuing_series_need_no_room_and_wait_while_the_pool_is_full() {
        let allowance = Allowance::default();
        allowance.set_local(room(0));
        let decide = |count, has_pool_room| allowance.0.lock().decide(NewSeries { count, bytes: count, continuing: 5 }, has_pool_room);
        assert_eq!([decide(0, true), decide(1, true), decide(0, false), decide(1, false)], [Admit, Reject, Defer, Defer]);
    }
}
