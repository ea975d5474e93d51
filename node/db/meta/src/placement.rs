//! Where replicas go: pure functions of the state.

use super::state::{MetaState, ReplicaRecord, ReplicaRole, ShardRecord, StoreRecord};
use super::{LEVEL_CHANGES_PER_STORE, LEVEL_TWO_VOTERS};
use model::ShardId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The most replica changes in progress in the whole cluster, below feature level 9.
pub const CHANGES_MAX: usize = 4;
/// Replicas under way to one store at most.
pub const ARRIVALS_MAX: usize = 2;

/// Whether the cluster as a whole allows another replica change while `in_progress` are in progress.
#[must_use]
pub fn is_within_change_limit(state: &MetaState, in_progress: usize) -> bool {
    state.level >= LEVEL_CHANGES_PER_STORE || in_progress < CHANGES_MAX
}

/// Replicas per shard for a cluster that has grown to so many stores. It skips 2, because two replicas need both nodes for every write.
#[must_use]
pub fn replication_target(stores: usize) -> usize {
    if stores >= 3 { 3 } else { 1 }
}

/// Replicas of the meta group: a large cluster keeps its record through two failures.
#[must_use]
pub fn meta_replication_target(stores: usize) -> usize {
    if stores >= 5 { 5 } else { replication_target(stores) }
}

/// Whether any group has several voters. Two initial nodes do not count: both vote in the meta group until its first change has finished.
fn is_replicated(state: &MetaState) -> bool {
    let is_initial_pair =
        |record: &ShardRecord| record.shard == ShardId::META.0 && record.conf_ver <= 2 && record.voting_stores().count() == 2;
    state.records().any(|record| has_several_voters(record) && !is_initial_pair(record))
}

fn has_several_voters(record: &ShardRecord) -> bool {
    record.voting_stores().nth(1).is_some()
}

/// Replicas per shard that `stores` stores hold. A replicated cluster that is down to two keeps a replica on both. O(shards).
#[must_use]
pub fn replicas_on(state: &MetaState, stores: usize) -> usize {
    if stores == 2 && is_replicated(state) { 2 } else { replication_target(stores) }
}

/// Replicas that a new shard or control group gets.
#[must_use]
pub fn initial_replicas(state: &MetaState) -> usize {
    let stores = kept_stores(state);
    if state.level >= LEVEL_TWO_VOTERS { replicas_on(state, stores) } else { replication_target(stores) }
}

/// Whether a change may leave a group with `voters` voters.
#[must_use]
pub fn is_valid_voter_count(state: &MetaState, voters: usize) -> bool {
    !voters.is_multiple_of(2) || voters == 2 && state.level >= LEVEL_TWO_VOTERS
}

/// Stores that are not being drained, whether they answer or not: a silent store is replaced, not done without.
#[must_use]
pub fn kept_stores(state: &MetaState) -> usize {
    state.stores.values().filter(|s| !s.is_draining).count()
}

/// Whether another store has come to where this one was: its disk was lost, and it never answers again.
#[must_use]
pub fn is_replaced(state: &MetaState, store: &StoreRecord) -> bool {
    let has_its_place = |new: &StoreRecord| new.store_id > store.store_id && new.report.rpc_address == store.report.rpc_address;
    state.stores.values().any(has_its_place)
}

/// Replicas on `store`, of the meta group too. Those of hidden workspaces do not move, and count only if an undo needs them.
#[must_use]
pub fn held(state: &MetaState, store: u64) -> usize {
    state.records().flat_map(|s| &s.replicas).filter(|r| r.store == store).count() + state.hidden_needing(store).count()
}

/// Whether `store` may take a replica of `shard` under its limit of groups. Control groups do not count towards that limit, so they never
/// displace a workspace.
#[must_use]
pub fn is_within_group_limit(state: &MetaState, store: &StoreRecord, shard: u64) -> bool {
    let counted = state.records().filter(|s| !s.is_control_group()).flat_map(|s| &s.replicas).filter(|r| r.store == store.store_id);
    state.shards.get(&shard).is_some_and(ShardRecord::is_control_group) || counted.count() < store.report.groups_max as usize
}

/// Replicas under way to each store.
#[must_use]
pub fn arriving(state: &MetaState) -> BTreeMap<u64, usize> {
    let mut arriving = BTreeMap::new();
    for change in state.changes.values() {
        let replicas = state.record(ShardId(change.shard)).map_or(&[][..], |record| &record.replicas);
        for replica in replicas.iter().filter(|r| change.add.contains(&r.replica)) {
            *arriving.entry(replica.store).or_default() += 1;
        }
    }
    arriving
}

/// Shards that each store is the preferred leader of.
#[must_use]
pub fn led(state: &MetaState) -> BTreeMap<u64, usize> {
    let mut led = BTreeMap::new();
    for leader in state.shards.values().filter_map(|s| s.replicas.first()) {
        *led.entry(leader.store).or_default() += 1;
    }
    led
}

/// Stores that take replicas of new shards: those that are kept and answer. Where these are too few for one shard, silent ones fill up, the
/// fullest first: an empty one has been replaced.
fn takers(state: &MetaState) -> Vec<&StoreRecord> {
    let kept = state.stores.values().filter(|store| !store.is_draining);
    let (mut silent, mut takers): (Vec<_>, Vec<_>) = kept.partition(|store| state.silent.contains(&store.store_id));
    silent.sort_by_key(|store| Reverse(held(state, store.store_id)));
    silent.truncate(initial_replicas(state).saturating_sub(takers.len()));
    takers.extend(silent);
    takers
}

/// Replicas that the stores can still take, the meta group's own replica on each set aside.
#[must_use]
pub fn room(state: &MetaState) -> usize {
    capacity(state).saturating_sub(held_replicas(state))
}

