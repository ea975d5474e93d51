//! Finds the queries whose text refers to the bounds of their range. `Plan::can_be_cached` covers what else ties their steps together.

use promql::ast::{At, Duration, Expr, ExprKind, VectorSelector};

/// Functions that look at the bounds of the query, or at all of its series at once. Sorting warns if the range has any length.
const WHOLE_RANGE_FUNCTIONS: [&str; 9] =
    ["end", "info", "range", "sort", "sort_by_label", "sort_by_label_desc", "sort_desc", "start", "step"];

/// Levels of operators that are looked at; what nests deeper is simply not kept.
const DEPTH_MAX: usize = 200;

/// Whether each step means the same in a query over another range.
#[must_use]
pub(super) fn is_eligible(expr: &Expr) -> bool {
    ignores_bounds(expr, 0)
}

fn ignores_bounds(expr: &Expr, depth: usize) -> bool {
    if depth > DEPTH_MAX {
        return false;
    }
    let below = |expr: &Expr| ignores_bounds(expr, depth + 1);
    match &expr.kind {
        ExprKind::Number { .. } | ExprKind::String(_) => true,
        ExprKind::Vector(selector) => is_fixed_selector(selector),
        ExprKind::Matrix { selector, range } => is_fixed_selector(selector) && is_fixed(range),
        ExprKind::Paren(expr) | ExprKind::Unary { expr, .. } => below(expr),
        ExprKind::Subquery(subquery) => {
            let fixed = is_fixed(&subquery.range) && is_fixed(&subquery.offset) && subquery.step.as_ref().is_none_or(is_fixed);
            fixed && is_fixed_time(subquery.at) && below(&subquery.expr)
        }
        ExprKind::Call { function, args } => !WHOLE_RANGE_FUNCTIONS.contains(&function.name) && args.iter().all(below),
        ExprKind::Aggregate(aggregate) => below(&aggregate.expr) && aggregate.param.as_ref().is_none_or(below),
        ExprKind::Binary(binary) => below(&binary.left) && below(&binary.right),
    }
}

fn is_fixed(duration: &Duration) -> bool {
    matches!(duration, Duration::Fixed(_))
}

fn is_fixed_time(at: Option<At>) -> bool {
    !matches!(at, Some(At::Start | At::End))
}

fn is_fixed_selector(selector: &VectorSelector) -> bool {
    is_fixed(&selector.offset) && is_fixed_time(selector.at) && selector.extended.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_depends_on_the_bounds_of_the_range_is_not_cut() {
        let cut = |text: &str| is_eligible(&promql::parse_with(text, promql::Options::ALL).unwrap());
        for text in [
            "up",
            "sum by (job) (rate(http_requests_total[5m]))",
            "a / on (x) group_left (y) b",
            "max_over_time(sum(rate(a[5m]))[30m:1m] offset 1d)",
            "a @ 1000",
            "topk(3, {job=\"x\"})",
            "label_replace(a, \"b\", \"$1\", \"c\", \"(.*)\")",
            "time() - a",
        ] {
            assert!(cut(text), "{text}");
        }
        for text in [
            "a @ end()",
            "max_over_time(a[5m:1m] @ start())",
            "time() - start()",
            "topk(step(), a)",
            "-sort_desc(a)",
            "rate(a[step()])",
            "rate(a[5m] smoothed)",
        ] {
            assert!(!cut(text), "{text}");
        }
    }
}
