//! This node's part in a rotation of the key file: which key it encrypts with, and which others its disk still needs.
//!
//! `keys.json` lists the needed keys, and a node does not start without one of them. A key is added there before anything that needs it
//! counts as stored, so a key that is removed too early costs a start and no data.

use super::file::{self, FILE, boot_purpose, malformed};
use super::key_file::KeyFile;
use super::wrap::workspace_purpose;
use super::{KeysError, NO_WORKSPACE, NodeKeys, SEALED, random_nonce, secrets};
use auth::directory::SealedSecret;
use meta::MetaState;
use meta::key_files::{KeyReport, Resealed};
use meta::state::WorkspaceRecord;
use model::seal::{KeyProvider, Seal};
use model::{StoreId, WorkspaceId};
use std::collections::BTreeSet;

/// Makes the active key of `file` the one from which the cluster key is derived.
pub(super) fn set_cluster_key(seal: &Seal, file: &KeyFile) {
    seal.set_replaceable_key(WorkspaceId::new(NO_WORKSPACE), file.active().cluster_key(), file.other_cluster_keys());
}

impl NodeKeys {
    /// Returns the IDs of the keys in the key file, in its order.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        self.provider.as_ref().map(KeyFile::ids).unwrap_or_default()
    }

    /// Returns the ID of the key that encrypts, which is empty without a key file.
    #[must_use]
    pub fn active_id(&self) -> String {
        self.provider.as_ref().map(|file| file.active().id()).unwrap_or_default()
    }

    /// Returns the keys that this node has, and those that it needs.
    #[must_use]
    pub fn report(&self) -> KeyReport {
        let mut needs = self.previous.lock().clone();
        needs.insert(self.active_id());
        KeyReport { keys: self.ids(), needs }
    }

    /// Returns the ID of the key with which the cluster encrypts. Until the meta group has recorded it, a built-in workspace shows it.
    #[must_use]
    pub fn cluster_key_id(&self, meta: &MetaState) -> String {
        let of_built_in = |id: &str| self.workspace_key_id(meta.workspaces.get(id)?);
        let recorded = meta.key_files.current.clone();
        recorded
            .or_else(|| [WorkspaceId::SYSTEM, WorkspaceId::DEFAULT].into_iter().find_map(of_built_in))
            .unwrap_or_else(|| self.active_id())
    }

    /// Returns the ID of the key in the key file that wraps the keys of a workspace, if one does.
    #[must_use]
    pub fn workspace_key_id(&self, record: &WorkspaceRecord) -> Option<String> {
        let wrapped = record.wrapped_key.as_ref().filter(|_| record.service.kms_key_arn.is_none())?;
        self.provider.as_ref()?.wrapper_of(&workspace_purpose(&record.id), wrapped).map(KeyProvider::id)
    }

    /// Returns the ID of the key in the key file that has sealed a secret, if one has.
    #[must_use]
    pub fn secret_key_id(&self, purpose: &str, sealed: &[u8]) -> Option<String> {
        let wrapped = std::str::from_utf8(sealed.strip_prefix(&[SEALED])?).ok()?;
        self.provider.as_ref()?.wrapper_of(purpose, wrapped).map(KeyProvider::id)
    }

    /// Returns the IDs of the keys in the key file that wrap something in the meta state. O(workspaces + access keys).
    #[must_use]
    pub fn needed_by(&self, meta: &MetaState) -> BTreeSet<String> {
        let of_workspaces = meta.stored_workspaces().filter_map(|record| self.workspace_key_id(record));
        let of_secrets = secrets::stored(meta).filter_map(|secret| self.secret_key_id(&secret.purpose, secret.sealed.as_bytes()));
        of_workspaces.chain(of_secrets).collect()
    }

    /// Seals with the active key those secrets of the meta state that another key has sealed.
    pub fn resealed_secrets<'a>(&'a self, meta: &'a MetaState) -> impl Iterator<Item = Resealed> + 'a {
        let active = self.active_id();
        secrets::stored(meta).filter_map(move |secret| {
            self.secret_key_id(&secret.purpose, secret.sealed.as_bytes()).filter(|id| *id != active)?;
            let plain = zeroize::Zeroizing::new(self.open_secret(&secret.purpose, secret.sealed.as_bytes())?);
            Some(Resealed { old: secret.sealed.clone(), new: SealedSecret::new(self.seal_secret(&secret.purpose, &plain)) })
        })
    }

    /// Encrypts with the key `current` from now on, and notes that the disk also needs the key before it and those of `needed`. Does
    /// nothing if the key file lacks `current`. Blocks if something changes, and returns whether it has.
    ///
    /// # Errors
    /// `keys.json` cannot be replaced. Nothing has changed then.
    pub fn follow(&self, store: StoreId, current: &str, needed: &BTreeSet<String>) -> Result<bool, KeysError> {
        let Some(file) = self.provider.as_ref().filter(|file| file.get(current).is_some()) else { return Ok(false) };
        let report = self.report();
        let mut previous: BTreeSet<String> = report.needs.union(needed).cloned().collect();
        previous.remove(current);
        if self.active_id() == current && previous == *self.previous.lock() {
            return Ok(false);
        }
        self.store_needs(store, current, previous)?;
        file.activate(current);
        set_cluster_key(&self.seal, file);
        Ok(true)
    }

    /// Notes that the disk needs only the active key. Blocks.
    ///
    /// # Errors
    /// `keys.json` cannot be replaced. Nothing has changed then.
    pub fn release_previous(&self, store: StoreId) -> Result<(), KeysError> {
        self.store_needs(store, &self.active_id(), BTreeSet::new())
    }

    /// Replaces `keys.json` with one whose boot keys are wrapped by the key `id`.
    fn store_needs(&self, store: StoreId, id: &str, previous: BTreeSet<String>) -> Result<(), KeysError> {
        let Some(file) = &self.provider else { return Ok(()) };
        let path = self.data.join(FILE);
        let key = file.get(id).ok_or_else(|| malformed(&path, "key_id"))?;
        let mut stored = file::read(&self.data)?.ok_or_else(|| malformed(&path, "missing"))?;
        for boot in &mut stored.boots {
            let purpose = boot_purpose(store, boot.number().ok_or_else(|| malformed(&path, "boot"))?);
            let data_key = file.unwrap(&purpose, &boot.wrapped).map_err(|source| KeysError::Wrapped { path: path.clone(), source })?;
            boot.wrapped = key.wrap(&purpose, &data_key, random_nonce());
        }
        id.clone_into(&mut stored.key_id);
        stored.previous_key_ids = previous;
        file::write(&self.data, &stored)?;
        *self.previous.lock() = stored.previous_key_ids;
        Ok(())
    }
}
