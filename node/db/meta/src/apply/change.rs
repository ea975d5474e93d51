//! Changes of replicas and stores: what may begin, and what is left when it ends.

use crate::LEVEL_ROOM;
use crate::command::MetaResponse;
use crate::placement::{self, ARRIVALS_MAX, CHANGES_MAX};
use crate::state::{ChangeReason, MetaState, ReplicaChange, ReplicaRecord, ReplicaRole, ShardRecord};
use model::{ReplicaId, ShardId, StoreId};
use std::collections::{BTreeMap, BTreeSet};

/// What is asked of [`MetaState::begin_change`].
pub(super) struct Begin {
    pub(super) shard: u64,
    pub(super) conf_ver: u64,
    pub(super) add: Vec<u64>,
    pub(super) remove: Vec<u64>,
    pub(super) reason: ChangeReason,
    pub(super) now_ms: i64,
}

impl MetaState {
    pub(super) fn begin_change(&mut self, begin: Begin) -> MetaResponse {
        let Begin { shard, conf_ver, add, remove, reason, now_ms } = begin;
        let id = shard.to_string();
        let Some(record) = self.record(ShardId(shard)) else { return MetaResponse::NotFound { id } };
        if record.conf_ver != conf_ver {
            return MetaResponse::Conflict { id, reason: format!("its replicas have changed: version {} now", record.conf_ver) };
        }
        if let Some(change) = self.changes.get(&shard) {
            let reason = format!("a replica change has been in progress since {}", model::time::format_time(change.began_ms));
            return MetaResponse::Conflict { id, reason };
        }
        let goes = |replica: u64| remove.contains(&replica);
        if let Some(stray) = remove.iter().find(|replica| record.replicas.iter().all(|r| r.replica != **replica)) {
            return MetaResponse::Conflict { id, reason: format!("replica {stray} does not belong to it") };
        }
        let stays = record.replicas.iter().filter(|r| !goes(r.replica)).count();
        if add.is_empty() && remove.is_empty() || !placement::is_valid_voter_count(self, stays + add.len()) {
            return MetaResponse::Conflict { id, reason: format!("{} replicas would be left: an odd number is needed", stays + add.len()) };
        }
        for (n, store) in add.iter().enumerate() {
            let holds = |r: &ReplicaRecord| r.store == *store && !(r.is_lost && goes(r.replica));
            if record.replicas.iter().any(holds) || add.get(..n).is_some_and(|before| before.contains(store)) {
                return MetaResponse::Conflict { id, reason: format!("store {store} holds a replica already") };
            }
            if let Err(refusal) = self.takes_replica(*store, shard) {
                return *refusal;
            }
        }
        if let Some(reason) = self.too_many_changes(&add) {
            return MetaResponse::Full { id, reason };
        }
        let mut added = placement::allocate_replicas(self, &add);
        added.iter_mut().for_each(|replica| replica.role = ReplicaRole::Learner);
        let change =
            ReplicaChange { shard, add: added.iter().map(|r| r.replica).collect(), remove, reason, began_ms: now_ms, is_cancelled: false };
        if let Some(record) = self.record_mut(shard) {
            record.replicas.extend(added);
            record.conf_ver += 1;
        }
        self.changes.insert(shard, change.clone());
        self.revision += 1;
        MetaResponse::Change { change }
    }

    /// Whether a store can hold one more replica.
    fn takes_replica(&self, store: u64, shard: u64) -> Result<(), Box<MetaResponse>> {
        let id = format!("store {store}");
        let refusal = match self.stores.get(&store) {
            None => MetaResponse::NotFound { id },
            Some(store) if store.is_draining => MetaResponse::Conflict { reason: format!("{id} is being drained"), id },
            Some(store) if store.disk.is_some_and(|disk| disk.is_short()) => {
                MetaResponse::Full { reason: format!("{id} has too little free disk space"), id }
            }
            Some(record) if !placement::is_within_group_limit(self, record, shard) => {
                let reason = format!("{id} has reached its limit of {} groups", record.report.groups_max);
                MetaResponse::Full { id, reason }
            }
            Some(_) => return Ok(()),
        };
        Err(Box::new(refusal))
    }

