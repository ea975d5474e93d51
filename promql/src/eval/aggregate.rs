//! Aggregations over series.
//!
//! Those whose state is small (sums, counts, extremes) take tiles as they come; the others see all series at once. All are
//! independent of the order of series: sums are exact, ties are broken by labels.

pub(crate) mod count_values;
pub(crate) mod histogram;
pub(crate) mod quantile;
pub(crate) mod rank;
mod sampler;
pub(crate) mod state;

use super::Evaluator;
use super::binary::streamed::StreamedJoin;
use super::block::{Block, SeriesMeta};
use super::function::{Function, math};
use super::labels::{is_metadata, is_unique_without_name};
use super::order::WantedOrder;
use super::parallel::{SERIES_COST, only_input};
use super::selector::SMALL_TILE_BYTES;
use crate::ast::{AggregateOp, Span};
use crate::budget::{Budget, Reservation};
use crate::error::EvalError;
use crate::plan::{Node, NodeId, NodeKind, RangeInput};
use crate::source::Needs;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use histogram::SumNotes;
use model::Labels;
use model::labels::{LabelsBuffer, METRIC_NAME};
use state::State;
use std::hash::BuildHasher;
use std::ops::Range;

/// Labels of a `by` or `without` modifier.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grouping<'p> {
    /// Sorted.
    pub(crate) names: &'p [String],
    /// Whether they are left out instead of kept.
    pub(crate) without: bool,
}

impl Grouping<'_> {
    /// Whether `name` is named.
    pub(crate) fn names(&self, name: &str) -> bool {
        self.names.iter().any(|n| n == name)
    }

    /// Whether the label `name` of a series is one of its group.
    fn keeps(&self, name: &str) -> bool {
        if self.without { name != METRIC_NAME && !self.names(name) } else { self.names(name) }
    }

    /// The labels of the group to which a series belongs.
    pub(crate) fn labels_of(&self, labels: &Labels) -> Labels {
        Labels::from_sorted(self.kept(labels))
    }

    /// Whether a series belongs to the group with the labels `group`.
    pub(crate) fn contains(&self, group: &Labels, labels: &Labels) -> bool {
        self.kept(labels).eq(group)
    }

    /// Replaces `key` with bytes that identify the group of a series. No text has the byte that ends names and values.
    pub(crate) fn write_key(&self, labels: &Labels, key: &mut Vec<u8>) {
        const END: u8 = 0xff;
        key.clear();
        for (name, value) in self.kept(labels) {
            key.extend_from_slice(name.as_bytes());
            key.push(END);
            key.extend_from_slice(value.as_bytes());
            key.push(END);
        }
    }

    /// The labels of a series that are those of its group.
    fn kept<'l>(&self, labels: &'l Labels) -> impl Iterator<Item = (&'l str, &'l str)> {
        let most = if self.without { usize::MAX } else { self.names.len() };
        labels.iter().filter(|(name, _)| self.keeps(name)).take(most)
    }

    /// Whether groups may differ in what names a metric.
    fn reads_names(&self) -> bool {
        self.without || self.names.iter().any(|name| is_metadata(name))
    }
}

/// Numbers groups in the order in which they appear. Only a new group takes memory.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    /// The hash of the labels of each group, and its number.
    numbers: HashTable<(u64, usize)>,
    hasher: RandomState,
    wanted: LabelsBuffer,
    /// The group that was asked for last: neighbours are often of one group.
    last: usize,
    /// Meta data of each group.
    pub(crate) metas: Vec<SeriesMeta>,
}

impl Groups {
    /// The number of the group with these labels; `drop_name` if the name of any of its series goes away.
    pub(crate) fn number(&mut self, labels: Labels, drop_name: bool) -> usize {
        let hash = self.hasher.hash_one(&labels);
        let number = self.find(hash, |known| *known == labels).unwrap_or_else(|| self.add(hash, labels));
        self.metas[number].drop_name |= drop_name;
        number
    }

    /// The number of the group to which a series with these labels belongs.
    pub(crate) fn number_of(&mut self, labels: &Labels, grouping: Grouping<'_>, drop_name: bool) -> usize {
        self.wanted.fill(grouping.kept(labels));
        if !self.metas.get(self.last).is_some_and(|last| self.wanted == last.labels) {
            let hash = self.hasher.hash_one(&self.wanted);
            self.last = self.find(hash, |known| self.wanted == *known).unwrap_or_else(|| self.add(hash, self.wanted.to_labels()));
        }
        self.metas[self.last].drop_name |= drop_name;
        self.last
    }

