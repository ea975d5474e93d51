//! Binary operators.

pub(crate) mod chain;
mod histogram;
mod lookup;
mod matching;
mod set;
pub(crate) mod side;
pub(crate) mod streamed;

use super::block::{Block, Row, RowMut};
use super::labels::{drop_name, is_unique_without_name, join_equal};
use super::{Evaluator, Sink};
use crate::ast::{BinaryOp, Cardinality, Span, ValueType, VectorMatching};
use crate::error::EvalError;
use crate::plan::{Node, NodeId, NodeKind};
use histogram::Notes;

/// The value of `left op right`; comparisons yield 0 or 1.
pub(crate) fn scalar_operation(op: BinaryOp, left: f64, right: f64) -> f64 {
    if op.is_comparison() { f64::from(u8::from(holds(op, left, right))) } else { arithmetic(op, left, right) }
}

fn arithmetic(op: BinaryOp, left: f64, right: f64) -> f64 {
    match op {
        BinaryOp::Add => left + right,
        BinaryOp::Sub => left - right,
        BinaryOp::Mul => left * right,
        BinaryOp::Div => left / right,
        BinaryOp::Mod => left % right,
        BinaryOp::Pow => left.powf(right),
        BinaryOp::Atan2 => left.atan2(right),
        _ => unreachable!("{op:?} is no arithmetic operator"),
    }
}

fn holds(op: BinaryOp, left: f64, right: f64) -> bool {
    match op {
        BinaryOp::Equal => left == right,
        BinaryOp::NotEqual => left != right,
        BinaryOp::Greater => left > right,
        BinaryOp::Less => left < right,
        BinaryOp::GreaterOrEqual => left >= right,
        BinaryOp::LessOrEqual => left <= right,
        _ => unreachable!("{op:?} is no comparison"),
    }
}

/// What becomes of a pair of values.
#[derive(Clone, Copy, Debug)]
struct Operation {
    op: BinaryOp,
    return_bool: bool,
}

impl Operation {
    /// Whether the result is no longer the metric that it was.
    fn drops_name(self) -> bool {
        self.return_bool || !(self.op.is_comparison() || self.is_trim())
    }

    /// Whether it takes histograms on the left only.
    fn is_trim(self) -> bool {
        matches!(self.op, BinaryOp::TrimUpper | BinaryOp::TrimLower)
    }

    /// Replaces the floats of `row` by those of `row op other`, or of `other op row` if `swapped`. A comparison without `bool`
    /// keeps the floats of `row` where it holds. `other` begins at step `first` and covers all floats of `row`.
    fn apply(self, row: &mut RowMut<'_>, first: usize, other: &[f64], swapped: bool) {
        let op = self.op;
        match (op, swapped) {
            (BinaryOp::Add, _) => row.combine(first, other, |a, b| a + b),
            (BinaryOp::Mul, _) => row.combine(first, other, |a, b| a * b),
            (BinaryOp::Sub, false) => row.combine(first, other, |a, b| a - b),
            (BinaryOp::Sub, true) => row.combine(first, other, |a, b| b - a),
            (BinaryOp::Div, false) => row.combine(first, other, |a, b| a / b),
            (BinaryOp::Div, true) => row.combine(first, other, |a, b| b / a),
            (BinaryOp::TrimUpper | BinaryOp::TrimLower, _) => row.valid.fill(0),
            _ if op.is_comparison() => self.compare(row, first, other, swapped),
            (_, false) => row.combine(first, other, |a, b| arithmetic(op, a, b)),
            (_, true) => row.combine(first, other, |a, b| arithmetic(op, b, a)),
        }
    }

    fn compare(self, row: &mut RowMut<'_>, first: usize, other: &[f64], swapped: bool) {
        let does_hold = |value: f64, other: f64| if swapped { holds(self.op, other, value) } else { holds(self.op, value, other) };
        if self.return_bool {
            return row.combine(first, other, |value, other| f64::from(u8::from(does_hold(value, other))));
        }
        for step in row.first.max(first)..row.as_row().extent().end.min(first + other.len()) {
            if !does_hold(row.values[step - row.first], other[step - first]) {
                row.clear(step);
            }
        }
    }
}

/// The bits of the steps at which both rows have a float or a histogram.
fn common(a: Row<'_>, b: Row<'_>) -> impl Iterator<Item = u64> {
    let (a, b) = (a.present().into_owned(), b.present().into_owned());
    a.into_iter().zip(b).map(|(a, b)| a & b)
}

