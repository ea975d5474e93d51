//! Why an operation of the cold tier failed.

use cluster::meta_client::MetaError;
use objects::ObjectError;
use std::fmt::Display;

/// Why an operation of the cold tier failed. No error loses data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ColdError {
    /// The node was started without a store.
    #[error("node {node} has no cold store: set --cold.url")]
    NotConfigured {
        /// Its name.
        node: String,
    },
    /// The cluster has not started to use a store.
    #[error("the cold store is not in use yet: all nodes must have the same --cold.* flags")]
    NotAdopted,
    /// The store does not hold the cluster's store ID.
    #[error("the cold store lacks the object {object}: --cold.url names another or an emptied store, or a folder that is not shared")]
    WrongStore {
        /// The object with the ID.
        object: String,
    },
    /// The store has the cluster's ID, but not its recent tokens.
    #[error("the cold store lacks the cluster's recent changes: --cold.url of this node names an old copy, or the store refuses writes")]
    Outdated,
    /// A node has `--cold.read-only`.
    #[error("the cold store is read-only (--cold.read-only)")]
    ReadOnly,
    /// The cluster's folder may be that of its original.
    #[error("this cluster may be a copy of the one that owns the cold store; if that one is gone, run `flotilla ctl confirm-original`")]
    MayBeCopy,
    /// Another cluster writes to this cluster's folder.
    #[error("another cluster uses the same folder of the cold store")]
    Conflict,
    /// The node lacks a data key.
    #[error("the key of workspace {workspace} is not available")]
    Key {
        /// Whose key.
        workspace: String,
    },
    /// The workspace does not exist.
    #[error("there is no workspace {id}")]
    NoWorkspace {
        /// Its ID.
        id: String,
    },
    /// The store failed, or an object is missing or damaged.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// An object does not have the samples of the replica that read it back.
    #[error("object {stem} differs from the samples on node {node}")]
    Mismatch {
        /// The object.
        stem: String,
        /// The name of the node.
        node: String,
    },
    /// A node has no room for a day that is to thaw.
    #[error("node {node} needs {bytes} bytes of free disk space above its reserve")]
    NoSpace {
        /// Its name.
        node: String,
        /// The space.
        bytes: u64,
    },
    /// The day or the leader changed during the work, which starts again.
    #[error("the day or the leader of its shard has changed")]
    Changed,
    /// The meta group did not answer.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// A replica or another node cannot do its part now.
    #[error("{reason}")]
    Unavailable {
        /// Why.
        reason: String,
    },
}

impl ColdError {
    pub(super) fn unavailable(reason: impl Display) -> Self {
        Self::Unavailable { reason: reason.to_string() }
    }

    /// Whether an object is missing or damaged.
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Object(error) if error.is_damage())
    }

    /// Whether a read of the object `stem` has failed, because of damage or for any other reason.
    pub(super) fn is_read_of(&self, stem: &str) -> bool {
        matches!(self, Self::Object(error) if error.is_damage() || error.is_read_of(stem))
    }
}
