//! Why a backup, or work on one, has stopped.

use std::fmt::Display;

/// What is wrong with an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The store does not have it.
    #[error("is missing")]
    Missing,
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

/// Why an operation has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The node has no store.
    #[error("node {node} has no backup store: set --backup.url on all nodes")]
    NotConfigured {
        /// The node's name.
        node: String,
    },
    /// The store refused, or did not answer in time.
    #[error("backup store: cannot {operation} {object}: {cause}")]
    Store {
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
    /// A key cannot be unwrapped.
    #[error("cannot unwrap the key of {owner}: {cause}")]
    Key {
        /// The backup or the workspace.
        owner: String,
        /// Why.
        cause: String,
    },
    /// A backup is stored, but lacks something.
    #[error("the backup is stored, but is incomplete for {workspaces} workspace(s), such as {example}: {reason}")]
    Incomplete {
        /// How many workspaces it lacks, entirely or in part.
        workspaces: usize,
        /// The first of them.
        example: String,
        /// Why it lacks that one.
        reason: String,
    },
    /// There is no such backup or workspace.
    #[error("there is no {what}")]
    NotFound {
        /// What was asked for.
        what: String,
    },
    /// The request does not fit the state of the cluster.
    #[error("{reason}")]
    Refused {
        /// Why.
        reason: String,
    },
    /// The cluster cannot do it now. A job tries again.
    #[error("{reason}")]
    Unavailable {
        /// What the last attempt met.
        reason: String,
    },
    /// The job was cancelled, or another node has ended it.
    #[error("the job has ended")]
    Ended,
}

impl BackupError {
    pub(crate) fn unavailable(reason: impl Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }

    pub(crate) fn refused(reason: impl Display) -> Self {
        Self::Refused { reason: reason.to_string() }
    }

    pub(crate) fn damaged(object: &str, fault: Fault) -> Self {
        Self::Damaged { object: object.to_owned(), fault }
    }

    /// Whether the store says that the object does not exist.
    pub(crate) const fn is_missing(&self) -> bool {
        matches!(self, Self::Damaged { fault: Fault::Missing, .. })
    }

    pub(crate) fn malformed(object: &str, detail: impl Display) -> Self {
        Self::damaged(object, Fault::Malformed(detail.to_string()))
    }
}

pub(crate) type Result<T> = std::result::Result<T, BackupError>;
