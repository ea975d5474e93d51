//! A plan as a tree for people: what is done where, and where the shares of the shards come in.

use super::fragment::{Distributed, Entry, Merge};
use super::logical::DEPTH_MAX;
use super::pushdown::{self, Site};
use super::{Node, NodeId, NodeKind, RangeInput};
use crate::ast::Span;
use crate::eval::binary::streamed::StreamedJoin;
use crate::source::Select;
use model::Timestamp;
use std::collections::HashMap;

/// Bytes of the query that are shown with an operator. Each operator of a chain covers all operands before it.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// One operator.
#[derive(Clone, Debug, PartialEq)]
pub struct ExplainedNode {
    /// What it is: `aggregate sum`, `binary /`, `call`, `select`, …
    pub operator: String,
    /// The part of the query that it stands for, cut off after 16 KiB.
    pub text: String,
    /// Where it is computed: `shards`, `root`, or `anywhere` if it reads nothing.
    pub site: &'static str,
    /// How the shares of the shards are merged into its value, where they are.
    pub merge: Option<&'static str>,
    /// For a join that the shards computed: `broadcast` if its smaller side was sent to them, and `local` if one shard had both sides.
    pub join: Option<&'static str>,
    /// What it reads.
    pub reads: Option<ExplainedRead>,
    /// First evaluation time in milliseconds.
    pub start_ms: Timestamp,
    /// Distance of evaluation times in milliseconds.
    pub step_ms: i64,
    /// Number of evaluation times.
    pub steps: usize,
    /// The operators whose values it takes. Those more than 500 levels deep, in a long chain, are left out.
    pub inputs: Vec<ExplainedNode>,
}

/// A read of samples.
#[derive(Clone, Debug, PartialEq)]
pub struct ExplainedRead {
    /// The conditions, as PromQL writes them.
    pub matchers: Vec<String>,
    /// Samples after this time…
    pub after_ms: Timestamp,
    /// …up to this one.
    pub to_ms: Timestamp,
}

/// A join below an aggregation that the shards computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinAtShards {
    span: Span,
    /// Whether its "one" side was sent to them.
    pub is_broadcast: bool,
}

impl Distributed {
    /// Returns the joins that the shards compute.
    pub(crate) fn joins_at_shards(&self) -> Vec<JoinAtShards> {
        let plan = &*self.fragment.plan;
        let chosen = |join: StreamedJoin<'_>| JoinAtShards {
            span: plan.node(join.id).span,
            is_broadcast: matches!(plan.node(join.one).kind, NodeKind::Known(_)),
        };
        plan.nodes.iter().filter_map(|node| StreamedJoin::below(plan, node)).map(chosen).collect()
    }

    /// The plan of `query`, the text that was parsed, as it was evaluated with these `joins`.
    #[must_use]
    pub fn explain(&self, query: &str, joins: &[JoinAtShards]) -> ExplainedNode {
        let exports = self.entries.iter().copied().zip(0..).collect();
        let explain = Explain { distributed: self, sites: pushdown::sites(&self.root), exports, query, joins };
        explain.node(self.root.root, 1, false)
    }
}

struct Explain<'a> {
    distributed: &'a Distributed,
    sites: Vec<Site>,
    /// The number of the export of each entry.
    exports: HashMap<Entry, usize>,
    query: &'a str,
    joins: &'a [JoinAtShards],
}

