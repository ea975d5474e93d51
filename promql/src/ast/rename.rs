//! Gives a label another name throughout an expression.

use super::{Expr, ExprKind};
use std::cell::Cell;

impl Expr {
    /// Replaces the label name `from` by `to` in matchers, groupings, vector matchings and the arguments that name a label. Returns
    /// whether any of them has it.
    pub fn rename_label(&mut self, from: &str, to: &str) -> bool {
        let is_found = Cell::new(false);
        let rename = |name: &mut String| {
            if name == from {
                to.clone_into(name);
                is_found.set(true);
            }
        };
        // A chain of operators can be too long for recursion.
        let mut pending = vec![self];
        while let Some(expr) = pending.pop() {
            match &mut expr.kind {
                ExprKind::Number { .. } => {}
                ExprKind::String(text) if text == from.as_bytes() => {
                    *text = to.into();
                    is_found.set(true);
                }
                ExprKind::String(_) => {}
                ExprKind::Vector(selector) | ExprKind::Matrix { selector, .. } => {
                    selector.matchers.iter_mut().for_each(|matcher| rename(&mut matcher.name));
                }
                ExprKind::Subquery(subquery) => pending.push(&mut subquery.expr),
                ExprKind::Aggregate(aggregate) => {
                    aggregate.grouping.iter_mut().for_each(rename);
                    pending.extend(aggregate.param.iter_mut().chain([&mut aggregate.expr]));
                }
                ExprKind::Call { function, args } => {
                    let name = function.name;
                    pending.extend(args.iter_mut().enumerate().filter(|(at, _)| !is_text(name, *at)).map(|(_, arg)| arg));
                }
                ExprKind::Unary { expr: inner, .. } | ExprKind::Paren(inner) => pending.push(inner),
                ExprKind::Binary(binary) => {
                    let binary = &mut **binary;
                    binary
                        .matching
                        .iter_mut()
                        .flat_map(|matching| matching.labels.iter_mut().chain(&mut matching.include))
                        .for_each(rename);
                    pending.extend([&mut binary.left, &mut binary.right]);
                }
            }
        }
        is_found.get()
    }
}

/// Whether an argument is a string that names no label: a replacement, a regular expression or a separator.
fn is_text(function: &str, position: usize) -> bool {
    matches!((function, position), ("label_replace", 2 | 4) | ("label_join", 2))
}

#[cfg(test)]
mod tests {
    use crate::{Options, parse_with};
    use proptest::prelude::*;

    /// `NAME` stands where a label is named, and `old` where the same word means something else.
    fn template() -> impl Strategy<Value = String> {
        let forms = [
            "sum by (NAME, job) (X)",
            "topk without (NAME) (3, X)",
            "count_values('NAME', X)",
            "label_replace(X, ('NAME'), 'old', 'NAME', 'old')",
            "label_join(X, 'NAME', 'old', 'job', 'NAME')",
            "sort_by_label(X, 'job', 'NAME')",
            "histogram_quantiles(X, 'NAME', 0.5)",
            "info(X, {NAME='a'})",
            "max_over_time((X)[5m:])",
            "-(X) * on (NAME) old",
            "old / ignoring (job) group_left (NAME) (X)",
        ];
        let selectors = prop::sample::select(vec!["old{NAME!='old'}", "rate(old{'NAME'=~'.+'}[5m])"]).prop_map(str::to_owned);
        selectors.prop_recursive(4, 16, 1, move |inner| {
            (prop::sample::select(forms.to_vec()), inner).prop_map(|(form, x)| form.replace('X', &x))
        })
    }

    proptest! {
        #[test]
        fn a_renamed_expression_is_the_one_that_was_written_with_the_new_name(template in template()) {
            let parsed = |name: &str| parse_with(&template.replace("NAME", name), Options::ALL).unwrap();
            let mut renamed = parsed("old");
            prop_assert!(renamed.rename_label("old", "new") && !renamed.rename_label("old", "new"));
            prop_assert_eq!(renamed, parsed("new"));
        }
    }
}
