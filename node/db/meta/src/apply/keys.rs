//! Wrapped data keys: replaced, and gone.

use crate::keys::{KEYS_MAX, KeyCommand};
use crate::state::WorkspaceRecord;
use crate::{LEVEL_KEY_REPAIR, LEVEL_KEYS, MetaResponse, MetaState};

impl MetaState {
    pub(super) fn change_keys(&mut self, command: KeyCommand) -> MetaResponse {
        match command {
            KeyCommand::Replace { id, replaces, wrapped_key, kms_key_arn, history } => {
                // A rotation of the key file includes hidden workspaces.
                let is_meant =
                    |record: &WorkspaceRecord| record.wrapped_key.as_ref().is_some_and(|key| [&replaces, &wrapped_key].contains(&key));
                let hidden = self.hidden_with_id(&id).find(|(_, hidden)| is_meant(&hidden.record)).map(|(key, _)| key);
                let hidden = hidden.filter(|_| !self.workspaces.get(&id).is_some_and(is_meant));
                let hidden = hidden.and_then(|key| self.hidden.get_mut(&key)).map(|hidden| &mut hidden.record);
                let Some(workspace) = hidden.or_else(|| self.workspaces.get_mut(&id)) else {
                    self.refuse_wrapped_key();
                    return MetaResponse::NotFound { id };
                };
                // One that is repeated finds its own work done.
                if workspace.wrapped_key.as_ref() == Some(&wrapped_key) {
                    return MetaResponse::Workspace { workspace: Box::new(workspace.clone()) };
                }
                let is_first = workspace.wrapped_key.is_none() && replaces.is_empty() && self.level >= LEVEL_KEY_REPAIR;
                if workspace.wrapped_key.as_ref() != Some(&replaces) && !is_first {
                    self.refuse_wrapped_key();
                    return MetaResponse::Conflict { id, reason: "its key was changed concurrently".to_owned() };
                }
                if history.older.len() >= KEYS_MAX {
                    return MetaResponse::Full { id, reason: format!("it has {KEYS_MAX} data keys") };
                }
                // After a rotation the key before is in use on; one that was only wrapped anew must not be had any more as it was wrapped before.
                let is_rewrapped = workspace.keys.older.len() == history.older.len();
                workspace.wrapped_key = Some(wrapped_key);
                workspace.service.kms_key_arn = kms_key_arn;
                workspace.keys = history;
                let response = MetaResponse::Workspace { workspace: Box::new(workspace.clone()) };
                self.revision += 1;
                if is_rewrapped {
                    self.drop_wrapped_key();
                }
                response
            }
            KeyCommand::Shredded { store_id, revision } => {
                if !self.stores.contains_key(&store_id) {
                    return MetaResponse::NotFound { id: store_id.to_string() };
                }
                let stores = &self.stores;
                self.shredding.stores.retain(|store, _| stores.contains_key(store));
                let done = self.shredding.stores.entry(store_id).or_default();
                if revision > *done {
                    *done = revision;
                    self.revision += 1;
                }
                MetaResponse::Done
            }
            KeyCommand::Report { store_id, report } => self.report_keys(store_id, report),
            KeyCommand::Reseal { secrets } => self.reseal_secrets(&secrets),
        }
    }

    /// Notes that a wrapped key has left the state in its present revision: no disk is to keep it either.
    pub(super) fn drop_wrapped_key(&mut self) {
        if self.level >= LEVEL_KEYS {
            self.shredding.revision = self.revision;
        }
    }

