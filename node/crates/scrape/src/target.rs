//! From discovered labels to a target.

use crate::LabelSet;
use crate::discovery::TargetGroup;
use crate::job::Job;
use meta::ingest::RelabelRule;
use serde::{Deserialize, Serialize};

/// A target that relabeling has kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The labels before relabeling.
    pub discovered: LabelSet,
    /// The final labels, without those that start with `__`.
    pub labels: LabelSet,
    /// The URL, with its parameters.
    pub url: String,
    /// The interval, more than 0.
    pub interval_ms: i64,
    /// The timeout, at most the interval.
    pub timeout_ms: i64,
}

/// The targets of one job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Targets {
    /// The kept targets, without duplicates, sorted by labels and URL.
    pub active: Vec<Target>,
    /// The discovered labels of the first dropped targets.
    pub dropped: Vec<LabelSet>,
    /// The number of all dropped targets.
    pub dropped_count: u64,
    /// Why the first invalid targets are invalid.
    pub errors: Vec<String>,
}

/// What one rule made of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelabelStep {
    /// The rule.
    pub rule: RelabelRule,
    /// The labels after the rule.
    pub output: LabelSet,
    /// Whether the target is still kept.
    pub is_kept: bool,
}

/// Relabels the targets that were discovered for `job`.
pub fn targets<'a>(_job: &Job, _groups: impl IntoIterator<Item = &'a TargetGroup>) -> Targets {
    unimplemented!("SKELETON config")
}

/// Applies the rules of `job` to the `discovered` labels of a target, one at a time.
#[must_use]
pub fn relabel_steps(_job: &Job, _discovered: &LabelSet) -> Vec<RelabelStep> {
    unimplemented!("SKELETON config")
}
