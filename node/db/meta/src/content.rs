//! The contents of rule files, Alertmanager definitions and the configurations of scrapers.
//!
//! Commands and backups carry a content inline. From feature level 9 on, the state holds only its ID, and the replicas of the meta
//! group store the content beside the state.

use crate::service::Definition;
use crate::state::WorkspaceRecord;
use crate::{LEVEL_SMALL_STATE, MetaState};
use model::WorkspaceId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The namespace of the built-in alerts in the workspace `system`. It stays inline, because every node evaluates it when the cluster cannot.
pub const BUILT_IN_NAMESPACE: &str = "flotilla";

/// The bytes of a definition, in base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Content {
    /// The text itself.
    Inline(String),
    /// A text that is stored beside the state.
    Detached(ContentId),
}

/// Identifies a text by its hash, so a copy from any node can be verified and is never outdated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContentId {
    /// The SHA-256 of the text, in hexadecimal.
    pub sha256: String,
    /// The length of the text.
    pub bytes: usize,
}

impl ContentId {
    /// Returns the ID of `text`.
    #[must_use]
    pub fn of(text: &str) -> Self {
        Self { sha256: hex::encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes())), bytes: text.len() }
    }
}

impl Content {
    /// Returns the length of the text.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Inline(text) => text.len(),
            Self::Detached(id) => id.bytes,
        }
    }

    /// Returns the text if it is inline.
    #[must_use]
    pub fn inline(&self) -> Option<&str> {
        if let Self::Inline(text) = self { Some(text) } else { None }
    }

    /// Whether both have the same text.
    #[must_use]
    pub fn has_text_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Inline(text), Self::Detached(id)) | (Self::Detached(id), Self::Inline(text)) => {
                text.len() == id.bytes && ContentId::of(text) == *id
            }
            _ => self == other,
        }
    }

    /// Replaces an inline text by its ID, and returns both.
    fn detach(&mut self) -> Option<(ContentId, String)> {
        let Self::Inline(text) = self else { return None };
        let text = std::mem::take(text);
        let id = ContentId::of(&text);
        *self = Self::Detached(id.clone());
        Some((id, text))
    }

    /// Returns the ID if the text is detached.
    #[must_use]
    pub fn id(&self) -> Option<&ContentId> {
        if let Self::Detached(id) = self { Some(id) } else { None }
    }
}

impl WorkspaceRecord {
    /// Returns the IDs of the detached contents of its definitions.
    pub fn content_ids(&self) -> impl Iterator<Item = &ContentId> {
        self.service.definitions().filter_map(|(_, definition)| definition.data.id())
    }
}

impl MetaState {
    /// Returns the IDs of all detached contents.
    #[must_use]
    pub fn content_ids(&self) -> BTreeSet<&ContentId> {
        let versions = self.stored_workspaces().flat_map(|record| &record.service.versions.list);
        self.stored_workspaces().flat_map(WorkspaceRecord::content_ids).chain(versions.filter_map(|version| version.content.id())).collect()
    }

    /// Replaces inline contents by their IDs if the cluster's level allows it, and returns them for the caller to store. Every replica
    /// calls it after each command that makes a revision. O(definitions).
    pub fn detach_contents(&mut self) -> Vec<(ContentId, String)> {
        if self.level < LEVEL_SMALL_STATE {
            return Vec::new();
        }
        let is_due = |workspace: &str, namespace: Option<&str>, definition: &Definition| {
            definition.data.inline().is_some() && (workspace, namespace) != (WorkspaceId::SYSTEM, Some(BUILT_IN_NAMESPACE))
        };
        let has_due = |record: &&WorkspaceRecord| {
            record.service.definitions().any(|(name, stored)| is_due(&record.id, name, stored))
                || record.service.versions.list.iter().any(|version| version.content.inline().is_some())
        };
        let due: Vec<String> = self.workspaces.values().filter(has_due).map(|record| record.id.clone()).collect();
        let mut detached = Vec::new();
        for workspace in &due {
            let Some(record) = self.workspaces.get_mut(workspace) else { continue };
            for (_, definition) in record.service.definitions_mut().filter(|(name, stored)| is_due(workspace, *name, stored)) {
                detached.extend(definition.data.detach());
            }
            detached.extend(record.service.versions.list.iter_mut().filter_map(|version| version.content.detach()));
        }
        detached
    }

