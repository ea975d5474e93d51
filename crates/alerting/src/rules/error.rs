//! Why a rule file is not valid, and why an evaluation fails.

use crate::template::ParseError;
use std::fmt;

const MIMIRTOOL_HINT: &str =
    "; this is a file for mimirtool: remove the line and name the namespace in the request, as with `flotilla ctl rules load --namespace`";

/// The faults of a rule file, in the order of the file; at least one. Displays one per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileErrors(pub Vec<FileError>);

/// One fault of a rule file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileError {
    /// Its line, from 1; 0 if it concerns the whole file.
    pub line: u64,
    /// The rule that has the fault, if any.
    pub rule: Option<RulePosition>,
    /// What is wrong.
    pub cause: Cause,
}

/// Identifies a rule in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RulePosition {
    /// Name of the group.
    pub group: String,
    /// Position in the group, from 1.
    pub number: usize,
    /// Name of the rule.
    pub name: String,
}

/// What is wrong with a rule file. The texts are promtool's where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The file is not YAML, or a value has the wrong type.
    #[error(transparent)]
    Yaml(yaml::Cause),
    /// The file is a Kubernetes resource of the Prometheus Operator.
    #[error("this is a PrometheusRule manifest, not a rule file: upload the content of its `spec`, which starts with `groups:`")]
    Manifest,
    /// Aliases or the labels of groups repeat too much, which would take far more memory and time than the size of the file suggests.
    #[error("aliases and group labels repeat too many queries, templates and labels; split the file")]
    TooRepetitive,
    /// A mapping has a key that it must not have.
    #[error("field {field} not found in {place}; the fields are {}{}", known.join(", "),
            if field == "namespace" && known.contains(&"groups") { MIMIRTOOL_HINT } else { "" })]
    UnknownField {
        /// The key.
        field: String,
        /// What the mapping describes.
        place: &'static str,
        /// The valid keys.
        known: &'static [&'static str],
    },
    /// A value is a list, a mapping or text where another of them is required.
    #[error("{what} must be {expected}")]
    Shape {
        /// The field or item.
        what: String,
        /// What it must be.
        expected: &'static str,
    },
    /// A duration is not valid.
    #[error("field '{field}': {error}")]
    Duration {
        /// The field.
        field: &'static str,
        /// The fault.
        error: model::time::TimeError,
    },
    /// The two names of the query offset have different values.
    #[error("query_offset and evaluation_delay have different values; remove evaluation_delay, which is its older name")]
    OffsetConflict,
    /// A group has no name.
    #[error("Groupname must not be empty")]
    EmptyGroupName,
    /// Two groups have the same name.
    #[error("groupname: {name:?} is repeated in the same file")]
    RepeatedGroup {
        /// The name.
        name: String,
    },
    /// A rule has both `record` and `alert`.
    #[error("only one of 'record' and 'alert' must be set")]
    RecordAndAlert,
    /// A rule has neither `record` nor `alert`.
    #[error("one of 'record' or 'alert' must be set")]
    NoName,
    /// A rule has no query.
    #[error("field 'expr' must be set in rule")]
    NoExpr,
    /// A query is not valid.
    #[error("could not parse expression: {problem}")]
    Expr {
        /// The parser's description.
        problem: String,
    },
    /// A recording rule has a field of alerting rules.
    #[error("invalid field '{field}' in recording rule")]
    AlertingField {
        /// The field.
        field: &'static str,
    },
    /// The name of a recording rule looks like a selector.
    #[error("braces present in the recording rule name; should it be in expr?: {name}")]
    Braces {
        /// The name.
        name: String,
    },
    /// The name of a label is empty or `__name__`, or that of an annotation is empty.
    #[error("invalid {kind} name: {name}")]
    Name {
        /// `label` or `annotation`.
        kind: &'static str,
        /// The name.
        name: String,
    },
    /// A template is not valid.
    #[error("{kind} {name:?}: {error}")]
    Template {
        /// `label` or `annotation`.
        kind: &'static str,
        /// Name of the label or annotation.
        name: String,
        /// The fault.
        error: Box<ParseError>,
    },
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line > 0 {
            write!(f, "line {}: ", self.line)?;
        }
        if let Some(RulePosition { group, number, name }) = &self.rule {
            write!(f, "group {group:?}, rule {number}, {name:?}: ")?;
        }
        self.cause.fmt(f)
    }
}

impl fmt::Display for FileErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().enumerate().try_for_each(|(index, error)| write!(f, "{}{error}", if index == 0 { "" } else { "\n" }))
    }
}

impl std::error::Error for FileError {}

impl std::error::Error for FileErrors {}

/// Why the result of a rule's query cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// Two samples of a recording rule have the same labels.
    #[error("vector contains metrics with the same labelset after applying rule labels")]
    DuplicateSeries,
    /// Two alerts have the same labels.
    #[error("vector contains metrics with the same labelset after applying alert labels")]
    DuplicateAlerts,
    /// A recording rule exceeds the limit of its group.
    #[error("exceeded limit of {limit} with {series} series")]
    TooManySeries {
        /// The limit.
        limit: u64,
        /// Series in the result.
        series: usize,
    },
    /// An alerting rule exceeds the limit of its group.
    #[error("exceeded limit of {limit} with {alerts} alerts")]
    TooManyAlerts {
        /// The limit.
        limit: u64,
        /// Pending and firing alerts.
        alerts: usize,
    },
    /// The labels and annotations that the rule adds are too large in total.
    #[error("the labels and annotations that the rule adds exceed {} MiB in one evaluation", bytes_max >> 20)]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
}
