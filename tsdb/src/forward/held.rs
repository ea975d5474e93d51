//! The series that a destination fails on while it accepts others. Ordinary rounds leave them out, and retry rounds send them.
//!
//! A pass of retry rounds goes through the held series from the oldest on, in slices of time. A series that is accepted moves on to the
//! next slice, until it reaches the cursor. One that fails again is held at the same time as before, so the rest of the pass omits it.

use super::{HeldSummary, Hold};
use model::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The time that one retry round covers.
const SLICE_MS: i64 = 600_000;

/// The held series of one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeldSeries {
    /// Each series is unsent from this timestamp on. Copied on the first write after a checkpoint has frozen it.
    pub(super) from_ms: Arc<BTreeMap<u32, Timestamp>>,
    /// The end of the latest slice.
    pub(super) retried_to_ms: Timestamp,
    /// Whether the open round is a retry.
    pub(super) is_retrying: bool,
    /// See [`Hold::message`].
    pub(super) message: String,
}

/// The samples of a retry round.
pub(super) struct RetrySlice {
    /// The first timestamp of each series.
    pub(super) from_ms: BTreeMap<u32, Timestamp>,
    pub(super) to_ms: Timestamp,
}

impl HeldSeries {
    pub(crate) fn covers(&self, sid: u32, t: Timestamp) -> bool {
        self.from_ms.get(&sid).is_some_and(|from_ms| *from_ms <= t)
    }

    pub(super) fn has(&self, sid: u32) -> bool {
        self.from_ms.contains_key(&sid)
    }

    /// Holds a series from `t` on, unless it is held from an earlier time.
    pub(super) fn add(&mut self, sid: u32, t: Timestamp) {
        if !self.covers(sid, t) {
            Arc::make_mut(&mut self.from_ms).insert(sid, t);
        }
    }

    pub(super) fn hold(&mut self, hold: Hold) {
        hold.series.into_iter().for_each(|(sid, t)| self.add(sid, t));
        self.message = hold.message;
    }

    /// Takes the next slice of the pass, or the first one of a new pass. Returns `None` if nothing is held.
    pub(super) fn take_slice(&mut self, cursor_ms: Timestamp) -> Option<RetrySlice> {
        let starts = self.from_ms.values().copied();
        let first_ms = starts.clone().filter(|t| *t > self.retried_to_ms).min().or_else(|| starts.min())?;
        let to_ms = cursor_ms.min(first_ms.saturating_add(SLICE_MS - 1));
        let mut taken = BTreeMap::new();
        Arc::make_mut(&mut self.from_ms).retain(|sid, from_ms| {
            if *from_ms < first_ms || (*from_ms > to_ms && to_ms < cursor_ms) {
                return true;
            }
            taken.insert(*sid, *from_ms);
            *from_ms = to_ms.saturating_add(1);
            to_ms < cursor_ms
        });
        self.retried_to_ms = to_ms;
        self.is_retrying = true;
        Some(RetrySlice { from_ms: taken, to_ms })
    }

    /// Skips the time that retention has removed.
    pub(super) fn expire(&mut self, kept_from_ms: Timestamp) {
        if self.from_ms.values().any(|t| *t < kept_from_ms) {
            Arc::make_mut(&mut self.from_ms).values_mut().for_each(|t| *t = kept_from_ms.max(*t));
        }
    }

    /// Forgets the past once nothing is held.
    pub(super) fn close_round(&mut self) {
        self.is_retrying = false;
        if self.from_ms.is_empty() {
            *self = Self::default();
        }
    }

    /// `of_round` has the late series of the open round. In a retry, they still count as held.
    pub(super) fn summary(&self, of_round: Option<&BTreeMap<u32, Timestamp>>, kept_from_ms: Timestamp) -> Option<HeldSummary> {
        let retried = of_round.filter(|_| self.is_retrying).into_iter().flatten();
        let first_ms = self.from_ms.values().chain(retried.clone().map(|(_, t)| t)).min()?;
        Some(HeldSummary {
            series: (self.from_ms.len() + retried.filter(|(sid, _)| !self.has(**sid)).count()) as u64,
            first_ms: kept_from_ms.max(*first_ms),
            is_retrying: self.is_retrying,
            is_pass_complete: self.from_ms.values().all(|t| *t <= self.retried_to_ms),
            message: self.message.clone(),
        })
    }
}
