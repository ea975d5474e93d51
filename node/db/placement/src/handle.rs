//! The handle that the functions of this crate take.

use crate::loads::{Loads, Thresholds};
use crate::planner::Seen;
use cluster::ClusterHandle;
use limits::LimitsHandle;
use meta::state::{MetaState, WorkspaceRecord};
use model::StoreId;
use parking_lot::Mutex;
use proto::node::{LoadsReply, SeenLoad};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageHandle;

/// The state of this layer, and the layers below it.
#[derive(Debug)]
pub struct PlacementHandle {
    limits: Arc<LimitsHandle>,
    /// The load of all shards, while this node has a replica of the meta group.
    loads: Mutex<Loads>,
}

impl PlacementHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(limits: Arc<LimitsHandle>) -> Self {
        Self { limits, loads: Mutex::default() }
    }

    /// The cluster layer.
    #[must_use]
    pub fn cluster(&self) -> &Arc<ClusterHandle> {
        self.limits.cluster()
    }

    /// The storage layer.
    #[must_use]
    pub fn storage(&self) -> &Arc<StorageHandle> {
        self.limits.storage()
    }

    /// The limits layer.
    #[must_use]
    pub fn limits(&self) -> &Arc<LimitsHandle> {
        &self.limits
    }

    /// Records the loads that leaders have reported, and forgets shards that no longer exist.
    pub(crate) fn record_loads(&self, replies: &[(StoreId, LoadsReply)], window: Duration) {
        let (now, meta) = (self.cluster().clock().monotonic(), self.cluster().meta().get());
        let mut loads = self.loads.lock();
        loads.retain(|shard| meta.shards.contains_key(&shard));
        let reported = replies.iter().flat_map(|(store, reply)| reply.shards.iter().map(|load| (*store, load)));
        for (store, load) in reported.filter(|(_, load)| meta.shards.contains_key(&load.shard)) {
            loads.note(load, now, window);
            loads.note_leader(load.shard, store);
        }
        loads.note_disks(&meta, replies, now);
        // The load under an earlier generation says nothing about the newest one.
        let now_ms = self.cluster().time().latest();
        let is_changing = |workspace: &&WorkspaceRecord| {
            workspace.pending.is_some() || workspace.generations.last().is_some_and(|newest| newest.from_ms > now_ms)
        };
        meta.workspaces.values().filter(is_changing).for_each(|workspace| loads.begin_again(workspace));
    }

    /// Forgets the loads of all shards.
    pub(crate) fn clear_loads(&self) {
        *self.loads.lock() = Loads::default();
    }

    /// See [`Loads::begin_again`].
    pub(crate) fn restart_load_history(&self, workspace: &WorkspaceRecord) {
        self.loads.lock().begin_again(workspace);
    }

    /// See [`Loads::seen`].
    pub(crate) fn seen_loads(&self) -> Vec<SeenLoad> {
        self.loads.lock().seen()
    }

    /// Returns what the planner needs to know, given the stores that are to be replaced.
    pub(crate) fn seen(&self, meta: &MetaState, silent: BTreeSet<u64>) -> Seen {
        let loads = self.loads.lock();
        Seen { silent, costs: loads.costs(meta, self.cluster().clock().monotonic()), leaders: loads.leaders(), disks: loads.disks() }
    }

    /// See [`Loads::leader_moves`].
    pub(crate) fn plan_leader_moves(&self, meta: &MetaState, is_ready: impl Fn(u64) -> bool, now: Duration) -> Vec<(u64, u64)> {
        self.loads.lock().leader_moves(meta, is_ready, now)
    }

    /// See [`Loads::wanted_shards`].
    pub(crate) fn wanted_shards(&self, workspace: &WorkspaceRecord, thresholds: Thresholds, now: Duration) -> Option<u32> {
        self.loads.lock().wanted_shards(workspace, thresholds, now)
    }

    /// See [`Loads::exhausted_shards`].
    pub(crate) fn exhausted_shards(&self, workspace: &WorkspaceRecord, ids_max: u64) -> Vec<u64> {
        self.loads.lock().exhausted_shards(workspace, ids_max)
    }
}
