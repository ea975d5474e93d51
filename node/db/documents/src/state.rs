//! The replicated documents of one workspace.

use meta::precondition::{Precondition, Version};
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const NAME_BYTES_MAX: usize = 200;
const TEXT_BYTES_MAX: usize = 256 << 10;
const ATTACHMENT_BYTES_MAX: usize = 1 << 20;
/// The limits of each kind in a workspace.
const DOCUMENTS_MAX: usize = 500;
const TOTAL_BYTES_MAX: usize = 1 << 20;
const TOTAL_ATTACHMENT_BYTES_MAX: usize = 8 << 20;

/// What a document holds. Each kind has its own names and limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A saved page of queries.
    Page,
    /// The selectors of a Grafana dashboard. The attachment is its JSON model.
    Dashboard,
    /// The settings and records of cost control.
    Cost,
}

impl Kind {
    /// All kinds. A backup has the documents of these.
    pub const ALL: [Self; 3] = [Self::Page, Self::Dashboard, Self::Cost];
}

/// A stored text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Document {
    /// The content.
    pub text: String,
    /// Compressed content that is returned only on request. The version does not cover it, so the text must change with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attachment: Option<String>,
    /// The cluster time of the last change.
    pub modified_ms: Timestamp,
}

impl Document {
    /// The version that a [`Precondition`] is compared with.
    #[must_use]
    pub fn version(&self) -> Version {
        Version::of(&self.text)
    }
}

/// Stores or removes a document. Repeating a change that has taken effect succeeds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Change {
    /// The kind of the document.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// The new content, or `None` to remove the document.
    pub text: Option<String>,
    /// The new [attachment](Document::attachment). Written from feature level 10 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attachment: Option<String>,
    /// What the change expects of the stored document.
    pub precondition: Precondition,
}

/// Why a change had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// The precondition does not hold.
    #[error("it was created, changed or deleted since it was read")]
    Changed,
    /// The name is not valid.
    #[error("a name must have 1 to {NAME_BYTES_MAX} bytes and no control characters")]
    BadName,
    /// The text is too long.
    #[error("it has {bytes} bytes, which exceeds the limit of {TEXT_BYTES_MAX}")]
    TooLarge {
        /// Its length.
        bytes: usize,
    },
    /// The workspace has too many documents of the kind.
    #[error("a workspace can store at most {DOCUMENTS_MAX} of them, with {TOTAL_BYTES_MAX} bytes in total; delete some first")]
    Full,
    /// The attachment is too long.
    #[error("it has {bytes} bytes after compression, which exceeds the limit of {ATTACHMENT_BYTES_MAX}")]
    AttachmentTooLarge {
        /// Its length.
        bytes: usize,
    },
    /// The attachments of the kind are too long together.
    #[error("a workspace can store at most {TOTAL_ATTACHMENT_BYTES_MAX} bytes of them after compression; delete some first")]
    AttachmentsFull,
}

impl Change {
    /// Returns a change without an attachment.
    #[must_use]
    pub fn new(kind: Kind, name: &str, text: Option<String>, precondition: Precondition) -> Self {
        Self { kind, name: name.to_owned(), text, attachment: None, precondition }
    }

    pub(super) fn validate(&self) -> Result<(), Refusal> {
        if self.name.is_empty() || self.name.len() > NAME_BYTES_MAX || self.name.contains(char::is_control) {
            return Err(Refusal::BadName);
        }
        if let Some(bytes) = self.attachment.as_ref().map(String::len).filter(|bytes| *bytes > ATTACHMENT_BYTES_MAX) {
            return Err(Refusal::AttachmentTooLarge { bytes });
        }
        match self.text.as_ref().map_or(0, String::len) {
            bytes if bytes > TEXT_BYTES_MAX => Err(Refusal::TooLarge { bytes }),
            _ => Ok(()),
        }
    }
}

/// The documents of one workspace, by kind and name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct State(BTreeMap<Kind, BTreeMap<String, Document>>);

impl State {
    /// Whether there is no document.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The documents of a kind, in the order of their names.
    pub fn of(&self, kind: Kind) -> impl Iterator<Item = (&String, &Document)> {
        self.0.get(&kind).into_iter().flatten()
    }

