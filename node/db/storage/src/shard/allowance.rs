//! The memory that a shard has for new series, and the leader's decision about them.
//!
//! `limits::memory` measures the room on this node and on the followers. New series are rejected permanently only on the grounds of such a
//! measurement. Between two measurements there are only estimates, which can defer a part but never reject it. The exception is a flood of
//! `ALERTS` series: the pages of their rule group wait for the write, and the next evaluation writes them again.
//!
//! As the room shrinks, new series are refused in the order of `Rank`, by the findings of [`super::growth`].

mod grants;
#[cfg(test)]
mod tests;
mod waiting;

use super::growth::{Culprit, Findings, GrowthWatch, SeriesName};
use grants::{Access, Decision, Grants};
use model::Timestamp;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::resolve::{Admission, NewRow, NewSeries, Rejection};
use tsdb::shard::{SeriesMemory, Shard};
use tsdb::verdict::MemoryCause;
use waiting::WaitingSeries;

/// The overdraft of a workspace is one in this many of the bytes of its labels.
pub const OVERDRAFT_FRACTION: u64 = 16;
/// One in this many of the bytes of the overdraft is only for vital series.
const VITAL_FRACTION: u64 = 4;
/// How long a refusal is reported. It spans the longest useful scrape interval.
const REPORTED_FOR: Duration = Duration::from_secs(150);
/// Refusals that a shard reports.
const REPORTED_MAX: usize = 8;
/// Imports wait unless the room is at least one in this many of the bytes in use. The rest is for live writes.
const IMPORT_MARGIN: u64 = 16;
/// Idle series are evicted once the room is less than one in this many of the bytes in use. The rest must last until they have left.
const EVICTION_MARGIN: u64 = 4;
/// How long backlogs wait for a checkpoint and an eviction to make room. The current samples of their senders wait behind them.
const BACKLOG_WAIT: Duration = Duration::from_secs(60);
/// A head of this size takes no new series before its first measurement, as after a restart.
const UNMEASURED_BYTES_MAX: u64 = 256 << 10;
/// The estimated memory of a series is less than this many times the size of its row.
const BYTES_PER_ROW_BYTE: u64 = 8;
/// A part of a rule's output with more new series of alerts than this is a flood.
const ALERT_FLOOD_SERIES: usize = 100;

/// The memory that a replica has for new series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Room {
    /// Bytes that any new series may take.
    pub bytes: u64,
    /// Bytes that the series of metrics and jobs that have not grown may take instead.
    pub overdraft_bytes: u64,
    /// Why there is no more.
    pub cause: MemoryCause,
    /// The store that has this room, or 0 if it is not known.
    pub store: u64,
}

impl Room {
    /// Returns the room that both replicas have.
    #[must_use]
    pub fn least(self, other: Self) -> Self {
        let overdraft_bytes = self.bytes.max(self.overdraft_bytes).min(other.bytes.max(other.overdraft_bytes));
        Self { overdraft_bytes, ..std::cmp::min_by_key(self, other, |room| (room.bytes, room.overdraft_bytes)) }
    }
}

/// A node's measurement for one of its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measurement {
    /// What the replica's series take.
    pub used: SeriesMemory,
    /// What new series may take.
    pub room: Room,
    /// Whether the room is reserved for the workspace, and so is available although the pool is full.
    pub is_reserved: bool,
}

/// New series that the leader has refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SeriesRefusal {
    /// Why it did.
    pub cause: MemoryCause,
    /// The series, if the cause is their growth.
    pub culprit: Option<Culprit>,
}

/// The series of a part that are not in the head.
#[derive(Clone, Copy, Debug)]
pub(super) struct NewPart<'a> {
    pub(super) new: NewSeries,
    pub(super) rows: &'a [NewRow<'a>],
    pub(super) is_rule_output: bool,
}

