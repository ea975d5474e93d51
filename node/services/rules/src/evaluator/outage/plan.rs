//! Chooses the next pass of a rule group. Reads no clock and does no I/O.

use super::cursors::{Pass, RuleCursors, RuleTurn, ScopeCursor, ScopeTurn};
use super::needs::{Need, RuleNeeds};
use super::{Outage, REPLAY_MS_MAX, SILENCE_MS_MAX, WAIT_MS_MAX};
use crate::evaluator::slots::Schedule;
use crate::evaluator::state::Cursor;
use db_client::TargetScope;
use model::Timestamp;
use model::time::format_time;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why a slot of a rule is not evaluated yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SlotWait {
    #[error(
        "waiting after an outage for the samples of {selector}: {behind} of {targets} targets are behind; this wait ends by {}, or by {} \
         if its backlog keeps shrinking",
        format_time(*deadline_ms),
        format_time(*limit_ms)
    )]
    Samples { selector: Arc<str>, behind: usize, targets: usize, deadline_ms: Timestamp, limit_ms: Timestamp },
    /// The text omits the rule, whose namespace the reader may not be allowed to see.
    #[error("waiting after an outage for another rule, whose results are needed")]
    Producer,
    #[error("frozen during an outage, because {reason}")]
    Frozen { reason: String },
    /// The rule reads no series, so a dead man's switch would take its alert to mean that all rules run.
    #[error("not confirmed during an outage, because other rules are frozen")]
    OtherRules,
}

impl SlotWait {
    fn for_samples(Need { selector, survey, .. }: &Need) -> Self {
        let selector = Arc::clone(selector);
        let behind = survey.awaited.len();
        Self::Samples { selector, behind, targets: survey.targets, deadline_ms: survey.deadline_ms, limit_ms: survey.limit_ms }
    }
}

/// The earliest slot for which some alerts of a rule, or a recording rule, wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RuleWait {
    pub(crate) slot_ms: Timestamp,
    pub(crate) evaluated_ms: Timestamp,
    pub(crate) reason: SlotWait,
}

/// The position of a rule group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupPosition {
    pub(crate) schedule: Schedule,
    /// The group's cursor, and the slot that follows it.
    pub(crate) last: Cursor,
    pub(crate) next: Cursor,
    /// The slot of the last pass.
    pub(crate) passed_ms: Timestamp,
    /// Whether a pass takes longer than the interval.
    pub(crate) is_overrunning: bool,
    pub(crate) now_ms: Timestamp,
}

/// What a group does next.
#[derive(Debug, Default)]
pub(crate) struct GroupPlan {
    /// Those of all rules, before the pass.
    pub(crate) cursors: RuleCursors,
    pub(crate) pass: Option<Pass>,
    /// By rule key.
    pub(crate) waits: BTreeMap<u64, RuleWait>,
    /// By rule key, the earliest slot whose results readers have to wait for.
    pub(super) next_ms: BTreeMap<u64, Timestamp>,
}

/// The scopes of one rule.
#[derive(Debug, Default)]
struct RulePlan {
    cursors: BTreeMap<TargetScope, ScopeCursor>,
    ready: BTreeSet<TargetScope>,
    wait: Option<RuleWait>,
    /// Whether it waits only in case series appear. It then has no results to wait for.
    is_empty: bool,
}

impl RulePlan {
    /// Moves each scope to its next slot that is not skipped.
    fn new(rule: &RuleNeeds, known: Option<&BTreeMap<TargetScope, ScopeCursor>>, outages: &[Outage], position: &GroupPosition) -> Self {
        let GroupPosition { schedule, last, next, now_ms, .. } = *position;
        let mut plan = Self::default();
        let scopes: BTreeSet<TargetScope> = rule.scopes().chain(known.into_iter().flat_map(BTreeMap::keys).copied()).collect();
        for scope in scopes.into_iter().chain([TargetScope::ALL]) {
            let with_group = ScopeCursor { evaluated_ms: last.slot_ms, next_ms: next.slot_ms, is_new: false };
            let mut cursor = known.and_then(|known| scope.find_in(known)).copied().unwrap_or(with_group);
            // This aligns the slot with a new schedule, and bounds how far a scope can fall behind.
            cursor.next_ms = schedule.next(schedule.at(cursor.next_ms - 1), now_ms - WAIT_MS_MAX - REPLAY_MS_MAX, false).0.slot_ms;
            while cursor.next_ms <= now_ms {
                // A new leader cannot tell a rule that was added during a fallback from one that has gone on without a sample.
                let may_be_new = rule.has_fallen_back && outages.last().is_some_and(|last| cursor.evaluated_ms <= last.end_ms);
                let waiting = ScopeCursor { is_new: cursor.is_new || may_be_new, ..cursor };
                let awaited = rule.needs.iter().find(|need| need.is_awaited(scope, waiting));
                let target = rule.targets.iter().find(|need| need.is_awaited(TargetScope::ALL, waiting));
                if let Some(need) = awaited.or(target) {
                    plan.is_empty = awaited.is_none();
                    plan.note_wait(cursor, || SlotWait::for_samples(need));
                    break;
                }
                if !rule.skips(scope, outages, cursor.next_ms) {
                    plan.ready.insert(scope);
                    break;
                }
                cursor.next_ms += schedule.interval_ms;
            }
            plan.cursors.insert(scope, cursor);
        }
        plan
    }

