//! Aggregates over a join without holding its "many" side, as in `sum by (team) (rate(x[5m]) * on (pod) group_left (team) info)`.
//!
//! The "one" side is evaluated first. Each block of the "many" side is then read with only the labels that the query uses, joined,
//! aggregated and dropped. If the data could make the join fail, or has histograms, the general join starts again with the same "one" side.
//! The left side of `and` and `unless` counts as the "many" side.

use super::Operation;
use super::lookup::apply_to_row;
use super::matching::result_meta;
use super::side::{Side, UNDECIDED};
use crate::ast::{AggregateOp, BinaryOp, Cardinality, VectorMatching};
use crate::budget::Budget;
use crate::error::EvalError;
use crate::eval::Evaluator;
use crate::eval::aggregate::Grouping;
use crate::eval::block::{Block, SeriesMeta};
use crate::eval::function::Function;
use crate::eval::import::Import;
use crate::eval::labels::{METADATA, is_metadata, is_unique_without_name};
use crate::eval::selector::SMALL_TILE_BYTES;
use crate::plan::fragment::Merge;
use crate::plan::{Node, NodeId, NodeKind, Plan, RangeInput};
use crate::source::Needs;
use model::Labels;
use model::labels::METRIC_NAME;

/// A join that is the input of an aggregation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamedJoin<'p> {
    /// The node of the join.
    pub(crate) id: NodeId,
    operation: Operation,
    by: &'p VectorMatching,
    pub(crate) many: NodeId,
    pub(crate) one: NodeId,
    /// The labels by which the aggregation groups.
    grouping: &'p [String],
}

impl<'p> StreamedJoin<'p> {
    /// Returns the join below `node`, if that is an aggregation that can stream it.
    pub(crate) fn below(plan: &'p Plan, node: &'p Node) -> Option<Self> {
        use AggregateOp as A;
        let NodeKind::Aggregate { op, input, grouping, without: false, .. } = &node.kind else { return None };
        let NodeKind::Binary { op: binary, left, right, matching: Some(by), return_bool } = &plan.node(*input).kind else { return None };
        let operation = Operation { op: *binary, return_bool: *return_bool };
        let (many, one) = match by.cardinality {
            Cardinality::ManyToOne => (*left, *right),
            Cardinality::ManyToMany if *binary != BinaryOp::Or => (*left, *right),
            // A filter keeps the values of the left side.
            Cardinality::OneToMany if operation.drops_name() => (*right, *left),
            _ => return None,
        };
        let has_states = matches!(op, A::Sum | A::Avg | A::Count | A::Group | A::Min | A::Max | A::Stddev | A::Stdvar);
        let is_plain = by.on && by.fill_left.is_none() && by.fill_right.is_none() && !operation.is_trim();
        let join = Self { id: *input, operation, by, many, one, grouping };
        let reads_names = plan.params.delayed_name_removal || join.label_names().any(is_metadata);
        (has_states && is_plain && !reads_names && is_simple_read(plan, many)).then_some(join)
    }

    fn label_names(&self) -> impl Iterator<Item = &str> {
        self.grouping.iter().chain(&self.by.labels).chain(&self.by.include).map(String::as_str)
    }

    /// Calls `add` for blocks with the results of the join, and returns the states of all threads. Rows without a result are empty.
    /// Returns `None` if the caller must evaluate the join in the general way. Sides that were evaluated are then among the imports.
    pub(crate) fn fold<S: Default + Send>(
        &self,
        evaluator: &mut Evaluator<'p>,
        add: impl Fn(&mut S, &Block) -> Result<(), EvalError> + Sync,
    ) -> Result<Option<Vec<S>>, EvalError> {
        if evaluator.imports.contains_key(&self.id) || evaluator.selector_below(self.many).is_none() {
            return Ok(None);
        }
        if let Node { kind: NodeKind::Known(known), grid, .. } = evaluator.node(self.one) {
            let side = known.side(grid.steps, self.by, self.operation.op.is_set(), evaluator.budget)?;
            return self.fold_with(evaluator, &side, add)?.ok_or(UNDECIDED).map(Some);
        }
        evaluator.any_order = Some(self.one);
        let one = match evaluator.vector(self.one) {
            Ok(one) => one,
            Err(error) => {
                // If both sides fail, Prometheus reports the error of the left one.
                if self.by.cardinality != Cardinality::OneToMany {
                    self.import_many(evaluator)?;
                    evaluator.vector(self.many)?;
                }
                return Err(error);
            }
        };
        let (states, one) = match self.side(one, evaluator.budget)? {
            Ok(side) => (self.fold_with(evaluator, &side, add)?, side.block),
            Err(one) => (None, one),
        };
        if states.is_none() {
            self.import_many(evaluator)?;
            evaluator.imports.insert(self.one, Import::Rows { blocks: vec![one], merge: Merge::Join });
        }
        Ok(states)
    }

