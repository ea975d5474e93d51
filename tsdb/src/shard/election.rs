//! Applies the parts and entries that can change the elected HA replica (`invariants.md` C10).

use super::Shard;
use super::inherit::has_sample;
use crate::entry::{self, EntryPart, InheritElections, RulesVersion, Twin};
use crate::error::Corruption;
use crate::import::HaReplica;
use crate::metrics;
use crate::state::{ElectionTimes, Heard, InheritedElection, Replicated};
use bytes::Bytes;
use model::Timestamp;

/// How long the election of a silent cluster is kept. Its replicas need it to join their backlogs when they return.
const ELECTION_KEPT_MS: i64 = 7 * 86_400_000;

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

    /// Whether the sender is a standby, and `rows` have a backlog that the elected replica is about to send too.
    pub(crate) fn is_ahead_in_backlog(&self, now_ms: Timestamp, twin: Twin<'_>, rows: &[u8]) -> bool {
        let is_ahead = |times: ElectionTimes| {
            times.awaited_ms(now_ms).is_some_and(|awaited_ms| {
                has_sample(rows, |t| awaited_ms.contains(&t)) && !has_sample(rows, |t| times.is_overtaken(now_ms, t))
            })
        };
        self.told.is_standby(now_ms, twin)
            && self.told.election_times(twin.cluster).is_some_and(is_ahead)
            && self.rules_version() >= RulesVersion::V7
    }

    /// Returns the entry that elects the replica that is current in the [`Shard::election`] of another shard, if it is a standby here.
    ///
    /// `sender` has just written `rows`. They must show that this shard has the same targets from both replicas.
    #[must_use]
    pub fn follow_entry(&self, now_ms: Timestamp, sender: Twin<'_>, rows: &[u8], election: &[u8]) -> Option<Bytes> {
        let (election, times) = (InheritedElection::decode(election).ok()?, self.told.election_times(sender.cluster)?);
        let twin = Twin { replica: election.replica(), ..sender };
        let is_due = election.is_held(now_ms.saturating_sub(times.timeout_ms)) && self.told.is_standby(now_ms, twin);
        // A replica with other targets may send nothing here, and would keep out the series that this shard has.
        let has_same_targets =
            || (twin.replica == sender.replica && self.repeats_elected(times, rows)) || self.always_names_replica(sender, rows);
        (is_due && has_same_targets()).then(|| entry::follow_election(now_ms, twin))
    }

    /// How long a [`Shard::follow_entry`] must wait for both replicas to have sent the scrape in `rows`.
    ///
    /// A change between the two would store that scrape twice or not at all. The spans prevent that if a label names each replica.
    #[must_use]
    pub fn follow_delay_ms(&self, sender: Twin<'_>, rows: &[u8]) -> i64 {
        let times = self.told.election_times(sender.cluster).filter(|_| !self.always_names_replica(sender, rows));
        times.map_or(0, |times| times.same_scrape_ms())
    }

    /// Elects a replica, as after a failover.
    pub(super) fn follow_election(&self, state: &mut Replicated, twin: Twin<'_>) {
        let Some(rival) = rival(state, twin) else { return };
        state.elections.replace(state.time_ms, twin);
        metrics::count_election(self.store().identity().workspace.as_str());
        hand_over(state, twin.cluster, Some(rival), state.time_ms);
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
                hand_over(state, twin.cluster, rival, now_ms.max(newest_ms.unwrap_or(now_ms)));
            }
        }
        if let Some(resumed_ms) = resumed_ms.filter(|_| heard != Heard::NoRoom) {
            hand_over(state, twin.cluster, None, resumed_ms);
        }
        if heard != Heard::PassedOver && state.rules_version >= RulesVersion::V7 {
            let mut times_ms = Vec::new();
            part.rows.for_each_timestamp(|t| times_ms.extend((times_ms.last() != Some(&t)).then_some(t)))?;
            let oldest_ms = now_ms.saturating_sub(state.limits.late_window_ms.max(state.limits.out_of_order_window_ms));
            let times_ms = times_ms.into_iter().filter(|t| *t >= oldest_ms).map(|t| t.min(now_ms));
            state.elections.add_spans(twin.cluster, HaReplica::id(twin.replica, state.map.placement_key), times_ms);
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
        let began_ms = |state: &Replicated| state.elections.times(cluster).and_then(|times| times.began_ms);
        let skipped_from_ms = state.elections.times(cluster).and_then(|times| Some(times.began_ms?.saturating_add(times.skipped_ms())));
        allow_clusters(state);
        elections.into_iter().for_each(|election| state.elections.inherit(now_ms, cluster, election, state.rules_version));
        if elected(state, cluster) != before {
            if let Some(until_ms) = before.map(|_| now_ms).or(began_ms(state)) {
                hand_over(state, cluster, before, until_ms);
            }
        } else if let Some(until_ms) = began_ms(state).filter(|ms| Some(*ms) > skipped_from_ms && state.rules_version >= RulesVersion::V7) {
            // Only another shard has seen the elected replica begin, or skip time.
            hand_over(state, cluster, None, until_ms);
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
    let of_times = |times: ElectionTimes| Some(times.progress_ms.max(times.began_ms)?.saturating_add(times.skipped_ms()));
    let from_ms = state.elections.times(cluster).and_then(of_times).unwrap_or(Timestamp::MIN);
    (state.rules_version >= RulesVersion::V7 && from_ms < state.time_ms).then_some(from_ms)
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

fn hand_over(state: &mut Replicated, cluster: &str, deposed: Option<u64>, until_ms: Timestamp) {
    state.elections.begin_tenure(cluster, until_ms);
    // The samples that the deposed replica has appended are all before this time.
    let until_ms = state.elections.times(cluster).and_then(|times| times.began_ms).unwrap_or(until_ms);
    state.handovers.open(cluster, deposed, until_ms, state.elections.count());
}

/// The newest sample of a part that is not after `until_ms`.
fn newest_in(part: &EntryPart<'_>, until_ms: Timestamp) -> Result<Option<Timestamp>, Corruption> {
    let mut newest_ms = None;
    part.rows.for_each_timestamp(|t| newest_ms = newest_ms.max((t <= until_ms).then_some(t)))?;
    Ok(newest_ms)
}
