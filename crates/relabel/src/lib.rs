//! Relabel and drop rules with the meaning that Prometheus gives `write_relabel_configs`: a pure function from labels to labels.
//!
//! | module | holds |
//! |---|---|
//! | [`compile`] | what is wrong with a rule, and rules ready to be applied |
//! | `edit` | the labels of a series while rules change them |
//! | `rule` | a rule as it is written and stored |

pub mod compile;
mod edit;
mod generated;
mod rule;

pub use compile::RulesError;
pub use edit::Edited;
pub use generated::DROP_MARK;
pub use rule::{Action, RelabelRule};

use compile::Step;
use md5::{Digest, Md5};
use model::regex::Regex;
use std::borrow::Cow;
use std::sync::OnceLock;

/// The labels that rules may set in one series, including those that a later rule removes.
const SET_LABELS_MAX: usize = 2048;
const SET_BYTES_MAX: usize = 4 << 20;
/// The rules in one list of a scrape job.
const JOB_RULES_MAX: usize = 1000;

/// Rules, ready to be applied.
#[derive(Debug, Default)]
pub struct Relabel {
    steps: Vec<Step>,
    fingerprint: u64,
}

/// What rules made of a series.
#[derive(Debug)]
pub enum Relabelled<'a> {
    /// It is not to be stored.
    Dropped,
    /// It keeps its labels.
    Unchanged,
    /// It has these labels.
    Changed(Edited<'a>),
}

impl Relabel {
    /// No rules.
    pub const NONE: &'static Self = &Self { steps: Vec::new(), fingerprint: 0 };

    /// Makes rules ready.
    ///
    /// # Errors
    /// One of them is none, or they are too many.
    pub fn new(rules: &[RelabelRule]) -> Result<Self, RulesError> {
        Ok(Self { steps: compile::steps(rules, compile::RULES_MAX)?, fingerprint: compile::fingerprint(rules) })
    }

    /// Compiles the rules of a scrape job, which may have more than a workspace.
    ///
    /// # Errors
    /// A rule is invalid, or there are too many.
    pub fn of_job(rules: &[RelabelRule]) -> Result<Self, RulesError> {
        Ok(Self { steps: compile::steps(rules, JOB_RULES_MAX)?, fingerprint: compile::fingerprint(rules) })
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Tells these rules from others; 0 if there is none.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Applies the rules to labels that are sorted, each name once and no value empty.
    ///
    /// Returns `None` if the labels grow far beyond what can be stored: each rule can multiply their size or their number.
    #[must_use]
    pub fn apply<'a>(&self, labels: &'a [(&'a str, &'a str)]) -> Option<Relabelled<'a>> {
        self.apply_within(labels, SET_LABELS_MAX, SET_BYTES_MAX)
    }

    /// Does the same with other limits.
    ///
    /// Returns `None` if the rules set more than `count_max` labels or `bytes_max` bytes, or if one rule could build that many bytes.
    #[must_use]
    pub fn apply_within<'a>(&self, labels: &'a [(&'a str, &'a str)], count_max: usize, bytes_max: usize) -> Option<Relabelled<'a>> {
        let mut edited = Edited::new(labels);
        for step in &self.steps {
            if step.built_bytes_max(&edited) > bytes_max {
                return None;
            }
            if !step.apply(&mut edited) {
                return Some(Relabelled::Dropped);
            }
            if edited.has_set_more_than(count_max, bytes_max) {
                return None;
            }
        }
        Some(if edited.is_edited() { Relabelled::Changed(edited) } else { Relabelled::Unchanged })
    }
}

