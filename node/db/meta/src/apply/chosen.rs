//! Keeps the references to workspace IDs that a later workspace with the same ID must not inherit.

use crate::state::WorkspaceRecord;
use crate::{MetaResponse, MetaState};
use std::collections::BTreeSet;

impl MetaState {
    pub(super) fn allow_rule_sources(&mut self, id: String, sources: BTreeSet<String>) -> MetaResponse {
        if let Some(missing) = sources.iter().find(|source| !self.workspaces.contains_key(*source)) {
            return MetaResponse::NotFound { id: missing.clone() };
        }
        let Some(workspace) = self.workspaces.get_mut(&id) else { return MetaResponse::NotFound { id } };
        if !sources.is_subset(&workspace.service.rule_sources) {
            workspace.service.rule_sources.extend(sources);
            self.revision += 1;
        }
        MetaResponse::Done
    }

    /// Ends the grants of all other workspaces for reading the deleted workspace `id`.
    pub(super) fn end_grants(&mut self, id: &str) {
        let reads = |reader: &WorkspaceRecord| reader.id != id && reader.service.readable_sources().contains(id);
        for reader in self.workspaces.values().filter(|reader| reads(reader)).map(|reader| reader.id.clone()).collect::<Vec<_>>() {
            if let Some(reader) = self.workspaces.get_mut(&reader) {
                reader.service.retain_sources(|source| source != id);
            }
        }
        for key in self.hidden.iter().filter(|(_, hidden)| reads(&hidden.record)).map(|(key, _)| *key).collect::<Vec<_>>() {
            if let Some(hidden) = self.hidden.get_mut(&key) {
                hidden.record.service.retain_sources(|source| source != id);
            }
        }
    }

    /// Removes the client tokens of a deleted workspace, and blocks its ID. Those with the digest `deletion` stay, so that a repeated
    /// request does not delete its successor.
    pub(super) fn release_id(&mut self, deleted: &WorkspaceRecord, deletion: u64) {
        let id = &deleted.id;
        if self.is_chosen(id) {
            // The token that has generated an ID stays too, so that a repeated request does not create a second workspace.
            let may_be_generated = crate::chosen::check(id).is_err();
            self.tokens.retain(|_, token| may_be_generated || token.workspace != *id || token.digest == deletion);
            self.deleting.extend(deleted.control_group.map(|group| (id.clone(), group)));
        }
    }

    pub(super) fn finish_deletion(&mut self, id: &str, group: u64) -> MetaResponse {
        if self.deleting.get(id) == Some(&group) {
            self.deleting.remove(id);
            self.revision += 1;
        }
        MetaResponse::Done
    }
}

#[cfg(test)]
mod tests {
    use crate::backup::{BackupCommand, Restore, Task};
    use crate::service::ServiceCommand;
    use crate::testing::{created, founded, workspace};
    use crate::{LEVEL_CHOSEN_IDS, MetaCommand, MetaResponse, MetaState};

    fn cluster(level: u32) -> MetaState {
        let mut state = MetaState { level, ..founded(&[""]) };
        ["a", "ws-1"].iter().for_each(|id| workspace(&mut state, id, 1));
        state
    }

    fn delete(token: &str) -> MetaCommand {
        MetaCommand::DeleteWorkspace { id: "a".into(), token: Some((token.into(), 1)) }
    }

    fn rename(id: &str, alias: &str) -> MetaCommand {
        let command = ServiceCommand::SetAlias { alias: Some(alias.into()) };
        MetaCommand::Serve { id: id.into(), command, token: Some(format!("{id}/{alias}")), now_ms: 1 }
    }

    fn conflict(state: &mut MetaState, command: MetaCommand) -> String {
        match state.apply(command) {
            MetaResponse::Conflict { reason, .. } => reason,
            _ => String::new(),
        }
    }

    #[test]
    fn a_chosen_id_is_never_the_alias_of_another_workspace() {
        let mut state = cluster(LEVEL_CHOSEN_IDS);
        assert_eq!(conflict(&mut state, rename("ws-1", "a")), "the alias is the ID of another workspace");
        assert_eq!(conflict(&mut state, rename("a", "a")) + &conflict(&mut state, rename("ws-1", "b")), "");
        assert_eq!(conflict(&mut state, created("b", 1, None)), "the ID is the alias of workspace ws-1");
        assert_eq!(conflict(&mut cluster(LEVEL_CHOSEN_IDS - 1), rename("ws-1", "a")), "");
    }

