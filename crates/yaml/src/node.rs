//! A document as a tree, with aliases and merge keys resolved.

use std::sync::Arc;

/// A value and its position. Cloning shares the content.
#[derive(Clone, Debug)]
pub struct Node {
    /// Line on which the value starts, from 1.
    pub line: u64,
    /// The value.
    pub kind: Kind,
}

/// The content of a [`Node`].
#[derive(Clone, Debug)]
pub enum Kind {
    /// No value: nothing, `~` or `null`.
    Null,
    /// Text, which a field may read as a number or a boolean.
    Scalar {
        /// The text, with quotes and escapes removed.
        text: Arc<str>,
        /// Whether quotes, a block style or a tag make it a string.
        is_string: bool,
    },
    /// A list.
    List(Arc<[Node]>),
    /// A mapping, in the order of the file. Keys are unique.
    Mapping(Arc<[Entry]>),
}

/// A key of a mapping and its value.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The key; empty for a null key.
    pub key: Arc<str>,
    /// Line of the key.
    pub line: u64,
    /// The value.
    pub value: Node,
}

impl Node {
    /// Returns the text of a scalar, or the empty string for null.
    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        match &self.kind {
            Kind::Null => Some(""),
            Kind::Scalar { text, .. } => Some(text),
            Kind::List(_) | Kind::Mapping(_) => None,
        }
    }

    /// Returns the items of a list. Null is an empty list.
    #[must_use]
    pub fn as_list(&self) -> Option<&[Node]> {
        match &self.kind {
            Kind::Null => Some(&[]),
            Kind::List(items) => Some(items),
            Kind::Scalar { .. } | Kind::Mapping(_) => None,
        }
    }

    /// Returns the entries of a mapping. Null is an empty mapping.
    #[must_use]
    pub fn as_mapping(&self) -> Option<&[Entry]> {
        match &self.kind {
            Kind::Null => Some(&[]),
            Kind::Mapping(entries) => Some(entries),
            Kind::Scalar { .. } | Kind::List(_) => None,
        }
    }

    /// Returns the value of a key of a mapping. Takes time linear in the number of entries.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.as_mapping()?.iter().find(|entry| &*entry.key == key).map(|entry| &entry.value)
    }

    /// Returns whether there is no value.
    #[must_use]
    pub fn is_null(&self) -> bool {
        matches!(self.kind, Kind::Null)
    }
}
