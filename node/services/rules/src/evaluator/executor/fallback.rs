//! Evaluates the alerts of one slot without writing a sample.

use super::{RuleResult, Run, Task};
use crate::RulesHandle;
use crate::evaluator::outage::{FallbackInputs, FallbackReader, RuleTurn, SlotWait};
use crate::evaluator::queries::{Failure, Querier};
use crate::evaluator::stale::selectors;
use crate::evaluator::writer::rule_samples;
use crate::pool::WorkTurn;
use alerting::rules::{AlertLoad, Outcome, Rule, RuleKind, Sample};
use model::Labels;
use rule_definitions::definition::Group;
use rule_definitions::settings;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The result of a rule, and what took part in it. The turn is idle for a rule on which no alert depends.
#[derive(Clone, Debug, Default)]
pub(in crate::evaluator) struct FallbackResult {
    pub(in crate::evaluator) result: RuleResult,
    pub(in crate::evaluator) turn: RuleTurn,
    /// See [`Outcome::kept`].
    pub(in crate::evaluator) kept: BTreeSet<u64>,
    /// Why all or some of its results are frozen.
    pub(in crate::evaluator) wait: Option<SlotWait>,
}

/// Returns one result for each rule, in the order of the group.
pub(in crate::evaluator) async fn evaluate(
    node: &RulesHandle,
    group: &Arc<Group>,
    task: &Task,
    FallbackInputs { reader, roles, .. }: &FallbackInputs<'_>,
) -> Result<Vec<FallbackResult>, Failure> {
    let workspace = &reader.workspace;
    let settings = settings::of(&node.definitions, workspace).await.map_err(Failure::unavailable)?;
    let querier = Querier::new(node, workspace, task.slot.sample_ms(), Instant::now()).with_settings(&settings).with_fallback(reader);
    let (room_bytes, load_max, work) = (task.alerts_room_bytes, AlertLoad::default(), WorkTurn::default());
    let mut run = Run { node, workspace, group, task, querier, room_bytes, load_max, work, turn: None, wait: None };
    let mut results = vec![FallbackResult::default(); group.compiled.len()];
    for &index in group.stages.iter().flatten() {
        let (rule, role, began) = (&group.definition.rules[index], roles[index], Instant::now());
        if rule.kind == RuleKind::Recording && !role.feeds_alerts {
            continue;
        }
        if let Some(reason) = unsupported(group, rule) {
            results[index].wait = Some(SlotWait::Frozen { reason: reason.to_owned() });
            continue;
        }
        let mut result = RuleResult::default();
        let mut evaluated = run.rule(index, &mut Duration::default(), &mut result).await;
        let kept = evaluated.as_mut().map(|outcome| std::mem::take(&mut outcome.kept)).unwrap_or_default();
        let (turn, _work) = (run.turn.take().unwrap_or_default(), std::mem::take(&mut run.work));
        if role.feeds_alerts {
            reader.note_turn(group.compiled[index].key, &turn);
        }
        match evaluated {
            Ok(outcome) if role.feeds_alerts && !turn.is_idle() => run.keep(reader, index, &turn, outcome).await?,
            Ok(_) => {}
            Err(Failure::Rule { reason }) => result.stats.error = Some(reason),
            Err(unavailable) => return Err(unavailable),
        }
        result.stats.duration = began.elapsed();
        results[index] = FallbackResult { result, turn, kept, wait: run.wait.take() };
    }
    Ok(results)
}

/// Returns why nothing can tell whether the inputs of a rule are complete.
fn unsupported(group: &Group, rule: &Rule) -> Option<&'static str> {
    if !group.definition.mimir.source_tenants.is_empty() {
        return Some("its group has source_tenants");
    }
    (rule.may_query() && rule.without_annotations().may_query()).then_some("its labels depend on a query")
}

impl Run<'_> {
    /// Keeps the results of a rule that are not frozen, with stale markers for the series that have ended.
    async fn keep(&self, reader: &FallbackReader<'_>, index: usize, turn: &RuleTurn, outcome: Outcome) -> Result<(), Failure> {
        let Outcome { mut samples, stale: mut ended, .. } = outcome;
        let (output, slot) = (&self.group.compiled[index].output, self.task.slot);
        if !output.is_alert {
            samples.retain(|sample| turn.of(&sample.labels).is_some());
            let continued: HashSet<&Labels> = samples.iter().map(|Sample { labels, .. }| labels).collect();
            let has_ended = |series: &Labels| !continued.contains(series) && turn.of(series).is_some();
            for matchers in selectors(output) {
                let live = reader.live_series(matchers, |time_ms| (slot.sample_ms() - time_ms) % slot.interval_ms == 0).await;
                ended.extend(live.into_iter().filter(has_ended));
            }
        }
        reader.keep(rule_samples(slot.sample_ms(), samples, ended)).await
    }
}
