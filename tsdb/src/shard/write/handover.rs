//! Joins the backlog of a deposed HA replica with the samples of its successor (`invariants.md` C10).
//!
//! The successor's first sample in a series ends a gap. The deposed replica fills it in time order, and each sample is compared with both
//! ends. Until the successor writes a series, the deposed replica appends to it.

use super::Writer;
use super::ha::{HaRole, HaSender, OfferedSample};
use crate::entry::RulesVersion;
use crate::head::Head;
use crate::shard::apply::Fault;
use crate::shard::judge::Newest;
use crate::state::{Replicated, SeriesGap, SeriesOwner};
use model::Timestamp;
use model::planted::{self, Bug};
use std::sync::Arc;

/// A series that the successor creates this long after a failover has no backlog: it is longer than the usual scrape intervals.
const NEW_SERIES_MS: i64 = 6 * 60_000;

/// What changes in a handover if the sample that was examined last is stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct GapChange {
    handover: usize,
    /// `None` while the successor has not written the series.
    gap: Option<SeriesGap>,
    /// Whether the sample is of the deposed replica.
    pub(super) is_backlog: bool,
}

impl GapChange {
    pub(super) fn apply(self, state: &mut Replicated, sid: u32) {
        if let Some(gap) = self.gap {
            Arc::make_mut(&mut state.handovers.0[self.handover].gaps).insert(sid, gap);
        }
    }
}

/// A sample, and the existing series that it is offered to.
#[derive(Clone, Copy)]
pub(super) struct SeriesOffer<'h> {
    pub(super) head: &'h Head,
    pub(super) slot: u32,
    pub(super) sid: u32,
    pub(super) placement: u64,
    pub(super) owner: SeriesOwner,
    pub(super) newest: Newest,
    pub(super) sample: OfferedSample,
}

impl Writer<'_> {
    /// Returns whether a series takes a sample as the backlog of a deposed replica.
    pub(super) fn takes_backlog(&mut self, state: &Replicated, sender: HaSender, offer: SeriesOffer<'_>) -> Result<bool, Fault> {
        let t = offer.sample.timestamp_ms;
        // The elected replica does not fill the gaps that its own samples end.
        let mut deposed_by =
            sender.deposed_by.into_iter().flatten().filter(|at| sender.role != HaRole::Elected || Some(*at) != sender.handover);
        let found = deposed_by.find_map(|at| match state.handovers.0[at].gaps.get(&offer.sid) {
            Some(gap) => (gap.after_ms < t && t < gap.before_ms).then_some((at, Some(*gap))),
            None => {
                let is_continued = offer.owner == SeriesOwner::Elected && sender.role != HaRole::Claiming;
                let appends = is_continued && Some(at) == sender.handover && sender.precedes_handover(state, t);
                (appends && !sender.conflicts(offer.newest, offer.sample)).then_some((at, None))
            }
        });
        let Some((handover, gap)) = found.filter(|_| !self.is_near_other_shard(state, sender, offer.placement, t)) else {
            return Ok(false);
        };
        if let Some(gap) = gap.filter(|_| !planted::is(Bug::BacklogInterleaves)) {
            let last = self.stored_near(state, sender, offer, gap.after_ms)?;
            let next = self.stored_near(state, sender, offer, gap.before_ms)?;
            let next = next.and_then(|(timestamp_ms, content)| Some(OfferedSample { timestamp_ms, content: content? }));
            let offered = Some((t, Some(offer.sample.content)));
            if sender.conflicts(last, offer.sample) || next.is_some_and(|next| sender.conflicts(offered, next)) {
                return Ok(false);
            }
        }
        self.gap_change = Some(GapChange { handover, gap: gap.map(|gap| SeriesGap { after_ms: t, ..gap }), is_backlog: true });
        Ok(true)
    }

    /// Returns whether a sample of the series' successor conflicts with those of the deposed replica. Otherwise it may end a gap.
    pub(super) fn meets_backlog(&mut self, state: &Replicated, sender: HaSender, offer: SeriesOffer<'_>) -> Result<bool, Fault> {
        let Some(handover) = sender.handover else { return Ok(false) };
        let t = offer.sample.timestamp_ms;
        let newest_ms = offer.newest.map_or(SeriesGap::NO_SAMPLE_MS, |(newest_ms, _)| newest_ms);
        let open = &state.handovers.0[handover];
        if t.min(newest_ms) >= open.until_ms.saturating_add(sender.times.scrape_ms) {
            return Ok(false);
        }
        let (after_ms, last) = match open.gaps.get(&offer.sid) {
            None if sender.role == HaRole::Elected => (newest_ms, offer.newest),
            Some(gap) if t < gap.before_ms => (gap.after_ms, self.stored_near(state, sender, offer, gap.after_ms)?),
            _ => return Ok(false),
        };
        self.gap_change = Some(GapChange { handover, gap: Some(SeriesGap { after_ms, before_ms: t }), is_backlog: false });
        Ok(sender.conflicts(last, offer.sample))
    }

    /// Returns whether the handovers allow the first sample of a series.
    pub(super) fn may_begin_series(&mut self, state: &Replicated, sender: HaSender, placement: u64, t: Timestamp) -> bool {
        self.gap_change = match sender.role {
            HaRole::Claiming if state.rules_version < RulesVersion::V7 => None,
            HaRole::Elected | HaRole::Claiming => {
                let gap = Some(SeriesGap { after_ms: SeriesGap::NO_SAMPLE_MS, before_ms: t });
                let recent = sender.handover.filter(|at| t < state.handovers.0[*at].until_ms.saturating_add(NEW_SERIES_MS));
                recent.map(|handover| GapChange { handover, gap, is_backlog: false })
            }
            HaRole::Standby => {
                let is_backlog = sender.deposed_by[0] == sender.handover && sender.precedes_handover(state, t);
                if !is_backlog || self.is_near_other_shard(state, sender, placement, t) {
                    return false;
                }
                sender.handover.map(|handover| GapChange { handover, gap: None, is_backlog })
            }
        };
        true
    }

    /// Whether a resharding has put a neighboring sample in another shard, where it cannot be compared.
    pub(super) fn is_near_other_shard(&self, state: &Replicated, sender: HaSender, placement: u64, t: Timestamp) -> bool {
        let scrape_ms = sender.times.scrape_ms;
        [t.saturating_sub(scrape_ms), t.saturating_add(scrape_ms)].into_iter().any(|t| self.is_elsewhere(state, placement, t))
    }

    /// Returns the stored sample at `at_ms`. Its content is read only if it can conflict with the offered one.
    fn stored_near(&mut self, state: &Replicated, sender: HaSender, offer: SeriesOffer<'_>, at_ms: Timestamp) -> Result<Newest, Fault> {
        let is_near = at_ms.abs_diff(offer.sample.timestamp_ms) < sender.times.scrape_ms.unsigned_abs();
        // Replicas need not agree on a sample of a day that retention has dropped.
        let is_read = is_near && at_ms >= state.known_from_ms();
        Ok(Some((at_ms, if is_read { self.late.find(state, offer.head, offer.slot, at_ms)? } else { None })))
    }
}

impl HaSender {
    /// Whether `t` is before the last failover of its cluster.
    pub(super) fn precedes_handover(&self, state: &Replicated, t: Timestamp) -> bool {
        self.handover.is_some_and(|at| t < state.handovers.0[at].until_ms)
    }
}
