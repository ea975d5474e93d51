//! Decides for each sample of an HA replica whether its series takes it (`invariants.md` C10).
//!
//! Two replicas scrape at different times, so interleaving their samples can make a counter fall. A series therefore changes its replica
//! only after its newest sample.

use super::handover::SeriesOffer;
use super::{Writer, known_newest};
use crate::entry::{Created, EntryError, RulesVersion, Twin, WriteRow, WriteRows};
use crate::head::Head;
use crate::import::HaReplica;
use crate::record::Content;
use crate::rows::labels_of;
use crate::shard::apply::Fault;
use crate::shard::judge::Newest;
use crate::state::{ElectionTimes, HandoverIndexes, OperatorClaim, Replicated, SeriesOwner, Spans, places};
use model::{Labels, Timestamp};
use std::sync::Arc;

/// How a replica stands in the election of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) enum HaRole {
    Elected,
    /// Only the series that it owns take its samples, and those that the elected replica is known to lack.
    Standby,
    /// A standby whose part has only the rows that the leader has found unmatched. It becomes their owner.
    Claiming,
}

/// The sender of a part whose samples must be examined one by one.
#[derive(Clone, Copy, Debug)]
pub(super) struct HaSender {
    replica: u64,
    /// See [`Replicated::operator_shard`].
    operator_shard: Option<u32>,
    pub(super) role: HaRole,
    pub(super) times: ElectionTimes,
    /// The index of the handover to the elected replica.
    pub(super) handover: Option<usize>,
    /// The handovers whose gaps the sender may fill.
    pub(super) deposed_by: HandoverIndexes,
}

/// A sample that a series may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct OfferedSample {
    pub(super) timestamp_ms: Timestamp,
    pub(super) content: Content,
}

impl HaSender {
    /// Returns `None` if the election alone decides about all samples.
    pub(super) fn of(state: &Replicated, twin: Twin<'_>, replica: u64, role: HaRole) -> Option<Self> {
        let times = state.elections.times(twin.cluster).filter(|_| state.rules_version >= RulesVersion::V5)?;
        let handover = state.handovers.latest(twin.cluster);
        let fills_gaps = role != HaRole::Claiming || state.rules_version >= RulesVersion::V7;
        let deposed_by = if fills_gaps { state.handovers.deposing(twin.cluster, replica) } else { HandoverIndexes::default() };
        let operator_shard = state.operator_shard(twin.cluster);
        let is_examined = match role {
            HaRole::Elected => operator_shard.is_some() || times.failover_ms.is_some() || !state.kept.is_empty() || handover.is_some(),
            HaRole::Standby => state.kept.has_owner(replica) || deposed_by[0].is_some(),
            HaRole::Claiming => state.kept.is_enabled(),
        };
        is_examined.then_some(Self { replica, operator_shard, role, times, handover, deposed_by })
    }

    /// Returns the spans that limit the series whose labels name the sender.
    pub(super) fn spans(&self, state: &Replicated, cluster: &str) -> Option<Spans> {
        state.elections.spans(cluster).filter(|_| self.role != HaRole::Claiming && state.rules_version >= RulesVersion::V7).cloned()
    }

    /// Whether a sample at `t` may be from a target with old timestamps, which the earlier replicas had not reached when they were
    /// elected. That is so if the sender is current, has passed them, and continues a series that ends at `newest_ms`. A row that is itself
    /// current at `row_end_ms` is a backlog instead.
    fn may_have_old_timestamp(
        &self,
        state: &Replicated,
        t: Timestamp,
        newest_ms: Option<Timestamp>,
        row_end_ms: Option<Timestamp>,
    ) -> bool {
        let ElectionTimes { progress_ms, failover_ms, timeout_ms, .. } = self.times;
        let is_current = |time_ms: Option<Timestamp>| time_ms > failover_ms.max(Some(state.time_ms.saturating_sub(timeout_ms)));
        self.role == HaRole::Elected && is_current(progress_ms) && !is_current(row_end_ms) && newest_ms < Some(t) && Some(t) <= failover_ms
    }

    /// Returns the owner of a series as the sender's election sees it, and the claim to it of any other shard of the Operator.
    fn owner(&self, state: &Replicated, sid: u32) -> (SeriesOwner, Option<OperatorClaim>) {
        match state.kept.owner(sid, self.replica) {
            SeriesOwner::Elected if self.operator_shard.is_some() => (SeriesOwner::Other, None),
            SeriesOwner::Other if state.rules_version >= RulesVersion::V7 => match state.kept.operator_claim(sid) {
                Some(claim) if Some(claim.shard) == self.operator_shard => (SeriesOwner::Elected, None),
                claim => (SeriesOwner::Other, claim),
            },
            owner => (owner, None),
        }
    }

