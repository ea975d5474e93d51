//! Which changes of replicas the cluster needs next: a pure function of the meta state and of what its leader sees beside it.
//!
//! Asked by the leader of the meta group; what it answers is decided by [`meta::apply`] and carried out by [`super::mover`].

mod balance;
mod disks;
mod repair;
mod room;
mod transfers;

pub use disks::{Disk, pressures};

use meta::placement::{held, is_replaced};
use meta::state::{ChangeReason, MetaState, ReplicaChange, ReplicaRecord, ReplicaRole, ShardRecord, StoreRecord};
use model::ShardId;
use room::Room;
use std::collections::{BTreeMap, BTreeSet};

/// What the leader of the meta group sees of stores and shards, beside what is decided.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Seen {
    /// Stores that have not answered for so long that they are to be replaced, or whose node is back with an empty disk.
    pub silent: BTreeSet<u64>,
    /// What a replica of each shard takes; none before all shards were looked at for long enough, and until then nothing is balanced.
    pub costs: Option<BTreeMap<u64, Cost>>,
    /// The store that last reported to lead each shard.
    pub leaders: BTreeMap<u64, u64>,
    /// The disk of each store that has reported one.
    pub disks: BTreeMap<u64, Disk>,
}

/// What a replica of a shard takes.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Cost {
    /// Of processor and memory, in replicas that have nothing to do.
    pub work: f64,
    /// Of the disk, in bytes.
    pub bytes: u64,
}

/// A change that should begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Which shard; 0 is the meta group.
    pub shard: u64,
    /// The version of its replicas on which this was decided.
    pub conf_ver: u64,
    /// Stores that get a replica.
    pub add: Vec<u64>,
    /// Replicas that go.
    pub remove: Vec<u64>,
    /// Why.
    pub reason: ChangeReason,
    /// The store that is to lead the shard, because its leader has no room to send another snapshot.
    pub leader: Option<u64>,
}

/// The changes to begin now: first what restores safety, then what was asked for, then what balances. O(shards × stores).
#[must_use]
pub fn plan(state: &MetaState, seen: &Seen) -> Vec<Wanted> {
    let mut room = Room::new(state, seen, state.changes.values().collect());
    let needed = repair::needed(&room);
    let mut wanted = repair::begin(&mut room, &needed);
    wanted.extend(disks::relieve_short(&mut room));
    // Balancing would take the transfers that a repair or a drain needs next.
    if needed.is_empty() && state.changes.values().all(|change| change.reason == ChangeReason::Balance) {
        wanted.extend(balance::balance(&mut room));
    }
    wanted
}

/// Shards whose balancing move is to be cancelled, because a repair needs the shard, the sender or the receiver. The oldest moves stay.
#[must_use]
pub fn obstacles(state: &MetaState, seen: &Seen) -> Vec<u64> {
    let only_balances = |change: &&ReplicaChange| {
        // A move away from a store that has failed meanwhile is a repair itself.
        let mut replicas = state.record(ShardId(change.shard)).into_iter().flat_map(|record| &record.replicas);
        let repairs = replicas.any(|r| change.remove.contains(&r.replica) && (r.is_lost || seen.silent.contains(&r.store)));
        change.reason == ChangeReason::Balance && !repairs
    };
    let (mut moves, others): (Vec<&ReplicaChange>, Vec<&ReplicaChange>) = state.changes.values().partition(only_balances);
    moves.retain(|change| !change.is_cancelled);
    if moves.is_empty() {
        return Vec::new();
    }
    let mut room = Room::new(state, seen, others);
    let mut needed = repair::needed(&room);
    needed.retain(|wanted| matches!(wanted.reason, ChangeReason::Lost | ChangeReason::Dead | ChangeReason::Replication));
    // What can begin beside the moves does so first, and may leave nothing to make way for.
    if needed.is_empty() || plan(state, seen).iter().any(|wanted| wanted.reason != ChangeReason::Balance) {
        return Vec::new();
    }
    repair::begin(&mut room, &needed);
    moves.sort_by_key(|change| change.began_ms);
    moves.into_iter().filter(|change| !room.take(&Wanted::of_change(state, change))).map(|change| change.shard).collect()
}

/// Returns the sum of the costs of the voters on each store.
pub(crate) fn current_costs(state: &MetaState, cost: impl Fn(u64) -> Cost) -> BTreeMap<u64, Cost> {
    let mut sums: BTreeMap<u64, Cost> = BTreeMap::new();
    for record in state.shards.values() {
        let cost = cost(record.shard);
        record.voting_stores().for_each(|store| sums.entry(store.0).or_default().add(cost));
    }
    sums
}

