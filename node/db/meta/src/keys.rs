//! Data keys of workspaces as the meta group keeps them: wrapped, the newest by whoever the workspace names, the older ones under the newest.
//!
//! So one unwrapped key gives a node all of them, and whoever unwraps is asked once a workspace and start. What no longer stands in the state
//! must not be found on a disk either: [`Shredding`] tells which stores may still hold some of it.

use super::MetaState;
use super::key_files::{KeyReport, Resealed};
use super::state::WorkspaceRecord;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Data keys of one workspace at most: 21 years of the default rotation.
pub const KEYS_MAX: usize = 256;

/// What a workspace's record holds of its keys beside the newest, once that is not the first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyHistory {
    /// The older data keys by their numbers, from 0, each wrapped under the newest.
    pub older: Vec<String>,
    /// Cluster time at which the newest was made.
    pub made_ms: i64,
}

impl KeyHistory {
    /// Whether the workspace still has its first key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Which stores may have wrapped keys in their files that stand in the state no more.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shredding {
    /// The revision in which a wrapped key left the state last.
    pub revision: u64,
    /// Up to which revision stores have left nothing of such keys in their files.
    pub stores: BTreeMap<u64, u64>,
}

impl Shredding {
    /// Whether no wrapped key has ever left the state.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What is changed of wrapped keys. Not written before the cluster's level is 4.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case", deny_unknown_fields)]
pub enum KeyCommand {
    /// Puts a workspace's keys, wrapped anew or with a newer one, in the place of those it has.
    Replace {
        /// Which workspace.
        id: String,
        /// The wrapped newest key that this was made from: nothing changes if there is another one. From feature level 11
        /// on, it is empty for a workspace that has none.
        replaces: String,
        /// The wrapped newest key.
        wrapped_key: String,
        /// By which key it is wrapped; none for that of the key file.
        kms_key_arn: Option<String>,
        /// The rest.
        history: KeyHistory,
    },
    /// Notes that a store's files hold no wrapped key that left the state in this revision or before.
    Shredded {
        /// Which store.
        store_id: u64,
        /// The revision.
        revision: u64,
    },
    /// Reports the keys of a store's key file; from feature level 11 on.
    Report {
        /// Which store.
        store_id: u64,
        /// Its keys.
        report: KeyReport,
    },
    /// Replaces secrets that an earlier key of the key file has sealed; from the same level on.
    Reseal {
        /// The secrets.
        secrets: Vec<Resealed>,
    },
}

impl MetaState {
    /// Whether a store's files may hold wrapped keys that stand in the state no more.
    #[must_use]
    pub fn may_hold_old_keys(&self, store: u64) -> bool {
        self.shredding.stores.get(&store).copied().unwrap_or(0) < self.shredding.revision
    }
}

impl WorkspaceRecord {
    /// Number of data keys that it has.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.wrapped_key.as_ref().map_or(0, |_| self.keys.older.len() + 1)
    }

    /// Cluster time at which its newest data key was made.
    #[must_use]
    pub fn key_made_ms(&self) -> i64 {
        if self.keys.is_empty() { self.created_ms } else { self.keys.made_ms }
    }
}