    /// Whether the elected replica sends the scrape that a standby has just written to a series that it has claimed.
    fn repeats_standby(&self, state: &Replicated, sid: u32, newest: Newest, sample: OfferedSample) -> bool {
        let is_same = |(newest_ms, content): (Timestamp, Option<Content>)| {
            (0..self.times.same_scrape_ms()).contains(&sample.timestamp_ms.saturating_sub(newest_ms))
                && content.is_some_and(Content::is_stale) == sample.content.is_stale()
        };
        self.role == HaRole::Elected
            && state.rules_version >= RulesVersion::V7
            && newest.is_some_and(is_same)
            && state.kept.is_of_standby(sid)
    }

    /// Whether a sample conflicts with the `newest` of its series, which another replica has sent.
    ///
    /// A timestamp is the start of a scrape, and a slow scrape reads its values up to one interval later. A later sample can thus have
    /// an earlier value. The series keeps only a hash of a histogram, so those cannot be compared.
    pub(super) fn conflicts(&self, newest: Newest, sample: OfferedSample) -> bool {
        let Some((newest_ms, newest_content)) = newest else { return false };
        let may_fall = match (newest_content, sample.content) {
            (Some(Content::Float(stored)), Content::Float(offered)) => f64::from_bits(offered) < f64::from_bits(stored),
            (Some(Content::Histogram(stored)), Content::Histogram(offered)) => stored != offered,
            _ => false,
        };
        sample.timestamp_ms <= newest_ms || (may_fall && sample.timestamp_ms < newest_ms.saturating_add(self.times.scrape_ms))
    }
}

