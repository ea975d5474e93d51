//! Passes the changes of one commit on to the workspace's Alertmanager and its history.

use crate::alertmanager::{RuleAlert, RuleTransition, put_rule_alerts, record_rule_transition};
use crate::group::WorkspaceState;
use alerting::alertmanager::Shared;
use alerting::alertmanager::alert::{Fingerprint, LabelSet};
use alerting::rules::{ALERT_NAME, Alert, AlertState, Lifecycle, RuleState, Transition};
use model::{Labels, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// What Alertmanager has to learn of one commit.
#[derive(Debug, Default)]
pub(super) struct Publication {
    /// Changes that exceeded the limit of the workspace.
    pub(super) dropped: usize,
    updates: Vec<Update>,
    transitions: Vec<(Labels, RuleTransition)>,
}

#[derive(Debug)]
struct Update {
    alert: Alert,
    generator_url: Shared<String>,
    is_firing: bool,
}

impl Publication {
    pub(super) fn transition(&mut self, Transition { from, to, alert }: Transition, generator_url: &str) {
        match (from, to) {
            (_, AlertState::Pending) => self.transitions.push((alert.labels.clone(), RuleTransition::Pending)),
            (AlertState::Pending, AlertState::Inactive) => self.transitions.push((alert.labels.clone(), RuleTransition::Inactive)),
            _ => {}
        }
        if from == AlertState::Firing || to == AlertState::Firing {
            self.push(alert, generator_url, to);
        }
    }

    /// Passes an alert on again, if it fires.
    pub(super) fn refresh(&mut self, alert: &Alert, generator_url: &str) {
        if alert.state() == AlertState::Firing {
            self.push(alert.clone(), generator_url, AlertState::Firing);
        }
    }

    /// The alerts of a rule follow each other, and share its link.
    fn push(&mut self, alert: Alert, generator_url: &str, state: AlertState) {
        let previous = self.updates.last().map(|last| &last.generator_url).filter(|link| link.as_str() == generator_url);
        let generator_url = previous.map_or_else(|| Shared::from(generator_url.to_owned()), Shared::clone);
        self.updates.push(Update { alert, generator_url, is_firing: state == AlertState::Firing });
    }

    /// Returns how many changes were dropped, here or by Alertmanager.
    pub(super) fn publish(self, state: &mut WorkspaceState, now_ms: Timestamp) -> usize {
        let alerts = rule_alerts(state, self.updates, now_ms);
        let dropped = if alerts.is_empty() { 0 } else { put_rule_alerts(state, now_ms, alerts) };
        for (labels, transition) in self.transitions {
            let labels = state.alertmanager.labels_of_rule_alert(LabelSet::from(&labels));
            record_rule_transition(state, now_ms, labels, transition);
        }
        self.dropped + dropped
    }
}

/// Sets the external labels, and returns how many alerts were dropped.
///
/// After a change, the firing alerts are resolved and fire with their new labels, as in Prometheus. The first call changes no alert,
/// because it is the result of an upgrade if any is firing.
pub(super) fn set_external_labels(state: &mut WorkspaceState, now_ms: Timestamp, labels: BTreeMap<String, String>) -> usize {
    let labels = LabelSet::from(labels);
    if state.alertmanager.set_external_labels(labels.clone()).is_none_or(|before| before == labels) {
        return 0;
    }
    let mut current = Publication::default();
    for rule in state.evaluator.rules() {
        rule.alerts.0.alerts().for_each(|alert| current.refresh(alert, &rule.generator_url));
    }
    let relabel = |update: Update| {
        let labels = state.alertmanager.with_external_labels(LabelSet::from(&update.alert.labels));
        update.into_rule_alert(labels, now_ms)
    };
    let firing: Vec<RuleAlert> = current.updates.into_iter().map(relabel).collect();
    let kept: BTreeSet<Fingerprint> = firing.iter().map(|alert| Fingerprint::of(&alert.labels)).collect();
    let outdated =
        state.alertmanager.alerts().iter().filter(|(fingerprint, stored)| stored.is_fired_by_rule() && !kept.contains(fingerprint));
    let resolved = outdated.map(|(_, stored)| RuleAlert {
        labels: stored.alert.labels.clone(),
        annotations: stored.alert.annotations.clone(),
        starts_at_ms: stored.alert.starts_at_ms,
        resolved_at_ms: Some(now_ms),
        announced_ms: None,
        generator_url: stored.alert.generator_url.clone(),
    });
    let alerts = resolved.chain(firing).collect();
    put_rule_alerts(state, now_ms, alerts)
}

/// Alertmanager identifies alerts by their labels alone, so an alert stays firing there while any rule fires it.
fn rule_alerts(state: &WorkspaceState, updates: Vec<Update>, now_ms: Timestamp) -> Vec<RuleAlert> {
    let labels_of = |alert: &Alert| state.alertmanager.labels_of_rule_alert(LabelSet::from(&alert.labels));
    let resolved: BTreeSet<Option<&str>> =
        updates.iter().filter(|update| !update.is_firing).map(|update| update.alert.labels.get(ALERT_NAME)).collect();
    let mut firing = BTreeSet::new();
    if !resolved.is_empty() {
        let has_name = |rule: &&RuleState| rule.alerts().next().is_some_and(|alert| resolved.contains(&alert.labels.get(ALERT_NAME)));
        let alerts = state.evaluator.rules().map(|rule| &*rule.alerts.0).filter(has_name).flat_map(RuleState::alerts);
        firing.extend(alerts.filter(|alert| alert.state() == AlertState::Firing).map(|alert| Fingerprint::of(&labels_of(alert))));
    }
    let convert = |mut update: Update| {
        let labels = labels_of(&update.alert);
        // A late incident is not shown if it was silenced at its time, unless it is joined with an earlier one.
        if let Lifecycle { late: Some(notice), fired_at_ms: Some(start_ms), resolved_at_ms: Some(end_ms), .. } = update.alert.lifecycle
            && notice.starts_at_ms >= start_ms
            && state.alertmanager.was_silenced(&labels, start_ms, end_ms)
        {
            update.alert.lifecycle.late = None;
        }
        (update.is_firing || !firing.contains(&Fingerprint::of(&labels))).then(|| update.into_rule_alert(labels, now_ms))
    };
    updates.into_iter().filter_map(convert).collect()
}

impl Update {
    fn into_rule_alert(self, labels: LabelSet, now_ms: Timestamp) -> RuleAlert {
        let Self { alert, generator_url, is_firing } = self;
        let period = alert.lifecycle.firing_period();
        RuleAlert {
            labels,
            starts_at_ms: alert.lifecycle.fired_at_ms.unwrap_or(alert.lifecycle.active_at_ms),
            resolved_at_ms: (!is_firing).then(|| period.and_then(|period| period.ends_at_ms).unwrap_or(now_ms)),
            announced_ms: alert.lifecycle.late.map(|notice| notice.announced_ms),
            annotations: alert.annotations,
            generator_url,
        }
    }
}
