//! This cluster's backups as a job finds them in the store.
//!
//! Listings and the catalog only suggest IDs. Whether a backup exists is decided by reading its manifest.

use crate::archive;
use crate::error::{BackupError, Result};
use crate::format::documents::{Listing, Manifest};
use crate::jobs::Attempt;
use crate::store::Store;
use meta::backup::{CATALOG_MAX, CatalogChange, StoredBackup};
use objects::format::envelope::Keys;
use std::collections::{BTreeMap, BTreeSet};

/// A backup whose manifest exists, or may exist.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) manifest: Result<Manifest>,
    pub(crate) stored: StoredBackup,
}

#[derive(Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) backups: BTreeMap<String, Found>,
    /// Backups of the catalog whose manifests are missing. The store may only be unmounted.
    pub(crate) vanished: BTreeSet<String>,
}

impl Inventory {
    /// Reads the manifests of `ids` and of the backups in `catalog`.
    pub(crate) async fn read(store: &Store, mut ids: BTreeSet<String>, catalog: &BTreeMap<String, StoredBackup>) -> Self {
        ids.extend(catalog.keys().cloned());
        let mut inventory = Self { backups: BTreeMap::new(), vanished: catalog.keys().cloned().collect() };
        for (id, manifest) in archive::manifests(store, ids).await {
            inventory.vanished.remove(&id);
            let mut stored = catalog.get(&id).cloned().unwrap_or_default();
            match &manifest {
                Ok(manifest) => stored = manifest.stored(stored),
                Err(error) if error.is_damage() => drop(stored.note_damage(&error.to_string())),
                Err(_) => {}
            }
            inventory.backups.insert(id, Found { manifest, stored });
        }
        for id in &inventory.vanished {
            tracing::warn!(backup = id, "the manifest of a backup is no longer in the store");
        }
        inventory
    }

    /// Records damage in every backup that refers to one of these day objects. `days` maps stems to their damage.
    pub(crate) async fn note_damaged_days(&mut self, store: &Store, days: &BTreeMap<String, String>) {
        for Found { manifest, stored } in self.backups.values_mut() {
            let Ok(manifest) = manifest else { continue };
            for name in manifest.workspaces.iter().flat_map(|workspace| &workspace.listings) {
                if days.is_empty() || stored.damage.is_some() {
                    break;
                }
                let Ok(listing) = store.document::<Listing>(&Keys::default(), name).await else { continue };
                if let Some(damage) = listing.days.iter().find_map(|day| days.get(&day.stem)) {
                    stored.note_damage(damage);
                }
            }
        }
    }

    /// Replaces the catalog.
    pub(crate) async fn record(&self, attempt: &Attempt) -> Result<()> {
        let backups = self.backups.iter().rev().take(CATALOG_MAX).map(|(id, found)| (id.clone(), found.stored.clone())).collect();
        attempt.change_catalog(CatalogChange::Replace { backups }).await
    }
}

impl Manifest {
    /// The backup's entry in the catalog, with the results that `known` has.
    pub(crate) fn stored(&self, known: StoredBackup) -> StoredBackup {
        StoredBackup {
            started_ms: self.started_ms,
            bytes: self.bytes,
            is_whole_cluster: self.identities.is_some(),
            left_out: self.left_out.len() + self.without_silences.len(),
            key_ids: self.key_ids.clone(),
            ..known
        }
    }

    pub(crate) fn ensure_complete(&self) -> Result<()> {
        let Some(first) = self.left_out.iter().chain(&self.without_silences).next() else { return Ok(()) };
        let workspaces = self.left_out.len() + self.without_silences.len();
        Err(BackupError::Incomplete { workspaces, example: first.workspace.clone(), reason: first.reason.clone() })
    }
}
