//! Recording and alerting rules: their files, and what an evaluation makes of a query's result.
//!
//! The caller parses and runs PromQL, keeps the clock, and stores samples and state.
//!
//! | module | holds |
//! |---|---|
//! | `group` | groups and rules, slots, identity across edits, dependencies |
//! | `file`, `error` | reading and validating rule files |
//! | `emit`, `edit` | writing groups as YAML; changing one group in the text of a file |
//! | `recording` | the samples of a recording rule |
//! | `expand` | the labels and annotations of alerts |
//! | `state` | the alerts of a rule, and changes to them |
//! | `room` | what alerts take, and what is left out for lack of room |
//! | `late` | what Alertmanager is told about alerts that fire late |
//! | `transition` | the evaluation of an alerting rule; `ALERTS` and `ALERTS_FOR_STATE` |

mod edit;
mod emit;
mod error;
mod expand;
mod file;
mod group;
mod late;
mod recording;
mod room;
mod state;
#[cfg(test)]
mod tests;
mod transition;

pub use edit::{EditableFile, WrittenGroup};
pub use emit::{file_to_yaml, group_to_yaml, namespaces_to_yaml};
pub use error::{Cause, EvalError, FileError, FileErrors, RulePosition};
pub use file::{CheckExpr, RuleFile, parse_file, parse_group};
pub use group::{MimirFields, Rule, RuleGroup, RuleKind, slot_at, slot_offset_ms};
pub(crate) use late::BRIEF_MS;
pub use late::{FiringPeriod, LATE_SLOT_MS, LateNotice, SlotTiming};
pub use room::{AlertLoad, Omissions};
pub use state::{Alert, AlertState, Change, Lifecycle, RuleState, Transition};
pub use transition::{Evaluation, Outcome, RESOLVED_RETENTION_MS, Scope, Treatment};

use model::{FloatHistogram, Labels};
use std::sync::Arc;

/// The size of a rule file that a workspace can store.
pub const FILE_BYTES_MAX: usize = 1 << 20;
/// The metric that has a series for each pending or firing alert.
pub const ALERTS: &str = "ALERTS";
/// The metric whose value is the time, in Unix seconds, at which an alert became active.
pub const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
/// The label that holds the name of an alerting rule.
pub const ALERT_NAME: &str = "alertname";

/// An element of a query's result or of a rule's output. A scalar result is one sample without labels.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Its labels.
    pub labels: Labels,
    /// Its value.
    pub value: SampleValue,
}

/// The value of a [`Sample`].
#[derive(Clone, Debug)]
pub enum SampleValue {
    /// A float.
    Float(f64),
    /// A native histogram.
    Histogram(Arc<FloatHistogram>),
}

/// Runs an instant query at the time of the evaluation, for the template function `query`. The error is shown in the annotation.
pub type Query<'a> = &'a dyn Fn(&str) -> Result<Vec<Sample>, String>;

/// Does what [`Labels::from_pairs`] does, without its quadratic time, since a rule may have any number of labels.
fn merge_labels<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Labels {
    let mut pairs: Vec<_> = pairs.into_iter().collect();
    pairs.reverse();
    pairs.sort_by_key(|(name, _)| *name);
    pairs.dedup_by_key(|(name, _)| *name);
    Labels::from_sorted(pairs.into_iter().filter(|(_, value)| !value.is_empty()))
}
