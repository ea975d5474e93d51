//! The removals that can be undone, and the earlier versions of the configuration. Times are in RFC 3339.

use serde::{Deserialize, Serialize};

/// The kind of the deletion of a workspace.
pub const WORKSPACE_KIND: &str = "workspace";

/// A delete, a lowered retention, a new retention rule or the deletion of a workspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Removal {
    /// Unique in its workspace.
    pub id: u64,
    /// `deletes`, `retention`, `retention-rules` or [`WORKSPACE_KIND`].
    pub kind: String,
    /// What it hides, in words.
    pub description: String,
    /// Who made it. `None` without access control.
    pub author: Option<String>,
    /// When.
    pub time: String,
    /// The end of its window.
    pub until: String,
    /// `pending`, `undoing`, `undone` or `final`.
    pub state: String,
    /// Why it is final, in words that follow "because".
    pub cause: Option<String>,
    /// Relative to the workspace, or for its deletion to `/cluster/workspaces/{id}`. POST undoes it, and DELETE makes it final.
    pub path: String,
}

/// What a part of the configuration was until a change replaced or deleted it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version {
    /// Unique in its workspace.
    pub id: u64,
    /// `rules`, `alertmanager`, `ingest-rules` or `forwarding`.
    pub kind: String,
    /// The namespace of rules.
    pub namespace: Option<String>,
    /// Who replaced it. `None` without access control.
    pub replaced_by: Option<String>,
    /// When.
    pub replaced_at: String,
    /// Relative to the workspace. POST makes this version the current one, and DELETE removes it.
    pub revert_path: String,
}

/// A version with its text, in which secrets are hidden.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionDetails {
    /// Which version.
    #[serde(flatten)]
    pub version: Version,
    /// Its text.
    pub text: String,
    /// What a revert would change, as a unified diff from the current text.
    pub diff: String,
    /// Its groups, receivers or destinations that the current configuration lacks.
    pub removed: Vec<String>,
    /// The entity tag of the configuration that `diff` starts from, for the `If-Match` of a revert. `None` if there is no such document.
    #[serde(default, rename = "currentEtag")]
    pub current_etag: Option<String>,
}
