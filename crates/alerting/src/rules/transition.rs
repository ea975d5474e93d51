//! The evaluation of an alerting rule.

use super::expand::{Expanded, Expander};
use super::{
    ALERTS, ALERTS_FOR_STATE, Alert, AlertLoad, AlertState, Change, EvalError, Lifecycle, Omissions, Query, Rule, RuleState, Sample,
    SampleValue,
};
use model::Labels;
use model::labels::METRIC_NAME;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// How long a resolved alert is kept, so that it can be sent again.
pub const RESOLVED_RETENTION_MS: i64 = 15 * 60_000;

/// The circumstances of an evaluation.
#[derive(Clone, Copy)]
pub struct Evaluation<'a> {
    /// The slot. The query offset is not subtracted.
    pub time_ms: i64,
    /// The most pending and firing alerts; 0 for no limit.
    pub limit: u64,
    /// `$externalLabels` in templates.
    pub external_labels: &'a Labels,
    /// `$externalURL` in templates.
    pub external_url: &'a str,
    /// The function `query` in templates. It is called once for each distinct query, and only if [`Rule::may_query`] is true.
    pub query: Query<'a>,
}

impl fmt::Debug for Evaluation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Evaluation").field("time_ms", &self.time_ms).field("limit", &self.limit).finish_non_exhaustive()
    }
}

/// What an evaluation does with one alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Treatment {
    /// It follows the result of the query.
    Evaluate,
    /// It follows the result, but is not resolved.
    Keep,
    /// It does not change and has no samples. It counts for the limit if it is in the result, because its state is that of another slot.
    Leave,
}

/// Which alerts an evaluation may change or add.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    /// Returns the treatment for the labels of an alert.
    pub treatment_of: &'a dyn Fn(&Labels) -> Treatment,
    /// The load up to which the alerts of the rule may grow. Alerts that exceed it already are evaluated as usual.
    pub load_max: AlertLoad,
}

impl fmt::Debug for Scope<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scope").field("load_max", &self.load_max).finish_non_exhaustive()
    }
}

/// The result of evaluating an alerting rule.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// What to pass to [`RuleState::apply`], in order. Empty if nothing changed.
    pub changes: Vec<Change>,
    /// The samples of `ALERTS` and `ALERTS_FOR_STATE`, to be written at the slot minus the query offset.
    pub samples: Vec<Sample>,
    /// The series of these metrics that ended, and get a stale marker at the same time.
    pub stale: Vec<Labels>,
    /// The keys of the alerts that are not in the result, and fire only because of [`Treatment::Keep`].
    pub kept: BTreeSet<u64>,
    /// Why the evaluation failed. The other fields still apply: a rule that exceeds its limit loses all its alerts.
    pub error: Option<EvalError>,
    /// Labels and annotations whose value is the error of their template.
    pub template_failures: u64,
    /// What did not fit into [`Scope::load_max`].
    pub omissions: Omissions,
}

impl RuleState {
    /// Computes what the `result` of the rule's query changes. Takes time linear in the result and the state.
    #[must_use]
    pub fn evaluate(&self, rule: &Rule, result: &[Sample], evaluation: &Evaluation<'_>) -> Outcome {
        self.evaluate_some(rule, result, evaluation, &Scope { treatment_of: &|_| Treatment::Evaluate, load_max: AlertLoad::UNLIMITED })
    }

    /// As [`Self::evaluate`], within a scope. Results that get no alert still count for the limit of the group.
    #[must_use]
    pub fn evaluate_some(&self, rule: &Rule, result: &[Sample], evaluation: &Evaluation<'_>, scope: &Scope<'_>) -> Outcome {
        let treatment_of = scope.treatment_of;
        let mut expander = Expander::new(rule, evaluation);
        let mut present = match expander.expand_all(result, self, scope) {
            Ok(present) => present,
            Err(error) => return Outcome { error: Some(error), ..Outcome::default() },
        };
        let outcome = Outcome { template_failures: expander.failures, omissions: expander.omissions, ..Outcome::default() };
        let active = expander.left + expander.omissions.alerts as usize;
        // Resolved alerts make room for those that were omitted.
        let retention_ms = if expander.omissions.alerts > 0 { 0 } else { RESOLVED_RETENTION_MS };
        let mut step = Step { rule, rule_labels: rule.labels(), time_ms: evaluation.time_ms, retention_ms, active, outcome };
        for (key, alert) in self.alerts_from(0) {
            let treatment = treatment_of(&alert.labels);
            match present.remove(&key) {
                found if treatment == Treatment::Leave => step.active += usize::from(found.is_some()),
                None if treatment == Treatment::Keep && alert.state() == AlertState::Firing => {
                    step.outcome.kept.insert(key);
                    step.change(key, alert, Some(alert.lifecycle));
                }
                Some(expanded) if alert.state() == AlertState::Inactive => step.start(expanded),
                Some(expanded) => step.refresh(key, alert, expanded),
                None => step.miss(key, alert),
            }
        }
        present.into_values().for_each(|expanded| step.start(expanded));
        if evaluation.limit > 0 && step.active as u64 > evaluation.limit {
            let evaluated = || self.alerts_from(0).filter(|(_, alert)| treatment_of(&alert.labels) != Treatment::Leave);
            return Outcome {
                changes: evaluated().map(|(key, _)| Change::Remove { key }).collect(),
                stale: active_series(rule, evaluated().map(|(_, alert)| alert)),
                error: Some(EvalError::TooManyAlerts { limit: evaluation.limit, alerts: step.active }),
                template_failures: expander.failures,
                ..Outcome::default()
            };
        }
        step.outcome
    }

