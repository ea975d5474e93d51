//! What the surveys of a rule's selectors mean for its slots. Reads no clock and does no I/O.

#[cfg(test)]
mod tests;

use super::cursors::ScopeCursor;
use super::inputs::InputWindow;
use super::survey::{Coverage, Survey};
use super::{Outage, RESCRAPE_MS_MAX, SILENCE_MS_MAX};
use crate::evaluator::slots::Schedule;
use crate::evaluator::state::Cursor;
use db_client::TargetScope;
use model::Timestamp;
use model::planted::{self, Bug};
use std::sync::Arc;

/// Alertmanager keeps the alerts of a Prometheus that has stopped for at least this long.
const EXPIRY_MS: i64 = 180_000;
/// The last slot before an outage can have lacked this much of a punctual series.
const PASSED_MS: i64 = 30_000;
/// A "resolved" may be this much later than that of Prometheus.
const RESOLVE_DELAY_MS: i64 = 25_000;

/// One selector on which a rule depends.
#[derive(Clone, Debug)]
pub(super) struct Need {
    pub(super) selector: Arc<str>,
    pub(super) survey: Arc<Survey>,
    /// For the slot 0 of the rule that has the selector.
    pub(super) window: InputWindow,
    /// The schedule of that rule, if it is another one, whose results are read.
    pub(super) producer: Option<Schedule>,
}

impl Need {
    fn coverage(&self, scope: TargetScope) -> Option<&Coverage> {
        self.survey.scopes.get(if self.producer.is_some() { &TargetScope::ALL } else { &scope })
    }

    fn slot_ms(&self, slot_ms: Timestamp) -> Timestamp {
        self.producer.map_or(slot_ms, |schedule| schedule.at(slot_ms).slot_ms)
    }

    fn window(&self, slot_ms: Timestamp) -> InputWindow {
        self.window.shifted(self.slot_ms(slot_ms))
    }

    /// Whether the next slot needs a sample that is still awaited. A scope that has gone on without a sample does not wait for it again.
    pub(super) fn is_awaited(&self, scope: TargetScope, cursor: ScopeCursor) -> bool {
        let passed_ms = if cursor.is_new { 0 } else { self.window(cursor.evaluated_ms.min(cursor.next_ms)).end_ms };
        let end_ms = self.window(cursor.next_ms).end_ms;
        let needed = end_ms.min(passed_ms - PASSED_MS)..=end_ms;
        let is_ahead = |(from_ms, outage_end_ms): (&Timestamp, &Timestamp)| *from_ms > passed_ms || cursor.evaluated_ms <= *outage_end_ms;
        !planted::is(Bug::BacklogNotAwaited) && self.coverage(scope).is_some_and(|coverage| coverage.awaited.range(needed).any(is_ahead))
    }

    /// Whether the newest due sample of a series is missing.
    fn is_unfilled(&self, coverage: &Coverage, slot_ms: Timestamp) -> bool {
        let end_ms = self.window(slot_ms).end_ms;
        let has_ended = coverage.overdue_ms.is_some_and(|overdue_ms| (overdue_ms..=self.survey.end_ms).contains(&end_ms));
        has_ended || coverage.gaps.iter().any(|gap| gap.contains(&end_ms))
    }

    /// Whether a slot precedes the first scrape of a target after an outage. It then cannot see that the scrapes in the outage have failed.
    fn lacks_scrape(&self, scope: TargetScope, outage: Outage, slot_ms: Timestamp) -> bool {
        let is_unknown = self.survey.scopes.is_empty() && self.survey.lacks_scrapes;
        let rescraped_ms = if is_unknown { Some(Timestamp::MAX) } else { self.coverage(scope).map(|coverage| coverage.rescraped_ms) };
        rescraped_ms.is_some_and(|rescraped_ms| (outage.start_ms..rescraped_ms).contains(&self.window(slot_ms).end_ms))
    }

    /// Whether the selector finds nothing only because the slot precedes the first scrape after an outage.
    fn is_blind(&self, coverage: &Coverage, outage: Outage, slot_ms: Timestamp) -> bool {
        let window = self.window(slot_ms);
        let is_empty = coverage.pause(outage).is_some_and(|pause| pause.start <= window.start_ms && window.end_ms < pause.end);
        let has_no_result = self.producer.is_some() && self.slot_ms(slot_ms) <= outage.end_ms && self.is_unfilled(coverage, slot_ms);
        is_empty && window.end_ms >= outage.start_ms || has_no_result
    }
}

