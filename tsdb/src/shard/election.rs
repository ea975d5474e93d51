//! Applies the parts and entries that can change the elected HA replica (`invariants.md` C10).

use super::Shard;
use crate::entry::{self, EntryPart, InheritElections, RulesVersion, Twin};
use crate::error::Corruption;
use crate::import::HaReplica;
use crate::metrics;
use crate::state::{ElectionTimes, Heard, InheritedElection, Replicated, SeriesGap};
use bytes::Bytes;
use model::Timestamp;
use model::replicas::operator_shard;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// How long the election of a silent cluster is kept. Its replicas need it to join their backlogs when they return.
const ELECTION_KEPT_MS: i64 = 7 * 86_400_000;
/// An elected replica has skipped time if it continues this much later, and two failover timeouts.
const SKIPPED_MS_MIN: i64 = 5 * 60_000;

impl Shard {
    /// Whether the leader must propose [`tick`](crate::entry::tick), so that the time up to `now_ms` counts as the silence of an HA replica.
    #[must_use]
    pub fn wants_tick(&self, now_ms: Timestamp) -> bool {
        self.rules_version() >= RulesVersion::V6 && self.told.wants_tick(now_ms)
    }

    /// Whether the sender is a standby that would have been elected by `now_ms` without an outage.
    pub(crate) fn is_awaiting_elected(&self, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        self.told.is_awaiting_elected(now_ms, twin) && self.rules_version() >= RulesVersion::V6
    }

    /// Whether the sender is a standby that the election of another shard could put in place of the elected replica.
    #[must_use]
    pub fn may_follow(&self, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        self.rules_version() >= RulesVersion::V7 && self.would_pass_over(now_ms, twin)
    }

    /// Returns the entry that elects a standby, if it is current in the [`Shard::election`] of another shard.
    #[must_use]
    pub fn follow_entry(&self, now_ms: Timestamp, twin: Twin<'_>, election: &[u8]) -> Option<Bytes> {
        let (election, times) = (InheritedElection::decode(election).ok()?, self.told.election_times(twin.cluster)?);
        let is_due = election.is_held_by(twin.replica, now_ms.saturating_sub(times.timeout_ms)) && self.may_follow(now_ms, twin);
        is_due.then(|| entry::follow_election(now_ms, twin))
    }

    /// Elects a replica, as after a failover.
    pub(super) fn follow_election(&self, state: &mut Replicated, twin: Twin<'_>) {
        let Some(rival) = rival(state, twin) else { return };
        let covered_ms = covered_ms(state, twin.cluster, Some(rival));
        state.elections.replace(state.time_ms, twin);
        metrics::count_election(self.store().identity().workspace.as_str());
        hand_over(state, twin.cluster, Some(rival), covered_ms, state.time_ms);
        self.told.elections(state, twin.cluster);
    }

    /// Whether apply needs the rows of a standby, because they may fill the gaps of a failover or overtake the elected replica.
    pub(crate) fn needs_standby_rows(&self, now_ms: Timestamp, cluster: &str, oldest_ms: Timestamp, newest_ms: Timestamp) -> bool {
        self.told.election_times(cluster).is_some_and(|times| Some(oldest_ms) < times.began_ms || times.is_overtaken(now_ms, newest_ms))
    }

