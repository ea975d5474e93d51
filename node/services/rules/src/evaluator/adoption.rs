//! Commits the alerts that a [copy](crate::minority) has changed in slots that its group has yet to evaluate.
//!
//! Each has the slot of its last change, so it ignores the evaluation of the earlier ones.

use super::driver::FAILOVER_MS_MAX;
use super::outage::monitor;
use super::room::RuleRoom;
use super::state::{Command, Commit, Edit, GroupId, GroupState, Outcome, State};
use crate::RulesHandle;
use crate::group::Leader;
use alerting::LabelSet;
use alerting::alertmanager::alert::Fingerprint;
use alerting::alertmanager::limits::batches;
use alerting::alertmanager::state::Told;
use alerting::rules::{Alert, AlertState, Change, LateNotice, Lifecycle, RuleState};
use db_client::CallError;
use model::Timestamp;
use serde::{Deserialize, Serialize};

/// Alerts of one rule.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CopiedRule {
    group: GroupId,
    pub(crate) key: u64,
    generator_url: String,
    pub(crate) alerts: Vec<Alert>,
}

/// Where adopted alerts come from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Adoption<'a> {
    /// When the copy was made.
    pub(crate) copied_ms: Timestamp,
    /// What it and the other copies have told receivers.
    pub(crate) told: &'a Told,
}

/// Returns the alerts of a copy that it has evaluated, and that `is_wanted` accepts with the key of their rule.
pub(crate) fn export(state: &State, is_wanted: impl Fn(u64, &Alert) -> bool) -> Vec<CopiedRule> {
    let mut copied = Vec::new();
    for id in state.group_ids() {
        for (&key, rule) in state.group(&id).into_iter().flat_map(|group| &group.rules) {
            let changed = rule.alerts.0.alerts().filter(|alert| alert.lifecycle.changed_ms.is_some() && is_wanted(key, alert));
            copied.push(CopiedRule {
                group: id.clone(),
                key,
                generator_url: rule.generator_url.clone(),
                alerts: changed.cloned().collect(),
            });
        }
    }
    copied.retain(|rule| !rule.alerts.is_empty());
    copied
}

/// Commits the alerts of a copy, and returns whether all rules are evaluated in time again.
pub(crate) async fn adopt(node: &RulesHandle, leader: &Leader, from: Adoption<'_>, rules: Vec<CopiedRule>) -> Result<bool, CallError> {
    let (now_ms, copied_ms) = (leader.now()?, from.copied_ms);
    let is_behind = || leader.read(|state| state.evaluator.oldest_pending_ms()).is_some_and(|slot_ms| now_ms - slot_ms > FAILOVER_MS_MAX);
    if is_behind() && monitor::outages(node, leader.workspace()).last().is_some_and(|outage| !outage.has_ended_by(copied_ms)) {
        leader.evaluator().recovery.note_copy(now_ms);
    }
    // Otherwise a notification group could look resolved between two commits.
    for is_firing in [true, false] {
        for rule in &rules {
            let alerts = rule.alerts.iter().filter(|alert| (alert.state() == AlertState::Firing) == is_firing);
            for batch in batches(alerts, |alert| alert.load().stored_bytes) {
                Box::pin(commit(node, leader, rule, &batch, from)).await?;
            }
        }
    }
    Ok(!is_behind() || monitor::stoppage(node, leader).is_some())
}