/// What the slots of one rule depend on.
#[derive(Clone, Debug, Default)]
pub(super) struct RuleNeeds {
    pub(super) key: u64,
    pub(super) is_alert: bool,
    /// Whether its results are alerts that have the `job` and `instance` of their series.
    pub(super) has_scopes: bool,
    pub(super) for_ms: i64,
    /// If so, alerts have seen samples in memory that may never be stored. The samples before such a gap are outdated for them.
    pub(super) has_fallen_back: bool,
    pub(super) needs: Vec<Need>,
    /// How far its own selectors reach back from a slot.
    pub(super) reach_ms: i64,
    /// For a rule without series, the targets whose backlogs could bring some.
    pub(super) targets: Vec<Need>,
    /// The indexes of the other rules of the group whose results it reads.
    pub(super) producers: Vec<usize>,
    /// The earliest slot that a rule of another group has yet to evaluate for it, if that rule is behind.
    pub(super) foreign_next_ms: Option<Timestamp>,
}

impl RuleNeeds {
    fn coverages(&self, scope: TargetScope) -> impl Iterator<Item = (&Need, &Coverage)> {
        self.needs.iter().filter_map(move |need| Some((need, need.coverage(scope)?)))
    }

    /// Returns the scopes that have series.
    pub(super) fn scopes(&self) -> impl Iterator<Item = TargetScope> {
        let own = self.needs.iter().filter(|need| self.has_scopes && need.producer.is_none());
        own.flat_map(|need| need.survey.scopes.keys().copied())
    }

    /// Whether a slot is not evaluated, because it lies in an outage that no backlog has filled, or would see no series at all.
    pub(super) fn skips(&self, scope: TargetScope, outages: &[Outage], slot_ms: Timestamp) -> bool {
        let mut outages = outages.iter().filter(|outage| !outage.is_refusal());
        let is_unfilled = || self.coverages(scope).any(|(need, coverage)| need.is_unfilled(coverage, slot_ms));
        if outages.clone().any(|outage| (outage.start_ms..=outage.end_ms).contains(&slot_ms)) {
            return is_unfilled();
        }
        let Some(last) = outages.next_back().filter(|last| (last.end_ms..last.end_ms + SILENCE_MS_MAX).contains(&slot_ms)) else {
            return false;
        };
        let sees_no_results = slot_ms - self.reach_ms >= last.start_ms;
        let is_blind =
            |(need, coverage): (&Need, &Coverage)| need.is_blind(coverage, *last, slot_ms) && (need.producer.is_none() || sees_no_results);
        self.has_fallen_back && self.is_alert && is_unfilled()
            || self.coverages(scope).next().is_some() && self.coverages(scope).all(is_blind)
    }

    /// Returns the end of an outage whose gap lies in a window of the slot, if the alerts that fired by then must not be resolved.
    ///
    /// A restarted Prometheus cannot resolve them either, until they have fired again or have expired in Alertmanager. After a
    /// fallback, no slot of the outage resolves one, and neither does a later slot before the first scrape of its targets.
    pub(super) fn keeps_fired_by_ms(&self, scope: TargetScope, outages: &[Outage], slot: Cursor) -> Option<Timestamp> {
        let Cursor { slot_ms, interval_ms, .. } = slot;
        let outage = outages.iter().rfind(|outage| outage.start_ms < slot_ms && !outage.is_refusal()).filter(|_| self.is_alert)?;
        let lacks_scrape = || self.needs.iter().any(|need| need.lacks_scrape(scope, *outage, slot_ms));
        if self.has_fallen_back && (slot_ms <= outage.end_ms || slot_ms < outage.end_ms + RESCRAPE_MS_MAX && lacks_scrape()) {
            return Some(outage.end_ms);
        }
        let kept_ms = outage.end_ms.saturating_add(self.for_ms).min(outage.end_ms.max(outage.start_ms + EXPIRY_MS));
        // The slot that resolves is one interval later than the last that does not.
        let until_ms = kept_ms + (RESOLVE_DELAY_MS - interval_ms).max(interval_ms).min(RESOLVE_DELAY_MS);
        let is_distorted = |(need, coverage): (&Need, &Coverage)| {
            let window = need.window(slot_ms);
            window.is_range && coverage.gaps.iter().any(|gap| gap.start <= window.end_ms && window.start_ms < gap.end)
        };
        (slot_ms <= until_ms && self.coverages(scope).any(is_distorted)).then_some(outage.end_ms)
    }
}
