//! The external labels, which the alerts of the workspace's rules get on their way to its Alertmanager.
//!
//! Before feature level 9 they got none. An alert that has been firing since then keeps its labels until it is resolved, because
//! other labels would make it a new alert, with a new notification.

use super::{State, StoredAlert};
use crate::alertmanager::Shared;
use crate::alertmanager::alert::{Expiry, Fingerprint, LabelSet};
use std::collections::BTreeMap;

impl StoredAlert {
    /// Whether a rule of the workspace fires it.
    #[must_use]
    pub fn is_fired_by_rule(&self) -> bool {
        self.is_open && self.alert.expiry == Expiry::Rule
    }
}

impl State {
    /// The external labels, if they were ever set.
    #[must_use]
    pub fn external_labels(&self) -> Option<&LabelSet> {
        self.external_labels.as_ref()
    }

    /// Sets the external labels, and returns the previous ones. Stored alerts do not change.
    pub fn set_external_labels(&mut self, labels: LabelSet) -> Option<LabelSet> {
        // The inhibition index depends on them.
        self.alerts_revision += 1;
        self.external_labels.replace(labels)
    }

    /// Returns `labels` with the external labels that they lack.
    #[must_use]
    pub fn with_external_labels(&self, labels: LabelSet) -> LabelSet {
        match self.external_labels.as_ref().filter(|external| !external.is_empty()) {
            Some(external) => LabelSet::from_pairs(external.iter().chain(labels.iter())),
            None => labels,
        }
    }

    /// Returns the labels under which the alert of a rule is stored.
    #[must_use]
    pub fn labels_of_rule_alert(&self, labels: LabelSet) -> LabelSet {
        let is_kept = self.alerts.get(&Fingerprint::of(&labels)).is_some_and(|stored| stored.is_fired_by_rule());
        if is_kept { labels } else { self.with_external_labels(labels) }
    }

    /// Returns the alerts of rules that lack an external label, each with the labels that it would get today.
    pub(in crate::alertmanager) fn aliases(&self) -> BTreeMap<Fingerprint, LabelSet> {
        let Some(external) = self.external_labels.as_ref().filter(|external| !external.is_empty()) else { return BTreeMap::new() };
        let alias = |(fingerprint, stored): (&Fingerprint, &Shared<StoredAlert>)| {
            let labels = &stored.alert.labels;
            let has_alias = stored.alert.expiry == Expiry::Rule && external.iter().any(|(name, _)| labels.get(name).is_none());
            has_alias.then(|| (*fingerprint, self.with_external_labels(labels.clone())))
        };
        self.alerts.iter().filter_map(alias).collect()
    }
}
