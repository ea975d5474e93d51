//! Keeps the firing alerts of a replaced Prometheus alive while their rule waits for the import of its range.
//!
//! Such an alert is *inherited* until a query confirms it. It is part of the replicated state, so it is sent like any other, also after a
//! restart. If no query confirms it, it is removed and not resolved, because it may belong to another rule with the same name and labels.

use super::{RuleResult, Run};
use crate::evaluator::external::validity_ms;
use crate::evaluator::queries::Failure;
use crate::evaluator::restore::{Restoration, newest_samples};
use alerting::rules::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE, Alert, AlertState, Change, Lifecycle, Rule, RuleKind, RuleState};
use alerting::rules::{Sample, SampleValue};
use model::labels::METRIC_NAME;
use model::time::millis;
use model::{Labels, Matcher, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The value of an inherited alert: a NaN that no computation yields. Prometheus does not store the real one. It is stored.
const INHERITED_BITS: u64 = 0x7ff8_0000_0000_0a1e;
const ALERT_STATE: &str = "alertstate";

fn inherited(alerts: &RuleState) -> impl Iterator<Item = &Alert> {
    alerts.alerts().filter(|alert| alert.value_bits == INHERITED_BITS)
}

/// Adds to the `changes` of an evaluation those that confirm or remove inherited alerts.
pub(super) fn settle(alerts: &RuleState, changes: &mut Vec<Change>) {
    if inherited(alerts).next().is_none() {
        return;
    }
    let mut evaluated = alerts.clone();
    for change in changes.iter() {
        evaluated.apply(change.clone());
    }
    for alert in inherited(alerts).filter_map(|alert| evaluated.get(alert.key())) {
        if alert.value_bits != INHERITED_BITS {
            // A change of the value alone is not replicated.
            changes.push(Change::Put(alert.clone()));
        } else if alert.state() == AlertState::Inactive {
            changes.push(Change::Remove { key: alert.key() });
        }
    }
}

impl Run<'_> {
    /// Computes the changes of a rule that is skipped.
    pub(super) async fn skipped_rule(&mut self, index: usize, result: &mut RuleResult) -> Result<(), Failure> {
        let rule = &self.group.definition.rules[index];
        let Some(restoration) = self.task.restoration.filter(|_| rule.kind == RuleKind::Alerting) else { return Ok(()) };
        let alerts = self.task.alerts.get(&self.group.compiled[index].key).cloned().unwrap_or_default().0;
        self.load_max = self.load_max_of(index, &alerts);
        let changes = if alerts.is_empty() && self.task.inheriting.contains(&index) {
            self.inherit(rule, restoration, result).await?
        } else {
            self.release(rule, &alerts).await?
        };
        self.admit(index, &alerts, changes, result).await
    }

    async fn inherit(&self, rule: &Rule, restoration: Restoration, result: &mut RuleResult) -> Result<Vec<Change>, Failure> {
        let firing = self.firing_since(rule, restoration).await?;
        let samples = firing.keys().map(|labels| Sample { labels: labels.clone(), value: SampleValue::Float(f64::NAN) }).collect();
        // The stored labels are already expanded.
        let expanded = self.transition(&rule.without_labels(), &Arc::default(), samples, Duration::ZERO, &mut result.stats).await?;
        let as_inherited = |change| {
            let Change::Put(alert) = change else { return None };
            let active_at_ms = *firing.get(&alert.labels)?;
            let lifecycle = Lifecycle { active_at_ms, fired_at_ms: Some(self.task.slot.slot_ms), ..alert.lifecycle };
            Some(Change::Put(Alert { lifecycle, value_bits: INHERITED_BITS, ..alert }))
        };
        Ok(expanded.changes.into_iter().filter_map(as_inherited).collect())
    }

    /// Returns since when the alerts are active that were firing in Prometheus, and have the constant labels of `rule`.
    async fn firing_since(&self, rule: &Rule, restoration: Restoration) -> Result<BTreeMap<Labels, Timestamp>, Failure> {
        let slot = self.task.slot;
        let constants = rule.labels().into_iter().filter(|(name, value)| *name != ALERT_NAME && !value.contains("{{"));
        let matchers = constants.chain([(METRIC_NAME, ALERTS_FOR_STATE)]).map(|(name, value)| Matcher::equal(name, value));
        let active = self.recent_samples(rule, matchers.collect()).await?;
        let states = self.recent_samples(rule, vec![Matcher::equal(METRIC_NAME, ALERTS)]).await?;
        let mut firing = BTreeMap::new();
        for (labels, last) in active {
            let series = Labels::from_pairs(labels.iter().chain([(ALERT_STATE, AlertState::Firing.as_str())]));
            if states.get(&series).is_some_and(|state| state.value.is_finite())
                && let Some(active_at_ms) = restoration.active_at_ms(rule.for_ms, last, slot)
                && active_at_ms.saturating_add(rule.for_ms) <= slot.slot_ms
            {
                firing.insert(labels, active_at_ms);
            }
        }
        Ok(firing)
    }

    /// Removes the inherited alerts that another rule has written since. They would go on firing after that rule has resolved them.
    async fn release(&self, rule: &Rule, alerts: &RuleState) -> Result<Vec<Change>, Failure> {
        if inherited(alerts).next().is_none() {
            return Ok(Vec::new());
        }
        let written = self.recent_samples(rule, vec![Matcher::equal(METRIC_NAME, ALERTS_FOR_STATE)]).await?;
        let written_ms = |alert: &Alert| Some(written.get(&alert.labels)?.timestamp_ms.saturating_add(self.task.slot.query_offset_ms));
        let released = inherited(alerts).filter(|alert| written_ms(alert) >= alert.lifecycle.fired_at_ms);
        Ok(released.map(|alert| Change::Remove { key: alert.key() }).collect())
    }

    /// Reads as far back as an Alertmanager keeps an alert. An older one would page again, although no query has confirmed it.
    async fn recent_samples(&self, rule: &Rule, matchers: Vec<Matcher>) -> Result<BTreeMap<Labels, model::Sample>, Failure> {
        let age_ms = validity_ms(self.task.slot, millis(self.node.local.config().rules.resend_delay));
        newest_samples(self.node, &self.workspace.record, rule, matchers, self.task.slot, age_ms).await
    }
}
