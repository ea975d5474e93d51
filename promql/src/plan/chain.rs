//! Chains of binary operators. `a + b + c + …` nests to the left as deep as it is long, so nothing may recurse along all of it.

use super::{NodeId, NodeKind, Plan};

/// Operators of a chain that are evaluated by recursion. A longer chain is evaluated in segments of this length, the first one first.
pub(crate) const SEGMENT_OPERATORS: usize = 32;
/// Nodes of a plan.
pub(crate) const NODES_MAX: usize = 65_536;

impl Plan {
    /// `id` and its left operands, outermost first, for as long as they are binary operators.
    pub(crate) fn chain(&self, id: NodeId) -> impl Iterator<Item = NodeId> {
        let left = |id: &NodeId| if let NodeKind::Binary { left, .. } = self.node(*id).kind { Some(left) } else { None };
        std::iter::successors(Some(id), left).take_while(move |id| left(id).is_some())
    }

    /// The deepest nesting of nodes, where a chain counts as [`SEGMENT_OPERATORS`] levels at most. Operands must precede their operators.
    pub(crate) fn depth(&self) -> usize {
        // For each node, its level and the number of operators above it in its chain.
        let mut levels = vec![(1, 0); self.nodes.len()];
        for (number, node) in self.nodes.iter().enumerate().rev() {
            let (level, above) = levels[number];
            for child in node.kind.children() {
                let continues = matches!(node.kind, NodeKind::Binary { left, right, .. } if left == child && right != child);
                let (level, above) = if continues { (level + usize::from(above < SEGMENT_OPERATORS), above + 1) } else { (level + 1, 0) };
                let known = &mut levels[child.0 as usize];
                if level >= known.0 {
                    *known = (level, above);
                }
            }
        }
        levels.into_iter().map(|(level, _)| level).max().unwrap_or(0)
    }
}
