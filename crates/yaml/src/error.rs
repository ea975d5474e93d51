//! Why a file cannot be read.

use crate::parse::{DEPTH_MAX, EXPANDED_BYTES_MAX};
use std::fmt;

/// A fault in a file, with its line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// Line of the fault, from 1; 0 if it concerns the whole file.
    pub line: u64,
    /// What is wrong.
    pub cause: Cause,
}

/// What is wrong with a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The bytes are not text.
    #[error("the text is not valid {expected}")]
    Encoding {
        /// The encoding that the start of the file implies.
        expected: &'static str,
    },
    /// A character that YAML does not allow.
    #[error("control character U+{:04X} is not allowed", u32::from(*character))]
    ControlCharacter {
        /// The character.
        character: char,
    },
    /// The text is not YAML.
    #[error("{problem}")]
    Syntax {
        /// The parser's description.
        problem: String,
    },
    /// A mapping has a key twice.
    #[error("key {key:?} is already defined at line {first_line}")]
    DuplicateKey {
        /// The key.
        key: String,
        /// Line of its first occurrence.
        first_line: u64,
    },
    /// A key is a list or a mapping.
    #[error("a key must be text; put a value that starts with {{ or [ in quotes")]
    ComplexKey,
    /// The value of `<<` cannot be merged.
    #[error("the merge key << takes a mapping or a list of mappings")]
    Merge,
    /// An alias occurs inside the value of its anchor.
    #[error("an anchor contains itself")]
    RecursiveAlias,
    /// Lists and mappings are nested too deeply.
    #[error("lists and mappings are nested more than {DEPTH_MAX} levels deep")]
    TooDeep,
    /// The document is too large when aliases are expanded.
    #[error("the document is larger than {} MiB with its aliases expanded", EXPANDED_BYTES_MAX >> 20)]
    TooLarge,
    /// A scalar does not fit its explicit tag.
    #[error("the value is not a valid !!{tag}")]
    Tag {
        /// The tag without `!!`.
        tag: String,
    },
    /// A value does not fit the field that it is read into.
    #[error("{problem}")]
    Value {
        /// The field's description of the fault.
        problem: String,
    },
}

impl Cause {
    pub(crate) fn at(self, line: u64) -> Error {
        Error { line, cause: self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => self.cause.fmt(f),
            line => write!(f, "line {line}: {}", self.cause),
        }
    }
}

impl std::error::Error for Error {}

impl serde::de::Error for Error {
    fn custom<T: fmt::Display>(problem: T) -> Self {
        Cause::Value { problem: problem.to_string() }.at(0)
    }
}
