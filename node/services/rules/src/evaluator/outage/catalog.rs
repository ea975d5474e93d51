//! Which rules of a workspace read the results of which others.

use super::inputs::{RuleInput, inputs_of, needs_series};
use crate::evaluator::scheduler::Assignment;
use crate::evaluator::slots::Schedule;
use crate::evaluator::state::GroupId;
use alerting::rules::{ALERTS, ALERTS_FOR_STATE, Rule, RuleKind};
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// All rules of one revision. They are numbered in the order of their groups.
#[derive(Debug)]
pub(super) struct RuleCatalog {
    pub(super) revision: u64,
    pub(super) rules: Vec<CatalogRule>,
    /// The rules that write each metric.
    writers: BTreeMap<String, Vec<usize>>,
    /// The rules whose results an alerting rule reads, directly or through other rules.
    pub(super) feeding_alerts: BTreeSet<usize>,
}

#[derive(Debug)]
pub(super) struct CatalogRule {
    pub(super) group: GroupId,
    pub(super) key: u64,
    pub(super) schedule: Schedule,
    pub(super) inputs: Vec<RuleInput>,
    /// The other rules whose results its inputs can select.
    pub(super) producers: BTreeSet<usize>,
    /// Whether it is an alerting rule that has no result without series.
    pub(super) needs_series: bool,
}

/// Returns the only metric that a selector can match.
fn metric_of(matchers: &[Matcher]) -> Option<&str> {
    matchers.iter().find(|matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal).map(|matcher| matcher.value.as_str())
}

impl RuleCatalog {
    pub(super) fn new(workspace: &str, revision: u64, groups: &BTreeMap<GroupId, Assignment>, lookback_ms: i64) -> Self {
        let definitions: Vec<&Rule> = groups.values().flat_map(|assignment| &assignment.group.definition.rules).collect();
        let mut writers: BTreeMap<String, Vec<usize>> = BTreeMap::new();
        for (number, rule) in groups.values().flat_map(|assignment| &assignment.group.compiled).enumerate() {
            let metrics: &[&str] = if rule.output.is_alert { &[ALERTS, ALERTS_FOR_STATE] } else { &[&rule.output.name] };
            metrics.iter().for_each(|metric| writers.entry((*metric).to_owned()).or_default().push(number));
        }
        let producers_of = |input: &RuleInput| {
            let mut candidates = match metric_of(&input.matchers) {
                Some(metric) => writers.get(metric).cloned().unwrap_or_default(),
                None => (0..definitions.len()).collect(),
            };
            candidates.retain(|number| definitions[*number].is_read_by(&input.matchers));
            candidates
        };
        let mut rules = Vec::new();
        for (id, Assignment { group, schedule, .. }) in groups {
            let sources = &group.definition.mimir.source_tenants;
            let reads_own = sources.is_empty() || sources.iter().any(|source| source == workspace);
            for rule in &group.compiled {
                let inputs = inputs_of(&rule.expr, lookback_ms);
                let producers =
                    inputs.iter().filter(|_| reads_own).flat_map(producers_of).filter(|number| *number != rules.len()).collect();
                let needs_series = rule.output.is_alert && needs_series(&rule.text, &rule.expr);
                rules.push(CatalogRule { group: id.clone(), key: rule.key, schedule: *schedule, inputs, producers, needs_series });
            }
        }
        let alerting = rules.iter().zip(definitions).filter(|(_, definition)| definition.kind == RuleKind::Alerting);
        let read = alerting.flat_map(|(rule, _)| rule.producers.iter().copied()).collect();
        let catalog = Self { revision, rules, writers, feeding_alerts: BTreeSet::new() };
        Self { feeding_alerts: catalog.with_sources(read), ..catalog }
    }

    /// Returns the numbers of the rules of a group.
    pub(super) fn rules_of(&self, group: &GroupId) -> std::ops::Range<usize> {
        self.rules.partition_point(|rule| rule.group < *group)..self.rules.partition_point(|rule| rule.group <= *group)
    }

    /// Returns the rule that has written a sample. A sender can write a metric of the same name, but hardly at the time
    /// of a slot.
    pub(super) fn writer_of(&self, metric: &str, time_ms: Timestamp) -> Option<&CatalogRule> {
        let mut rules = self.writers.get(metric).into_iter().flatten().map(|number| &self.rules[*number]);
        rules.find(|rule| rule.schedule.sample_at(time_ms) == time_ms)
    }

    /// Whether a rule, or one that it depends on, reads samples that are older than `age_ms`.
    pub(super) fn reads_older_than(&self, reader: usize, age_ms: i64) -> bool {
        let mut inputs = self.sources_of(reader).into_iter().flat_map(|number| &self.rules[number].inputs);
        inputs.any(|input| input.window.start_ms.saturating_add(age_ms) < 0)
    }

    /// Returns `reader`, and the rules whose results it reads directly or through other rules.
    pub(super) fn sources_of(&self, reader: usize) -> BTreeSet<usize> {
        self.with_sources(BTreeSet::from([reader]))
    }

    fn with_sources(&self, mut reached: BTreeSet<usize>) -> BTreeSet<usize> {
        let mut pending = Vec::from_iter(reached.iter().copied());
        while let Some(number) = pending.pop() {
            pending.extend(self.rules[number].producers.iter().filter(|producer| reached.insert(**producer)));
        }
        reached
    }
}
