//! Judges rules as Prometheus judges them when it reads its configuration, and makes them ready.

use super::Edited;
use crate::{Action, RelabelRule};
use model::limits::SHORT_REGEX_BYTES_MAX;
use model::regex::{Regex, RegexError, check_length};
use std::borrow::Cow;
use xxhash_rust::xxh3::xxh3_64;

/// Rules of one workspace.
pub const RULES_MAX: usize = 100;
/// Bytes of all that is written in them.
pub const RULES_BYTES_MAX: usize = 1 << 20;
/// Bytes of one compiled short pattern: every node keeps those of all workspaces.
const PROGRAM_BYTES_MAX: usize = 512 << 10;

/// Why rules cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    /// Too many rules, or over [`RULES_BYTES_MAX`].
    #[error("{count} rules of {bytes} bytes exceed the limit of {count_max} rules or {RULES_BYTES_MAX} bytes")]
    TooMany {
        /// Rules.
        count: usize,
        /// The limit of rules.
        count_max: usize,
        /// Bytes of all that is written in them.
        bytes: usize,
    },
    /// One of them is none.
    #[error("rule {number}: {fault}")]
    Rule {
        /// Which, from 1.
        number: usize,
        /// What is wrong with it.
        fault: Fault,
    },
}

/// What is wrong with a rule, in Prometheus's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// `hashmod` by 0.
    #[error("relabel configuration for hashmod requires non-zero modulus")]
    Modulus,
    /// Nothing to set or to compare with.
    #[error("relabel configuration for {0} action requires 'target_label' value")]
    Target(Action),
    /// A replacement that would not be used.
    #[error("'replacement' can not be set for {0} action")]
    Unused(Action),
    /// A replacement that is no label name.
    #[error("\"\" is invalid 'replacement' for {0} action")]
    Replacement(Action),
    /// More than `keepequal` and `dropequal` look at.
    #[error("{0} action requires only 'source_labels' and `target_label`, and no other fields")]
    OnlyLabels(Action),
    /// More than `labeldrop` and `labelkeep` look at.
    #[error("{0} action requires only 'regex', and no other fields")]
    OnlyRegex(Action),
    /// The pattern.
    #[error(transparent)]
    Regex(#[from] RegexError),
}

/// Where a rule takes its text from.
#[derive(Clone, Debug)]
pub(super) struct Source {
    labels: Vec<String>,
    separator: String,
}

impl Source {
    /// An upper bound of the length of [`Self::value`].
    pub(super) fn bytes(&self, labels: &Edited<'_>) -> usize {
        self.labels.iter().map(|name| labels.get(name).len() + self.separator.len()).sum()
    }

    /// The values of the labels, joined.
    pub(super) fn value<'l>(&self, labels: &'l Edited<'_>) -> Cow<'l, str> {
        match self.labels.as_slice() {
            [] => "".into(),
            [only] => labels.get(only).into(),
            several => several.iter().map(|name| labels.get(name)).collect::<Vec<_>>().join(self.separator.as_str()).into(),
        }
    }
}

/// A rule that is ready.
#[derive(Debug)]
pub(super) enum Step {
    Match { source: Source, regex: Regex, keeps: bool },
    Equal { source: Source, target: String, keeps: bool },
    Replace { source: Source, regex: Regex, target: String, replacement: String },
    HashMod { source: Source, target: String, modulus: u64 },
    Case { source: Source, target: String, is_upper: bool },
    LabelMap { regex: Regex, replacement: String },
    LabelNames { regex: Regex, keeps: bool },
}

pub(super) fn steps(rules: &[RelabelRule], count_max: usize) -> Result<Vec<Step>, RulesError> {
    let (count, bytes) = (rules.len(), rules.iter().map(RelabelRule::text_bytes).sum());
    if count > count_max || bytes > RULES_BYTES_MAX {
        return Err(RulesError::TooMany { count, count_max, bytes });
    }
    let of = |(at, rule): (usize, &RelabelRule)| step(rule).map_err(|fault| RulesError::Rule { number: at + 1, fault });
    rules.iter().enumerate().map(of).collect()
}

/// Checks new rules against this node's limit on regular expressions. Stored rules are not checked: another node may have accepted them.
///
/// # Errors
/// The first rule whose pattern is too long.
pub fn check_lengths(rules: &[RelabelRule], regex_bytes_max: usize) -> Result<(), RulesError> {
    (1..).zip(rules).try_for_each(|(number, rule)| {
        check_length(rule.regex.as_bytes(), regex_bytes_max).map_err(|error| RulesError::Rule { number, fault: error.into() })
    })
}

/// Tells rules from others; 0 for none.
pub(super) fn fingerprint(rules: &[RelabelRule]) -> u64 {
    if rules.is_empty() { 0 } else { serde_json::to_vec(rules).map_or(1, |written| xxh3_64(&written).max(1)) }
}

fn step(rule: &RelabelRule) -> Result<Step, Fault> {
    check(rule)?;
    let RelabelRule { source_labels, separator, regex, modulus, target_label, replacement, action } = rule.clone();
    let (source, target) = (Source { labels: source_labels, separator }, target_label);
    // Compiled in any case, so that what is no pattern is refused.
    let regex = Regex::anchored_within(&regex, PROGRAM_BYTES_MAX)?;
    // A short pattern is accepted as before feature level 8, and its groups are compiled on first use.
    let with_groups = |regex: Regex| if rule.regex.len() > SHORT_REGEX_BYTES_MAX { regex.with_groups() } else { Ok(regex) };
    Ok(match action {
        Action::Keep | Action::Drop => Step::Match { source, regex, keeps: action == Action::Keep },
        Action::KeepEqual | Action::DropEqual => Step::Equal { source, target, keeps: action == Action::KeepEqual },
        Action::Replace => Step::Replace { source, regex: with_groups(regex)?, target, replacement },
        Action::HashMod => Step::HashMod { source, target, modulus },
        Action::Lowercase | Action::Uppercase => Step::Case { source, target, is_upper: action == Action::Uppercase },
        Action::LabelMap => Step::LabelMap { regex: with_groups(regex)?, replacement },
        Action::LabelDrop | Action::LabelKeep => Step::LabelNames { regex, keeps: action == Action::LabelKeep },
    })
}

fn check(rule: &RelabelRule) -> Result<(), Fault> {
    use Action::{DropEqual, HashMod, KeepEqual, LabelDrop, LabelKeep, LabelMap, Lowercase, Replace, Uppercase};
    let (action, default) = (rule.action, RelabelRule::default());
    if action == HashMod && rule.modulus == 0 {
        return Err(Fault::Modulus);
    }
    if matches!(action, Replace | HashMod | Lowercase | Uppercase | KeepEqual | DropEqual) && rule.target_label.is_empty() {
        return Err(Fault::Target(action));
    }
    let is_plain = rule.replacement == default.replacement;
    if matches!(action, Lowercase | Uppercase | KeepEqual | DropEqual) && !is_plain {
        return Err(Fault::Unused(action));
    }
    if action == LabelMap && rule.replacement.is_empty() {
        return Err(Fault::Replacement(action));
    }
    let is_bare = is_plain && rule.modulus == 0 && rule.separator == default.separator;
    if matches!(action, KeepEqual | DropEqual) && !(is_bare && rule.regex == default.regex) {
        return Err(Fault::OnlyLabels(action));
    }
    if matches!(action, LabelDrop | LabelKeep) && !(is_bare && rule.source_labels.is_empty() && rule.target_label.is_empty()) {
        return Err(Fault::OnlyRegex(action));
    }
    Ok(())
}