    fn find(&self, hash: u64, is_wanted: impl Fn(&Labels) -> bool) -> Option<usize> {
        self.numbers.find(hash, |(known, number)| *known == hash && is_wanted(&self.metas[*number].labels)).map(|(_, number)| *number)
    }

    fn add(&mut self, hash: u64, labels: Labels) -> usize {
        let number = self.metas.len();
        self.numbers.insert_unique(hash, (hash, number), |(hash, _)| *hash);
        self.metas.push(SeriesMeta { labels, drop_name: false });
        number
    }

    /// Number of groups.
    pub(crate) fn len(&self) -> usize {
        self.metas.len()
    }

    /// The group of each series of a block.
    pub(crate) fn of_block(&mut self, block: &Block, grouping: Grouping<'_>) -> Vec<usize> {
        block.series.iter().map(|meta| self.number_of(&meta.labels, grouping, meta.drop_name)).collect()
    }
}

/// Evaluates an aggregation.
pub(crate) fn evaluate<'p>(evaluator: &mut Evaluator<'p>, node: &'p Node) -> Result<Block, EvalError> {
    let NodeKind::Aggregate { op, input, param, grouping, without } = &node.kind else { unreachable!("called for aggregations only") };
    let grouping = Grouping { names: grouping, without: *without };
    match op {
        AggregateOp::LimitRatio => {
            let ratios = parameter(evaluator, *param)?;
            let span = param.map_or(node.span, |param| evaluator.node(param).span);
            rank::limit_ratio(evaluator, *input, &ratios, span)
        }
        AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk => {
            let values = parameter(evaluator, *param)?;
            rank::evaluate(evaluator, node, *op, *input, &values, grouping)
        }
        AggregateOp::Quantile => {
            let values = parameter(evaluator, *param)?;
            let span = param.map_or(node.span, |param| evaluator.node(param).span);
            quantile::warn_about(evaluator, &extremes(&values), span);
            quantile::evaluate(evaluator, *input, &values, grouping)
        }
        AggregateOp::CountValues => {
            let label = param.map(|param| evaluator.string(param)).unwrap_or_default();
            count_values::evaluate(evaluator, *input, &label, grouping)
        }
        _ => {
            let order = evaluator.wanted_order(node);
            partial(evaluator, node)?.finish(evaluator, node, order)
        }
    }
}

/// The values of a parameter that Prometheus reports if they are out of range: the largest if it is positive, the smallest if it is
/// negative, and NaN, which hides all finite values.
fn extremes(values: &[f64]) -> Vec<f64> {
    let (largest, smallest) = (values.iter().copied().fold(0.0, math::max), values.iter().copied().fold(0.0, math::min));
    [largest, smallest].into_iter().chain(values.iter().copied().find(|value| value.is_nan())).collect()
}

fn parameter(evaluator: &mut Evaluator<'_>, param: Option<NodeId>) -> Result<Vec<f64>, EvalError> {
    param.map_or_else(|| Ok(Vec::new()), |param| evaluator.scalar(param))
}

/// What a group takes beside its state and its labels: its place in the table.
const GROUP_BYTES: usize = size_of::<SeriesMeta>() + size_of::<State>() + 128;

/// The groups of an aggregation and their states.
#[derive(Debug, Default)]
pub(crate) struct Partial {
    groups: Groups,
    states: Vec<State>,
    held: Vec<Reservation>,
}

impl Partial {
    /// Whether there are no groups.
    pub(crate) fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    fn hold(&mut self, state: State, labels_bytes: usize, budget: &Budget) -> Result<(), EvalError> {
        self.reserve(state.heap_bytes() + labels_bytes + GROUP_BYTES, budget)?;
        self.states.push(state);
        Ok(())
    }

    fn reserve(&mut self, bytes: usize, budget: &Budget) -> Result<(), EvalError> {
        if bytes > 0 {
            self.held.push(budget.reserve(0, bytes as u64)?);
        }
        Ok(())
    }

    /// Takes states of other series.
    pub(crate) fn merge(&mut self, groups: Vec<SeriesMeta>, states: Vec<State>, budget: &Budget) -> Result<(), EvalError> {
        for (meta, state) in groups.into_iter().zip(states) {
            let labels_bytes = meta.labels.heap_bytes();
            let group = self.groups.number(meta.labels, meta.drop_name);
            if group == self.states.len() {
                self.hold(state, labels_bytes, budget)?;
            } else {
                let before = self.states[group].heap_bytes();
                self.states[group].merge(state);
                self.reserve(self.states[group].heap_bytes().saturating_sub(before), budget)?;
            }
        }
        Ok(())
    }

