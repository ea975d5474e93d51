//! Whether all replicas hold the same of a day that is over: the leader writes its hash into the log, every replica compares.

use super::Shard;
use crate::entry::DayDigest;
use crate::metrics;
use crate::store::{Day, PartKind};
use crate::view::{ReadError, TimeRange};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Days whose hashes are kept in mind; older ones were compared long ago.
const DAYS_MAX: usize = 16;

/// The hashes that the log named, by day, and whether they were compared.
#[derive(Debug, Default)]
pub(super) struct Digests(BTreeMap<u16, (DayDigest, bool)>);

/// What a comparison came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestCheck {
    /// This replica holds the same.
    Same,
    /// This replica holds something else: it, or the one that led, is wrong. Counted as a broken rule.
    Different,
    /// The day is cold or changed meanwhile, or this replica cannot tell whether it did.
    Unknown,
}

impl Shard {
    /// The day of which the leader should write the hash into the log: the last that is over and in its final form, once.
    /// Before that, each day that is over and that imports have changed since its last hash.
    #[must_use]
    pub fn wants_day_digest(&self) -> Option<Day> {
        let time_ms = self.time_ms();
        let imported = self.journal.imports.lock().quiet_days(time_ms);
        if let Some(day) = imported.into_iter().find(|day| self.is_over(*day, time_ms)) {
            return Some(day);
        }
        let view = self.store().view();
        let cold = self.cold();
        let parts = || view.parts().iter().filter(|part| part.kind.has_samples() && !cold.days.contains_key(&part.day));
        let day = parts().map(|part| part.day).rfind(|day| self.is_over(*day, self.time_ms()))?;
        let is_final = parts().filter(|part| part.day == day).all(|part| part.kind == PartKind::Day);
        (is_final && !self.journal.digests.lock().0.contains_key(&day.0)).then_some(day)
    }

    /// Hashes what this replica holds of a day; none if the day is cold or changed meanwhile. Reads all of the day.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn day_digest(self: &Arc<Self>, day: Day) -> Result<Option<DayDigest>, ReadError> {
        let at_index = self.applied().map_or(0, |point| point.index);
        let Some(digest) = self.hash_day(day)? else { return Ok(None) };
        Ok(self.is_unchanged_since(range_of(day), at_index).then_some(DayDigest { day: day.0, at_index, digest }))
    }

    /// The [digest](Shard::digest) of everything, behind the index of the last entry that it covers; none if a later one changed
    /// something while it was read.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn settled_digest(self: &Arc<Self>) -> Result<Option<(u64, u64)>, ReadError> {
        let (at_index, cold) = {
            let state = self.replicated.lock();
            (state.applied.map_or(0, |point| point.index), Arc::clone(&state.cold.state))
        };
        let digest = self.digest()?;
        // An entry that is being applied may be in it in part, and is noted when it is done.
        let _waited = self.applied();
        let is_settled = self.is_unchanged_since(TimeRange::ALL, at_index) && Arc::ptr_eq(&cold, &self.cold());
        Ok(is_settled.then_some((at_index, digest)))
    }

    /// Returns `None` for a cold day.
    fn hash_day(self: &Arc<Self>, day: Day) -> Result<Option<u64>, ReadError> {
        let view = self.read_view();
        (!view.cold().days.contains_key(&day)).then(|| view.digest(range_of(day))).transpose()
    }

    /// Whether no entry after `index` changed what lies in `range`, as far as this replica knows.
    fn is_unchanged_since(&self, range: TimeRange, index: u64) -> bool {
        self.changes(range).last_in(range) <= index
    }

    pub(super) fn expect_digest(&self, digest: DayDigest) {
        self.journal.imports.lock().digested(digest);
        let Digests(days) = &mut *self.journal.digests.lock();
        days.insert(digest.day, (digest, false));
        // An import can name many old days at once. None is forgotten before it is compared, so the number of days is the bound.
        let forgotten = days.keys().rev().nth(DAYS_MAX).copied();
        days.retain(|day, (_, is_checked)| !*is_checked || Some(*day) > forgotten);
    }

    /// Whether the log names a hash that this replica has not compared with its own.
    #[must_use]
    pub fn wants_digest_check(&self) -> bool {
        self.journal.digests.lock().0.values().any(|(_, is_checked)| !is_checked)
    }

    /// Compares one hash that the log names with what this replica holds; none if all are compared. Reads all of a day.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn check_digest(self: &Arc<Self>) -> Result<Option<DigestCheck>, ReadError> {
        let next = self.journal.digests.lock().0.values().find(|(_, is_checked)| !is_checked).map(|(digest, _)| *digest);
        let Some(expected) = next else { return Ok(None) };
        let day = Day(expected.day);
        let found = self.hash_day(day)?;
        let check = if found == Some(expected.digest) {
            DigestCheck::Same
        } else if let Some(found) = found.filter(|_| self.is_unchanged_since(range_of(day), expected.at_index)) {
            metrics::count_violation("C1");
            let DayDigest { at_index, digest, .. } = expected;
            tracing::error!(shard = %self.id, day = day.0, at_index, leader = digest, own = found, "replicas hold different samples of a day");
            DigestCheck::Different
        } else {
            DigestCheck::Unknown
        };
        if let Some((known, is_checked)) = self.journal.digests.lock().0.get_mut(&day.0) {
            *is_checked |= *known == expected;
        }
        Ok(Some(check))
    }
}

fn range_of(day: Day) -> TimeRange {
    TimeRange { after_ms: day.first_ms().saturating_sub(1), to_ms: day.last_ms() }
}