    fn note_wait(&mut self, cursor: ScopeCursor, reason: impl FnOnce() -> SlotWait) {
        if self.wait.as_ref().is_none_or(|wait| cursor.next_ms < wait.slot_ms) {
            self.wait = Some(RuleWait { slot_ms: cursor.next_ms, evaluated_ms: cursor.evaluated_ms, reason: reason() });
        }
    }

    /// Returns the last slot that a reader may evaluate. One that follows the rule in its group reads the results of the same slot.
    fn readable_until_ms(&self, is_reader_later: bool) -> Option<Timestamp> {
        let until_ms =
            |(scope, cursor): (&TargetScope, &ScopeCursor)| cursor.next_ms - i64::from(is_reader_later && !self.ready.contains(scope));
        self.cursors.iter().map(until_ms).min().filter(|_| !self.is_empty)
    }

    /// Makes the scopes wait whose next slot is after `until_ms`.
    fn hold_after(&mut self, until_ms: Timestamp) {
        let cursors = &self.cursors;
        let held: Vec<ScopeCursor> =
            self.ready.extract_if(.., |scope| cursors[scope].next_ms > until_ms).map(|scope| cursors[&scope]).collect();
        held.into_iter().for_each(|cursor| self.note_wait(cursor, || SlotWait::Producer));
    }

    fn turn(&self, rule: &RuleNeeds, outages: &[Outage], slot: Cursor) -> RuleTurn {
        let turn = |(scope, cursor): (&TargetScope, &ScopeCursor)| {
            let takes_part = cursor.next_ms == slot.slot_ms && self.ready.contains(scope);
            // Slots are also skipped between an outage and the first scrape after it.
            let has_skipped = |outage: &Outage| outage.start_ms < slot.slot_ms && cursor.evaluated_ms < outage.end_ms + SILENCE_MS_MAX;
            let is_after_outage = outages.iter().filter(|outage| !outage.is_refusal()).any(has_skipped);
            let unseen_ms = if is_after_outage { (slot.slot_ms - cursor.evaluated_ms - slot.interval_ms).max(0) } else { 0 };
            (*scope, takes_part.then(|| ScopeTurn { unseen_ms, keeps_fired_by_ms: rule.keeps_fired_by_ms(*scope, outages, slot) }))
        };
        RuleTurn(Arc::new(self.cursors.iter().map(turn).collect()))
    }
}

/// Each scope evaluates its slots in order, and a rule evaluates none before the rules whose results it reads.
pub(super) fn plan(rules: &[RuleNeeds], cursors: &RuleCursors, outages: &[Outage], position: &GroupPosition) -> GroupPlan {
    let mut plans: Vec<RulePlan> = rules.iter().map(|rule| RulePlan::new(rule, cursors.0.get(&rule.key), outages, position)).collect();
    for (index, rule) in rules.iter().enumerate() {
        let own = rule.producers.iter().filter_map(|producer| plans[*producer].readable_until_ms(*producer < index));
        if let Some(until_ms) = own.chain(rule.foreign_next_ms).min() {
            plans[index].hold_after(until_ms);
        }
    }
    let ready = plans.iter().flat_map(|plan| plan.ready.iter().map(|scope| plan.cursors[scope].next_ms)).collect();
    let pass = choose(&ready, position).map(|slot_ms| {
        let slot = Cursor { slot_ms, ..position.next };
        let turns: BTreeMap<_, _> = plans.iter().zip(rules).map(|(plan, rule)| plan.turn(rule, outages, slot)).enumerate().collect();
        let unseen = turns.values().filter_map(|turn| turn.0[&TargetScope::ALL]).map(|turn| turn.unseen_ms / slot.interval_ms);
        Pass { slot, skipped: unseen.sum::<i64>().unsigned_abs(), turns }
    });
    let mut group = GroupPlan { pass, ..GroupPlan::default() };
    for (rule, plan) in rules.iter().zip(plans) {
        let next_ms = plan.readable_until_ms(false).unwrap_or(Timestamp::MAX);
        let is_in_outage = outages.last().is_some_and(|outage| next_ms <= outage.end_ms + SILENCE_MS_MAX);
        // Readers do not wait for a group that is merely slow.
        if is_in_outage || plan.wait.is_some() || cursors.0.contains_key(&rule.key) {
            group.next_ms.insert(rule.key, next_ms);
        }
        group.waits.extend(plan.wait.map(|wait| (rule.key, wait)));
        group.cursors.0.insert(rule.key, plan.cursors);
    }
    group
}

/// Returns the slot of the next pass. The newest goes first, so that no replay delays a current page.
fn choose(ready: &BTreeSet<Timestamp>, position: &GroupPosition) -> Option<Timestamp> {
    let newest_ms = position.schedule.at(position.now_ms).slot_ms;
    // A pass without rules still moves the group's cursor, and repeats its alerts for external Alertmanagers.
    let is_new = newest_ms > position.last.slot_ms;
    if (ready.contains(&newest_ms) || is_new) && (!position.is_overrunning || ready.is_empty()) {
        return Some(newest_ms);
    }
    // Scopes that become ready meanwhile join the next sweep, so that they do not hold up this one.
    ready.range(position.passed_ms + 1..).next().or(ready.first()).copied()
}
