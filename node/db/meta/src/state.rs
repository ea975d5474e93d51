//! What the meta group knows.

mod delta;
mod shared;
mod shared_map;
mod workspace;

pub use delta::{Delta, Version};
pub use shared::Shared;
pub use shared_map::{Entries, SharedMap};
pub use workspace::{GenerationRecord, Limits, PendingGeneration, ScaleReason, WorkspaceRecord};

use super::LEVEL_VOTERS;
use super::backup::BackupState;
use super::clock::ClockState;
use super::disk::{DiskPressure, DiskRecord};
use super::key_files::KeyFiles;
use super::keys::Shredding;
use super::observation::Observation;
use super::recovery::Restart;
use auth::Directory;
use model::{ReplicaId, ShardId, StoreId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The replica ids of the meta group are the founders' store ids; all others begin here.
pub const FIRST_ALLOCATED_REPLICA: u64 = 1024;

/// The whole state. Maps are ordered: replicas must agree on every byte.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MetaState {
    /// Counts the commands that changed something, except those that `time_reports` counts.
    pub revision: u64,
    /// Counts the time reports since the cluster's level is 9.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub time_reports: u64,
    /// Set by the first meta command.
    pub cluster_id: Option<String>,
    /// The feature level of the cluster: what all of its binaries can, and from which on none goes back.
    pub level: u32,
    /// Known stores by id.
    pub stores: BTreeMap<u64, StoreRecord>,
    /// Stores that did not answer the group's leader when it told last. Empty before the cluster's level is 6.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub silent: BTreeSet<u64>,
    /// The cluster time at which each of these stores was first reported. Empty before the cluster's level is 8.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub silent_since_ms: BTreeMap<u64, i64>,
    /// The last lease to stop a node, which may have expired. `None` before the cluster's level is 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_lease: Option<super::stop_lease::StopLease>,
    /// The last reading of cluster time. `None` before the cluster's level is 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockState>,
    /// The time from which all queries are recorded.
    #[serde(default, skip_serializing_if = "Observation::is_empty")]
    pub observation: Observation,
    /// Workspaces by id.
    pub workspaces: SharedMap<String, WorkspaceRecord>,
    /// Deleted workspaces that can be brought back, by the revision of their deletion. Empty before the cluster's level is 13.
    #[serde(default, skip_serializing_if = "SharedMap::is_empty")]
    pub hidden: SharedMap<u64, super::hidden::HiddenWorkspace>,
    /// The ceilings of the cluster and of workspaces, by ID. Empty before the cluster's level is 9.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ceilings: BTreeMap<String, super::ceilings::Ceilings>,
    /// Deleted workspaces with a chosen ID whose control group may still run or hold their alerts and silences, with that group. Empty
    /// before the cluster's level is 9.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub deleting: BTreeMap<String, u64>,
    /// Shards of all workspaces, and control groups, by id.
    pub shards: SharedMap<u64, ShardRecord>,
    /// The replicas of the meta group itself, once the cluster is founded.
    pub group: Option<ShardRecord>,
    /// Changes of replicas under way, by shard: at most one each.
    pub changes: BTreeMap<u64, ReplicaChange>,
    /// Until when shards whose change an operator cancelled are left as they are, by shard, in cluster time. Empty before level 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rests: BTreeMap<u64, i64>,
    /// Disks of stores that were removed, by store id: they cannot come back.
    pub removed_stores: BTreeMap<u64, String>,
    /// How often the loss of a majority was accepted, and what it cost: kept for ever.
    pub recoveries: Vec<Recovery>,
    /// The node names of the stores that a recovery of the running cluster removed. Every node refuses them. Empty before the cluster's level
    /// is 9.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lost_stores: BTreeMap<u64, String>,
    /// The replicas that must stand alone after a recovery, by shard. An entry ends with the group's next replica change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub restarts: BTreeMap<u64, Restart>,
    /// The next shard id; 0 is the meta group.
    pub next_shard: u64,
    /// The next replica id.
    pub next_replica: u64,
    /// The next store id.
    pub next_store: u64,
    /// Client tokens of requests of users that were answered.
    pub tokens: SharedMap<String, TokenRecord>,
    /// Users, groups, roles and what they may do.
    #[serde(default, skip_serializing_if = "is_nobody")]
    pub directory: Shared<Directory>,
    /// Wrapped keys that left this state and may still lie on disks.
    #[serde(default, skip_serializing_if = "Shredding::is_empty")]
    pub shredding: Shredding,
    /// The keys of the nodes' key files.
    #[serde(default, skip_serializing_if = "KeyFiles::is_empty")]
    pub key_files: KeyFiles,
    /// Backup and restore jobs.
    #[serde(default, skip_serializing_if = "BackupState::is_empty")]
    pub backup: BackupState,
    /// The cold store. `None` until the nodes have one and the cluster's level is 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cold: Option<super::cold::ColdRecord>,
}

