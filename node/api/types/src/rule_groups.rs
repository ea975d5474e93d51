//! Rule groups with their health. The route writes the fields in this order. `A` is an alert, and times are in RFC 3339.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// A page of rule groups.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Page<S: Ord = String, A = Value> {
    /// The groups.
    pub groups: Vec<Group<S, A>>,
    /// Selects the next page, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_next_token: Option<String>,
}

/// A rule group.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Group<S: Ord = String, A = Value> {
    /// Its name.
    pub name: S,
    /// Its namespace.
    pub file: S,
    /// Its workspace, if the request names several.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workspace: Option<S>,
    /// What keeps its namespace equal to a file or an object, such as `prometheus.yml`, and overwrites other changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<S>,
    /// Its rules.
    pub rules: Vec<Rule<S, A>>,
    /// The seconds between evaluations.
    pub interval: Value,
    /// The most results of a rule, or 0.
    pub limit: u64,
    /// The seconds that the last evaluation took.
    pub evaluation_time: f64,
    /// The time of that evaluation.
    pub last_evaluation: String,
    /// What the next evaluation waits for after an outage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<S>,
}

/// An alerting or recording rule.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rule<S: Ord = String, A = Value> {
    /// The name of its alerts or its metric.
    pub name: S,
    /// Its expression.
    pub query: String,
    /// The labels that it adds.
    pub labels: BTreeMap<S, S>,
    /// The fields of an alerting rule.
    #[serde(flatten)]
    pub alerting: Option<Alerting<S, A>>,
    /// `ok`, `err` or `unknown`.
    pub health: S,
    /// Why the last evaluation failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<S>,
    /// Why the last evaluation was skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<S>,
    /// What the rule waits for after an outage, with all or some of its alerts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<S>,
    /// The results of the last evaluation that have no alert for lack of room.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub omitted_alerts: Option<u64>,
    /// The seconds that it took.
    pub evaluation_time: f64,
    /// Its time.
    pub last_evaluation: String,
    /// `alerting` or `recording`.
    pub r#type: S,
    /// The samples that the last evaluation read.
    pub samples_read: u64,
    /// The samples that it wrote.
    pub samples_written: u64,
}

/// What only an alerting rule has.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Alerting<S: Ord = String, A = Value> {
    /// `inactive`, `pending`, `firing` or `unknown`.
    pub state: S,
    /// The seconds of `for`.
    pub duration: Value,
    /// The seconds of `keep_firing_for`.
    pub keep_firing_for: Value,
    /// The templates of its annotations.
    pub annotations: BTreeMap<S, S>,
    /// Its alerts, unless the request excludes them.
    pub alerts: Option<Vec<A>>,
}
