//! Notes what a change removes or replaces, and decides removals.

#[cfg(test)]
mod tests;

use crate::removal::{ChangeOrigin, FinalCause, Removal, RemovalCommand, RemovalState, Removed};
use crate::retention::{RetentionRecord, StoredMatcher};
use crate::service::ServiceRecord;
use crate::state::WorkspaceRecord;
use crate::{LEVEL_SAFE_UNDO, MetaCommand, MetaResponse, MetaState};
use std::collections::BTreeMap;

impl MetaState {
    /// Whether a replica of a workspace is on a reachable node with less than twice its reserve of disk space.
    #[must_use]
    pub fn is_disk_low(&self, workspace: &WorkspaceRecord) -> bool {
        let shards = workspace.all_shards();
        shards
            .iter()
            .filter_map(|shard| self.shards.get(shard))
            .flat_map(|shard| &shard.replicas)
            .any(|replica| self.is_low_on_disk(replica.store))
    }

    pub(crate) fn is_low_on_disk(&self, store: u64) -> bool {
        !self.silent.contains(&store) && self.stores.get(&store).and_then(|record| record.disk).is_some_and(|disk| disk.is_short())
    }

    /// The retention flags of the nodes of `flotilla prometheus` for a workspace, by store.
    #[must_use]
    pub fn retention_flags(&self, workspace: &WorkspaceRecord) -> BTreeMap<u64, i64> {
        let mut flags = workspace.service.retention_flags_ms.clone();
        flags.retain(|(store, _)| self.stores.contains_key(store));
        flags.into_iter().collect()
    }

    /// Applies a user's change of a workspace, and keeps what is needed to undo it.
    pub(super) fn apply_tracked(&mut self, origin: &ChangeOrigin, command: MetaCommand) -> MetaResponse {
        let before = command.served_workspace().and_then(|id| self.workspaces.get(id)).cloned();
        let revision = self.revision;
        let response = self.apply(command);
        let Some(before) = before.filter(|_| self.revision > revision) else { return response };
        let Some(mut workspace) = self.workspaces.get(&before.id).cloned() else { return response };
        self.track(&before, &mut workspace, origin);
        self.workspaces.insert(before.id, workspace);
        response
    }

    pub(super) fn change_removals(&mut self, id: String, origin: &ChangeOrigin, command: RemovalCommand) -> MetaResponse {
        let Some(before) = self.workspaces.get(&id) else { return MetaResponse::NotFound { id } };
        let mut workspace = before.clone();
        let (removals, is_safe) = (&mut workspace.service.removals, self.level >= LEVEL_SAFE_UNDO);
        match command {
            RemovalCommand::Delete { removed } => {
                if !removals.list.iter().any(|known| known.at_ms == origin.now_ms && known.removed == removed) {
                    if let Some(reason) = removals.refuses(&removed).filter(|_| is_safe && origin.window_ms > 0) {
                        return MetaResponse::Full { id, reason };
                    }
                    removals.add(removed, origin, self);
                }
            }
            RemovalCommand::Undo { removal } => undo(&mut workspace, removal, is_safe),
            RemovalCommand::ConfirmUndo { removal } => {
                let undoing = removals.list.iter_mut().find(|known| known.id == removal && known.state == RemovalState::Undoing);
                undoing.into_iter().for_each(|known| known.state = RemovalState::Undone);
            }
            RemovalCommand::Purge { removal } => {
                // The undo of an earlier, longer retention would bring the purged samples back.
                let purged_ms = removals.get(removal).and_then(Removal::pending_retention_ms);
                let is_longer = |known: &Removal| purged_ms.is_some() && known.id < removal && known.pending_retention_ms() >= purged_ms;
                let purged = removals.get(removal).filter(|purged| is_safe && purged.is_pending()).map(|purged| purged.removed.clone());
                let is_covered = |known: &Removal| {
                    let Some(Removed::RetentionRule { matchers, days, .. }) = &purged else { return false };
                    known.id < removal && known.pending_rule_days(matchers) >= Some(*days)
                };
                removals.finalize(FinalCause::Purged, |known| known.id == removal || is_longer(known) || is_covered(known));
            }
            RemovalCommand::PurgeVersion { version } => workspace.service.versions.list.retain(|known| known.id != version),
            RemovalCommand::PurgeDeletes => removals.finalize(FinalCause::Purged, |known| known.pending_retention_ms().is_none()),
            RemovalCommand::Expire => {
                removals.expire(origin.now_ms);
                workspace.service.versions.expire(origin.now_ms);
            }
            RemovalCommand::ReportRetention { store, retention_ms } => {
                let mut flags = self.retention_flags(before);
                flags.remove(&store);
                flags.extend(retention_ms.map(|retention_ms| (store, retention_ms)));
                flags.values().max().into_iter().for_each(|longest_ms| set_retention(&mut workspace, *longest_ms));
                workspace.service.retention_flags_ms = flags.into_iter().collect();
            }
        }
        if let Some(reason) = self.ceilings_of(&id).refuses(before.limits, workspace.limits) {
            return MetaResponse::Full { id, reason };
        }
        self.track(before, &mut workspace, origin);
        if workspace != *before {
            if workspace.limits.retention_ms < before.limits.retention_ms {
                self.backup.note_lowered_retention(&id, origin.now_ms);
            }
            self.workspaces.insert(id, workspace.clone());
            self.revision += 1;
        }
        MetaResponse::Workspace { workspace: Box::new(workspace) }
    }