    /// Returns the series of `ALERTS` and `ALERTS_FOR_STATE` that the last evaluation wrote. They end when the rule is removed.
    #[must_use]
    pub fn series(&self, rule: &Rule) -> Vec<Labels> {
        active_series(rule, self.alerts())
    }
}

fn active_series<'a>(rule: &Rule, alerts: impl Iterator<Item = &'a Alert>) -> Vec<Labels> {
    let labels = rule.labels();
    let active = alerts.filter(|alert| alert.state() != AlertState::Inactive);
    active.flat_map(|alert| [Some(alert.state()), None].map(|state| series(&labels, &alert.labels, state))).collect()
}

/// Returns the labels of `ALERTS` for a state, or of `ALERTS_FOR_STATE` for `None`. As in Prometheus, a rule label that expanded to
/// nothing appears with its template.
fn series(rule_labels: &BTreeMap<&str, &str>, alert_labels: &Labels, state: Option<AlertState>) -> Labels {
    let name = (METRIC_NAME, if state.is_some() { ALERTS } else { ALERTS_FOR_STATE });
    let own = std::iter::once(name).chain(state.map(|state| ("alertstate", state.as_str())));
    super::merge_labels(rule_labels.iter().map(|(name, value)| (*name, *value)).chain(alert_labels).chain(own))
}

struct Step<'a> {
    rule: &'a Rule,
    rule_labels: BTreeMap<&'a str, &'a str>,
    time_ms: i64,
    /// How long resolved alerts are kept.
    retention_ms: i64,
    active: usize,
    outcome: Outcome,
}

impl Step<'_> {
    fn start(&mut self, Expanded { labels, annotations, value_bits }: Expanded) {
        let lifecycle = self.hold(Lifecycle { active_at_ms: self.time_ms, ..Lifecycle::default() });
        self.write(&labels, AlertState::Inactive, Some(lifecycle));
        self.outcome.changes.push(Change::Put(Alert { labels, annotations, value_bits, lifecycle }));
    }

    /// Handles an active alert that is in the result.
    fn refresh(&mut self, key: u64, alert: &Alert, Expanded { annotations, value_bits, .. }: Expanded) {
        if value_bits != alert.value_bits {
            self.outcome.changes.push(Change::Value { key, value_bits });
        }
        if annotations != alert.annotations {
            self.outcome.changes.push(Change::Annotations { key, annotations });
        }
        self.change(key, alert, Some(self.hold(Lifecycle { keep_firing_since_ms: None, ..alert.lifecycle })));
    }

    /// Handles an alert that is not in the result.
    fn miss(&mut self, key: u64, alert: &Alert) {
        let mut next = alert.lifecycle;
        let next = match (next.fired_at_ms, next.resolved_at_ms) {
            (_, Some(resolved_at_ms)) => (self.since(resolved_at_ms) <= self.retention_ms).then_some(next),
            (None, None) => None,
            (Some(_), None) => {
                let keep_ms = self.rule.keep_firing_for_ms;
                let is_kept = keep_ms > 0 && self.since(*next.keep_firing_since_ms.get_or_insert(self.time_ms)) < keep_ms;
                Some(if is_kept { self.hold(next) } else { Lifecycle { resolved_at_ms: Some(self.time_ms), ..next } })
            }
        };
        self.change(key, alert, next);
    }

    /// Applies `for`. A firing alert is pending again if an edit has raised it.
    fn hold(&self, lifecycle: Lifecycle) -> Lifecycle {
        if self.since(lifecycle.active_at_ms) >= self.rule.for_ms {
            Lifecycle { fired_at_ms: lifecycle.fired_at_ms.or(Some(self.time_ms)), ..lifecycle }
        } else {
            Lifecycle { fired_at_ms: None, keep_firing_since_ms: None, ..lifecycle }
        }
    }

    fn since(&self, time_ms: i64) -> i64 {
        self.time_ms.saturating_sub(time_ms)
    }

    fn change(&mut self, key: u64, alert: &Alert, next: Option<Lifecycle>) {
        self.write(&alert.labels, alert.state(), next);
        match next {
            None => self.outcome.changes.push(Change::Remove { key }),
            Some(lifecycle) if lifecycle != alert.lifecycle => self.outcome.changes.push(Change::Lifecycle { key, lifecycle }),
            Some(_) => {}
        }
    }

    fn write(&mut self, labels: &Labels, before: AlertState, next: Option<Lifecycle>) {
        let series = |state| series(&self.rule_labels, labels, state);
        let after = next.map_or(AlertState::Inactive, |next| next.state());
        if before != AlertState::Inactive && before != after {
            self.outcome.stale.push(series(Some(before)));
            self.outcome.stale.extend((after == AlertState::Inactive).then(|| series(None)));
        }
        if let Some(next) = next.filter(|_| after != AlertState::Inactive) {
            self.active += 1;
            let values = [(Some(after), 1.0), (None, next.active_at_ms.div_euclid(1000) as f64)];
            self.outcome.samples.extend(values.map(|(state, value)| Sample { labels: series(state), value: SampleValue::Float(value) }));
        }
    }
}
