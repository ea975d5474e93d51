//! The cost report, as `GET /workspaces/ID/cost` returns it.

use crate::usage::ended::Ended;
use crate::usage::{Reader, Unparsed};
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The metrics of a workspace with their costs and readers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The time from which all queries are recorded, or `None` if they are not recorded.
    pub observed_since_ms: Option<Timestamp>,
    /// How long queries must be recorded before a metric without readers counts as unused.
    pub observation_ms: i64,
    /// Whether they have been recorded for that long. Until then there are no unused metrics and no recommendations.
    #[serde(default)]
    pub is_observed: bool,
    /// The start of the day whose samples and bytes were measured, or `None` if no day is stored yet.
    pub measured_day_ms: Option<Timestamp>,
    /// Whether that day is incomplete, so that its figures are scaled to a whole day.
    pub is_extrapolated: bool,
    /// The number of metrics before the request's filters and limit.
    pub metrics_total: usize,
    /// The active series of all metrics.
    pub series_total: u64,
    /// The stored bytes of all metrics per day, on one replica.
    pub bytes_per_day_total: u64,
    /// Where the days are stored, if the workspace uses the cold tier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiers: Option<Tiers>,
    /// The metrics, the most expensive first.
    pub metrics: Vec<MetricCost>,
    /// The readers whose selectors do not restrict the metric name.
    pub broad_readers: Vec<Reader>,
    /// The expressions that could not be analyzed.
    pub unparsed: Vec<Unparsed>,
    /// The recording rules whose output nothing reads.
    #[serde(default)]
    pub unread_rules: Vec<String>,
    /// The entries of plans that readers have ended, the newest first. `None` from a node that ends none.
    pub ended: Option<Vec<Ended>>,
    /// The recommendations for all metrics, the greatest saving first.
    pub recommendations: Vec<Recommendation>,
}

/// The stored bytes of a workspace that uses the cold tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tiers {
    /// On the disks, for one replica.
    pub local_bytes: u64,
    /// In the cold store.
    pub cold_bytes: u64,
}

/// Whether anything reads a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MetricState {
    /// It has a reader, or another part of its histogram or summary has one.
    Used,
    /// It had no reader during the whole observation period.
    Unused,
    /// No reader is known, but one may have been missed.
    Unknown,
}

/// One metric name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MetricCost {
    /// The value of `__name__`.
    pub name: String,
    /// Whether anything reads it.
    pub state: MetricState,
    /// Its active series.
    pub series: u64,
    /// The series of the measured day that the day before did not have, or `None` without two stored days, or if the workspace was
    /// resharded during them.
    pub new_series_per_day: Option<u64>,
    /// Its samples on the measured day, or `None` if that day does not have it.
    pub samples_per_day: Option<u64>,
    /// The stored bytes of those samples on one replica.
    pub bytes_per_day: Option<u64>,
    /// Its readers.
    pub readers: Vec<Reader>,
    /// The labels that readers, access policies and limits need, or `None` if they need all.
    pub needed_labels: Option<BTreeSet<String>>,
    /// Whether a rule of the workspace writes it. Ingest rules do not apply to such metrics.
    #[serde(default)]
    pub is_recorded: bool,
    /// Whether an ingest rule already drops its new samples.
    #[serde(default)]
    pub is_dropped: bool,
    /// Whether it, or another part of its histogram or summary, is younger than the observation period. Set only once that is over.
    #[serde(default)]
    pub is_new: bool,
}

impl MetricCost {
    /// Returns a metric about which nothing is known.
    #[must_use]
    pub fn new(name: String) -> Self {
        Self {
            name,
            state: MetricState::Unknown,
            series: 0,
            new_series_per_day: None,
            samples_per_day: None,
            bytes_per_day: None,
            readers: Vec::new(),
            needed_labels: None,
            is_recorded: false,
            is_dropped: false,
            is_new: false,
        }
    }
}

/// A rule that would lower the cost of a metric, or of all parts of a histogram or summary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recommendation {
    /// The names of the metrics.
    pub metrics: Vec<String>,
    /// The rule.
    pub remedy: Remedy,
    /// What the rule is predicted to save.
    pub savings: Savings,
}

/// A kind of rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "camelCase")]
pub enum Remedy {
    /// Stop storing new samples, because nothing reads the metric.
    Drop,
    /// Shorten the retention, because only recent samples are read.
    Retention {
        /// The days to keep.
        days: u32,
    },
    /// Record an aggregation that is queried often and reads many series.
    Record {
        /// The name of the new metric.
        record: String,
        /// The expression.
        expr: String,
    },
}

/// The predicted effect of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Savings {
    /// Active series.
    pub series: u64,
    /// Bytes on one replica over the workspace's retention.
    pub bytes: u64,
    /// Series that queries would no longer read per day, if they used the recorded metric.
    pub series_read_per_day: u64,
}