impl NewPart<'_> {
    /// Whether it is better rejected than deferred. Continuing series are never rejected (`invariants.md` C9).
    fn is_alert_flood(&self) -> bool {
        let is_large = self.rows.len() > ALERT_FLOOD_SERIES && self.new.continuing == 0;
        is_large && self.is_rule_output && self.rows.iter().all(|row| SeriesName::of(row, true).is_of_alert())
    }

    /// Sums up the part without the rows that `is_kept` rejects.
    pub(super) fn only(&self, is_kept: impl Fn(&NewRow<'_>) -> bool) -> NewSeries {
        NewSeries::of(self.rows.iter().filter(|row| is_kept(row)), self.new.continuing)
    }
}

/// The order in which new series are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// Refused when only the reserve is left, unless [`waiting`] finds that they all fit.
    Exploding,
    /// Refused at the fair share.
    Growing,
    /// May use most of the overdraft. If nothing stands out, all series but the vital ones count as growing.
    Innocent,
    /// May use all of the overdraft.
    Vital,
}

impl Rank {
    fn of(series: SeriesName<'_>, findings: &Findings) -> Self {
        let is_among = |culprits: &[Culprit]| culprits.iter().any(|culprit| culprit.covers(series));
        if is_among(&findings.exploding) {
            Self::Exploding
        } else if is_among(&findings.growing) {
            Self::Growing
        } else if series.is_vital {
            Self::Vital
        } else if findings.culprits().next().is_some() {
            Self::Innocent
        } else {
            Self::Growing
        }
    }
}

/// The room of one shard, as its replica on this node knows it. At most one of its locks is held at a time.
#[derive(Debug, Default)]
pub struct Allowance {
    grants: Mutex<Grants>,
    /// `None` while memory is not tight.
    watch: Mutex<Option<GrowthWatch>>,
    waiting: Mutex<WaitingSeries>,
    /// Oldest first.
    refusals: Mutex<Vec<(Instant, SeriesRefusal)>>,
    /// Since when every question has found no room for imports.
    short_since: Mutex<Option<Instant>>,
}

impl Allowance {
    /// Records this node's measurement.
    pub fn set_local(&self, measured: Measurement) {
        self.grants.lock().set_local(measured);
        if !self.is_tight() {
            *self.watch.lock() = None;
            *self.waiting.lock() = WaitingSeries::default();
            self.refusals.lock().clear();
        }
        self.waiting.lock().expire();
    }

    /// The room that this node measured last.
    #[must_use]
    pub fn local_room(&self) -> Option<Room> {
        self.grants.lock().local_room()
    }

    /// The memory that the replica with the least room can give the shard, including what it uses.
    #[must_use]
    pub fn capacity_bytes(&self) -> u64 {
        let mut grants = self.grants.lock();
        let room = grants.room();
        grants.measured.used.bytes().saturating_add(room.bytes.max(room.overdraft_bytes))
    }

    /// The store of the replica with the least room, or 0.
    pub(super) fn fullest_store(&self) -> u64 {
        self.grants.lock().room().store
    }

    /// Records the least room that a follower has.
    pub fn set_followers(&self, room: Room) {
        self.grants.lock().set_followers(room);
    }

    /// Whether the room may not suffice for the new series in a part of `part_bytes`, now or by the time that it is proposed.
    #[must_use]
    pub fn may_reject(&self, part_bytes: usize) -> bool {
        let mut grants = self.grants.lock();
        grants.local_room().is_none() || grants.is_tight(BYTES_PER_ROW_BYTE * part_bytes as u64)
    }

    /// Whether memory is tight, and what is known about the growth of the series is outdated.
    #[must_use]
    pub fn needs_census(&self, shard: &Shard, now_ms: Timestamp) -> bool {
        self.is_tight() && self.watch.lock().as_ref().is_none_or(|watch| watch.is_outdated(shard, now_ms))
    }

    /// Examines the growth of the series, unless that was done recently. Takes a few milliseconds.
    pub fn take_census(&self, shard: &Shard, now_ms: Timestamp) {
        let is_refusing = self.is_refusing_early() || !self.has_room_for_imports();
        let mut watch = self.watch.lock();
        let watch = watch.get_or_insert_with(|| GrowthWatch::new(shard.evicted_before_ms()));
        if watch.is_outdated(shard, now_ms) {
            watch.update(shard, now_ms, is_refusing);
        }
    }

