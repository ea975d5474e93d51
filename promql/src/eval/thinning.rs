//! What a plan asks of the samples of each read, so that a source need not make all of them.

use super::function::Function;
use crate::plan::{Node, NodeId, NodeKind, Plan, RangeInput};
use crate::source::SelectId;
use model::{Gist, Thinning, WindowRow};
use std::collections::HashMap;

/// For each read what all that look at it ask together; none of those of which somebody asks for every sample.
pub(super) fn of_reads(plan: &Plan) -> HashMap<SelectId, Thinning> {
    let gists = gists(plan);
    let mut asked: HashMap<SelectId, Option<Thinning>> = HashMap::new();
    for (id, node) in nodes(plan) {
        // Where the newest sample is enough, storage knows it without any page.
        let Some(select) = node.kind.select().filter(|select| !plan.select(*select).newest_only) else { continue };
        let question = gists.get(&id).and_then(|gist| question(node, *gist, plan.params.lookback_ms));
        let all = asked.entry(select).or_insert_with(|| Some(Thinning::default()));
        *all = all.take().zip(question).map(|(mut all, question)| {
            all.join(question);
            all
        });
    }
    asked.into_iter().filter_map(|(select, thinning)| Some((select, thinning?))).collect()
}

fn nodes(plan: &Plan) -> impl Iterator<Item = (NodeId, &Node)> {
    (0..).map(NodeId).zip(&plan.nodes)
}

/// For each selector what is asked of runs of its samples; none of those of which every sample may matter.
fn gists(plan: &Plan) -> HashMap<NodeId, Gist> {
    // Of a vector the newest sample before each step matters, which is the last of its run.
    let vectors = nodes(plan).filter(|(_, node)| matches!(node.kind, NodeKind::Vector { .. }));
    let mut gists: HashMap<NodeId, Gist> = vectors.map(|(id, _)| (id, Gist::default())).collect();
    for node in &plan.nodes {
        match &node.kind {
            NodeKind::Call { function: Function::Range(function), args } => {
                gists.extend(function.gist().map(|gist| (args[function.range_argument()], gist)));
            }
            NodeKind::Call { function: Function::AbsentOverTime, args } => gists.extend([(args[0], Gist::default())]),
            // It looks at the samples of info series themselves.
            NodeKind::Call { function: Function::Info, args } => drop(gists.remove(&args[1])),
            _ => {}
        }
    }
    gists
}

/// The question of a selector, if it looks at nothing but what lies in its windows.
fn question(node: &Node, gist: Gist, lookback_ms: i64) -> Option<Thinning> {
    let (shift, range_ms) = match node.kind {
        NodeKind::Vector { shift, extended: None, .. } => (shift, lookback_ms),
        NodeKind::Matrix { input: RangeInput::Select(_), range_ms, shift, extended: None, .. } => (shift, range_ms),
        _ => return None,
    };
    let step_ms = if shift.at_ms.is_some() { 0 } else { node.grid.step_ms };
    let windows = WindowRow { first_end_ms: shift.apply(node.grid.start_ms), step_ms, steps: node.grid.steps, range_ms };
    Some(Thinning { gist, windows: vec![windows] })
}
