//! What is left of a cluster after the permanent loss of stores (`invariants.md` C12).

use crate::command::MetaResponse;
use crate::gap::{Gap, GapCause};
use crate::placement;
use crate::recovery::{Decision, GroupRecovery, KeptReplica, Restart};
use crate::state::{MetaState, Recovery, ReplicaRecord, ReplicaRole};
use crate::{LEVEL_OUTDATED_COPIES, LEVEL_RECOVERY};
use model::ShardId;
use std::collections::BTreeSet;

impl MetaState {
    /// Forgets all stores but `survivor`, permanently. A shard that had no replica there starts empty, and so do those `without_log`.
    pub(super) fn accept_loss(
        &mut self,
        survivor: u64,
        cluster_id: String,
        now_ms: i64,
        without_log: Option<Vec<u64>>,
        kept: &[KeptReplica],
    ) -> MetaResponse {
        if self.cluster_id.as_ref() == Some(&cluster_id) {
            return MetaResponse::Done;
        }
        if !self.stores.contains_key(&survivor) {
            return MetaResponse::NotFound { id: survivor.to_string() };
        }
        self.cluster_id = Some(cluster_id);
        let lost: Vec<u64> = self.stores.keys().copied().filter(|store| *store != survivor).collect();
        for store in &lost {
            if let Some(record) = self.stores.remove(store) {
                self.removed_stores.insert(*store, record.report.incarnation);
            }
        }
        if let Some(store) = self.stores.get_mut(&survivor) {
            (store.is_draining, store.reported_ms) = (false, store.reported_ms.max(now_ms));
        }
        self.changes.clear();
        self.rests.clear();
        self.restarts.clear();
        self.abort_scales(|_| true);
        kept.iter().for_each(|replica| self.keep_replica(*replica, now_ms));
        let (mut empty, mut incomplete) = (Vec::new(), Vec::new());
        for shard in self.shards.values_mut() {
            let has_log = without_log.as_ref().is_none_or(|shards| !shards.contains(&shard.shard));
            shard.replicas.retain(|replica| has_log && replica.store == survivor && !replica.is_lost);
            if shard.replicas.iter().all(|replica| replica.role == ReplicaRole::Learner) {
                incomplete.push(shard.shard);
            }
            keep(&mut shard.replicas, survivor);
            shard.conf_ver += 1;
            if shard.replicas.is_empty() {
                empty.push(shard.shard);
            }
        }
        if let Some(group) = &mut self.group {
            keep(&mut group.replicas, survivor);
            group.conf_ver += 1;
        }
        empty.iter().for_each(|shard| self.start_empty(*shard, &[survivor]));
        self.observation.restart(now_ms);
        self.recoveries.push(Recovery { survivor, lost_stores: lost, empty_shards: empty, at_ms: now_ms });
        self.revision += 1;
        if without_log.is_some() {
            incomplete.iter().for_each(|shard| self.note_lost_samples(*shard, now_ms));
            self.raise_to_recovery_level(!kept.is_empty());
        }
        MetaResponse::Done
    }

    fn keep_replica(&mut self, KeptReplica { shard, replica, gap_from_ms }: KeptReplica, now_ms: i64) {
        if let Some(record) = self.shards.get_mut(&shard) {
            record.replicas.retain(|listed| listed.replica == replica);
            record.replicas.iter_mut().for_each(|listed| listed.is_lost = false);
        }
        if let Some(from_ms) = gap_from_ms {
            self.note_gap(shard, Gap::new((from_ms, now_ms), GapCause::OutdatedCopy));
        }
    }

    /// Removes the lost stores and gives each listed group its new replicas. Applying a decision again changes nothing.
    pub(super) fn recover(&mut self, Decision { lost, mut groups, newer_state, lost_contents, now_ms }: Decision) -> MetaResponse {
        let newer = newer_state.and_then(|json| serde_json::from_str::<Self>(&json).ok());
        if let Some(mut newer) = newer.filter(|newer| newer.revision > self.revision) {
            newer.revert_definitions(&lost_contents, self);
            *self = newer;
        }
        if self.stores.keys().all(|store| lost.contains(store)) {
            return MetaResponse::Conflict { id: "recovery".to_owned(), reason: "no store would be left".to_owned() };
        }
        // The meta group's survivor stands alone already, whatever the record says.
        let is_current = |group: &GroupRecovery| {
            let replicas = self.shards.get(&group.shard).map(|record| record.replicas.iter().map(|r| r.replica).collect::<Vec<_>>());
            group.shard == ShardId::META.0 || replicas.as_ref() == Some(&group.replicas)
        };
        groups.retain(is_current);
        let lost_stores: Vec<u64> = lost.into_iter().filter(|store| !self.lost_stores.contains_key(store)).collect();
        if groups.is_empty() && lost_stores.is_empty() {
            return MetaResponse::Revision { revision: self.revision };
        }
        lost_stores.iter().for_each(|store| self.remove_lost_store(*store));
        if self.stores.values().all(|store| store.is_draining) {
            self.stores.values_mut().for_each(|store| store.is_draining = false);
        }
        // A recovered shard may have lost the fence that it accepted.
        let owners: BTreeSet<String> = groups.iter().filter_map(|group| Some(self.shards.get(&group.shard)?.workspace.clone())).collect();
        self.abort_scales(|workspace| owners.contains(workspace));
        groups.iter().for_each(|group| self.recover_group(group, now_ms));
        self.restarts.retain(|shard, _| self.shards.contains_key(shard));
        let survivor = groups.iter().find(|group| group.shard == ShardId::META.0).and_then(|group| group.restart).map_or(0, |r| r.store);
        let empty_shards = groups.iter().filter(|group| group.restart.is_none()).map(|group| group.shard).collect();
        self.observation.restart(now_ms);
        self.recoveries.push(Recovery { survivor, lost_stores, empty_shards, at_ms: now_ms });
        self.revision += 1;
        self.raise_to_recovery_level(groups.iter().any(|group| group.gap_from_ms.is_some()));
        MetaResponse::Revision { revision: self.revision }
    }

