//! The problems that nodes report in their ping replies.

use crate::ClusterHandle;
use crate::availability::{Cause, Overview};
use crate::egress::EgressFault;
use crate::time::NoTime;
use meta::MetaState;
use meta::state::{ReplicaRole, ShardRecord};
use model::{StoreId, WorkspaceId};
use parking_lot::RwLock;
use proto::node::{Conditions, Health};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// What other nodes reported last, and what higher layers have found on this one.
#[derive(Debug, Default)]
pub struct PeerConditions {
    reported: RwLock<BTreeMap<StoreId, Conditions>>,
    findings: RwLock<Health>,
    has_wrong_key: AtomicBool,
    /// The monotonic time until which each fault of this node counts.
    pub(crate) egress_faults: RwLock<BTreeMap<EgressFault, Duration>>,
}

impl ClusterHandle {
    /// Returns this node's last findings, with the current state of its disk and clock.
    #[must_use]
    pub fn health(&self) -> Health {
        let time = self.time().now();
        Health {
            is_disk_full: self.disk_state().is_full(),
            is_reserve_spent: self.disk_state().is_reserve_spent(),
            lacks_time: time.is_err(),
            has_wrong_key: self.conditions().has_wrong_key(),
            is_clock_off: matches!(time, Err(NoTime::ClockOff { .. } | NoTime::Split { .. })),
            ..self.conditions().findings.read().clone()
        }
    }

    /// Returns the shards that lack a majority, a leader, disk space or the cluster time. A store that has not answered for `silence`
    /// counts as down. O(replicas).
    #[must_use]
    pub fn unwritable_shards(&self, meta: &MetaState, silence: Duration) -> BTreeSet<u64> {
        let overview = Overview::of(self, meta);
        let mut reports: BTreeMap<StoreId, Health> =
            self.conditions().all().into_iter().filter_map(|(store, conditions)| Some((store, conditions.health?))).collect();
        reports.insert(self.store_id(), Health { leaderless_groups: self.leaderless_groups(), ..self.health() });
        let sound = Health::default();
        let is_writable = |record: &ShardRecord| {
            let voters = record.replicas.iter().filter(|replica| replica.role == ReplicaRole::Voter);
            let running = voters.clone().filter(|replica| matches!(overview.cause(replica), None | Some(Cause::Impaired)));
            let stores = running.map(|replica| StoreId(replica.store)).filter(|store| !self.is_silent_for(*store, silence));
            let mut appending = stores.map(|store| reports.get(&store).unwrap_or(&sound)).filter(|health| !health.is_reserve_spent);
            appending.clone().count() * 2 > voters.count()
                && appending.any(|health| !health.is_disk_full && !health.lacks_time && !health.leaderless_groups.contains(&record.shard))
        };
        meta.shards.values().filter(|record| !is_writable(record)).map(|record| record.shard).collect()
    }
}

impl PeerConditions {
    /// Replaces the findings that this node reports.
    pub fn set_findings(&self, findings: Health) {
        *self.findings.write() = findings;
    }

    /// Records whether this node's key file differs from the cluster's. Returns whether that has changed.
    pub fn set_wrong_key(&self, is_wrong: bool) -> bool {
        self.has_wrong_key.swap(is_wrong, Ordering::Relaxed) != is_wrong
    }

    /// Whether this node's key file, or its lack of one, does not match the cluster.
    #[must_use]
    pub fn has_wrong_key(&self) -> bool {
        self.has_wrong_key.load(Ordering::Relaxed)
    }

    /// Reads one value of a node's last report.
    pub fn read<T>(&self, store: StoreId, read: impl FnOnce(&Conditions) -> T) -> Option<T> {
        self.reported.read().get(&store).map(read)
    }

    /// Records a ping reply. Nodes of older versions report nothing.
    pub fn record(&self, store: StoreId, conditions: Option<Conditions>) {
        let mut known = self.reported.write();
        match conditions {
            Some(conditions) => known.insert(store, conditions),
            None => known.remove(&store),
        };
    }

    /// Returns the last report of every node that has something to report.
    #[must_use]
    pub fn all(&self) -> BTreeMap<StoreId, Conditions> {
        self.reported.read().clone()
    }

    /// Whether a node reported that it cannot get the key of a workspace.
    #[must_use]
    pub fn lacks_key(&self, store: StoreId, workspace: &WorkspaceId) -> bool {
        self.reported.read().get(&store).is_some_and(|conditions| conditions.missing_keys.iter().any(|id| id == workspace.as_str()))
    }
}