/// A store: one data directory of one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoreRecord {
    /// Its id.
    pub store_id: u64,
    /// What its node told of it last.
    #[serde(flatten)]
    pub report: StoreReport,
    /// The clock it reported last, 0 before the first report.
    pub reported_ms: i64,
    /// Whether it is to be emptied: replicas and leaders go elsewhere, and none come.
    pub is_draining: bool,
    /// Batches of its log that were synced, as it reported last: an image of its disk with fewer is an old one. Not written before the
    /// cluster's level is 2.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub synced: u64,
    /// The room on its disk, as it reported last. Not written before the cluster's level is 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskRecord>,
    /// Set once its disk has been much fuller than the others. Not written before the cluster's level is 13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pressure: Option<DiskPressure>,
}

fn is_nobody(directory: &Directory) -> bool {
    *directory == Directory::default()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
pub(super) const fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// What a node tells of its store when it makes it known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreReport {
    /// Names the disk.
    pub incarnation: String,
    /// `--node-name`.
    pub name: String,
    /// `--zone`.
    pub zone: String,
    /// Where other nodes reach it.
    pub rpc_address: String,
    /// Where users reach it.
    pub http_address: String,
    /// The feature level of its binary.
    pub level: u32,
    /// Groups that it takes part in at most.
    pub groups_max: u32,
}

impl StoreReport {
    /// The record of a store that was just made known.
    pub(super) const fn record(self, store_id: u64) -> StoreRecord {
        StoreRecord { store_id, report: self, reported_ms: 0, is_draining: false, synced: 0, disk: None, pressure: None }
    }
}

/// A shard and where its replicas are.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShardRecord {
    /// Its id.
    pub shard: u64,
    /// The workspace that owns it. Empty for the meta group and for control groups.
    pub workspace: String,
    /// Its replicas; the first is the preferred leader.
    pub replicas: Vec<ReplicaRecord>,
    /// Counts the changes of `replicas`, from 1.
    pub conf_ver: u64,
}

/// One replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicaRecord {
    /// Its id, never reused.
    pub replica: u64,
    /// Where it is.
    pub store: u64,
    /// What it is.
    pub role: ReplicaRole,
    /// Whether what it had stored is lost, as its node tells: it is replaced under another id.
    pub is_lost: bool,
}

/// A change of one shard's replicas, from its decision until the group's membership is what it asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplicaChange {
    /// Which shard; 0 is the meta group.
    pub shard: u64,
    /// Replicas that become voters; until then the shard's record has them as learners.
    pub add: Vec<u64>,
    /// Replicas that go.
    pub remove: Vec<u64>,
    /// Why.
    pub reason: ChangeReason,
    /// Cluster time of the decision.
    pub began_ms: i64,
    /// Whether it is to be undone: what was added goes again, unless the group has taken it as a voter already.
    pub is_cancelled: bool,
}

/// Why replicas change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeReason {
    /// An operator asked for it.
    Asked,
    /// The store is being drained.
    Drain,
    /// The store has been silent for too long.
    Dead,
    /// What the replica had stored is lost.
    Lost,
    /// The cluster has more or fewer stores than the shard's replicas are for.
    Replication,
    /// Two replicas share a zone although another zone has room.
    Zone,
    /// The store has more to do than others, or too little disk space.
    Balance,
}

/// The part a replica plays in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaRole {
    /// Counts for majorities.
    Voter,
    /// Only follows.
    Learner,
}

/// One acceptance of the loss of a majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Recovery {
    /// The store that continued the meta group; 0 if that group kept its majority.
    pub survivor: u64,
    /// The stores that were given up.
    pub lost_stores: Vec<u64>,
    /// Shards of which nothing was left.
    pub empty_shards: Vec<u64>,
    /// When, by the survivor's clock.
    pub at_ms: i64,
}

/// A request that was answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenRecord {
    /// The ID of the workspace or the scraper that it made or changed.
    pub workspace: String,
    /// Hash of what it asked for.
    pub digest: u64,
    /// When.
    pub created_ms: i64,
}

impl MetaState {
    /// Whether the cluster has reached [`FLOOR`](crate::FLOOR). False for the empty state of a node that has not loaded one yet.
    #[must_use]
    pub fn is_at_floor(&self) -> bool {
        self.level >= crate::FLOOR
    }

    /// The stores that vote in any group: those whose clocks count. One that was replaced stays listed until it is removed, and enough of them
    /// would outnumber the living. O(replicas).
    #[must_use]
    pub fn voting_stores(&self) -> BTreeSet<StoreId> {
        self.records().flat_map(ShardRecord::voting_stores).collect()
    }

