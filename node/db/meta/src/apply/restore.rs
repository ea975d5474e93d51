//! Applies what a restore brings back: workspaces, their definitions and gaps, and identities.

use super::backup::Applied;
use crate::backup::{Job, RestoredSessions, Task};
use crate::command::MetaResponse;
use crate::egress::Outbound;
use crate::gap::{Gap, GapCause};
use crate::service::{DOCUMENT_BYTES_MAX, Definition, ServiceRecord};
use crate::state::{MetaState, WorkspaceRecord};
use crate::usage::Taken;
use crate::{LEVEL_GAPS, LEVEL_RESTORED_SESSIONS, LEVEL_SMALL_STATE};
use auth::Directory;
use std::collections::BTreeSet;

impl MetaState {
    /// Keeps what a cancelled restore has not brought back as a gap.
    pub(super) fn abandon_missing(&mut self, ids: &BTreeSet<String>) {
        for WorkspaceRecord { service, .. } in self.workspaces.values_mut().filter(|workspace| ids.contains(&workspace.id)) {
            if let Some(range) = service.missing_range.take().filter(|_| self.level >= LEVEL_GAPS) {
                service.add_gap(Gap::new(range, GapCause::CancelledRestore));
            }
        }
    }

    pub(super) fn restore_gap(&mut self, id: &str, gap: Gap) {
        if let Some(workspace) = self.workspaces.get_mut(id) {
            workspace.service.add_gap(gap);
        }
    }

    pub(super) fn restore_workspace(&mut self, job: &mut Job, record: WorkspaceRecord, shards: u32, now_ms: i64) -> Applied {
        let Task::Restore(restore) = &job.task else { return Err("the job is not a restore".to_owned()) };
        let id = record.id.clone();
        if job.workspaces.contains(&id) {
            return Ok(());
        }
        if let Some(existing) = self.workspaces.get_mut(&id) {
            if !existing.is_built_in() || (restore.workspace.is_some() && !existing.awaits_restore()) {
                return Err(format!("workspace {id} exists"));
            }
            let WorkspaceRecord { alias, mut limits, tags, mut service, quotas, blocked_queries, .. } = record;
            if existing.blocked_queries.is_empty() {
                existing.blocked_queries = blocked_queries;
            }
            if existing.awaits_restore() {
                // The workspace has been in use since the restore of the cluster.
                service.egress.keep_author(&existing.service, Outbound::Alertmanager);
                (service.rules, service.alert_manager) =
                    (std::mem::take(&mut existing.service.rules), existing.service.alert_manager.take());
                service.rule_authors.append(&mut existing.service.rule_authors);
            }
            service.egress.keep_author(&existing.service, Outbound::Forwarding);
            service.scrapers = std::mem::take(&mut existing.service.scrapers);
            service.forwarding = std::mem::take(&mut existing.service.forwarding);
            limits.version = existing.limits.version + 1;
            // The ARN belongs to the wrapped key, which the restore replaces with a command of its own.
            let kms_key_arn = existing.service.kms_key_arn.take();
            let ServiceRecord { removals, versions, retention_flags_ms, loopback_hosts, .. } = existing.service.take_history();
            existing.service = ServiceRecord { kms_key_arn, removals, versions, retention_flags_ms, loopback_hosts, ..service };
            (existing.alias, existing.limits, existing.tags, existing.quotas) = (alias, limits, tags, quotas);
            self.cap_quotas(&id);
        } else {
            let record = WorkspaceRecord { pending: None, decided_rev: 1, retired: Taken::default(), control_group: None, ..record };
            let mut created = self.create_workspace(record.clone(), shards.max(restore.shards), None);
            if matches!(created, MetaResponse::Full { .. }) {
                created = self.create_workspace(record, restore.shards, None);
            }
            if let MetaResponse::Full { reason, .. } | MetaResponse::Conflict { reason, .. } = created {
                return Err(format!("cannot create workspace {id}: {reason}"));
            }
        }
        self.observe_restored(&id, now_ms);
        self.assume_all_keys_needed();
        job.workspaces.insert(id);
        Ok(())
    }

    pub(super) fn restore_definition(&mut self, id: &str, namespace: Option<String>, definition: Definition) -> Applied {
        let used = self.limited_document_bytes(id);
        let Some(WorkspaceRecord { service, .. }) = self.workspaces.get_mut(id) else { return Ok(()) };
        if namespace.as_ref().map_or(service.alert_manager.is_some(), |name| service.rules.contains_key(name)) {
            return Ok(());
        }
        if used + definition.data.bytes() > DOCUMENT_BYTES_MAX {
            let scope = if self.level >= LEVEL_SMALL_STATE { "workspace" } else { "cluster" };
            return Err(format!("the definitions of workspace {id} exceed the {scope}'s limit of {DOCUMENT_BYTES_MAX} bytes"));
        }
        match namespace {
            Some(name) => drop(service.rules.insert(name, definition)),
            None => service.alert_manager = Some(definition),
        }
        Ok(())
    }

