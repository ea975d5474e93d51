//! Resources of the AMP API. Times are in seconds.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A workspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Workspace {
    /// Its ID.
    pub workspace_id: String,
    /// Its ARN.
    pub arn: String,
    /// Its name for people. The answer to a creation leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alias: Option<String>,
    /// Its state.
    pub status: Status,
    /// When it was created. The answer to a creation leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<f64>,
    /// The external key that wraps its data key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kms_key_arn: Option<String>,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
}

/// A namespace of rule groups.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Namespace {
    /// Its name.
    pub name: String,
    /// Its ARN.
    pub arn: String,
    /// Whether its rules run.
    pub status: Status,
    /// When it was created.
    pub created_at: f64,
    /// When it was last replaced.
    pub modified_at: f64,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
}

/// The state of a resource.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// Such as [`Status::ACTIVE`].
    pub status_code: String,
    /// Why it is not active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_reason: Option<String>,
}

impl Status {
    /// The code of a resource that is in force.
    pub const ACTIVE: &str = "ACTIVE";

    /// Returns the status of a resource that is in force.
    pub fn active() -> Self {
        Self { status_code: Self::ACTIVE.to_owned(), status_reason: None }
    }
}
