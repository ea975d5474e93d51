//! What the stores can take, once the changes that are in progress or planned have finished.

use super::disks::Fills;
use super::transfers::Transfers;
use super::{Cost, Seen, Wanted, current_costs, is_working};
use meta::placement::{choose_by_counts, is_within_group_limit, lasting_stores, meta_replication_target, replica_counts, replicas_on};
use meta::state::{MetaState, ReplicaChange, ReplicaRecord, ShardRecord, StoreRecord};
use model::ShardId;
use std::collections::{BTreeMap, BTreeSet};

/// The state of one round of planning.
pub(super) struct Room<'a> {
    pub(super) state: &'a MetaState,
    pub(super) seen: &'a Seen,
    pub(super) transfers: Transfers,
    pub(super) fills: Fills<'a>,
    /// Stores that answer and are not being drained.
    pub(super) staying: BTreeSet<u64>,
    /// Those of them that are not short of disk space. They can take control groups, to which the limit of groups does not apply.
    pub(super) ready_for_control: BTreeSet<u64>,
    /// Those of them that can take any group.
    ready: BTreeSet<u64>,
    /// Replicas that the stores can hold of each shard, and of the meta group.
    pub(super) shard_target: usize,
    pub(super) meta_target: usize,
    /// The groups that have a change.
    changing: BTreeSet<u64>,
    /// The replicas on each store, those that arrive included.
    counts: BTreeMap<u64, usize>,
    /// What each store holds after the changes.
    held: BTreeMap<u64, Cost>,
    arriving_bytes: BTreeMap<u64, u64>,
    /// The stores that give up a replica.
    giving: BTreeSet<u64>,
}

impl<'a> Room<'a> {
    /// Counts only `changes` as being in progress.
    pub(super) fn new(state: &'a MetaState, seen: &'a Seen, changes: Vec<&ReplicaChange>) -> Self {
        let stores = lasting_stores(state);
        let shard_target = replicas_on(state, stores);
        let staying: Vec<&StoreRecord> = state.stores.values().filter(|store| seen.stays(state, store)).collect();
        let ready = || staying.iter().filter(|store| !store.disk.is_some_and(|disk| disk.is_short()));
        let held = current_costs(state, |shard| seen.cost(shard));
        let mut room = Self {
            state,
            seen,
            transfers: Transfers::default(),
            fills: Fills::new(state, seen, &held),
            staying: staying.iter().map(|store| store.store_id).collect(),
            ready_for_control: ready().map(|store| store.store_id).collect(),
            ready: ready().filter(|store| is_within_group_limit(state, store, ShardId::META.0)).map(|store| store.store_id).collect(),
            shard_target,
            meta_target: meta_replication_target(stores).max(shard_target),
            changing: BTreeSet::new(),
            counts: replica_counts(state),
            held,
            arriving_bytes: BTreeMap::new(),
            giving: BTreeSet::new(),
        };
        for change in changes {
            let wanted = Wanted::of_change(state, change);
            room.count(&wanted);
            if !change.is_cancelled {
                room.project(&wanted);
            }
        }
        room
    }

    /// Counts a change, if its group has no other, and the stores that send and receive its replicas can begin it. Returns whether so.
    pub(super) fn take(&mut self, wanted: &Wanted) -> bool {
        if self.changing.contains(&wanted.shard) || !self.transfers.allow(self.state, self.seen, wanted) {
            return false;
        }
        self.count(wanted);
        self.project(wanted);
        if wanted.shard != ShardId::META.0 {
            wanted.add.iter().for_each(|store| *self.counts.entry(*store).or_default() += 1);
        }
        true
    }

    fn count(&mut self, wanted: &Wanted) {
        self.changing.insert(wanted.shard);
        self.transfers.count(self.state, self.seen, wanted);
    }

