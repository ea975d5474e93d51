//! From the syntax tree to the operators of a plan.

use super::chain::NODES_MAX;
use super::scope::{Buckets, Scope, first_multiple_after};
use super::select_set::SelectSet;
use super::{Grid, Node, NodeId, NodeKind, Plan, QueryParams, RangeInput, TimeShift};
use crate::ast::{
    Aggregate, At, Binary, BinaryOp, Duration, Expr, ExprKind, Extended, QueryTimes, Span, Subquery, ValueType, VectorSelector,
};
use crate::error::PlanError;
use crate::eval::function::{self, Function};
use crate::eval::info;
use crate::eval::range::window::reach_ms;
use crate::functions;
use crate::source::SelectId;
use model::labels::METRIC_NAME;
use model::{MatchOp, Matcher};
use std::ops::Range;

/// Plans `expr` at the steps `only`, or at all.
pub(super) fn build(expr: &Expr, params: QueryParams, only: Option<Range<usize>>) -> Result<Plan, PlanError> {
    if params.step_ms < 0 || params.end_ms < params.start_ms {
        return Err(PlanError::InvalidRange { start_ms: params.start_ms, end_ms: params.end_ms, step_ms: params.step_ms });
    }

    let value_type = expr.value_type();
    let grid = if params.step_ms == 0 {
        Grid::single(params.start_ms)
    } else {
        if !matches!(value_type, ValueType::Scalar | ValueType::Vector) {
            return Err(PlanError::NotInstant { found: value_type.documented() });
        }
        let all = Grid::between(params.start_ms, params.end_ms, params.step_ms);
        only.map_or(all, |only| {
            let first = only.start.min(all.steps);
            Grid { start_ms: all.time(first), steps: only.end.min(all.steps) - first, ..all }
        })
    };
    let end_ms = if params.step_ms == 0 { params.start_ms } else { params.end_ms };
    let scope = Scope { buckets: Buckets::Read, start_ms: params.start_ms, end_ms, step_ms: params.step_ms };
    let mut builder = Builder { nodes: Vec::new(), selects: SelectSet::default(), params, scope, ineffective_sorts: Vec::new() };
    let root = builder.folded(expr, grid)?;
    let Builder { nodes, selects, ineffective_sorts, .. } = builder;
    let plan = Plan { nodes, root, selects: selects.finish(), ineffective_sorts, ..Plan::empty(params) };
    if plan.depth() > DEPTH_MAX {
        return Err(PlanError::TooDeep { depth_max: DEPTH_MAX });
    }
    Ok(plan)
}

/// Levels of recursion during evaluation. The parser limits parentheses and calls, but each may hold a chain of operators.
pub(super) const DEPTH_MAX: usize = 500;

/// The first operand of a chain of left-associative operators, and the operators in the order of evaluation.
fn unrolled(expr: &Expr) -> (&Expr, Vec<(Span, &Binary)>) {
    let (mut first, mut operators) = (expr, Vec::new());
    while let ExprKind::Binary(binary) = &first.kind {
        operators.push((first.span, &**binary));
        first = &binary.left;
    }
    operators.reverse();
    (first, operators)
}

fn without_parentheses(mut expr: &Expr) -> &Expr {
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}

fn is_selector(expr: &Expr) -> bool {
    matches!(without_parentheses(expr).kind, ExprKind::Vector(_))
}

/// Whether the value is the same at every step of the query.
fn is_invariant(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Number { .. } | ExprKind::String(_) => true,
        ExprKind::Vector(selector) | ExprKind::Matrix { selector, .. } => selector.at.is_some(),
        ExprKind::Subquery(subquery) => subquery.at.is_some(),
        ExprKind::Aggregate(a) => is_invariant(&a.expr) && a.param.as_ref().is_none_or(is_invariant),
        ExprKind::Call { function, args } if function.name == "info" => args.first().is_none_or(is_invariant),
        ExprKind::Call { function, args } if function.name == "timestamp" => args.iter().all(|arg| is_selector(arg) && is_invariant(arg)),
        ExprKind::Call { function, args } => !depends_on_time(function) && args.iter().all(is_invariant),
        ExprKind::Unary { expr, .. } | ExprKind::Paren(expr) => is_invariant(expr),
        ExprKind::Binary(_) => {
            let (first, operators) = unrolled(expr);
            is_invariant(first) && operators.iter().all(|(_, binary)| is_invariant(&binary.right))
        }
    }
}

