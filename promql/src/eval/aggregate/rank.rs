//! Aggregations that choose some series of each group: `topk`, `bottomk`, `limitk`, `limit_ratio`.

use super::{Grouping, Groups, sampler};
use crate::annotations::general;
use crate::ast::{AggregateOp, Span};
use crate::error::EvalError;
use crate::eval::Evaluator;
use crate::eval::block::{Block, hull, set_bits};
use crate::eval::order::{self, WantedOrder};
use crate::plan::{Node, NodeId};
use std::cmp::Ordering;
use std::ops::Range;

/// Evaluates `op` with parameter `k` at each step.
pub(super) fn evaluate(
    evaluator: &mut Evaluator<'_>,
    node: &Node,
    op: AggregateOp,
    input: NodeId,
    k: &[f64],
    grouping: Grouping<'_>,
) -> Result<Block, EvalError> {
    let ranking = Ranking { node, op, k, grouping, is_input_ordered: evaluator.is_ordered(input), order: evaluator.wanted_order(node) };
    if ranking.is_input_ordered {
        let block = evaluator.vector_in_order(input)?;
        return choose(evaluator, ranking, block);
    }
    // The best of all series are among the best of their part.
    let best = evaluator.fold_input(input, |evaluator, best: &mut Vec<Block>| {
        evaluator.any_order = Some(input);
        let block = Block::concat(k.len(), evaluator.blocks(input)?);
        best.push(choose(evaluator, ranking, block)?.hold(evaluator.budget)?);
        Ok(())
    })?;
    let best: Vec<Block> = best.into_iter().flatten().collect();
    let (is_final, block) = (best.len() == 1, Block::concat(k.len(), best));
    if is_final { Ok(block) } else { choose(evaluator, ranking, block) }
}

/// What is to be chosen.
#[derive(Clone, Copy)]
struct Ranking<'a> {
    node: &'a Node,
    op: AggregateOp,
    k: &'a [f64],
    grouping: Grouping<'a>,
    /// Whether the rows are in the order of an ordered input.
    is_input_ordered: bool,
    order: WantedOrder,
}

/// Returns the best series of a block.
fn choose(evaluator: &mut Evaluator<'_>, ranking: Ranking<'_>, mut block: Block) -> Result<Block, EvalError> {
    let Ranking { node, op, k, grouping, is_input_ordered: is_ordered, order: wanted_order } = ranking;
    let limits = limits(k)?;
    if limits.iter().all(|k| *k == 0) {
        return Ok(Block::new(block.steps()));
    }
    if op != AggregateOp::Limitk {
        if (0..block.len()).flat_map(|row| block.row(row).histograms).any(|(step, _)| limits[*step] > 0) {
            super::info_ignored(evaluator, op, node.span);
        }
        block.clear_histograms();
    }
    let mut groups = Groups::default();
    let numbers = groups.of_block(&block, grouping);
    if wanted_order == WantedOrder::Any && groups.len() == block.len() && limits.iter().all(|k| *k > 0) {
        // Each series is the best of its group. Rules write this to make one side of a join unique.
        let has_value: Vec<bool> = (0..block.len()).map(|row| !block.row(row).is_empty()).collect();
        block.retain(&has_value);
        return Ok(block);
    }
    let cells = Cells::of(&block, &numbers, groups.len());
    let per_cell = limits.iter().max().map_or(0, |k| trim_length(*k));
    let candidates = block.extents().map(|extent| extent.len()).sum::<usize>().min(cells.count.saturating_mul(per_cell));
    let bytes = cells.count * (size_of::<Vec<usize>>() + size_of::<Option<f64>>()) + candidates * size_of::<usize>();
    let _held = evaluator.budget.reserve(0, bytes as u64)?;
    // Candidates of each group at each step: the best so far, then those not compared with them yet. They are told by their places in
    // the order of the input, or else of labels, which decide between equals.
    let mut chosen: Vec<Vec<usize>> = vec![Vec::new(); cells.count];
    let rows = if is_ordered { (0..block.len()).collect() } else { rows_by_labels(&block) };
    let best = Best { op, block: &block, rows: &rows };
    // The worst of the best `k` at the last trim. A later series must be better than that to be a candidate.
    let mut bars: Vec<Option<f64>> = vec![None; chosen.len()];
    for (place, row) in rows.iter().enumerate() {
        evaluator.budget.check()?;
        let ((first, extent), row) = (&cells.groups[numbers[*row]], block.row(*row));
        set_bits(&row.present()).for_each(|step| {
            let cell = first + step - extent.start;
            if bars[cell].is_some_and(|bar| order(op, row.value(step), bar) != Ordering::Less) {
                return;
            }
            let candidates = &mut chosen[cell];
            candidates.push(place);
            if candidates.len() >= trim_length(limits[step]) {
                best.trim(step, candidates, limits[step]);
                bars[cell] = candidates.last().map(|worst| block.row(rows[*worst]).value(step));
            }
        });
    }
    for (step, candidates) in cells.steps().zip(&mut chosen) {
        best.finish(step, candidates, limits[step]);
    }
    if order::applies(evaluator.plan, node) {
        let mut order: Vec<usize> = (0..groups.len()).collect();
        if !is_ordered {
            order.sort_by(|a, b| groups.metas[*a].labels.cmp(&groups.metas[*b].labels));
        }
        return Ok(in_order(
            &block,
            order.iter().map(|group| &cells.groups[*group]).flat_map(|(first, extent)| &chosen[*first..first + extent.len()]),
        ));
    }
    by_row(evaluator, &block, cells.steps().zip(&chosen))
}

