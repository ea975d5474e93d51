//! The usual case of a join: floats only, and each series has at most one partner and a result with labels of its own.
//!
//! No series of the "many" side then affects another, so its blocks are changed in place, on several threads.

use super::Operation;
use super::matching::{result_meta, signature_bytes};
use crate::ast::{Cardinality, VectorMatching};
use crate::budget::Budget;
use crate::error::EvalError;
use crate::eval::Evaluator;
use crate::eval::FastMap;
use crate::eval::aggregate::Grouping;
use crate::eval::block::{Block, Row, RowMut, SeriesMeta};
use crate::eval::labels::{are_distinct, hash_of};
use crate::eval::parallel::SERIES_COST;

/// Bytes for each series of the "many" side, beside the labels of its result.
const MATCH_BYTES: usize = size_of::<Option<Match>>() + 32;

/// The partner of a series, and the labels of their result.
struct Match {
    partner: usize,
    result: SeriesMeta,
    hash: u64,
}

/// Replaces `many` with the results of the join. Returns `false` and changes nothing if this is not the usual case.
pub(super) fn join(
    evaluator: &Evaluator<'_>,
    operation: Operation,
    many: &mut Vec<Block>,
    one: &Block,
    by: &VectorMatching,
) -> Result<bool, EvalError> {
    let (budget, delayed) = (evaluator.budget, evaluator.plan.params.delayed_name_removal);
    let swapped = by.cardinality == Cardinality::OneToMany;
    let keeps_one = swapped && operation.op.is_comparison() && !operation.return_bool;
    let is_filled = by.fill_left.is_some() || by.fill_right.is_some();
    if keeps_one || is_filled || operation.is_trim() || one.has_histograms() || many.iter().any(Block::has_histograms) {
        return Ok(false);
    }
    let _table = budget.reserve(0, signature_bytes(one))?;
    let grouping = Grouping { names: &by.labels, without: !by.on };
    let Some(partners) = partners(one, grouping) else { return Ok(false) };
    let rows: usize = many.iter().map(Block::len).sum();
    let included_bytes = if by.include.is_empty() { 0 } else { one.series.iter().map(|meta| meta.labels.heap_bytes()).max().unwrap_or(0) };
    let found = budget.workers().map_items(many.iter().collect(), rows * SERIES_COST * 2, |block: &Block| {
        budget.check()?;
        let bytes = block.series.iter().map(|meta| meta.labels.heap_bytes() + included_bytes + MATCH_BYTES).sum::<usize>();
        let (held, mut key) = (budget.reserve(0, bytes as u64)?, Vec::new());
        let find = |meta: &SeriesMeta| {
            grouping.write_key(&meta.labels, &mut key);
            let partner = *partners.get(&key[..])?;
            let result = result_meta(operation, by, delayed, &meta.labels, &one.series[partner].labels);
            Some(Match { partner, hash: hash_of(&result.labels), result })
        };
        Ok::<_, EvalError>((block.series.iter().map(find).collect::<Vec<_>>(), held))
    })?;
    let matches = || found.iter().flat_map(|(matches, _)| matches).flatten();
    let is_one_to_one = by.cardinality == Cardinality::OneToOne;
    if !are_distinct(matches().map(|found| found.hash)) || (is_one_to_one && !are_distinct(matches().map(|found| found.partner as u64))) {
        return Ok(false);
    }
    let work: Vec<_> = std::mem::take(many).into_iter().zip(found).collect();
    let cost = rows.saturating_mul(one.steps() + SERIES_COST);
    *many = budget.workers().map_items(work, cost, |(block, (matches, _held))| apply(operation, swapped, block, matches, one, budget))?;
    Ok(true)
}

/// Returns the row of each set of matching labels, or `None` if two rows have the same.
fn partners(one: &Block, grouping: Grouping<'_>) -> Option<FastMap<Box<[u8]>, usize>> {
    let (mut rows, mut key) = (FastMap::with_capacity_and_hasher(one.len(), Default::default()), Vec::new());
    let are_unique = one.series.iter().enumerate().all(|(row, meta)| {
        grouping.write_key(&meta.labels, &mut key);
        rows.insert(Box::from(&key[..]), row).is_none()
    });
    are_unique.then_some(rows)
}

fn apply(
    operation: Operation,
    swapped: bool,
    mut block: Block,
    matches: Vec<Option<Match>>,
    one: &Block,
    budget: &Budget,
) -> Result<Block, EvalError> {
    budget.check()?;
    let mut has_result = vec![false; block.len()];
    for (row, found) in matches.into_iter().enumerate() {
        let Some(Match { partner, result, .. }) = found else { continue };
        let mut values = block.tile.row_mut(row);
        apply_to_row(operation, swapped, &mut values, one.row(partner));
        has_result[row] = !values.as_row().is_empty();
        block.series[row] = result;
    }
    block.retain(&has_result);
    block.hold(budget)
}

/// Replaces the floats of a row of the "many" side with its results.
pub(super) fn apply_to_row(operation: Operation, swapped: bool, row: &mut RowMut<'_>, partner: Row<'_>) {
    row.mask(partner.valid);
    operation.apply(row, partner.first, partner.values, swapped);
}
