//! Which changes of replicas the cluster needs next: a pure function of the meta state and of what its leader sees beside it.
//!
//! Asked by the leader of the meta group; what it answers is decided by [`meta::apply`] and carried out by [`super::mover`].

mod balance;
mod transfers;

use meta::placement::{
    choose_by_counts, held, is_replaced, is_valid_voter_count, is_within_group_limit, lasting_stores, meta_replication_target,
    replica_counts, replicas_on,
};
use meta::state::{ChangeReason, MetaState, ReplicaChange, ReplicaRecord, ReplicaRole, ShardRecord, StoreRecord};
use model::{ShardId, StoreId};
use std::collections::{BTreeMap, BTreeSet};
use transfers::Transfers;

/// What the leader of the meta group sees of stores and shards, beside what is decided.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Seen {
    /// Stores that have not answered for so long that they are to be replaced, or whose node is back with an empty disk.
    pub silent: BTreeSet<u64>,
    /// What a replica of each shard takes; none before all shards were looked at for long enough, and until then nothing is balanced.
    pub costs: Option<BTreeMap<u64, Cost>>,
    /// The store that last reported to lead each shard.
    pub leaders: BTreeMap<u64, u64>,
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

/// What can take replicas now, and how much is on its way.
struct Room<'a> {
    state: &'a MetaState,
    seen: &'a Seen,
    /// Stores that answer, are not being drained and have room for more.
    ready: BTreeSet<u64>,
    /// The same for control groups, to which the limit of groups does not apply.
    ready_for_control: BTreeSet<u64>,
    transfers: Transfers,
    /// Replicas on each store.
    counts: BTreeMap<u64, usize>,
    /// Replicas that the stores can hold of each shard, and of the meta group.
    shard_target: usize,
    meta_target: usize,
}

/// The changes to begin now: first what restores safety, then what was asked for, then what balances. O(shards × stores).
#[must_use]
pub fn plan(state: &MetaState, seen: &Seen) -> Vec<Wanted> {
    let stores = lasting_stores(state);
    let shard_target = replicas_on(state, stores);
    let mut room = Room {
        state,
        seen,
        ready: BTreeSet::new(),
        ready_for_control: BTreeSet::new(),
        transfers: Transfers::of(state, seen),
        counts: replica_counts(state),
        shard_target,
        meta_target: meta_replication_target(stores).max(shard_target),
    };
    let has_room = |s: &StoreRecord| !s.disk.is_some_and(|disk| disk.is_short());
    let has_group_room = |s: &StoreRecord| is_within_group_limit(state, s, ShardId::META.0);
    let ready = || state.stores.values().filter(|s| room.stays(s) && has_room(s));
    (room.ready, room.ready_for_control) =
        (ready().filter(|s| has_group_room(s)).map(|s| s.store_id).collect(), ready().map(|s| s.store_id).collect());
    let next = |room: &Room<'_>, record: &ShardRecord| repair(room, record).filter(|w| room.allows(record, w));
    let mut needed: Vec<Wanted> = state.records().filter(|r| is_free(state, r)).filter_map(|record| next(&room, record)).collect();
    let relief = balance::relieve(&room, &needed);
    needed.sort_by_key(|w| (urgency(w.reason), w.shard));
    let (mut wanted, mut waiting) = (Vec::new(), Vec::new());
    for (record, reason) in needed.iter().filter_map(|w| Some((state.record(ShardId(w.shard))?, w.reason))) {
        // Stores are chosen again, because the changes before this one have taken some of them.
        match next(&room, record).filter(|w| room.take(w)) {
            Some(taken) => wanted.push(taken),
            None if matches!(reason, ChangeReason::Lost | ChangeReason::Dead) => waiting.push(record),
            None => {}
        }
    }
    // Otherwise the store that leads most of the affected shards would set the time of the whole repair.
    for record in waiting {
        let Some(leader) = room.transfers.free_sender(state, seen, record) else { continue };
        wanted.extend(next(&room, record).map(|w| Wanted { leader: Some(leader), ..w }).filter(|w| room.take(w)));
    }
    wanted.extend(relief.into_iter().filter(|w| room.take(w)));
    if wanted.is_empty() && state.changes.is_empty() {
        wanted.extend(balance::balance(&room));
    }
    wanted
}

