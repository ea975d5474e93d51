//! Conditions on the current version of a resource, so that a change does not overwrite a concurrent one.

use serde::{Deserialize, Serialize};
use std::fmt::Display;

/// Identifies the content of a resource. It is the same on every node and after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Version(pub u64);

impl Version {
    /// Returns the version of `content`.
    #[must_use]
    pub fn of(content: impl AsRef<[u8]>) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(content.as_ref()))
    }
}

/// What a change expects of the resource. The default expects nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Precondition {
    /// The change is unconditional.
    #[default]
    None,
    /// The resource does not exist.
    Absent,
    /// The resource exists.
    Present,
    /// The resource has one of these versions.
    OneOf(Vec<Version>),
}

impl Precondition {
    /// Whether the condition holds for a resource that has the version `current`, or does not exist.
    #[must_use]
    pub fn holds(&self, current: Option<Version>) -> bool {
        match self {
            Self::None => true,
            Self::Absent => current.is_none(),
            Self::Present => current.is_some(),
            Self::OneOf(versions) => current.is_some_and(|current| versions.contains(&current)),
        }
    }

    /// Returns the message for a client whose condition on the resource `what` does not hold.
    #[must_use]
    pub fn failure(&self, what: impl Display) -> String {
        if *self == Self::Absent { format!("{what} already exists") } else { format!("{what} was changed or deleted since it was read") }
    }

    /// Whether the change is unconditional.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Self::None
    }
}
