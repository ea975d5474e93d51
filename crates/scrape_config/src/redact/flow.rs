//! Follows credentials through relabel rules.
//!
//! A label holds a secret if it has the name of a credential, or if rules copy it to such a label. The order of the rules is ignored, which
//! can only hide more.

use super::{MASK, can_be_secret, is_secret_label, text};
use crate::LabelSet;
use model::regex::Regex;
use relabel::{Action, RelabelRule};
use std::collections::BTreeSet;

/// Patterns that say nothing about the value that they match.
const GENERIC_PATTERNS: [&str; 6] = ["(.*)", "(.+)", ".*", ".+", "true", ""];
/// A chain of more copies than this hides every value. It bounds the time to a multiple of the number of rules.
const ROUNDS_MAX: usize = 8;

/// The labels that carry credentials in one list of rules.
#[derive(Debug, Default)]
pub struct SecretFlow {
    /// The labels that are copied to a credential.
    sources: BTreeSet<String>,
    /// The labels that a credential is copied to.
    copies: BTreeSet<String>,
    /// The pattern and the replacement of each `labelmap`.
    renames: Vec<(Regex, String)>,
    is_unbounded: bool,
}

impl SecretFlow {
    /// Analyzes a list of rules.
    #[must_use]
    pub fn of(rules: &[RelabelRule]) -> Self {
        let renames = rules.iter().filter(|rule| rule.action == Action::LabelMap);
        let renames = renames.filter_map(|rule| Some((Regex::anchored(&rule.regex).ok()?, rule.replacement.clone()))).collect();
        let mut flow = Self { renames, ..Self::default() };
        let copying: Vec<&RelabelRule> = rules.iter().filter(|rule| copies_value(rule)).collect();
        for _ in 0..ROUNDS_MAX {
            let known = flow.sources.len() + flow.copies.len();
            for rule in copying.iter().rev() {
                if flow.writes_secret(rule) {
                    flow.sources.extend(rule.source_labels.iter().cloned());
                }
            }
            for rule in &copying {
                if flow.reads_secret(rule) {
                    flow.copies.insert(rule.target_label.clone());
                }
            }
            if known == flow.sources.len() + flow.copies.len() {
                return flow;
            }
        }
        Self { is_unbounded: true, ..flow }
    }

    /// Whether the value of a label is, or can become, a credential.
    #[must_use]
    pub fn holds_secret(&self, name: &str) -> bool {
        let is_known = |name: &str| is_secret_label(name) || self.sources.contains(name);
        let mut names = BTreeSet::from([name.to_owned()]);
        for (pattern, replacement) in &self.renames {
            names.extend(Vec::from_iter(names.iter().filter_map(|name| pattern.expand(name, replacement))));
            if names.len() > ROUNDS_MAX {
                return true;
            }
        }
        self.is_unbounded || names.iter().any(|name| is_known(name))
    }

    /// Whether the field `name` of a rule can contain a credential, or a part of one.
    #[must_use]
    pub fn hides_field(&self, rule: &RelabelRule, name: &str) -> bool {
        match name {
            "regex" => !GENERIC_PATTERNS.contains(&rule.regex.as_str()) && self.reads_secret(rule),
            "replacement" => rule.action == Action::Replace && !is_reference(&rule.replacement) && self.writes_secret(rule),
            "separator" => rule.separator != ";" && copies_value(rule) && self.writes_secret(rule),
            _ => false,
        }
    }

    /// Redacts the labels of a target before or during relabeling.
    #[must_use]
    pub fn discovered(&self, labels: &LabelSet) -> LabelSet {
        let shown = |name: &str, value: &str| if can_be_secret(value) && self.holds_secret(name) { MASK.to_owned() } else { text(value) };
        labels.iter().map(|(name, value)| (name.clone(), shown(name, value))).collect()
    }

    /// A target whose name is computed can be any parameter.
    fn writes_secret(&self, rule: &RelabelRule) -> bool {
        let target = &rule.target_label;
        let is_any_parameter =
            target.split_once('$').is_some_and(|(start, _)| start.starts_with("__param_") || "__param_".starts_with(start));
        is_any_parameter || self.holds_secret(target)
    }

    fn reads_secret(&self, rule: &RelabelRule) -> bool {
        rule.source_labels.iter().any(|name| self.copies.contains(name) || self.holds_secret(name))
    }
}

/// Whether a rule puts the values of its source labels into its target.
fn copies_value(rule: &RelabelRule) -> bool {
    match rule.action {
        Action::Replace => rule.replacement.contains('$'),
        action => matches!(action, Action::Lowercase | Action::Uppercase),
    }
}

/// Whether a replacement is only `$1` or `${1}`.
fn is_reference(replacement: &str) -> bool {
    replacement.strip_prefix('$').is_some_and(|group| group.trim_matches(['{', '}']).parse::<u8>().is_ok())
}
