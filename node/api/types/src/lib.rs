//! The answers that handlers write and `flotilla ctl` reads.
//!
//! A new `ctl` talks to nodes of the last release during an upgrade, and the `ctl` of that release to new nodes. Therefore:
//!
//! - A field that the last release does not always send is an `Option` or has `#[serde(default)]`. Any other missing field is an error.
//! - Unknown fields are ignored, so the records of `meta` that deny them are not used here. A set of names is [`Open`] or a `String`.
//!
//! Handlers write these types through `json!`, which sorts the keys, unless a type says otherwise. A type with the
//! parameter `S` has borrowed texts in the handler, and owned ones in `ctl`.

pub mod alerts;
pub mod amp;
pub mod backup;
pub mod cluster;
pub mod rule_groups;
pub mod rules;
pub mod status;
pub mod targets;
pub mod undo;
pub mod workspace;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt;

/// The length of the longest CPU profile.
pub const PROFILE_SECONDS_MAX: u64 = 120;

/// A variant of the enum `T`, or one that a newer node has added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Open<T> {
    /// This version knows it.
    Known(T),
    /// Its name.
    Unknown(String),
}

impl<T: PartialEq> PartialEq<T> for Open<T> {
    fn eq(&self, other: &T) -> bool {
        matches!(self, Self::Known(known) if known == other)
    }
}

/// Writes the name that the variant has in JSON.
impl<T: Serialize> fmt::Display for Open<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match json!(self) {
            Value::String(name) => f.write_str(&name),
            other => write!(f, "{other}"),
        }
    }
}