    /// Returns whether the sender of a part is the elected replica, or becomes it.
    pub(super) fn hear(&self, state: &mut Replicated, twin: Twin<'_>, part: &EntryPart<'_>) -> Result<bool, Corruption> {
        let now_ms = state.time_ms;
        let rival = rival(state, twin);
        let newest_ms = if rival.is_some() && part.left_out.is_none() { newest_in(part, state.accepted_until_ms())? } else { None };
        let resumed_ms = if rival.is_none() { resumption(state, twin.cluster, part)? } else { None };
        let covered_ms = covered_ms(state, twin.cluster, rival);
        allow_clusters(state);
        let mut heard = state.elections.hear(now_ms, twin);
        let overtakes = |newest_ms| state.elections.times(twin.cluster).is_some_and(|times| times.is_overtaken(now_ms, newest_ms));
        if heard == Heard::PassedOver && newest_ms.is_some_and(overtakes) {
            heard = state.elections.replace(now_ms, twin);
        }
        if heard == Heard::Elected {
            metrics::count_election(self.store().identity().workspace.as_str());
            if rival.is_some() {
                // After a restart, entry time can be behind the samples.
                hand_over(state, twin.cluster, rival, covered_ms, now_ms.max(newest_ms.unwrap_or(now_ms)));
            }
        }
        if let Some(resumed_ms) = resumed_ms.filter(|_| heard != Heard::NoRoom) {
            hand_over(state, twin.cluster, None, covered_ms, resumed_ms);
        }
        self.told.elections(state, twin.cluster);
        Ok(heard != Heard::PassedOver)
    }

    /// Ends the elections of the clusters that have been silent for [`ELECTION_KEPT_MS`].
    pub(super) fn end_silent_elections(&self, state: &mut Replicated) {
        if state.rules_version >= RulesVersion::V7 {
            state.elections.end_silent(state.time_ms, state.time_ms.saturating_sub(ELECTION_KEPT_MS));
            self.told.all_elections(state);
        }
    }

    pub(super) fn inherit_elections(&self, state: &mut Replicated, entry: InheritElections<'_>) {
        let InheritElections { time_ms, cluster, elections } = entry;
        let now_ms = time_ms.max(state.time_ms);
        let before = elected(state, cluster);
        let covered_ms = covered_ms(state, cluster, before);
        allow_clusters(state);
        elections.into_iter().for_each(|election| state.elections.inherit(now_ms, cluster, election));
        if elected(state, cluster) != before {
            let began_ms = state.elections.times(cluster).and_then(|times| times.began_ms);
            if let Some(until_ms) = before.map(|_| now_ms).or(began_ms) {
                hand_over(state, cluster, before, covered_ms, until_ms);
            }
        }
        self.told.elections(state, cluster);
    }
}

/// Returns the oldest sample of a part that begins a cluster, or with which the elected replica skips time, as after a restart during an
/// outage. The backlog of any standby may fill the time before it.
fn resumption(state: &Replicated, cluster: &str, part: &EntryPart<'_>) -> Result<Option<Timestamp>, Corruption> {
    let Some(skipped_from_ms) = skipped_from_ms(state, cluster) else { return Ok(None) };
    let mut oldest_ms = Timestamp::MAX;
    part.rows.for_each_timestamp(|t| oldest_ms = oldest_ms.min(t))?;
    Ok((skipped_from_ms < oldest_ms && oldest_ms <= state.accepted_until_ms()).then_some(oldest_ms))
}

/// Returns the time after which a sample of the elected replica skips time, unless that is in the future.
fn skipped_from_ms(state: &Replicated, cluster: &str) -> Option<Timestamp> {
    let of_times =
        |times: ElectionTimes| Some(times.progress_ms.max(times.began_ms)?.saturating_add(SKIPPED_MS_MIN.max(2 * times.timeout_ms)));
    let from_ms = state.elections.times(cluster).and_then(of_times).unwrap_or(Timestamp::MIN);
    (state.rules_version >= RulesVersion::V7 && from_ms < state.time_ms).then_some(from_ms)
}

/// Records that the elected replica of `cluster` has imported a backlog into the series `sid`.
pub(super) fn note_backlog(state: &mut Replicated, cluster: &str, sid: u32, range_ms: &RangeInclusive<Timestamp>) {
    let first_ms = *range_ms.start();
    if skipped_from_ms(state, cluster).is_some_and(|from_ms| from_ms < first_ms) {
        // A handover at the time of the samples would expire at once. Its gaps end it.
        hand_over(state, cluster, None, covered_ms(state, cluster, None), state.time_ms);
    }
    if let Some(at) = state.handovers.latest(cluster).filter(|at| !state.handovers.0[*at].gaps.contains_key(&sid)) {
        let gap = SeriesGap { after_ms: SeriesGap::NO_SAMPLE_MS, before_ms: first_ms };
        Arc::make_mut(&mut state.handovers.0[at].gaps).insert(sid, gap);
    }
    state.elections.cover(cluster, *range_ms.end());
}

