//! Carries the room of followers to the leaders of their shards, by way of the meta leader.

use crate::LimitsHandle;
use crate::series::{AHEAD_MS, Told};
use meta::state::{MetaState, WorkspaceRecord};
use model::{ShardId, Timestamp};
use proto::node::{BudgetsRequest, LeavingSeries, ShardRoom};
use std::collections::BTreeMap;
use std::time::Duration;
use storage::shard::allowance::Room;
use storage::shard::desk::MOVING_MS;
use tokio::time::Instant;
use tsdb::verdict::MemoryCause;

/// How long the report of a node counts if no other one follows.
const VALID_FOR: Duration = Duration::from_secs(10);

/// The last report of each store.
#[derive(Debug, Default)]
pub(crate) struct Reports(BTreeMap<u64, (Instant, Vec<ShardRoom>)>);

impl Reports {
    pub(crate) fn record(&mut self, store: u64, rooms: Vec<ShardRoom>) {
        self.0.insert(store, (Instant::now(), rooms));
    }

    /// Returns the least room of each shard.
    pub(crate) fn least(&mut self) -> Vec<ShardRoom> {
        self.0.retain(|_, (received, _)| received.elapsed() < VALID_FOR);
        let mut least = BTreeMap::<u64, Room>::new();
        for reported in self.0.values().flat_map(|(_, rooms)| rooms) {
            let room = from_wire(reported);
            least.entry(reported.shard).and_modify(|least| *least = least.least(room)).or_insert(room);
        }
        least.into_iter().map(|(shard, room)| to_wire(shard, room)).collect()
    }
}

fn to_wire(shard: u64, room: Room) -> ShardRoom {
    ShardRoom { shard, bytes: room.bytes, overdraft_bytes: room.overdraft_bytes, cause: room.cause.code(), store: room.store }
}

fn from_wire(room: &ShardRoom) -> Room {
    Room { bytes: room.bytes, overdraft_bytes: room.overdraft_bytes, cause: MemoryCause::from_code(room.cause.into()), store: room.store }
}

/// Whether series are about to move to the shards of a new generation, or are doing so.
pub(crate) fn is_resharding(workspace: &WorkspaceRecord, now_ms: Timestamp) -> bool {
    let from_ms = workspace.generations.last().map_or(Timestamp::MIN, |newest| newest.from_ms);
    workspace.pending.is_some() || (from_ms.saturating_sub(AHEAD_MS)..from_ms.saturating_add(MOVING_MS)).contains(&now_ms)
}

/// Returns the active series that resharding brings to each shard from other shards.
pub(crate) fn moving(meta: &MetaState, told: &BTreeMap<u64, Told>, now_ms: Timestamp) -> Vec<LeavingSeries> {
    let mut arriving = BTreeMap::<u64, u64>::new();
    for (shard, told) in told.iter().filter(|(_, told)| !told.leaving.is_empty()) {
        let workspace = meta.shards.get(shard).and_then(|shard| meta.workspaces.get(&shard.workspace));
        if workspace.is_some_and(|workspace| workspace.pending.is_none() && is_resharding(workspace, now_ms)) {
            told.leaving
                .iter()
                .filter(|(to_shard, _)| *to_shard != shard)
                .for_each(|(to_shard, series)| *arriving.entry(*to_shard).or_default() += series);
        }
    }
    arriving.into_iter().map(|(to_shard, series)| LeavingSeries { to_shard, series }).collect()
}

/// Passes what the meta leader sent to the local replicas, so that each is prepared to lead.
pub(crate) fn accept(node: &LimitsHandle, request: &BudgetsRequest) {
    for room in &request.rooms {
        if let Some(local) = node.storage().shards().get(ShardId(room.shard)) {
            local.allowance.set_followers(from_wire(room));
        }
    }
    for local in node.storage().shards().all() {
        local.desk.set_moving(request.moving.iter().find(|moving| moving.to_shard == local.id.0).map_or(0, |moving| moving.series));
    }
}

/// Returns the room of the local replicas that do not lead. A leader knows its own.
pub(crate) fn follower_rooms(node: &LimitsHandle) -> Vec<ShardRoom> {
    let followers = node.storage().shards().all().into_iter().filter(|local| !local.group.is_leader());
    followers.filter_map(|local| Some(to_wire(local.id.0, local.allowance.local_room()?))).collect()
}
