//! Decides for each sample of an HA replica whether its series takes it (`invariants.md` C10).
//!
//! Two replicas scrape at different times, so interleaving their samples can make a counter fall. A series therefore changes its replica
//! only after its newest sample.

use super::handover::SeriesOffer;
use super::{Writer, known_newest};
use crate::entry::{Created, RulesVersion, Twin};
use crate::head::Head;
use crate::import::HaReplica;
use crate::record::Content;
use crate::rows::labels_of;
use crate::shard::apply::Fault;
use crate::shard::judge::Newest;
use crate::state::{ElectionTimes, HandoverIndexes, Replicated, SeriesOwner, Spans, places};
use model::{Labels, Timestamp};
use std::sync::Arc;

/// How a replica stands in the election of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shard) enum HaRole {
    Elected,
    /// Only the series that it owns take its samples.
    Standby,
    /// A standby whose part has only the rows that the leader has found unmatched, or that scrapes other targets. It becomes their owner.
    Claiming,
}

/// The sender of a part whose samples must be examined one by one.
#[derive(Clone, Copy, Debug)]
pub(super) struct HaSender {
    replica: u64,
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
        let is_examined = match role {
            HaRole::Elected => times.failover_ms.is_some() || !state.kept.is_empty() || handover.is_some(),
            HaRole::Standby => state.kept.has_owner(replica) || deposed_by[0].is_some(),
            HaRole::Claiming => state.kept.is_enabled(),
        };
        is_examined.then_some(Self { replica, role, times, handover, deposed_by })
    }

    /// Returns the spans that limit the series whose labels name the sender.
    pub(super) fn spans(&self, state: &Replicated, cluster: &str) -> Option<Spans> {
        let ElectionTimes { progress_ms, failover_ms, timeout_ms, .. } = self.times;
        let is_limited = match self.role {
            // A target can have old timestamps, so this ends when the sender is current and has passed its predecessor.
            HaRole::Elected => progress_ms <= failover_ms.max(Some(state.time_ms.saturating_sub(timeout_ms))),
            HaRole::Standby => true,
            HaRole::Claiming => false,
        };
        state.elections.spans(cluster).filter(|_| is_limited && state.rules_version >= RulesVersion::V7).cloned()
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
    /// Whether another replica covers `t` with a series of its own, because a label names each replica.
    fn repeats(&self, state: &Replicated, sender: &HaSender, t: Timestamp, labels: impl FnOnce() -> Option<Labels>) -> bool {
        let is_named = |labels: Labels| HaReplica::is_named_in(&labels, sender.replica, state.map.placement_key);
        let is_closed = |spans: &Spans| !spans.is_open(sender.replica, sender.role == HaRole::Elected, t);
        self.ha_spans.as_ref().is_some_and(is_closed) && labels().is_some_and(is_named)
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
    pub(super) fn deduplicates(&mut self, state: &Replicated, head: &Head, slot: u32, sample: OfferedSample) -> Result<bool, Fault> {
        let Some(sender) = self.ha else { return Ok(false) };
        self.gap_change = None;
        let (Some(series), Some(line)) = (head.series(slot), head.line(slot)) else { return Ok(false) };
        // Replicas need not agree on a sample of a day that retention has dropped.
        let newest = known_newest(state, line).filter(|(newest_ms, _)| *newest_ms >= state.known_from_ms());
        let t = sample.timestamp_ms;
        let owner = state.kept.owner(series.sid, sender.replica);
        let offer = SeriesOffer { head, slot, sid: series.sid, placement: series.placement, owner, newest, sample };
        if owner != SeriesOwner::Sender && self.repeats(state, &sender, t, || Some(self.shard.labels_of_series(series))) {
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
        let is_covered = self.repeats(state, &sender, t, || labels_of(created.labels).ok())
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
            || head.series(slot).is_some_and(|series| state.kept.owner(series.sid, sender.replica) == SeriesOwner::Other)
    }

    /// Updates the gap and the owner of a series, after it has taken a sample.
    #[inline]
    pub(super) fn note_owner(&mut self, state: &mut Replicated, head: &Head, slot: u32) {
        let Some(sender) = &self.ha else { return };
        let Some(series) = head.series(slot) else { return };
        if let Some(change) = self.gap_change.take() {
            change.apply(state, series.sid);
            if change.is_backlog {
                return;
            }
        }
        match (state.kept.owner(series.sid, sender.replica), sender.role) {
            (SeriesOwner::Sender, HaRole::Elected) if state.rules_version >= RulesVersion::V7 => {
                Arc::make_mut(&mut state.kept).release(series.sid);
            }
            (SeriesOwner::Sender, _) | (SeriesOwner::Elected, HaRole::Elected) => {}
            (SeriesOwner::Other, HaRole::Elected) => Arc::make_mut(&mut state.kept).release(series.sid),
            (_, HaRole::Standby | HaRole::Claiming) => Arc::make_mut(&mut state.kept).claim(series.sid, sender.replica, state.time_ms),
        }
    }
}