/// Functions whose value follows the evaluation time even if their arguments stand still.
fn depends_on_time(function: &functions::Function) -> bool {
    const DATES: [&str; 8] = ["days_in_month", "day_of_month", "day_of_week", "day_of_year", "hour", "minute", "month", "year"];
    const OTHERS: [&str; 2] = ["predict_linear", "time"];
    DATES.contains(&function.name) || OTHERS.contains(&function.name)
}

struct Builder {
    nodes: Vec<Node>,
    selects: SelectSet,
    params: QueryParams,
    scope: Scope,
    ineffective_sorts: Vec<Span>,
}

impl Builder {
    fn push(&mut self, node: Node) -> Result<NodeId, PlanError> {
        if self.nodes.len() >= NODES_MAX {
            return Err(PlanError::TooLarge { nodes_max: NODES_MAX });
        }
        self.nodes.push(node);
        Ok(NodeId((self.nodes.len() - 1) as u32))
    }

    fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    /// Plans a part of the expression in another scope.
    fn within<T>(&mut self, scope: Scope, plan: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.scope, scope);
        let planned = plan(self);
        self.scope = outer;
        planned
    }

    /// Plans `expr`, evaluated once if it never changes.
    fn folded(&mut self, expr: &Expr, grid: Grid) -> Result<NodeId, PlanError> {
        let is_one_time = grid.steps <= 1 && !self.scope.spans_time();
        if is_one_time || matches!(expr.value_type(), ValueType::String | ValueType::Matrix) || !is_invariant(expr) {
            return self.plain(expr, grid);
        }
        if grid.steps <= 1 {
            return self.within(self.scope.once(), |builder| builder.plain(expr, grid));
        }
        let once = self.within(self.scope.once(), |builder| builder.plain(expr, Grid::single(grid.start_ms)))?;
        self.push(Node { span: expr.span, kind: NodeKind::StepInvariant(once), grid, value_type: self.node(once).value_type })
    }

    fn plain(&mut self, expr: &Expr, grid: Grid) -> Result<NodeId, PlanError> {
        let kind = match &expr.kind {
            ExprKind::Paren(inner) => return self.plain(inner, grid),
            ExprKind::Unary { negative: false, expr } => return self.plain(expr, grid),
            ExprKind::Binary(_) => return self.chain(expr, grid),
            ExprKind::Unary { negative: true, expr } => NodeKind::Negate(self.folded(expr, grid)?),
            ExprKind::Number { value, .. } => NodeKind::Number(*value),
            ExprKind::String(bytes) => NodeKind::String(bytes.clone()),
            ExprKind::Vector(selector) => self.vector(selector, grid)?,
            ExprKind::Matrix { selector, range } => self.matrix(selector, range, grid)?,
            ExprKind::Subquery(subquery) => self.subquery(subquery, grid)?,
            ExprKind::Aggregate(aggregate) => self.aggregate(aggregate, grid)?,
            ExprKind::Call { function, args } => self.call(expr.span, function, args, grid)?,
        };
        self.push(Node { span: expr.span, kind, grid, value_type: expr.value_type() })
    }

    fn times(&self) -> QueryTimes {
        QueryTimes { range_ms: self.params.end_ms.saturating_sub(self.params.start_ms), step_ms: self.params.step_ms }
    }

    fn shift(&self, at: Option<At>, offset: &Duration) -> Result<TimeShift, PlanError> {
        let offset_ms = offset.signed_ms(self.times())?;
        let at_ms = at.map(|at| match at {
            At::Time(ms) => ms,
            At::Start => self.params.start_ms,
            At::End if self.params.step_ms == 0 => self.params.start_ms,
            At::End => self.params.end_ms,
        });
        Ok(TimeShift { at_ms, offset_ms })
    }

    fn vector(&mut self, selector: &VectorSelector, grid: Grid) -> Result<NodeKind, PlanError> {
        let shift = self.shift(selector.at, &selector.offset)?;
        let extended = selector.extended;
        let ahead_ms = if extended == Some(Extended::Smoothed) { self.params.lookback_ms } else { 0 };
        // Whether a histogram begins anew is told by the samples before it.
        let newest_only = grid.steps == 1 && extended.is_none() && !self.scope.skips_buckets();
        let select = self.read(&selector.matchers, grid, shift, self.params.lookback_ms, ahead_ms, newest_only);
        Ok(NodeKind::Vector { select, shift, extended, detects_resets: self.scope.skips_buckets() })
    }

    /// Notes a read of samples from `back_ms` before to `ahead_ms` after the shifted times of a grid.
    fn read(&mut self, matchers: &[Matcher], grid: Grid, shift: TimeShift, back_ms: i64, ahead_ms: i64, newest_only: bool) -> SelectId {
        let start_ms = shift.apply(grid.start_ms).saturating_sub(back_ms);
        self.selects.add(matchers, start_ms, shift.apply(grid.last_ms()).saturating_add(ahead_ms), newest_only)
    }

    fn matrix(&mut self, selector: &VectorSelector, range: &Duration, grid: Grid) -> Result<NodeKind, PlanError> {
        let range_ms = range.positive_ms(self.times())?;
        let shift = self.shift(selector.at, &selector.offset)?;
        let extended = selector.extended;
        let (back_ms, ahead_ms) = extended.map_or((0, 0), |extended| reach_ms(extended, self.params.lookback_ms));
        let select = self.read(&selector.matchers, grid, shift, range_ms.saturating_add(back_ms), ahead_ms, false);
        Ok(NodeKind::Matrix { input: RangeInput::Select(select), range_ms, shift, extended, detects_resets: self.scope.skips_buckets() })
    }

    fn subquery(&mut self, subquery: &Subquery, grid: Grid) -> Result<NodeKind, PlanError> {
        let shift = self.shift(subquery.at, &subquery.offset)?;
        let times = self.times();
        let step_ms = subquery.step.as_ref().map_or(Ok(self.params.subquery_step_ms), |step| step.positive_ms(times))?.max(1);
        let range_ms = subquery.range.positive_ms(times)?;
        let start_ms = first_multiple_after(shift.apply(grid.start_ms).saturating_sub(range_ms), step_ms);
        let inner = Grid::between(start_ms, shift.apply(grid.last_ms()), step_ms);
        let scope = self.scope.of_subquery(shift, range_ms, step_ms);
        let input = RangeInput::Subquery(self.within(scope, |builder| builder.folded(&subquery.expr, inner))?);
        Ok(NodeKind::Matrix { input, range_ms, shift, extended: None, detects_resets: false })
    }

    fn aggregate(&mut self, aggregate: &Aggregate, grid: Grid) -> Result<NodeKind, PlanError> {
        let param = aggregate.param.as_ref().map(|p| self.folded(p, grid)).transpose()?;
        let input = self.folded(&aggregate.expr, grid)?;
        let mut grouping = aggregate.grouping.clone();
        grouping.sort_unstable();
        grouping.dedup();
        Ok(NodeKind::Aggregate { op: aggregate.op, input, param, grouping, without: aggregate.without })
    }

    fn call(&mut self, span: Span, signature: &'static functions::Function, args: &[Expr], grid: Grid) -> Result<NodeKind, PlanError> {
        if signature.name == "info" {
            return self.info(args, grid);
        }
        let function = function::resolve(signature.name).unwrap_or_else(|| unreachable!("every function of the language is evaluated"));
        if matches!(function, Function::Sort { .. } | Function::SortByLabel { .. }) && self.scope.spans_time() {
            self.ineffective_sorts.push(span);
        }
        let nodes = self.within(self.scope.of_call(signature.name), |builder| {
            args.iter().map(|arg| builder.argument(function, arg, grid)).collect::<Result<Vec<_>, _>>()
        })?;
        Ok(NodeKind::Call { function, args: nodes })
    }

    fn argument(&mut self, function: Function, arg: &Expr, grid: Grid) -> Result<NodeId, PlanError> {
        if !matches!(function, Function::Timestamp | Function::StartTimestamp | Function::Absent) {
            return self.folded(arg, grid);
        }
        // These functions treat a selector specially, and folding would hide it.
        if is_selector(arg) {
            return self.plain(arg, grid);
        }
        let id = self.folded(arg, grid)?;
        if !matches!(self.node(id).kind, NodeKind::Vector { .. }) {
            return Ok(id);
        }
        // `+selector` is not a selector. Sorting by no label stands for the plus: it changes no series.
        let kind = NodeKind::Call { function: Function::SortByLabel { descending: false }, args: vec![id] };
        self.push(Node { span: arg.span, kind, grid, value_type: ValueType::Vector })
    }

    /// `info`: its second argument becomes a selector of the info series, at the times at which the first selector of the first
    /// argument looks.
    fn info(&mut self, args: &[Expr], grid: Grid) -> Result<NodeKind, PlanError> {
        let mut matchers = match args.get(1).map(|arg| &arg.kind) {
            Some(ExprKind::Vector(selector)) => selector.matchers.clone(),
            _ => Vec::new(),
        };
        let has_name = matchers.iter().any(|matcher| matcher.name == METRIC_NAME);
        if !has_name {
            matchers.push(Matcher::equal(METRIC_NAME, info::DEFAULT_METRIC));
        } else if !matchers.iter().any(info::says_name) {
            matchers.extend(Matcher::new(METRIC_NAME, MatchOp::Regex, info::ANY_METRIC));
        }
        let none = TimeShift { at_ms: None, offset_ms: 0 };
        let shift = self.first_shift(&args[0], none)?.unwrap_or(none);
        let select = self.read(&matchers, grid, shift, self.params.lookback_ms, 0, false);
        let base = self.folded(&args[0], grid)?;
        let kind = NodeKind::Vector { select, shift, extended: None, detects_resets: false };
        let selector = self.push(Node { span: args[args.len() - 1].span, kind, grid, value_type: ValueType::Vector })?;
        Ok(NodeKind::Call { function: Function::Info, args: vec![base, selector] })
    }

    /// Where the first selector of an expression looks, seen from outside of all subqueries around it.
    fn first_shift(&self, expr: &Expr, outer: TimeShift) -> Result<Option<TimeShift>, PlanError> {
        let within = |inner: TimeShift| match inner.at_ms {
            Some(_) => inner,
            None => TimeShift { at_ms: outer.at_ms, offset_ms: outer.offset_ms.saturating_add(inner.offset_ms) },
        };
        let first_of = |exprs: Vec<&Expr>| exprs.into_iter().find_map(|expr| self.first_shift(expr, outer).transpose()).transpose();
        match &expr.kind {
            ExprKind::Vector(selector) | ExprKind::Matrix { selector, .. } => Ok(Some(within(self.shift(selector.at, &selector.offset)?))),
            ExprKind::Subquery(subquery) => self.first_shift(&subquery.expr, within(self.shift(subquery.at, &subquery.offset)?)),
            ExprKind::Unary { expr, .. } | ExprKind::Paren(expr) => self.first_shift(expr, outer),
            ExprKind::Aggregate(aggregate) => first_of(std::iter::once(&aggregate.expr).chain(&aggregate.param).collect()),
            ExprKind::Call { args, .. } => first_of(args.iter().collect()),
            ExprKind::Binary(_) => {
                let (first, operators) = unrolled(expr);
                first_of(std::iter::once(first).chain(operators.iter().map(|(_, binary)| &binary.right)).collect())
            }
            ExprKind::Number { .. } | ExprKind::String(_) => Ok(None),
        }
    }

    /// Plans a chain of binary operators in a loop.
    fn chain(&mut self, expr: &Expr, grid: Grid) -> Result<NodeId, PlanError> {
        let (first, operators) = unrolled(expr);
        // A trim operator needs the buckets of its operands, which are all operands up to it.
        let is_trim = |binary: &Binary| matches!(binary.op, BinaryOp::TrimUpper | BinaryOp::TrimLower);
        let trimmed = operators.iter().rposition(|(_, binary)| is_trim(binary)).map_or(0, |at| at + 1);
        let outer = self.scope;
        let scope_of = |at: usize| if at < trimmed { Scope { buckets: Buckets::Required, ..outer } } else { outer };
        // The longest beginning that never changes is folded as a whole.
        let is_foldable = (grid.steps > 1 || outer.spans_time()) && is_invariant(first);
        let invariant = operators.iter().take_while(|(_, binary)| is_foldable && is_invariant(&binary.right)).count();
        let skipped = invariant.min(operators.len() - 1);
        let mut left = self.within(scope_of(skipped), |builder| builder.folded(&operators[skipped].1.left, grid))?;
        for (at, (span, binary)) in operators.into_iter().enumerate().skip(skipped) {
            let right = self.within(scope_of(at), |builder| builder.folded(&binary.right, grid))?;
            let is_scalar = [left, right].iter().all(|id| self.node(*id).value_type == ValueType::Scalar);
            let kind = NodeKind::Binary { op: binary.op, left, right, matching: binary.matching.clone(), return_bool: binary.return_bool };
            left = self.push(Node { span, kind, grid, value_type: if is_scalar { ValueType::Scalar } else { ValueType::Vector } })?;
        }
        Ok(left)
    }
}
