//! Decides whether the results of recording rules may be deleted, because a backfill can compute them again.

use crate::RulesHandle;
use crate::evaluator::outage::inputs::{InputWindow, RuleInput, inputs_of};
use crate::evaluator::queries::{Failure, Querier};
use crate::evaluator::sources;
use alerting::rules::{Rule, RuleKind};
use db_client::Workspace;
use model::labels::METRIC_NAME;
use model::time::{format_time, millis};
use model::{Matcher, Timestamp};
use rule_definitions::definition::{CompiledRule, Group};
use rule_definitions::settings;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The most times at which the results of a rule are compared with its inputs.
const PROBES_MAX: i64 = 200;
/// The most of those at which a rule is evaluated.
const TRIALS_MAX: usize = 16;
/// Samples this close to the end of a retention suggest that older ones have expired.
const EDGE: InputWindow = InputWindow { start_ms: -2 * 86_400_000, end_ms: 3_600_000, is_range: true };

/// Why results are not replaced.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// The delete would also remove results that the backfill does not write.
    #[error("a rule in {other} can write series that match {selector}; give the two rules different labels")]
    Shared {
        /// The selector of the delete.
        selector: String,
        /// Where the other rule is.
        other: String,
    },
    /// The delete would remove the input of the rule itself.
    #[error("rule {rule:?} reads {input}, which the delete of its results could remove; give the rule another name")]
    OwnInput {
        /// The name of the rule.
        rule: String,
        /// The selector of its input.
        input: String,
    },
    /// A group would be evaluated while its inputs are deleted.
    #[error("rule {rule:?} reads the results of the later group {later:?}; replace the groups one by one, that one first")]
    Order {
        /// The name of the rule.
        rule: String,
        /// The name of the group that it reads.
        later: String,
    },
    /// The retention has removed a part of a window.
    #[error("the inputs of rule {rule:?} no longer cover the range: older samples of {selector} have expired, and the first whole window ends at {}", format_time(*start_ms))]
    Expired {
        /// The name of the rule.
        rule: String,
        /// Its input.
        selector: String,
        /// The first time whose window is whole.
        start_ms: Timestamp,
    },
    /// A stored result cannot be computed again.
    #[error("the inputs of rule {rule:?} do not cover the range: it has a result at {}, when {selector} has no samples", format_time(*time_ms))]
    Missing {
        /// The name of the rule.
        rule: String,
        /// Its input.
        selector: String,
        /// The latest such time that was found.
        time_ms: Timestamp,
    },
    /// A query has failed for good.
    #[error("rule {rule:?} cannot be evaluated: {reason}")]
    Query {
        /// The name of the rule.
        rule: String,
        /// Why.
        reason: String,
    },
    /// A shard or this node is unavailable.
    #[error("{reason}")]
    Unavailable {
        /// Why.
        reason: String,
    },
}

/// The groups of a namespace whose results in a range are to be replaced.
#[derive(Debug)]
pub struct Replacement<'a> {
    /// Their workspace.
    pub workspace: &'a Arc<Workspace>,
    /// Their namespace.
    pub namespace: &'a str,
    /// In the order of the backfill.
    pub groups: &'a [Arc<Group>],
    /// All other groups of the workspace, each with the words that name it in an error.
    pub others: &'a [(String, Arc<Group>)],
    /// The beginning of the range.
    pub start_ms: Timestamp,
    /// Its end, inclusive.
    pub end_ms: Timestamp,
    /// The time from which retentions count.
    pub now_ms: Timestamp,
}

fn recording(group: &Group) -> impl Iterator<Item = (&Rule, &CompiledRule)> {
    group.rules().filter(|(rule, _)| rule.kind == RuleKind::Recording)
}

/// Selects the name and the static labels of a rule.
fn results_of(rule: &Rule) -> Vec<Matcher> {
    let labels = rule.labels().into_iter().filter(|(name, _)| *name != METRIC_NAME);
    [(METRIC_NAME, rule.name.as_str())].into_iter().chain(labels).map(|(name, value)| Matcher::equal(name, value)).collect()
}

/// A label that a rule does not set can come from its expression, with any value.
fn may_write(rule: &Rule, matchers: &[Matcher]) -> bool {
    let allows = |matcher: &Matcher| rule.labels().get(matcher.name.as_str()).is_none_or(|value| matcher.matches(value));
    rule.is_read_by(matchers) && matchers.iter().all(allows)
}

