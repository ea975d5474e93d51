//! What states take of the pool, and how large one holder may become.

use crate::group::WorkspaceState;
use serde::{Deserialize, Serialize};
use std::iter::Sum;
use std::ops::{Add, AddAssign, Sub};

/// Holders up to this size may use the reserve.
const SMALL_HOLDER_BYTES: usize = 256 << 10;
/// The reserve is one part in this many of the pool.
const RESERVE_DIVISOR: usize = 16;
/// A holder gets so many times less of the reserve than of the rest, so that over a hundred can fill their share and leave room.
const RESERVE_SHARE_DIVISOR: usize = 16;
/// Histories always keep one part in this many of the pool. They give up the rest when alerts need it.
const HISTORY_DIVISOR: usize = 4;

/// The eighths that a holder may take of the room that all others leave.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share(usize);

impl Share {
    pub(crate) const RULE: Self = Self(4);
    /// For the posted alerts and for the silences of a workspace.
    pub(crate) const CLIENTS: Self = Self(6);

    /// Allows for what others add while a change is prepared. Without it, their steady growth would void every attempt.
    pub(crate) fn with_slack(self) -> Self {
        Self(self.0 + 1)
    }

    fn of(self, bytes: usize) -> usize {
        bytes / 8 * self.0
    }
}

/// Memory in bytes. Subtraction stops at 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Usage {
    /// Everything except histories.
    pub(super) bytes: usize,
    /// The part of it that small holders have.
    pub(super) small_bytes: usize,
    pub(super) history_bytes: usize,
}

impl Usage {
    pub(super) fn of_holder(bytes: usize) -> Self {
        Self { bytes, small_bytes: if bytes <= SMALL_HOLDER_BYTES { bytes } else { 0 }, history_bytes: 0 }
    }

    /// O(rule groups and silences).
    pub(super) fn of_workspace(state: &WorkspaceState) -> Self {
        let memory = state.alertmanager.memory(state.time_ms);
        let rules = state.evaluator.rule_loads().map(|load| load.memory_bytes);
        let holders: Self = rules.chain([memory.posted_bytes, memory.silence_bytes]).map(Self::of_holder).sum();
        holders + Self { bytes: memory.other_bytes, small_bytes: 0, history_bytes: memory.history_bytes }
    }

    pub(super) fn total_bytes(self) -> usize {
        self.bytes + self.history_bytes
    }

    fn combine(self, other: Self, each: fn(usize, usize) -> usize) -> Self {
        Self {
            bytes: each(self.bytes, other.bytes),
            small_bytes: each(self.small_bytes, other.small_bytes),
            history_bytes: each(self.history_bytes, other.history_bytes),
        }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, usize::saturating_add)
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, usize::saturating_sub)
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

/// The size and the usage of one node's pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fill {
    pub(super) pool_bytes: usize,
    pub(super) used: Usage,
}

impl Fill {
    /// Returns the size up to which a holder of `held_bytes`, which are part of the usage, may grow.
    ///
    /// Large holders do not count against the reserve, so a small one has room even if the state is larger than the pool.
    pub(super) fn holder_bytes_max(self, held_bytes: usize, share: Share) -> usize {
        let others = self.used - Usage::of_holder(held_bytes);
        let kept_history_bytes = others.history_bytes.min(self.pool_bytes / HISTORY_DIVISOR);
        let general = share.of(self.general_bytes().saturating_sub(others.bytes + kept_history_bytes));
        let reserved = share.of((self.pool_bytes / RESERVE_DIVISOR).saturating_sub(others.small_bytes)) / RESERVE_SHARE_DIVISOR;
        general.max(reserved.min(SMALL_HOLDER_BYTES))
    }

    /// Returns what all histories may take.
    pub(super) fn history_bytes_max(self) -> usize {
        self.general_bytes().saturating_sub(self.used.bytes).max(self.pool_bytes / HISTORY_DIVISOR)
    }

    fn general_bytes(self) -> usize {
        self.pool_bytes - self.pool_bytes / RESERVE_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    const POOL_BYTES: usize = 128 << 20;
    const ALERT_BYTES: usize = 2000;

    fn fill(holders: &[usize]) -> Fill {
        Fill { pool_bytes: POOL_BYTES, used: holders.iter().copied().map(Usage::of_holder).sum() }
    }

    #[test]
    fn c16_holders_stay_within_the_pool_and_half_of_what_the_others_leave_and_leave_room_for_a_new_one() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut holders = vec![0; random.random_range(1..100)];
            for _ in 0..500 {
                let index = random.random_range(0..holders.len());
                let held = holders[index];
                let others = holders.iter().sum::<usize>() - held;
                let scale = random.random_range(8..30);
                let wanted: usize = random.random_range(0..1_usize << scale);
                let bytes_max = fill(&holders).holder_bytes_max(held, Share::RULE);
                assert!(bytes_max <= (POOL_BYTES - others) / 2, "seed {seed}");
                holders[index] = wanted.min(bytes_max.max(held));
                assert!(holders.iter().sum::<usize>() <= POOL_BYTES, "seed {seed}");
                assert!(fill(&holders).holder_bytes_max(0, Share::RULE) >= ALERT_BYTES, "seed {seed}");
            }
        }
    }

    #[test]
    fn a_state_that_exceeds_the_pool_stops_large_holders_and_not_small_ones() {
        let over = fill(&[3 * POOL_BYTES, 10 * ALERT_BYTES]);
        assert!(over.holder_bytes_max(3 * POOL_BYTES, Share::RULE) < POOL_BYTES / 2);
        assert_eq!(over.holder_bytes_max(10 * ALERT_BYTES, Share::RULE), SMALL_HOLDER_BYTES);
    }

    #[test]
    fn histories_use_free_memory_and_keep_a_quarter() {
        let with_history = |bytes| Fill { pool_bytes: POOL_BYTES, used: Usage { bytes, small_bytes: 0, history_bytes: POOL_BYTES } };
        assert_eq!([0, 50 << 20, POOL_BYTES].map(|bytes| with_history(bytes).history_bytes_max() >> 20), [120, 70, 32]);
        assert_eq!(with_history(0).holder_bytes_max(0, Share::RULE) >> 20, 44);
    }
}
