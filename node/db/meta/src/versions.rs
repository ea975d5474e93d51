//! The earlier versions of the rules, the Alertmanager definition, the ingest rules and the forwarding of a workspace.

use crate::content::Content;
use crate::removal::ChangeOrigin;
use crate::retention::DAY_MS;
use crate::service::ServiceRecord;
use model::Timestamp;
use serde::{Deserialize, Serialize};

/// The versions that are kept of one document, and of all documents of a workspace.
const PER_DOCUMENT_MAX: usize = 10;
const PER_WORKSPACE_MAX: usize = 200;
/// Their stored bytes. The newest version is kept whatever its size.
const BYTES_MAX: usize = 16 << 20;
/// How long a version is kept after it was replaced. It may have secrets.
const KEPT_MS: i64 = 30 * DAY_MS;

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
        self.list.iter().any(|version| version.replaced_ms.saturating_add(KEPT_MS) <= safe_ms)
    }

    pub(crate) fn expire(&mut self, safe_ms: Timestamp) {
        self.list.retain(|version| safe_ms < version.replaced_ms.saturating_add(KEPT_MS));
    }

    fn add(&mut self, document: ConfigDocument, content: Content, origin: &ChangeOrigin) {
        let earlier = self.list.iter().filter(|version| version.document == document).count();
        let excess = (earlier + 1).saturating_sub(PER_DOCUMENT_MAX);
        self.list.extract_if(.., |version| version.document == document).take(excess).for_each(drop);
        self.last_id += 1;
        let replaced_by = origin.author.clone();
        self.list.push(ConfigVersion { id: self.last_id, document, content, replaced_by, replaced_ms: origin.now_ms });
        let bytes = |list: &[ConfigVersion]| list.iter().map(|version| version.content.bytes()).sum::<usize>();
        while self.list.len() > PER_WORKSPACE_MAX || (self.list.len() > 1 && bytes(&self.list) > BYTES_MAX) {
            // A document that changes often does not displace the only version of another.
            let has_later = |at: &usize| self.list[at + 1..].iter().any(|later| later.document == self.list[*at].document);
            let oldest = (0..self.list.len()).find(has_later).unwrap_or(0);
            self.list.remove(oldest);
        }
    }
}

impl ServiceRecord {
    /// Keeps the documents of `before` that differ now.
    pub(crate) fn keep_versions(&mut self, before: &Self, origin: &ChangeOrigin) {
        let namespaces = before.rules.iter().filter(|(name, definition)| self.rules.get(*name) != Some(*definition));
        let mut changed: Vec<ConfigDocument> = namespaces.map(|(name, _)| ConfigDocument::Rules(name.clone())).collect();
        changed.extend((before.alert_manager != self.alert_manager).then_some(ConfigDocument::Alertmanager));
        changed.extend((before.ingest != self.ingest).then_some(ConfigDocument::IngestRules));
        changed.extend((before.forwarding.configuration != self.forwarding.configuration).then_some(ConfigDocument::Forwarding));
        for document in changed {
            let is_replaced = |old: &Content| document.content(self).is_none_or(|new| !new.has_text_of(old));
            if let Some(content) = document.content(before).filter(is_replaced) {
                self.versions.add(document, content, origin);
            }
        }
    }
}