/// Streams the result of a binary operator with at least one vector.
pub(crate) fn stream<'p>(evaluator: &mut Evaluator<'p>, id: NodeId, sink: Sink<'_, 'p>) -> Result<(), EvalError> {
    let node = evaluator.node(id);
    let NodeKind::Binary { op, left, right, matching, return_bool } = &node.kind else { unreachable!("called for binary operators only") };
    let operation = Operation { op: *op, return_bool: *return_bool };
    let is_scalar = |id: NodeId| evaluator.node(id).value_type == ValueType::Scalar;
    match (is_scalar(*left), is_scalar(*right), matching) {
        (false, true, _) => with_scalar(evaluator, operation, node.span, *left, *right, false, sink),
        (true, false, _) => with_scalar(evaluator, operation, node.span, *right, *left, true, sink),
        (false, false, Some(by)) => {
            let any_order = evaluator.any_order == Some(id);
            // Otherwise series of the other side are only looked up.
            let appends = *op == BinaryOp::Or || by.fill_left.is_some();
            let many = if by.cardinality == Cardinality::OneToMany { *right } else { *left };
            let mut side = |side: NodeId| match evaluator.is_ordered(id) {
                true => evaluator.vector_in_order(side).map(|block| vec![block]),
                false => {
                    evaluator.any_order = (any_order || (side != many && !appends)).then_some(side);
                    evaluator.blocks(side)
                }
            };
            let (left, right) = (side(*left)?, side(*right)?);
            let results = combine(evaluator, node, operation, left, right, by)?;
            results.into_iter().try_for_each(|block| sink(evaluator, block))
        }
        _ => unreachable!("the type check gives vectors a matching and scalars a scalar type"),
    }
}

/// Returns the result of an operator between two vectors.
#[inline(never)] // Its variables must not enlarge the frames of nested operators.
fn combine(
    evaluator: &mut Evaluator<'_>,
    node: &Node,
    operation: Operation,
    left: Vec<Block>,
    right: Vec<Block>,
    by: &VectorMatching,
) -> Result<Vec<Block>, EvalError> {
    let concat = |blocks| Block::concat(node.grid.steps, blocks);
    if operation.op.is_set() {
        return Ok(vec![set::combine(operation.op, concat(left), concat(right), by, evaluator.budget)?]);
    }
    let swapped = by.cardinality == Cardinality::OneToMany;
    let (mut many, one) = if swapped { (right, concat(left)) } else { (left, concat(right)) };
    if lookup::join(evaluator, operation, &mut many, &one, by)? {
        return Ok(many);
    }
    let mut notes = Notes::default();
    let (left, right) = if swapped { (one, concat(many)) } else { (concat(many), one) };
    let block = matching::combine(evaluator, operation, left, right, by, &mut notes);
    notes.report(operation.op, node.span, &mut evaluator.annotations);
    Ok(vec![block?])
}

fn with_scalar<'p>(
    evaluator: &mut Evaluator<'p>,
    operation: Operation,
    span: Span,
    vector: NodeId,
    scalar: NodeId,
    swapped: bool,
    sink: Sink<'_, 'p>,
) -> Result<(), EvalError> {
    let values = evaluator.scalar(scalar)?;
    let delayed = evaluator.plan.params.delayed_name_removal;
    let drops = operation.drops_name();
    let is_unique = delayed || !drops || is_unique_without_name(evaluator.plan, vector);
    let mut apply = |evaluator: &mut Evaluator<'p>, mut block: Block| {
        let mut notes = Notes::default();
        for i in 0..block.len() {
            let mut row = block.tile.row_mut(i);
            let histograms = std::mem::take(row.histograms);
            if operation.is_trim() && row.as_row().count() > 0 {
                notes.add_floats();
            }
            operation.apply(&mut row, 0, &values, swapped);
            histogram::with_scalar(operation, &histograms, &values, swapped, &mut row, &mut notes);
            if drops {
                drop_name(&mut block.series[i], delayed);
            }
        }
        notes.report(operation.op, span, &mut evaluator.annotations);
        let block = if is_unique { block } else { join_equal(block, evaluator.budget)? };
        sink(evaluator, block)
    };
    if is_unique {
        return evaluator.stream(vector, &mut apply);
    }
    let all = evaluator.vector(vector)?;
    apply(evaluator, all)
}
