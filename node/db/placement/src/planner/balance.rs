//! Moves that nothing asks for but what stores have: from one with much to do to one with little, and away from a disk that is nearly full.

use super::{Room, Wanted, is_free};
use meta::placement::choose_more;
use meta::state::{ChangeReason, MetaState, ReplicaRecord, ReplicaRole, ShardRecord, StoreRecord};
use std::collections::{BTreeMap, BTreeSet};

/// How long a store is short of room before a replica leaves it, in milliseconds: compactions and days that are over give some back.
const RELIEF_AFTER_MS: i64 = 10 * 60_000;
/// The part of its work that another store must have less before a replica leaves a store for it.
const DIFFERENCE_MIN: f64 = 0.2;
/// The part of that difference that the replica may take along. What is left keeps it from going back while loads waver.
const STEP_MAX: f64 = 2.0 / 3.0;

/// Whether a store has been short of room for so long that it gets none by itself.
pub(super) fn is_full(state: &MetaState, store: &StoreRecord) -> bool {
    let since_ms = store.disk.and_then(|disk| disk.short_since_ms);
    state.confirmed_ms().zip(since_ms).is_some_and(|(now_ms, since_ms)| now_ms.saturating_sub(since_ms) >= RELIEF_AFTER_MS)
}

/// One replica for each store that has been short of room for a while, the largest that fits elsewhere, beside what is `wanted` already.
pub(super) fn relieve(room: &Room<'_>, wanted: &[Wanted]) -> Vec<Wanted> {
    let state = room.state;
    let is_full = |store: &&StoreRecord| is_full(state, store) && room.stays(store);
    let going: BTreeSet<u64> =
        state.changes.values().flat_map(|change| &change.remove).chain(wanted.iter().flat_map(|w| &w.remove)).copied().collect();
    let gives = |store: u64| state.records().flat_map(|r| &r.replicas).any(|r| r.store == store && going.contains(&r.replica));
    let mut relief: Vec<Wanted> = Vec::new();
    // One at a time: what it gives back shows later.
    for store in state.stores.values().filter(is_full).map(|store| store.store_id).filter(|store| !gives(*store)) {
        let is_taken = |shard: u64| wanted.iter().chain(&relief).any(|w| w.shard == shard);
        let bytes = |record: &ShardRecord| room.cost(record.shard).bytes;
        let movable = state.shards.values().filter(|record| bytes(record) > 0 && is_free(state, record) && !is_taken(record.shard));
        let largest = movable.filter_map(|record| Some((record, successors(room, record, store)?))).max_by_key(|(record, _)| bytes(record));
        let Some((record, (replica, stores))) = largest else { continue };
        let others: Vec<u64> = record.replicas.iter().map(|r| r.store).collect();
        relief.push(Wanted::of(record, choose_more(state, &stores, &others, 1), vec![replica.replica], ChangeReason::Balance));
    }
    relief
}

/// One replica from a store that has more to do than most to one that has much less.
pub(super) fn balance(room: &Room<'_>) -> Option<Wanted> {
    room.seen.costs.as_ref()?;
    let mut work: BTreeMap<u64, f64> = room.state.stores.values().filter(|s| room.stays(s)).map(|s| (s.store_id, 0.0)).collect();
    for record in room.state.shards.values() {
        for replica in &record.replicas {
            if let Some(sum) = work.get_mut(&replica.store) {
                *sum += room.cost(record.shard).work;
            }
        }
    }
    let mean = work.values().sum::<f64>() / work.len().max(1) as f64;
    let mut busy: Vec<(u64, f64)> = work.iter().filter(|(_, sum)| **sum > mean).map(|(store, sum)| (*store, *sum)).collect();
    busy.sort_by(|a, b| b.1.total_cmp(&a.1));
    busy.into_iter().find_map(|(store, most)| lighten(room, &work, store, most))
}

/// The replica whose move takes most off the fuller one of two stores, of those on `from`, which has `most` to do.
fn lighten(room: &Room<'_>, work: &BTreeMap<u64, f64>, from: u64, most: f64) -> Option<Wanted> {
    let differs = |difference: f64| difference > most * DIFFERENCE_MIN;
    if !work.values().any(|less| differs(most - less)) {
        return None;
    }
    let gain = |record: &'_ ShardRecord| {
        let (replica, stores) = successors(room, record, from)?;
        let differences = stores.into_iter().filter_map(|to| Some((to, most - work.get(&to)?)));
        let (to, difference) = differences.max_by(|a, b| a.1.total_cmp(&b.1).then(b.0.cmp(&a.0)))?;
        let cost = room.cost(record.shard).work;
        let fits = differs(difference) && cost <= difference * STEP_MAX;
        fits.then(|| (cost.min(difference - cost), Wanted::of(record, vec![to], vec![replica.replica], ChangeReason::Balance)))
    };
    // One that is led elsewhere moves without a change of leader.
    let is_led = |wanted: &Wanted| {
        let leader = room.state.shards.get(&wanted.shard).and_then(|record| record.replicas.first());
        leader.is_some_and(|leader| wanted.remove.contains(&leader.replica))
    };
    let moves = room.state.shards.values().filter(|record| is_free(room.state, record)).filter_map(gain);
    let best = moves.max_by(|(a, one), (b, other)| a.total_cmp(b).then_with(|| is_led(other).cmp(&is_led(one))));
    best.map(|(_, wanted)| wanted)
}

/// The replica of a shard on `from`, and the stores that could hold it instead with no more replicas in one zone than before; none if there is
/// no such store, or if another replica does not answer.
fn successors<'r>(room: &Room<'_>, record: &'r ShardRecord, from: u64) -> Option<(&'r ReplicaRecord, BTreeSet<u64>)> {
    let is_well = |r: &ReplicaRecord| r.role == ReplicaRole::Voter && !r.is_lost && !room.seen.silent.contains(&r.store);
    let replica = record.replicas.iter().find(|r| r.store == from)?;
    if !record.replicas.iter().all(is_well) {
        return None;
    }
    let others: Vec<u64> = record.replicas.iter().map(|r| r.store).filter(|store| *store != from).collect();
    let keeps_zones = |to: u64| room.zone(to) == room.zone(from) || others.iter().all(|other| room.zone(*other) != room.zone(to));
    let mut stores = room.fitting(record.shard);
    stores.retain(|to| *to != from && !others.contains(to) && keeps_zones(*to));
    (!stores.is_empty()).then_some((replica, stores))
}