    fn project(&mut self, wanted: &Wanted) {
        let cost = self.seen.cost(wanted.shard);
        for store in &wanted.add {
            self.held.entry(*store).or_default().add(cost);
            *self.arriving_bytes.entry(*store).or_default() += cost.bytes;
        }
        let replicas = self.state.record(ShardId(wanted.shard)).into_iter().flat_map(|record| &record.replicas);
        for replica in replicas.filter(|replica| wanted.remove.contains(&replica.replica)) {
            self.held.entry(replica.store).or_default().subtract(cost);
            self.giving.insert(replica.store);
        }
    }

    /// Whether a change of the group may begin.
    pub(super) fn is_free(&self, record: &ShardRecord) -> bool {
        !self.changing.contains(&record.shard) && !self.state.is_resting(record.shard)
    }

    pub(super) fn is_giving(&self, store: u64) -> bool {
        self.giving.contains(&store)
    }

    pub(super) fn held(&self, store: u64) -> Cost {
        self.held.get(&store).copied().unwrap_or_default()
    }

    pub(super) fn counts(&self) -> &BTreeMap<u64, usize> {
        &self.counts
    }

    pub(super) fn zone(&self, store: u64) -> &str {
        self.state.stores.get(&store).map_or("", |s| s.report.zone.as_str())
    }

    /// Whether a store can take a replica of a shard, and has enough free space after it and the copies under way.
    fn fits(&self, shard: u64, store: u64) -> bool {
        let bytes = self.seen.cost(shard).bytes;
        let needed_bytes = if bytes == 0 { 0 } else { bytes + self.arriving_bytes.get(&store).copied().unwrap_or(0) };
        let is_control = self.state.shards.get(&shard).is_some_and(ShardRecord::is_control_group);
        let ready = if is_control { &self.ready_for_control } else { &self.ready };
        ready.contains(&store) && self.state.stores.get(&store).and_then(|s| s.disk).is_none_or(|disk| disk.has_room_for(needed_bytes))
    }

    /// The stores that [fit](Self::fits) a shard.
    pub(super) fn fitting(&self, shard: u64) -> BTreeSet<u64> {
        self.ready_for_control.iter().copied().filter(|store| self.fits(shard, *store)).collect()
    }

    /// Whether a replica of a shard would bring the disk of a store close to needing relief.
    pub(super) fn would_crowd(&self, shard: u64, store: u64) -> bool {
        self.fills.is_too_full_to_receive(store, self.held(store).bytes + self.seen.cost(shard).bytes)
    }

    /// Chooses up to `count` stores for replicas of a shard beside those of `beside`. Of the stores that are equally good for its zones,
    /// those come last whose disks it would crowd.
    ///
    /// A shard that `lacks_copies` does not wait for the emptiest store: a busy store comes after the others.
    /// Other moves wait, because the balancer would have to move their replicas a second time.
    pub(super) fn choose(&self, shard: u64, beside: &[u64], count: usize, lacks_copies: bool) -> Vec<u64> {
        if count == 0 {
            return Vec::new();
        }
        let rank = |store: u64| {
            let is_busy = lacks_copies && !self.transfers.can_receive(store);
            (is_busy, self.would_crowd(shard, store), self.counts.get(&store).copied().filter(|_| !is_busy))
        };
        let fitting = self.fitting(shard);
        choose_by_counts(self.state, &fitting.iter().map(|store| (*store, rank(*store))).collect(), &fitting, beside, count)
    }

    /// Whether a shard may move for the sake of balance: it has no change, and all its replicas work.
    pub(super) fn is_movable(&self, record: &ShardRecord) -> bool {
        let works = |replica: &ReplicaRecord| is_working(self.state, self.seen, replica);
        self.is_free(record) && record.replicas.iter().all(works)
    }

    /// Whether `to` could hold the replica that a shard has on `from`, with no more replicas in one zone than before.
    pub(super) fn can_succeed(&self, record: &ShardRecord, from: u64, to: u64) -> bool {
        let is_new_zone = || record.replicas.iter().all(|replica| self.zone(replica.store) != self.zone(to));
        record.replicas.iter().all(|replica| replica.store != to)
            && (self.zone(to) == self.zone(from) || is_new_zone())
            && !self.state.silent.contains(&to)
            && self.fits(record.shard, to)
    }
}
