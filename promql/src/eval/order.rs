//! The order of the series in the result of an instant query.
//!
//! The sort functions, `topk`, `bottomk` and `limitk` give a vector an order, and most operators keep the order of their input, as in
//! Prometheus. A vector without an order counts as sorted by labels, so that no result depends on how series are spread over shards.
//! Ordered vectors are never computed at the shards.

use super::Evaluator;
use super::block::Block;
use super::function::Function;
use crate::ast::{AggregateOp, BinaryOp, Cardinality};
use crate::budget::Budget;
use crate::error::EvalError;
use crate::plan::{Node, NodeId, NodeKind, Plan};

/// Whether a node is evaluated at the one time of an instant query, so that it can have an order.
pub(crate) fn applies(plan: &Plan, node: &Node) -> bool {
    plan.params.step_ms == 0 && node.grid.steps == 1
}

/// For each node, whether the order of its series is part of its value.
pub(super) fn of_nodes(plan: &Plan) -> Vec<bool> {
    let mut ordered: Vec<bool> = Vec::with_capacity(plan.nodes.len());
    for node in &plan.nodes {
        ordered.push(applies(plan, node) && has_order(&node.kind, |id| ordered[id.0 as usize]));
    }
    ordered
}

fn has_order(kind: &NodeKind, is_ordered: impl Fn(&NodeId) -> bool) -> bool {
    match kind {
        NodeKind::Number(_) | NodeKind::String(_) | NodeKind::Vector { .. } | NodeKind::Matrix { .. } | NodeKind::Known(_) => false,
        NodeKind::StepInvariant(inner) | NodeKind::Negate(inner) => is_ordered(inner),
        NodeKind::Aggregate { op: AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk, .. } => true,
        NodeKind::Aggregate { op, input, .. } => *op != AggregateOp::CountValues && is_ordered(input),
        NodeKind::Call { function: Function::Sort { .. } | Function::SortByLabel { .. }, .. } => true,
        NodeKind::Call { function: Function::Info | Function::Absent | Function::Scalar, .. } => false,
        NodeKind::Call { args, .. } => args.iter().any(is_ordered),
        NodeKind::Binary { op, left, right, matching: Some(matching), .. } => {
            let (many, one) = if matching.cardinality == Cardinality::OneToMany { (right, left) } else { (left, right) };
            // The series of the other side that found no match follow.
            let appends = *op == BinaryOp::Or || matching.fill_left.is_some();
            is_ordered(many) || (appends && is_ordered(one))
        }
        NodeKind::Binary { left, right, matching: None, .. } => is_ordered(left) || is_ordered(right),
    }
}

/// The order in which a consumer needs the series of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WantedOrder {
    Usual,
    Any,
}

impl Evaluator<'_> {
    /// Returns what the consumer of `node` has announced. It must be called before the inputs of `node` are evaluated.
    pub(crate) fn wanted_order(&self, node: &Node) -> WantedOrder {
        if self.any_order.is_some_and(|id| std::ptr::eq(self.node(id), node)) { WantedOrder::Any } else { WantedOrder::Usual }
    }

    /// Whether the order of the series of a node is part of its value.
    pub(crate) fn is_ordered(&self, id: NodeId) -> bool {
        self.ordered[id.0 as usize]
    }

    /// The series of a vector node that have a value: in their order, or by labels if they have none.
    pub(crate) fn vector_in_order(&mut self, id: NodeId) -> Result<Block, EvalError> {
        let mut block = self.vector(id)?;
        let has_value: Vec<bool> = (0..block.len()).map(|row| !block.row(row).is_empty()).collect();
        block.retain(&has_value);
        if self.is_ordered(id) || block.series.is_sorted_by(|a, b| a.labels <= b.labels) {
            return Ok(block);
        }
        sorted(&block, self.budget, |a, b| block.series[a].labels.cmp(&block.series[b].labels))?.account(self.budget)
    }
}

/// A copy of a block with its rows in the order of `compare`. Equal rows keep their order.
pub(crate) fn sorted(block: &Block, budget: &Budget, compare: impl Fn(usize, usize) -> std::cmp::Ordering) -> Result<Block, EvalError> {
    let mut rows: Vec<usize> = (0..block.len()).collect();
    rows.sort_by(|a, b| compare(*a, *b));
    let mut sorted = Block::reserved(block.steps(), block.extents(), budget)?;
    rows.iter().for_each(|row| sorted.push(block.series[*row].clone(), block.row(*row)));
    Ok(sorted)
}
