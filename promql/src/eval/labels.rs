//! Label sets between operators: dropping names, and joining series that become one.

use super::block::{Block, Row, RowMut, SeriesMeta, hull};
use crate::budget::Budget;
use crate::error::EvalError;
use crate::eval::FastMap;
use crate::plan::{NodeId, NodeKind, Plan};
use crate::source::Select;
use model::labels::METRIC_NAME;
use model::{Labels, MatchOp};
use std::hash::BuildHasher;
use std::sync::Arc;

/// Labels that describe a metric rather than a series.
pub(crate) const METADATA: [&str; 3] = [METRIC_NAME, "__type__", "__unit__"];

/// The labels besides the name that describe a metric.
pub const TYPE_AND_UNIT: [&str; 2] = [METADATA[1], METADATA[2]];

/// Returns whether a label is one of [`METADATA`].
pub(crate) fn is_metadata(name: &str) -> bool {
    name.starts_with("__") && METADATA.contains(&name)
}

/// The labels without those that describe the metric.
pub(crate) fn without_name(labels: &Labels) -> Labels {
    if labels.iter().any(|(name, _)| is_metadata(name)) { labels.filtered(|name| !is_metadata(name)) } else { labels.clone() }
}

/// Takes the name from a series, now or at the end of the query.
pub(crate) fn drop_name(meta: &mut SeriesMeta, delayed: bool) {
    if delayed {
        meta.drop_name = true;
    } else {
        meta.labels = without_name(&meta.labels);
    }
}

/// Whether no two series of a node differ only in what [`without_name`] removes. Until [`Plan::mixed_reads`] is filled in, they may still
/// differ in their type or unit.
pub(crate) fn is_unique_without_name(plan: &Plan, id: NodeId) -> bool {
    match &plan.node(id).kind {
        NodeKind::Vector { select, .. } | NodeKind::Matrix { input: crate::plan::RangeInput::Select(select), .. } => {
            selects_one_name(plan.select(*select)) && !plan.mixed_reads.contains(select)
        }
        NodeKind::Matrix { input: crate::plan::RangeInput::Subquery(inner), .. } => is_unique_without_name(plan, *inner),
        NodeKind::StepInvariant(inner) | NodeKind::Negate(inner) => is_unique_without_name(plan, *inner),
        NodeKind::Call { function, args } => match function.series_argument() {
            Some(index) => args.get(index).is_some_and(|arg| is_unique_without_name(plan, *arg)),
            None => false,
        },
        NodeKind::Aggregate { op, grouping, without, .. } => {
            let keeps_series = matches!(op, crate::ast::AggregateOp::Topk | crate::ast::AggregateOp::Bottomk);
            let counts = matches!(op, crate::ast::AggregateOp::CountValues);
            let limits = matches!(op, crate::ast::AggregateOp::Limitk | crate::ast::AggregateOp::LimitRatio);
            !keeps_series && !counts && !limits && !*without && !grouping.iter().any(|name| is_metadata(name))
        }
        NodeKind::Binary { .. } | NodeKind::Number(_) | NodeKind::String(_) | NodeKind::Known(_) => false,
    }
}

/// Returns whether all series of a read have the same metric name.
pub(crate) fn selects_one_name(select: &Select) -> bool {
    select.matchers.iter().any(|m| m.name == METRIC_NAME && m.op == MatchOp::Equal)
}

/// Returns whether any two label sets differ in `__type__` or `__unit__`.
pub(crate) fn differ_in_type<'a>(labels: impl Iterator<Item = &'a Labels>) -> bool {
    let mut types = labels.map(|labels| TYPE_AND_UNIT.map(|name| labels.get(name)));
    types.next().is_some_and(|first| types.any(|other| other != first))
}

/// Returns a hash for [`are_distinct`].
pub(crate) fn hash_of(labels: &Labels) -> u64 {
    foldhash::quality::FixedState::default().hash_one(labels)
}