    /// Adds rows of a block. Without `has_names`, their metric names are not part of annotations.
    fn add(&mut self, adding: Adding<'_>, block: &Block, rows: Range<usize>, budget: &Budget) -> Result<(), EvalError> {
        let Adding { op, grouping, has_names } = adding;
        for (meta, row) in rows.map(|i| (&block.series[i], block.row(i))).filter(|(_, row)| !row.is_empty()) {
            let group = self.groups.number_of(&meta.labels, grouping, meta.drop_name);
            if group == self.states.len() {
                self.hold(State::new(op, block.steps(), row.extent()), meta.labels.heap_bytes(), budget)?;
            }
            let name = if has_names && !row.histograms.is_empty() { meta.labels.metric_name() } else { "" };
            let grown = self.states[group].add(row, name);
            self.reserve(grown, budget)?;
        }
        Ok(())
    }

    /// Merges the states of several threads.
    fn merged(parts: Vec<Self>, budget: &Budget) -> Result<Self, EvalError> {
        let mut parts = parts.into_iter();
        let mut all = parts.next().unwrap_or_default();
        for Self { groups, states, held, .. } in parts {
            drop(held);
            all.merge(groups.metas, states, budget)?;
        }
        Ok(all)
    }

    /// Removes some groups, whose states take about `bytes` on the whole grid; none are added any more.
    pub(crate) fn take(&mut self, bytes: usize) -> (Vec<SeriesMeta>, Vec<State>) {
        let (mut at, mut taken) = (self.states.len(), 0);
        while at > 0 && taken < bytes {
            at -= 1;
            taken += self.states[at].full_bytes();
        }
        (self.groups.metas.split_off(at), self.states.split_off(at))
    }

    /// The results of the aggregation `node`. Their usual order is that of their labels or, if the input is ordered, of their first series.
    ///
    /// # Errors
    /// There is no room for them beside the states.
    pub(crate) fn finish(self, evaluator: &mut Evaluator<'_>, node: &Node, order: WantedOrder) -> Result<Block, EvalError> {
        let NodeKind::Aggregate { op, input, .. } = &node.kind else { unreachable!("called for aggregations only") };
        let mut result = Block::reserved(node.grid.steps, self.states.iter().map(State::extent), evaluator.budget)?;
        let mut groups: Vec<(SeriesMeta, State)> = self.groups.metas.into_iter().zip(self.states).collect();
        if order == WantedOrder::Usual && !evaluator.is_ordered(*input) {
            groups.sort_unstable_by(|(a, _), (b, _)| a.labels.cmp(&b.labels));
        }
        let mut notes = SumNotes::default();
        for (meta, state) in groups {
            result.push_with(meta, |row| state.finish(*op, row, &mut notes));
        }
        notes.report(evaluator.node(*input).span, &mut evaluator.annotations);
        Ok(result)
    }
}

/// The operator, its grouping, and whether the series still have their metric names.
#[derive(Clone, Copy)]
struct Adding<'p> {
    op: AggregateOp,
    grouping: Grouping<'p>,
    has_names: bool,
}

/// The states of an aggregation whose state is small, over the series that are here.
pub(crate) fn partial<'p>(evaluator: &mut Evaluator<'p>, node: &'p Node) -> Result<Partial, EvalError> {
    let NodeKind::Aggregate { op, input, grouping, without, .. } = &node.kind else { unreachable!("called for aggregations only") };
    let (op, input, grouping) = (*op, *input, Grouping { names: grouping, without: *without });
    let adding = Adding { op, grouping, has_names: !loses_name(evaluator, input) };
    let span = evaluator.node(input).span;
    let budget = evaluator.budget;
    if let Some(join) = StreamedJoin::below(evaluator.plan, node)
        && let Some(parts) = join.fold(evaluator, |partial: &mut Partial, block| partial.add(adding, block, 0..block.len(), budget))?
    {
        return Partial::merged(parts, budget);
    }
    let is_join = matches!(evaluator.node(input).kind, NodeKind::Binary { matching: Some(_), .. });
    if (is_join || evaluator.imports.contains_key(&input)) && !evaluator.is_ordered(input) {
        return partial_of_blocks(evaluator, input, adding);
    }
    announce_needs(evaluator, node);
    let tile_bytes = std::mem::replace(&mut evaluator.tile_bytes, SMALL_TILE_BYTES);
    let outcome = evaluator.fold_input(input, |evaluator, partial: &mut Partial| {
        evaluator.any_order = Some(input).filter(|input| !evaluator.is_ordered(*input));
        evaluator.stream(input, &mut |evaluator, block| {
            partial.add(adding, &block, 0..block.len(), evaluator.budget)?;
            if block.has_histograms() {
                info_ignored(evaluator, op, span);
            }
            evaluator.recycle(block);
            Ok(())
        })
    });
    evaluator.tile_bytes = tile_bytes;
    Partial::merged(outcome?, evaluator.budget)
}

