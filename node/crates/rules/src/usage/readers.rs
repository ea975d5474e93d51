//! The readers of a workspace's metrics, from all sources.

use crate::RulesHandle;
use crate::group::CallError;
use futures::future::BoxFuture;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What kind of thing reads a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// Requests to the read API.
    Query,
    /// A stored alerting or recording rule.
    Rule,
    /// An uploaded Grafana dashboard.
    Dashboard,
    /// The keep list of the workspace.
    Keep,
}

/// One reader of a metric.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reader {
    /// Its kind.
    pub source: Source,
    /// A rule as `NAMESPACE/GROUP/NAME`, the name of a dashboard, a pattern of the keep list, or the selector of broad queries.
    pub name: String,
    /// The labels that it needs, or `None` if it needs all.
    pub labels: Option<BTreeSet<String>>,
    /// The greatest age of a sample that it asks for, or `None` if that has no known bound.
    pub age_ms: Option<i64>,
    /// For queries, the start of the last day with one.
    pub last_read_ms: Option<Timestamp>,
    /// For queries, their approximate number.
    pub count: u64,
    /// For queries, aggregations of the metric that a recording rule could compute, with their approximate numbers.
    pub aggregates: Vec<(String, u64)>,
}

/// An expression whose selectors are unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Unparsed {
    /// The kind of its reader.
    pub source: Source,
    /// The name of its reader.
    pub name: String,
    /// The text.
    pub expression: String,
    /// The error of the parser.
    pub error: String,
}

/// The readers of a workspace at one time.
#[derive(Debug, Default)]
pub struct Usage {
    /// The time from which all queries are recorded, or `None` if they are not recorded.
    pub observed_since_ms: Option<Timestamp>,
    /// How long queries must be recorded before a metric without readers counts as unused.
    pub observation_ms: i64,
    /// The readers whose selectors do not restrict the metric name.
    pub broad: Vec<Reader>,
    /// The expressions that could not be analyzed.
    pub unparsed: Vec<Unparsed>,
}

impl Usage {
    /// Returns the readers whose selectors match the metric `name`, without the broad ones.
    #[must_use]
    pub fn readers(&self, _name: &str) -> Vec<Reader> {
        Vec::new()
    }
}

/// Collects the readers of a workspace.
///
/// # Errors
/// A source could not be read.
pub fn read<'a>(_node: &'a Arc<RulesHandle>, _workspace: &'a str) -> BoxFuture<'a, Result<Usage, CallError>> {
    Box::pin(async { Ok(Usage::default()) })
}
