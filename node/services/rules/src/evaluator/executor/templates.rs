//! Expands the templates of an alerting rule, and runs the queries in them.

use super::Run;
use crate::evaluator::outage::{RuleTurn, ScopeTurn};
use crate::evaluator::queries::Failure;
use crate::evaluator::status::RuleStats;
use crate::log::{Level, Log};
use alerting::rules::{Evaluation, Outcome, Rule, RuleState, Sample, Scope, Treatment};
use alerting::template::QUERIES_MAX;
use model::Labels;
use rule_definitions::settings;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The most samples of the queries in the labels of one rule in one slot, and their deepest nesting. The annotations have as many again.
const TEMPLATE_SAMPLES_MAX: usize = 100_000;
const TEMPLATE_ROUNDS_MAX: usize = 8;

/// The results of the queries in templates, by their text.
type TemplateQueries = BTreeMap<String, Result<Vec<Sample>, String>>;

/// An alerting rule with its alerts and the result of its query.
#[derive(Clone)]
struct Expansion {
    rule: Arc<Rule>,
    alerts: Arc<RuleState>,
    samples: Arc<[Sample]>,
}

impl Run<'_> {
    /// Computes the changes of a rule's alerts. The queries of labels run first, so that those of annotations cannot crowd them out.
    pub(super) async fn transition(
        &self,
        rule: &Rule,
        alerts: &Arc<RuleState>,
        samples: Arc<[Sample]>,
        query_time: Duration,
        stats: &mut RuleStats,
    ) -> Result<Outcome, Failure> {
        let mut known = TemplateQueries::new();
        let expansion = |rule| Expansion { rule: Arc::new(rule), alerts: Arc::clone(alerts), samples: Arc::clone(&samples) };
        if let Some(labels) = rule.may_query().then(|| rule.without_annotations()).filter(Rule::may_query) {
            self.expand(&expansion(labels), &mut known, query_time, stats).await?;
        }
        let outcome = self.expand(&expansion(rule.clone()), &mut known, query_time, stats).await?;
        stats.omissions = outcome.omissions;
        if let Some(log) = Log::of(self.node, &self.workspace.record.id).filter(|_| outcome.template_failures > 0) {
            let text = format!("Expanding alert template failed, name={}, count={}", rule.name, outcome.template_failures);
            log.ruler(Level::Warn, text, &self.task.group.log_fields(&rule.name));
        }
        Ok(outcome)
    }

    /// Templates are synchronous and queries are not, so the templates are expanded again until they ask for no query whose result is
    /// still unknown. The limits apply to the queries that are added to `known`.
    async fn expand(
        &self,
        expansion: &Expansion,
        known: &mut TemplateQueries,
        query_time: Duration,
        stats: &mut RuleStats,
    ) -> Result<Outcome, Failure> {
        let settings = settings::of(&self.node.definitions, self.workspace).await.map_err(Failure::unavailable)?;
        let (queries_max, mut samples_held, mut rounds) = (known.len() + QUERIES_MAX, 0, 0);
        loop {
            let (Expansion { rule, alerts, samples }, settings, results) =
                (expansion.clone(), Arc::clone(&settings), std::mem::take(known));
            let (time_ms, limit, external_url) = (self.task.slot.slot_ms, self.group.definition.limit, self.task.external_url.clone());
            let slot = self.node.rule_templates.acquire(&self.workspace.record.id).await;
            let turn = self.turn.clone();
            let load_max = self.load_max;
            let expand = move || {
                let (_slot, wanted) = (slot, RefCell::new(BTreeSet::new()));
                let query = |text: &str| look_up(&results, &mut wanted.borrow_mut(), queries_max, text);
                let external_labels = &settings.external_labels;
                let evaluation = Evaluation { time_ms, limit, external_labels, external_url: &external_url, query: &query };
                let treatment_of = |labels: &Labels| treatment(turn.as_ref(), &alerts, labels, time_ms);
                let outcome = alerts.evaluate_some(&rule, &samples, &evaluation, &Scope { treatment_of: &treatment_of, load_max });
                (outcome, wanted.into_inner(), results)
            };
            let (outcome, wanted, returned) = base::task::evaluating(expand).await.map_err(Failure::unavailable)?;
            (*known, rounds) = (returned, rounds + 1);
            if wanted.is_empty() || rounds > TEMPLATE_ROUNDS_MAX || samples_held > TEMPLATE_SAMPLES_MAX {
                return Ok(outcome);
            }
            for text in wanted {
                let queried = self.querier.run_text(&text, query_time).await;
                stats.samples_read += queried.samples_read;
                match queried.samples {
                    Err(unavailable @ Failure::Unavailable { .. }) => return Err(unavailable),
                    result => {
                        samples_held += result.as_ref().map_or(0, Vec::len);
                        known.insert(text, result.map_err(|failure| failure.to_string()));
                    }
                }
                if samples_held > TEMPLATE_SAMPLES_MAX {
                    break;
                }
            }
        }
    }
}

fn treatment(turn: Option<&RuleTurn>, alerts: &RuleState, labels: &Labels, slot_ms: model::Timestamp) -> Treatment {
    let turn = turn.map_or(Some(ScopeTurn::default()), |turn| turn.of(labels));
    let Some(turn) = turn.filter(|_| alerts.is_due(labels, slot_ms)) else { return Treatment::Leave };
    let fired_ms = turn.keeps_fired_by_ms.and_then(|_| alerts.find(labels)?.lifecycle.fired_at_ms);
    if fired_ms.is_some() && fired_ms <= turn.keeps_fired_by_ms { Treatment::Keep } else { Treatment::Evaluate }
}

/// Returns the result of a template's query, or adds the query to `wanted`. The error stays only if it is never run.
fn look_up(known: &TemplateQueries, wanted: &mut BTreeSet<String>, queries_max: usize, text: &str) -> Result<Vec<Sample>, String> {
    if let Some(result) = known.get(text) {
        return result.clone();
    }
    if known.len() + wanted.len() < queries_max {
        wanted.insert(text.to_owned());
    }
    Err(format!(
        "the labels or annotations of a rule may run {QUERIES_MAX} queries, at most {TEMPLATE_ROUNDS_MAX} in one template, that return {TEMPLATE_SAMPLES_MAX} samples"
    ))
}