    #[test]
    fn an_id_that_is_used_again_inherits_nothing() {
        let mut state = cluster(LEVEL_CHOSEN_IDS);
        state.apply(MetaCommand::AssignControlGroup { id: "a".into() });
        state.apply(rename("a", "old"));
        state.apply(MetaCommand::AllowRuleSources { id: "ws-1".into(), sources: ["a".into()].into() });
        assert!(serde_json::to_string(&state.workspaces["ws-1"]).unwrap().contains(r#""rule_sources":["a"]"#));
        state.apply(delete("t"));
        assert!(state.workspaces["ws-1"].service.rule_sources.is_empty());
        assert!(serde_json::to_string(&state).unwrap().contains(r#""deleting":{"a":3}"#));
        for (group, reason) in [(4, "the previous workspace with this ID is still being deleted"), (3, "")] {
            state.apply(MetaCommand::FinishDeletion { id: "a".into(), group });
            assert_eq!(conflict(&mut state, created("a", 1, None)), reason);
        }
        state.apply(delete("t"));
        state.apply(rename("a", "old"));
        assert_eq!(state.workspaces["a"].alias.as_deref(), Some("old"), "only the token of the deletion is remembered");
    }

    #[test]
    fn a_generated_id_is_blocked_during_its_deletion_once_it_can_be_chosen() {
        for (level, is_blocked) in [(crate::LEVEL_AMP_IDS - 1, false), (crate::LEVEL_AMP_IDS, true)] {
            let mut state = cluster(level);
            state.apply(MetaCommand::AssignControlGroup { id: "ws-1".into() });
            state.apply(MetaCommand::DeleteWorkspace { id: "ws-1".into(), token: None });
            assert_eq!(state.deleting.contains_key("ws-1"), is_blocked);
            assert_eq!(conflict(&mut state, created("ws-1", 1, None)).contains("still being deleted"), is_blocked);
        }
    }

    #[test]
    fn the_token_that_has_generated_an_id_outlasts_its_workspace() {
        let mut state = cluster(crate::LEVEL_AMP_IDS);
        state.apply(rename("ws-1", "old"));
        state.apply(MetaCommand::DeleteWorkspace { id: "ws-1".into(), token: None });
        assert!(state.tokens.values().any(|token| token.workspace == "ws-1"));
    }

    #[test]
    fn a_restore_does_not_go_on_into_a_new_workspace_with_the_same_id() {
        let mut state = cluster(LEVEL_CHOSEN_IDS);
        let record = Box::new(state.workspaces["a"].clone());
        let job = |command| MetaCommand::Backup { job: "j".into(), command, now_ms: 1 };
        state.apply(delete("t"));
        state.apply(job(BackupCommand::Start { task: Task::Restore(Restore::default()) }));
        state.apply(job(BackupCommand::PutWorkspace { record, shards: 1 }));
        assert_eq!(state.apply(delete("u")), MetaResponse::Done, "the restore has kept the ID");
        assert!(conflict(&mut state, created("a", 1, None)).starts_with("job j still refers"));
        state.apply(job(BackupCommand::Cancel));
        assert_eq!(conflict(&mut state, created("a", 1, None)), "");
    }

    #[test]
    fn the_commands_have_these_encodings_and_level_8_writes_none_of_the_state() {
        let commands = [
            MetaCommand::AllowRuleSources { id: "a".into(), sources: ["b".into()].into() },
            MetaCommand::FinishDeletion { id: "a".into(), group: 3 },
        ];
        let golden = r#"[{"kind":"allow_rule_sources","id":"a","sources":["b"]},{"kind":"finish_deletion","id":"a","group":3}]"#;
        assert_eq!(serde_json::to_string(&commands).unwrap(), golden);
        let mut state = cluster(LEVEL_CHOSEN_IDS - 1);
        state.apply(MetaCommand::AssignControlGroup { id: "a".into() });
        state.apply(delete("t"));
        let stored = serde_json::to_string(&state).unwrap();
        assert!(!stored.contains("deleting") && !stored.contains("rule_sources"), "{stored}");
    }
}
