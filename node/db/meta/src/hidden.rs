//! Deleted workspaces whose deletion can still be undone (`invariants.md` C14).
//!
//! A hidden workspace and its shards have left [`MetaState::workspaces`] and [`MetaState::shards`], so nothing serves, runs or moves
//! them. Nodes keep their replicas closed on disk.

use crate::MetaState;
use crate::ceilings::Ceilings;
use crate::placement::is_replaced;
use crate::recovery::Restart;
use crate::removal::FinalCause;
use crate::state::{ReplicaChange, ReplicaRecord, ReplicaRole, ShardRecord, WorkspaceRecord};
use model::{ShardId, Timestamp};
use serde::{Deserialize, Serialize};

/// A deleted workspace, with all that an undo puts back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HiddenWorkspace {
    /// The ID of the deletion for users. No removal of a workspace with the same ID has it.
    pub removal: u64,
    /// See [`ChangeOrigin::author`](crate::removal::ChangeOrigin::author).
    pub author: Option<String>,
    /// When it was deleted.
    pub at_ms: Timestamp,
    /// The safe time at which it is purged.
    pub until_ms: Timestamp,
    /// False only if it is known to have no sample.
    pub has_samples: bool,
    /// Whether no other workspace has had its ID since. What refers to the ID then still means this one.
    pub is_last_holder: bool,
    /// The workspace.
    pub record: WorkspaceRecord,
    /// Its shards.
    pub shards: Vec<ShardRecord>,
    /// Their replica changes in progress.
    pub(crate) changes: Vec<ReplicaChange>,
    /// Their entries of [`MetaState::restarts`].
    pub(crate) restarts: Vec<(u64, Restart)>,
    pub(crate) ceilings: Option<Ceilings>,
    /// Its entry of [`ColdRecord::rewrites`](crate::cold::ColdRecord::rewrites).
    pub(crate) cold_rewrite: Option<u32>,
}

/// A change of a hidden workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HiddenCommand {
    /// Brings it back.
    Undo,
    /// Erases it for a user.
    Purge,
    /// Erases it if it is [due](MetaState::purge_cause). The command has the safe time.
    Expire,
    /// Notes that a replica has a sample, which came while the workspace was being deleted.
    NoteSamples,
}

impl HiddenWorkspace {
    /// Returns the command that purges it.
    #[must_use]
    pub fn purge_command(&self) -> String {
        format!("`flotilla ctl undo --workspace {} {} --purge`", self.record.id, self.removal)
    }

    /// Says until when it stays, and how to end that sooner.
    #[must_use]
    pub fn until_and_remedy(&self) -> String {
        format!("until {}; undo the deletion, or purge it with {}", model::time::format_time(self.until_ms), self.purge_command())
    }

    /// Says why a store that it [needs](MetaState::hidden_needing) cannot leave, in words that follow "because".
    #[must_use]
    pub fn why_store_is_needed(&self) -> String {
        format!("the deleted workspace {} needs its replicas {}", self.record.id, self.until_and_remedy())
    }

    /// Returns the replicas of all its shards.
    pub fn replicas(&self) -> impl Iterator<Item = &ReplicaRecord> {
        self.shards.iter().flat_map(|shard| &shard.replicas)
    }
}

impl MetaState {
    /// Returns the hidden workspaces with this ID and their keys in [`MetaState::hidden`], oldest first.
    pub fn hidden_with_id<'a>(&'a self, id: &'a str) -> impl Iterator<Item = (u64, &'a HiddenWorkspace)> {
        self.hidden.iter().filter(move |(_, hidden)| hidden.record.id == id).map(|(key, hidden)| (*key, hidden))
    }

    /// Returns the record of a shard of a hidden workspace. O(hidden shards).
    #[must_use]
    pub fn hidden_shard(&self, shard: ShardId) -> Option<&ShardRecord> {
        self.hidden.values().flat_map(|hidden| &hidden.shards).find(|record| record.shard == shard.0)
    }

    /// Returns all workspaces whose keys and definitions must be kept: those that exist, and the hidden ones.
    pub fn stored_workspaces(&self) -> impl Iterator<Item = &WorkspaceRecord> {
        self.workspaces.values().chain(self.hidden.values().map(|hidden| &hidden.record))
    }

    /// Returns the hidden workspaces that may have cold days. Only their closed replicas know, so nothing can count or read these days.
    pub fn hidden_in_cold_store(&self) -> impl Iterator<Item = &HiddenWorkspace> {
        self.hidden.values().filter(|hidden| hidden.has_samples && self.cold.is_some())
    }

    /// Returns why a hidden workspace is to be purged at `safe_ms`, if it is.
    #[must_use]
    pub fn purge_cause(&self, hidden: &HiddenWorkspace, safe_ms: Timestamp) -> Option<FinalCause> {
        let is_disk_needed = hidden.has_samples && hidden.replicas().any(|replica| self.is_low_on_disk(replica.store));
        (hidden.until_ms <= safe_ms).then_some(FinalCause::Window).or(is_disk_needed.then_some(FinalCause::LowDisk))
    }

    /// Returns the hidden workspace of each shard that would have no majority after an undo if `store` and all draining stores left.
    pub fn hidden_needing(&self, store: u64) -> impl Iterator<Item = &HiddenWorkspace> {
        let stays = move |replica: &&ReplicaRecord| {
            let known = self.stores.get(&replica.store).filter(|known| !known.is_draining && !is_replaced(self, known));
            !replica.is_lost && replica.store != store && known.is_some()
        };
        let needs = move |shard: &&ShardRecord| {
            let voters = || shard.replicas.iter().filter(|replica| replica.role == ReplicaRole::Voter);
            voters().any(|replica| replica.store == store && !replica.is_lost)
                && !model::is_majority(voters().filter(stays).count(), voters().count())
        };
        self.hidden.values().flat_map(move |hidden| hidden.shards.iter().filter(needs).map(move |_| hidden))
    }
}