/// Records that the elected replica of `cluster` has sent samples that its predecessor covers. If it has stored none yet, its backlog
/// begins before the failover, and leaves no time to the predecessor.
pub(super) fn note_repeated(state: &mut Replicated, cluster: &str) {
    let latest = state.handovers.latest(cluster).filter(|_| state.rules_version >= RulesVersion::V7);
    if let Some(handover) = latest.map(|at| &mut state.handovers.0[at]).filter(|handover| handover.gaps.is_empty()) {
        handover.covered_ms = Some(handover.until_ms);
    }
}

/// Whether a standby belongs to another shard of the Prometheus Operator than the elected replica, and has no gap of that one to fill.
pub(super) fn has_other_targets(state: &Replicated, Twin { cluster, replica }: Twin<'_>) -> bool {
    let has_failed_over = || state.elections.times(cluster).is_some_and(|times| times.failover_ms.is_some());
    let has_gap = || state.handovers.deposing(cluster, HaReplica::id(replica, state.map.placement_key))[0].is_some();
    state.rules_version >= RulesVersion::V7
        && state.kept.is_enabled()
        && state.elections.elected_replica(cluster).is_some_and(|elected| operator_shard(elected) != operator_shard(replica))
        && !(has_failed_over() && has_gap())
}

/// Each cluster has series of its own, so the memory for series bounds their number. Senders that store nothing get no further room.
fn allow_clusters(state: &mut Replicated) {
    if state.rules_version >= RulesVersion::V7 {
        let series = state.meter.as_ref().map_or(state.next_sid.into(), |meter| meter.active.series);
        state.elections.allow_more(series as usize);
    }
}

/// The hash of the elected replica, from version 6 of the write rules on.
fn elected(state: &Replicated, cluster: &str) -> Option<u64> {
    let replica = state.elections.elected_replica(cluster).filter(|_| state.rules_version >= RulesVersion::V6)?;
    Some(HaReplica::id(replica, state.map.placement_key))
}

/// The hash of the elected replica, if that is not the sender.
fn rival(state: &Replicated, twin: Twin<'_>) -> Option<u64> {
    elected(state, twin.cluster).filter(|elected| *elected != HaReplica::id(twin.replica, state.map.placement_key))
}

/// Returns the newest sample of the replicas that cannot fill a handover from `deposed`, which is about to begin.
fn covered_ms(state: &Replicated, cluster: &str, deposed: Option<u64>) -> Option<Timestamp> {
    let times = state.elections.times(cluster).filter(|_| state.rules_version >= RulesVersion::V7)?;
    if deposed.is_some() { times.failover_ms } else { times.progress_ms }
}

fn hand_over(state: &mut Replicated, cluster: &str, deposed: Option<u64>, covered_ms: Option<Timestamp>, until_ms: Timestamp) {
    state.elections.begin_tenure(cluster, until_ms);
    // The samples that the deposed replica has appended are all before this time.
    let until_ms = state.elections.times(cluster).and_then(|times| times.began_ms).unwrap_or(until_ms);
    state.handovers.open(cluster, deposed, until_ms, state.elections.count()).covered_ms = covered_ms;
}

/// The newest sample of a part that is not after `until_ms`.
fn newest_in(part: &EntryPart<'_>, until_ms: Timestamp) -> Result<Option<Timestamp>, Corruption> {
    let mut newest_ms = None;
    part.rows.for_each_timestamp(|t| newest_ms = newest_ms.max((t <= until_ms).then_some(t)))?;
    Ok(newest_ms)
}
