//! Retention rules, backfills and test notifications. Times in text are in RFC 3339.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// A retention rule that is in force.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionRule {
    /// The series that it applies to.
    pub selector: String,
    /// How long they are kept.
    pub days: u32,
    /// The time before which samples have been deleted.
    pub deleted_before: Option<String>,
    /// When the rule of a cost plan begins to delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_before: Option<String>,
    /// The [`meta::cost_plan::PlannedMetrics`] of such a rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cost_plan: Option<Value>,
}

/// What a retention rule would delete now.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionEffect {
    /// The series that it applies to.
    pub selector: String,
    /// How long they would be kept.
    pub days: u32,
    /// The time before which samples would be deleted.
    pub deletes_before: String,
    /// The series that have such samples.
    pub series: usize,
    /// Whether counting stopped at `series`.
    pub has_more_series: bool,
    /// Some of these series.
    pub examples: Vec<String>,
    /// What the rule costs in the cold store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// What one batch of a backfill did. The route writes the fields in this order.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backfilled {
    /// The slots that were evaluated.
    pub slots: i64,
    /// The samples that were added.
    pub stored: u64,
    /// The samples that were there with the same value.
    pub present: u64,
    /// The samples whose timestamp has another value.
    pub conflicting: u64,
    /// The samples that another HA replica covers.
    pub deduplicated: u64,
    /// The samples that relabel rules drop.
    pub dropped: u64,
    /// The refused samples by reason.
    pub refused: BTreeMap<String, u64>,
    /// A message that names one series, by reason.
    pub examples: BTreeMap<String, String>,
    /// The beginning of the next batch, or `None` at the end.
    pub next_start_ms: Option<i64>,
}

/// What a backfill of a namespace consists of.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackfillPlan {
    /// The groups that have recording rules, in the order of their file.
    pub groups: Vec<String>,
    /// The range, as far as it is in the past and within the retention.
    pub start_ms: i64,
    /// Its end, inclusive.
    pub end_ms: i64,
    /// The series to delete in the range, if they are to be replaced.
    pub selectors: Vec<String>,
}

/// The outcome of a test notification.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReceiverTest {
    /// The name of the receiver.
    pub receiver: String,
    /// One for each of its integrations.
    pub integrations: Vec<Delivery>,
}

/// The outcome of a test notification through one integration, or from one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Delivery {
    /// The integration or the node.
    pub name: String,
    /// [`Delivery::DELIVERED`] or `failed`.
    pub status: String,
    /// Why it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What the delivered notification lacks, such as an invalid attribute.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl Delivery {
    /// The status of a notification that was delivered.
    pub const DELIVERED: &str = "delivered";

    /// Returns an outcome without warnings.
    #[must_use]
    pub fn new(name: String, error: Option<String>) -> Self {
        Self { name, status: if error.is_some() { "failed" } else { Self::DELIVERED }.to_owned(), error, warnings: Vec::new() }
    }
}
