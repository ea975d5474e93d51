//! Why a backup, or work on one, has stopped.

use objects::ObjectError;
use std::fmt::Display;

/// Why an operation has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The node has no store.
    #[error("node {node} has no backup store: set --backup.url on all nodes")]
    NotConfigured {
        /// The node's name.
        node: String,
    },
    /// The store failed, or an object cannot be read. Convert with `From`, which turns an aborted task into [`Self::Unavailable`].
    #[error(transparent)]
    Object(ObjectError),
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
    /// The object of a cold day is missing or damaged.
    #[error("{reason}")]
    ColdDamage {
        /// The object and its fault.
        reason: String,
    },
}

impl BackupError {
    pub(crate) fn unavailable(reason: impl Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }

    pub(crate) fn refused(reason: impl Display) -> Self {
        Self::Refused { reason: reason.to_string() }
    }

    /// Whether an object is damaged or missing.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Object(error) if error.is_damage())
    }

    /// Whether the store says that the object does not exist.
    pub(crate) const fn is_missing(&self) -> bool {
        matches!(self, Self::Object(error) if error.is_missing())
    }

    /// Whether this node cannot get at a backup that another node may be able to read.
    pub(crate) const fn is_out_of_reach(&self) -> bool {
        self.is_store_failure() || matches!(self, Self::NotConfigured { .. } | Self::NotFound { .. })
    }

    /// Whether the store refused, or did not answer in time.
    pub(crate) const fn is_store_failure(&self) -> bool {
        matches!(self, Self::Object(ObjectError::Store { .. }))
    }
}

impl From<ObjectError> for BackupError {
    fn from(error: ObjectError) -> Self {
        match error {
            ObjectError::Aborted { reason } => Self::Unavailable { reason },
            error => Self::Object(error),
        }
    }
}

pub(crate) type Result<T> = std::result::Result<T, BackupError>;