/// Returns whether no number occurs twice. Distinct hashes prove distinct labels; callers compare the labels themselves otherwise.
pub(crate) fn are_distinct(numbers: impl Iterator<Item = u64>) -> bool {
    let mut sorted: Vec<u64> = numbers.collect();
    sorted.sort_unstable();
    sorted.windows(2).all(|pair| pair[0] != pair[1])
}

/// Joins series with equal labels whose values never meet at one step.
///
/// # Errors
/// Two of them have a value at the same step, or there is no room for the result.
pub(crate) fn join_equal(block: Block, budget: &Budget) -> Result<Block, EvalError> {
    let mut first: FastMap<Labels, usize> = FastMap::with_capacity_and_hasher(block.len(), Default::default());
    let is_unique = block.series.iter().enumerate().all(|(i, meta)| first.insert(meta.labels.clone(), i).is_none());
    if is_unique {
        return Ok(block);
    }
    drop(first);
    merge_equal(&block, budget, merge_row)
}

/// Returns one row for each label set, in the order of first appearance. `merge` adds later rows to a copy of the first.
///
/// # Errors
/// `merge` fails, or the budget is exceeded.
pub(crate) fn merge_equal(
    block: &Block,
    budget: &Budget,
    merge: impl Fn(&mut RowMut<'_>, Row<'_>) -> Result<(), EvalError>,
) -> Result<Block, EvalError> {
    let mut firsts: FastMap<&Labels, usize> = FastMap::with_capacity_and_hasher(block.len(), Default::default());
    let mut rows: Vec<(usize, usize)> =
        block.series.iter().enumerate().map(|(row, meta)| (*firsts.entry(&meta.labels).or_insert(row), row)).collect();
    drop(firsts);
    rows.sort_unstable();
    let groups = || rows.chunk_by(|a, b| a.0 == b.0);
    let extents = groups().map(|group| hull(group.iter().map(|(_, row)| block.row(*row).extent())));
    let mut merged = Block::reserved(block.steps(), extents, budget)?;
    for group in groups() {
        let first = group[0].0;
        let drop_name = group.iter().any(|(_, row)| block.series[*row].drop_name);
        let meta = SeriesMeta { labels: block.series[first].labels.clone(), drop_name };
        if group.len() == 1 {
            merged.push(meta, block.row(first));
            continue;
        }
        let mut outcome = Ok(());
        merged.push_with(meta, |out| {
            out.copy_from(block.row(first));
            outcome = group[1..].iter().try_for_each(|(_, row)| merge(out, block.row(*row)));
        });
        outcome?;
    }
    Ok(merged)
}

fn merge_row(into: &mut RowMut<'_>, from: Row<'_>) -> Result<(), EvalError> {
    if into.as_row().present().iter().zip(from.present().iter()).any(|(a, b)| a & b != 0) {
        return Err(EvalError::DuplicateLabelSet);
    }
    from.iter().for_each(|(step, value)| into.set(step, value));
    from.histograms.iter().for_each(|(step, histogram)| into.set_histogram(*step, Arc::clone(histogram)));
    Ok(())
}

/// Fails if two series that have any values have equal labels, whether or not their values meet.
///
/// # Errors
/// There are such series.
pub(crate) fn require_unique(block: &Block) -> Result<(), EvalError> {
    let mut seen = std::collections::HashSet::with_capacity(block.len());
    let mut has_values = block.series.iter().enumerate().filter(|(row, _)| !block.row(*row).is_empty());
    if has_values.all(|(_, meta)| seen.insert(&meta.labels)) { Ok(()) } else { Err(EvalError::DuplicateLabelSet) }
}

/// Ends delayed name removal: takes the names, joins what became equal.
///
/// # Errors
/// Series that became equal have a value at the same step.
pub(crate) fn remove_dropped_names(mut block: Block, is_instant: bool, budget: &Budget) -> Result<Block, EvalError> {
    for meta in block.series.iter_mut().filter(|meta| meta.drop_name) {
        meta.labels = without_name(&meta.labels);
        meta.drop_name = false;
    }
    if is_instant {
        require_unique(&block)?;
        return Ok(block);
    }
    join_equal(block, budget)
}
