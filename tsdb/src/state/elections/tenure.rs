//! Tells the silence of an elected replica from an outage of the shard, and finds a replica that is far behind. Used from version 6 of
//! the write rules on.
//!
//! The shard must witness the last [`SCRAPE_DELAY_MS`] of a failover timeout. In that time its leader proposes an entry every
//! [`TICK_MS`], so a much longer step of entry time is an outage, whatever its cause.

use super::{ElectionTimes, Elections, Failover, Followed, SCRAPE_DELAY_MS};
use crate::entry::Twin;
use crate::error::Corruption;
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use model::Timestamp;
use model::planted::{self, Bug};
use std::ops::Range;

/// The interval of entries while an elected replica is overdue. An outage counts as this much silence, so repeated ones end the wait too.
const TICK_MS: i64 = 2000;
/// A longer step of entry time is an outage. The leader of a hibernating group can be 3 s late with an entry.
pub(crate) const STEP_MS_MAX: i64 = 6000;
/// A replica is behind if its newest sample is this many failover timeouts old when it is heard.
const BEHIND_TIMEOUTS: i64 = 2;
/// See [`ahead_ms`].
const AHEAD_MS_MAX: i64 = 60_000;
/// How long a standby waits for an elected replica that is behind. After that it may catch up, so that it can take over.
const CATCH_UP_MS_MAX: i64 = 5 * 60_000;

/// How far the backlog of a standby may be ahead of that of the elected replica, because their scrapes are up to an interval apart.
/// That time is lost if the elected one dies, so it is no more than any failover loses.
pub(super) fn ahead_ms(timeout_ms: i64) -> i64 {
    timeout_ms.min(AHEAD_MS_MAX)
}

/// The record of the elected replica of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tenure {
    /// The outages of the shard since the replica was last heard.
    pub(super) excused_ms: i64,
    /// Since when each of its parts has left it behind.
    pub(super) behind_since_ms: Option<Timestamp>,
    /// When it took over from another replica.
    pub(super) began_ms: Option<Timestamp>,
}

impl Tenure {
    pub(super) fn has_stayed_behind(&self, now_ms: Timestamp) -> bool {
        self.behind_since_ms.is_some_and(|since_ms| now_ms.saturating_sub(since_ms) >= SCRAPE_DELAY_MS)
    }

    pub(super) fn step_back(&mut self, now_ms: Timestamp) {
        self.excused_ms = 0;
        self.behind_since_ms = self.behind_since_ms.min(Some(now_ms));
        self.began_ms = self.began_ms.min(Some(now_ms));
    }

    /// `excused_ms zigzag | behind since | began`, the last two as 0 or `timestamp + 1`
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let Self { excused_ms, behind_since_ms, began_ms } = *self;
        put_zigzag(out, excused_ms);
        for time_ms in [behind_since_ms, began_ms] {
            put_varint(out, time_ms.map_or(0, |time_ms| time_ms.cast_unsigned().wrapping_add(1)));
        }
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let excused_ms = r.zigzag()?;
        let mut read_time = || r.varint().map(|number| number.checked_sub(1).map(u64::cast_signed));
        Ok(Self { excused_ms, behind_since_ms: read_time()?, began_ms: read_time()? })
    }
}

impl ElectionTimes {
    /// Whether a standby whose newest sample is at `newest_ms` replaces the elected replica, because that has stayed behind.
    pub(crate) fn is_overtaken(&self, now_ms: Timestamp, newest_ms: Timestamp) -> bool {
        self.has_stayed_behind(now_ms) && now_ms.saturating_sub(newest_ms) <= self.timeout_ms
    }

    /// Returns the old sample times that the elected replica has yet to send, while a standby must keep them.
    pub(crate) fn awaited_ms(&self, now_ms: Timestamp) -> Option<Range<Timestamp>> {
        let from_ms = self.progress_ms.map_or(Timestamp::MIN, |ms| ms.saturating_add(ahead_ms(self.timeout_ms) + 1));
        let awaited_ms = from_ms..now_ms.saturating_sub(BEHIND_TIMEOUTS * self.timeout_ms);
        let is_catching_up = self.behind_since_ms.is_none_or(|since_ms| now_ms.saturating_sub(since_ms) < CATCH_UP_MS_MAX);
        (is_catching_up && !awaited_ms.is_empty()).then_some(awaited_ms)
    }

    /// Whether a standby may append a sample at `t` to a series that ends at `newest_ms`, without waiting for the elected replica.
    ///
    /// That one must not have written the series since it took over. Unless the sample leaves no gap, it must also have passed `t`,
    /// because the series may have a long interval. Half a timeout allows for series that arrive later than others.
    pub(crate) fn lacks(&self, newest_ms: Option<Timestamp>, t: Timestamp) -> bool {
        let has_passed = self.progress_ms >= Some(t.saturating_add(self.timeout_ms / 2));
        let Some(newest_ms) = newest_ms else { return has_passed };
        let leaves_no_gap = t.saturating_sub(newest_ms) < self.timeout_ms;
        self.began_ms.is_some_and(|began_ms| newest_ms < began_ms.min(t)) && (leaves_no_gap || has_passed)
    }

