//! Decides what the shards are asked next, until a query has its value. Whoever carries fragments and frames drives it.
//!
//! Most queries need one round. Moved series that do not fit at once come in several passes. If a shard finds the "many" side of a
//! [streamed join](StreamedJoin) too large to send, one round evaluates the "one" side, and the next sends that to the shards. If a shard
//! cannot join it alone, the round is repeated with the general join at the root, which reports the errors of Prometheus.

use super::gather::{Beside, Gather, Steps};
use crate::budget::Budget;
use crate::error::EvalError;
use crate::eval::binary::side::{Known, Side};
use crate::eval::binary::streamed::StreamedJoin;
use crate::eval::parallel::SERIES_COST;
use crate::frame::Frame;
use crate::frame::rows::side_bytes;
use crate::plan::fragment::{Distributed, Entry, Guard};
use crate::plan::residence::Pass;
use crate::plan::{NodeId, NodeKind, Plan};
use crate::stats::Seen;
use std::sync::Arc;

/// The most bytes of the sides that one request carries.
pub const SENT_BYTES_MAX: u64 = 64 << 20;
/// From this cost of the "many" side on one shard, in samples, a join is worth two more rounds.
const LARGE_JOIN_COST: usize = 32 << 10;
/// A series of the "many" side that is sent to the root costs about as much as this many rows of the "one" side that are sent to a shard.
const ROWS_PER_SERIES: u64 = 2;
/// The moved series of one pass take at most this, and a quarter of what the query has left.
const PASS_BYTES_MAX: u64 = 256 << 20;

/// What is known of the shards of a query, if they are several and all can run every kind of round.
#[derive(Clone, Copy, Debug)]
pub struct Spread {
    /// Their number.
    pub shards: usize,
    /// How many of them have no replica on this node.
    pub remote_shards: usize,
    /// Whether memory matters more than time. Every join that can then runs at the shards.
    pub is_frugal: bool,
}

/// One evaluation of a plan.
#[derive(Debug)]
pub struct Rounds {
    root: NodeId,
    spread: Option<Spread>,
    budget: Budget,
    /// The joins whose "one" side is still to be evaluated. This round is for the last one, or else for the root.
    pending: Vec<LargeJoin>,
    earlier: Vec<Earlier>,
    distributed: Arc<Distributed>,
    gather: Gather,
    pass: Option<Pass>,
}

/// What follows a round.
#[derive(Debug)]
pub enum Next {
    /// The shards are asked again.
    Ask(Box<Rounds>),
    /// The value.
    Done(Box<Steps>),
}

#[derive(Clone, Copy, Debug)]
struct LargeJoin {
    aggregation: NodeId,
    /// The series of its "many" side, at least.
    series: u64,
}

/// What a round found out beside the side of a join.
#[derive(Debug)]
pub(super) struct Earlier {
    one: NodeId,
    pub(super) aggregation: NodeId,
    pub(super) beside: Beside,
    pub(super) seen: Seen,
}

/// Returns the aggregations over joins that can be streamed, inner ones first.
fn joins(plan: &Plan) -> impl Iterator<Item = (NodeId, StreamedJoin<'_>)> {
    let nodes = (0..).map(NodeId).zip(&plan.nodes).filter(|(_, node)| node.grid.steps > 0);
    nodes.filter_map(|(id, node)| Some((id, StreamedJoin::below(plan, node)?)))
}

/// Returns a guard for each join whose "many" side goes to the root, with its aggregation.
fn guards(distributed: &Distributed) -> impl Iterator<Item = (NodeId, Guard)> {
    let Distributed { root, fragment, entries } = distributed;
    joins(root).filter_map(|(aggregation, join)| {
        let export = fragment.exports[entries.iter().position(|entry| *entry == Entry::Node(join.many))?];
        let series_max = (LARGE_JOIN_COST / (root.node(join.many).grid.steps + SERIES_COST)) as u64;
        Some((aggregation, Guard { select: fragment.reads_of(export).first()?.0, series_max }))
    })
}

impl Rounds {
    /// Begins with the first round. Without a `spread`, that is the only one.
    #[must_use]
    pub fn new(mut distributed: Distributed, spread: Option<Spread>, budget: &Budget) -> Self {
        let (root, mut pending) = (distributed.root.root, Vec::new());
        match spread {
            Some(Spread { is_frugal: true, .. }) => {
                pending.extend(guards(&distributed).map(|(aggregation, _)| LargeJoin { aggregation, series: u64::MAX }));
                pending.reverse();
            }
            Some(_) => distributed.fragment.guards = guards(&distributed).map(|(_, guard)| guard).collect(),
            None => {}
        }
        let (gather, distributed) = (Gather::new(&distributed, budget), Arc::new(distributed));
        let pass = spread.map(|spread| first_pass(spread, budget));
        let mut rounds = Self { root, spread, budget: budget.clone(), pending, earlier: Vec::new(), distributed, gather, pass };
        if !rounds.pending.is_empty() {
            rounds.begin(rounds.distributed.root.clone());
        }
        rounds
    }

    /// The plan of this round. The shards are asked for its fragment.
    #[must_use]
    pub fn distributed(&self) -> &Arc<Distributed> {
        &self.distributed
    }

    /// The moved series that are asked for.
    #[must_use]
    pub fn pass(&self) -> Option<Pass> {
        self.pass
    }

    /// Whether only moved series are asked for. A workspace whose shards did not change then has nothing to add.
    #[must_use]
    pub fn is_for_moved_series(&self) -> bool {
        self.pass.is_some_and(|pass| pass.first_hash > 0)
    }