/// As [`partial`], for an input that is in memory as a whole anyway.
fn partial_of_blocks(evaluator: &mut Evaluator<'_>, input: NodeId, adding: Adding<'_>) -> Result<Partial, EvalError> {
    let (mut blocks, budget) = (Vec::new(), evaluator.budget);
    evaluator.any_order = Some(input);
    evaluator.stream(input, &mut |_, block| {
        blocks.push(block.retained(budget)?);
        Ok(())
    })?;
    if blocks.iter().any(Block::has_histograms) {
        info_ignored(evaluator, adding.op, evaluator.node(input).span);
    }
    let per_task = budget.workers().items_per_task(evaluator.node(input).grid.steps + SERIES_COST);
    let ranges = |rows: usize| (0..rows).step_by(per_task).map(move |first| first..rows.min(first + per_task));
    let tasks: Vec<(&Block, Range<usize>)> = blocks.iter().flat_map(|block| ranges(block.len()).map(move |rows| (block, rows))).collect();
    let add = |partial: &mut Partial, task: usize| {
        budget.check().and_then(|()| partial.add(adding, tasks[task].0, tasks[task].1.clone(), budget))
    };
    // Each thread has its own copy of the groups, so one thread may fit where several do not.
    if blocks.iter().map(Block::len).sum::<usize>() > per_task
        && let Ok(parts) = budget.workers().fold(tasks.len(), add)
    {
        return Partial::merged(parts, budget);
    }
    let mut partial = Partial::default();
    (0..tasks.len()).try_for_each(|task| add(&mut partial, task))?;
    Ok(partial)
}

fn loses_name(evaluator: &Evaluator<'_>, input: NodeId) -> bool {
    matches!(&evaluator.node(input).kind, NodeKind::Call { function: Function::Range(function), .. }
        if !function.keeps_name() && !evaluator.plan.params.delayed_name_removal)
}

/// Notes which labels and values of its input an aggregation reads, so that the others need not be produced.
pub(crate) fn announce_needs(evaluator: &mut Evaluator<'_>, node: &Node) {
    let NodeKind::Aggregate { op, input, grouping, without, .. } = &node.kind else { unreachable!("called for aggregations only") };
    let reads_names = Grouping { names: grouping, without: *without }.reads_names();
    evaluator.names_unread = (loses_name(evaluator, *input) && !reads_names).then_some(*input);
    let kind = &evaluator.node(*input).kind;
    // A comparison with a number reads no labels.
    let is_filter = matches!(kind, NodeKind::Binary { op, return_bool: false, .. } if op.is_comparison());
    let compared = only_input(evaluator.plan, *input).filter(|_| is_filter).map(|inner| &evaluator.node(inner).kind);
    let is_next_to_selector = match compared.unwrap_or(kind) {
        NodeKind::Vector { .. } => true,
        NodeKind::Call { function: Function::Range(function), args } => {
            let range = args[function.range_argument()];
            matches!(evaluator.node(range).kind, NodeKind::Matrix { input: RangeInput::Select(_), .. })
                && (function.keeps_name() || is_unique_without_name(evaluator.plan, range))
        }
        _ => false,
    };
    let label_names = (is_next_to_selector && !without).then(|| {
        // Annotations name the metric and its type.
        let mut names: Vec<String> = grouping.iter().cloned().chain([METRIC_NAME, "__type__"].map(str::to_owned)).collect();
        names.sort();
        names.dedup();
        names
    });
    let counts_only = matches!(op, AggregateOp::Count | AggregateOp::Group) && matches!(kind, NodeKind::Vector { .. });
    evaluator.needs = Some((*input, Needs { label_names, counts_only }));
}

/// Adds the info that an aggregation leaves histograms out, if it does.
fn info_ignored(evaluator: &mut Evaluator<'_>, op: AggregateOp, span: Span) {
    use AggregateOp as A;
    if matches!(op, A::Min | A::Max | A::Stddev | A::Stdvar | A::Quantile | A::Topk | A::Bottomk) {
        evaluator.annotations.info(span, format!("ignored histogram in {} aggregation", op.as_str()));
    }
}
