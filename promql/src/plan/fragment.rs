//! The part of a plan that is done at the shards.

use super::pushdown::{self, Site};
use super::{Grid, Node, NodeId, NodeKind, Plan, RangeInput};
use crate::ast::AggregateOp;
use crate::eval::binary::streamed::StreamedJoin;
use crate::source::SelectId;
use crate::source::labelled::{CommonLabel, DISPLACED_PREFIX};
use model::{Matcher, Timestamp};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Something that every shard computes of its own series and sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Export {
    /// All series of a node.
    Series(NodeId),
    /// The shard's share of a node that brings all series together, in a form that merges.
    Partial(NodeId),
    /// The samples of a read as they are.
    Raw(SelectId),
}

/// How the shares of the shards become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merge {
    /// Series of equal labels are joined; it is an error if they have values at the same step.
    Join,
    /// Rows of equal labels are different series whose other labels no longer matter.
    Append,
    /// Values of equal labels are added.
    Add,
    /// States of groups.
    States,
    /// Raw samples.
    Samples,
}

/// What every shard computes of its series: one scan of the data, several results.
///
/// It is a plan of its own: the operators below the cut, children before parents, and what is to be sent of them.
#[derive(Clone, Debug)]
pub struct Fragment {
    pub(crate) plan: Arc<Plan>,
    pub(crate) exports: Vec<Export>,
    /// A label that all series have beside those that are stored.
    pub(crate) label: Option<CommonLabel>,
    /// A shard on which one of these reads is too large computes nothing, and sends their sizes.
    pub(crate) guards: Vec<Guard>,
}

/// The read of the "many" side of a join whose rows would be sent to the root.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Guard {
    /// The number of the read.
    #[prost(uint32, tag = "1")]
    pub(crate) select: u32,
    /// The most series that one shard sends.
    #[prost(uint64, tag = "2")]
    pub(crate) series_max: u64,
}

/// A query cut in two: what the shards do, and what is done with their answers.
#[derive(Clone, Debug)]
pub struct Distributed {
    pub(crate) root: Plan,
    pub(crate) fragment: Fragment,
    pub(crate) entries: Vec<Entry>,
}

/// Where the merged shares of an export enter the root's plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Entry {
    /// They are what comes out of this node.
    Node(NodeId),
    /// They are what this read returns.
    Select(SelectId),
}

impl Distributed {
    /// Cuts a plan where the results of the shards are smallest.
    #[must_use]
    pub fn new(plan: Plan) -> Self {
        let sites = pushdown::sites(&plan);
        Self::cut(plan, &sites)
    }

    /// Returns a better cut for the case that one shard holds all series, if there is one. That shard aggregates over joins itself.
    #[must_use]
    pub fn for_one_shard(&self) -> Option<Self> {
        let plan = &self.root;
        let joins: Vec<NodeId> = plan.nodes.iter().filter_map(|node| Some(StreamedJoin::below(plan, node)?.id)).collect();
        // A fragment cannot contain `info`.
        if joins.is_empty() || plan.nodes.iter().any(pushdown::reads_samples) {
            return None;
        }
        let mut sites = pushdown::sites(plan);
        joins.into_iter().for_each(|join| sites[join.0 as usize] = Site::Shard);
        Some(Self::cut(plan.clone(), &sites))
    }

    fn cut(plan: Plan, sites: &[Site]) -> Self {
        let mut cut = Cut { plan: &plan, sites, exports: Vec::new(), entries: Vec::new() };
        cut.at(plan.root);
        let (exports, entries) = (cut.exports, cut.entries);
        let fragment = Fragment::of(&plan, &exports);
        Self { root: plan, fragment, entries }
    }

    /// Leaves everything to the root: the shards send the samples of all reads.
    #[must_use]
    pub fn raw(plan: Plan) -> Self {
        let exports: Vec<Export> = plan.selects.iter().map(|select| Export::Raw(select.id)).collect();
        let entries = plan.selects.iter().map(|select| Entry::Select(select.id)).collect();
        let fragment = Fragment::of(&plan, &exports);
        Self { root: plan, fragment, entries }
    }

    /// What the shards do.
    #[must_use]
    pub fn fragment(&self) -> &Fragment {
        &self.fragment
    }

    /// The whole plan.
    #[must_use]
    pub fn plan(&self) -> &Plan {
        &self.root
    }
}

