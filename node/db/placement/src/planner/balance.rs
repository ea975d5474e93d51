//! Moves that even out the stores: from one with much to do to one with little, and away from a crowded disk.

use super::room::Room;
use super::{Wanted, disks};
use meta::state::{ChangeReason, ShardRecord};
use std::collections::BTreeMap;

/// The part of its work that another store must have less before a replica leaves a store for it.
const DIFFERENCE_MIN: f64 = 0.2;
/// The part of that difference that the replica may take along. What is left keeps it from going back while loads waver.
const STEP_MAX: f64 = 2.0 / 3.0;

/// Takes as many moves as the stores can carry out at once. Each is judged as if all earlier ones had finished.
pub(super) fn balance(room: &mut Room<'_>) -> Vec<Wanted> {
    let mut moves = Vec::new();
    if room.seen.costs.is_none() {
        return moves;
    }
    let mut shards: BTreeMap<u64, Vec<&ShardRecord>> = BTreeMap::new();
    for record in room.state.shards.values().filter(|record| room.is_movable(record)) {
        record.replicas.iter().for_each(|replica| shards.entry(replica.store).or_default().push(record));
    }
    let mean_work = room.staying.iter().map(|store| room.held(*store).work).sum::<f64>() / room.staying.len().max(1) as f64;
    loop {
        let before = moves.len();
        for from in by_work(room).into_iter().rev() {
            let can_begin = |record: &&ShardRecord| room.is_free(record) && room.transfers.can_send(room.state, room.seen, record.shard);
            let records = shards.get(&from).into_iter().flatten().copied().filter(can_begin);
            // A move for the load comes first, because it frees disk space too.
            let next = lighten(room, from, records.clone(), mean_work).or_else(|| disks::relieve_crowded(room, from, records, mean_work));
            moves.extend(next.filter(|wanted| room.take(wanted)));
        }
        if moves.len() == before {
            return moves;
        }
    }
}

/// Returns the stores that stay, the one with least to do first.
fn by_work(room: &Room<'_>) -> Vec<u64> {
    let mut stores: Vec<u64> = room.staying.iter().copied().collect();
    stores.sort_by(|a, b| room.held(*a).work.total_cmp(&room.held(*b).work));
    stores
}

/// Returns the move from `from` that takes most off the busier one of its two stores.
fn lighten<'r>(room: &Room<'_>, from: u64, records: impl Iterator<Item = &'r ShardRecord>, mean_work: f64) -> Option<Wanted> {
    let work = |store: u64| room.held(store).work;
    if work(from) <= mean_work {
        return None;
    }
    let mut stores = by_work(room);
    stores.retain(|to| work(from) - work(*to) > work(from) * DIFFERENCE_MIN);
    if !stores.iter().any(|to| room.transfers.can_receive(*to)) {
        return None;
    }
    let gain = |record: &'r ShardRecord| {
        let cost = room.seen.cost(record.shard).work;
        let mut successors =
            stores.iter().copied().filter(|to| room.can_succeed(record, from, *to) && !room.would_crowd(record.shard, *to));
        let best = successors.clone().next()?;
        // While the best store is busy, another one takes the replica only if it will not have to pass it on.
        let to =
            successors.find(|to| room.transfers.can_receive(*to)).filter(|to| work(*to) <= work(best) || work(*to) + cost <= mean_work)?;
        let difference = work(from) - work(to);
        (cost <= difference * STEP_MAX).then_some((cost.min(difference - cost), record, to))
    };
    // One that is led elsewhere moves without a change of leader.
    let is_led = |record: &ShardRecord| record.replicas.first().is_some_and(|leader| leader.store == from);
    let (_, record, to) = records.filter_map(gain).max_by(|a, b| a.0.total_cmp(&b.0).then_with(|| is_led(b.1).cmp(&is_led(a.1))))?;
    Some(moving(record, from, to))
}

/// Returns the change that moves the replica of a shard from one store to another.
pub(super) fn moving(record: &ShardRecord, from: u64, to: u64) -> Wanted {
    let remove = record.replicas.iter().filter(|replica| replica.store == from).map(|replica| replica.replica).collect();
    Wanted::of(record, vec![to], remove, ChangeReason::Balance)
}
