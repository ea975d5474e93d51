//! What the meta group knows of a workspace: its shard map, its limits, and what its users set.

use crate::keys::KeyHistory;
use crate::quotas::Quotas;
use crate::removal::Removal;
use crate::service::ServiceRecord;
use crate::usage::Taken;
use model::ShardId;
use model::generation::{Generation, GenerationError, GenerationList, HISTORY};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A workspace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WorkspaceRecord {
    /// `default`, `system`, `ws-<uuid>`, or a [chosen](crate::chosen) ID.
    pub id: String,
    /// Free text, for people.
    pub alias: Option<String>,
    /// When it was created.
    pub created_ms: i64,
    /// Key of the placement hash and of series identities.
    pub placement_key: u64,
    /// Newest data key under which all replicas seal its values, wrapped by the key that `service.kms_key_arn` names or by that of the key file;
    /// none if the cluster does not encrypt.
    pub wrapped_key: Option<String>,
    /// The shard map, ordered by `from_ms`: what is decided of it.
    pub generations: Vec<GenerationRecord>,
    /// The generation that is to come, until it is decided.
    pub pending: Option<PendingGeneration>,
    /// All revisions of the map up to this one are decided: what stands in `generations` holds, everything else was aborted.
    pub decided_rev: u64,
    /// Limits in force.
    pub limits: Limits,
    /// Names and values given by the user.
    pub tags: BTreeMap<String, String>,
    /// What else its users set.
    #[serde(default, skip_serializing_if = "ServiceRecord::is_empty")]
    pub service: ServiceRecord,
    /// What it may take.
    #[serde(default, skip_serializing_if = "Quotas::is_empty")]
    pub quotas: Quotas,
    /// Queries that an operator has blocked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_queries: Vec<crate::blocked::BlockedQuery>,
    /// Its data keys before the newest.
    #[serde(default, skip_serializing_if = "KeyHistory::is_empty")]
    pub keys: KeyHistory,
    /// What shards took that were given up with their generations.
    #[serde(default, skip_serializing_if = "Taken::is_empty")]
    pub retired: Taken,
    /// The control group that holds the state of its rules and its Alertmanager. Assigned on first use, and never changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub control_group: Option<u64>,
    /// Tells it from all other workspaces that have had its ID. 0 if it is built in, or was created before the cluster's level was 13.
    #[serde(default, skip_serializing_if = "super::is_zero")]
    pub incarnation: u64,
}

/// One generation of a shard map.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GenerationRecord {
    /// Its number: from 1, or [`HISTORY`].
    pub generation: u64,
    /// Revision of the map in which it came.
    pub rev: u64,
    /// First millisecond it covers.
    pub from_ms: i64,
    /// Its shards, in jump-hash order.
    pub shards: Vec<u64>,
}

/// A generation that waits until every shard has stopped taking what it puts elsewhere (`invariants.md` C8).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingGeneration {
    /// What holds once it is decided.
    pub generation: GenerationRecord,
    /// Cluster time at which it is given up.
    pub decide_by_ms: i64,
    /// The shards that have stopped, of [`WorkspaceRecord::fenced_shards`].
    pub accepted: BTreeSet<u64>,
    /// Why.
    pub reason: ScaleReason,
    /// Cluster time of its beginning.
    pub began_ms: i64,
}

/// Why a workspace gets more or fewer shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScaleReason {
    /// An operator asked for it.
    Asked,
    /// Its shards take more, or much less, than they are for.
    Load,
}

/// A workspace's limits, enforced by its shards.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    /// Grows with each change.
    pub version: u64,
    /// How far behind a series' newest sample a write may be.
    pub out_of_order_window_ms: i64,
    /// How far behind cluster time a series' newest sample may be.
    pub late_window_ms: i64,
    /// Age after which samples are deleted.
    pub retention_ms: i64,
    /// Exemplars that each shard keeps.
    pub exemplars_max: u32,
}

impl WorkspaceRecord {
    /// The shard map in the form that routing uses.
    ///
    /// # Errors
    /// The record is no shard map: a broken invariant of the meta group.
    pub fn generation_list(&self) -> Result<GenerationList, GenerationError> {
        GenerationList::new(self.generations.iter().map(Generation::from).collect())
    }

    /// The key of its state in its control group. A hidden workspace with the same ID has another one.
    #[must_use]
    pub fn state_key(&self) -> String {
        if self.incarnation == 0 { self.id.clone() } else { format!("{}/{}", self.id, self.incarnation) }
    }

    /// The longest retention that an undo can bring back, which is at least the present one. Nothing within it may be dropped.
    #[must_use]
    pub fn kept_retention_ms(&self) -> i64 {
        self.service.removals.list.iter().filter_map(Removal::pending_retention_ms).fold(self.limits.retention_ms, i64::max)
    }

    /// What `shard` is told first: the decided map, and the generation that it is opened for.
    #[must_use]
    pub fn first_map(&self, shard: u64) -> Vec<Generation> {
        let pending = self.next_generation().filter(|pending| pending.shards.contains(&shard));
        self.generations.iter().chain(pending).map(Generation::from).collect()
    }

    /// Whether new shards for the generation [`HISTORY`] are pending.
    #[must_use]
    pub fn is_spreading(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.generation.generation == HISTORY)
    }

    /// The pending generation, if it follows the newest one.
    #[must_use]
    pub fn next_generation(&self) -> Option<&GenerationRecord> {
        self.pending.as_ref().filter(|_| !self.is_spreading()).map(|pending| &pending.generation)
    }

    /// The shards that must accept the fence of the pending generation: those that take its time so far.
    #[must_use]
    pub fn fenced_shards(&self) -> &[u64] {
        if self.is_spreading() { self.oldest_shards() } else { self.current_shards() }
    }

    /// The shards of the oldest generation.
    #[must_use]
    pub fn oldest_shards(&self) -> &[u64] {
        self.generations.first().map_or(&[], |oldest| &oldest.shards)
    }

    /// The shards of all decided generations.
    #[must_use]
    pub fn all_shards(&self) -> BTreeSet<u64> {
        self.generations.iter().flat_map(|generation| generation.shards.iter().copied()).collect()
    }

    /// How many generations end at or before a time, and the shards that no other lists.
    #[must_use]
    pub fn retiring(&self, before_ms: i64) -> (usize, BTreeSet<u64>) {
        let over = self.generations.iter().skip(1).take_while(|next| next.from_ms <= before_ms).count();
        let pending = self.pending.iter().map(|pending| &pending.generation);
        let kept: BTreeSet<u64> = self.generations.iter().skip(over).chain(pending).flat_map(|g| g.shards.iter().copied()).collect();
        let retired = self.generations.iter().take(over).flat_map(|g| g.shards.iter().copied());
        (over, retired.filter(|shard| !kept.contains(shard)).collect())
    }

    /// The shards of the newest decided generation: those that take samples now.
    #[must_use]
    pub fn current_shards(&self) -> &[u64] {
        self.generations.last().map_or(&[], |newest| &newest.shards)
    }
}

impl From<&GenerationRecord> for Generation {
    fn from(record: &GenerationRecord) -> Self {
        let GenerationRecord { generation, rev, from_ms, shards } = record;
        Self { generation: *generation, rev: *rev, from_ms: *from_ms, shards: shards.iter().copied().map(ShardId).collect() }
    }
}
