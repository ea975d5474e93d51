//! The key file: one key on each line, the newest last. One key encrypts, and all of them decrypt.

use super::KeysError;
use model::seal::{DataKey, KeyError, KeyProvider, WRAP_NONCE_BYTES};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use zeroize::Zeroizing;

/// Keys in one file. Each of them may be tried for a value.
pub(super) const KEYS_MAX: usize = 16;

/// The keys of a key file. There is at least one.
#[derive(Debug)]
pub(super) struct KeyFile {
    keys: Vec<KeyProvider>,
    /// The position of the key that encrypts.
    active: AtomicUsize,
}

impl KeyFile {
    /// Reads a key file, whose last key becomes the active one. Empty lines and lines that start with `#` are ignored.
    pub(super) fn read(path: &Path) -> Result<Self, KeysError> {
        let text = base::config::read_text(path).map_err(|source| KeysError::Io { path: path.to_owned(), source })?;
        let text = Zeroizing::new(text);
        let mut keys: Vec<KeyProvider> = Vec::new();
        for (line, content) in (1..).zip(text.lines().map(str::trim)) {
            if content.is_empty() || content.starts_with('#') {
                continue;
            }
            let key = KeyProvider::from_text(content).map_err(|source| KeysError::KeyFile { path: path.to_owned(), line, source })?;
            if keys.iter().any(|known| known.id() == key.id()) {
                return Err(KeysError::RepeatedKey { path: path.to_owned(), line });
            }
            if keys.len() == KEYS_MAX {
                return Err(KeysError::TooManyKeys { path: path.to_owned() });
            }
            keys.push(key);
        }
        let last = keys.len().checked_sub(1);
        let last = last.ok_or_else(|| KeysError::KeyFile { path: path.to_owned(), line: 1, source: KeyError::Malformed })?;
        Ok(Self { keys, active: AtomicUsize::new(last) })
    }

    /// The IDs of the keys, in the order of the file.
    pub(super) fn ids(&self) -> Vec<String> {
        self.keys.iter().map(KeyProvider::id).collect()
    }

    pub(super) fn get(&self, id: &str) -> Option<&KeyProvider> {
        self.keys.iter().find(|key| key.id() == id)
    }

    /// The key that encrypts.
    pub(super) fn active(&self) -> &KeyProvider {
        &self.keys[self.active.load(Ordering::Relaxed)]
    }

    /// Makes a key the active one, if the file has it.
    pub(super) fn activate(&self, id: &str) {
        if let Some(position) = self.keys.iter().position(|key| key.id() == id) {
            self.active.store(position, Ordering::Relaxed);
        }
    }

    /// The cluster keys that are derived from the keys other than the active one.
    pub(super) fn other_cluster_keys(&self) -> Vec<DataKey> {
        let active = self.active().id();
        self.keys.iter().filter(|key| key.id() != active).map(KeyProvider::cluster_key).collect()
    }

    pub(super) fn wrap(&self, purpose: &str, key: &DataKey, nonce: [u8; WRAP_NONCE_BYTES]) -> String {
        self.active().wrap(purpose, key, nonce)
    }

    /// Returns the key that has wrapped a text.
    pub(super) fn wrapper_of(&self, purpose: &str, wrapped: &str) -> Option<&KeyProvider> {
        self.keys.iter().rev().find(|key| key.unwrap_bytes(purpose, wrapped).is_ok())
    }

    pub(super) fn unwrap(&self, purpose: &str, wrapped: &str) -> Result<DataKey, KeyError> {
        self.keys.iter().rev().find_map(|key| key.unwrap(purpose, wrapped).ok()).ok_or(KeyError::Refused)
    }

    pub(super) fn unwrap_bytes(&self, purpose: &str, wrapped: &str) -> Option<Zeroizing<Vec<u8>>> {
        self.keys.iter().rev().find_map(|key| key.unwrap_bytes(purpose, wrapped).ok())
    }
}
