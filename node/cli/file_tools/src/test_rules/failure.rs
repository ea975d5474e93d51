//! Why a test fails.

use super::refusal::Refusal;
use crate::check_rules::LoadError;
use alerting::rules::EvalError;
use model::Labels;
use model::time::DisplayDuration;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("{}: {error}", file.display())]
    Format { file: PathBuf, error: yaml::Error },
    #[error("rule_files: {pattern:?}: {error}")]
    Pattern { pattern: String, error: glob::PatternError },
    #[error("group name repeated in evaluation order: {name}")]
    RepeatedGroup { name: String },
    #[error("input_series: {series}: {errors}")]
    Series { series: String, errors: promql::ParseErrors },
    #[error("the input series have more than {samples_max} samples")]
    TooManySamples { samples_max: usize },
    #[error("eval_time {time} needs more than {evaluations_max} evaluations; raise evaluation_interval")]
    TooManyEvaluations { time: DisplayDuration, evaluations_max: i64 },
    #[error("an item under alert_rule_test misses required attribute alertname at eval_time {time}")]
    NoAlertName { time: DisplayDuration },
    #[error("rule: {name}, time: {time}, err: {error}")]
    Rule { name: String, time: DisplayDuration, error: QueryError },
    #[error("alertname: {name}, time: {time},\n        exp: {expected}\n        got: {got}")]
    Alerts { name: String, time: DisplayDuration, expected: String, got: String },
    #[error("expr: {expr:?}, time: {time}, err: {error}")]
    Query { expr: String, time: DisplayDuration, error: QueryError },
    #[error("expr: {expr:?}, time: {time},\n        exp: {expected}\n        got: {got}")]
    Samples { expr: String, time: DisplayDuration, expected: String, got: String },
}

/// Why a query or a rule has no result, or an expected result cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    #[error(transparent)]
    Parse(#[from] promql::ParseErrors),
    #[error(transparent)]
    Plan(#[from] promql::PlanError),
    #[error(transparent)]
    Engine(#[from] promql::EvalError),
    #[error("rule result is not a vector or scalar")]
    ResultType,
    #[error(transparent)]
    Rule(#[from] EvalError),
    #[error("{refusal} for series {series}")]
    Refused { series: Labels, refusal: Refusal },
    #[error("exp_samples: {text:?} is not {expected}")]
    Expectation { text: String, expected: &'static str },
}
