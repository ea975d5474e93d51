//! What the meta group knows of the nodes' key files. It has only the IDs of keys.
//!
//! Each store reports the keys that it has and those that its disk needs. When all have the same new key last, the cluster switches to it.
//! Nothing here is written before the cluster's level is 11.

use crate::MetaState;
use auth::directory::SealedSecret;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Replaced keys that the state remembers.
pub const FORMER_KEYS_MAX: usize = 100;

/// The keys of the cluster's key file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyFiles {
    /// The key that encrypts. `None` until all stores have reported the same last key.
    pub current: Option<String>,
    /// The keys that it has replaced, oldest first. The cluster never returns to one.
    pub former: Vec<String>,
    /// The last report of each store. It may include stores that were removed.
    pub stores: BTreeMap<u64, KeyReport>,
}

/// The keys of one store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyReport {
    /// The keys in its key file, in that order.
    pub keys: Vec<String>,
    /// The keys without which it does not start.
    pub needs: BTreeSet<String>,
}

/// One secret, sealed with two keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Resealed {
    /// As the state has it.
    pub old: SealedSecret,
    /// Its replacement.
    pub new: SealedSecret,
}

impl KeyFiles {
    /// Whether no store has reported.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl MetaState {
    /// Returns the key to which the cluster can switch: the last in the key file of every store, unless it is or was in use.
    #[must_use]
    pub fn next_key(&self) -> Option<&String> {
        let mut last_keys = self.stores.keys().map(|store| self.key_files.stores.get(store)?.keys.last());
        let next = last_keys.next()??;
        let is_new = self.key_files.current.as_ref() != Some(next) && !self.key_files.former.contains(next);
        (is_new && last_keys.all(|last| last == Some(next))).then_some(next)
    }

    /// Returns the reports of the stores that are members.
    pub fn key_reports(&self) -> impl Iterator<Item = &KeyReport> {
        self.stores.keys().filter_map(|store| self.key_files.stores.get(store))
    }

    /// Returns the keys that a node must have to join: the current one, and all that a store needs.
    #[must_use]
    pub fn required_keys(&self) -> BTreeSet<String> {
        let Some(current) = &self.key_files.current else { return BTreeSet::new() };
        self.key_reports().flat_map(|report| &report.needs).chain([current]).cloned().collect()
    }

    /// Counts the backups of this cluster that need a key. One that names no key is older than the first rotation.
    #[must_use]
    pub fn backups_needing(&self, id: &str) -> usize {
        let is_first = self.key_files.former.first().or(self.key_files.current.as_ref()).is_some_and(|first| first == id);
        self.backup.catalog.backups.values().filter(|backup| backup.key_ids.contains(id) || (is_first && backup.key_ids.is_empty())).count()
    }
}
