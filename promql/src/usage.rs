//! What a query asks for: the selectors of its plan, with the labels and the samples that each needs.
//!
//! A selector needs all labels unless an aggregation provably removes them. Only `sum`, `min`, `max`, `count` and `avg` of a selector, and
//! `sum` of `rate` or `increase`, are recognized.

use crate::ast::{Aggregate, AggregateOp, Duration, Expr, ExprKind, VectorSelector};
use crate::eval::function::Function;
use crate::eval::range::RangeFunction;
use crate::functions;
use crate::plan::{Node, NodeKind, Plan, RangeInput, TimeShift};
use model::labels::{METRIC_NAME, is_plain_metric_name};
use model::{MatchOp, Matcher, Timestamp};
use std::collections::BTreeSet;

/// The label without which the buckets of a classic histogram have no meaning.
const BUCKET_LABEL: &str = "le";

/// One selector of a query.
#[derive(Clone, Debug)]
pub struct Selector<'a> {
    /// Its matchers.
    pub matchers: &'a [Matcher],
    /// It asks only for samples after this time.
    pub after_ms: Timestamp,
    node: &'a Node,
    reduction: Option<Reduction<'a>>,
}

/// A recognized aggregation.
#[derive(Clone, Copy, Debug)]
struct Reduction<'a> {
    op: AggregateOp,
    grouping: &'a [String],
    without: bool,
    /// The function between the aggregation and a range selector.
    function: Option<&'static str>,
}

/// Returns the selectors of a plan, including the implicit one of `info`.
#[must_use]
pub fn selectors(plan: &Plan) -> Vec<Selector<'_>> {
    let mut reductions = vec![None; plan.nodes.len()];
    for (index, reduction) in plan.nodes.iter().filter_map(|node| reduction(plan, node)) {
        reductions[index] = Some(reduction);
    }
    let selectors = plan.nodes.iter().zip(reductions).filter_map(|(node, reduction)| {
        let (after_ms, _) = node.span_of_samples(plan.params.lookback_ms)?;
        Some(Selector { matchers: &plan.select(node.kind.select()?).matchers, after_ms, node, reduction })
    });
    selectors.collect()
}

/// Whether an `@` modifier names a time other than the query's start or end. The samples that such a query asks for grow older.
#[must_use]
pub fn has_fixed_time(plan: &Plan) -> bool {
    let times = [plan.params.start_ms, plan.params.end_ms];
    plan.nodes.iter().any(|node| match &node.kind {
        NodeKind::Vector { shift, .. } | NodeKind::Matrix { shift, .. } => shift.at_ms.is_some_and(|at_ms| !times.contains(&at_ms)),
        _ => false,
    })
}

/// Returns the metric name that matchers require with `=`.
#[must_use]
pub fn exact_name(matchers: &[Matcher]) -> Option<&str> {
    matchers.iter().find(|matcher| matcher.name == METRIC_NAME && matcher.op == MatchOp::Equal).map(|matcher| matcher.value.as_str())
}

/// Returns the labels that a read needs if it shows only the labels `shown`.
#[must_use]
pub fn needed_labels(matchers: &[Matcher], shown: &[String]) -> BTreeSet<String> {
    let names = matchers.iter().map(|matcher| &matcher.name).chain(shown).map(String::as_str).chain([BUCKET_LABEL]);
    names.filter(|name| *name != METRIC_NAME).map(str::to_owned).collect()
}

/// If `node` is a recognized aggregation, returns it with the index of its selector.
fn reduction<'a>(plan: &'a Plan, node: &'a Node) -> Option<(usize, Reduction<'a>)> {
    use AggregateOp as Op;
    let NodeKind::Aggregate { op, input, grouping, without, .. } = &node.kind else { return None };
    let (selector, function) = match (op, &plan.node(*input).kind) {
        (Op::Sum | Op::Min | Op::Max | Op::Count | Op::Avg, NodeKind::Vector { .. }) => (*input, None),
        (Op::Sum, NodeKind::Call { function: Function::Range(function @ (RangeFunction::Rate | RangeFunction::Increase)), args }) => {
            let selector = *args.first()?;
            // The function drops the names, and whether series of several metrics then collide depends on all labels.
            exact_name(&plan.select(plan.node(selector).kind.select()?).matchers)?;
            (selector, Some(if *function == RangeFunction::Rate { "rate" } else { "increase" }))
        }
        _ => return None,
    };
    Some((selector.0 as usize, Reduction { op: *op, grouping, without: *without, function }))
}

impl Selector<'_> {
    /// Returns the labels besides the metric name whose values can affect the result, or `None` if all can.
    #[must_use]
    pub fn labels(&self) -> Option<BTreeSet<String>> {
        self.reduction.filter(|reduction| !reduction.without).map(|reduction| needed_labels(self.matchers, reduction.grouping))
    }

    /// Returns the canonical text of its aggregation, if that reads the present samples of one metric, so that a rule could record it.
    #[must_use]
    pub fn aggregate(&self) -> Option<String> {
        const NOW: TimeShift = TimeShift { at_ms: None, offset_ms: 0 };
        let Reduction { op, grouping, without, function } = self.reduction?;
        let name = exact_name(self.matchers)?;
        let name = if is_plain_metric_name(name) { name.to_owned() } else { String::new() };
        let selector = VectorSelector { name, matchers: self.matchers.to_vec(), offset: Duration::ZERO, at: None, extended: None };
        let expr = |kind| Expr { kind, ..Expr::default() };
        let input = match self.node.kind {
            NodeKind::Vector { shift: NOW, extended: None, .. } => ExprKind::Vector(selector),
            NodeKind::Matrix { input: RangeInput::Select(_), range_ms, shift: NOW, extended: None, .. } => {
                let args = vec![expr(ExprKind::Matrix { selector, range: Duration::Fixed(range_ms) })];
                ExprKind::Call { function: functions::find(function?)?, args }
            }
            _ => return None,
        };
        let aggregate = Aggregate { op, expr: expr(input), param: None, grouping: grouping.to_vec(), without };
        Some(expr(ExprKind::Aggregate(Box::new(aggregate))).to_string())
    }
}
