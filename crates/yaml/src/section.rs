//! Typed access to one mapping of a configuration file, such as `alertmanager.yml` or `prometheus.yml`.

use crate::{Entry, Kind, Node};
use std::collections::BTreeMap;

/// An invalid setting, with its line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct Error {
    /// The line of the fault, from 1.
    pub line: u64,
    /// What is wrong.
    pub cause: Cause,
}

/// What is wrong with a setting. No message quotes a value, which may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// A key that the section does not have.
    #[error("field {key} not found in {section}")]
    UnknownField {
        /// The key.
        key: String,
        /// The name of the section.
        section: &'static str,
    },
    /// A value has the wrong type or format.
    #[error("{key} must be {expected}")]
    Type {
        /// The key of the value.
        key: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// Two settings exclude each other.
    #[error("at most one of {first} & {second} must be configured")]
    Exclusive {
        /// One setting.
        first: String,
        /// The other setting.
        second: String,
    },
    /// A setting is missing, or settings contradict each other.
    #[error("{rule}")]
    Violation {
        /// The rule that is broken.
        rule: &'static str,
    },
}

impl Cause {
    fn at(self, line: u64) -> Error {
        Error { line, cause: self }
    }
}

/// A mapping whose keys are known. An absent key has its default; a key without a value has the zero value of its type.
#[derive(Clone, Copy)]
pub struct Section<'a> {
    entries: &'a [Entry],
    line: u64,
}

/// Omits the values, which may be secrets.
impl std::fmt::Debug for Section<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Section").field("line", &self.line).finish_non_exhaustive()
    }
}

#[allow(clippy::missing_errors_doc, reason = "each method fails if the value is not what its summary describes")]
impl<'a> Section<'a> {
    /// Rejects keys that are not among the space-separated `keys`.
    pub fn with_keys(node: &'a Node, name: &'static str, keys: &[&str]) -> Result<Self, Error> {
        let entries = node.as_mapping().ok_or_else(|| Cause::Type { key: name.to_owned(), expected: "a mapping" }.at(node.line))?;
        let is_known = |key: &str| keys.iter().flat_map(|keys| keys.split_whitespace()).any(|known| known == key);
        match entries.iter().find(|entry| !is_known(&entry.key)) {
            Some(entry) => Err(Cause::UnknownField { key: entry.key.to_string(), section: name }.at(entry.line)),
            None => Ok(Self { entries, line: node.line }),
        }
    }

    /// Reads the section below `key`, if there is one, like [`Self::with_keys`].
    pub fn nested(&self, key: &'static str, keys: &[&str]) -> Result<Option<Self>, Error> {
        self.node(key).map(|node| Self::with_keys(node, key, keys)).transpose()
    }