/// Shards whose change cannot end by itself: a store that should get a replica fell silent before it had one, or has no room for it any more.
/// Another takes its place once the change is cancelled. The same holds for a change that would leave no working majority.
#[must_use]
pub fn hopeless(state: &MetaState, silent: &BTreeSet<u64>) -> Vec<u64> {
    let is_full = |store: u64| state.stores.get(&store).is_some_and(|store| balance::is_full(state, store));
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

fn is_free(state: &MetaState, record: &ShardRecord) -> bool {
    !state.changes.contains_key(&record.shard) && !state.is_resting(record.shard)
}

fn urgency(reason: ChangeReason) -> u8 {
    match reason {
        ChangeReason::Lost => 0,
        ChangeReason::Dead => 1,
        ChangeReason::Replication => 2,
        ChangeReason::Asked | ChangeReason::Drain => 3,
        ChangeReason::Zone | ChangeReason::Balance => 4,
    }
}

impl Room<'_> {
    /// Counts a change, if the stores that send and receive its replicas have room for it.
    fn take(&mut self, wanted: &Wanted) -> bool {
        let is_taken = self.transfers.take(self.state, self.seen, wanted);
        if is_taken && wanted.shard != ShardId::META.0 {
            wanted.add.iter().for_each(|store| *self.counts.entry(*store).or_default() += 1);
        }
        is_taken
    }

    /// Whether a change may begin now. Otherwise the group keeps its replicas, and a drain waits.
    fn allows(&self, record: &ShardRecord, Wanted { add, remove, .. }: &Wanted) -> bool {
        is_valid_voter_count(self.state, record.replicas.len() + add.len() - remove.len())
            && !shrinks_below_majority(self.state, &self.seen.silent, record, add.len(), remove)
    }

    fn zone(&self, store: u64) -> &str {
        self.state.stores.get(&store).map_or("", |s| s.report.zone.as_str())
    }

    /// Whether a store answers and is not being drained. One whose disk was lost may not be silent yet.
    fn stays(&self, store: &StoreRecord) -> bool {
        !store.is_draining && !is_replaced(self.state, store) && !self.seen.silent.contains(&store.store_id)
    }

    fn cost(&self, shard: u64) -> Cost {
        self.seen.costs.as_ref().and_then(|costs| costs.get(&shard)).copied().unwrap_or_default()
    }

    /// Stores that can take a replica of a shard and have enough room left on their disks.
    fn fitting(&self, shard: u64) -> BTreeSet<u64> {
        let bytes = self.cost(shard).bytes;
        let disk = |store: &u64| self.state.stores.get(store).and_then(|store| store.disk);
        let is_control = self.state.shards.get(&shard).is_some_and(ShardRecord::is_control_group);
        let ready = if is_control { &self.ready_for_control } else { &self.ready };
        ready.iter().copied().filter(|store| disk(store).is_none_or(|disk| disk.has_room_for(bytes))).collect()
    }

    /// Chooses up to `count` stores for replicas of a shard beside those of `beside`.
    ///
    /// A shard that `lacks_copies` does not wait for the emptiest store: a busy store comes after all others that are as good for its zones.
    /// Other moves wait, because the balancer would have to move their replicas a second time.
    fn choose(&self, shard: u64, beside: &[u64], count: usize, lacks_copies: bool) -> Vec<u64> {
        if count == 0 {
            return Vec::new();
        }
        let mut counts = self.counts.clone();
        counts.extend(self.transfers.busy_receivers().filter(|_| lacks_copies).map(|store| (store, usize::MAX)));
        choose_by_counts(self.state, &counts, &self.fitting(shard), beside, count)
    }
}

/// Whether a replica votes and is neither lost nor unreachable.
fn is_working(state: &MetaState, seen: &Seen, replica: &ReplicaRecord) -> bool {
    let is_silent = seen.silent.contains(&replica.store) || state.silent.contains(&replica.store);
    replica.role == ReplicaRole::Voter && !replica.is_lost && !is_silent
}

