//! The version of the rules by which a shard applies writes (`invariants.md` C1).

use super::{EntryError, Kind, begin};
use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use bytes::Bytes;

/// Selects the rules by which a shard validates writes. It changes only at an `EnableVersion` entry, so every replica and every replay
/// switches at the same log index. The numbers are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum RulesVersion {
    /// The rules of a log without an `EnableVersion` entry.
    #[default]
    V1 = 1,
    /// Written from feature level 8 on. It differs from [`Self::V1`] as follows:
    ///
    /// - A series' newest sample may be as old as the longer of the late window and the out-of-order window.
    /// - The HA failover timeout follows the scrape interval instead of being 30 s.
    /// - An exemplar may precede the first sample of its series in a part, and a resent exemplar counts as stored.
    /// - A row with only exemplars is checked against the shard map.
    V2 = 2,
    /// Written from feature level 9 on. It differs from [`Self::V2`] as follows:
    ///
    /// - Series limits apply to an inactive series that becomes active again, as they do to a new one.
    /// - An imported series that is not active counts as soon as it becomes active.
    /// - A write or import first counts the active series again if the last count is old, so that old samples make no series active.
    /// - A series without a sample since the previous generation began is inactive.
    /// - A shard counts its series before its first generation has begun.
    /// - A part can come from a scrape, whose duplicates do not count as refused in the usage.
    /// - Days can be cold.
    /// - A sample that was routed by an earlier generation than its own must belong to the shard in the one before its own too.
    /// - An import ignores empty buckets when it compares histograms, and records the HA replicas of its samples.
    V3 = 3,
    /// Written from feature level 10 on. It differs from [`Self::V3`] in that the stale marker of a scrape is ignored if its series has a
    /// later sample.
    V4 = 4,
    /// Written from feature level 11 on. It differs from [`Self::V4`] as follows:
    ///
    /// - After an HA failover, a series takes no sample that conflicts with those of the previous replica.
    /// - A part of a standby HA replica can have rows that the shard stores.
    /// - A delete removes exemplars.
    V5 = 5,
    /// Written from feature level 12 on. It differs from [`Self::V5`] as follows:
    ///
    /// - An outage of the shard does not count as the silence of an elected HA replica.
    /// - A current standby replaces an elected replica that stays far behind.
    /// - A deposed replica fills the time before the first sample of its successor, in each series.
    V6 = 6,
    /// Written from feature level 13 on. It differs from [`Self::V6`] as follows:
    ///
    /// - One more HA cluster can have an election for each active series, and `EvictIdle` ends those that have been silent for a week.
    /// - A standby may fill the time that the elected replica has skipped, and go on with the series that its imported backlog ends.
    /// - A standby claims a series at once if the elected replica is known to lack it.
    /// - The elected replica takes a series back from a standby without repeating its last scrape.
    /// - The whole part of a standby from another shard of the Prometheus Operator claims the series that no other replica writes.
    /// - An election records which replica has sent which times, and those decide about the series whose labels name their replica.
    /// - The object of a day may hold a version from before deletes, which therefore do not end an upload.
    /// - A `FollowElection` entry elects the replica that another shard follows.
    /// - The first metadata of a family on each day renews it, and it is dropped with that day.
    /// - Exemplars within the sample windows are stored in any order, and none is stored twice.
    V7 = 7,
}

impl RulesVersion {
    /// The newest version that this binary knows.
    pub const NEWEST: Self = Self::V7;

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        [Self::V1, Self::V2, Self::V3, Self::V4, Self::V5, Self::V6, Self::V7].into_iter().find(|version| *version as u8 == number)
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Self, EntryError> {
        let version = r.u8()?;
        Self::from_number(version).ok_or(EntryError::UnknownRules { version })
    }
}

/// Encodes the entry from which on a shard applies writes by `version`. Applying it never lowers the shard's version.
#[must_use]
pub fn enable_version(version: RulesVersion) -> Bytes {
    let mut out = begin(Kind::EnableVersion);
    out.push(version as u8);
    out.into()
}

/// Encodes the entry that sets a fixed HA failover timeout, or with `None` restores the default. Written from feature level 8 on.
#[must_use]
pub fn set_ha_failover_timeout(timeout_ms: Option<u32>) -> Bytes {
    let mut out = begin(Kind::SetHaFailoverTimeout);
    put_optional_ms(&mut out, timeout_ms);
    out.into()
}

/// Appends 0 for `None`, otherwise the value plus one.
pub(crate) fn put_optional_ms(out: &mut Vec<u8>, ms: Option<u32>) {
    put_varint(out, ms.map_or(0, |ms| u64::from(ms) + 1));
}

pub(crate) fn read_optional_ms(r: &mut Reader<'_>) -> Result<Option<u32>, Corruption> {
    r.varint()?.checked_sub(1).map(u32::try_from).transpose().map_err(|_| Corruption::new("duration"))
}