    /// Returns the entries, in the order of the file.
    pub fn entries(&self) -> &'a [Entry] {
        self.entries
    }

    /// Returns the keys, in the order of the file.
    pub fn keys(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.entries.iter().map(|entry| &*entry.key)
    }

    /// Reads a mapping whose keys are checked elsewhere.
    pub fn unchecked(node: &'a Node) -> Result<Self, Error> {
        let entries = node.as_mapping().ok_or_else(|| Cause::Violation { rule: "expected a mapping" }.at(node.line))?;
        Ok(Self { entries, line: node.line })
    }

    fn entry(&self, key: &str) -> Option<&'a Entry> {
        self.entries.iter().find(|entry| &*entry.key == key)
    }

    /// Returns the value of a key unless it is null.
    pub fn node(&self, key: &str) -> Option<&'a Node> {
        self.entry(key).map(|entry| &entry.value).filter(|value| !value.is_null())
    }

    /// Returns the line of a key, or that of the section if the key is absent.
    pub fn line_of(&self, key: &str) -> u64 {
        self.entry(key).map_or(self.line, |entry| entry.line)
    }

    /// Returns whether a key has a value that is not empty.
    pub fn is_set(&self, key: &str) -> bool {
        self.node(key).is_some_and(|value| match &value.kind {
            Kind::Null => false,
            Kind::Scalar { text, .. } => !text.is_empty(),
            Kind::List(items) => !items.is_empty(),
            Kind::Mapping(entries) => !entries.is_empty(),
        })
    }

    /// Returns whether a setting is given, inline or as a file.
    pub fn is_given(&self, key: &str) -> bool {
        self.is_set(key) || self.is_set(&format!("{key}_file"))
    }

    /// Rejects each of `keys` that is given both inline and as a file.
    pub fn inline_or_file(&self, keys: &[&str]) -> Result<(), Error> {
        for key in keys {
            let file = format!("{key}_file");
            if self.is_set(key) && self.is_set(&file) {
                let line = self.line_of(&file);
                return Err(Cause::Exclusive { first: (*key).to_owned(), second: file }.at(line));
            }
        }
        Ok(())
    }

    /// Fails with `rule`, at the line of `key`, unless the condition holds.
    pub fn ensure(&self, holds: bool, key: &str, rule: &'static str) -> Result<(), Error> {
        if holds { Ok(()) } else { Err(Cause::Violation { rule }.at(self.line_of(key))) }
    }

    /// Returns the error for a value that is not what is `expected`.
    pub fn mismatch(&self, key: &str, expected: &'static str) -> Error {
        Cause::Type { key: key.to_owned(), expected }.at(self.line_of(key))
    }

    /// Reads text that has a default.
    pub fn text_or(&self, key: &str, default: &str) -> Result<String, Error> {
        let text = self.entry(key).map_or(Some(default), |entry| entry.value.as_text());
        text.map(str::to_owned).ok_or_else(|| self.mismatch(key, "text"))
    }

    /// Reads text, which is empty by default.
    pub fn text(&self, key: &str) -> Result<String, Error> {
        self.text_or(key, "")
    }

    /// Reads text of at most 1024 bytes.
    pub fn short_text(&self, key: &str) -> Result<String, Error> {
        Some(self.text(key)?).filter(|text| text.len() <= 1024).ok_or_else(|| self.mismatch(key, "at most 1024 bytes long"))
    }

    /// Reads text, and fails with `rule` if it is empty.
    pub fn required(&self, key: &str, rule: &'static str) -> Result<String, Error> {
        let text = self.text(key)?;
        self.ensure(!text.is_empty(), key, rule).map(|()| text)
    }

    /// Reads a boolean unless it is absent or null.
    pub fn optional_bool(&self, key: &str) -> Result<Option<bool>, Error> {
        self.node(key).map(|value| value.as_text().and_then(crate::boolean).ok_or_else(|| self.mismatch(key, "true or false"))).transpose()
    }

    /// Reads a boolean that has a default.
    pub fn bool_or(&self, key: &str, default: bool) -> Result<bool, Error> {
        Ok(self.optional_bool(key)?.unwrap_or(default && self.entry(key).is_none()))
    }

    /// Reads a number, which is 0 by default.
    pub fn integer<T: serde::de::DeserializeOwned + Default>(&self, key: &str, expected: &'static str) -> Result<T, Error> {
        self.node(key).map_or_else(|| Ok(T::default()), |value| T::deserialize(value).map_err(|_| self.mismatch(key, expected)))
    }

    /// Reads a list, which is empty by default.
    pub fn list(&self, key: &str) -> Result<&'a [Node], Error> {
        self.node(key).map_or(Some(&[][..]), Node::as_list).ok_or_else(|| self.mismatch(key, "a list"))
    }

    /// Reads a list of texts.
    pub fn text_list(&self, key: &str) -> Result<Vec<String>, Error> {
        let texts: Option<Vec<String>> = self.list(key)?.iter().map(|item| item.as_text().map(str::to_owned)).collect();
        texts.ok_or_else(|| self.mismatch(key, "a list of texts"))
    }

    /// Reads a mapping with any keys.
    pub fn mapping(&self, key: &str) -> Result<&'a [Entry], Error> {
        self.node(key).map_or(Some(&[][..]), Node::as_mapping).ok_or_else(|| self.mismatch(key, "a mapping"))
    }

    /// Reads a mapping of names to texts.
    pub fn text_map(&self, key: &str) -> Result<BTreeMap<String, String>, Error> {
        let pair = |entry: &Entry| Some((entry.key.to_string(), entry.value.as_text()?.to_owned()));
        self.mapping(key)?.iter().map(pair).collect::<Option<_>>().ok_or_else(|| self.mismatch(key, "a mapping of names to texts"))
    }
}
