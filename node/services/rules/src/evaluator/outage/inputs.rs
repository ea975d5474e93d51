//! The samples on which the result of an expression depends.

use super::SampleGap;
use model::{Matcher, Timestamp};
use promql::ast::{Expr, ExprKind, Subquery, VectorSelector};
use promql::{Plan, QueryParams};

/// A gap inside a longer window is tolerated, because the rule would otherwise be skipped for too long.
const COMPLETE_WINDOW_MS_MAX: i64 = 600_000;
/// A step of a subquery needs only the sample before it, and not the whole lookback.
const STEP_LOOKBACK_MS: i64 = 60_000;

/// Which samples of a window must be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NeededSamples {
    Newest,
    OldestAndNewest,
    All,
}

/// The times after `start_ms` and up to `end_ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InputWindow {
    pub(super) start_ms: Timestamp,
    pub(super) end_ms: Timestamp,
    pub(super) needed: NeededSamples,
}

impl InputWindow {
    fn new(start_ms: Timestamp, end_ms: Timestamp, needed: NeededSamples) -> Self {
        let is_long = needed == NeededSamples::All && end_ms.saturating_sub(start_ms) > COMPLETE_WINDOW_MS_MAX;
        Self { start_ms, end_ms, needed: if is_long { NeededSamples::OldestAndNewest } else { needed } }
    }

    pub(super) fn shifted(self, by_ms: i64) -> Self {
        Self { start_ms: self.start_ms.saturating_add(by_ms), end_ms: self.end_ms.saturating_add(by_ms), ..self }
    }

    /// Whether a needed sample lies in the gap.
    pub(super) fn lacks(self, gap: &SampleGap) -> bool {
        let lacks_newest = (gap.first_ms..gap.next_ms).contains(&self.end_ms);
        match self.needed {
            NeededSamples::Newest => lacks_newest,
            NeededSamples::OldestAndNewest => lacks_newest || (gap.previous_ms..gap.last_ms).contains(&self.start_ms),
            NeededSamples::All => gap.first_ms <= self.end_ms && self.start_ms < gap.last_ms,
        }
    }
}

/// One selector of a rule.
#[derive(Debug)]
pub(super) struct RuleInput {
    pub(super) matchers: Vec<Matcher>,
    /// For the evaluation time 0.
    pub(super) window: InputWindow,
}

/// Returns the selectors of an expression, without those that read only the future or a fixed time.
pub(super) fn inputs_of(expr: &Expr, lookback_ms: i64) -> Vec<RuleInput> {
    let mut inputs = Vec::new();
    // A chain of operators can be too long for recursion.
    let mut pending = vec![(expr, NeededSamples::All)];
    while let Some((expr, needed)) = pending.pop() {
        match &expr.kind {
            ExprKind::Number { .. } | ExprKind::String(_) => {}
            ExprKind::Vector(_) => inputs.extend(planned(expr, NeededSamples::Newest, lookback_ms)),
            ExprKind::Matrix { .. } => inputs.extend(planned(expr, needed, lookback_ms)),
            ExprKind::Subquery(subquery) => inputs.extend(inputs_of_subquery(subquery, lookback_ms)),
            ExprKind::Call { function, args } => pending.extend(args.iter().map(|argument| (argument, needed_by(function.name)))),
            ExprKind::Aggregate(aggregate) => pending.extend(aggregate.param.iter().chain([&aggregate.expr]).map(|inner| (inner, needed))),
            ExprKind::Unary { expr: inner, .. } | ExprKind::Paren(inner) => pending.push((inner, needed)),
            ExprKind::Binary(binary) => pending.extend([(&binary.right, needed), (&binary.left, needed)]),
        }
    }
    inputs
}

/// The steps of a subquery are aligned to absolute times, so they can lie anywhere in the window that a range selector would have.
fn inputs_of_subquery(subquery: &Subquery, lookback_ms: i64) -> Vec<RuleInput> {
    let matchers = vec![Matcher::equal("any", "series")];
    let selector = VectorSelector { name: String::new(), matchers, offset: subquery.offset.clone(), at: subquery.at, extended: None };
    let range = Expr { span: subquery.expr.span, kind: ExprKind::Matrix { selector, range: subquery.range.clone() } };
    let Some(steps) = planned(&range, NeededSamples::All, lookback_ms).pop().map(|input| input.window) else { return Vec::new() };
    let mut inputs = inputs_of(&subquery.expr, lookback_ms.min(STEP_LOOKBACK_MS));
    for RuleInput { window, .. } in &mut inputs {
        *window = InputWindow::new(window.shifted(steps.start_ms).start_ms, window.shifted(steps.end_ms).end_ms, NeededSamples::All);
    }
    inputs
}

fn needed_by(function: &str) -> NeededSamples {
    match function {
        "last_over_time" | "present_over_time" | "absent_over_time" => NeededSamples::Newest,
        "rate" | "increase" | "delta" => NeededSamples::OldestAndNewest,
        _ => NeededSamples::All,
    }
}

fn planned(expr: &Expr, needed: NeededSamples, lookback_ms: i64) -> Vec<RuleInput> {
    let Ok(plan) = Plan::new(expr, QueryParams { lookback_ms, ..QueryParams::instant(0) }) else { return Vec::new() };
    let input = |select: &promql::Select| RuleInput {
        matchers: select.matchers.clone(),
        window: InputWindow::new(select.start_ms, select.end_ms.min(0), needed),
    };
    plan.fragments().iter().filter(|select| select.start_ms < 0).map(input).collect()
}
