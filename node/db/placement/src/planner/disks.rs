//! When replicas leave a disk because it is too full, and where they go.
//!
//! A disk is *crowded* from when it is over 70 % full and well above the mean of the cluster, until it is close to that mean. It is *short*
//! when little more than its reserve is free. The margins are staggered, so that ordinary growth and the balancing of load do not crowd a
//! disk again that was relieved.

use super::balance::moving;
use super::room::Room;
use super::{Cost, Seen, Wanted, current_costs};
use meta::disk::DiskPressure;
use meta::placement::choose_by_counts;
use meta::state::{MetaState, ShardRecord, StoreRecord};
use std::collections::{BTreeMap, BTreeSet};

/// How long a store is short of room before a replica leaves it, in milliseconds: compactions and days that are over give some back.
const RELIEF_AFTER_MS: i64 = 10 * 60_000;
/// The fill above which a disk can become crowded, and the margin above the mean at which it does.
const CROWDED_FILL: f64 = 0.70;
const CROWDED_MARGIN: f64 = 0.10;
/// The margin at which it is relieved.
const RELIEVED_MARGIN: f64 = 0.08;
/// The fill and the margin up to which a disk receives balancing moves. One that has been crowded receives them only up to the margin.
const RECEIVING_FILL: f64 = 0.65;
const RECEIVING_MARGIN: f64 = 0.05;

/// The disk of a store.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Disk {
    /// The bytes that are used or free.
    pub size_bytes: f64,
    /// The bytes that are used beyond the stored bytes of the store's replicas. Negative if its replicas are smaller than their leaders'.
    pub other_bytes: f64,
}

/// How full the disks are, as parts of their sizes. The methods take the bytes of all replicas on the store.
pub(super) struct Fills<'a> {
    state: &'a MetaState,
    seen: &'a Seen,
    /// The fill of all disks that stay, taken together. Moves between them do not change it.
    mean: f64,
}

impl<'a> Fills<'a> {
    pub(super) fn new(state: &'a MetaState, seen: &'a Seen, held: &BTreeMap<u64, Cost>) -> Self {
        let (mut used_bytes, mut size_bytes) = (0.0, 0.0);
        for (store, disk) in seen.disks.iter().filter(|(id, _)| state.stores.get(id).is_some_and(|store| seen.stays(state, store))) {
            used_bytes += disk.other_bytes + held.get(store).map_or(0.0, |cost| cost.bytes as f64);
            size_bytes += disk.size_bytes;
        }
        Self { state, seen, mean: used_bytes / size_bytes.max(1.0) }
    }

    fn fill(&self, store: u64, bytes: u64) -> Option<f64> {
        self.seen.disks.get(&store).map(|disk| (disk.other_bytes + bytes as f64) / disk.size_bytes)
    }

    fn is_above(&self, store: u64, bytes: u64, limit: f64) -> bool {
        self.fill(store, bytes).is_some_and(|fill| fill > limit)
    }

    /// Returns the bytes that must leave a disk for it to be within `margin` of the mean. Replicas that take under half the margin stay,
    /// because it is other files that fill such a disk.
    fn excess_bytes(&self, store: u64, bytes: u64, margin: f64) -> f64 {
        let allowed = |disk: &Disk| ((self.mean + margin) * disk.size_bytes - disk.other_bytes).max(margin / 2.0 * disk.size_bytes);
        self.seen.disks.get(&store).map_or(0.0, |disk| bytes as f64 - allowed(disk))
    }

    fn pressure(&self, store: u64) -> Option<DiskPressure> {
        self.state.stores.get(&store)?.pressure
    }

    /// A disk that has been crowded does not even take small replicas, because their logs take space too.
    pub(super) fn is_too_full_to_receive(&self, store: u64, bytes: u64) -> bool {
        match self.pressure(store) {
            Some(DiskPressure::Crowded) => true,
            Some(DiskPressure::Relieved) => self.is_above(store, bytes, self.mean + RECEIVING_MARGIN),
            None => self.excess_bytes(store, bytes, RECEIVING_MARGIN) > 0.0 && self.is_above(store, bytes, RECEIVING_FILL),
        }
    }
}