    /// Adds the removals and the versions that follow from the change between two records.
    fn track(&self, before: &WorkspaceRecord, workspace: &mut WorkspaceRecord, origin: &ChangeOrigin) {
        let is_disk_low = self.is_disk_low(workspace);
        let from_ms = before.limits.retention_ms;
        let to_ms = workspace.limits.retention_ms;
        let service = &mut workspace.service;
        service.keep_versions(&before.service, origin, self.level);
        let is_raised = |removal: &&mut Removal| removal.pending_retention_ms().is_some_and(|retention_ms| retention_ms <= to_ms);
        service.removals.list.iter_mut().filter(is_raised).for_each(|removal| removal.state = RemovalState::Undoing);
        let lowered = (to_ms < from_ms).then_some(Removed::Retention { from_ms, to_ms });
        let rules = service.retention_rules.iter().filter_map(|record| shortened(&before.service.retention_rules, record));
        for removed in lowered.into_iter().chain(rules) {
            service.removals.add(removed, origin, self);
        }
        service.removals.finalize(FinalCause::LowDisk, |_| is_disk_low);
    }
}

/// Returns what a rule removes beyond the `known` ones. The rules of cost plans have a delay of their own instead.
fn shortened(known: &[RetentionRecord], RetentionRecord { rule, .. }: &RetentionRecord) -> Option<Removed> {
    let previous_days = known.iter().find(|known| known.rule.matchers == rule.matchers).map(|known| known.rule.days);
    (rule.cost_plan.is_empty() && previous_days.is_none_or(|days| rule.days < days)).then(|| Removed::RetentionRule {
        selector: rule.selector.clone(),
        matchers: rule.matchers.clone(),
        days: rule.days,
        previous_days,
    })
}

fn set_retention(workspace: &mut WorkspaceRecord, retention_ms: i64) {
    if workspace.limits.retention_ms != retention_ms {
        workspace.limits.retention_ms = retention_ms;
        workspace.limits.version += 1;
        workspace.service.is_configured = true;
    }
}

/// Does nothing unless the removal is pending.
fn undo(workspace: &mut WorkspaceRecord, id: u64, is_safe: bool) {
    let Some(removal) = workspace.service.removals.list.iter_mut().find(|removal| removal.id == id && removal.is_pending()) else { return };
    removal.state = RemovalState::Undoing;
    match removal.removed.clone() {
        Removed::Series { .. } => {}
        Removed::Retention { from_ms, .. } => set_retention(workspace, from_ms),
        Removed::RetentionRule { matchers, previous_days, .. } if is_safe => {
            undo_rule(&mut workspace.service, id, &matchers, previous_days)
        }
        Removed::RetentionRule { matchers, days, previous_days, .. } => workspace.service.retention_rules.retain_mut(|record| {
            if record.rule.matchers != matchers {
                return true;
            }
            // The rule that stays must delete its part of what comes back.
            record.deleted_before_ms = None;
            if record.rule.days != days {
                return true;
            }
            previous_days.inspect(|days| record.rule.days = *days).is_some()
        }),
    }
}

/// Also undoes the later removals of the rule. The rule gets the longest of their previous days and its own, so that it deletes nothing
/// that only an undone removal has announced.
fn undo_rule(service: &mut ServiceRecord, id: u64, matchers: &[StoredMatcher], mut restored_days: Option<u32>) {
    for later in service.removals.list.iter_mut().filter(|later| later.id > id && later.pending_rule_days(matchers).is_some()) {
        later.state = RemovalState::Undoing;
        if let Removed::RetentionRule { previous_days, .. } = later.removed {
            restored_days = restored_days.zip(previous_days).map(|(a, b)| a.max(b));
        }
    }
    service.retention_rules.retain_mut(|record| {
        if record.rule.matchers != matchers {
            return true;
        }
        // The rule that stays must delete its part of what comes back.
        record.deleted_before_ms = None;
        restored_days.inspect(|days| record.rule.days = record.rule.days.max(*days)).is_some()
    });
}