    /// Lets the "many" side enter as the rows of shards do, which merges series that differed only in their type or unit.
    fn import_many(&self, evaluator: &mut Evaluator<'p>) -> Result<(), EvalError> {
        let blocks = evaluator.blocks(self.many)?;
        evaluator.imports.insert(self.many, Import::Rows { blocks, merge: Merge::Join });
        Ok(())
    }

    /// Prepares the "one" side. Returns the block again if the join cannot be streamed with it.
    pub(crate) fn side(&self, one: Block, budget: &Budget) -> Result<Result<Side, Block>, EvalError> {
        Side::new(one, self.by, self.operation.op.is_set(), budget)
    }

    fn fold_with<S: Default + Send>(
        &self,
        evaluator: &mut Evaluator<'p>,
        side: &Side,
        add: impl Fn(&mut S, &Block) -> Result<(), EvalError> + Sync,
    ) -> Result<Option<Vec<S>>, EvalError> {
        let mut names: Vec<String> = self.label_names().chain(METADATA).map(str::to_owned).collect();
        names.sort();
        names.dedup();
        evaluator.needs = Some((self.many, Needs { label_names: Some(names), counts_only: false }));
        evaluator.names_unread = Some(self.many);
        let tile_bytes = std::mem::replace(&mut evaluator.tile_bytes, SMALL_TILE_BYTES);
        let states = evaluator.try_fold_input(self.many, |evaluator, state| {
            evaluator.stream(self.many, &mut |evaluator, mut block| {
                self.join(&mut block, side, |results| add(state, results))?;
                evaluator.recycle(block);
                Ok(())
            })
        });
        (evaluator.names_unread, evaluator.tile_bytes) = (None, tile_bytes);
        states
    }

    /// Replaces the rows of a block of the "many" side with their results, and passes all results to `add`.
    fn join(&self, block: &mut Block, side: &Side, mut add: impl FnMut(&Block) -> Result<(), EvalError>) -> Result<(), EvalError> {
        if block.has_histograms() {
            return Err(UNDECIDED);
        }
        let (mut key, mut previous, mut found) = (Vec::new(), None, Vec::new());
        for row in 0..block.len() {
            // Neighbours often differ only in labels that were not read.
            let labels = &block.series[row].labels;
            if previous.as_ref() != Some(labels) {
                self.find(labels, side, &mut key, &mut found)?;
                previous = Some(labels.clone());
            }
            // A series can have one partner after another, as when a pod returns on another node.
            for other in found.iter().skip(1) {
                let mut copy = Block::new(block.steps());
                copy.push(block.series[row].clone(), block.row(row));
                self.apply(&mut copy, 0, side, Some(other));
                add(&copy)?;
            }
            self.apply(block, row, side, found.first());
        }
        add(block)
    }

    /// Replaces a row with its result.
    fn apply(&self, block: &mut Block, row: usize, side: &Side, found: Option<&(usize, SeriesMeta)>) {
        let mut values = block.tile.row_mut(row);
        match (self.operation.op, found.map(|(partner, result)| (side.block.row(*partner), result))) {
            (BinaryOp::Unless, None) => {}
            (_, None) => values.valid.fill(0),
            (BinaryOp::Unless, Some((partner, _))) => values.valid.iter_mut().zip(partner.valid).for_each(|(own, other)| *own &= !other),
            (BinaryOp::And, Some((partner, _))) => values.mask(partner.valid),
            (_, Some((partner, result))) => {
                apply_to_row(self.operation, self.by.cardinality == Cardinality::OneToMany, &mut values, partner);
                block.series[row] = result.clone();
            }
        }
    }

    /// Replaces `found` with the rows of the partners of a series, and the labels of their results.
    fn find(&self, labels: &Labels, side: &Side, key: &mut Vec<u8>, found: &mut Vec<(usize, SeriesMeta)>) -> Result<(), EvalError> {
        let is_set = self.operation.op.is_set();
        // Two series can become equal only if they differ in a label that is overwritten or removed.
        let is_lost = |name: &str| (is_metadata(name) && name != METRIC_NAME) || self.by.include.iter().any(|other| other == name);
        if !is_set && labels.iter().any(|(name, _)| is_lost(name)) {
            return Err(UNDECIDED);
        }
        let result = |partner: usize| match is_set {
            true => SeriesMeta { labels: labels.clone(), drop_name: false },
            false => result_meta(self.operation, self.by, false, labels, &side.block.series[partner].labels),
        };
        Grouping { names: &self.by.labels, without: false }.write_key(labels, key);
        found.clear();
        found.extend(side.partners(key).map(|partner| (partner, result(partner))));
        Ok(())
    }
}

/// Returns whether a node is a selector of one metric, or a range function of one without parameters.
fn is_simple_read(plan: &Plan, id: NodeId) -> bool {
    let selector = match &plan.node(id).kind {
        NodeKind::Call { function: Function::Range(_), args } if args.len() == 1 => args[0],
        _ => id,
    };
    let kind = &plan.node(selector).kind;
    matches!(kind, NodeKind::Vector { extended: None, .. } | NodeKind::Matrix { input: RangeInput::Select(_), extended: None, .. })
        && is_unique_without_name(plan, selector)
}