    pub(super) fn restore_identities(&mut self, directory: Directory, now_ms: i64) {
        let Directory { users, groups, roles, policies, keys, tokens, session_keys, ended_sessions: _ } = directory;
        // The cluster keeps its own session keys, which sessions may already use.
        if self.level >= LEVEL_RESTORED_SESSIONS && !session_keys.is_empty() {
            self.backup.restored_sessions = Some(RestoredSessions { at_ms: now_ms, keys: session_keys });
        }
        self.directory.users.extend(users);
        self.directory.groups.extend(groups);
        self.directory.roles.extend(roles);
        self.directory.policies.extend(policies);
        self.directory.keys.extend(keys);
        self.directory.tokens.extend(tokens);
        self.assume_all_keys_needed();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::backup::{BackupCommand, Restore};
    use crate::command::{decode, encode};
    use crate::content::Content;
    use crate::service::ServiceCommand;
    use crate::testing::{founded, workspace};

    fn apply(state: &mut MetaState, job: &str, command: BackupCommand) -> bool {
        let command = decode(&encode(&MetaCommand::Backup { job: job.to_owned(), command, now_ms: 5 })).unwrap();
        matches!(state.apply(command), MetaResponse::Revision { .. })
    }

    fn start(workspace: Option<&str>) -> BackupCommand {
        BackupCommand::Start { task: Task::Restore(Restore { workspace: workspace.map(str::to_owned), ..Restore::default() }) }
    }

    /// A cluster with `default`, and the command that restores it with a missing range.
    fn cluster(level: u32) -> (MetaState, BackupCommand) {
        let mut state = founded(&[""]);
        state.level = level;
        workspace(&mut state, "default", 1);
        let mut record = Box::new(state.workspaces["default"].clone());
        record.service.missing_range = Some((1, 9));
        (state, BackupCommand::PutWorkspace { record, shards: 1 })
    }

    fn gaps(state: &MetaState) -> Vec<Gap> {
        state.workspaces["default"].service.all_gaps().collect()
    }

    #[test]
    fn a_cancelled_restore_leaves_a_gap_from_level_9_on() {
        for (level, expected) in [(LEVEL_GAPS - 1, Vec::new()), (LEVEL_GAPS, vec![Gap::new((1, 9), GapCause::CancelledRestore)])] {
            let (mut state, put) = cluster(level);
            assert!([start(None), put, BackupCommand::Cancel].into_iter().all(|command| apply(&mut state, "a", command)));
            assert_eq!(gaps(&state), expected);
            assert!(apply(&mut state, "b", start(None)), "a gap does not keep another restore from starting");
        }
    }

    #[test]
    fn restored_session_keys_last_until_a_rotation_or_the_end_of_their_sessions() {
        let key = || auth::directory::SealedSecret::new(vec![7]);
        let restored = |level| {
            let (mut state, _) = cluster(level);
            let directory = Box::new(Directory { session_keys: [(1, key())].into(), ..Directory::default() });
            assert!(apply(&mut state, "a", start(None)) && apply(&mut state, "a", BackupCommand::PutIdentities { directory }));
            state
        };
        assert_eq!(restored(LEVEL_RESTORED_SESSIONS - 1).backup.restored_sessions, None);
        let mut state = restored(LEVEL_RESTORED_SESSIONS);
        assert!(serde_json::to_string(&state.backup).unwrap().ends_with(r#","restored_sessions":{"at_ms":5,"keys":{"1":"Bw=="}}}"#));
        for (id, left) in [(1, 1), (2, 0)] {
            state.apply(MetaCommand::Access { command: auth::directory::Command::AddSessionKey { id, sealed: key() } });
            assert_eq!(state.backup.restored_sessions.as_ref().unwrap().keys.len(), left);
        }
        state.apply(MetaCommand::SetClock { from: None, to: crate::clock::ClockState::new(crate::clock::EARLIEST_MS + 1) });
        assert_eq!(state.backup.restored_sessions, None);
    }

    #[test]
    fn a_built_in_workspace_is_restored_alone_only_if_it_was_left_out() {
        let (mut state, put) = cluster(LEVEL_GAPS);
        let definition = Definition { data: Content::Inline("mine".into()), version: 1, created_ms: 1, modified_ms: 1, tags: [].into() };
        state.workspaces.get_mut("default").unwrap().service.rules.insert("n".into(), definition);
        assert!(apply(&mut state, "a", start(Some("default"))) && !apply(&mut state, "a", put.clone()));
        let left_out = BackupCommand::AddGap { workspace: "default".into(), gap: Gap::new((0, 20), GapCause::LeftOut) };
        assert!(apply(&mut state, "a", left_out) && apply(&mut state, "a", put));
        assert_eq!(gaps(&state), [Gap::new((1, 9), GapCause::Restoring)]);
        assert_eq!(state.workspaces["default"].service.rules["n"].data.inline(), Some("mine"));
    }

    #[test]
    fn gaps_and_restore_options_have_these_encodings() {
        let gap = Gap::new((1, 2), GapCause::UnfinishedRestore);
        let add = BackupCommand::AddGap { workspace: "w".into(), gap };
        let golden = r#"{"kind":"add_gap","workspace":"w","gap":{"first_ms":1,"last_ms":2,"cause":"unfinished_restore"}}"#;
        assert_eq!(serde_json::to_string(&add).unwrap(), golden);
        assert_eq!(serde_json::to_string(&ServiceCommand::EndGaps { before_ms: 3 }).unwrap(), r#"{"kind":"end_gaps","before_ms":3}"#);
        let causes = [GapCause::Restoring, GapCause::CancelledRestore, GapCause::DamagedBackup, GapCause::LeftOut];
        assert_eq!(serde_json::to_string(&causes).unwrap(), r#"["restoring","cancelled_restore","damaged_backup","left_out"]"#);
        let released = r#"{"backup":"","workspace":null,"rename":null,"range":[0,0],"shards":0,"skips_damaged":false"#;
        assert_eq!(serde_json::to_string(&Restore::default()).unwrap(), format!("{released}}}"));
        let restore = Restore { retention_ms: Some(4), skips_expired: true, ..Restore::default() };
        assert_eq!(serde_json::to_string(&restore).unwrap(), format!(r#"{released},"retention_ms":4,"skips_expired":true}}"#));
        assert!(!serde_json::to_string(&ServiceRecord::default()).unwrap().contains("gaps"));
    }
}
