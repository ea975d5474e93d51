//! The earlier versions of the rules, the Alertmanager definition, the ingest rules and the forwarding of a workspace.

use crate::LEVEL_SAFE_UNDO;
use crate::content::Content;
use crate::removal::ChangeOrigin;
use crate::retention::DAY_MS;
use crate::service::ServiceRecord;
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The newest versions that are kept of one document, and as many from before bursts; and the versions of all documents of a workspace.
const PER_DOCUMENT_MAX: usize = 10;
const PER_WORKSPACE_MAX: usize = 200;
/// Their stored bytes. The newest version is kept whatever its size.
const BYTES_MAX: usize = 16 << 20;
/// How long a version is kept after it was replaced. It may have secrets.
const KEPT_MS: i64 = 30 * DAY_MS;
/// Changes of a document that follow each other within this time are one burst.
const BURST_GAP_MS: i64 = 300_000;

/// A part of the configuration that has versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigDocument {
    /// The rule groups namespace with this name. Its content is in base64.
    Rules(String),
    /// The Alertmanager definition, in base64.
    Alertmanager,
    /// The ingest rules, as JSON.
    IngestRules,
    /// The destinations that were set through the API, encrypted.
    Forwarding,
}

impl ConfigDocument {
    /// Its name, if it is a namespace.
    #[must_use]
    pub fn namespace(&self) -> Option<&str> {
        if let Self::Rules(name) = self { Some(name) } else { None }
    }

    /// Returns what a workspace has of it now.
    #[must_use]
    pub fn content(&self, service: &ServiceRecord) -> Option<Content> {
        match self {
            Self::Rules(name) => service.rules.get(name).map(|definition| definition.data.clone()),
            Self::Alertmanager => service.alert_manager.as_ref().map(|definition| definition.data.clone()),
            Self::IngestRules => serde_json::to_string_pretty(&service.ingest).ok().map(Content::Inline),
            Self::Forwarding => service.forwarding.configuration.clone().map(Content::Inline),
        }
    }
}

/// What a document was until a change replaced or deleted it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigVersion {
    /// Unique in its workspace, and increasing.
    pub id: u64,
    /// Whose version it is.
    pub document: ConfigDocument,
    /// What the document was.
    pub content: Content,
    /// Who replaced it. See [`ChangeOrigin::author`].
    pub replaced_by: Option<String>,
    /// When.
    pub replaced_ms: Timestamp,
    /// Whether it was only a step within a burst of changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_step: bool,
    /// Set once its document was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion: Option<Deletion>,
}

/// What the versions of a deleted document keep of that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Deletion {
    /// The tags of a namespace. They still decide who may use its versions.
    pub tags: BTreeMap<String, String>,
    /// The end of the undo window, for a document that has secrets.
    until_ms: Option<Timestamp>,
}

impl ConfigVersion {
    /// The safe time at which it is removed.
    #[must_use]
    pub fn until_ms(&self) -> Timestamp {
        let early_ms = self.deletion.as_ref().and_then(|deletion| deletion.until_ms);
        self.replaced_ms.saturating_add(KEPT_MS).min(early_ms.unwrap_or(Timestamp::MAX))
    }
}

/// The versions of one workspace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConfigVersions {
    last_id: u64,
    /// Oldest first.
    pub list: Vec<ConfigVersion>,
}

