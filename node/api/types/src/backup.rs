//! Backups, their jobs, and the gaps that restores leave. Times are in RFC 3339.

use super::Open;
use meta::backup::{JobState, LeftOut};
use meta::gap::GapCause;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A job that creates, verifies, removes or restores a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// Its ID.
    pub id: String,
    /// `create`, `verify`, `forget` or `restore`.
    pub kind: String,
    /// `None` for the removal of expired backups.
    pub backup: Option<String>,
    /// Whether and how it has ended.
    pub state: Open<JobState>,
    /// When it started.
    pub started: String,
    /// When it last made progress.
    pub updated: String,
    /// Why it failed, or what it is retrying.
    pub error: Option<String>,
    /// The bytes that it has uploaded, read or removed.
    pub bytes: u64,
    /// The size of the backup.
    pub total_bytes: u64,
    /// The progress of an upload.
    pub shards: Option<UploadedShards>,
    /// The workspaces that it skipped.
    pub left_out: Vec<LeftOut>,
    /// The workspaces whose silences it skipped.
    pub without_silences: Vec<LeftOut>,
    /// The damage that it found.
    pub damaged: Vec<String>,
    /// The samples that were past retention.
    pub expired_samples: u64,
    /// The samples that a wrong clock dated in the future.
    pub future_samples: u64,
    /// The restored workspaces.
    pub workspaces: Vec<String>,
    /// The gaps of the backup, or of the restored workspaces.
    pub gaps: Vec<Gap>,
    /// The credentials that a restore has brought back, for callers who may see them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub credentials: Vec<Credential>,
    /// The restored workspaces whose rules are paused.
    pub paused_rules: Vec<String>,
    /// The restored scrapers that are paused.
    pub paused_scrapers: Vec<String>,
    /// The restored workspaces that have paused remote write destinations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paused_forwarding: Vec<String>,
}

/// A way to get access that a restore has brought back.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Credential {
    /// `access key`, `token`, `role`, `resource policy` or `grant`.
    pub kind: String,
    /// Its ID, the name of the role, the workspace of the policy, or the path of the grant below `/workspaces`.
    pub id: String,
    /// The user of a key or a token.
    pub user: Option<String>,
    /// Whether it can be used now.
    pub is_active: bool,
}

/// Takes the place of a [`Job`] that the answering node does not list yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UnlistedJob {
    /// Its ID.
    pub id: String,
}

/// The progress of an upload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UploadedShards {
    /// The shards that are uploaded.
    pub done: usize,
    /// All shards of the backup.
    pub total: usize,
}

/// A backup in the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    /// Its ID.
    pub id: String,
    /// The cluster that created it.
    pub cluster: String,
    /// Whether that is the answering cluster.
    pub is_own: bool,
    /// What its manifest says.
    #[serde(flatten)]
    pub contents: Contents,
    /// The damage that is known.
    pub damage: Option<String>,
    /// Its last verification.
    pub verification: Option<Verification>,
    /// Why it is kept although it has expired.
    pub kept_because: Option<String>,
}

/// What the manifest of a backup says.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, try_from = "Map<String, Value>")]
pub enum Contents {
    /// The manifest was read.
    Readable(Box<Summary>),
    /// It was not.
    Unreadable {
        /// Why.
        error: String,
    },
}

/// The error of an untagged enum would not name the missing field.
impl TryFrom<Map<String, Value>> for Contents {
    type Error = serde_json::Error;

    fn try_from(mut fields: Map<String, Value>) -> Result<Self, Self::Error> {
        match fields.remove("error") {
            Some(Value::String(error)) => Ok(Self::Unreadable { error }),
            _ => Deserialize::deserialize(&Value::Object(fields)).map(Self::Readable),
        }
    }
}

/// The summary of a manifest.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// When the backup started.
    pub started: String,
    /// When it finished.
    pub finished: String,
    /// Whether the schedule created it.
    pub is_scheduled: bool,
    /// Whether it has all workspaces and the identities.
    pub is_whole_cluster: bool,
    /// Whether it is encrypted.
    pub is_encrypted: bool,
    /// The keys of the key file that it needs. Backups of version 0.3.0 and earlier name none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key_ids: Vec<String>,
    /// Its size.
    pub bytes: u64,
    /// Its samples.
    pub samples: u64,
    /// Its workspaces.
    pub workspaces: Vec<BackedUpWorkspace>,
    /// The gaps that they had.
    pub gaps: Vec<Gap>,
    /// The workspaces that it lacks.
    pub left_out: Vec<LeftOut>,
    /// The workspaces whose silences it lacks.
    pub without_silences: Vec<LeftOut>,
    /// The workspaces that no other undamaged backup has.
    pub only_copy_of: Vec<String>,
}

/// A workspace in a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackedUpWorkspace {
    /// Its ID.
    pub id: String,
    /// Its name for people.
    pub alias: Option<String>,
    /// Its samples, if the manifest counts them.
    pub samples: Option<u64>,
}

/// The outcome of a verification.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Verification {
    /// When it started.
    pub started: String,
    /// Why it failed.
    pub error: Option<String>,
}

/// A time for which a workspace lacks samples.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// The workspace.
    pub workspace: String,
    /// The first time.
    pub start: String,
    /// The last time.
    pub end: String,
    /// Why the samples are missing.
    pub cause: Open<GapCause>,
    /// All of this as a sentence.
    pub message: String,
}

/// The gaps that reads no longer report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AcceptedGaps {
    /// The workspace.
    pub workspace: String,
    /// Its gaps until now.
    pub gaps: Vec<Gap>,
}
