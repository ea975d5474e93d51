//! Stops a rolling restart at the first node that cannot get an external key.
//!
//! A restarted node is not ready while it cannot open a stored workspace whose key another replica's node may still hold in memory:
//! restarting that node too would take the workspace down. Once no reachable replica has the key, waiting protects nothing. The node is
//! then ready, so one revoked key cannot keep a restarted cluster from serving its other workspaces.

use crate::StorageHandle;
use meta::MetaState;
use meta::state::ShardRecord;
use model::{ShardId, StoreId, WorkspaceId};
use std::time::Duration;

/// Time after a start during which a node that has not answered a ping yet counts as reachable.
const FIRST_PING_TIME: Duration = Duration::from_secs(5);

/// Records which workspaces have replicas on disk. Call it before the node opens replicas or answers readiness checks.
pub fn note_stored(node: &StorageHandle) {
    let now = node.cluster().clock().monotonic();
    *node.keys().unopened.lock() = node.db().shards().into_iter().map(|stored| (stored.workspace, now)).collect();
}

/// Returns why a workspace with an external key keeps this node from being ready, if one does.
#[must_use]
pub fn obstacle(node: &StorageHandle, meta: &MetaState) -> Option<String> {
    let mut first = None;
    node.keys().unopened.lock().retain(|id, since| {
        let Some(record) = meta.workspaces.get(id.as_str()) else { return true };
        if record.service.kms_key_arn.is_none() {
            return false;
        }
        let reason = if node.keys().is_out_of_reach(id) {
            let is_starting = node.cluster().clock().monotonic().saturating_sub(*since) < FIRST_PING_TIME;
            let may_hold = |store: &StoreId| {
                *store != node.cluster().store_id()
                    && (is_starting || node.cluster().health().is_reachable(*store))
                    && !node
                        .cluster()
                        .health()
                        .conditions(*store)
                        .is_some_and(|told| told.missing_keys.iter().any(|key| key == id.as_str()))
            };
            let Some(holder) = shards_here(node, meta, id).flat_map(ShardRecord::voting_stores).find(may_hold) else { return false };
            format!("the key of workspace {id} is unavailable; do not restart node {holder}, which may still hold it")
        } else if shards_here(node, meta, id).any(|shard| node.shards().get(ShardId(shard.shard)).is_none()) {
            format!("workspace {id} is waiting for its key or opening its replicas")
        } else {
            return false;
        };
        first.get_or_insert(reason);
        true
    });
    first
}

/// Returns the shards of a workspace that have a voting replica on this node that is not lost.
fn shards_here<'a>(node: &'a StorageHandle, meta: &'a MetaState, id: &'a WorkspaceId) -> impl Iterator<Item = &'a ShardRecord> {
    let (store, lost) = (node.cluster().store_id(), node.cluster().groups().lost());
    meta.shards.values().filter(move |shard| {
        let is_usable = |replica: u64| lost.iter().all(|lost| lost.replica.0 != replica);
        shard.workspace == id.as_str()
            && shard.voting_stores().any(|voter| voter == store)
            && meta.replica_on(ShardId(shard.shard), store).is_some_and(|own| !own.is_lost && is_usable(own.replica))
    })
}
