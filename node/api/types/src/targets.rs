//! Scrape targets. The route writes the fields in this order.

use super::Open;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

type LabelSet = BTreeMap<String, String>;

/// The outcome of a target's last scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// It failed.
    Down,
    /// There was none, or its node does not answer.
    Unknown,
    /// It succeeded.
    Up,
}

/// The targets that a request selects.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Targets<S: Ord = String> {
    /// Those that are scraped.
    pub active_targets: Vec<Active<S>>,
    /// Those that relabeling has dropped.
    pub dropped_targets: Vec<Dropped<S>>,
    /// The number of dropped targets by pool.
    pub dropped_target_counts: Option<BTreeMap<S, u64>>,
    /// The selected pools.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<Counts<S>>,
    /// What keeps targets from being found.
    #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem<S>>,
    /// The nodes that did not answer.
    #[serde(default = "BTreeSet::new", skip_serializing_if = "BTreeSet::is_empty")]
    pub missing_nodes: BTreeSet<S>,
}

/// A target that is scraped.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Active<S = String> {
    /// Its labels before relabeling.
    pub discovered_labels: LabelSet,
    /// Its labels after relabeling.
    pub labels: LabelSet,
    /// Its pool.
    pub scrape_pool: S,
    /// Its URL, without secrets.
    pub scrape_url: String,
    /// The same URL.
    pub global_url: String,
    /// Why the last scrape failed, or empty.
    pub last_error: String,
    /// When that scrape began.
    pub last_scrape: String,
    /// Its duration in seconds.
    pub last_scrape_duration: f64,
    /// Its outcome.
    pub health: Open<Health>,
    /// The time between scrapes.
    pub scrape_interval: String,
    /// The time limit of a scrape.
    pub scrape_timeout: String,
    /// The node that scrapes it, or empty.
    pub node: S,
    /// The host with which it stays, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<S>,
    /// Why the last samples were not stored, or empty.
    pub last_write_error: String,
    /// Its workspace, if the request names several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workspace: Option<S>,
}

/// A target that relabeling has dropped.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Dropped<S = String> {
    /// Its labels before relabeling.
    pub discovered_labels: LabelSet,
    /// Its pool.
    pub scrape_pool: S,
    /// Its workspace, if the request names several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workspace: Option<S>,
}

/// The targets of a pool in the requested states. Only the last two fields depend on `health` and `search`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Counts<S = String> {
    /// The name of the pool.
    pub name: S,
    /// Its workspace, if the request names several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workspace: Option<S>,
    /// Those whose last scrape succeeded.
    pub up: usize,
    /// Those whose last scrape failed.
    pub down: usize,
    /// The other active ones.
    pub unknown: usize,
    /// Those whose last samples were not stored.
    pub write_errors: usize,
    /// Those that relabeling has dropped.
    pub dropped: u64,
    /// The active ones that match the filters.
    pub matching_active: usize,
    /// The dropped ones that match the filters.
    pub matching_dropped: usize,
}

/// Something that keeps targets from being found.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Problem<S = String> {
    /// What it concerns.
    pub subject: S,
    /// The cause.
    pub message: S,
    /// Its workspace, if the request names several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workspace: Option<S>,
}

/// The effect of one relabel rule on a target.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Step {
    /// The rule, as it is configured.
    pub rule: Value,
    /// The labels after it.
    pub output: LabelSet,
    /// Whether the target is still kept.
    pub keep: bool,
}
