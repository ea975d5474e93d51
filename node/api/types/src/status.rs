//! The answer of `/cluster/status`.

use serde::{Deserialize, Serialize};

/// The cluster as one node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Status {
    /// `healthy`, `degraded` or `down`.
    pub verdict: String,
    /// `full`, `reduced` or `none`.
    pub redundancy: String,
    /// The reasons for the verdict.
    pub problems: Vec<Problem>,
    /// `None` until the cluster is bootstrapped.
    pub cluster_id: Option<String>,
    /// The revision of the meta state.
    pub revision: u64,
    /// The feature level of the cluster.
    pub level: u32,
    /// The ID of the answering node.
    pub node: u64,
    /// The node that leads the meta group.
    pub meta_leader: Option<u64>,
    /// The number of nodes.
    pub nodes: usize,
    /// The unreachable nodes.
    pub silent_nodes: Vec<u64>,
    /// All other nodes have answered within this time.
    pub longest_silence_ms: u64,
    /// The number of workspaces.
    pub workspaces: usize,
    /// The nodes that may still store a replaced wrapping of a key.
    pub nodes_with_old_keys: Vec<u64>,
    /// The keys of the key file, the current one first. Empty without encryption.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub encryption_keys: Vec<EncryptionKey>,
    /// The number of shards, without control groups.
    pub shards: usize,
    /// The replicas that a group should have.
    pub replication_target: usize,
    /// The number of Raft groups.
    pub groups: usize,
    /// The groups that have all their replicas available.
    pub groups_at_target: usize,
    /// The replicas that do not count toward the target.
    pub unavailable_replicas: Vec<UnavailableReplica>,
    /// The groups that have a replica on the answering node.
    pub groups_here: usize,
    /// Those of them that know no leader.
    pub groups_without_leader_here: Vec<u64>,
    /// The replica changes in progress.
    pub changes: usize,
    /// Sentences for operators.
    pub warnings: Vec<String>,
    /// Sentences for operators that do not affect the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The settings that must or should agree, and do not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub setting_differences: Vec<SettingDifference>,
    /// The other nodes that have been told to stop, and still answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopping_nodes: Vec<u64>,
    /// The node that `ctl wait safe-to-stop` has just allowed to stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_lease_holder: Option<u64>,
    /// Whether every other node that answers is stopping or waits to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_others_stop: bool,
    /// Whether the answering node is ready.
    pub ready: Readiness,
}

/// A key that is or was in the key file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptionKey {
    /// Its ID, which reveals nothing about it.
    pub id: String,
    /// What it is needed for.
    pub state: KeyState,
    /// The names of the nodes that do not start without it.
    pub nodes: Vec<String>,
    /// The number of this cluster's backups that need it.
    pub backups: usize,
}

/// What a key of the key file is needed for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyState {
    /// It becomes the current key when all nodes have it.
    Pending,
    /// It encrypts.
    Current,
    /// It must stay in the key file.
    InUse,
    /// Only backups need it.
    BackupsOnly,
    /// This cluster has never encrypted with it. The backups of another may need it.
    Foreign,
    /// This cluster has replaced it, and no longer needs it.
    Unused,
    /// A state of a later version.
    #[serde(other)]
    Unknown,
}

/// `true`, or why a node is not ready.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Readiness {
    /// Nodes send only `true`.
    Ready(bool),
    /// What is missing.
    Missing(String),
}

impl Default for Readiness {
    fn default() -> Self {
        Self::Ready(false)
    }
}

impl Status {
    /// Returns whether the answering node is ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.ready == Readiness::Ready(true)
    }

    /// Returns the number of groups that lack replicas.
    #[must_use]
    pub const fn groups_below_target(&self) -> usize {
        self.groups.saturating_sub(self.groups_at_target)
    }
}

/// One reason why the cluster or a workspace is not healthy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// Such as `no_quorum`.
    pub kind: String,
    /// A sentence that says what is wrong.
    pub summary: String,
    /// A sentence that says what users cannot do.
    pub impact: Option<String>,
    /// The activities that fail.
    pub cannot: Vec<String>,
    /// The first of the affected workspaces.
    pub workspaces: Vec<String>,
    /// The number of affected workspaces.
    pub workspace_count: usize,
    /// The page and section of the runbook.
    pub runbook: String,
    /// The duty that is overdue, such as `cooling`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duty: Option<String>,
    /// The series that are refused, if the problem concerns only some and the caller may read them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub series: Option<RefusedSeries>,
}

/// The series of a metric, of a job, or of a metric in a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedSeries {
    /// The name of the metric.
    pub metric: Option<String>,
    /// The value of the label `job`.
    pub job: Option<String>,
    /// Their label with the most values.
    pub label: String,
}

/// A setting that has several values in the cluster. The values are never shown.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SettingDifference {
    /// Its key, such as `backup.url`.
    pub setting: String,
    /// `must` or `should`.
    pub agreement: String,
    /// The names of the nodes that have each value, the most common value first.
    pub groups: Vec<Vec<String>>,
    /// How many nodes have the value of the node that has started or reloaded last.
    pub changed_nodes: usize,
}

/// A replica that cannot serve.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UnavailableReplica {
    /// Its group.
    pub shard: u64,
    /// Its ID.
    pub replica: u64,
    /// Its node.
    pub node: u64,
    /// Why it is unavailable.
    pub cause: String,
}