    /// Notes that a command came too late whose wrapped keys open what the workspace has stored: it stands in the log, perhaps behind what stores
    /// have told of.
    fn refuse_wrapped_key(&mut self) {
        self.revision += 1;
        self.drop_wrapped_key();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::command::{decode, encode};
    use crate::keys::KeyHistory;
    use crate::testing;

    const W: &str = "w";

    /// Two stores, and a workspace whose key is wrapped as `k0`.
    fn state(level: u32) -> MetaState {
        let mut state = testing::founded(&["", ""]);
        state.level = level;
        let MetaCommand::CreateWorkspace { id, placement_key, shards, limits, tags, now_ms, .. } = testing::created(W, 1, None) else {
            panic!("another command")
        };
        let (alias, wrapped_key, kms_key_arn, client_token) = (None, Some("k0".to_owned()), None, None);
        let command =
            MetaCommand::CreateWorkspace { id, alias, placement_key, wrapped_key, kms_key_arn, shards, limits, tags, client_token, now_ms };
        assert!(matches!(state.apply(command), MetaResponse::Workspace { .. }));
        state
    }

    fn replace(state: &mut MetaState, replaces: &str, wrapped_key: &str, older: usize) -> MetaResponse {
        let (id, replaces, wrapped_key) = (W.to_owned(), replaces.to_owned(), wrapped_key.to_owned());
        let history = KeyHistory { older: vec!["o".to_owned(); older], made_ms: 9 };
        let command = KeyCommand::Replace { id, replaces, wrapped_key, kms_key_arn: Some("arn".to_owned()), history };
        state.apply(MetaCommand::Keys { command })
    }

    fn shredded(state: &mut MetaState, store_id: u64, revision: u64) -> MetaResponse {
        state.apply(MetaCommand::Keys { command: KeyCommand::Shredded { store_id, revision } })
    }

    #[test]
    fn a_key_is_replaced_only_by_what_was_made_from_it_and_once() {
        let mut state = state(LEVEL_KEYS);
        assert_eq!((state.workspaces[W].key_count(), state.workspaces[W].key_made_ms()), (1, 1));
        assert!(matches!(replace(&mut state, "other", "k1", 1), MetaResponse::Conflict { .. }));
        assert!(matches!(replace(&mut state, "k0", "k1", 1), MetaResponse::Workspace { .. }));
        let once = state.clone();
        assert!(matches!(replace(&mut state, "k0", "k1", 1), MetaResponse::Workspace { .. }), "the same command again");
        assert_eq!(state, once);
        assert!(matches!(replace(&mut state, "k0", "k2", 1), MetaResponse::Conflict { .. }));
        assert!(matches!(replace(&mut state, "k1", "k2", KEYS_MAX), MetaResponse::Full { .. }));
        let workspace = &state.workspaces[W];
        assert_eq!((workspace.key_count(), workspace.key_made_ms(), workspace.service.kms_key_arn.as_deref()), (2, 9, Some("arn")));
        assert_eq!(decode::<MetaState>(&encode(&state)).unwrap(), state);
    }

    #[test]
    fn c11_a_key_that_left_the_state_counts_as_stored_until_every_store_has_told() {
        let mut state = state(LEVEL_KEYS);
        let holding = |state: &MetaState| state.stores.keys().copied().filter(|store| state.may_hold_old_keys(*store)).collect::<Vec<_>>();
        assert_eq!(holding(&state), [] as [u64; 0]);
        replace(&mut state, "k0", "k1", 1);
        assert_eq!(holding(&state), [] as [u64; 0], "after a rotation the key before is still in use");
        replace(&mut state, "k1", "k2", 1);
        let replaced = state.revision;
        assert_eq!(holding(&state), [1, 2]);
        shredded(&mut state, 1, replaced);
        assert_eq!(holding(&state), [2]);
        state.apply(MetaCommand::DeleteWorkspace { id: W.to_owned(), token: None });
        shredded(&mut state, 2, replaced);
        assert_eq!(holding(&state), [1, 2], "what they told was about the key before");
        let deleted = state.revision - 1;
        shredded(&mut state, 1, deleted);
        shredded(&mut state, 2, deleted);
        let done = state.clone();
        shredded(&mut state, 2, replaced);
        assert_eq!((holding(&state), &state), (vec![], &done));
        assert!(matches!(shredded(&mut state, 7, deleted), MetaResponse::NotFound { .. }));
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("k2"));
        assert_eq!(decode::<MetaState>(&encode(&state)).unwrap(), state);
    }

    #[test]
    fn c11_a_key_that_comes_after_its_workspace_was_deleted_or_wrapped_anew_is_to_be_gone_too() {
        let mut state = state(LEVEL_KEYS);
        let told = |state: &mut MetaState| {
            let revision = state.shredding.revision;
            for store in [1, 2] {
                shredded(state, store, revision);
                assert!(!state.may_hold_old_keys(store));
            }
        };
        replace(&mut state, "k0", "k1", 0);
        told(&mut state);
        assert!(matches!(replace(&mut state, "k0", "late", 1), MetaResponse::Conflict { .. }));
        assert!(state.may_hold_old_keys(1), "its entry holds the key as it was wrapped before");
        told(&mut state);
        state.apply(MetaCommand::DeleteWorkspace { id: W.to_owned(), token: None });
        told(&mut state);
        assert!(matches!(replace(&mut state, "k1", "later", 1), MetaResponse::NotFound { .. }));
        assert!(state.may_hold_old_keys(1) && state.may_hold_old_keys(2));
    }

    #[test]
    fn c11_an_upgrade_erases_the_unencrypted_checkpoints_and_a_bootstrap_has_none() {
        for (level, has_old) in [(crate::LEVEL_ENCRYPTED_STATE - 1, true), (0, false)] {
            let mut state = state(level);
            state.stores.values_mut().for_each(|store| store.report.level = crate::LEVEL_ENCRYPTED_STATE);
            state.apply(MetaCommand::RaiseLevel { level: crate::LEVEL_ENCRYPTED_STATE });
            assert_eq!(state.may_hold_old_keys(1), has_old);
        }
    }

    #[test]
    fn a_workspace_without_a_key_gets_one_only_from_the_level_on() {
        for level in [LEVEL_KEY_REPAIR - 1, LEVEL_KEY_REPAIR] {
            let mut state = state(level);
            assert!(matches!(replace(&mut state, "", "k1", 0), MetaResponse::Conflict { .. }), "it has a key");
            state.workspaces.get_mut(W).unwrap().wrapped_key = None;
            assert_eq!(matches!(replace(&mut state, "", "k1", 0), MetaResponse::Workspace { .. }), level == LEVEL_KEY_REPAIR);
        }
    }

    #[test]
    fn below_the_level_nothing_is_written_that_an_older_binary_cannot_read() {
        let mut state = state(LEVEL_KEYS - 1);
        let text = |state: &MetaState| String::from_utf8_lossy(&encode(state)).into_owned();
        assert!(!text(&state).contains("older"), "{}", text(&state));
        state.apply(MetaCommand::DeleteWorkspace { id: W.to_owned(), token: None });
        assert!(!text(&state).contains("shredding"), "{}", text(&state));
    }
}