/// Stages nothing, because the driver of the group may be doing so. Of two commits with one sequence number, the second is ignored.
async fn commit(node: &RulesHandle, leader: &Leader, rule: &CopiedRule, alerts: &[&Alert], from: Adoption<'_>) -> Result<(), CallError> {
    let (now_ms, Adoption { copied_ms, told }) = (leader.now()?, from);
    let read = |group: &GroupState| {
        let stored = group.rules.get(&rule.key).map(|stored| stored.alerts.clone()).unwrap_or_default();
        (group.sequence + 1, group.cursor, group.waiting.get(&rule.key).copied().unwrap_or(group.cursor.slot_ms), stored.0)
    };
    let Some((sequence, cursor, evaluated_ms, stored)) = leader.read(|state| state.evaluator.group(&rule.group).map(read)) else {
        return Ok(());
    };
    // A rule that has gone on without the copy knows better.
    if evaluated_ms >= copied_ms.max(now_ms - cursor.interval_ms - FAILOVER_MS_MAX) {
        return Ok(());
    }
    let is_over = |alert: &Alert| {
        let fingerprint = || leader.read(|state| Fingerprint::of(&state.alertmanager.labels_of_rule_alert(LabelSet::from(&alert.labels))));
        alert.state() == AlertState::Firing
            && alert.lifecycle.fired_at_ms.is_some_and(|fired_ms| told.is_resolved_after(fingerprint(), fired_ms))
    };
    let newer = alerts.iter().filter(|alert| is_newer(alert, &stored, evaluated_ms, is_over));
    let changes: Vec<Change> = newer.flat_map(|alert| changes_of(alert, now_ms)).collect();
    if changes.is_empty() {
        return Ok(());
    }
    let room = RuleRoom { node, leader, held: stored.load(), link_bytes: rule.generator_url.len() };
    // The rule itself then admits as many as fit.
    let Some(_reservation) = room.reserve(stored.growth(&changes)).await else { return Ok(()) };
    let link = Edit::Link { rule: rule.key, generator_url: rule.generator_url.clone() };
    let edits = std::iter::once(link).chain(changes.into_iter().map(|change| Edit::Alert { rule: rule.key, change })).collect();
    let commit = Commit { group: rule.group.clone(), sequence, revision: 0, cursor, staged: 0, edits };
    if leader.propose_evaluator(Command::Commit(commit)).await? == Outcome::Ignored {
        return Err(CallError::unavailable("the alerts of the group changed during their handover"));
    }
    // The rule may have been removed.
    leader.evaluator().orphaned.notify_one();
    Ok(())
}

/// Each side of a partition has a copy. When it heals, they see each other's targets, and begin an alert that one of them has fired already.
/// An incident `is_over` if one side has resolved it, even if the other could not.
fn is_newer(alert: &Alert, stored: &RuleState, evaluated_ms: Timestamp, is_over: impl Fn(&Alert) -> bool) -> bool {
    let Some(changed_ms) = alert.lifecycle.changed_ms.filter(|changed_ms| *changed_ms > evaluated_ms) else { return false };
    let known = stored.find(&alert.labels);
    if let Some(known) = known.filter(|known| is_over(known) != is_over(alert)) {
        return is_over(known);
    }
    match known.map(|known| (known.state(), known.lifecycle.fired_at_ms, alert.state())) {
        Some((AlertState::Firing, fired_at_ms, AlertState::Pending)) if fired_at_ms > Some(evaluated_ms) => false,
        Some((AlertState::Pending, _, AlertState::Firing)) => true,
        _ => stored.is_due(&alert.labels, changed_ms),
    }
}

/// A late incident that the copy is still showing is shown again from the start, because it may not have been notified.
fn changes_of(alert: &Alert, now_ms: Timestamp) -> Vec<Change> {
    let shift = |notice: LateNotice| {
        let delay_ms = (now_ms - notice.announced_ms).max(0);
        LateNotice { announced_ms: notice.announced_ms + delay_ms, shown_until_ms: notice.shown_until_ms + delay_ms, ..notice }
    };
    let lifecycle = Lifecycle { late: alert.lifecycle.late.filter(|notice| now_ms < notice.shown_until_ms).map(shift), ..alert.lifecycle };
    let put = |lifecycle: Lifecycle| Change::Put(Alert { lifecycle, ..alert.clone() });
    if lifecycle.late.is_none() || lifecycle.fired_at_ms.is_none() || lifecycle.resolved_at_ms.is_none() {
        return vec![put(lifecycle)];
    }
    vec![put(Lifecycle { resolved_at_ms: None, ..lifecycle }), Change::Lifecycle { key: alert.key(), lifecycle }]
}
