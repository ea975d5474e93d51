//! The work that faults meet: checkpoints, transfers of leadership, and what operators do to replicas and nodes.

use super::control::Control;
use super::store::Inside;
use crate::plan::Fault;
use crate::random::Random;
use meta::placement::held;
use model::{ReplicaId, StoreId};
use raft::GroupStatus;

/// Does a piece; true if there was something to do.
pub(super) fn work(control: &mut Control, kind: Fault, random: &mut Random) -> bool {
    match kind {
        Fault::Membership if control.stage.plan.has_exits && random.chance(60) => exchange(control, random),
        Fault::Membership => change(control, random),
        Fault::Transfer => transfer(control, random),
        Fault::Outage => control.cold.as_ref().is_some_and(|cold| cold.bucket.begin_outage(control.stage.plan.stores, random)),
        _ => checkpoint(control, random),
    }
}

/// A shard, or the meta group, with its leader's view and home.
fn some_led(control: &Control, random: &mut Random) -> Option<(StoreId, GroupStatus)> {
    let led: Vec<(StoreId, GroupStatus)> = control.statuses().into_iter().filter(|(_, status)| status.is_leader).collect();
    random.pick(&led).cloned()
}

/// Moves a replica to a store that has none of the shard.
fn change(control: &mut Control, random: &mut Random) -> bool {
    let Some((_, status)) = some_led(control, random) else { return false };
    let homes: Vec<StoreId> = status.voters.values().copied().collect();
    let free: Vec<StoreId> = control.stores.values().filter_map(|store| store.known_as()).filter(|store| !homes.contains(store)).collect();
    let (Some(from), Some(to)) = (random.pick(&homes).copied(), random.pick(&free).copied()) else { return false };
    control.requests.operate("POST", format!("/cluster/shards/{}/move?from={from}&to={to}", status.shard));
    true
}

/// The next step of a node's way out of the cluster, or a step back: a drain, its cancellation, that of what it has begun, and the removal of a
/// node that holds nothing any more.
fn exchange(control: &mut Control, random: &mut Random) -> bool {
    let Some(meta) = control.newest() else { return false };
    let changes: Vec<u64> = meta.changes.keys().copied().collect();
    let draining = meta.stores.values().find(|store| store.is_draining).map(|store| store.store_id);
    let (method, path) = match draining {
        Some(store) if held(&meta, store) == 0 => ("DELETE", format!("/cluster/nodes/{store}")),
        Some(store) if random.chance(20) => ("POST", format!("/cluster/nodes/{store}/drain?cancel=true")),
        _ if random.chance(30) => match random.pick(&changes) {
            Some(shard) => ("POST", format!("/cluster/operators/{shard}/cancel")),
            None => ("POST", "/cluster/workspaces/default/scale/cancel".to_owned()),
        },
        Some(_) => return false,
        None => {
            let stores: Vec<u64> = meta.stores.keys().copied().collect();
            let Some(store) = random.pick(&stores) else { return false };
            ("POST", format!("/cluster/nodes/{store}/drain"))
        }
    };
    control.requests.operate(method, path);
    true
}

/// Hands a leadership over.
fn transfer(control: &mut Control, random: &mut Random) -> bool {
    let Some((home, status)) = some_led(control, random) else { return false };
    let others: Vec<ReplicaId> = status.voters.keys().copied().filter(|replica| *replica != status.replica).collect();
    random.pick(&others).is_some_and(|to| control.inside(home, Inside::Transfer(status.shard, *to)))
}

/// Writes a checkpoint at all replicas of a group.
fn checkpoint(control: &Control, random: &mut Random) -> bool {
    let statuses = control.statuses();
    let Some((_, status)) = random.pick(&statuses) else { return false };
    let homes = statuses.iter().filter(|(_, other)| other.shard == status.shard).map(|(home, _)| *home);
    homes.map(|home| control.inside(home, Inside::Checkpoint(status.shard))).fold(false, |any, sent| any | sent)
}
