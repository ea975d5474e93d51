//! Why an object cannot be read or written.

use std::fmt::Display;

/// What is wrong with an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The store does not have it.
    #[error("is missing")]
    Missing,
    /// The store has moved it to a class such as Glacier.
    #[error("is archived, and cannot be read until it is back in a storage class with immediate access")]
    Archived,
    /// Its bytes have changed, or belong to another object.
    #[error("is damaged: wrong checksum")]
    Checksum,
    /// Its checksum is right, but the key does not fit.
    #[error("is damaged: it cannot be decrypted with the backup's keys")]
    Authentication,
    /// Its contents are not what the format or its directory says.
    #[error("is damaged: {0}")]
    Malformed(String),
}

/// Why an operation on a store or an object has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// The store refused, or did not answer in time.
    #[error("{store} store: cannot {operation} {object}: {cause}")]
    Store {
        /// The name of the store.
        store: &'static str,
        /// What was tried.
        operation: &'static str,
        /// On which object or folder.
        object: String,
        /// What the store said.
        cause: String,
    },
    /// An object is damaged or missing.
    #[error("object {object} {fault}")]
    Damaged {
        /// Its name.
        object: String,
        /// What is wrong with it.
        fault: Fault,
    },
    /// A newer release wrote the object.
    #[error("object {object} has format version {found}, which this binary cannot read: use a newer version of flotilla")]
    UnknownFormat {
        /// Its name.
        object: String,
        /// Its version.
        found: u8,
    },
    /// The thread that did the work has not finished it.
    #[error("{reason}")]
    Aborted {
        /// Why.
        reason: String,
    },
}

impl ObjectError {
    pub(crate) fn aborted(reason: impl Display) -> Self {
        Self::Aborted { reason: reason.to_string() }
    }

    pub(crate) fn damaged(object: &str, fault: Fault) -> Self {
        Self::Damaged { object: object.to_owned(), fault }
    }

    /// Whether the object is damaged, missing or archived.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. })
    }

    /// Whether the store says that the object does not exist.
    #[must_use]
    pub const fn is_missing(&self) -> bool {
        matches!(self, Self::Damaged { fault: Fault::Missing, .. })
    }

    /// Whether the store says that the object exists, but is archived.
    #[must_use]
    pub const fn is_archived(&self) -> bool {
        matches!(self, Self::Damaged { fault: Fault::Archived, .. })
    }

    /// Whether a read of the day object `stem` has failed. Unless it is damage, the cause can also be the store as a whole.
    #[must_use]
    pub fn is_read_of(&self, stem: &str) -> bool {
        matches!(self, Self::Damaged { object, .. } | Self::UnknownFormat { object, .. } | Self::Store { operation: "read", object, .. }
            if object.starts_with(stem))
    }

    /// The error for an object whose contents are not what the format or its reference says.
    #[must_use]
    pub fn malformed(object: &str, detail: impl Display) -> Self {
        Self::damaged(object, Fault::Malformed(detail.to_string()))
    }
}

pub(crate) type Result<T> = std::result::Result<T, ObjectError>;