fn selector(matchers: &[Matcher]) -> String {
    format!("{{{}}}", matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
}

impl Replacement<'_> {
    /// Returns the selectors of the series to delete.
    ///
    /// # Errors
    /// See [`ReplaceError`].
    pub async fn selectors(&self, node: &RulesHandle) -> Result<BTreeSet<String>, ReplaceError> {
        let (mut selectors, lookback_ms) = (BTreeSet::new(), millis(node.local.config().query.lookback_delta));
        for (at, group) in self.groups.iter().enumerate() {
            for (rule, compiled) in recording(group) {
                let (results, inputs) = (results_of(rule), inputs_of(&compiled.expr, lookback_ms));
                let writes = |group: &Group, matchers: &[Matcher]| recording(group).any(|(other, _)| may_write(other, matchers));
                if let Some((other, _)) = self.others.iter().find(|(_, other)| writes(other, &results)) {
                    return Err(ReplaceError::Shared { selector: selector(&results), other: other.clone() });
                }
                let sources = sources::of(node, self.workspace, self.namespace, &group.definition).unwrap_or_default();
                let reads_own = sources.is_empty() || sources.iter().any(|source| source.record.id == self.workspace.record.id);
                if let Some(input) = inputs.iter().find(|input| reads_own && may_write(rule, &input.matchers)) {
                    return Err(ReplaceError::OwnInput { rule: rule.name.clone(), input: selector(&input.matchers) });
                }
                if let Some(later) = self.groups[at + 1..].iter().find(|later| inputs.iter().any(|input| writes(later, &input.matchers))) {
                    return Err(ReplaceError::Order { rule: rule.name.clone(), later: later.definition.name.clone() });
                }
                let refusal = Inputs { node, replacement: self, group, rule, compiled, inputs }.refusal(lookback_ms).await;
                match refusal {
                    Ok(None) => selectors.insert(selector(&results)),
                    Ok(Some(refusal)) => return Err(refusal),
                    Err(Failure::Unavailable { reason }) => return Err(ReplaceError::Unavailable { reason }),
                    Err(Failure::Rule { reason }) => return Err(ReplaceError::Query { rule: rule.name.clone(), reason }),
                };
            }
        }
        Ok(selectors)
    }
}

/// The inputs of one rule.
struct Inputs<'a> {
    node: &'a RulesHandle,
    replacement: &'a Replacement<'a>,
    group: &'a Group,
    rule: &'a Rule,
    compiled: &'a CompiledRule,
    inputs: Vec<RuleInput>,
}