    /// Whether a standby may have overtaken the elected replica in some shards only.
    pub(crate) fn is_unsettled(&self, now_ms: Timestamp) -> bool {
        let is_new = self.failover_ms.is_some() && self.began_ms > Some(now_ms.saturating_sub(2 * self.timeout_ms));
        is_new || self.has_stayed_behind(now_ms)
    }

    fn has_stayed_behind(&self, now_ms: Timestamp) -> bool {
        Tenure { behind_since_ms: self.behind_since_ms, ..Tenure::default() }.has_stayed_behind(now_ms)
    }
}

impl Followed {
    /// Whether the newest sample was far in the past when the replica was last heard.
    pub(super) fn is_behind(&self, failover: Failover) -> bool {
        self.coverage.newest_ms <= Some(self.heard_ms.saturating_sub(BEHIND_TIMEOUTS * self.timeout_ms(failover)))
    }

    /// The part of a step of entry time in which the replica is overdue. It is 0 once the failover timeout has passed.
    fn overdue_ms(&self, from_ms: Timestamp, to_ms: Timestamp, failover: Failover) -> i64 {
        if self.is_silent(from_ms, failover) {
            return 0;
        }
        let usual_ms = (self.timeout_ms(failover) - SCRAPE_DELAY_MS).max(0);
        let due_ms = self.heard_ms.saturating_add(self.tenure.excused_ms).saturating_add(usual_ms);
        to_ms.saturating_sub(from_ms.max(due_ms))
    }
}

impl Elections {
    /// Whether the leader must propose an entry to show that the shard is available. `applied_ms` is the time of the last one.
    pub(crate) fn wants_tick(&self, applied_ms: Timestamp, now_ms: Timestamp) -> bool {
        self.clusters.values().any(|followed| followed.overdue_ms(applied_ms, now_ms, self.failover) >= TICK_MS)
    }

    /// Extends the failover timeouts for which a step of entry time is an outage.
    pub(crate) fn excuse_outage(&mut self, from_ms: Timestamp, to_ms: Timestamp) {
        if to_ms.saturating_sub(from_ms) <= STEP_MS_MAX || planted::is(Bug::OutageAsSilence) {
            return;
        }
        for followed in self.clusters.values_mut() {
            let overdue_ms = followed.overdue_ms(from_ms, to_ms, self.failover);
            if overdue_ms > STEP_MS_MAX {
                followed.tenure.excused_ms = followed.tenure.excused_ms.saturating_add(overdue_ms - TICK_MS);
            }
        }
    }

    /// Whether the sender is a standby that would have been elected by `now_ms` without an outage.
    pub(crate) fn is_awaiting_elected(&self, applied_ms: Timestamp, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        let is_late = |followed: &Followed| now_ms.saturating_sub(followed.heard_ms) >= followed.timeout_ms(self.failover);
        self.would_pass_over(applied_ms, twin) && self.clusters.get(twin.cluster).is_some_and(is_late)
    }

    /// Records whether the elected replica of `cluster` is behind, after one of its parts.
    pub(crate) fn note_progress(&mut self, cluster: &str) {
        let Some(followed) = self.clusters.get_mut(cluster) else { return };
        let since_ms = followed.tenure.behind_since_ms.unwrap_or(followed.heard_ms);
        followed.tenure.behind_since_ms = followed.is_behind(self.failover).then_some(since_ms);
    }

    /// Records that the elected replica of `cluster` has taken over at `began_ms`.
    pub(crate) fn begin_tenure(&mut self, cluster: &str, began_ms: Timestamp) {
        if let Some(followed) = self.clusters.get_mut(cluster) {
            followed.tenure.began_ms = followed.tenure.began_ms.max(Some(began_ms));
        }
    }

    /// Writes one record, `cluster | tenure`, for each cluster that has one.
    pub(crate) fn write_tenures(&self, mut record: impl FnMut(&[u8])) {
        for (cluster, followed) in self.clusters.iter().filter(|(_, followed)| followed.tenure != Tenure::default()) {
            let mut out = Vec::new();
            put_bytes(&mut out, cluster.as_bytes());
            followed.tenure.write(&mut out);
            record(&out);
        }
    }

    /// Reads one record of [`Elections::write_tenures`], after all records of [`Elections::write`].
    pub(crate) fn read_tenure(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let followed = self.clusters.get_mut(r.text()?).ok_or(Corruption::new("tenure without an election"))?;
        followed.tenure = Tenure::read(r)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(tenure: Tenure) -> Vec<u8> {
        let mut out = Vec::new();
        tenure.write(&mut out);
        out
    }

    #[test]
    fn the_format_is_frozen() {
        assert_eq!(encoded(Tenure { excused_ms: 3, behind_since_ms: None, began_ms: Some(127) }), [6, 0, 128, 1]);
    }

    proptest! {
        #[test]
        fn a_tenure_round_trips(excused_ms: i64, times in [prop::option::of(0..i64::MAX), prop::option::of(0..i64::MAX)]) {
            let tenure = Tenure { excused_ms, behind_since_ms: times[0], began_ms: times[1] };
            prop_assert_eq!(Tenure::read(&mut Reader::new(&encoded(tenure))).unwrap(), tenure);
        }
    }
}
