//! What the meta group answers to a command.

use crate::audit::Entry;
use crate::state::{ReplicaChange, StoreRecord, WorkspaceRecord};
use crate::usage::Taken;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// What the meta group answers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum MetaResponse {
    /// Done, nothing more to say.
    Done,
    /// A blank or membership entry.
    None,
    /// What everything so far has led to.
    Revision {
        /// The state's revision.
        revision: u64,
    },
    /// The change as it now is.
    Change {
        /// What was begun or cancelled.
        change: ReplicaChange,
    },
    /// The store as it is now known.
    Store {
        /// The record.
        store: StoreRecord,
    },
    /// The workspace as it now is.
    Workspace {
        /// The record.
        workspace: Box<WorkspaceRecord>,
    },
    /// A scraper is as the command asked.
    Scraper {
        /// Its ID. For a repeated client token, that of the first command.
        id: String,
        /// Its tags.
        tags: BTreeMap<String, String>,
    },
    /// Nothing changed: the named thing does not exist.
    NotFound {
        /// What was named.
        id: String,
    },
    /// Who may do what is as asked for.
    Access {
        /// Whether it was not before.
        outcome: auth::directory::Outcome,
    },
    /// Nothing changed of who may do what.
    AccessRefused {
        /// Why.
        fact: auth::directory::Fact,
    },
    /// The audit log has the records of a `Put`.
    AuditStored {
        /// Records of changes that were removed before their retention ended, because the log is full.
        dropped_changes: u64,
    },
    /// Records of the audit log.
    AuditRecords {
        /// Those that were asked for, in their order.
        entries: Vec<Entry>,
    },
    /// What the meta group knows of samples that no shard knows of, by workspace.
    Usage {
        /// The sums.
        taken: BTreeMap<String, Taken>,
    },
    /// Nothing changed: the workspace has no such thing.
    Missing {
        /// Which workspace.
        id: String,
        /// What it has not.
        what: String,
    },
    /// Nothing changed: the precondition of the command does not hold.
    PreconditionFailed {
        /// The message for the client.
        reason: String,
    },
    /// Nothing changed: there is no room.
    Full {
        /// What was named.
        id: String,
        /// What is full.
        reason: String,
    },
    /// Nothing changed: the command does not fit the state.
    Conflict {
        /// What was named.
        id: String,
        /// Why.
        reason: String,
    },
}

/// Shows the reason of a refusal, and otherwise only the kind: the records in a response are not for every user.
impl fmt::Display for MetaResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Conflict { reason, .. } | Self::Full { reason, .. } | Self::PreconditionFailed { reason } => f.write_str(reason),
            Self::NotFound { id } => write!(f, "there is no {id}"),
            Self::AccessRefused { fact } => write!(f, "{fact}"),
            other => f.write_str(serde_json::to_value(other).unwrap_or_default()["kind"].as_str().unwrap_or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_shown_as_its_reason_or_its_kind() {
        assert_eq!(MetaResponse::Conflict { id: "1".to_owned(), reason: "it is busy".to_owned() }.to_string(), "it is busy");
        assert_eq!(MetaResponse::AuditStored { dropped_changes: 1 }.to_string(), "audit_stored");
    }
}