    /// Applies a committed change.
    ///
    /// # Errors
    /// See [`Refusal`]. The state is then unchanged.
    pub fn apply(&mut self, now_ms: Timestamp, change: Change) -> Result<(), Refusal> {
        change.validate()?;
        let Change { kind, name, text, attachment, precondition } = change;
        let current = self.0.get(&kind).and_then(|documents| documents.get(&name));
        if current.map(|document| &document.text) == text.as_ref() {
            return Ok(());
        }
        if !precondition.holds(current.map(Document::version)) {
            return Err(Refusal::Changed);
        }
        let Some(text) = text else {
            self.0.entry(kind).or_default().remove(&name);
            self.0.retain(|_, documents| !documents.is_empty());
            return Ok(());
        };
        let others = || self.of(kind).filter(|(other, _)| **other != name);
        let bytes: usize = others().map(|(name, document)| name.len() + document.text.len()).sum();
        if others().count() >= DOCUMENTS_MAX || bytes + name.len() + text.len() > TOTAL_BYTES_MAX {
            return Err(Refusal::Full);
        }
        let attachments = others().flat_map(|(_, document)| &document.attachment).chain(&attachment);
        if attachments.map(String::len).sum::<usize>() > TOTAL_ATTACHMENT_BYTES_MAX {
            return Err(Refusal::AttachmentsFull);
        }
        self.0.entry(kind).or_default().insert(name, Document { text, attachment, modified_ms: now_ms });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, text: Option<&str>, precondition: Precondition) -> Change {
        Change::new(Kind::Page, name, text.map(str::to_owned), precondition)
    }

    #[test]
    fn a_repeated_change_succeeds_and_a_concurrent_one_fails() {
        let (mut state, read) = (State::default(), || Precondition::OneOf(vec![Version::of("first")]));
        for now_ms in [1, 2] {
            assert_eq!(state.apply(now_ms, change("a", Some("first"), Precondition::Absent)), Ok(()));
        }
        assert_eq!(state.apply(3, change("a", Some("other"), Precondition::Absent)), Err(Refusal::Changed));
        for now_ms in [4, 5] {
            assert_eq!(state.apply(now_ms, change("a", Some("second"), read())), Ok(()));
        }
        assert_eq!(state.apply(6, change("a", None, read())), Err(Refusal::Changed));
        assert_eq!(serde_json::to_string(&state).unwrap(), r#"{"page":{"a":{"text":"second","modified_ms":4}}}"#);
        assert_eq!(state.apply(7, change("a", None, Precondition::None)), Ok(()));
        assert!(state.is_empty());
    }

    #[test]
    fn attachments_are_bounded_and_absent_from_the_encoding_of_other_changes() {
        let plain = |name: &str, text: &str| change(name, Some(text), Precondition::None);
        assert!(!serde_json::to_string(&plain("a", "t")).unwrap().contains("attachment"));
        let attached = |name: &str, bytes: usize| Change { attachment: Some("x".repeat(bytes)), ..plain(name, &bytes.to_string()) };
        let (mut state, bytes) = (State::default(), ATTACHMENT_BYTES_MAX + 1);
        assert_eq!(state.apply(0, attached("0", 1)), Ok(()));
        assert_eq!(serde_json::to_string(&state).unwrap(), r#"{"page":{"0":{"text":"1","attachment":"x","modified_ms":0}}}"#);
        assert_eq!(state.apply(0, attached("0", bytes)), Err(Refusal::AttachmentTooLarge { bytes }));
        for number in 0..8 {
            assert_eq!(state.apply(0, attached(&number.to_string(), ATTACHMENT_BYTES_MAX)), Ok(()));
        }
        assert_eq!(state.apply(0, attached("more", 1)), Err(Refusal::AttachmentsFull));
        assert_eq!(state.apply(0, plain("0", "detached")), Ok(()));
        assert_eq!(state.apply(0, attached("more", 1)), Ok(()));
    }

    #[test]
    fn each_kind_is_bounded() {
        let (mut state, large) = (State::default(), "x".repeat(TEXT_BYTES_MAX));
        let mut put = |name: &str, text: &str| state.apply(0, change(name, Some(text), Precondition::None));
        assert_eq!(put("", ""), Err(Refusal::BadName));
        assert_eq!(put("a", &format!("{large}x")), Err(Refusal::TooLarge { bytes: TEXT_BYTES_MAX + 1 }));
        assert_eq!(["a", "b", "c", "d"].map(|name| put(name, &large)), [Ok(()), Ok(()), Ok(()), Err(Refusal::Full)]);
        assert_eq!((0..DOCUMENTS_MAX).filter(|number| put(&number.to_string(), "").is_ok()).count(), DOCUMENTS_MAX - 3);
        assert_eq!(put("a", "shorter"), Ok(()));
        assert_eq!(state.apply(0, Change { kind: Kind::Cost, ..change("a", Some(&large), Precondition::Absent) }), Ok(()));
    }
}