    /// Why no change that brings replicas to the stores of `add` may begin now, if that is so.
    fn too_many_changes(&self, add: &[u64]) -> Option<String> {
        // A binary of an older level would let it begin.
        if self.level < LEVEL_ROOM {
            return None;
        }
        if !placement::is_within_change_limit(self, self.changes.len()) {
            return Some(format!(
                "the limit of {CHANGES_MAX} concurrent replica changes is reached: wait until one completes, or cancel one"
            ));
        }
        let arriving = placement::arriving(self);
        let busy = add.iter().find(|store| arriving.get(store).is_some_and(|replicas| *replicas >= ARRIVALS_MAX))?;
        Some(format!("the limit of {ARRIVALS_MAX} concurrent replica moves to store {busy} is reached: wait until one completes"))
    }

    pub(super) fn cancel_change(&mut self, shard: u64, rest_until_ms: Option<i64>) -> MetaResponse {
        let Some(change) = self.changes.get_mut(&shard) else { return MetaResponse::NotFound { id: shard.to_string() } };
        let is_new = !std::mem::replace(&mut change.is_cancelled, true);
        let change = change.clone();
        let rests = rest_until_ms.is_some_and(|until_ms| self.rests.insert(shard, until_ms) != Some(until_ms));
        if rests {
            // Those that are over, or whose shard is gone, end with the next one.
            let over: Vec<u64> =
                self.rests.keys().copied().filter(|s| !self.is_resting(*s) || self.record(ShardId(*s)).is_none()).collect();
            self.rests.retain(|shard, _| !over.contains(shard));
        }
        self.revision += u64::from(is_new || rests);
        MetaResponse::Change { change }
    }

    pub(super) fn finish_change(&mut self, shard: u64, voters: &BTreeSet<u64>, conf_ver: Option<u64>) -> MetaResponse {
        let Some(change) = self.changes.get(&shard) else { return MetaResponse::NotFound { id: shard.to_string() } };
        let Some(record) = self.record(ShardId(shard)) else { return MetaResponse::NotFound { id: shard.to_string() } };
        if conf_ver.is_some_and(|conf_ver| conf_ver != record.conf_ver) {
            let reason = format!("its replicas have changed: version {} now", record.conf_ver);
            return MetaResponse::Conflict { id: shard.to_string(), reason };
        }
        let before: BTreeSet<u64> = record.replicas.iter().filter(|r| r.role == ReplicaRole::Voter).map(|r| r.replica).collect();
        let mut after: BTreeSet<u64> = before.iter().filter(|replica| !change.remove.contains(replica)).copied().collect();
        after.extend(&change.add);
        if *voters != after && !(change.is_cancelled && *voters == before) {
            return MetaResponse::Conflict { id: shard.to_string(), reason: "its voters are not what the change asks for".to_owned() };
        }
        let left = before.difference(voters).filter_map(|replica| self.store_of(ShardId(shard), ReplicaId(*replica)));
        let left: Vec<StoreId> = left.collect();
        let led = placement::led(self);
        self.changes.remove(&shard);
        self.restarts.remove(&shard);
        self.revision += 1;
        self.note_relief(&left);
        if let Some(record) = self.record_mut(shard) {
            let leader = record.replicas.first().map(|r| r.replica);
            record.replicas.retain(|r| voters.contains(&r.replica));
            record.replicas.iter_mut().for_each(|r| r.role = ReplicaRole::Voter);
            record.conf_ver += 1;
            let count = |r: &ReplicaRecord| (led.get(&r.store).copied().unwrap_or(0), r.store);
            let least = (0..record.replicas.len()).min_by_key(|i| record.replicas.get(*i).map(count));
            if let Some(least) = least.filter(|_| record.replicas.first().map(|r| r.replica) != leader) {
                record.replicas.swap(0, least);
            }
        }
        MetaResponse::Done
    }