/// Numbers the steps at which each group can have values, group after group.
struct Cells {
    /// The first cell and the extent of each group.
    groups: Vec<(usize, Range<usize>)>,
    count: usize,
}

impl Cells {
    /// `numbers[row]` is the group of a row.
    fn of(block: &Block, numbers: &[usize], group_count: usize) -> Self {
        let (mut groups, mut count) = (vec![(0, 0..0); group_count], 0);
        for (group, extent) in numbers.iter().zip(block.extents()) {
            groups[*group].1 = hull([groups[*group].1.clone(), extent]);
        }
        for (first, extent) in &mut groups {
            *first = count;
            count += extent.len();
        }
        Self { groups, count }
    }

    /// Returns the step of each cell.
    fn steps(&self) -> impl Iterator<Item = usize> {
        self.groups.iter().flat_map(|(_, extent)| extent.clone())
    }
}

/// `limit_ratio`: the share of all series that their hashes choose. Grouping makes no difference.
pub(super) fn limit_ratio(evaluator: &mut Evaluator<'_>, input: NodeId, ratios: &[f64], span: Span) -> Result<Block, EvalError> {
    if ratios.iter().any(|ratio| ratio.is_nan()) {
        return Err(EvalError::RatioIsNan);
    }
    for ratio in super::extremes(ratios).iter().filter(|ratio| ratio.abs() > 1.0) {
        let (found, capped) = (general(*ratio), general(ratio.clamp(-1.0, 1.0)));
        let text = format!("ratio value should be between -1 and 1, got {found}, capping to {capped}");
        evaluator.annotations.warn(span, text);
    }
    let mut result = Block::new(ratios.len());
    evaluator.stream(input, &mut |_, block| {
        for (row, meta) in block.series.iter().enumerate() {
            let position = sampler::position(&meta.labels);
            result.push_with(meta.clone(), |out| {
                let from = block.row(row);
                let is_kept = |step: usize| sampler::keeps(ratios[step].clamp(-1.0, 1.0), position);
                set_bits(&from.present()).filter(|step| is_kept(*step)).for_each(|step| out.copy_step(from, step));
            });
        }
        Ok(())
    })?;
    result.account(evaluator.budget)
}

/// Candidates that are gathered before all but the best `k` are dropped; several times `k`, so that dropping is rare.
fn trim_length(k: usize) -> usize {
    k.saturating_mul(2).saturating_add(16)
}