    /// Takes the whole answer of one shard.
    ///
    /// # Errors
    /// As [`Gather::add`].
    pub fn add(&mut self, answer: Vec<Frame>) -> Result<(), EvalError> {
        self.gather.add(answer)
    }

    /// Ends the round after all shards have answered. CPU-bound.
    ///
    /// # Errors
    /// As [`Gather::finish`].
    pub fn advance(mut self: Box<Self>) -> Result<Next, EvalError> {
        let distributed = Arc::clone(&self.distributed);
        if !self.gather.large_reads().is_empty() && !distributed.fragment.guards.is_empty() {
            let large = guards(&distributed).zip(self.gather.large_reads()).filter(|((_, guard), series)| **series > guard.series_max);
            self.pending = large.map(|((aggregation, _), series)| LargeJoin { aggregation, series: *series }).collect();
            self.pending.reverse();
            self.begin(distributed.root.clone());
            return Ok(Next::Ask(self));
        }
        self.check()?;
        let next_pass = self.gather.end_pass(&distributed.fragment, self.pass)?;
        self.check()?;
        if self.gather.failure().is_some() && distributed.fragment.has_sides() {
            self.begin(with_kept_sides(&distributed.root));
        } else if next_pass.is_some() {
            self.pass = next_pass;
        } else if let Some(join) = self.pending.pop() {
            let plan = self.with_side(join)?;
            self.begin(plan);
        } else {
            return Ok(Next::Done(Box::new(self.gather.finish_steps(&distributed)?)));
        }
        Ok(Next::Ask(self))
    }

    /// Fails if a shard ran into a limit. After other errors the passes go on, so that the same one of several errors is reported.
    fn check(&self) -> Result<(), EvalError> {
        self.gather.failure().filter(|error| error.is_interruption()).map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Begins the round for the next pending side, or for the root.
    fn begin(&mut self, plan: Plan) {
        let side = |join: &LargeJoin| Some(StreamedJoin::below(&plan, plan.node(join.aggregation))?.one);
        let plan = Plan { root: self.pending.last().and_then(side).unwrap_or(self.root), ..plan };
        let needed = plan.needed();
        self.distributed = Arc::new(Distributed::new(plan));
        self.gather = Gather::new(&self.distributed, &self.budget);
        self.earlier.iter().filter(|earlier| needed[earlier.one.0 as usize]).for_each(|earlier| self.gather.include(earlier));
        self.pass = self.spread.map(|spread| first_pass(spread, &self.budget));
    }

    /// Evaluates the side that this round was for, and returns the plan with it. A side that fails or is ambiguous stays as it was.
    fn with_side(&mut self, LargeJoin { aggregation, series }: LargeJoin) -> Result<Plan, EvalError> {
        let mut plan = self.distributed.root.clone();
        let (one, steps) = (plan.root, plan.node(plan.root).grid.steps);
        let gather = std::mem::replace(&mut self.gather, Gather::new(&self.distributed, &self.budget));
        let evaluated = gather.evaluate(&self.distributed, |root| {
            root.any_order = Some(one);
            root.on_grid(steps, |root| root.vector(one))
        });
        let ((block, seen), beside) = match evaluated {
            Ok(evaluated) => evaluated,
            Err(error) if error.is_interruption() => return Err(error),
            Err(_) => return Ok(plan),
        };
        // Its samples do not count beside those of the result, as they would not on one shard.
        let block = block.hold(&self.budget)?;
        let side = StreamedJoin::below(&plan, plan.node(aggregation)).map(|join| join.side(block, &self.budget)).transpose()?;
        if let Some(Ok(side)) = side {
            let known = if self.is_worth_sending(&plan, &side, series) { Known::Sent } else { Known::Kept };
            plan.nodes[one.0 as usize].kind = NodeKind::Known(known(Arc::new(side)));
            self.earlier.push(Earlier { one, aggregation, beside, seen });
        }
        Ok(plan)
    }

    /// Whether it costs less to send `side` to the shards than to fetch so many series from them.
    fn is_worth_sending(&self, plan: &Plan, side: &Side, series: u64) -> bool {
        let Some(Spread { remote_shards, is_frugal: false, .. }) = self.spread else { return true };
        let sent =
            plan.nodes.iter().filter_map(|node| if let NodeKind::Known(Known::Sent(side)) = &node.kind { Some(&**side) } else { None });
        (side.block.len() * remote_shards) as u64 <= series.saturating_mul(ROWS_PER_SERIES)
            && sent.chain([side]).map(|side| side_bytes(&side.block)).sum::<u64>() <= SENT_BYTES_MAX
    }
}

fn first_pass(spread: Spread, budget: &Budget) -> Pass {
    let bytes_max = (budget.bytes_left() / 4).min(PASS_BYTES_MAX) / spread.shards.max(1) as u64;
    Pass { first_hash: 0, last_hash: u64::MAX, bytes_max: bytes_max.max(1) }
}

/// Returns a plan in which the root computes the joins that this round gave to the shards.
fn with_kept_sides(plan: &Plan) -> Plan {
    let mut kept = plan.clone();
    for (node, _) in kept.nodes.iter_mut().zip(plan.needed()).filter(|(_, is_needed)| *is_needed) {
        if let NodeKind::Known(Known::Sent(side)) = &node.kind {
            node.kind = NodeKind::Known(Known::Kept(Arc::clone(side)));
        }
    }
    kept
}