impl Explain<'_> {
    /// Returns the join below an aggregation, if the shards computed it, and whether its "one" side was sent.
    fn join_below<'p>(&'p self, node: &'p Node) -> Option<(StreamedJoin<'p>, bool)> {
        let join = StreamedJoin::below(&self.distributed.root, node)?;
        let span = self.distributed.root.node(join.id).span;
        self.joins.iter().find(|chosen| chosen.span == span).map(|chosen| (join, chosen.is_broadcast))
    }

    /// Explains the input of an aggregation whose join the shards computed.
    fn join(&self, join: StreamedJoin<'_>, is_broadcast: bool, level: usize) -> ExplainedNode {
        let sides = self.distributed.root.node(join.id).kind.children().into_iter();
        let inputs = sides.map(|side| self.node(side, level + 1, side == join.many || !is_broadcast)).collect();
        ExplainedNode { join: Some(if is_broadcast { "broadcast" } else { "local" }), inputs, ..self.node(join.id, DEPTH_MAX, true) }
    }

    /// `is_in_join` says that the node is part of a join that the shards computed.
    fn node(&self, id: NodeId, level: usize, is_in_join: bool) -> ExplainedNode {
        let plan = &self.distributed.root;
        let node = plan.node(id);
        let mut kind = node.kind.clone();
        let select = kind.select_mut().copied();
        let text = self.query.get(node.span.start as usize..node.span.end as usize).unwrap_or_default();
        let inputs = if level < DEPTH_MAX { node.kind.children() } else { Vec::new() };
        let join = self.join_below(node);
        let input = |child| join.map_or_else(|| self.node(child, level + 1, is_in_join), |(join, sent)| self.join(join, sent, level + 1));
        let merge = self.merge(Entry::Node(id)).or_else(|| self.merge(Entry::Select(select?)));
        ExplainedNode {
            operator: operator(node),
            text: text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned(),
            site: match self.sites[id.0 as usize] {
                Site::Constant => "anywhere",
                Site::Root if !is_in_join => "root",
                Site::Shard | Site::Root => "shards",
            },
            merge: join.map_or(merge, |_| Some("exact states")).filter(|_| !is_in_join),
            join: None,
            reads: select.map(|select| read(plan.select(select))),
            start_ms: node.grid.start_ms,
            step_ms: node.grid.step_ms,
            steps: node.grid.steps,
            inputs: inputs.into_iter().map(input).collect(),
        }
    }

    fn merge(&self, entry: Entry) -> Option<&'static str> {
        let at = *self.exports.get(&entry)?;
        let fragment = &self.distributed.fragment;
        Some(match fragment.merge_of(*fragment.exports.get(at)?) {
            Merge::Join => "series",
            Merge::Append => "rows",
            Merge::Add => "sums",
            Merge::States => "exact states",
            Merge::Samples => "samples",
        })
    }
}

fn read(select: &Select) -> ExplainedRead {
    let matchers = select.matchers.iter().map(ToString::to_string).collect();
    ExplainedRead { matchers, after_ms: select.start_ms, to_ms: select.end_ms }
}

fn operator(node: &Node) -> String {
    match &node.kind {
        NodeKind::Number(_) => "number".to_owned(),
        NodeKind::String(_) => "string".to_owned(),
        NodeKind::Vector { .. } => "select".to_owned(),
        NodeKind::Matrix { input: RangeInput::Select(_), .. } => "select range".to_owned(),
        NodeKind::Matrix { input: RangeInput::Subquery(_), .. } => "subquery".to_owned(),
        NodeKind::Call { .. } => "call".to_owned(),
        NodeKind::Aggregate { op, .. } => format!("aggregate {}", op.as_str()),
        NodeKind::Negate(_) => "negate".to_owned(),
        NodeKind::Binary { op, .. } => format!("binary {}", op.as_str()),
        NodeKind::StepInvariant(_) => "once for all steps".to_owned(),
        NodeKind::Known(_) => "known side".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Plan, QueryParams};

    #[test]
    fn a_sum_over_rates_is_made_of_the_shards_exact_states() {
        let query = "sum by (job) (rate(a[5m])) / 2";
        let plan = Plan::new(&crate::parse(query).unwrap(), QueryParams::range(0, 600_000, 60_000)).unwrap();
        let explained = Distributed::new(plan).explain(query, &[]);
        assert_eq!((&*explained.operator, &*explained.text, explained.site, explained.steps), ("binary /", query, "root", 11));
        let sum = &explained.inputs[0];
        assert_eq!((&*sum.operator, sum.merge), ("aggregate sum", Some("exact states")));
        let rate = &sum.inputs[0];
        assert_eq!((&*rate.operator, &*rate.text, rate.site, rate.merge), ("call", "rate(a[5m])", "shards", None));
        let read = rate.inputs[0].reads.clone().unwrap();
        assert_eq!((read.matchers, read.after_ms, read.to_ms), (vec!["__name__=\"a\"".to_owned()], -300_000, 600_000));
        assert_eq!(explained.inputs[1].site, "anywhere");
    }
}
