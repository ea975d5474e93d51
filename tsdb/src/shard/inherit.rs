//! Finds the shards whose HA election this one should inherit: around a resharding, and if a label names each replica (`invariants.md` C10).
//!
//! Apply cannot ask another shard (C1). The leader asks, and proposes [`inherit_elections`](crate::entry::inherit_elections).

use super::Shard;
use crate::entry::{RulesVersion, Twin};
use crate::head::Head;
use crate::record::Item;
use crate::rows::{Row, Rows};
use crate::state::{ElectionTimes, InheritedElection, Spans, shard_of};
use bytes::Bytes;
use model::replicas::repeats_name;
use model::{Generation, ShardId, Timestamp};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// How long after the start of a generation shards consult each other. A replica that lags still writes to the previous generation.
const INHERIT_MS: i64 = 3 * 3_600_000;
/// How long after that start an election waits for a shard that does not answer.
const REQUIRED_MS: i64 = 5 * 60_000;
/// How much later than the question the write may be applied.
const QUEUE_MS: i64 = 3000;
/// The shards that are asked at most because of a resharding.
const SOURCES_MAX: usize = 4;
/// How long after its end the shards of a generation are asked because they may have got a backlog.
const BACKLOG_MS: i64 = 7 * 86_400_000;
/// Up to this age a sample is current.
const CURRENT_MS: i64 = 60_000;

/// The shards to ask before an election.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElectionSources {
    /// In the order of preference: first those that share series of the write with this shard.
    pub shards: Vec<ShardId>,
    /// Whether the write must be retried if one of them does not answer.
    pub is_required: bool,
}

/// Whether `replica` is a standby in any of the [`Shard::election`]s, in which the elected replica has not come near `newest_ms` yet.
/// `timeout_ms` is the failover timeout that the user has chosen.
#[must_use]
pub fn is_ahead_of_elected(elections: &[Bytes], replica: &str, newest_ms: Timestamp, timeout_ms: Option<u32>) -> bool {
    let mut elections = elections.iter().filter_map(|bytes| InheritedElection::decode(bytes).ok());
    elections.any(|election| election.replica() != replica && !election.has_come_near(newest_ms, timeout_ms))
}

/// Whether any of the [`Shard::election`]s has a gap between its spans within `times_ms`.
#[must_use]
pub fn has_gap(elections: &[Bytes], times_ms: &RangeInclusive<Timestamp>) -> bool {
    elections.iter().filter_map(|bytes| InheritedElection::decode(bytes).ok()).any(|election| election.spans().has_gap(times_ms.clone()))
}

/// Whether `rows` are a backlog: each of their series has an old sample. A punctual sender can have a target with old timestamps.
#[must_use]
pub fn is_backlog(now_ms: Timestamp, rows: &[u8]) -> bool {
    let series = |is_old: bool| -> BTreeSet<_> {
        let rows = Rows::new(rows).map_while(Result::ok);
        rows.filter(|row| row_has_sample(row, |t| (now_ms.saturating_sub(t) > CURRENT_MS) == is_old)).map(|row| row.fp128).collect()
    };
    let old = series(true);
    !old.is_empty() && series(false).is_subset(&old)
}

/// Whether a float or a histogram in `rows` has a timestamp that `is_wanted`. Ignores malformed rows.
pub(super) fn has_sample(rows: &[u8], is_wanted: impl Fn(Timestamp) -> bool) -> bool {
    Rows::new(rows).map_while(Result::ok).any(|row| row_has_sample(&row, &is_wanted))
}

fn row_has_sample(row: &Row<'_>, is_wanted: impl Fn(Timestamp) -> bool) -> bool {
    let mut is_found = row.samples().any(|sample| is_wanted(sample.timestamp_ms));
    let read = row.records(|item, _| is_found |= matches!(item, Item::Sample(record) if is_wanted(record.timestamp_ms)));
    read.is_ok() && is_found
}

impl Shard {
    /// Returns the shards to ask because of a resharding, before `rows` of an HA replica, placed by `generation`, are proposed. There are
    /// none while the elected replica is active here. Ignores malformed rows.
    #[must_use]
    pub fn election_sources(&self, now_ms: Timestamp, twin: Twin<'_>, generation: u64, rows: &[u8]) -> ElectionSources {
        if self.rules_version() < RulesVersion::V5 || !self.told.is_election_vacant(now_ms.saturating_add(QUEUE_MS), twin.cluster) {
            return ElectionSources::default();
        }
        let generations = self.generations();
        let mut shards = Vec::new();
        let is_recent = |next: &Generation| {
            next.from_ms > now_ms.saturating_sub(INHERIT_MS) && (next.from_ms <= now_ms || next.generation <= generation)
        };
        let recent: Vec<&[Generation]> = generations.windows(2).rev().filter(|pair| is_recent(&pair[1])).collect();
        let Some(newest) = recent.first() else { return ElectionSources { shards, is_required: false } };
        let around = || recent.iter().flat_map(|pair| pair.iter());
        let of_rows = Rows::new(rows).map_while(Result::ok).flat_map(|row| around().filter_map(move |one| shard_of(one, row.placement)));
        for shard in of_rows.chain(around().flat_map(|one| one.shards.iter().copied())) {
            if shard != self.id && shards.len() < SOURCES_MAX && !shards.contains(&shard) {
                shards.push(shard);
            }
        }
        ElectionSources { shards, is_required: newest[1].from_ms > now_ms.saturating_sub(REQUIRED_MS) }
    }

