//! The nodes, shards, workspaces and operators under `/cluster`.

use super::Open;
use super::backup::Gap;
use meta::state::{ChangeReason, ReplicaRole, ScaleReason};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// A member of the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// Its store ID.
    pub id: u64,
    /// Its name, which need not be unique.
    pub name: String,
    /// Its zone, or empty.
    pub zone: String,
    /// Whether it is reachable and accepts replicas.
    pub state: Open<NodeState>,
    /// Why it makes little or no progress, if it is impaired.
    pub impairment: Option<String>,
    /// Since when it is unreachable.
    pub silent_since_ms: Option<i64>,
    /// The feature level of its binary.
    pub level: u32,
    /// The replicas that it holds.
    pub replicas: usize,
    /// The most replicas that it can hold.
    pub groups_max: u32,
    /// The groups of which it is the preferred leader.
    pub preferred_leader: usize,
    /// The free space on its disk, once it has reported it.
    pub free_bytes: Option<u64>,
    /// Whether that space is low.
    pub is_short_of_room: bool,
    /// Its address for clients.
    pub http_address: String,
    /// Its address for other nodes.
    pub rpc_address: String,
}

/// The state of a [`Node`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// It is reachable.
    Up,
    /// It is unreachable.
    Silent,
    /// Its replicas are moving to other nodes.
    Draining,
    /// It was drained and holds no replicas.
    Drained,
}

/// A Raft group.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Shard {
    /// 0 is the meta group.
    pub id: u64,
    /// A workspace ID, `(meta)` or `(control)`.
    pub workspace: String,
    /// Its members.
    pub replicas: Vec<Replica>,
    /// The version of its membership.
    pub version: u64,
    /// The node that leads it.
    pub leader: Option<u64>,
    /// The node that should lead it.
    pub preferred_leader: Option<u64>,
    /// The replica change in progress.
    pub change: Option<Change>,
    /// Its load, if the leader of the meta group knows it.
    pub samples_per_second: Option<f64>,
    /// Its series, likewise.
    pub series: Option<u64>,
}

/// A member of a Raft group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Replica {
    /// Its ID.
    pub replica: u64,
    /// Its node.
    pub store: u64,
    /// Whether it votes.
    pub role: Open<ReplicaRole>,
    /// Whether its data is lost.
    pub is_lost: bool,
}

/// A change of the replicas of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The group.
    pub shard: u64,
    /// The replicas that join.
    pub add: Vec<u64>,
    /// The replicas that leave.
    pub remove: Vec<u64>,
    /// Why it was started.
    pub reason: Open<ChangeReason>,
    /// When it was started.
    pub began_ms: i64,
    /// Whether it is being undone.
    pub is_cancelled: bool,
}

/// An operation in progress.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Operator {
    /// Replicas move.
    Replicas {
        /// The change.
        #[serde(flatten)]
        change: Change,
        /// The nodes that lose a replica.
        from: Vec<u64>,
        /// The nodes that gain one.
        to: Vec<u64>,
    },
    /// A node is being drained.
    Drain {
        /// Its ID.
        node: u64,
        /// Its name.
        name: String,
        /// The replicas that it still holds.
        replicas: usize,
    },
    /// The number of shards of a workspace is about to change.
    Scale(Scale),
    /// A kind that a newer node has added.
    #[serde(other)]
    Unknown,
}

/// A pending change of the number of shards.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Scale {
    /// The workspace.
    pub workspace: String,
    /// The new number.
    pub shards: usize,
    /// When it takes effect.
    pub from_ms: i64,
    /// The current shards that have accepted it.
    pub accepted: usize,
    /// The number of current shards.
    pub needed: usize,
    /// Why it was started.
    pub reason: Open<ScaleReason>,
    /// When it was started.
    pub began_ms: i64,
    /// When it is abandoned.
    pub decide_by_ms: i64,
}

/// The shards and keys of a workspace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Workspace {
    /// Its ID.
    pub id: String,
    /// Its name for people.
    pub alias: Option<String>,
    /// The current number of shards.
    pub shards: usize,
    /// Oldest first.
    pub generations: Vec<Generation>,
    /// The generation that is not yet committed.
    pub pending: Option<Generation>,
    /// The shards that have accepted the pending generation.
    pub accepted_by: Option<BTreeSet<u64>>,
    /// When the pending generation is abandoned.
    pub decide_by_ms: Option<i64>,
    /// The number of data keys.
    pub keys: usize,
    /// When the newest data key was created.
    pub key_made_ms: Option<i64>,
    /// The external key that wraps it.
    pub kms_key_arn: Option<String>,
    /// The times for which samples are missing.
    pub gaps: Vec<Gap>,
}

/// A [`Workspace`] with its limits and the shards of all its generations.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct WorkspaceDetails {
    /// What lists show.
    #[serde(flatten)]
    pub workspace: Workspace,
    /// When it was created.
    pub created_ms: i64,
    /// Its [`meta::state::Limits`].
    pub limits: Value,
    /// Its Raft groups.
    pub all_shards: Vec<Shard>,
}

/// The shards that store a workspace from some time on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Generation {
    /// Its number.
    pub generation: u64,
    /// The revision of its proposal.
    pub rev: u64,
    /// The time of its first samples.
    pub from_ms: i64,
    /// Its shards.
    pub shards: Vec<u64>,
}

/// The answer of `/cluster/time/confirm`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfirmedTime {
    /// Cluster time, in RFC 3339.
    pub time: String,
    /// The jump that was confirmed, or 0.
    pub jump_ms: i64,
}