    /// Stores that are short of room and have given a replica away get time to show what that came to.
    fn note_relief(&mut self, left: &[StoreId]) {
        let Some(now_ms) = self.confirmed_ms() else { return };
        let disks =
            self.stores.values_mut().filter(|store| left.contains(&StoreId(store.store_id))).filter_map(|store| store.disk.as_mut());
        disks.filter_map(|disk| disk.short_since_ms.as_mut()).for_each(|since_ms| *since_ms = now_ms.max(*since_ms));
    }

    pub(super) fn mark_lost(&mut self, shard: u64, replica: u64) -> MetaResponse {
        let found = self.record_mut(shard).and_then(|record| record.replicas.iter_mut().find(|r| r.replica == replica));
        let Some(found) = found else { return MetaResponse::NotFound { id: replica.to_string() } };
        if !found.is_lost {
            found.is_lost = true;
            self.revision += 1;
        }
        MetaResponse::Done
    }

    pub(super) fn prefer_leader(&mut self, shard: u64, store: u64) -> MetaResponse {
        let Some(record) = self.shards.get_mut(&shard) else { return MetaResponse::NotFound { id: shard.to_string() } };
        let place = record.replicas.iter().position(|r| r.store == store && r.role == ReplicaRole::Voter);
        let Some(place) = place else {
            return MetaResponse::Conflict {
                id: shard.to_string(),
                reason: format!("store {store} holds no voting replica of shard {shard}"),
            };
        };
        if place > 0 {
            record.replicas.swap(0, place);
            self.revision += 1;
        }
        MetaResponse::Done
    }

    pub(super) fn set_draining(&mut self, store_id: u64, is_draining: bool) -> MetaResponse {
        let id = store_id.to_string();
        let others: BTreeMap<u64, bool> = self.stores.values().map(|s| (s.store_id, s.is_draining)).collect();
        let Some(store) = self.stores.get_mut(&store_id) else { return MetaResponse::NotFound { id } };
        if is_draining && others.iter().all(|(other, draining)| *other == store_id || *draining) {
            return MetaResponse::Conflict { id, reason: "no other store can take its replicas".to_owned() };
        }
        let is_new = std::mem::replace(&mut store.is_draining, is_draining) != is_draining;
        let store = store.clone();
        if is_new && is_draining {
            // What is asked for now counts more than what was cancelled before.
            let holds = |record: &ShardRecord| record.replicas.iter().any(|r| r.store == store_id);
            let emptied: Vec<u64> = self.records().filter(|record| holds(record)).map(|record| record.shard).collect();
            self.rests.retain(|shard, _| !emptied.contains(shard));
        }
        self.revision += u64::from(is_new);
        MetaResponse::Store { store }
    }

    pub(super) fn remove_store(&mut self, store_id: u64) -> MetaResponse {
        let id = store_id.to_string();
        let Some(store) = self.stores.get(&store_id) else { return MetaResponse::NotFound { id } };
        if let Some(hidden) = self.hidden_needing(store_id).next().filter(|_| store.is_draining) {
            return MetaResponse::Conflict { id, reason: hidden.why_store_is_needed() };
        }
        let held = placement::held(self, store_id);
        if held > 0 {
            return MetaResponse::Conflict { id, reason: format!("it still holds {held} replicas: drain it first") };
        }
        self.removed_stores.insert(store_id, store.report.incarnation.clone());
        self.stores.remove(&store_id);
        if self.silent.contains(&store_id) && !self.observation.is_empty() {
            // It may have had unsent queries. Another node withdraws this, which restarts the observation.
            self.observation.untracked.insert(store_id);
        }
        self.revision += 1;
        MetaResponse::Done
    }
}

#[cfg(test)]
mod tests;