impl Writer<'_> {
    /// Notes how far the next row reaches.
    #[inline]
    pub(super) fn look_ahead(&mut self, rows: &WriteRows<'_>, row: WriteRow) -> Result<(), Fault> {
        self.ha_row_end_ms = None;
        if row.samples > 1 && self.ha_spans.is_some() {
            let mut ahead = rows.clone();
            for _ in 0..row.samples {
                self.ha_row_end_ms = self.ha_row_end_ms.max(Some(ahead.next_sample().map_err(EntryError::from)?.timestamp_ms));
            }
        }
        Ok(())
    }

    /// Whether another replica covers `t` with a series of its own, because a label names each replica.
    fn repeats(&self, state: &Replicated, t: Timestamp, newest_ms: Option<Timestamp>, labels: impl FnOnce() -> Option<Labels>) -> bool {
        let (Some(sender), Some(spans)) = (&self.ha, &self.ha_spans) else { return false };
        !spans.is_open(sender.replica, sender.role == HaRole::Elected, t)
            && !sender.may_have_old_timestamp(state, t, newest_ms, self.ha_row_end_ms)
            && labels().is_some_and(|labels| HaReplica::is_named_in(&labels, sender.replica, state.map.placement_key))
    }

    /// Whether a standby may claim a series that [`ElectionTimes::lacks`], with a sample at `t`.
    fn may_claim(&self, state: &Replicated, placement: u64, t: Timestamp, labels: impl FnOnce() -> Option<Labels>) -> bool {
        let Some(sender) = self.ha.filter(|_| state.rules_version >= RulesVersion::V7 && state.kept.is_enabled()) else { return false };
        // The elected replica probably sends such a series too, with its own name.
        let is_unnamed = |labels: Labels| !HaReplica::is_named_in(&labels, sender.replica, state.map.placement_key);
        !self.is_near_other_shard(state, sender, placement, t) && labels().is_some_and(is_unnamed)
    }

    /// Whether all rows of the part are meant to be stored.
    #[inline]
    pub(super) fn takes_rows(&self) -> bool {
        self.is_taken || self.ha.is_some_and(|sender| sender.role == HaRole::Claiming)
    }

    /// Whether any sample of a row may be taken. `slot` is `None` for a new series.
    #[inline]
    pub(super) fn examines_row(&self, state: &Replicated, head: &Head, slot: Option<u32>) -> bool {
        let is_own = |sender: HaSender| {
            slot.and_then(|slot| head.series(slot))
                .is_some_and(|series| state.kept.owner(series.sid, sender.replica) == SeriesOwner::Sender)
        };
        self.takes_rows() || self.ha.is_some_and(|sender| sender.deposed_by[0].is_some() || is_own(sender))
    }

    /// Counts a sample of an existing series as deduplicated if another replica covers its time, and returns whether it did.
    #[inline]
    pub(super) fn deduplicates(&mut self, state: &mut Replicated, head: &Head, slot: u32, sample: OfferedSample) -> Result<bool, Fault> {
        let Some(sender) = self.ha else { return Ok(false) };
        self.gap_change = None;
        let (Some(series), Some(line)) = (head.series(slot), head.line(slot)) else { return Ok(false) };
        // Replicas need not agree on a sample of a day that retention has dropped.
        let newest = known_newest(state, line).filter(|(newest_ms, _)| *newest_ms >= state.known_from_ms());
        let t = sample.timestamp_ms;
        let (owner, rival_claim) = sender.owner(state, series.sid);
        let newest_ms = newest.map(|(newest_ms, _)| newest_ms);
        self.ha_previous_ms = newest_ms;
        if owner == SeriesOwner::Other && state.rules_version >= RulesVersion::V7 {
            self.ha_reached_ms = self.ha_reached_ms.max(Some(t.min(state.time_ms)));
        }
        let offer = SeriesOffer { head, slot, sid: series.sid, placement: series.placement, owner, newest, sample };
        // A shard of the Operator keeps a series until it ends it, or its next sample is overdue. The elected replicas of the other shards
        // then have as long again before their standbys may take it.
        let has_ended = newest.is_some_and(|(_, content)| content.is_some_and(Content::is_stale));
        let waits = if sender.role == HaRole::Elected { 1 } else { 2 };
        let is_claimed = |claim: OperatorClaim| {
            !has_ended && newest_ms > Some(t.saturating_sub(waits * (claim.interval_ms() + sender.times.timeout_ms)))
        };
        let labels = || Some(self.shard.labels_of_series(series));
        if rival_claim.is_some_and(is_claimed) || (owner != SeriesOwner::Sender && self.repeats(state, t, newest_ms, labels)) {
            return Ok(self.count_deduplicated(true, sample.content));
        }
        // The series of a standby have gaps too, from version 7 of the write rules on.
        let joins_standbys = sender.role != HaRole::Elected && state.rules_version >= RulesVersion::V7;
        if sender.handover.is_some() {
            let may_fill = owner == SeriesOwner::Elected || (owner == SeriesOwner::Other && joins_standbys);
            if may_fill && self.takes_backlog(state, sender, offer)? {
                return Ok(false);
            }
            // The elected replica owns a series that it has imported. Only a sample that skips time can end a gap in it.
            let skips =
                state.rules_version >= RulesVersion::V7 && newest.is_some_and(|(ms, _)| t >= ms.saturating_add(sender.times.scrape_ms));
            let may_end_gap = if owner == SeriesOwner::Sender { joins_standbys || skips } else { sender.role == HaRole::Elected };
            if may_end_gap && self.meets_backlog(state, sender, offer)? {
                return Ok(self.count_deduplicated(true, sample.content));
            }
        }
        // The series returns to the elected replica, from its next scrape on.
        if owner == SeriesOwner::Other && sender.repeats_standby(state, series.sid, newest, sample) {
            Arc::make_mut(&mut state.kept).release(series.sid);
            return Ok(self.count_deduplicated(true, sample.content));
        }
        // A successor with a backlog writes samples from before it took over, but each series that it writes gets a gap.
        let is_lacking = || {
            sender.times.lacks(newest_ms, t)
                && sender.handover.is_some_and(|at| !state.handovers.0[at].gaps.contains_key(&series.sid))
                && !sender.conflicts(newest, sample)
                && self.may_claim(state, series.placement, t, || Some(self.shard.labels_of_series(series)))
        };
        let is_covered = match (owner, sender.role) {
            // The series is about to move, and its next shard may take another replica.
            (_, HaRole::Standby | HaRole::Claiming)
                if self.is_elsewhere(state, series.placement, t.saturating_add(sender.times.scrape_ms)) =>
            {
                true
            }
            (SeriesOwner::Sender, _) => false,
            (SeriesOwner::Other, HaRole::Elected) => sender.conflicts(newest, sample),
            (SeriesOwner::Elected, HaRole::Elected) => sender.times.failover_near(t).is_some_and(|failover_ms| {
                // A later newest sample is the sender's own, and its value may fall.
                let newest = newest.map(|(newest_ms, content)| (newest_ms, content.filter(|_| newest_ms <= failover_ms)));
                sender.conflicts(newest, sample) || self.is_covered_elsewhere(state, series.placement, t)
            }),
            (SeriesOwner::Elected, HaRole::Standby | HaRole::Claiming) if is_lacking() => false,
            (_, HaRole::Standby) => true,
            // Another replica may have written the series since the leader looked.
            (_, HaRole::Claiming) => newest.is_some_and(|(newest_ms, _)| t < newest_ms.saturating_add(sender.times.timeout_ms)),
        };
        Ok(self.count_deduplicated(is_covered, sample.content))
    }

    /// As [`Writer::deduplicates`], for a series that the shard never had.
    pub(super) fn deduplicates_first(&mut self, state: &Replicated, created: Created<'_>, sample: OfferedSample) -> bool {
        let Some(sender) = self.ha else { return false };
        let t = sample.timestamp_ms;
        self.ha_previous_ms = None;
        let labels = || labels_of(created.labels).ok();
        let claims = sender.role == HaRole::Standby
            && !sender.precedes_handover(state, t)
            && sender.times.lacks(None, t)
            && self.may_claim(state, created.placement, t, labels);
        let sender = if claims { HaSender { role: HaRole::Claiming, ..sender } } else { sender };
        let is_covered = self.repeats(state, t, None, labels)
            || !self.may_begin_series(state, sender, created.placement, t)
            || self.is_covered_elsewhere(state, created.placement, t);
        self.count_deduplicated(is_covered, sample.content)
    }

    /// Whether a failover coincides with a resharding, so that the newest sample of the previous replica may be in another shard.
    fn is_covered_elsewhere(&self, state: &Replicated, placement: u64, t: Timestamp) -> bool {
        let Some(sender) = self.ha.filter(|sender| sender.role == HaRole::Elected) else { return false };
        let is_elsewhere = |t| self.is_elsewhere(state, placement, t);
        let scrape_before_ms = t.saturating_sub(sender.times.scrape_ms);
        sender.times.failover_near(t).is_some_and(|failover_ms| is_elsewhere(failover_ms) || is_elsewhere(scrape_before_ms))
    }

    pub(super) fn is_elsewhere(&self, state: &Replicated, placement: u64, t: Timestamp) -> bool {
        state.map.has_changed && !places(&state.map.generations, self.shard.id, placement, t)
    }

    fn count_deduplicated(&mut self, is_covered: bool, content: Content) -> bool {
        self.verdict.deduplicated += u32::from(is_covered);
        self.verdict.histograms += u32::from(is_covered && content.is_histogram());
        is_covered
    }

    /// Whether the sample at `before_ms` may be from another replica, so that the distance to it is no scrape interval.
    #[inline]
    pub(super) fn changes_replica(&self, state: &Replicated, head: &Head, slot: u32, before_ms: Timestamp) -> bool {
        let Some(sender) = &self.ha else { return false };
        Some(before_ms) <= sender.times.failover_ms
            || sender.precedes_handover(state, before_ms)
            || head.series(slot).is_some_and(|series| sender.owner(state, series.sid).0 == SeriesOwner::Other)
    }

    /// Updates the gap and the owner of a series, after it has taken a sample at `t`.
    #[inline]
    pub(super) fn note_owner(&mut self, state: &mut Replicated, head: &Head, slot: u32, t: Timestamp) {
        let Some(sender) = self.ha else { return };
        let Some(series) = head.series(slot) else { return };
        let owner = state.kept.owner(series.sid, sender.replica);
        if sender.role == HaRole::Standby
            && self.ha_spans.as_ref().is_some_and(|spans| spans.has_gap(t..=t))
            && HaReplica::is_named_in(&self.shard.labels_of_series(series), sender.replica, state.map.placement_key)
        {
            self.filled_ms.push(t);
        }
        let is_backlog = self.gap_change.take().inspect(|change| change.apply(state, series.sid)).is_some_and(|change| change.is_backlog);
        if let Some(shard) = sender.operator_shard
            && (if is_backlog { owner == SeriesOwner::Elected } else { sender.role == HaRole::Elected })
        {
            let own = state.kept.operator_claim(series.sid).filter(|claim| claim.shard == shard);
            let previous_ms = self.ha_previous_ms.filter(|ms| own.is_some() && *ms < t && !self.changes_replica(state, head, slot, *ms));
            let measured = previous_ms.map(|previous_ms| OperatorClaim::new(shard, Some(t.abs_diff(previous_ms))));
            let claim = measured.or(own).unwrap_or(OperatorClaim::new(shard, None));
            if own != Some(claim) {
                Arc::make_mut(&mut state.kept).claim(series.sid, claim.id(), state.time_ms);
            }
            return;
        }
        match (owner, sender.role) {
            _ if is_backlog => {}
            (SeriesOwner::Sender, HaRole::Elected) if state.rules_version >= RulesVersion::V7 => {
                Arc::make_mut(&mut state.kept).release(series.sid);
            }
            (SeriesOwner::Sender, _) | (SeriesOwner::Elected, HaRole::Elected) => {}
            (SeriesOwner::Other, HaRole::Elected) => Arc::make_mut(&mut state.kept).release(series.sid),
            (_, HaRole::Standby | HaRole::Claiming) => Arc::make_mut(&mut state.kept).claim(series.sid, sender.replica, state.time_ms),
        }
    }
}