/// Walks down from the root to where the shards take over.
struct Cut<'a> {
    plan: &'a Plan,
    sites: &'a [Site],
    exports: Vec<Export>,
    entries: Vec<Entry>,
}

impl Cut<'_> {
    fn export(&mut self, export: Export, entry: Entry) {
        self.exports.push(export);
        self.entries.push(entry);
    }

    fn at(&mut self, id: NodeId) {
        let chain: Vec<NodeId> = self.plan.chain(id).take_while(|id| self.sites[id.0 as usize] == Site::Root).collect();
        let Some(innermost) = chain.last() else { return self.at_operand(id) };
        self.below(self.plan.node(*innermost));
        for id in chain.iter().rev().skip(1) {
            if let NodeKind::Binary { right, .. } = self.plan.node(*id).kind {
                self.at(right);
            }
        }
    }

    /// Cuts at a node other than a binary operator of the root.
    fn at_operand(&mut self, id: NodeId) {
        let node = self.plan.node(id);
        match self.sites[id.0 as usize] {
            Site::Constant => {}
            Site::Shard => match &node.kind {
                // The one step is sent, not its copies.
                NodeKind::StepInvariant(inner) | NodeKind::Matrix { input: RangeInput::Subquery(inner), .. } => self.at(*inner),
                NodeKind::Matrix { input: RangeInput::Select(select), .. } => self.raw(*select),
                _ => self.export(Export::Series(id), Entry::Node(id)),
            },
            Site::Root => match pushdown::partial_input(self.sites, node) {
                Some(input) => {
                    // Constants take no room; what else stands beside the series is the root's.
                    node.kind.children().into_iter().filter(|child| *child != input).for_each(|child| self.at(child));
                    let is_result = matches!(partial_merge(node), Merge::States | Merge::Add);
                    self.export(Export::Partial(id), Entry::Node(if is_result { id } else { input }));
                }
                None => self.below(node),
            },
        }
    }

    fn below(&mut self, node: &Node) {
        for child in node.kind.children() {
            match self.plan.node(child).kind {
                // `info` looks at the samples of info series, not at their values at the steps.
                NodeKind::Vector { select, .. } if pushdown::reads_samples(node) && node.kind.children().last() == Some(&child) => {
                    self.raw(select);
                }
                _ => self.at(child),
            }
        }
    }

    fn raw(&mut self, select: SelectId) {
        if !self.exports.contains(&Export::Raw(select)) {
            self.export(Export::Raw(select), Entry::Select(select));
        }
    }
}

/// How the shares of a partial result merge.
fn partial_merge(node: &Node) -> Merge {
    match &node.kind {
        NodeKind::Aggregate { op, .. } => match op {
            // What is best of the best of all shards is best: the operator is applied once more.
            AggregateOp::Topk | AggregateOp::Bottomk | AggregateOp::Limitk => Merge::Join,
            AggregateOp::Quantile => Merge::Append,
            AggregateOp::CountValues => Merge::Add,
            _ => Merge::States,
        },
        _ => Merge::Append,
    }
}

impl Fragment {
    /// The operators that the exports need, numbered anew.
    fn of(plan: &Plan, exports: &[Export]) -> Self {
        let mut kinds: Vec<NodeKind> = plan.nodes.iter().map(|node| node.kind.clone()).collect();
        for export in exports {
            // Which quantile matters to the root alone.
            if let Export::Partial(id) = export
                && let NodeKind::Aggregate { op: AggregateOp::Quantile, param, .. } = &mut kinds[id.0 as usize]
            {
                *param = None;
            }
        }
        let mut needed = vec![false; plan.nodes.len()];
        let mut open: Vec<NodeId> = exports.iter().filter_map(Export::node).collect();
        while let Some(id) = open.pop() {
            if !std::mem::replace(&mut needed[id.0 as usize], true) {
                open.extend(kinds[id.0 as usize].children());
            }
        }
        let mut moved = HashMap::new();
        let mut reads = HashMap::new();
        let mut part = Plan::empty(plan.params);
        let mut read = |selects: &mut Vec<_>, id: SelectId| {
            *reads.entry(id).or_insert_with(|| {
                let moved = SelectId(selects.len() as u32);
                selects.push(crate::source::Select { id: moved, ..plan.select(id).clone() });
                moved
            })
        };
        for (i, (node, kind)) in plan.nodes.iter().zip(kinds).enumerate().filter(|(i, _)| needed[*i]) {
            let mut node = Node { kind, ..node.clone() };
            node.kind.map_children(&mut |child| moved[&child]);
            if let Some(select) = node.kind.select_mut() {
                *select = read(&mut part.selects, *select);
            }
            moved.insert(NodeId(i as u32), NodeId(part.nodes.len() as u32));
            part.nodes.push(node);
        }
        let exports = exports.iter().map(|export| match export {
            Export::Series(node) => Export::Series(moved[node]),
            Export::Partial(node) => Export::Partial(moved[node]),
            Export::Raw(select) => Export::Raw(read(&mut part.selects, *select)),
        });
        let exports = exports.collect();
        Self { plan: Arc::new(part), exports, label: None, guards: Vec::new() }
    }

