//! The series that may be unmatched, in bounded memory.
//!
//! A series is unmatched once a standby has sent it over the failover timeout and at least twice, the elected replica has reached that
//! time with other series, and this one has got no sample. These are sample times, so neither a lagging replica nor a job with a long
//! interval looks unmatched.

use super::{UnmatchedExample, UnmatchedReport};
use crate::entry::Twin;
use model::Timestamp;
use std::collections::BTreeMap;

/// About 10 MiB. Further series are tracked once others have been stored or have ended.
const SUSPECTS_MAX: usize = 65_536;
const EXAMPLES_MAX: usize = 12;
/// Leaves examples for the other senders.
const EXAMPLES_PER_SENDER_MAX: usize = 3;
/// A series has ended after this time without a sample, or after twice the failover timeout. It is longer than the usual intervals.
const ENDED_MS: i64 = 6 * 60_000;
const SWEEP_EVERY_MS: i64 = 10_000;

/// A series as one replica sends it. Ordered by series first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SuspectKey {
    pub(super) fp128: u128,
    pub(super) replica: u64,
}

/// One row of a standby replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) now_ms: Timestamp,
    /// The newest sample of the row.
    pub(super) sent_ms: Timestamp,
    /// The newest sample of its series in the head.
    pub(super) stored_ms: Option<Timestamp>,
    /// The sample time that the elected replica has reached.
    pub(super) progress_ms: Timestamp,
    pub(super) timeout_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct Suspect {
    /// [`Sighting::stored_ms`] at the first sighting. A later sample clears the suspicion.
    stored_ms: Option<Timestamp>,
    expires_ms: Timestamp,
    stage: SuspectStage,
    /// Whether a label has the name of its replica, once that has been asked.
    repeats_name: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SuspectStage {
    /// Waits for a sample of the standby at this time or later.
    AwaitsStandby(Timestamp),
    /// Waits for the elected replica to reach this time.
    AwaitsElected(Timestamp),
    Unmatched,
}

/// The suspects of one shard.
#[derive(Debug, Default)]
pub(in crate::shard) struct Suspects {
    tracked: BTreeMap<SuspectKey, Suspect>,
    examples: BTreeMap<SuspectKey, UnmatchedExample>,
    swept_ms: Timestamp,
}

impl Suspects {
    /// Records a row, and returns whether its series is unmatched.
    #[inline]
    pub(super) fn observe(&mut self, key: SuspectKey, sighting: Sighting) -> bool {
        let Sighting { sent_ms, stored_ms, progress_ms, timeout_ms, .. } = sighting;
        let is_recent =
            |stored_ms| sent_ms.saturating_sub(stored_ms) < timeout_ms || progress_ms.saturating_sub(stored_ms) < timeout_ms / 2;
        !stored_ms.is_some_and(is_recent) && self.track(key, sighting)
    }

    fn track(&mut self, key: SuspectKey, sighting: Sighting) -> bool {
        let Sighting { now_ms, sent_ms, stored_ms, progress_ms, timeout_ms } = sighting;
        let expires_ms = now_ms.saturating_add(ENDED_MS.max(2 * timeout_ms));
        let Some(suspect) = self.tracked.get_mut(&key) else {
            // After a recent sample, the timeout has passed already. An older one says nothing: the series may have paused or moved.
            let has_just_stopped = stored_ms.is_some_and(|stored_ms| sent_ms.saturating_sub(stored_ms) < 2 * timeout_ms);
            let stage = SuspectStage::AwaitsStandby(sent_ms.saturating_add(if has_just_stopped { 1 } else { timeout_ms }));
            if self.tracked.len() < SUSPECTS_MAX {
                self.tracked.insert(key, Suspect { stored_ms, expires_ms, stage, repeats_name: None });
            }
            return false;
        };
        if stored_ms > suspect.stored_ms {
            self.tracked.remove(&key);
            self.examples.remove(&key);
            return false;
        }
        suspect.expires_ms = expires_ms;
        if matches!(suspect.stage, SuspectStage::AwaitsStandby(due_ms) if sent_ms >= due_ms) {
            // The elected replica's sample was due a whole timeout earlier. Half of it allows for series that arrive later than others.
            suspect.stage = SuspectStage::AwaitsElected(sent_ms.saturating_sub(timeout_ms / 2));
        }
        if matches!(suspect.stage, SuspectStage::AwaitsElected(due_ms) if progress_ms >= due_ms) {
            suspect.stage = SuspectStage::Unmatched;
        }
        suspect.stage == SuspectStage::Unmatched
    }

    /// Returns whether a label of an unmatched series has the name of its replica. Calls `find` only once, because it needs the labels.
    pub(super) fn repeats_name<E>(&mut self, key: SuspectKey, find: impl FnOnce() -> Result<bool, E>) -> Result<bool, E> {
        let Some(suspect) = self.tracked.get_mut(&key) else { return find() };
        Ok(*suspect.repeats_name.insert(suspect.repeats_name.map_or_else(find, Ok)?))
    }

    pub(super) fn needs_example(&self, key: SuspectKey, twin: Twin<'_>) -> bool {
        let of_sender = || self.examples.values().filter(|example| example.cluster == twin.cluster && example.replica == twin.replica);
        self.examples.len() < EXAMPLES_MAX && !self.examples.contains_key(&key) && of_sender().count() < EXAMPLES_PER_SENDER_MAX
    }

    pub(super) fn add_example(&mut self, key: SuspectKey, example: UnmatchedExample) {
        self.examples.insert(key, example);
    }

    /// Removes the series that have ended, if a sweep is due. Returns whether it was.
    pub(super) fn expire(&mut self, now_ms: Timestamp) -> bool {
        if self.tracked.is_empty() || now_ms.abs_diff(self.swept_ms) < SWEEP_EVERY_MS.unsigned_abs() {
            return false;
        }
        // After the clocks have gone back, nothing would expire for long.
        let has_stepped_back = now_ms < self.swept_ms;
        self.swept_ms = now_ms;
        self.retain(|_, suspect| now_ms < suspect.expires_ms && !has_stepped_back);
        true
    }

    /// Removes the series that have got a sample. `stored_ms` returns the newest one for an identity hash.
    pub(super) fn clear_matched(&mut self, stored_ms: impl Fn(u128) -> Option<Timestamp>) {
        self.retain(|key, suspect| stored_ms(key.fp128) <= suspect.stored_ms);
    }

    fn retain(&mut self, keep: impl Fn(&SuspectKey, &Suspect) -> bool) {
        self.tracked.retain(|key, suspect| keep(key, suspect));
        self.examples.retain(|key, _| self.tracked.contains_key(key));
    }

    pub(super) fn report(&self) -> UnmatchedReport {
        let mut previous = None;
        let unmatched = self.tracked.iter().filter(|(_, suspect)| suspect.stage == SuspectStage::Unmatched);
        let series = unmatched.filter(|(key, _)| previous.replace(key.fp128) != Some(key.fp128)).count() as u64;
        UnmatchedReport { series, examples: self.examples.values().cloned().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sighting(at_ms: Timestamp) -> Sighting {
        Sighting { now_ms: at_ms, sent_ms: at_ms, stored_ms: None, progress_ms: at_ms, timeout_ms: 30_000 }
    }

    #[test]
    fn c10_suspects_are_bounded_and_make_room_when_they_are_stored_or_end() {
        let mut suspects = Suspects::default();
        let mut send_all = |at_ms, from: usize| {
            suspects.clear_matched(|fp128| (fp128 < from as u128).then_some(at_ms));
            let keys = (from..SUSPECTS_MAX + 10).map(|n| SuspectKey { fp128: n as u128, replica: 1 });
            keys.filter(|key| suspects.observe(*key, sighting(at_ms))).count()
        };
        assert_eq!([send_all(0, 0), send_all(30_000, 0)], [0, SUSPECTS_MAX]);
        assert_eq!([send_all(45_000, SUSPECTS_MAX), send_all(75_000, SUSPECTS_MAX)], [0, 10]);
        assert!(suspects.expire(75_000 + ENDED_MS - SWEEP_EVERY_MS));
        assert_eq!(suspects.report().series, 10);
        assert!(suspects.expire(75_000 + ENDED_MS));
        assert!(suspects.tracked.is_empty());
    }
}
