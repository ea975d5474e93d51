//! Applies `--match`, and explains a selector or a `--replica-label` that has matched nothing.

use std::cell::RefCell;
use std::collections::BTreeSet;

use model::labels::METRIC_NAME;
use model::{Labels, MatchOp, Matcher};

use super::labels::{LabelArgs, is_usual_replica};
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
    /// The names of `--replica-label` that no block or series has had so far.
    unused_replicas: RefCell<Vec<String>>,
    /// The usual replica labels that were seen while one of those was unused.
    usual_replicas: RefCell<BTreeSet<String>>,
}

impl<'a> Selected<'a> {
    pub(super) fn new(selection: &'a Selection, labels: &LabelArgs) -> Self {
        Self {
            selection,
            unused: RefCell::new(selection.given().iter().map(|matchers| Unused { matchers, example: None }).collect()),
            unused_replicas: RefCell::new(labels.replica_labels.iter().filter(|name| !name.is_empty()).cloned().collect()),
            usual_replicas: RefCell::default(),
        }
    }

    /// Notes the replica labels of a block or a series.
    pub(super) fn note_replicas(&self, labels: &Labels) {
        let mut unused = self.unused_replicas.borrow_mut();
        unused.retain(|name| labels.get(name).is_none());
        if !unused.is_empty() {
            let usual = labels.iter().filter(|(name, _)| is_usual_replica(name));
            self.usual_replicas.borrow_mut().extend(usual.map(|(name, _)| name.to_owned()));
        }
    }

    pub(super) fn matches(&self, labels: &Labels) -> bool {
        self.note_replicas(labels);
        self.unused.borrow_mut().retain_mut(|unused| {
            let names_metric = |matcher: &Matcher| matcher.name == METRIC_NAME && matcher.matches_labels(labels);
            if unused.example.is_none() || unused.matchers.iter().any(names_metric) {
                unused.example = Some(labels.clone());
            }
            !unused.matchers.iter().all(|matcher| matcher.matches_labels(labels))
        });
        self.selection.matches(labels)
    }

    /// Warns of each selector and replica label that has matched nothing.
    pub(super) fn warn_unused(&self, labels: &LabelArgs, progress: &Progress) {
        for Unused { matchers, example } in &*self.unused.borrow() {
            let selector = matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let mistake = matchers.iter().find_map(|matcher| mistake(matcher, labels)).unwrap_or_else(|| match example {
                Some(example) => format!("a series of the source is {example}"),
                None => "check its names and values, and --start and --end".to_owned(),
            });
            progress.warn(format_args!("--match {{{selector}}} selects no series; {mistake}"));
        }
        let usual = self.usual_replicas.borrow();
        let kept: Vec<&str> = usual.iter().map(String::as_str).filter(|name| !labels.is_external_replica(name)).collect();
        let advice = match kept.join(",") {
            names if names.is_empty() => "check its spelling".to_owned(),
            names => format!("the source has {names}, whose replicas stay separate series"),
        };
        for name in &*self.unused_replicas.borrow() {
            progress.warn(format_args!("--replica-label {name} matches no label of a block or series; {advice}"));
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
