//! The unfinished moves of replicas, and the unfinished work on keys.

use crate::PlacementHandle;
use crate::keys::change;
use cluster::duty::{Duty, HOUR, MINUTE, Probe, Work};
use meta::placement::held;
use meta::state::ReplicaChange;
use model::ShardId;
use std::sync::Arc;
use std::time::Duration;

/// A replica change is overdue after this time plus the time that its data takes at [`TRANSFER_BYTES_PER_MS_MIN`].
const CHANGE_MAX: Duration = MINUTE.saturating_mul(15);
/// An eighth of the usual speed of a snapshot.
const TRANSFER_BYTES_PER_MS_MIN: u64 = 4096;

/// Returns the probes of this layer.
#[must_use]
pub fn probes(node: &Arc<PlacementHandle>) -> [Probe; 2] {
    [Probe::quick(node, moves), Probe::blocking(node, keys)]
}

fn moves(node: &PlacementHandle) -> Vec<Work> {
    let meta = node.cluster().meta().get();
    // Only the leader knows how much data it has to send.
    let led =
        meta.changes.values().filter(|change| node.cluster().groups().group(ShardId(change.shard)).is_some_and(|group| group.is_leader()));
    let changes = led.map(|change: &ReplicaChange| {
        let bytes = node.storage().shards().get(ShardId(change.shard)).map_or(0, |local| local.shard.stored_bytes());
        let allowed = CHANGE_MAX + Duration::from_millis(bytes / TRANSFER_BYTES_PER_MS_MIN);
        Work::due(Duty::Moves, format!("the replica change of shard {}", change.shard), change.began_ms, allowed)
    });
    let idle = meta.stores.values().filter(|store| store.is_draining && meta.changes.is_empty() && held(&meta, store.store_id) > 0);
    changes.chain(idle.map(|store| Work::waiting(Duty::Moves, format!("the drain of node {}", store.report.name), MINUTE))).collect()
}

fn keys(node: &PlacementHandle) -> Vec<Work> {
    let (meta, store) = (node.cluster().meta().get(), node.cluster().store_id().0);
    let age = node.cluster().config().keys.rotation.filter(|_| node.storage().keys().seal.encrypts());
    let aged = age.map(|age| change::due(&meta, age, node.cluster().time().latest())).unwrap_or_default();
    let rotation = |id: &String| {
        let count = meta.workspaces.get(id).map_or(0, |workspace| workspace.key_count());
        Work::waiting(Duty::KeyRewrites, "the rotation of a data key", HOUR).of(id).at(count as u64)
    };
    let mut found: Vec<Work> = aged.iter().map(rotation).collect();
    let needs = meta.key_files.stores.get(&store).into_iter().flat_map(|report| &report.needs);
    if meta.next_key().is_some() || meta.key_files.current.as_ref().is_some_and(|current| needs.into_iter().any(|key| key != current)) {
        found.push(Work::waiting(Duty::KeyRewrites, "the change to the newest key of the key file", HOUR));
    }
    if meta.stores.contains_key(&store) && meta.may_hold_old_keys(store) {
        found.push(Work::waiting(Duty::Erasure, "the removal of deleted keys from the disk", HOUR).at(meta.shredding.revision));
    }
    found
}
