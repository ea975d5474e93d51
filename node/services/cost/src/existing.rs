//! What the rules and limits of a workspace already do to its metrics.

use crate::usage::ended::Ended;
use alerting::rules::RuleKind;
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::labels::METRIC_NAME;
use model::{Matcher, WorkspaceId};
use relabel::{Action, RelabelRule};
use relabel::{Relabel, Relabelled};
use rule_definitions::definition::Namespace;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The label by which HA deduplication groups senders. The label of the replica is never stored.
const HA_CLUSTER_LABEL: &str = "cluster";
/// The metrics that alerting rules write.
const ALERT_METRICS: [&str; 2] = ["ALERTS", "ALERTS_FOR_STATE"];

/// The settings of a workspace that recommendations depend on.
#[derive(Debug, Default)]
pub(super) struct Existing {
    /// The retention of the workspace.
    pub(super) retention_days: u32,
    /// The retention rules that select by metric name alone, with their days.
    pub(super) retention_rules: Vec<(Vec<Matcher>, u32)>,
    /// The ingest rules that drop by the name under which a metric is stored.
    pub(super) drops: Relabel,
    /// The metrics of applied plans, each with the days that are kept, or `None` if it is dropped.
    pub(super) planned: BTreeSet<(String, Option<u32>)>,
    /// Whether the cluster itself writes the workspace's metrics, to which ingest rules do not apply.
    pub(super) is_system: bool,
    /// The names that recording rules write.
    pub(super) recorded_names: BTreeSet<String>,
    /// The expressions of recording rules, formatted.
    pub(super) recorded_exprs: BTreeSet<String>,
    /// The labels that access policies, label set limits, retention rules and HA deduplication refer to.
    pub(super) labels: BTreeSet<String>,
}

impl Existing {
    /// Compiles the rules of a workspace. `labels` are those of access policies.
    pub(super) fn new(workspace: &WorkspaceRecord, namespaces: &[Arc<Namespace>], mut labels: BTreeSet<String>) -> Self {
        let service = &workspace.service;
        let compiled = service.retention_rules.iter().filter_map(|record| Some((record.rule.compile().ok()?, record.rule.days)));
        let mut retention_rules: Vec<_> = compiled.collect();
        labels.extend(retention_rules.iter().flat_map(|(matchers, _)| matchers).map(|matcher| matcher.name.clone()));
        labels.extend(service.label_set_limits.iter().flat_map(|limit| limit.label_set.keys().cloned()));
        labels.extend(service.ingest.ha_deduplication.then(|| HA_CLUSTER_LABEL.to_owned()));
        labels.remove(METRIC_NAME);
        retention_rules.retain(|(matchers, _)| matchers.iter().all(|matcher| matcher.name == METRIC_NAME));
        let rules = namespaces.iter().flat_map(|namespace| namespace.groups.values()).flat_map(|group| group.rules());
        let recording = rules.filter(|(rule, _)| rule.kind == RuleKind::Recording);
        let (recorded_names, recorded_exprs) = recording.map(|(rule, compiled)| (rule.name.clone(), compiled.expr.to_string())).unzip();
        let mut planned: BTreeSet<_> = service.ingest.cost_plan.keys().map(|name| (name.clone(), None)).collect();
        for rule in service.retention_rules.iter().map(|record| &record.rule) {
            planned.extend(rule.cost_plan.keys().map(|name| (name.clone(), Some(rule.days))));
        }
        Self {
            planned,
            retention_days: u32::try_from(workspace.limits.retention_ms / DAY_MS).unwrap_or(u32::MAX).max(1),
            retention_rules,
            drops: drops_by_name(&service.ingest.write_relabel_configs),
            is_system: workspace.id == WorkspaceId::SYSTEM,
            recorded_names,
            recorded_exprs,
            labels,
        }
    }

    /// Returns for how many days all series of a metric are kept at most.
    pub(super) fn days_kept(&self, name: &str) -> u32 {
        let rules = self.retention_rules.iter().filter(|(matchers, _)| matchers.iter().all(|matcher| matcher.matches(name)));
        rules.map(|(_, days)| *days).fold(self.retention_days, u32::min)
    }

    /// Whether a plan has this entry again, or still.
    pub(super) fn is_planned(&self, entry: &Ended) -> bool {
        self.planned.contains(&(entry.metric.clone(), entry.days))
    }

    /// Whether a rule of the workspace writes the metric.
    pub(super) fn is_recorded(&self, name: &str) -> bool {
        ALERT_METRICS.contains(&name) || self.recorded_names.contains(name)
    }

    /// Whether ingest rules drop all new samples of the metric.
    pub(super) fn is_dropped(&self, name: &str) -> bool {
        !self.is_system && !self.is_recorded(name) && matches!(self.drops.apply(&[(METRIC_NAME, name)]), Some(Relabelled::Dropped))
    }
}

/// Returns the rules that drop or keep by name alone. Rules before a possible renaming see another name than the stored one.
pub(super) fn drops_by_name(rules: &[RelabelRule]) -> Relabel {
    let may_rename =
        |rule: &RelabelRule| rule.action == Action::LabelMap || rule.target_label == METRIC_NAME || rule.target_label.contains('$');
    let by_name = |rule: &&RelabelRule| matches!(rule.action, Action::Drop | Action::Keep) && rule.source_labels == [METRIC_NAME];
    let rules: Vec<_> = rules.iter().rev().take_while(|rule| !may_rename(rule)).filter(by_name).cloned().collect();
    Relabel::new(&rules).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_metric_counts_as_dropped_only_if_a_rule_drops_all_its_series_by_their_stored_name() {
        let rules = json!([
            {"action": "drop", "source_labels": ["__name__"], "regex": "renamed"},
            {"source_labels": ["__name__"], "regex": "old", "target_label": "__name__", "replacement": "renamed"},
            {"action": "drop", "source_labels": ["__name__"], "regex": "go_.*|recorded"},
            {"action": "drop", "source_labels": ["__name__", "job"], "regex": "partly;"},
            {"action": "keep", "source_labels": ["__name__"], "regex": "[a-z_]+"},
        ]);
        let drops = drops_by_name(&serde_json::from_value::<Vec<RelabelRule>>(rules).unwrap());
        let existing = Existing { drops, recorded_names: BTreeSet::from(["recorded".to_owned()]), ..Existing::default() };
        let names = ["renamed", "go_threads", "recorded", "partly", "Upper", "ALERTS"];
        assert_eq!(names.into_iter().filter(|name| existing.is_dropped(name)).collect::<Vec<_>>(), ["go_threads", "Upper"]);
    }
}
