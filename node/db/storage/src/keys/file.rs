//! `keys.json`: the wrapped keys of boots.

use super::KeysError;
use super::key_file::KeyFile;
use cluster::identity::replace_json;
use model::StoreId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

pub(super) const FILE: &str = "keys.json";
const VERSION: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Stored {
    version: u32,
    /// The key that wraps the keys of boots.
    pub(super) key_id: String,
    /// The other keys that the directory needs during a rotation.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) previous_key_ids: BTreeSet<String>,
    pub(super) boots: Vec<Boot>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Boot {
    /// Random number of 64 bits, hexadecimal.
    pub(super) boot: String,
    pub(super) wrapped: String,
}

impl Boot {
    pub(super) fn number(&self) -> Option<u64> {
        u64::from_str_radix(&self.boot, 16).ok()
    }
}

/// The provider and what the directory has; nothing for a directory without encryption.
pub(super) fn open_provider(data: &Path, key_file: Option<&Path>) -> Result<Option<(KeyFile, Stored)>, KeysError> {
    let stored = read(data)?;
    let Some(path) = key_file else {
        return if stored.is_some() { Err(KeysError::KeyFileMissing) } else { Ok(None) };
    };
    let provider = KeyFile::read(path)?;
    let stored = match stored {
        Some(stored) => stored,
        None if data.join("raftdb").exists() || data.join("chunkdb").exists() => return Err(KeysError::NotEncrypted),
        None => Stored { version: VERSION, key_id: provider.active().id(), previous_key_ids: BTreeSet::new(), boots: Vec::new() },
    };
    if let Some(missing) = std::iter::once(&stored.key_id).chain(&stored.previous_key_ids).find(|id| provider.get(id).is_none()) {
        return Err(KeysError::WrongKey {
            data: data.to_owned(),
            key_file: path.to_owned(),
            expected: missing.clone(),
            found: provider.ids().join(" and "),
        });
    }
    provider.activate(&stored.key_id);
    Ok(Some((provider, stored)))
}

pub(super) fn boot_purpose(store: StoreId, boot: u64) -> String {
    format!("log of store {} boot {boot:016x}", store.0)
}

pub(super) fn malformed(path: &Path, detail: &str) -> KeysError {
    KeysError::Malformed { path: path.to_owned(), detail: detail.to_owned() }
}

pub(super) fn read(data: &Path) -> Result<Option<Stored>, KeysError> {
    let path = data.join(FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(KeysError::Io { path, source }),
    };
    let stored: Stored = serde_json::from_slice(&bytes).map_err(|error| malformed(&path, &error.to_string()))?;
    if stored.version != VERSION {
        return Err(malformed(&path, &format!("unknown version {}", stored.version)));
    }
    Ok(Some(stored))
}

/// Replaces the file; durable when this returns.
pub(super) fn write(data: &Path, stored: &Stored) -> Result<(), KeysError> {
    replace_json(data, FILE, stored).map_err(|source| KeysError::Io { path: data.join(FILE), source })
}
