//! What the alerts of a workspace's rules take.

use super::{GroupState, State};
use alerting::LabelSet;
use alerting::rules::{Alert, AlertLoad};
use std::collections::HashSet;

impl State {
    /// Returns the load of each rule that has alerts.
    pub(crate) fn rule_loads(&self) -> impl Iterator<Item = AlertLoad> {
        self.rules().map(|rule| rule.alerts.0.load())
    }

    /// Returns the size of the links that Alertmanager counts for the alerts once they fire.
    pub(in crate::evaluator) fn link_bytes(&self) -> usize {
        self.rules().map(|rule| rule.alerts.0.len() * rule.generator_url.len()).sum()
    }

    /// Returns the annotations of all alerts.
    pub(crate) fn annotations(&self) -> HashSet<LabelSet> {
        self.alerts().map(|alert| alert.annotations.clone()).collect()
    }

    /// Returns the alerts of all rules.
    pub(crate) fn alerts(&self) -> impl Iterator<Item = &Alert> {
        self.rules().flat_map(|rule| rule.alerts.0.alerts())
    }
}

impl GroupState {
    pub(in crate::evaluator) fn load(&self) -> AlertLoad {
        self.rules.values().map(|rule| rule.alerts.0.load()).sum()
    }
}
