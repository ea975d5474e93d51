//! Runs one test: evaluates all groups at each interval, and checks the expectations.

use super::expect;
use super::failure::{Failure, QueryError};
use super::file::{Test, TestFile};
use super::refusal;
use super::store::Store;
use alerting::rules::{AlertState, Evaluation, Rule, RuleGroup, RuleKind, RuleState, Sample, SampleValue};
use base::config::QueryFeatures;
use model::Labels;
use model::time::DisplayDuration;
use promql::ast::Expr;
use std::collections::BTreeSet;

/// Evaluation times of one test.
const EVALUATIONS_MAX: i64 = 10_000_000;

/// A rule, and what its evaluations have left.
struct Running<'a> {
    group: &'a RuleGroup,
    rule: &'a Rule,
    expr: Expr,
    alerts: RuleState,
    recorded: BTreeSet<Labels>,
    ignores_limits: bool,
}

/// Returns the expectations that are not met, or the fault that ended the test.
pub(super) fn run(
    file: &TestFile,
    test: &Test,
    groups: &[RuleGroup],
    features: QueryFeatures,
    ignores_limits: bool,
) -> Result<Vec<Failure>, Failure> {
    let interval_ms = file.evaluation_interval_ms;
    let mut store = Store::new(test, interval_ms, features)?;
    if let Some(case) = test.alert_rule_test.iter().find(|case| case.alertname.is_empty()) {
        return Err(Failure::NoAlertName { time: DisplayDuration(case.eval_time_ms) });
    }
    let times = test.alert_rule_test.iter().map(|case| case.eval_time_ms).chain(test.promql_expr_test.iter().map(|case| case.eval_time_ms));
    let end_ms = times.max().unwrap_or(0);
    if end_ms / interval_ms > EVALUATIONS_MAX {
        return Err(Failure::TooManyEvaluations { time: DisplayDuration(end_ms), evaluations_max: EVALUATIONS_MAX });
    }
    let failed = |rule: &Rule, elapsed_ms, error| Failure::Rule { name: rule.name.clone(), time: DisplayDuration(elapsed_ms), error };
    let mut rules = Vec::new();
    for (group, rule) in groups.iter().flat_map(|group| group.rules.iter().map(move |rule| (group, rule))) {
        let expr = store.parse(&rule.expr).map_err(|error| failed(rule, 0, error))?;
        rules.push(Running { group, rule, expr, alerts: RuleState::default(), recorded: BTreeSet::new(), ignores_limits });
    }
    let external_labels = Labels::from_pairs(test.external_labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let mut failures = Vec::new();
    for step in 0..=end_ms / interval_ms {
        let elapsed_ms = step * interval_ms;
        store.load_until(elapsed_ms);
        for running in &mut rules {
            if let Err(error) = running.evaluate(&mut store, test.start_ms + elapsed_ms, &external_labels, &test.external_url) {
                failures.push(failed(running.rule, elapsed_ms, error));
                return Ok(failures);
            }
        }
        for case in test.alert_rule_test.iter().filter(|case| case.eval_time_ms / interval_ms == step) {
            let alerts = rules.iter().filter(|running| running.rule.name == case.alertname).flat_map(|running| running.alerts.alerts());
            failures.extend(expect::alerts(case, alerts.filter(|alert| alert.state() == AlertState::Firing)).err());
        }
    }
    for case in &test.promql_expr_test {
        failures.extend(expect::samples(case, store.query(&case.expr, test.start_ms + case.eval_time_ms), file.fuzzy_compare).err());
    }
    Ok(failures)
}

impl Running<'_> {
    fn evaluate(&mut self, store: &mut Store<'_>, time_ms: i64, external_labels: &Labels, external_url: &str) -> Result<(), QueryError> {
        let query_time_ms = time_ms - self.group.query_offset_ms.unwrap_or(0);
        let result = store.evaluate(&self.expr, &self.rule.expr, query_time_ms)?;
        let (samples, stale) = match self.rule.kind {
            RuleKind::Recording => {
                let samples = self.rule.record(result, self.group.limit)?;
                let previous = std::mem::replace(&mut self.recorded, samples.iter().map(|sample| sample.labels.clone()).collect());
                (samples, previous.difference(&self.recorded).cloned().collect())
            }
            RuleKind::Alerting => {
                let query = |text: &str| store.query(text, time_ms).map_err(|error| error.to_string());
                let evaluation = Evaluation { time_ms, limit: self.group.limit, external_labels, external_url, query: &query };
                let outcome = self.alerts.evaluate(self.rule, &result, &evaluation);
                outcome.error.map_or(Ok(()), Err)?;
                for change in outcome.changes {
                    self.alerts.apply(change);
                }
                (outcome.samples, outcome.stale)
            }
        };
        for sample in samples {
            let series = sample.labels.clone();
            let stored =
                refusal::check(&sample, time_ms - query_time_ms, self.ignores_limits).and_then(|()| store.append(query_time_ms, sample));
            stored.map_err(|refusal| QueryError::Refused { series, refusal })?;
        }
        for labels in stale {
            // A stale marker is refused if another rule has continued the series, which is no failure.
            let _ = store.append(query_time_ms, Sample { labels, value: SampleValue::Float(model::sample::stale_nan()) });
        }
        Ok(())
    }
}
