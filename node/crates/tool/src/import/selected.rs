//! Applies `--match`, and explains a selector that has selected nothing.

use std::cell::RefCell;

use model::labels::METRIC_NAME;
use model::{Labels, MatchOp, Matcher};

use super::LabelArgs;
use crate::transfer::{Progress, Selection};

/// A selector that has matched no series so far.
#[derive(Debug)]
struct Unused<'a> {
    matchers: &'a [Matcher],
    /// A series of the source, if possible of the selected metric.
    example: Option<Labels>,
}

/// A selection that remembers which of its selectors have matched.
#[derive(Debug)]
pub(super) struct Selected<'a> {
    pub(super) selection: &'a Selection,
    unused: RefCell<Vec<Unused<'a>>>,
}

impl<'a> Selected<'a> {
    pub(super) fn new(selection: &'a Selection) -> Self {
        Self { selection, unused: RefCell::new(selection.given().iter().map(|matchers| Unused { matchers, example: None }).collect()) }
    }

    pub(super) fn matches(&self, labels: &Labels) -> bool {
        self.unused.borrow_mut().retain_mut(|unused| {
            let names_metric = |matcher: &Matcher| matcher.name == METRIC_NAME && matcher.matches_labels(labels);
            if unused.example.is_none() || unused.matchers.iter().any(names_metric) {
                unused.example = Some(labels.clone());
            }
            !unused.matchers.iter().all(|matcher| matcher.matches_labels(labels))
        });
        self.selection.matches(labels)
    }

    /// Warns of each selector that has matched nothing.
    pub(super) fn warn_unused(&self, labels: &LabelArgs, progress: &Progress) {
        for Unused { matchers, example } in &*self.unused.borrow() {
            let selector = matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let mistake = matchers.iter().find_map(|matcher| mistake(matcher, labels)).unwrap_or_else(|| match example {
                Some(example) => format!("a series of the source is {example}"),
                None => "check its names and values, and --start and --end".to_owned(),
            });
            progress.warn(format_args!("--match {{{selector}}} selects no series; {mistake}"));
        }
    }
}

fn mistake(matcher: &Matcher, labels: &LabelArgs) -> Option<String> {
    let name = matcher.name.as_str();
    if matcher.op == MatchOp::Equal && matcher.value.contains(['*', '|']) {
        Some(format!("= compares the value of {name} as text, and a regular expression needs =~"))
    } else if labels.changes.iter().any(|(added, value)| added == name && !value.is_empty()) {
        Some(format!("--label adds {name} only after the series are selected"))
    } else if labels.is_external_replica(name) {
        Some(format!("the replica label {name} of a block is removed before the series are selected"))
    } else {
        None
    }
}