    /// The highest time that a majority of the [voting stores](Self::voting_stores) have reported, if any has.
    #[must_use]
    pub fn confirmed_ms(&self) -> Option<i64> {
        let voting = self.voting_stores();
        let counted = self.stores.values().filter(|s| self.level < LEVEL_VOTERS || voting.contains(&StoreId(s.store_id)));
        let mut reported: Vec<i64> = counted.map(|s| s.reported_ms).collect();
        reported.sort_unstable_by(|a, b| b.cmp(a));
        reported.get(reported.len() / 2).copied().filter(|ms| *ms > 0)
    }

    /// The record of a shard or, by [`ShardId::META`], of the meta group.
    #[must_use]
    pub fn record(&self, shard: ShardId) -> Option<&ShardRecord> {
        if shard == ShardId::META { self.group.as_ref() } else { self.shards.get(&shard.0) }
    }

    /// The same, to be changed.
    pub(super) fn record_mut(&mut self, shard: u64) -> Option<&mut ShardRecord> {
        if shard == ShardId::META.0 { self.group.as_mut() } else { self.shards.get_mut(&shard) }
    }

    /// The records of the meta group and of all shards.
    pub fn records(&self) -> impl Iterator<Item = &ShardRecord> {
        self.group.iter().chain(self.shards.values())
    }

    /// The replica of `shard` on `store`; of a lost one and its successor, the successor.
    #[must_use]
    pub fn replica_on(&self, shard: ShardId, store: StoreId) -> Option<ReplicaRecord> {
        self.record(shard)?.replicas.iter().filter(|r| r.store == store.0).min_by_key(|r| r.is_lost).copied()
    }

    /// Where `replica` of `shard` is.
    #[must_use]
    pub fn store_of(&self, shard: ShardId, replica: ReplicaId) -> Option<StoreId> {
        self.record(shard)?.replicas.iter().find(|r| r.replica == replica.0).map(|r| StoreId(r.store))
    }

    /// Whether a replica does not vote yet. It knows no leader until it has its snapshot, which is no fault.
    #[must_use]
    pub fn is_joining(&self, shard: ShardId, replica: ReplicaId) -> bool {
        self.record(shard).is_some_and(|record| record.replicas.iter().any(|r| r.replica == replica.0 && r.role == ReplicaRole::Learner))
    }

    /// Whether an operator has cancelled a change of this shard's replicas so lately that none is begun without being asked for.
    #[must_use]
    pub fn is_resting(&self, shard: u64) -> bool {
        self.rests.get(&shard).is_some_and(|until_ms| self.confirmed_ms().is_none_or(|now_ms| now_ms < *until_ms))
    }

    /// Whether nothing is to be put on `store` any more.
    #[must_use]
    pub fn is_draining(&self, store: StoreId) -> bool {
        self.stores.get(&store.0).is_some_and(|s| s.is_draining)
    }
}

impl ShardRecord {
    /// Whether this is a control group, which holds the alerting state of several workspaces and no samples.
    #[must_use]
    pub fn is_control_group(&self) -> bool {
        self.shard != ShardId::META.0 && self.workspace.is_empty()
    }

    /// Stores of the replicas that count for majorities, the preferred leader first.
    pub fn voting_stores(&self) -> impl Iterator<Item = StoreId> {
        self.replicas.iter().filter(|r| r.role == ReplicaRole::Voter).map(|r| StoreId(r.store))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(id: u64, reported_ms: i64) -> (u64, StoreRecord) {
        let mut record = crate::testing::report(&id.to_string(), "").record(id);
        record.reported_ms = reported_ms;
        (id, record)
    }

    #[test]
    fn c5_time_is_confirmed_by_a_majority_of_stores() {
        let with = |times: &[i64]| {
            MetaState { stores: times.iter().enumerate().map(|(i, t)| store(i as u64, *t)).collect(), ..MetaState::default() }
                .confirmed_ms()
        };
        assert_eq!(with(&[]), None);
        assert_eq!(with(&[10, 0, 0]), None);
        assert_eq!(with(&[10, 20, 0]), Some(10));
        assert_eq!(with(&[10, i64::MAX, 20]), Some(20));
        assert_eq!(with(&[10]), Some(10));
        assert_eq!(with(&[10, 20]), Some(10));
    }

    #[test]
    fn c5_stores_that_were_replaced_do_not_hold_time_back() {
        let mut state = crate::testing::founded(&["", "", ""]);
        state.stores = [(1, 90), (2, 80), (3, 70), (4, 5), (5, 5), (6, 5)].map(|(id, reported_ms)| store(id, reported_ms)).into();
        assert_eq!(state.confirmed_ms(), Some(5), "as the binary before applies it");
        state.level = LEVEL_VOTERS;
        assert_eq!(state.confirmed_ms(), Some(80));
    }
}
