//! Deletes workspaces: hides them, brings them back, and erases them (`invariants.md` C14).

#[cfg(test)]
mod tests;

use super::tokens;
use crate::chosen::NameConflict;
use crate::hidden::{HiddenCommand, HiddenWorkspace};
use crate::removal::ChangeOrigin;
use crate::state::{TokenRecord, WorkspaceRecord};
use crate::{LEVEL_SAFE_UNDO, MetaResponse, MetaState, placement};
use model::{ShardId, Timestamp};
use std::collections::BTreeSet;

impl MetaState {
    pub(super) fn delete_workspace(&mut self, id: String, token: Option<(String, i64)>) -> MetaResponse {
        let deleted = match self.take_workspace(&id, token) {
            Ok(deleted) => deleted,
            Err(answer) => return *answer,
        };
        self.end_grants(&id);
        self.ceilings.remove(&id);
        self.retire_cold_workspace(&id);
        self.shards.retain(|_, s| s.workspace != id);
        self.changes.retain(|shard, _| *shard == ShardId::META.0 || self.shards.contains_key(shard));
        if deleted.wrapped_key.is_some() {
            self.drop_wrapped_key();
        }
        MetaResponse::Done
    }

    /// Takes the record of a workspace out of the state and makes a revision, or returns the answer to a request that deletes nothing.
    fn take_workspace(&mut self, id: &str, token: Option<(String, i64)>) -> Result<WorkspaceRecord, Box<MetaResponse>> {
        let digest = tokens::digest(&("delete", id));
        if let Some(answer) = token.as_ref().and_then(|(token, now_ms)| self.deleted_by(token, digest, *now_ms)) {
            return Err(Box::new(answer));
        }
        let deleted = self.workspaces.remove(id).ok_or_else(|| Box::new(MetaResponse::NotFound { id: id.to_owned() }))?;
        self.release_id(&deleted, digest);
        if let Some((token, now_ms)) = token {
            self.remember(token, TokenRecord { workspace: id.to_owned(), digest, created_ms: now_ms });
        }
        self.revision += 1;
        Ok(deleted)
    }

    pub(super) fn hide_workspace(&mut self, id: String, token: Option<String>, origin: ChangeOrigin, has_samples: bool) -> MetaResponse {
        let ChangeOrigin { author, now_ms, window_ms } = origin;
        let token = token.map(|token| (token, now_ms));
        if self.level < LEVEL_SAFE_UNDO || window_ms <= 0 {
            return self.delete_workspace(id, token);
        }
        let mut record = match self.take_workspace(&id, token) {
            Ok(record) => record,
            Err(answer) => return *answer,
        };
        // A resharding must be decided in time.
        if let Some(rev) = record.pending.as_ref().map(|pending| pending.generation.rev) {
            self.workspaces.insert(id.clone(), record.clone());
            self.abort_scale(id.clone(), rev);
            record = self.workspaces.remove(&id).unwrap_or(record);
        }
        if has_samples || self.backup.last_scheduled.as_ref().is_some_and(|(started_ms, _)| record.created_ms <= *started_ms) {
            self.backup.note_deleted_workspace(&id, now_ms);
        }
        let shards = record.all_shards();
        let hidden = HiddenWorkspace {
            removal: record.service.removals.next_id(self.recoveries.len()),
            author,
            at_ms: now_ms,
            until_ms: now_ms.saturating_add(window_ms),
            has_samples,
            is_last_holder: true,
            record,
            shards: shards.iter().filter_map(|shard| self.shards.remove(shard)).collect(),
            changes: shards.iter().filter_map(|shard| self.changes.remove(shard)).collect(),
            restarts: shards.iter().filter_map(|shard| self.restarts.remove_entry(shard)).collect(),
            ceilings: self.ceilings.remove(&id),
            cold_rewrite: self.cold.as_mut().and_then(|cold| cold.rewrites.remove(&id)),
        };
        self.hidden.insert(self.revision, hidden);
        MetaResponse::Done
    }

    pub(super) fn change_hidden(&mut self, key: u64, command: HiddenCommand, now_ms: Timestamp) -> MetaResponse {
        let Some(hidden) = self.hidden.get(&key).cloned() else { return MetaResponse::NotFound { id: format!("deletion {key}") } };
        match command {
            HiddenCommand::Undo => return self.undo_deletion(key, hidden, now_ms),
            HiddenCommand::Purge => {
                self.backup.forget_deleted_workspace(&hidden);
                self.purge(key);
            }
            HiddenCommand::Expire if self.purge_cause(&hidden, now_ms).is_some() => self.purge(key),
            HiddenCommand::NoteSamples if !hidden.has_samples => {
                self.hidden.insert(key, HiddenWorkspace { has_samples: true, ..hidden });
                self.revision += 1;
            }
            HiddenCommand::Expire | HiddenCommand::NoteSamples => {}
        }
        MetaResponse::Done
    }

