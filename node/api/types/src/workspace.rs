//! The usage of a workspace, its windows, dry runs of its ingest rules, and its uploaded dashboards.

use cost::usage::{Reader, Unparsed};
use ingest::dry_run::DryRun;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a workspace has taken and holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// The samples that it has accepted.
    pub ingested_samples: u64,
    /// The samples that it holds.
    pub stored_samples: u64,
    /// The samples that queries have read.
    pub queried_samples: u64,
    /// The samples that it has not accepted, by reason.
    pub discarded_samples: BTreeMap<String, u64>,
    /// Its active series.
    pub active_series: u64,
    /// One for each limit of a label set.
    pub label_sets: Vec<LabelSetUsage>,
}

/// What HA deduplication drops in a workspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct IngestStatus {
    /// The series that are dropped because the elected replica does not send them.
    pub ha_unmatched_series: u64,
    /// A few of them.
    pub ha_unmatched_examples: Vec<HaUnmatchedSeries>,
}

/// A series that the elected HA replica does not send.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HaUnmatchedSeries {
    /// Its labels, without `__replica__`.
    pub series: String,
    /// The value of its label `cluster`.
    pub cluster: String,
    /// The replica that sends it.
    pub replica: String,
    /// The replica that was elected when it was found.
    pub elected: String,
}

/// The series of a label set.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LabelSetUsage {
    /// The labels.
    pub label_set: BTreeMap<String, String>,
    /// The active series that have them.
    pub active_series: u64,
    /// Their limit.
    pub max_series: Option<u64>,
}

/// The windows in the configuration of a workspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Windows {
    /// The out-of-order window.
    pub out_of_order_time_window_in_seconds: i64,
    /// The late window.
    pub late_window_in_seconds: i64,
}

/// What ingest rules would do to the series of a workspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TriedIngestRules {
    /// The counts and examples.
    #[serde(flatten)]
    pub result: DryRun,
    /// The series that could have been examined.
    pub live: u64,
    /// Whether only some of them were.
    pub is_sample: bool,
    /// The readers of the affected metrics other than queries, if they were asked for and can be shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readers: Option<Vec<Reader>>,
}

/// The dashboards of a workspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DashboardList {
    /// In the order of their names.
    pub dashboards: Vec<DashboardSummary>,
    /// The files and ConfigMaps that could not be loaded.
    pub problems: Vec<scraper::definitions::Problem>,
}

/// A dashboard without its JSON model.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DashboardSummary {
    /// What the cost routes list.
    #[serde(flatten)]
    pub reader: Dashboard,
    /// Its title, or else its name.
    pub title: String,
    /// The ID by which other dashboards link to it, or empty.
    pub uid: String,
    /// Its tags.
    pub tags: Vec<String>,
    /// Where it comes from.
    pub origin: documents::dashboards::Origin,
    /// Whether only its origin can change it.
    pub read_only: bool,
    /// Whether its model is stored.
    pub viewable: bool,
}

/// A dashboard as a reader of metrics.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Dashboard {
    /// Its name.
    pub name: String,
    /// The metric names and patterns that it reads.
    pub selectors: usize,
    /// When it was uploaded.
    pub modified_ms: i64,
}

/// The result of uploading a dashboard.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Uploaded {
    /// The metric names and patterns that it reads.
    pub selectors: usize,
    /// The expressions that could not be analyzed.
    pub unparsed: Vec<Unparsed>,
    /// The panels that the viewer cannot show.
    pub unsupported_panels: Vec<documents::dashboards::UnsupportedPanel>,
}