/// What a shard lacks: replicas where they are safe, in the number that the cluster is for.
fn repair(room: &Room<'_>, record: &ShardRecord) -> Option<Wanted> {
    let silent = &room.seen.silent;
    let voters: Vec<&ReplicaRecord> = record.replicas.iter().filter(|r| r.role == ReplicaRole::Voter).collect();
    let (keep, leave): (Vec<&ReplicaRecord>, Vec<&ReplicaRecord>) =
        voters.iter().partition(|r| !r.is_lost && !silent.contains(&r.store) && !room.state.is_draining(StoreId(r.store)));
    let answering = voters.iter().filter(|r| !r.is_lost && !silent.contains(&r.store)).count();
    if !model::is_majority(answering, voters.len()) {
        // Nobody can change a group that has no majority: it waits for its replicas.
        return None;
    }
    let beside: Vec<u64> = keep.iter().map(|r| r.store).collect();
    let mut target = if record.shard == ShardId::META.0 { room.meta_target } else { room.shard_target };
    let lacks_copies = voters.iter().filter(|r| is_working(room.state, room.seen, r)).count() < target;
    let mut more = room.choose(record.shard, &beside, target.saturating_sub(keep.len()), lacks_copies);
    let found = keep.len() + more.len();
    if found < target && found >= 3 && (voters.len() < 3 || leave.iter().any(|r| room.state.is_draining(StoreId(r.store)))) {
        // A store that is silent delays neither a drain nor the third replica: three are safe enough until it is back.
        target = 3;
        more.truncate(target.saturating_sub(keep.len()));
    }
    let reason = reason(silent, &leave, voters.len(), target);
    let wanted = |add: Vec<u64>, remove: Vec<u64>, reason| {
        let changes = !add.is_empty() || !remove.is_empty();
        changes.then(|| Wanted::of(record, add, remove, reason))
    };
    if keep.len() > target {
        // The preferred leader comes first in the record and stays. Unreachable replicas go first.
        let (unreachable, reachable): (Vec<_>, Vec<_>) = keep.iter().partition(|r| room.state.silent.contains(&r.store));
        let stay = [spread(room, &reachable), unreachable].concat();
        let stays = |r: &ReplicaRecord| stay.iter().take(target).any(|s| s.replica == r.replica);
        let remove = voters.iter().filter(|r| !stays(r)).map(|r| r.replica).collect();
        return wanted(Vec::new(), remove, ChangeReason::Replication);
    }
    if keep.len() + more.len() == target {
        return match leave.is_empty() && more.is_empty() {
            true => spread_zones(room, record, &keep),
            false => wanted(more, leave.iter().map(|r| r.replica).collect(), reason),
        };
    }
    // Too few stores answer for the whole target: replace what can be replaced, one for one.
    let replaced: Vec<u64> = leave.iter().take(more.len()).map(|r| r.replica).collect();
    let more: Vec<u64> = more.into_iter().take(replaced.len()).collect();
    wanted(more, replaced, reason)
}

fn reason(silent: &BTreeSet<u64>, leave: &[&ReplicaRecord], voters: usize, target: usize) -> ChangeReason {
    if leave.iter().any(|r| r.is_lost) {
        ChangeReason::Lost
    } else if leave.iter().any(|r| silent.contains(&r.store)) {
        ChangeReason::Dead
    } else if voters != target && (target != 2 || leave.is_empty()) {
        ChangeReason::Replication
    } else {
        ChangeReason::Drain
    }
}

/// The replicas, each of a zone that those before it do not cover as long as there is one.
fn spread<'r>(room: &Room<'_>, replicas: &[&'r ReplicaRecord]) -> Vec<&'r ReplicaRecord> {
    let mut left = replicas.to_vec();
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    let mut ordered = Vec::with_capacity(left.len());
    while !left.is_empty() {
        let best = (0..left.len()).min_by_key(|i| left.get(*i).map(|r| zones.get(room.zone(r.store)).copied().unwrap_or(0))).unwrap_or(0);
        let replica = left.remove(best);
        *zones.entry(room.zone(replica.store)).or_default() += 1;
        ordered.push(replica);
    }
    ordered
}

/// Moves one of two replicas that share a zone to a zone that has none.
fn spread_zones(room: &Room<'_>, record: &ShardRecord, replicas: &[&ReplicaRecord]) -> Option<Wanted> {
    // Most clusters have a single zone or no store to spare, and this runs for every shard in every round.
    let is_elsewhere = |store: &u64| replicas.iter().all(|r| room.zone(r.store) != room.zone(*store));
    if !room.ready_for_control.iter().any(is_elsewhere) {
        return None;
    }
    let ordered = spread(room, replicas);
    let last = ordered.last().filter(|_| ordered.len() > 1)?;
    let others: Vec<u64> = ordered.iter().filter(|r| r.replica != last.replica).map(|r| r.store).collect();
    let shares = |store: u64| others.iter().any(|other| room.zone(*other) == room.zone(store));
    if !shares(last.store) {
        return None;
    }
    let free: BTreeSet<u64> = room.fitting(record.shard).into_iter().filter(|store| !shares(*store)).collect();
    if free.is_empty() {
        return None;
    }
    let beside: Vec<u64> = replicas.iter().map(|r| r.store).collect();
    let add = choose_by_counts(room.state, &room.counts, &free, &beside, 1);
    (!add.is_empty()).then(|| Wanted::of(record, add, vec![last.replica], ChangeReason::Zone))
}

impl Wanted {
    fn of(record: &ShardRecord, add: Vec<u64>, remove: Vec<u64>, reason: ChangeReason) -> Self {
        Self { shard: record.shard, conf_ver: record.conf_ver, add, remove, reason, leader: None }
    }
}

#[cfg(test)]
mod tests;
