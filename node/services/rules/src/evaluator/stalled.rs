//! The firing alerts that no evaluation has confirmed for as long as an external Alertmanager would keep them.

use super::external::validity_ms;
use super::outage::inputs::inputs_of;
use super::scheduler::Running;
use super::state::{GroupState, SharedAlerts};
use crate::alertmanager;
use crate::group::Leader;
use alerting::alertmanager::alert::{Fingerprint, LabelSet};
use alerting::rules::AlertState;
use model::Timestamp;
use std::collections::BTreeSet;

/// The alerts of the rules that have stalled, and of the others. Both are empty if none has, except for a copy.
#[derive(Debug, Default)]
pub(crate) struct StalledAlerts {
    stalled: Vec<SharedAlerts>,
    current: Vec<SharedAlerts>,
    /// Set for a copy, which gets no posts either.
    is_copy: bool,
    /// An alert of a copy that was last evaluated before this time has been frozen for too long.
    outdated_ms: Option<Timestamp>,
}

/// A rule that has alerts.
struct RuleProgress {
    key: u64,
    /// The last slot that all its alerts have had.
    slot_ms: Timestamp,
    alerts: SharedAlerts,
}

fn reads_no_series(running: &Running, key: u64) -> bool {
    let orders = running.orders.borrow();
    let mut rules = orders.assignment.iter().flat_map(|assignment| &assignment.group.compiled);
    rules.any(|rule| rule.key == key && inputs_of(&rule.expr, 1).is_empty())
}

impl StalledAlerts {
    /// A rule is confirmed by its own last slot, or by its group's while it waits for the backlog of an outage that has ended.
    ///
    /// During an outage, a rule without inputs may still be evaluated. A dead man's switch takes its alert to mean that the other rules
    /// run, so that confirms it only if they have fallen back and none is frozen.
    pub(crate) fn find(leader: &Leader, now_ms: Timestamp, resend_ms: i64) -> Self {
        let progress = |group: &GroupState| {
            let slot_ms = |key| group.waiting.get(key).copied().unwrap_or(group.cursor.slot_ms);
            let rules =
                group.rules.iter().map(|(key, rule)| RuleProgress { key: *key, slot_ms: slot_ms(key), alerts: rule.alerts.clone() });
            (group.cursor, rules.collect::<Vec<_>>())
        };
        let stored: Vec<_> = leader.read(|state| {
            state.evaluator.group_ids().into_iter().filter_map(|id| state.evaluator.group(&id).map(progress).zip(Some(id))).collect()
        });
        let outage_ms = *leader.evaluator().recovery.ongoing_since_ms.lock();
        let (groups, mut found) = (leader.evaluator().groups.lock(), Self::default());
        for ((cursor, rules), id) in stored {
            let (running, oldest_ms) = (groups.get(&id), now_ms.saturating_sub(validity_ms(cursor, resend_ms)));
            for RuleProgress { key, slot_ms, alerts } in rules {
                let confirmed_ms = match (outage_ms, running) {
                    (Some(_), Some(Running { progress, .. })) if progress.fallback_ms.is_some() => {
                        progress.waits.get(&key).map(|wait| wait.evaluated_ms).or(progress.fallback_ms).unwrap_or(slot_ms)
                    }
                    (None, Some(running)) if running.progress.waits.contains_key(&key) => cursor.slot_ms,
                    (Some(start_ms), Some(running)) if start_ms < oldest_ms && reads_no_series(running, key) => start_ms,
                    _ => slot_ms,
                };
                let last_fallback_ms = running.and_then(|running| running.progress.fallback_ms).filter(|_| outage_ms.is_none());
                if Some(confirmed_ms).max(last_fallback_ms) < Some(oldest_ms) { &mut found.stalled } else { &mut found.current }
                    .push(alerts);
            }
        }
        match leader.copy() {
            Some(copy) => Self { is_copy: true, outdated_ms: copy.outdated_ms(now_ms), ..found },
            None if found.stalled.is_empty() => Self::default(),
            None => found,
        }
    }

    /// Returns the alerts that only stalled rules fire, as `alertmanager` knows them. O(alerts).
    pub(crate) fn unconfirmed(&self, alertmanager: &alertmanager::State) -> BTreeSet<Fingerprint> {
        let firing = |rules: &[SharedAlerts]| -> BTreeSet<Fingerprint> {
            let alerts = rules.iter().flat_map(|rule| rule.0.alerts()).filter(|alert| alert.state() == AlertState::Firing);
            let alerts = alerts.filter(|alert| alert.lifecycle.changed_ms >= self.outdated_ms);
            alerts.map(|alert| Fingerprint::of(&alertmanager.labels_of_rule_alert(LabelSet::from(&alert.labels)).without_empty())).collect()
        };
        let candidates = if self.is_copy { alertmanager.alerts().keys().copied().collect() } else { firing(&self.stalled) };
        &candidates - &firing(&self.current)
    }
}