    /// What this replica has recently refused as the leader, unless memory has been freed since.
    #[must_use]
    pub fn refusals(&self) -> Vec<SeriesRefusal> {
        self.refusals.lock().iter().filter(|(at, _)| at.elapsed() < REPORTED_FOR).map(|(_, refusal)| refusal.clone()).collect()
    }

    fn findings(&self) -> Arc<Findings> {
        self.watch.lock().as_ref().map(GrowthWatch::findings).unwrap_or_default()
    }

    /// Whether the exploding series have reached the reserve. They stop up to one part before it.
    fn is_refusing_early(&self) -> bool {
        let findings = self.findings();
        let mut grants = self.grants.lock();
        let room_bytes = grants.room().bytes;
        let used_bytes = grants.measured.used.bytes();
        let reserve_bytes = findings.reserve_bytes(used_bytes, room_bytes);
        reserve_bytes > 0 && room_bytes < reserve_bytes + used_bytes / IMPORT_MARGIN
    }

    /// Decides about the new series of a part, and counts those that it admits.
    pub(super) fn admit(&self, shard: &Shard, part: NewPart<'_>, now_ms: Timestamp, has_pool_room: bool) -> Admission {
        if self.local_room().is_none() && shard.head_bytes() >= UNMEASURED_BYTES_MAX {
            return Admission::Defer;
        }
        let mut grants = self.grants.lock();
        if part.rows.is_empty() || !grants.is_tight(part.new.bytes) {
            let is_admitted = grants.decide(part.new, Access::REGULAR, has_pool_room) == Decision::Admit;
            return if is_admitted { Admission::Admit } else { Admission::Defer };
        }
        drop(grants);
        self.take_census(shard, now_ms);
        let findings = self.findings();
        let ranks: Vec<Rank> = part.rows.iter().map(|row| Rank::of(SeriesName::of(row, part.is_rule_output), &findings)).collect();
        let series_max = self.room_in_series(shard);
        let admission = self.admit_by_rank(part, &self.with_due_series(part, &ranks, series_max), &findings, has_pool_room);
        let mut waiting = self.waiting.lock();
        for (row, _) in part.rows.iter().zip(ranks).filter(|(_, rank)| *rank == Rank::Exploding) {
            match &admission {
                Admission::Defer => break,
                Admission::Reject(rejection) if !rejection.spared.contains(&row.fp128) => waiting.refuse(row.fp128, series_max),
                Admission::Admit | Admission::Reject(_) => waiting.admit(row.fp128),
            }
        }
        admission
    }

    /// Returns how many more series fit into the fair share. They count with the size of those in the head, because estimates are too high.
    fn room_in_series(&self, shard: &Shard) -> u64 {
        let series_in_head = shard.series_in_head();
        let mut grants = self.grants.lock();
        let series_bytes = grants.measured.used.bytes() / series_in_head.max(1);
        grants.room().bytes / series_bytes.max(1)
    }

    /// Returns the ranks by which the exploding series that are due may use the reserve.
    fn with_due_series(&self, part: NewPart<'_>, ranks: &[Rank], series_max: u64) -> Vec<Rank> {
        let waiting = self.waiting.lock();
        let rank_of = |row: &NewRow<'_>, rank: Rank| if waiting.is_due(row.fp128, series_max) { rank.max(Rank::Growing) } else { rank };
        part.rows.iter().zip(ranks).map(|(row, rank)| rank_of(row, *rank)).collect()
    }

    /// Drops the lowest rank until the rest fits.
    fn admit_by_rank(&self, part: NewPart<'_>, ranks: &[Rank], findings: &Findings, has_pool_room: bool) -> Admission {
        let mut spared = HashSet::new();
        for (step, lowest) in BTreeSet::from_iter(ranks).into_iter().enumerate() {
            let kept = part.rows.iter().zip(ranks).filter(|(_, rank)| *rank >= lowest).map(|(row, _)| row);
            match self.decide(NewSeries::of(kept.clone(), part.new.continuing), *lowest, findings, has_pool_room) {
                Decision::Reject => continue,
                Decision::Defer if part.is_alert_flood() => continue,
                Decision::Defer => return Admission::Defer,
                Decision::Admit if step == 0 => return Admission::Admit,
                Decision::Admit => spared.extend(kept.map(|row| row.fp128)),
            }
            break;
        }
        Admission::Reject(self.reject(part, spared, findings))
    }