/// Tells the better of two series by their places in the order of labels.
struct Best<'a> {
    op: AggregateOp,
    block: &'a Block,
    /// The rows in the order of labels.
    rows: &'a [usize],
}

impl Best<'_> {
    fn order(&self, step: usize, a: usize, b: usize) -> Ordering {
        let value = |place: usize| self.block.row(self.rows[place]).value(step);
        order(self.op, value(a), value(b)).then(a.cmp(&b))
    }

    /// Keeps the best `k`. If that drops any, the worst of those kept comes last.
    fn trim(&self, step: usize, places: &mut Vec<usize>, k: usize) {
        if k > 0 && k < places.len() {
            places.select_nth_unstable_by(k - 1, |a, b| self.order(step, *a, *b));
        }
        places.truncate(k);
    }

    /// Leaves the rows of the best `k`, best first.
    fn finish(&self, step: usize, places: &mut Vec<usize>, k: usize) {
        self.trim(step, places, k);
        places.sort_unstable_by(|a, b| self.order(step, *a, *b));
        places.iter_mut().for_each(|place| *place = self.rows[*place]);
    }
}

/// How many series each step may have.
fn limits(k: &[f64]) -> Result<Vec<usize>, EvalError> {
    /// The largest float below 2^63, which Prometheus already refuses.
    const OVERFLOW: f64 = 9_223_372_036_854_774_784.0;
    if k.iter().all(|k| *k < 1.0) {
        return Ok(vec![0; k.len()]);
    }
    if k.iter().any(|k| k.is_nan()) {
        return Err(EvalError::ParameterIsNan);
    }
    let (smallest, largest) = k.iter().fold((0.0, 0.0), |(smallest, largest), k| (k.min(smallest), k.max(largest)));
    if smallest <= i64::MIN as f64 {
        return Err(EvalError::ParameterOutOfRange { value: general(smallest), direction: "under" });
    }
    if largest >= OVERFLOW {
        return Err(EvalError::ParameterOutOfRange { value: general(largest), direction: "over" });
    }
    Ok(k.iter().map(|k| *k as usize).collect())
}

/// Which of two values comes first; NaN last.
fn order(op: AggregateOp, a: f64, b: f64) -> Ordering {
    match op {
        AggregateOp::Topk => b.partial_cmp(&a),
        AggregateOp::Bottomk => a.partial_cmp(&b),
        _ => Some(Ordering::Equal),
    }
    .unwrap_or_else(|| a.is_nan().cmp(&b.is_nan()))
}

fn rows_by_labels(block: &Block) -> Vec<usize> {
    let mut rows: Vec<usize> = (0..block.len()).collect();
    rows.sort_by(|a, b| block.series[*a].labels.cmp(&block.series[*b].labels));
    rows
}

/// The chosen rows of an instant query, group after group, best first.
fn in_order<'a>(block: &Block, chosen: impl Iterator<Item = &'a Vec<usize>>) -> Block {
    let mut result = Block::new(1);
    chosen.flatten().for_each(|row| result.push(block.series[*row].clone(), block.row(*row)));
    result
}

/// The rows that were chosen at any step, with their values at those steps.
fn by_row<'a>(evaluator: &Evaluator<'_>, block: &Block, chosen: impl Iterator<Item = (usize, &'a Vec<usize>)>) -> Result<Block, EvalError> {
    let mut steps_of = vec![Vec::new(); block.len()];
    for (step, rows) in chosen {
        rows.iter().for_each(|row| steps_of[*row].push(step));
    }
    let extents = steps_of.iter().filter_map(|at: &Vec<usize>| Some(*at.first()?..at.last()? + 1));
    let mut result = Block::reserved(block.steps(), extents, evaluator.budget)?;
    for (row, chosen_at) in steps_of.iter().enumerate().filter(|(_, at)| !at.is_empty()) {
        result.push_with(block.series[row].clone(), |out| {
            chosen_at.iter().for_each(|step| out.copy_step(block.row(row), *step));
        });
    }
    Ok(result)
}