/// Replicas of shards that the stores can hold.
pub(crate) fn capacity(state: &MetaState) -> usize {
    takers(state).iter().map(|store| (store.report.groups_max as usize).saturating_sub(1)).sum()
}

/// Replicas of all shards. Those of hidden workspaces count, so that an undo always has room.
pub(crate) fn held_replicas(state: &MetaState) -> usize {
    let hidden = state.hidden.values().flat_map(|hidden| &hidden.shards);
    state.shards.values().filter(|s| !s.is_control_group()).chain(hidden).map(|s| s.replicas.len()).sum()
}

/// Chooses stores for one new shard: those with room on their disks first, then zones not yet used, then the least loaded store, then
/// the one that has the fewest shards in common with those chosen, then the lowest ID. The first store is the preferred leader, and is
/// the one that answers and leads least. O(shards + stores).
#[must_use]
pub fn choose_stores(state: &MetaState, replicas: usize) -> Vec<u64> {
    let candidates: BTreeSet<u64> = takers(state).iter().map(|s| s.store_id).collect();
    let mut loads: BTreeMap<u64, (usize, usize)> = replica_counts(state).into_iter().map(|(store, held)| (store, (held, 0))).collect();
    let mut chosen = Vec::new();
    while chosen.len() < replicas
        && let Some(store) = choose_by_counts(state, &loads, &candidates, &chosen, 1).pop()
    {
        chosen.push(store);
        // Only stores that have shards in common with a failed one can send their replicas, so each store should have many such peers.
        if state.level >= LEVEL_CHANGES_PER_STORE {
            let shards = state.shards.values().filter(|record| record.replicas.iter().any(|r| r.store == store));
            shards.flat_map(|record| &record.replicas).for_each(|peer| loads.entry(peer.store).or_default().1 += 1);
        }
    }
    let led = led(state);
    let count = |store: u64| led.get(&store).copied().unwrap_or(0);
    if let Some(leader) = (0..chosen.len()).min_by_key(|i| (state.silent.contains(&chosen[*i]), count(chosen[*i]), chosen[*i])) {
        chosen.swap(0, leader);
    }
    chosen
}

/// Counts the replicas on each store, without those of the meta group. O(shards).
#[must_use]
pub fn replica_counts(state: &MetaState) -> BTreeMap<u64, usize> {
    let mut held: BTreeMap<u64, usize> = BTreeMap::new();
    for replica in state.shards.values().flat_map(|s| &s.replicas) {
        *held.entry(replica.store).or_default() += 1;
    }
    held
}

/// Chooses up to `count` of `candidates` to hold replicas beside those of `beside`, by disk, zone and load; fewer if there are no more.
/// `held` has the loads of the stores, such as their [`replica_counts`]. O(stores).
#[must_use]
pub fn choose_by_counts<L: Copy + Default + Ord>(
    state: &MetaState,
    held: &BTreeMap<u64, L>,
    candidates: &BTreeSet<u64>,
    beside: &[u64],
    count: usize,
) -> Vec<u64> {
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    for store in beside.iter().filter_map(|id| state.stores.get(id)) {
        *zones.entry(&store.report.zone).or_default() += 1;
    }
    let mut left: Vec<&StoreRecord> = candidates.iter().filter(|id| !beside.contains(id)).filter_map(|id| state.stores.get(id)).collect();
    let mut chosen: Vec<u64> = Vec::new();
    while chosen.len() < count {
        let load = |s: &StoreRecord| held.get(&s.store_id).copied().unwrap_or_default();
        let shares = |s: &StoreRecord| zones.get(s.report.zone.as_str()).copied().unwrap_or(0);
        let is_short = |s: &StoreRecord| s.disk.is_some_and(|disk| disk.is_short());
        let best = left.iter().enumerate().min_by_key(|(_, s)| (is_short(s), shares(s), load(s), s.store_id));
        let Some((i, _)) = best else { break };
        let store = left.remove(i);
        *zones.entry(&store.report.zone).or_default() += 1;
        chosen.push(store.store_id);
    }
    chosen
}

/// Gives ids to new replicas.
pub fn allocate_replicas(state: &mut MetaState, stores: &[u64]) -> Vec<ReplicaRecord> {
    stores
        .iter()
        .map(|store| {
            let replica = state.next_replica;
            state.next_replica += 1;
            ReplicaRecord { replica, store: *store, role: ReplicaRole::Voter, is_lost: false }
        })
        .collect()
}

/// Stores that can hold replicas in the long run. A lost disk counts only until its node has another, or the meta group could want more replicas
/// than there can be.
#[must_use]
pub fn lasting_stores(state: &MetaState) -> usize {
    state.stores.values().filter(|store| !store.is_draining && !is_replaced(state, store)).count()
}

/// Replicas per shard that full redundancy takes. Unlike [`replicas_on`], it stays 3 while a drained node is listed or two replicas are left.
/// O(shards).
#[must_use]
pub fn redundancy_target(state: &MetaState) -> usize {
    if is_replicated(state) { 3 } else { replication_target(listed_nodes(state)) }
}

/// Replicas that a group has at full redundancy, as in [`redundancy_target`].
#[must_use]
pub fn target_of(state: &MetaState, record: &ShardRecord) -> usize {
    if record.shard == ShardId::META.0 {
        meta_replication_target(lasting_stores(state)).max(redundancy_target(state))
    } else if has_several_voters(record) {
        3
    } else {
        replication_target(listed_nodes(state))
    }
}

/// Nodes that have not been removed, drained ones included.
fn listed_nodes(state: &MetaState) -> usize {
    state.stores.values().filter(|store| !is_replaced(state, store)).count()
}