    /// Gives each definition whose content is `lost` the version that it has in `older`, or removes it if it has none there.
    pub(crate) fn revert_definitions(&mut self, lost: &BTreeSet<ContentId>, older: &Self) {
        let is_lost = |definition: &Definition| definition.data.id().is_some_and(|id| lost.contains(id));
        let scrapers = self.stored_workspaces().flat_map(|record| &record.service.scrapers);
        let lost_scrapers: BTreeSet<String> = scrapers.filter(|(_, one)| is_lost(&one.definition)).map(|(id, _)| id.clone()).collect();
        let revert = |record: &mut WorkspaceRecord| {
            let before = older.stored_workspaces().find(|known| known.state_key() == record.state_key()).map(|known| &known.service);
            let service = &mut record.service;
            service.versions.list.retain(|version| version.content.id().is_none_or(|id| !lost.contains(id)));
            if service.alert_manager.as_ref().is_some_and(is_lost) {
                service.alert_manager = before.and_then(|before| before.alert_manager.clone());
            }
            let names: Vec<String> = service.rules.extract_if(.., |_, definition| is_lost(definition)).map(|(name, _)| name).collect();
            service.rules.extend(names.into_iter().filter_map(|name| Some((name.clone(), before?.rules.get(&name)?.clone()))));
            // The older version of a scraper may belong to another workspace.
            service.scrapers.retain(|id, _| !lost_scrapers.contains(id));
            service.scrapers.extend(lost_scrapers.iter().filter_map(|id| Some((id.clone(), before?.scrapers.get(id)?.clone()))));
        };
        self.workspaces.update_all(revert);
        self.hidden.update_all(|hidden| revert(&mut hidden.record));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::command::{decode, encode};
    use crate::recovery::Decision;
    use crate::service::ServiceCommand;
    use crate::testing::{founded, workspace};

    fn cluster(level: u32) -> MetaState {
        let mut state = MetaState { level, ..founded(&["", "", ""]) };
        ["w", WorkspaceId::SYSTEM].into_iter().for_each(|id| workspace(&mut state, id, 1));
        state
    }

    fn put(state: &mut MetaState, id: &str, name: Option<&str>, data: &str) -> Vec<(ContentId, String)> {
        let is_new = state.workspaces[id].service.definitions().all(|(known, _)| known != name);
        let command = ServiceCommand::PutDefinition { namespace: name.map(str::to_owned), data: data.to_owned(), is_new, tags: [].into() };
        state.apply(MetaCommand::Serve { id: id.to_owned(), command, token: None, now_ms: 1 });
        state.detach_contents()
    }

    #[test]
    fn contents_leave_the_state_once_every_binary_can_fetch_them() {
        let mut state = cluster(LEVEL_SMALL_STATE - 1);
        assert_eq!(put(&mut state, "w", Some("n"), "abc"), []);
        assert_eq!(put(&mut state, WorkspaceId::SYSTEM, Some(BUILT_IN_NAMESPACE), "built in"), []);
        let json = |state: &MetaState| serde_json::to_string(&state.workspaces["w"].service.rules["n"]).unwrap();
        let rest = r#""version":1,"created_ms":1,"modified_ms":1,"tags":{}}"#;
        assert_eq!(json(&state), format!(r#"{{"data":"abc",{rest}"#), "as both releases store it");

        state.level = LEVEL_SMALL_STATE;
        let texts: Vec<String> = put(&mut state, "w", None, "routes").into_iter().map(|(_, text)| text).collect();
        assert_eq!(texts, ["abc", "routes"]);
        let sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(json(&state), format!(r#"{{"data":{{"sha256":"{sha256}","bytes":3}},{rest}"#));
        assert_eq!(state.workspaces[WorkspaceId::SYSTEM].service.rules[BUILT_IN_NAMESPACE].data.inline(), Some("built in"));
        assert_eq!(decode::<MetaState>(&encode(&state)).unwrap(), state);
    }

    #[test]
    fn c12_a_recovery_reverts_the_definitions_whose_content_no_survivor_has() {
        let mut state = cluster(LEVEL_SMALL_STATE);
        put(&mut state, "w", Some("edited"), "old");
        put(&mut state, "w", None, "old routes");
        let mut newer = state.clone();
        for (name, data) in [(Some("edited"), "lost"), (Some("added"), "lost"), (None, "lost"), (Some("fetched"), "kept")] {
            put(&mut newer, "w", name, data);
        }
        let (newer_state, lost_contents) = (serde_json::to_string(&newer).ok(), [ContentId::of("lost")].into());
        let decision = Decision { lost: [3].into(), groups: Vec::new(), newer_state, lost_contents, now_ms: 2 };
        state.apply(decode(&encode(&MetaCommand::Recover { decision })).unwrap());
        let ids: Vec<ContentId> = state.workspaces["w"].content_ids().cloned().collect();
        assert_eq!(ids, ["old", "kept", "old routes"].map(ContentId::of));
    }
}