impl ConfigVersions {
    /// Whether the workspace has never had one.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.last_id == 0
    }

    /// Whether one is too old at the safe time `safe_ms`.
    #[must_use]
    pub fn has_due(&self, safe_ms: Timestamp) -> bool {
        self.list.iter().any(|version| version.until_ms() <= safe_ms)
    }

    pub(crate) fn expire(&mut self, safe_ms: Timestamp) {
        self.list.retain(|version| safe_ms < version.until_ms());
    }

    /// The tags that a namespace had when it was deleted, if `content` is one of its versions.
    pub(crate) fn former_tags(&self, name: &str, content: &Content) -> BTreeMap<String, String> {
        let document = ConfigDocument::Rules(name.to_owned());
        let same = self.list.iter().rev().filter(|version| version.document == document && version.content.has_text_of(content));
        same.filter_map(|version| version.deletion.as_ref()).map(|deletion| deletion.tags.clone()).next().unwrap_or_default()
    }

    /// Keeps the newest versions of a document. With `knows_bursts`, it also keeps the newest from before bursts, and the largest.
    fn thin_out(&mut self, document: &ConfigDocument, knows_bursts: bool) {
        let own = || self.list.iter().rev().filter(|version| version.document == *document);
        let before_bursts = own().filter(|version| !version.is_step).take(PER_DOCUMENT_MAX);
        let further = before_bursts.chain(own().min_by_key(|version| std::cmp::Reverse(version.content.bytes()))).filter(|_| knows_bursts);
        let kept: Vec<u64> = own().take(PER_DOCUMENT_MAX).chain(further).map(|version| version.id).collect();
        self.list.retain(|version| version.document != *document || kept.contains(&version.id));
    }

    fn add(&mut self, document: &ConfigDocument, content: Content, origin: &ChangeOrigin, knows_bursts: bool) {
        let previous = self.list.iter().rfind(|version| version.document == *document).filter(|_| knows_bursts);
        let is_step = previous.is_some_and(|previous| origin.now_ms.saturating_sub(previous.replaced_ms) < BURST_GAP_MS);
        self.last_id += 1;
        let (id, replaced_by, replaced_ms) = (self.last_id, origin.author.clone(), origin.now_ms);
        self.list.push(ConfigVersion { id, document: document.clone(), content, replaced_by, replaced_ms, is_step, deletion: None });
        self.thin_out(document, knows_bursts);
        let bytes = |list: &[ConfigVersion]| list.iter().map(|version| version.content.bytes()).sum::<usize>();
        while self.list.len() > PER_WORKSPACE_MAX || (self.list.len() > 1 && bytes(&self.list) > BYTES_MAX) {
            // A document that changes often does not displace the only version of another.
            let has_later = |at: &usize| self.list[at + 1..].iter().any(|later| later.document == self.list[*at].document);
            let step = self.list[..self.list.len() - 1].iter().position(|version| version.is_step);
            let oldest = step.or_else(|| (0..self.list.len()).find(has_later)).unwrap_or(0);
            self.list.remove(oldest);
        }
    }
}

impl ServiceRecord {
    /// Keeps the documents of `before` that differ now.
    pub(crate) fn keep_versions(&mut self, before: &Self, origin: &ChangeOrigin, level: u32) {
        let namespaces = before.rules.iter().filter(|(name, definition)| self.rules.get(*name) != Some(*definition));
        let mut changed: Vec<ConfigDocument> = namespaces.map(|(name, _)| ConfigDocument::Rules(name.clone())).collect();
        changed.extend((before.alert_manager != self.alert_manager).then_some(ConfigDocument::Alertmanager));
        changed.extend((before.ingest != self.ingest).then_some(ConfigDocument::IngestRules));
        changed.extend((before.forwarding.configuration != self.forwarding.configuration).then_some(ConfigDocument::Forwarding));
        for document in changed {
            let is_replaced = |old: &Content| document.content(self).is_none_or(|new| !new.has_text_of(old));
            if let Some(content) = document.content(before).filter(is_replaced) {
                self.versions.add(&document, content, origin, level >= LEVEL_SAFE_UNDO);
            }
            if level >= LEVEL_SAFE_UNDO && document.content(self).is_none() {
                let deletion = match &document {
                    ConfigDocument::Rules(name) => Deletion { tags: before.rules[name].tags.clone(), until_ms: None },
                    _ => Deletion { tags: BTreeMap::new(), until_ms: Some(origin.now_ms.saturating_add(origin.window_ms)) },
                };
                for version in self.versions.list.iter_mut().filter(|version| version.document == document) {
                    version.deletion.get_or_insert_with(|| deletion.clone());
                }
            }
        }
    }
}
