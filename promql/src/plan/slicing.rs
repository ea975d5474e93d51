//! Decides whether the steps of a range query can be evaluated in slices of time.
//!
//! Slices must give the values, errors and annotations of one evaluation. Prometheus decides a few things over all steps at once,
//! and this module lists them.

use super::{Node, NodeId, NodeKind, Plan, RangeInput};
use crate::ast::{AggregateOp, BinaryOp, Cardinality, ValueType};
use crate::eval::function::Function;
use crate::eval::labels::{TYPE_AND_UNIT, is_metadata, selects_one_name};
use crate::eval::range::RangeFunction;
use crate::source::{Select, SelectId};
use std::collections::BTreeSet;

/// The metadata labels (name, type and unit) of the series of a node, over all steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Metadata {
    /// No series has any.
    Absent,
    /// All series have the same, provided that those of this read have one type and unit.
    OfRead(SelectId),
    /// Two series may differ in nothing else.
    Mixed,
}

impl Plan {
    /// Whether the steps of a vector can be evaluated in slices, provided that each of [`Self::reads_of_one_type`] has one type and unit.
    #[must_use]
    pub fn can_be_sliced(&self) -> bool {
        self.value_type() == ValueType::Vector && self.has_independent_steps()
    }

    /// As [`Self::can_be_sliced`], for slices that are evaluated as queries of their own and are reused for other ranges.
    ///
    /// A subquery whose range is shorter than the step is also evaluated between its windows. No slice would see an error there.
    #[must_use]
    pub fn can_be_cached(&self) -> bool {
        let has_steps_between_windows = |node: &Node| match node.kind {
            NodeKind::Matrix { input: RangeInput::Subquery(inner), range_ms, shift, .. } => {
                let is_selector = matches!(self.node(inner).kind, NodeKind::Vector { extended: None, .. });
                node.grid.steps > 1 && shift.at_ms.is_none() && range_ms < node.grid.step_ms && !is_selector
            }
            _ => false,
        };
        self.has_independent_steps() && !self.nodes.iter().any(has_steps_between_windows)
    }

    /// The reads whose series must all have the same `__type__` and `__unit__` for slices to be exact.
    #[must_use]
    pub fn reads_of_one_type(&self) -> Vec<&Select> {
        let read = |metadata| if let Metadata::OfRead(select) = metadata { Some(select) } else { None };
        let reads: BTreeSet<SelectId> = self.dropped_metadata().into_iter().filter_map(read).collect();
        reads.into_iter().map(|id| self.select(id)).collect()
    }

    fn has_independent_steps(&self) -> bool {
        // With delayed removal, whether a series loses its name depends on all its steps.
        self.params.step_ms > 0
            && !self.params.delayed_name_removal
            && !self.dropped_metadata().contains(&Metadata::Mixed)
            && !self.compares_reset_hints()
            && !self.nodes.iter().any(|node| self.warns_of_extreme_parameter(node))
    }

    /// The metadata that each range function drops. It fails if two series become equal, even if they have no step in common.
    fn dropped_metadata(&self) -> Vec<Metadata> {
        let matches_type = self.selects.iter().flat_map(|select| &select.matchers).any(|m| TYPE_AND_UNIT.contains(&m.name.as_str()));
        let (mut of_nodes, mut dropped) = (Vec::with_capacity(self.nodes.len()), Vec::new());
        for node in &self.nodes {
            let of = |id: NodeId| -> Metadata { of_nodes[id.0 as usize] };
            let metadata = match &node.kind {
                NodeKind::Call { function: Function::Range(function), args } if !function.keeps_name() => {
                    dropped.push(of(args[function.range_argument()]));
                    Metadata::Absent
                }
                // The result has the labels of the matchers.
                NodeKind::Call { function: Function::Absent | Function::AbsentOverTime, .. } if matches_type => Metadata::Mixed,
                NodeKind::Call { function, args } => self.metadata_of_call(*function, args, of),
                kind => self.metadata_of_operator(kind, of),
            };
            of_nodes.push(metadata);
        }
        dropped
    }

