//! The results of the requests of operators. `flotilla ctl` reads them from older nodes too, so a new field needs a default.

use super::Pause;
use model::Timestamp;
use serde::{Deserialize, Deserializer, Serialize};

/// The state of the cold tier in the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ColdStatus {
    /// Whether the answering node has `--cold.url`.
    pub is_configured: bool,
    /// Whether any reachable node has `--cold.read-only`.
    pub is_read_only: bool,
    /// Whether the folder may belong to another cluster, of which this one is a copy.
    #[serde(default)]
    pub may_be_copy: bool,
    /// The store ID, which is the name of the cluster's folder in the store. `None` until the cluster uses a store.
    pub store_id: Option<String>,
    /// The `--cold.after` that is in force. `None` if it is off.
    pub default_after_seconds: Option<i64>,
    /// Why no object is removed, if that is so.
    #[serde(deserialize_with = "any_pause")]
    pub removal_paused: Option<Pause>,
    /// Shards that no longer exist and whose folders wait for removal.
    pub retired_shards: usize,
    /// What an operator has to attend to, as sentences without a full stop.
    pub problems: Vec<String>,
    /// All workspaces, by ID.
    pub workspaces: Vec<WorkspaceStatus>,
}

/// The days of one workspace. Each shard has its own object for a day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkspaceStatus {
    /// Its ID.
    pub id: String,
    /// The time from the end of a day until it cools. `None` if days stay on the disks.
    pub after_seconds: Option<i64>,
    /// Days that are on the disks in at least one shard.
    pub local_days: usize,
    /// Days that are cold in at least one shard.
    pub cold_days: usize,
    /// Further cold days that are past retention, and return if it is raised. Their objects count as unused.
    #[serde(default)]
    pub expired_days: usize,
    /// Local days that cool as soon as they have been unchanged for `--cold.settle`, including those that are being uploaded.
    pub waiting_days: usize,
    /// Days that are being uploaded.
    pub uploading_days: usize,
    /// Cold days that are returning to the disks, or wait to do so.
    pub thawing_days: usize,
    /// Bytes on the disks, for one replica of each shard.
    pub local_bytes: u64,
    /// Objects of cold days.
    pub objects: u64,
    /// Their bytes.
    pub cold_bytes: u64,
    /// Their samples.
    pub cold_samples: u64,
    /// Objects that are older than a pending or final delete of their day.
    pub objects_with_deletes: u64,
    /// Objects that are not encrypted with the newest data key.
    pub objects_with_old_key: u64,
    /// Objects that are no longer used and wait for removal.
    pub garbage_objects: u64,
    /// The damaged objects that are known.
    pub damaged: Vec<DamagedDay>,
    /// Why the last work on a shard failed, until it succeeds.
    pub last_error: Option<String>,
    /// Shards whose leader did not answer. The other fields leave them out.
    pub unanswered_shards: Vec<u64>,
}

/// A cold day whose object is missing or damaged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DamagedDay {
    /// The workspace.
    pub workspace: String,
    /// The shard.
    pub shard: u64,
    /// The date, as `YYYY-MM-DD`.
    pub day: String,
    /// What is wrong, with the name of the object.
    pub error: String,
}

/// The progress of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verification {
    /// When it started. Passing this value to a later request continues it, on any node.
    pub started_ms: Timestamp,
    /// Whether every shard has answered and every object has been read.
    pub is_done: bool,
    /// Objects of cold days.
    pub objects: u64,
    /// Those that have been read since the start, including the damaged ones.
    pub verified_objects: u64,
    /// Their bytes.
    pub verified_bytes: u64,
    /// Missing or damaged objects.
    pub damaged: Vec<DamagedDay>,
    /// The number of objects and folders that the cluster does not refer to. They are never deleted.
    pub orphan_count: u64,
    /// Their names, at most 1,000.
    pub orphans: Vec<String>,
    /// Whether the cluster was recovered from the loss of nodes, so that orphans may be the only copies of days that it lacks.
    #[serde(default)]
    pub is_recovered: bool,
    /// Why shards make no progress, such as a store that is down. The verification continues when the cause is gone. Once it is done,
    /// they also name the deleted workspaces whose objects it could not read.
    pub errors: Vec<String>,
    /// Shards whose leader did not answer.
    pub unanswered_shards: Vec<u64>,
}

/// A rewrite that has been committed. [`WorkspaceStatus::objects_with_old_key`] shows its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rewrite {
    /// The objects that are left to rewrite, in the shards that answered.
    pub objects: u64,
    /// Shards whose leader did not answer. Their objects are rewritten too.
    pub unanswered_shards: Vec<u64>,
}

/// The outcome of resuming the removal of objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Resumed {
    /// Why the removal was paused. `None` if it was not, and nothing has changed.
    #[serde(deserialize_with = "any_pause")]
    pub was_paused: Option<Pause>,
}

/// Reads a cause that a newer node has added as [`Pause::Recovery`], so that it still counts as a pause.
fn any_pause<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Pause>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.map(|cause| if cause == "conflict" { Pause::Conflict } else { Pause::Recovery }))
}
