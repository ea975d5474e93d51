//! Aggregates over a join without holding its "many" side, as in `sum by (team) (rate(x[5m]) * on (pod) group_left (team) info)`.
//!
//! The "one" side is evaluated first. Each block of the "many" side is then read with only the labels that the query uses, joined,
//! aggregated and dropped. If the data could make the join fail, or has histograms, the general join starts again with the same "one" side.

use super::Operation;
use super::lookup::{apply_to_row, partners};
use super::matching::{result_meta, signature_bytes};
use crate::ast::{AggregateOp, Cardinality, VectorMatching};
use crate::error::EvalError;
use crate::eval::Evaluator;
use crate::eval::FastMap;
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

/// Ends the attempt. It is never reported: the general join decides whether the query fails.
const UNDECIDED: EvalError = EvalError::AmbiguousGrouping;

/// A join that is the input of an aggregation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamedJoin<'p> {
    /// The node of the join.
    pub(crate) id: NodeId,
    operation: Operation,
    by: &'p VectorMatching,
    many: NodeId,
    one: NodeId,
    /// The labels by which the aggregation groups.
    grouping: &'p [String],
}

/// The series of the "one" side, and their rows by matching labels.
struct Partners<'a> {
    block: &'a Block,
    rows: FastMap<Box<[u8]>, usize>,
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
        let one = match evaluator.vector(self.one) {
            Ok(one) => one,
            Err(error) => {
                // If both sides fail, Prometheus reports the error of the left one.
                if self.by.cardinality == Cardinality::ManyToOne {
                    self.import_many(evaluator)?;
                    evaluator.vector(self.many)?;
                }
                return Err(error);
            }
        };
        let states = self.fold_with(evaluator, &one, add)?;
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

    fn fold_with<S: Default + Send>(
        &self,
        evaluator: &mut Evaluator<'p>,
        one: &Block,
        add: impl Fn(&mut S, &Block) -> Result<(), EvalError> + Sync,
    ) -> Result<Option<Vec<S>>, EvalError> {
        let _table = evaluator.budget.reserve(0, signature_bytes(one))?;
        let Some(rows) = partners(one, self.matching()).filter(|_| !one.has_histograms()) else { return Ok(None) };
        let partners = Partners { block: one, rows };
        let mut names: Vec<String> = self.label_names().chain(METADATA).map(str::to_owned).collect();
        names.sort();
        names.dedup();
        evaluator.needs = Some((self.many, Needs { label_names: Some(names), counts_only: false }));
        evaluator.names_unread = Some(self.many);
        let tile_bytes = std::mem::replace(&mut evaluator.tile_bytes, SMALL_TILE_BYTES);
        let states = evaluator.try_fold_input(self.many, |evaluator, state| {
            evaluator.stream(self.many, &mut |evaluator, mut block| {
                self.join(&mut block, &partners)?;
                add(state, &block)?;
                evaluator.recycle(block);
                Ok(())
            })
        });
        (evaluator.names_unread, evaluator.tile_bytes) = (None, tile_bytes);
        states
    }

    fn matching(&self) -> Grouping<'p> {
        Grouping { names: &self.by.labels, without: false }
    }

    /// Replaces the rows of a block of the "many" side with their results.
    fn join(&self, block: &mut Block, partners: &Partners<'_>) -> Result<(), EvalError> {
        if block.has_histograms() {
            return Err(UNDECIDED);
        }
        let swapped = self.by.cardinality == Cardinality::OneToMany;
        let (mut key, mut previous, mut found) = (Vec::new(), None, None);
        for row in 0..block.len() {
            // Neighbours often differ only in labels that were not read.
            let labels = &block.series[row].labels;
            if previous.as_ref() != Some(labels) {
                found = self.find(labels, partners, &mut key)?;
                previous = Some(labels.clone());
            }
            match &found {
                Some((partner, result)) => {
                    apply_to_row(self.operation, swapped, &mut block.tile.row_mut(row), partners.block.row(*partner));
                    block.series[row] = result.clone();
                }
                None => block.tile.row_mut(row).valid.fill(0),
            }
        }
        Ok(())
    }

    /// Returns the row of the partner of a series, and the labels of their result.
    fn find(&self, labels: &Labels, partners: &Partners<'_>, key: &mut Vec<u8>) -> Result<Option<(usize, SeriesMeta)>, EvalError> {
        // Two series can become equal only if they differ in a label that is overwritten or removed.
        let is_lost = |name: &str| (is_metadata(name) && name != METRIC_NAME) || self.by.include.iter().any(|other| other == name);
        if labels.iter().any(|(name, _)| is_lost(name)) {
            return Err(UNDECIDED);
        }
        self.matching().write_key(labels, key);
        let Some(&partner) = partners.rows.get(&key[..]) else { return Ok(None) };
        Ok(Some((partner, result_meta(self.operation, self.by, false, labels, &partners.block.series[partner].labels))))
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