    fn metadata_of_call(&self, function: Function, args: &[NodeId], of: impl Fn(NodeId) -> Metadata) -> Metadata {
        use Function as F;
        let sets_metadata = || matches!(&self.node(args[1]).kind, NodeKind::String(name) if is_metadata(&String::from_utf8_lossy(name)));
        match function {
            F::Info => Metadata::Mixed,
            F::LabelReplace | F::LabelJoin | F::HistogramQuantiles if sets_metadata() => Metadata::Mixed,
            F::LabelReplace | F::LabelJoin | F::Sort { .. } | F::SortByLabel { .. } | F::HistogramStatistic(_) => of(args[0]),
            F::Range(function) => of(args[function.range_argument()]),
            _ => Metadata::Absent,
        }
    }

    fn metadata_of_operator(&self, kind: &NodeKind, of: impl Fn(NodeId) -> Metadata) -> Metadata {
        use AggregateOp as A;
        match kind {
            NodeKind::Vector { select, .. } | NodeKind::Matrix { input: RangeInput::Select(select), .. } => {
                if selects_one_name(self.select(*select)) { Metadata::OfRead(*select) } else { Metadata::Mixed }
            }
            NodeKind::Matrix { input: RangeInput::Subquery(inner), .. } | NodeKind::StepInvariant(inner) => of(*inner),
            NodeKind::Aggregate { op: A::CountValues, .. } | NodeKind::Known(_) => Metadata::Mixed,
            NodeKind::Aggregate { op, input, grouping, without, .. } => {
                let keeps_series = matches!(op, A::Topk | A::Bottomk | A::Limitk | A::LimitRatio);
                if keeps_series || *without || grouping.iter().any(|name| is_metadata(name)) { of(*input) } else { Metadata::Absent }
            }
            NodeKind::Binary { op, left, right, matching, return_bool } => {
                let is_filter = op.is_comparison() || matches!(op, BinaryOp::TrimUpper | BinaryOp::TrimLower);
                let keeps_name = op.is_set() || (is_filter && !return_bool);
                let of_both =
                    if (of(*left), of(*right)) == (Metadata::Absent, Metadata::Absent) { Metadata::Absent } else { Metadata::Mixed };
                match matching {
                    Some(by) if by.include.iter().any(|name| is_metadata(name)) => of_both,
                    // A series that stands for a missing one has the matching labels of the other side.
                    Some(by) if keeps_name && (by.fill_left.is_some() || by.fill_right.is_some()) => of_both,
                    _ if !keeps_name => Metadata::Absent,
                    _ if *op == BinaryOp::Or => of_both,
                    Some(by) if by.cardinality == Cardinality::OneToMany => of(*right),
                    None if self.node(*left).value_type == ValueType::Scalar => of(*right),
                    _ => of(*left),
                }
            }
            NodeKind::Number(_) | NodeKind::String(_) | NodeKind::Negate(_) | NodeKind::Call { .. } => Metadata::Absent,
        }
    }

    /// Whether histograms are added whose reset hints were detected on reading. The hint of the first histogram of a window depends on
    /// the steps before it (`eval::resets`), and adding histograms with conflicting hints gives a warning.
    fn compares_reset_hints(&self) -> bool {
        use RangeFunction as R;
        let mut has_hints: Vec<bool> = Vec::with_capacity(self.nodes.len());
        for node in &self.nodes {
            let of = |id: &NodeId| has_hints[id.0 as usize];
            let of_input = node.kind.children().iter().any(of);
            let (compares, passes_on) = match &node.kind {
                NodeKind::Vector { detects_resets, extended, .. } | NodeKind::Matrix { detects_resets, extended, .. } => {
                    (*detects_resets && extended.is_some(), *detects_resets)
                }
                NodeKind::Call { function: Function::Range(R::Sum | R::Avg), .. }
                | NodeKind::Aggregate { op: AggregateOp::Sum | AggregateOp::Avg, .. } => (of_input, false),
                NodeKind::Call { function: Function::Range(R::First | R::Last), .. } => (false, of_input),
                NodeKind::Call { function: Function::Range(_) | Function::HistogramStatistic(_), .. } => (false, false),
                NodeKind::Binary { op: BinaryOp::Add | BinaryOp::Sub, left, right, .. } => (of(left) && of(right), of_input),
                _ => (false, of_input),
            };
            if compares {
                return true;
            }
            has_hints.push(passes_on);
        }
        false
    }

