//! The samples on which the result of an expression depends.

use model::{Matcher, Timestamp};
use promql::ast::{Expr, ExprKind, Subquery, VectorSelector};
use promql::{Budget, MemorySource, Plan, QueryParams, Value};

/// A step of a subquery needs only the sample before it, and not the whole lookback.
const STEP_LOOKBACK_MS: i64 = 60_000;
/// The budget of an evaluation without series.
const EMPTY_SAMPLES_MAX: u64 = 100_000;

/// The times after `start_ms` and up to `end_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InputWindow {
    pub(crate) start_ms: Timestamp,
    pub(crate) end_ms: Timestamp,
    /// False if only the newest sample counts.
    pub(crate) is_range: bool,
}

impl InputWindow {
    pub(super) fn shifted(self, by_ms: i64) -> Self {
        Self { start_ms: self.start_ms.saturating_add(by_ms), end_ms: self.end_ms.saturating_add(by_ms), ..self }
    }
}

/// One selector of a rule.
#[derive(Debug)]
pub(crate) struct RuleInput {
    pub(crate) matchers: Vec<Matcher>,
    /// For the evaluation time 0.
    pub(crate) window: InputWindow,
}

/// Returns the selectors of an expression, without those that read only the future or a fixed time.
pub(crate) fn inputs_of(expr: &Expr, lookback_ms: i64) -> Vec<RuleInput> {
    let mut inputs = Vec::new();
    // A chain of operators can be too long for recursion.
    let mut pending = vec![expr];
    while let Some(expr) = pending.pop() {
        match &expr.kind {
            ExprKind::Number { .. } | ExprKind::String(_) => {}
            ExprKind::Vector(_) | ExprKind::Matrix { .. } => inputs.extend(planned(expr, lookback_ms)),
            ExprKind::Subquery(subquery) => inputs.extend(inputs_of_subquery(subquery, lookback_ms)),
            ExprKind::Call { args, .. } => pending.extend(args),
            ExprKind::Aggregate(aggregate) => pending.extend(aggregate.param.iter().chain([&aggregate.expr])),
            ExprKind::Unary { expr: inner, .. } | ExprKind::Paren(inner) => pending.push(inner),
            ExprKind::Binary(binary) => pending.extend([&binary.right, &binary.left]),
        }
    }
    inputs
}

/// Whether an expression has an empty result if its selectors match nothing.
pub(super) fn needs_series(text: &str, expr: &Expr) -> bool {
    let Ok(plan) = Plan::new(expr, QueryParams::instant(0)) else { return false };
    let budget = Budget::new(EMPTY_SAMPLES_MAX, promql::budget::BYTES_MAX_DEFAULT);
    let output = plan.evaluate(text, &MemorySource::default(), &budget);
    output.is_ok_and(|output| matches!(output.value, Value::Vector { samples, .. } if samples.is_empty()))
}

/// The steps of a subquery are aligned to absolute times, so they can lie anywhere in the window that a range selector would have.
fn inputs_of_subquery(subquery: &Subquery, lookback_ms: i64) -> Vec<RuleInput> {
    let matchers = vec![Matcher::equal("any", "series")];
    let selector = VectorSelector { name: String::new(), matchers, offset: subquery.offset.clone(), at: subquery.at, extended: None };
    let range = Expr { span: subquery.expr.span, kind: ExprKind::Matrix { selector, range: subquery.range.clone() } };
    let Some(steps) = planned(&range, lookback_ms).pop().map(|input| input.window) else { return Vec::new() };
    let mut inputs = inputs_of(&subquery.expr, lookback_ms.min(STEP_LOOKBACK_MS));
    for RuleInput { window, .. } in &mut inputs {
        let start_ms = window.shifted(steps.start_ms).start_ms;
        *window = InputWindow { start_ms, end_ms: window.shifted(steps.end_ms).end_ms, is_range: true };
    }
    inputs
}

fn planned(expr: &Expr, lookback_ms: i64) -> Vec<RuleInput> {
    let Ok(plan) = Plan::new(expr, QueryParams { lookback_ms, ..QueryParams::instant(0) }) else { return Vec::new() };
    let is_range = matches!(expr.kind, ExprKind::Matrix { .. });
    let input = |select: &promql::Select| RuleInput {
        matchers: select.matchers.clone(),
        window: InputWindow { start_ms: select.start_ms, end_ms: select.end_ms.min(0), is_range },
    };
    plan.fragments().iter().filter(|select| select.start_ms < 0).map(input).collect()
}