impl Inputs<'_> {
    /// Returns why they do not cover the range, if they do not.
    async fn refusal(&self, lookback_ms: i64) -> Result<Option<ReplaceError>, Failure> {
        let Replacement { workspace, groups, start_ms, end_ms, .. } = *self.replacement;
        if let Some(expired) = self.expired().await? {
            return Ok(Some(expired));
        }
        let settings = settings::of(&self.node.definitions, workspace).await.map_err(Failure::unavailable)?;
        let interval_ms = self.group.interval_ms(&settings, self.node.local.config());
        // Each probe stands for the results since the one before.
        let step_ms = ((end_ms - start_ms) / PROBES_MAX).max(interval_ms);
        let since_probe = InputWindow { start_ms: -step_ms, end_ms: 0, is_range: true };
        let probes = Probes { first_ms: start_ms + step_ms - 1, last_ms: end_ms + step_ms - 1, step_ms };
        let stored = self.present(&self.querier(probes.first_ms), &results_of(self.rule), since_probe, probes).await?;
        let Some(&last_ms) = stored.last() else { return Ok(None) };
        // A rule that fails does so before anything is deleted.
        self.has_result(last_ms.min(end_ms)).await?;
        // The backfill writes the results of its other rules again.
        let is_rewritten =
            |input: &&RuleInput| groups.iter().flat_map(|group| recording(group)).any(|(rule, _)| may_write(rule, &input.matchers));
        for input in self.inputs.iter().filter(|input| !is_rewritten(input)) {
            let window = InputWindow { start_ms: input.window.start_ms - step_ms - lookback_ms, ..input.window };
            let uncovered = &stored - &self.present(&self.source_querier(probes.first_ms), &input.matchers, window, probes).await?;
            for time_ms in uncovered.iter().rev().step_by(uncovered.len().div_ceil(TRIALS_MAX).max(1)).map(|time_ms| end_ms.min(*time_ms)) {
                if !self.has_result(time_ms).await? {
                    return Ok(Some(ReplaceError::Missing { rule: self.rule.name.clone(), selector: selector(&input.matchers), time_ms }));
                }
            }
        }
        Ok(None)
    }

    async fn has_result(&self, time_ms: Timestamp) -> Result<bool, Failure> {
        let CompiledRule { text, expr, .. } = self.compiled;
        let samples = self.source_querier(time_ms).run(text, expr, Duration::ZERO).await.samples?;
        Ok(!self.rule.record(samples, self.group.definition.limit).map_err(Failure::rule)?.is_empty())
    }

    /// Finds an input whose first window reaches beyond the retention of its workspace, or of a retention rule.
    async fn expired(&self) -> Result<Option<ReplaceError>, Failure> {
        let Replacement { workspace, namespace, start_ms, now_ms, .. } = *self.replacement;
        let sources = sources::of(self.node, workspace, namespace, &self.group.definition)?;
        let mut limits = Vec::new();
        for source in if sources.is_empty() { std::slice::from_ref(workspace) } else { &sources } {
            limits.push((Vec::new(), now_ms.saturating_sub(source.record.limits.retention_ms)));
            for record in source.record.service.retention_rules.iter().filter(|record| !record.rule.is_pending(now_ms)) {
                limits.push((record.rule.compile().map_err(Failure::rule)?, record.rule.oldest_ms(now_ms)));
            }
        }
        limits.sort_by_key(|(_, oldest_ms)| std::cmp::Reverse(*oldest_ms));
        for (limited, oldest_ms) in limits {
            for input in self.inputs.iter().filter(|input| start_ms.saturating_add(input.window.start_ms) < oldest_ms) {
                let matchers = [&input.matchers[..], &limited].concat();
                let probe = Probes { first_ms: oldest_ms, last_ms: oldest_ms, step_ms: 1 };
                if !self.present(&self.source_querier(oldest_ms), &matchers, EDGE, probe).await?.is_empty() {
                    let start_ms = oldest_ms - input.window.start_ms + EDGE.end_ms;
                    return Ok(Some(ReplaceError::Expired { rule: self.rule.name.clone(), selector: selector(&matchers), start_ms }));
                }
            }
        }
        Ok(None)
    }

    fn querier(&self, time_ms: Timestamp) -> Querier<'_> {
        Querier::new(self.node, self.replacement.workspace, time_ms, Instant::now() + self.node.local.config().query.timeout)
    }

    fn source_querier(&self, time_ms: Timestamp) -> Querier<'_> {
        self.querier(time_ms).with_sources(self.replacement.workspace, self.replacement.namespace, &self.group.definition)
    }

    /// Returns the probes at which a matching series has a sample in `window`. The querier is that of the first probe.
    async fn present(
        &self,
        querier: &Querier<'_>,
        matchers: &[Matcher],
        window: InputWindow,
        probes: Probes,
    ) -> Result<BTreeSet<Timestamp>, Failure> {
        let offset = if window.end_ms == 0 { String::new() } else { format!("offset {}ms", -window.end_ms) };
        let text = format!("group(last_over_time({}[{}ms] {offset}))", selector(matchers), window.end_ms - window.start_ms);
        let expr = self.node.querier.parse(&text).await?;
        let series = querier.run_range(&text.into(), &expr, probes.last_ms, probes.step_ms).await?;
        Ok(series.into_iter().flat_map(|series| series.points).map(|(time_ms, _)| time_ms).collect())
    }
}

#[derive(Clone, Copy, Debug)]
struct Probes {
    first_ms: Timestamp,
    last_ms: Timestamp,
    step_ms: i64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Labels;
    use proptest::prelude::*;
    use rule_definitions::definition::test_group;

    fn rule() -> impl Strategy<Value = String> {
        let labels = prop::collection::btree_map("[ab]", "[xy]?", 0..3);
        ("[mn]", labels).prop_map(|(name, labels)| format!("{{record: {name}, expr: up, labels: {labels:?}}}"))
    }

    proptest! {
        /// The oracle records every label set that an expression can have.
        #[test]
        fn a_rule_may_write_into_a_selector_if_and_only_if_one_of_its_results_can_match(replaced in rule(), other in rule()) {
            let group = test_group(&format!("{replaced}, {other}"));
            let (matchers, other) = (results_of(&group.definition.rules[0]), &group.definition.rules[1]);
            let result = |a, b| vec![alerting::rules::Sample { labels: Labels::from_pairs([("a", a), ("b", b)]), value: alerting::rules::SampleValue::Float(1.0) }];
            let mut recorded = ["", "x", "y"].into_iter().flat_map(|a| ["", "x", "y"].map(|b| other.record(result(a, b), 0).unwrap().remove(0).labels));
            prop_assert_eq!(may_write(other, &matchers), recorded.any(|labels| matchers.iter().all(|matcher| matcher.matches_labels(&labels))));
        }
    }
}