    fn undo_deletion(&mut self, key: u64, mut hidden: HiddenWorkspace, now_ms: Timestamp) -> MetaResponse {
        let id = hidden.record.id.clone();
        if self.workspaces.contains_key(&id) {
            return MetaResponse::Conflict { reason: format!("another workspace has the ID {id} now; delete it first"), id };
        }
        let is_own = |conflict: &NameConflict| *conflict == NameConflict::Deleting && hidden.is_last_holder;
        if let Some(conflict) = self.name_conflict(&id, None).filter(|conflict| !is_own(conflict)) {
            return MetaResponse::Conflict { id, reason: conflict.to_string() };
        }
        if let Err(reason) = self.admit_workspace(&mut hidden.record) {
            return MetaResponse::Full { id, reason };
        }
        self.hidden.remove(&key);
        self.backup.forget_deleted_workspace(&hidden);
        let HiddenWorkspace { mut record, shards, changes, restarts, ceilings, cold_rewrite, at_ms, is_last_holder, .. } = hidden;
        if !is_last_holder {
            self.end_grants(&id);
        }
        self.succeed_hidden(&mut record);
        record.service.removals.prolong(now_ms.saturating_sub(at_ms).max(0));
        // Meanwhile, another workspace may have got its alias as an ID, or its scrapers from a backup.
        record.alias = record.alias.filter(|alias| self.alias_conflict(&id, Some(alias)).is_none());
        record.service.scrapers.retain(|scraper, _| self.scraper(scraper).is_none());
        for mut shard in shards {
            shard.replicas.iter_mut().for_each(|replica| replica.is_lost |= !self.stores.contains_key(&replica.store));
            self.shards.insert(shard.shard, shard);
        }
        self.changes.extend(changes.into_iter().map(|change| (change.shard, change)));
        self.restarts.extend(restarts.into_iter().filter(|(_, restart)| self.stores.contains_key(&restart.store)));
        self.ceilings.extend(ceilings.map(|ceilings| (id.clone(), ceilings)));
        self.cold.iter_mut().for_each(|cold| cold.rewrites.extend(cold_rewrite.map(|key| (id.clone(), key))));
        self.deleting.remove(&id);
        self.workspaces.insert(id.clone(), record);
        self.cap_quotas(&id);
        // No restore refers to it any more, and no query of that time was recorded.
        self.abandon_missing(&BTreeSet::from([id.clone()]));
        self.observe_restored(&id, now_ms);
        self.revision += 1;
        MetaResponse::Done
    }

    /// Passes an ID from the hidden workspaces that had it to `successor`.
    pub(super) fn succeed_hidden(&mut self, successor: &mut WorkspaceRecord) {
        let keys: Vec<u64> = self.hidden_with_id(&successor.id).map(|(key, _)| key).collect();
        for key in keys {
            if let Some(hidden) = self.hidden.get_mut(&key) {
                hidden.is_last_holder = false;
                successor.service.removals.skip_to(hidden.removal);
            }
        }
    }

    fn purge(&mut self, key: u64) {
        let Some(hidden) = self.hidden.remove(&key) else { return };
        if hidden.is_last_holder {
            self.end_grants(&hidden.record.id);
        }
        hidden.shards.iter().for_each(|shard| self.retire_cold_shard(shard.shard));
        self.revision += 1;
        if hidden.record.wrapped_key.is_some() {
            self.drop_wrapped_key();
        }
    }

    /// Purges the oldest hidden workspaces without samples until there is room for so many `replicas`. If that is not enough, it purges
    /// none and returns why.
    pub(super) fn make_room(&mut self, replicas: usize) -> Result<(), String> {
        let mut lacking = (placement::held_replicas(self) + replicas).saturating_sub(placement::capacity(self));
        let mut purged = Vec::new();
        for (key, hidden) in self.hidden.iter().filter(|(_, hidden)| !hidden.has_samples) {
            purged.extend((lacking > 0).then_some(*key));
            lacking = lacking.saturating_sub(hidden.replicas().count());
        }
        if lacking == 0 {
            purged.into_iter().for_each(|key| self.purge(key));
            return Ok(());
        }
        let oldest = self.hidden.values().find(|hidden| hidden.has_samples);
        let remedy = oldest.map(|oldest| format!("; deleted workspaces count until they are purged, as with {}", oldest.purge_command()));
        Err(format!("the nodes have reached their limit of Raft groups{}", remedy.unwrap_or_default()))
    }
}