/// Returns the stores whose disks have become crowded, or are relieved. Only finished moves count.
#[must_use]
pub fn pressures(state: &MetaState, seen: &Seen) -> Vec<(u64, DiskPressure)> {
    if seen.costs.is_none() || state.level < meta::LEVEL_DISK_PRESSURE {
        return Vec::new();
    }
    let held = current_costs(state, |shard| seen.cost(shard));
    let fills = Fills::new(state, seen, &held);
    let next = |store: u64| {
        let bytes = held.get(&store).map_or(0, |cost| cost.bytes);
        if fills.pressure(store) == Some(DiskPressure::Crowded) {
            return (fills.excess_bytes(store, bytes, RELIEVED_MARGIN) <= 0.0).then_some(DiskPressure::Relieved);
        }
        let is_crowded = fills.is_above(store, bytes, CROWDED_FILL) && fills.excess_bytes(store, bytes, CROWDED_MARGIN) > 0.0;
        is_crowded.then_some(DiskPressure::Crowded)
    };
    let stores = state.stores.values().filter(|store| seen.disks.contains_key(&store.store_id) && seen.stays(state, store));
    stores.filter_map(|store| Some((store.store_id, next(store.store_id)?))).collect()
}

/// Returns the next move away from `from`, if its disk is crowded. It takes much space and little load along.
pub(super) fn relieve_crowded<'r>(
    room: &Room<'_>,
    from: u64,
    records: impl Iterator<Item = &'r ShardRecord>,
    mean_work: f64,
) -> Option<Wanted> {
    let (fills, held_bytes) = (&room.fills, room.held(from).bytes);
    let excess_bytes = fills.excess_bytes(from, held_bytes, RELIEVED_MARGIN);
    if fills.pressure(from) != Some(DiskPressure::Crowded) || excess_bytes <= 0.0 {
        return None;
    }
    let worth = |record: &ShardRecord| {
        let Cost { work, bytes } = room.seen.cost(record.shard);
        // Of the replicas that are much larger than necessary, the smallest is best.
        if bytes as f64 <= excess_bytes * 1.5 { bytes as f64 / work } else { -(bytes as f64) }
    };
    let mut records: Vec<&ShardRecord> = records.filter(|record| room.seen.cost(record.shard).bytes > 0).collect();
    records.sort_by(|a, b| worth(b).total_cmp(&worth(a)));
    records.into_iter().find_map(|record| {
        let cost = room.seen.cost(record.shard);
        let fill_max = fills.fill(from, held_bytes.saturating_sub(cost.bytes))?.max(fills.mean + RECEIVING_MARGIN);
        let stores = room.staying.iter().copied().filter(|to| room.transfers.can_receive(*to) && room.can_succeed(record, from, *to));
        let filled = stores.filter(|to| !room.would_crowd(record.shard, *to));
        let filled = filled.filter_map(|to| Some((to, fills.fill(to, room.held(to).bytes + cost.bytes).filter(|fill| *fill <= fill_max)?)));
        let is_overloaded = |to: u64| room.held(to).work + cost.work > mean_work;
        let (to, _) = filled.min_by(|a, b| is_overloaded(a.0).cmp(&is_overloaded(b.0)).then(a.1.total_cmp(&b.1)))?;
        Some(moving(record, from, to))
    })
}

/// Whether a store has been short of room for so long that it gets none by itself.
pub(super) fn is_full(state: &MetaState, store: &StoreRecord) -> bool {
    let since_ms = store.disk.and_then(|disk| disk.short_since_ms);
    state.confirmed_ms().zip(since_ms).is_some_and(|(now_ms, since_ms)| now_ms.saturating_sub(since_ms) >= RELIEF_AFTER_MS)
}

/// Takes one move for each [full](is_full) store, of its largest replica that fits elsewhere. What that frees shows only later.
pub(super) fn relieve_short(room: &mut Room<'_>) -> Vec<Wanted> {
    let (state, mut moves) = (room.state, Vec::new());
    for from in state.stores.values().filter(|store| is_full(state, store)).map(|store| store.store_id) {
        if !room.staying.contains(&from) || room.is_giving(from) {
            continue;
        }
        let bytes = |record: &ShardRecord| room.seen.cost(record.shard).bytes;
        let successor = |record: &ShardRecord| {
            let stores: BTreeSet<u64> = room.staying.iter().copied().filter(|to| room.can_succeed(record, from, *to)).collect();
            let holders: Vec<u64> = record.replicas.iter().map(|replica| replica.store).collect();
            choose_by_counts(state, room.counts(), &stores, &holders, 1).pop()
        };
        let held = state.shards.values().filter(|record| record.replicas.iter().any(|replica| replica.store == from));
        let movable = held.filter(|record| bytes(record) > 0 && room.is_movable(record));
        let largest = movable.filter_map(|record| Some((record, successor(record)?))).max_by_key(|(record, _)| bytes(record));
        moves.extend(largest.map(|(record, to)| moving(record, from, to)).filter(|wanted| room.take(wanted)));
    }
    moves
}