    /// Whether there is nothing that a shard could do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.exports.is_empty()
    }

    /// Whether it carries the side of a join, and so can be large.
    #[must_use]
    pub fn has_sides(&self) -> bool {
        self.plan.nodes.iter().any(|node| matches!(node.kind, NodeKind::Known(_)))
    }

    /// The same, reading only series for which all conditions of at least one of `sets` hold too; of all series if there are none.
    ///
    /// What the operators compute is what they would compute if there were no other series.
    #[must_use]
    pub fn within(&self, sets: &[Vec<Matcher>]) -> Self {
        let mut within = self.clone();
        for select in &mut Arc::make_mut(&mut within.plan).selects {
            select.within = sets.to_vec();
        }
        within
    }

    /// The same of series that all have one more label than is stored: conditions on it are judged here, results have it. None if no read
    /// would find a series.
    ///
    /// It has to be one that chooses the shard (no name, `le` and the like), with another value on other shards: then every operator still
    /// finds together what it brings together.
    #[must_use]
    pub fn labelled(&self, name: &str, value: &str) -> Option<Self> {
        let mut labelled = self.clone();
        let mut finds_any = false;
        for select in &mut Arc::make_mut(&mut labelled.plan).selects {
            let left = Matcher::given(&select.matchers, name, value);
            finds_any |= left.is_some();
            select.matchers = left.unwrap_or_else(Matcher::never);
            for matcher in select.matchers.iter_mut().filter(|matcher| matcher.name.strip_prefix(DISPLACED_PREFIX) == Some(name)) {
                name.clone_into(&mut matcher.name);
            }
        }
        labelled.label = Some(CommonLabel { name: name.to_owned(), value: value.to_owned() });
        finds_any.then_some(labelled)
    }

    /// The reads of a shard.
    #[must_use]
    pub fn selects(&self) -> &[crate::source::Select] {
        &self.plan.selects
    }

    /// Samples of all reads lie after the first and up to the second time; none if nothing is read.
    #[must_use]
    pub fn time_range(&self) -> Option<(Timestamp, Timestamp)> {
        let start_ms = self.plan.selects.iter().map(|select| select.start_ms).min()?;
        let end_ms = self.plan.selects.iter().map(|select| select.end_ms).max()?;
        Some((start_ms, end_ms))
    }

    /// The reads whose series an export brings together; none of raw samples, which are brought together where they are sent.
    pub(crate) fn reads_of(&self, export: Export) -> BTreeSet<SelectId> {
        let (mut reads, mut open) = (BTreeSet::new(), Vec::from_iter(export.node()));
        while let Some(id) = open.pop() {
            let kind = &self.plan.node(id).kind;
            reads.extend(kind.select());
            open.extend(kind.children());
        }
        reads
    }

    /// The times of the values of an export; none of raw samples.
    pub(crate) fn grid_of(&self, export: Export) -> Option<Grid> {
        export.node().map(|node| self.plan.node(node).grid)
    }

    /// The operator of an aggregation that is sent as states.
    pub(crate) fn aggregate_of(&self, export: Export) -> Option<AggregateOp> {
        match export.node().map(|node| &self.plan.node(node).kind) {
            Some(NodeKind::Aggregate { op, .. }) => Some(*op),
            _ => None,
        }
    }

    /// How the shares of an export merge.
    pub(crate) fn merge_of(&self, export: Export) -> Merge {
        match export {
            Export::Series(_) => Merge::Join,
            Export::Raw(_) => Merge::Samples,
            Export::Partial(id) => partial_merge(self.plan.node(id)),
        }
    }
}

impl Export {
    fn node(&self) -> Option<NodeId> {
        match self {
            Self::Series(node) | Self::Partial(node) => Some(*node),
            Self::Raw(_) => None,
        }
    }
}