    /// Whether a node's warning about an invalid parameter names the least or greatest value of all steps.
    fn warns_of_extreme_parameter(&self, node: &Node) -> bool {
        let NodeKind::Aggregate { op: AggregateOp::Quantile | AggregateOp::LimitRatio, param: Some(param), .. } = node.kind else {
            return false;
        };
        node.grid.steps > 1 && !matches!(self.node(param).kind, NodeKind::Number(_) | NodeKind::StepInvariant(_))
    }
}

#[cfg(test)]
mod tests {
    use crate::{Options, Plan, QueryParams, parse_with};

    fn plan(text: &str) -> Plan {
        Plan::new(&parse_with(text, Options::ALL).expect(text), QueryParams::range(0, 36_000_000, 600_000)).expect(text)
    }

    #[test]
    fn steps_are_independent_unless_something_is_decided_over_the_whole_range() {
        for text in [
            "sum by (job) (rate(a[5m]))",
            "a or b",
            "-{job=\"x\"} * 2",
            "last_over_time({job=\"x\"}[5m])",
            "max_over_time((a / b)[2h:1h])",
            "max_over_time((rate(a[5m]) or rate(b[5m]) or vector(0))[2h:1h])",
            "max_over_time((a > 0 unless b)[2h:1h])",
            "max_over_time(label_replace(a, \"x\", \"\", \"\", \"\")[2h:1h])",
            "max_over_time(a[5m:1m])",
            "histogram_count(a) + histogram_count(b)",
            "histogram_count(sum(rate(a[5m])) + rate(b[5m]))",
            "histogram_quantile(0.5, a + b)",
            "quantile(1 / 2, a)",
        ] {
            assert!(plan(text).can_be_sliced() && plan(text).can_be_cached(), "{text}");
        }
        for text in [
            "rate({job=\"x\"}[5m])",
            "max_over_time((a or b)[2h:1h])",
            "max_over_time((a or vector(0))[2h:1h])",
            "max_over_time((1 < {job=\"x\"})[2h:1h])",
            "max_over_time((a > on (x) group_right () {job=\"x\"})[2h:1h])",
            "max_over_time((a * on (x) group_left (__name__) {job=\"x\"})[2h:1h])",
            "max_over_time(topk(1, {job=\"x\"})[2h:1h])",
            "max_over_time(label_replace(a, \"__name__\", \"$1\", \"x\", \"(.*)\")[2h:1h])",
            "histogram_count(a + b)",
            "histogram_sum(sum(2 * last_over_time(a[5m])))",
            "histogram_avg(sum_over_time(a[5m]))",
            "quantile(scalar(b), a)",
            "limit_ratio(time(), a)",
        ] {
            assert!(!plan(text).can_be_sliced() && !plan(text).can_be_cached(), "{text}");
        }
        let sparse = plan("max_over_time((a / on () b)[5m:1m])");
        assert!(sparse.can_be_sliced() && !sparse.can_be_cached());
    }

    #[test]
    fn only_reads_whose_metadata_a_range_function_drops_need_one_type() {
        let names = |text: &str| plan(text).reads_of_one_type().iter().map(|read| read.matchers[0].value.clone()).collect::<Vec<_>>();
        assert_eq!(names("rate(a[5m]) / abs(b) + max_over_time((c > d)[1h:]) + last_over_time(e[5m]) + rate(sum(f)[1h:])"), ["a", "c"]);
    }
}