    /// Groups that kept their majority still list the store's replicas, as lost, until the planner has replaced them.
    fn remove_lost_store(&mut self, store: u64) {
        let report = self.stores.remove(&store).map(|record| record.report);
        self.lost_stores.insert(store, report.as_ref().map_or_else(String::new, |report| report.name.clone()));
        self.removed_stores.extend(report.map(|report| (store, report.incarnation)));
        self.silent.remove(&store);
        self.silent_since_ms.remove(&store);
        for record in self.group.iter_mut().chain(self.shards.values_mut()) {
            for replica in record.replicas.iter_mut().filter(|replica| replica.store == store) {
                replica.is_lost = true;
                self.rests.remove(&record.shard);
            }
        }
    }

    fn recover_group(&mut self, group: &GroupRecovery, now_ms: i64) {
        let shard = group.shard;
        self.changes.remove(&shard);
        self.rests.remove(&shard);
        self.restarts.remove(&shard);
        if group.is_incomplete {
            self.note_lost_samples(shard, now_ms);
        }
        if let Some(from_ms) = group.gap_from_ms {
            self.note_gap(shard, Gap::new((from_ms, now_ms), GapCause::OutdatedCopy));
        }
        let Some(restart @ Restart { replica, store, .. }) = group.restart else {
            let stores = placement::choose_stores(self, placement::initial_replicas(self));
            return self.start_empty(shard, &stores);
        };
        let Some(record) = self.record_mut(shard) else { return };
        record.replicas = vec![ReplicaRecord { replica, store, role: ReplicaRole::Voter, is_lost: false }];
        record.conf_ver += 1;
        if shard != ShardId::META.0 {
            self.restarts.insert(shard, restart);
        }
    }

    /// Gives a shard new replicas, which bootstrap it again.
    fn start_empty(&mut self, shard: u64, stores: &[u64]) {
        let replicas = placement::allocate_replicas(self, stores);
        if let Some(record) = self.shards.get_mut(&shard) {
            (record.replicas, record.conf_ver) = (replicas, 1);
        }
    }

    /// Records a gap in the shard's workspace for the retained time in which the shard took samples.
    fn note_lost_samples(&mut self, shard: u64, now_ms: i64) {
        self.note_gap(shard, Gap::new((i64::MIN, now_ms), GapCause::LostShard));
    }

    /// Records the parts of `whole`, which ends now, that are retained and in which the shard took samples.
    fn note_gap(&mut self, shard: u64, whole: Gap) {
        let Some(workspace) = self.shards.get(&shard).and_then(|record| self.workspaces.get_mut(&record.workspace)) else { return };
        let retained = (whole.last_ms.saturating_sub(workspace.limits.retention_ms).max(whole.first_ms), whole.last_ms);
        let ends = workspace.generations.iter().skip(1).map(|next| next.from_ms.saturating_sub(1)).chain([i64::MAX]);
        for (generation, end_ms) in workspace.generations.iter().zip(ends).filter(|(generation, _)| generation.shards.contains(&shard)) {
            if let Some(gap) = Gap::new((generation.from_ms, end_ms), whole.cause).within(retained) {
                workspace.service.add_gap(gap);
            }
        }
    }

    fn abort_scales(&mut self, is_affected: impl Fn(&str) -> bool) {
        let affected = self.workspaces.values().filter(|workspace| is_affected(&workspace.id));
        let pending: Vec<(String, u64)> = affected.filter_map(|w| Some((w.id.clone(), w.pending.as_ref()?.generation.rev))).collect();
        for (workspace, rev) in pending {
            self.abort_scale(workspace, rev);
        }
    }

    /// Every remaining store took part in the recovery, so its binary has this level, even if it could not register without a majority.
    fn raise_to_recovery_level(&mut self, has_outdated_copies: bool) {
        let level = if has_outdated_copies { LEVEL_OUTDATED_COPIES } else { LEVEL_RECOVERY };
        self.stores.values_mut().for_each(|store| store.report.level = store.report.level.max(level));
        self.assigning_control_groups(|state| state.raise_level(level));
    }
}

/// The replica on `survivor`; of a lost one and its successor, the successor.
fn keep(replicas: &mut Vec<ReplicaRecord>, survivor: u64) {
    let kept = replicas.iter().filter(|r| r.store == survivor && !r.is_lost).max_by_key(|r| r.role == ReplicaRole::Voter).copied();
    *replicas = kept.into_iter().map(|r| ReplicaRecord { role: ReplicaRole::Voter, ..r }).collect();
}

#[cfg(test)]
mod tests;