impl Step {
    /// An upper bound of the text that the rule builds, apart from copies of values.
    fn built_bytes_max(&self, labels: &Edited<'_>) -> usize {
        let references = |template: &str| template.matches('$').count();
        match self {
            Self::Match { source, .. } | Self::Equal { source, .. } | Self::HashMod { source, .. } | Self::Case { source, .. } => {
                source.bytes(labels)
            }
            Self::Replace { source, target, replacement, .. } => {
                source.bytes(labels).saturating_mul((references(target) + references(replacement)).max(1))
            }
            Self::LabelMap { replacement, .. } => {
                let references = references(replacement);
                labels.iter().map(|(name, _)| name.len().saturating_mul(references) + replacement.len()).fold(0, usize::saturating_add)
            }
            Self::LabelNames { .. } => 0,
        }
    }

    /// Applies one rule; false if the series is to be dropped.
    fn apply(&self, labels: &mut Edited<'_>) -> bool {
        match self {
            Self::Match { source, regex, keeps } => return regex.is_match(&source.value(labels)) == *keeps,
            Self::Equal { source, target, keeps } => return (source.value(labels) == labels.get(target)) == *keeps,
            Self::Replace { source, regex, target, replacement } => {
                let found = replaced(regex, &source.value(labels), target, replacement);
                if let Some((target, value)) = found.filter(|(target, _)| !target.is_empty()) {
                    labels.set(&target, value.into_owned());
                }
            }
            Self::HashMod { source, target, modulus } => {
                let hash = Md5::digest(source.value(labels).as_bytes());
                let last = hash.iter().skip(8).fold(0u64, |number, byte| number << 8 | u64::from(*byte));
                labels.set(target, (last % modulus).to_string());
            }
            Self::Case { source, target, is_upper } => {
                let value = source.value(labels).chars().map(if *is_upper { upper } else { lower }).collect();
                labels.set(target, value);
            }
            Self::LabelMap { regex, replacement } => {
                let mapped = |(name, value): (&str, &str)| Some((regex.expand(name, replacement)?, value.to_owned()));
                // As they are now: what is set here is not mapped in turn.
                let copies: Vec<_> = labels.iter().filter_map(mapped).filter(|(name, _)| !name.is_empty()).collect();
                copies.into_iter().for_each(|(name, value)| labels.set(&name, value));
            }
            Self::LabelNames { regex, keeps } => labels.retain(|name| regex.is_match(name) == *keeps),
        }
        true
    }
}

/// Name and value that a matching rule sets.
fn replaced<'r>(regex: &Regex, value: &str, target: &'r str, replacement: &'r str) -> Option<(Cow<'r, str>, Cow<'r, str>)> {
    // Where nothing refers to a group, whether it matches is enough: most patterns tell that without their engine.
    if !target.contains('$') && !replacement.contains('$') {
        return regex.is_match(value).then_some((target.into(), replacement.into()));
    }
    let target: Cow<'r, str> = if target.contains('$') { regex.expand(value, target)?.into() } else { target.into() };
    Some((target, regex.expand(value, replacement)?.into()))
}

/// Go's mapping of one character to one, where Unicode has a longer one for some.
fn lower(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

fn upper(c: char) -> char {
    let mut mapped = c.to_uppercase();
    match (mapped.next(), mapped.next()) {
        (Some(only), None) => only,
        _ => c,
    }
}

/// Rules that are made ready when they are first needed.
#[derive(Debug, Default)]
pub struct LazyRelabel {
    rules: Vec<RelabelRule>,
    ready: OnceLock<Result<Relabel, RulesError>>,
}

impl LazyRelabel {
    /// Keeps rules as they were written.
    #[must_use]
    pub fn new(rules: Vec<RelabelRule>) -> Self {
        Self { rules, ready: OnceLock::new() }
    }

    /// Whether [`LazyRelabel::get`] has nothing to do.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.rules.is_empty() || self.ready.get().is_some()
    }

    /// The rules; the first call may take a while.
    ///
    /// # Errors
    /// This binary cannot read what another one has let in.
    pub fn get(&self) -> Result<&Relabel, &RulesError> {
        self.ready.get_or_init(|| Relabel::new(&self.rules)).as_ref()
    }
}