    /// Whether this shard knows too little to judge `rows` of an HA replica, and must consult the first shard.
    ///
    /// If a label names each replica, their series lie in different shards, and this one may never hear the elected replica. So it does
    /// not decide alone that a replica is elected, or that a time is still missing. With `is_periodic` it also asks whether another shard has
    /// let a standby overtake. A part without rows always consults, because it stands for such rows.
    #[must_use]
    pub fn must_consult(&self, now_ms: Timestamp, twin: Twin<'_>, rows: &[u8], is_periodic: bool) -> bool {
        let applied_ms = now_ms.saturating_add(QUEUE_MS);
        let is_in_doubt = || {
            let Some(times) = self.told.election_times(twin.cluster) else { return false };
            let spans = self.told.is_standby(now_ms, twin).then(|| self.told.election_spans(twin.cluster)).flatten();
            let may_take_over = |spans: Spans| {
                has_sample(rows, |t| times.is_overtaken(applied_ms, t) || spans.is_after_silence(t, times.skipped_ms(), now_ms))
            };
            (is_periodic && times.is_unsettled(now_ms))
                || spans.is_some_and(may_take_over)
                || self.has_sample_in_gap(now_ms, twin.cluster, rows)
        };
        let is_open = || self.told.may_win_election(applied_ms, twin) || is_in_doubt();
        self.rules_version() >= RulesVersion::V7 && (rows.is_empty() || (is_open() && self.names_replica(twin, rows)))
    }

    /// Whether `rows` have an old sample, and fill a gap between the spans of the election. Only one replica may do that at a time.
    #[must_use]
    pub fn fills_gap(&self, now_ms: Timestamp, cluster: &str, rows: &[u8]) -> bool {
        self.has_sample_in_gap(now_ms, cluster, rows) && has_sample(rows, |t| now_ms.saturating_sub(t) > CURRENT_MS)
    }

    /// Samples that are too old do not count: they fill nothing, and a target may repeat them for ever.
    fn has_sample_in_gap(&self, now_ms: Timestamp, cluster: &str, rows: &[u8]) -> bool {
        let limits = self.told.limits();
        let oldest_ms = now_ms.saturating_sub(limits.late_window_ms.max(limits.out_of_order_window_ms));
        self.told.election_spans(cluster).is_some_and(|spans| has_sample(rows, |t| t >= oldest_ms && spans.has_gap(t..=t)))
    }

    /// Whether the sender must stand for election with a part without rows, before it sends `rows`.
    ///
    /// Another replica can win a vacant election with an entry that is not applied yet. [`Shard::postpones`] would not know that the
    /// sender is a standby then, and apply would drop its backlog.
    #[must_use]
    pub fn must_stand_first(&self, now_ms: Timestamp, twin: Twin<'_>, rows: &[u8]) -> bool {
        self.told.is_election_vacant(now_ms.saturating_add(QUEUE_MS), twin.cluster)
            && self.rules_version() >= RulesVersion::V7
            && has_sample(rows, |t| now_ms.saturating_sub(t) > CURRENT_MS)
    }

    /// Whether a label in `rows` may repeat the name of their sender.
    fn names_replica(&self, twin: Twin<'_>, rows: &[u8]) -> bool {
        let head = self.head.read();
        Rows::new(rows).map_while(Result::ok).any(|row| self.row_names_replica(&head, twin, &row))
    }

    /// Whether a label of each of `rows` may repeat the name of their sender, as an external label does.
    pub(super) fn always_names_replica(&self, twin: Twin<'_>, rows: &[u8]) -> bool {
        let head = self.head.read();
        Rows::new(rows).map_while(Result::ok).all(|row| self.row_names_replica(&head, twin, &row))
    }

    /// A router omits the labels of a series that it has sent before, even if this shard has never stored it.
    fn row_names_replica(&self, head: &Head, twin: Twin<'_>, row: &Row<'_>) -> bool {
        self.labels_of_row(head, head.slot_of_fp(row.fp128), row).ok().is_none_or(|labels| repeats_name(&labels, twin.replica))
    }

    /// Whether `rows` have a series that the elected replica has written since the last failover.
    pub(super) fn repeats_elected(&self, times: ElectionTimes, rows: &[u8]) -> bool {
        let (kept, head) = (self.told.kept(), self.head.read());
        let is_of_elected = |slot| {
            head.series(slot).is_some_and(|series| !kept.is_of_standby(series.sid))
                && head.line(slot).is_some_and(|line| line.latest_ms() > times.failover_ms)
        };
        Rows::new(rows).map_while(Result::ok).filter_map(|row| head.slot_of_fp(row.fp128)).any(is_of_elected)
    }

    /// Whether the leader should compare its election with that of the first shard from time to time, for a sender of `rows`.
    #[must_use]
    pub fn may_follow(&self, now_ms: Timestamp, twin: Twin<'_>, rows: &[u8]) -> bool {
        self.rules_version() >= RulesVersion::V7 && (self.told.is_standby(now_ms, twin) || self.names_replica(twin, rows))
    }

    /// Returns the other shards that may have heard an HA replica.
    #[must_use]
    pub fn peers(&self, now_ms: Timestamp) -> BTreeSet<ShardId> {
        let generations = self.generations();
        let oldest = generations.iter().rposition(|generation| generation.from_ms <= now_ms.saturating_sub(BACKLOG_MS));
        let recent = generations.iter().skip(oldest.unwrap_or(0)).filter(|generation| generation.from_ms <= now_ms);
        recent.flat_map(|generation| &generation.shards).copied().filter(|shard| *shard != self.id).collect()
    }

    /// Returns the election of an HA cluster, encoded for another shard.
    #[must_use]
    pub fn election(&self, cluster: &str) -> Option<Bytes> {
        self.told.export_election(cluster).map(Bytes::from)
    }
}