    fn decide(&self, new: NewSeries, rank: Rank, findings: &Findings, has_pool_room: bool) -> Decision {
        let mut grants = self.grants.lock();
        let used = grants.measured.used;
        let room_bytes = grants.room().bytes;
        let access = match rank {
            Rank::Exploding => Access::Regular { kept_bytes: findings.reserve_bytes(used.bytes(), room_bytes) },
            Rank::Innocent if new.bytes > room_bytes => {
                Access::Overdraft { kept_bytes: used.label_bytes / OVERDRAFT_FRACTION / VITAL_FRACTION }
            }
            Rank::Vital if new.bytes > room_bytes => Access::Overdraft { kept_bytes: 0 },
            Rank::Growing | Rank::Innocent | Rank::Vital => Access::REGULAR,
        };
        grants.decide(new, access, has_pool_room)
    }

    /// Explains the refusal of all rows of `part` but the `spared` ones, and remembers it for the status.
    fn reject(&self, part: NewPart<'_>, spared: HashSet<u128>, findings: &Findings) -> Rejection {
        let lack = self.grants.lock().room().cause;
        let culprit_of = |row: &NewRow<'_>| {
            let series = SeriesName::of(row, part.is_rule_output);
            findings.culprits().find(|culprit| lack != MemoryCause::Overrun && culprit.covers(series))
        };
        let blamed: BTreeSet<Option<&Culprit>> = part.rows.iter().filter(|row| !spared.contains(&row.fp128)).map(culprit_of).collect();
        let mut refusals = self.refusals.lock();
        for culprit in &blamed {
            let refusal = SeriesRefusal { cause: culprit.map_or(lack, |_| MemoryCause::Growth), culprit: culprit.cloned() };
            refusals.retain(|(_, known)| *known != refusal);
            refusals.push((Instant::now(), refusal));
        }
        let outdated = refusals.len().saturating_sub(REPORTED_MAX);
        refusals.drain(..outdated);
        let cause = if blamed.contains(&None) { lack } else { MemoryCause::Growth };
        // If the workspace as a whole is full, the error still names what has filled it.
        let named = findings.culprits().find(|culprit| cause == MemoryCause::FairShare || blamed.contains(&Some(*culprit)));
        Rejection { cause, growth: named.map(Culprit::describe).unwrap_or_default(), spared }
    }

    /// Gives back the room of admitted series that a series limit has refused.
    pub(super) fn refund(&self, bytes: u64) {
        self.grants.lock().refund(bytes);
    }

    /// Whether the shard uses at least half of what it may.
    pub(super) fn is_tight(&self) -> bool {
        self.grants.lock().is_tight(0)
    }

    /// Whether an import may add series.
    pub(super) fn has_room_for_imports(&self) -> bool {
        let mut grants = self.grants.lock();
        let has_room = grants.room().bytes > grants.measured.used.bytes() / IMPORT_MARGIN;
        drop(grants);
        let mut short_since = self.short_since.lock();
        *short_since = (!has_room).then(|| short_since.unwrap_or_else(Instant::now));
        has_room
    }

    /// Whether imports have lacked room for so long that a backlog goes on without its new series.
    pub(super) fn refuses_backlog_series(&self) -> bool {
        !self.has_room_for_imports() && self.short_since.lock().is_some_and(|since| since.elapsed() >= BACKLOG_WAIT)
    }

    /// Whether idle series should leave the head, because new ones are refused or soon will be.
    pub(super) fn wants_eviction(&self) -> bool {
        let mut grants = self.grants.lock();
        let is_near_limit = grants.room().bytes < grants.measured.used.bytes() / EVICTION_MARGIN;
        drop(grants);
        !self.has_room_for_imports() || ((is_near_limit || self.is_refusing_early()) && self.findings().has_idle_series)
    }
}