/// Shards whose change cannot end by itself: a store that should get a replica fell silent before it had one, or has no room for it any more.
/// Another takes its place once the change is cancelled. The same holds for a change that would leave no working majority.
#[must_use]
pub fn hopeless(state: &MetaState, silent: &BTreeSet<u64>) -> Vec<u64> {
    let is_full = |store: u64| state.stores.get(&store).is_some_and(|store| disks::is_full(state, store));
    let is_in_vain = |r: &ReplicaRecord| r.is_lost || silent.contains(&r.store) || is_full(r.store);
    let cannot_end = |change: &&ReplicaChange| {
        let Some(record) = state.record(ShardId(change.shard)).filter(|_| !change.is_cancelled) else { return false };
        record.replicas.iter().any(|r| change.add.contains(&r.replica) && is_in_vain(r))
            || shrinks_below_majority(state, silent, record, change.add.len(), &change.remove)
    };
    state.changes.values().filter(cannot_end).map(|change| change.shard).collect()
}

/// Stores to forget: disks that were lost, whose nodes have others, and whose replicas are elsewhere. Listed, they would hold the feature level
/// back and count for the replicas of new workspaces. They must be `silent` too: an address may have gone to another node for a moment.
#[must_use]
pub fn superseded(state: &MetaState, silent: &BTreeSet<u64>) -> Vec<u64> {
    let is_gone = |store: &&StoreRecord| silent.contains(&store.store_id) && is_replaced(state, store) && held(state, store.store_id) == 0;
    state.stores.values().filter(is_gone).map(|store| store.store_id).collect()
}

/// Whether a change leaves fewer voters than before, and no majority of them that can take writes now.
fn shrinks_below_majority(state: &MetaState, silent: &BTreeSet<u64>, record: &ShardRecord, added: usize, remove: &[u64]) -> bool {
    let staying = || record.replicas.iter().filter(|r| r.role == ReplicaRole::Voter && !remove.contains(&r.replica));
    let is_full = |store: u64| state.stores.get(&store).and_then(|s| s.disk).is_some_and(|disk| disk.free_bytes < disk.reserve_bytes);
    let works = |r: &&ReplicaRecord| !r.is_lost && !silent.contains(&r.store) && !state.silent.contains(&r.store) && !is_full(r.store);
    added < remove.len() && !model::is_majority(staying().filter(works).count() + added, staying().count() + added)
}

/// Whether a replica votes and is neither lost nor unreachable.
fn is_working(state: &MetaState, seen: &Seen, replica: &ReplicaRecord) -> bool {
    let is_silent = seen.silent.contains(&replica.store) || state.silent.contains(&replica.store);
    replica.role == ReplicaRole::Voter && !replica.is_lost && !is_silent
}

impl Seen {
    fn cost(&self, shard: u64) -> Cost {
        self.costs.as_ref().and_then(|costs| costs.get(&shard)).copied().unwrap_or_default()
    }

    /// Whether a store answers and is not being drained. One whose disk was lost may not be silent yet.
    fn stays(&self, state: &MetaState, store: &StoreRecord) -> bool {
        !store.is_draining && !is_replaced(state, store) && !self.silent.contains(&store.store_id)
    }
}

impl Cost {
    fn add(&mut self, other: Self) {
        *self = Self { work: self.work + other.work, bytes: self.bytes + other.bytes };
    }

    fn subtract(&mut self, other: Self) {
        *self = Self { work: self.work - other.work, bytes: self.bytes.saturating_sub(other.bytes) };
    }
}

impl Wanted {
    fn of(record: &ShardRecord, add: Vec<u64>, remove: Vec<u64>, reason: ChangeReason) -> Self {
        Self { shard: record.shard, conf_ver: record.conf_ver, add, remove, reason, leader: None }
    }

    /// Describes a change that has begun.
    fn of_change(state: &MetaState, change: &ReplicaChange) -> Self {
        let record = state.record(ShardId(change.shard));
        let added = record.into_iter().flat_map(|record| &record.replicas).filter(|r| change.add.contains(&r.replica));
        let (add, conf_ver) = (added.map(|r| r.store).collect(), record.map_or(0, |record| record.conf_ver));
        Self { shard: change.shard, conf_ver, add, remove: change.remove.clone(), reason: change.reason, leader: None }
    }
}

#[cfg(test)]
mod tests;
