//! The keys of this node's values: the key file, the keys of boots, the data keys of workspaces.
//!
//! `keys.json` in the data directory names the key of the key file and holds the wrapped keys of every boot whose log may still be there,
//! oldest first. Data keys of workspaces are kept, wrapped, by the meta group. A data directory is founded with or without a key file and stays
//! so.
//!
//! | module | does |
//! |---|---|
//! | `file` | `keys.json` |
//! | `key_file` | reads the key file |
//! | `rotation` | moves this node to another key of the key file |
//! | [`wrap`] | opens a workspace's keys and wraps them |
//! | [`external`], `kms`, `vault` | asks who keeps the keys that workspaces name |
//! | [`fetch`] | gets such keys for replicas here, for as long as it takes |
//! | `early` | finds the keys that a restarted node has opened with a replaced wrapping |
//! | `ownership` | tells whether the key file is that of the cluster, and of a workspace |
//! | [`probe`] | checks that external keys could be fetched again |
//! | [`restart`] | keeps a restarted node unready while it lacks a key that others hold |

pub(crate) mod early;
pub mod external;
pub mod fetch;
mod file;
mod key_file;
mod kms;
mod ownership;
pub mod probe;
pub mod restart;
mod rotation;
pub mod secrets;
mod vault;
pub mod wrap;

use crate::metrics;
use external::External;
use file::{Boot, FILE, boot_purpose, malformed, open_provider, read, write};
use key_file::{KEYS_MAX, KeyFile};
use meta::state::WorkspaceRecord;
use model::seal::{DataKey, KEY_BYTES, KeyError, Seal, StoreKeys, WRAP_NONCE_BYTES};
use model::{StoreId, WorkspaceId};
use parking_lot::Mutex;
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The workspace ID of the meta group and of control groups. Its data key is the cluster key.
pub(crate) const NO_WORKSPACE: &str = "";

/// What a secret of the meta group's state begins with: it follows as it is, or wrapped.
const PLAIN: u8 = 0;
const SEALED: u8 = 1;

/// Why a data directory's keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KeysError {
    /// A file could not be read or written.
    #[error("{path}: {source}")]
    Io {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A line of the key file does not hold a key.
    #[error("key file {path}: {source}, which line {line} does not have; write one key on each line")]
    KeyFile {
        /// Which file.
        path: PathBuf,
        /// The number of the line, from 1.
        line: usize,
        /// Why.
        source: KeyError,
    },
    /// The key file has a key twice, so the order of its keys is unclear.
    #[error("key file {path}: line {line} repeats an earlier key; list each key once, the newest last")]
    RepeatedKey {
        /// Which file.
        path: PathBuf,
        /// The number of the line, from 1.
        line: usize,
    },
    /// The key file has too many keys.
    #[error("key file {path} has more than {KEYS_MAX} keys; remove those that no node needs")]
    TooManyKeys {
        /// Which file.
        path: PathBuf,
    },
    /// The directory is encrypted and no key file was named.
    #[error("the data directory is encrypted: name its key file with --storage.encryption-key-file")]
    KeyFileMissing,
    /// The directory holds data that were written without a key.
    #[error(
        "the data directory was written without encryption: a key file can only be named for an empty one; remove --storage.encryption-key-file, or empty the directory to join an encrypted cluster again"
    )]
    NotEncrypted,
    /// The directory belongs to another key.
    #[error(
        "the data directory {} is encrypted with key {expected}, but {} holds key {found}; set --storage.encryption-key-file to the cluster's \
         key file, and leave an old key in it until the status says that no node needs it",
        data.display(),
        key_file.display()
    )]
    WrongKey {
        /// The data directory.
        data: PathBuf,
        /// The key file.
        key_file: PathBuf,
        /// The key that the directory names.
        expected: String,
        /// The keys in the file.
        found: String,
    },
    /// A wrapped key does not open.
    #[error("{path}: {source}")]
    Wrapped {
        /// Which file.
        path: PathBuf,
        /// Why.
        source: KeyError,
    },
    /// The file is not what this binary writes.
    #[error("{path} is malformed: {detail}")]
    Malformed {
        /// Which file.
        path: PathBuf,
        /// Why.
        detail: String,
    },
}

/// The keys of an open data directory.
#[derive(Debug)]
pub struct NodeKeys {
    provider: Option<KeyFile>,
    /// The IDs of the keys that the disk needs beside the active one, as `keys.json` lists them.
    previous: Mutex<BTreeSet<String>>,
    /// Seals and opens with these keys.
    pub seal: Seal,
    data: PathBuf,
    external: External,
    /// Workspaces with replicas here whose newest data key is not.
    absent: Mutex<BTreeMap<WorkspaceId, Absence>>,
    /// The placement key of each workspace whose keys were taken. It tells a workspace from an earlier one with the same ID.
    incarnations: Mutex<BTreeMap<WorkspaceId, u64>>,
    /// Told when a key came that was waited for, or could not be had.
    answers: Notify,
    /// Workspaces that were on disk at the start and have not been seen open since, with the monotonic time of the start.
    unopened: Mutex<BTreeMap<WorkspaceId, Duration>>,
    failed_probes: AtomicUsize,
}

/// A key that is not here.
#[derive(Clone, Copy, Debug, Default)]
struct Absence {
    /// Whether it is known that it cannot be had now; until then it may come at any moment.
    is_missing: bool,
    /// Whether somebody goes on asking for it until it is here.
    is_asked_for: bool,
}

/// What became of taking a workspace's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// The newest is here: values are sealed with it.
    Here,
    /// It is not. Without an older one, values of the workspace are neither sealed nor opened.
    Absent,
    /// The same, and somebody else has to be asked for it: that is the caller's to begin.
    Ask,
}

impl NodeKeys {
    fn new(provider: Option<KeyFile>, seal: Seal, data: PathBuf) -> Self {
        Self {
            provider,
            previous: Mutex::default(),
            seal,
            data,
            external: External::default(),
            absent: Mutex::default(),
            incarnations: Mutex::default(),
            answers: Notify::new(),
            unopened: Mutex::default(),
            failed_probes: AtomicUsize::new(0),
        }
    }

    /// The same, with whom to ask for keys that workspaces name.
    #[must_use]
    pub fn asking(self, external: External) -> Self {
        Self { external, ..self }
    }

    /// Checks that the key file and the data directory belong together. Touches nothing; call it before anything else does.
    /// Returns the IDs of the keys, separated by commas. There are none without a key file.
    ///
    /// # Errors
    /// See [`KeysError`].
    pub fn check(data: &Path, key_file: Option<&Path>) -> Result<String, KeysError> {
        Ok(open_provider(data, key_file)?.map(|(provider, _)| provider.ids().join(",")).unwrap_or_default())
    }

    /// Opens the keys of a data directory and mints this boot's, which is durable when this returns.
    ///
    /// # Errors
    /// See [`KeysError`].
    pub fn open(data: &Path, key_file: Option<&Path>, store: StoreId) -> Result<Self, KeysError> {
        let data = data.to_owned();
        let Some((provider, mut stored)) = open_provider(&data, key_file)? else {
            return Ok(Self::new(None, Seal::identity(), data));
        };
        let path = data.join(FILE);
        let boot: u64 = rand::rng().random();
        let key = random_key();
        stored.boots.push(Boot { boot: format!("{boot:016x}"), wrapped: provider.wrap(&boot_purpose(store, boot), &key, random_nonce()) });
        let mut boots = BTreeMap::new();
        for known in &stored.boots {
            let number = known.number().ok_or_else(|| malformed(&path, "boot"))?;
            let key = provider
                .unwrap(&boot_purpose(store, number), &known.wrapped)
                .map_err(|source| KeysError::Wrapped { path: path.clone(), source })?;
            boots.insert(number, key);
        }
        write(&data, &stored)?;
        let seal = Seal::encrypting(StoreKeys { store, boot, boots });
        rotation::set_cluster_key(&seal, &provider);
        Ok(Self { previous: Mutex::new(stored.previous_key_ids), ..Self::new(Some(provider), seal, data) })
    }

    /// Removes the keys of boots before the oldest in use; `in_use` is what an opened log says, which is then on disk for good.
    /// Answers how many are left.
    ///
    /// # Errors
    /// The file cannot be replaced; the old one stays.
    pub fn retire_boots(&self, in_use: &BTreeSet<u64>) -> Result<usize, KeysError> {
        if self.provider.is_none() {
            return Ok(0);
        }
        let mut stored = read(&self.data)?.ok_or_else(|| malformed(&self.data.join(FILE), "missing"))?;
        let own = stored.boots.len().saturating_sub(1);
        let oldest = stored.boots.iter().position(|boot| boot.number().is_none_or(|number| in_use.contains(&number))).unwrap_or(own);
        if oldest > 0 {
            stored.boots.drain(..oldest.min(own));
            write(&self.data, &stored)?;
        }
        Ok(stored.boots.len())
    }

    /// Seals a short secret of the meta group's state; without a key file it stays as it is.
    #[must_use]
    pub fn seal_secret(&self, purpose: &str, secret: &[u8]) -> Vec<u8> {
        match &self.provider {
            Some(provider) => [&[SEALED], provider.active().wrap_bytes(purpose, secret, random_nonce()).as_bytes()].concat(),
            None => [&[PLAIN], secret].concat(),
        }
    }

    /// Opens it; none without the key.
    #[must_use]
    pub fn open_secret(&self, purpose: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        match (sealed.split_first()?, &self.provider) {
            ((&PLAIN, secret), _) => Some(secret.to_vec()),
            ((&SEALED, wrapped), Some(provider)) => Some(provider.unwrap_bytes(purpose, std::str::from_utf8(wrapped).ok()?)?.to_vec()),
            _ => None,
        }
    }

    /// Makes values of a workspace readable and writable with its newest data key, or sees to it that nothing of it is written in the clear.
    #[must_use]
    pub fn take_workspace(&self, workspace: &WorkspaceId, record: &WorkspaceRecord) -> Taken {
        if self.incarnations.lock().get(workspace).is_some_and(|known| *known != record.placement_key) {
            self.forget_workspace(workspace);
        }
        self.incarnations.lock().insert(workspace.clone(), record.placement_key);
        let is_alike = record.wrapped_key.is_some() == self.provider.is_some() && self.seal.serves_workspace(workspace);
        if is_alike && self.seal.keys_of(workspace) == record.key_count() {
            self.forget_absence(workspace);
            return Taken::Here;
        }
        let is_kept_elsewhere = record.service.kms_key_arn.is_some();
        if is_kept_elsewhere && self.provider.is_some() && record.wrapped_key.is_some() {
            return if self.begins_waiting(workspace, true) { Taken::Ask } else { Taken::Absent };
        }
        match self.open_keys_here(record) {
            Ok(keys) => {
                self.seal.add_workspace(workspace.clone(), keys);
                self.forget_absence(workspace);
                Taken::Here
            }
            Err(error) => {
                self.begins_waiting(workspace, false);
                self.miss(workspace, &error);
                Taken::Absent
            }
        }
    }

    /// Notes that a key is not here; tells whether somebody else is to be asked for it and nobody does yet.
    fn begins_waiting(&self, workspace: &WorkspaceId, is_kept_elsewhere: bool) -> bool {
        // Held from the look to the lock: keys that come in between must not be locked out.
        let mut absent = self.absent.lock();
        if self.seal.keys_of(workspace) == 0 {
            self.seal.lock_workspace(workspace.clone());
        }
        let absence = absent.entry(workspace.clone()).or_default();
        is_kept_elsewhere && !std::mem::replace(&mut absence.is_asked_for, true)
    }

    /// Takes keys that were looked for, unless the workspace has left this node meanwhile. An answer from before a rotation may come after those
    /// of later ones: it takes away no key that is in use.
    fn receive(&self, workspace: &WorkspaceId, keys: Vec<DataKey>) {
        let mut absent = self.absent.lock();
        if keys.len() >= self.seal.keys_of(workspace) && absent.remove(workspace).is_some() {
            self.seal.add_workspace(workspace.clone(), keys);
        }
        show_missing(&absent);
    }

    /// Notes that a key that is looked for cannot be had now.
    fn miss(&self, workspace: &WorkspaceId, error: &dyn fmt::Display) {
        let mut absent = self.absent.lock();
        let Some(known) = absent.get_mut(workspace) else { return };
        if !std::mem::replace(&mut known.is_missing, true) {
            tracing::error!(%workspace, %error, "the workspace's newest key is unavailable: without a key, its local replicas write no checkpoints and keep their log");
        }
        show_missing(&absent);
    }

    fn forget_absence(&self, workspace: &WorkspaceId) {
        let mut absent = self.absent.lock();
        absent.remove(workspace);
        show_missing(&absent);
    }

    /// Whether the newest key of a workspace with replicas here is not here.
    fn is_absent(&self, workspace: &WorkspaceId) -> bool {
        self.absent.lock().contains_key(workspace)
    }

    /// Whether no key of the workspace is here and whoever was asked has not answered yet: it may come at any moment.
    #[must_use]
    pub fn is_awaited(&self, workspace: &WorkspaceId) -> bool {
        self.absent.lock().get(workspace).is_some_and(|absence| !absence.is_missing) && self.seal.keys_of(workspace) == 0
    }

    /// Whether no key of the workspace is here, and none can be had now.
    #[must_use]
    pub fn is_out_of_reach(&self, workspace: &WorkspaceId) -> bool {
        self.absent.lock().get(workspace).is_some_and(|absence| absence.is_missing) && self.seal.keys_of(workspace) == 0
    }

    /// Returns the workspaces for which [`NodeKeys::is_out_of_reach`] holds.
    #[must_use]
    pub fn missing(&self) -> Vec<String> {
        let absent = self.absent.lock();
        absent.iter().filter(|(id, absence)| absence.is_missing && self.seal.keys_of(id) == 0).map(|(id, _)| id.to_string()).collect()
    }

    /// Returns the number of workspaces whose last key probe failed.
    #[must_use]
    pub fn failed_probes(&self) -> usize {
        self.failed_probes.load(Ordering::Relaxed)
    }

    /// Resolves when there is an answer about a key that was asked for, also one since the last call.
    pub async fn answered(&self) {
        self.answers.notified().await;
    }

    /// Forgets the keys of a hidden workspace, but not those of another one with its ID.
    pub(crate) fn forget_incarnation(&self, record: &WorkspaceRecord) {
        let workspace = WorkspaceId::new(&record.id);
        if self.incarnations.lock().get(&workspace) == Some(&record.placement_key) {
            self.forget_workspace(&workspace);
        }
    }

    /// Forgets the keys of a workspace that has nothing here any more.
    pub fn forget_workspace(&self, workspace: &WorkspaceId) {
        if workspace.as_str() == NO_WORKSPACE {
            return;
        }
        self.forget_absence(workspace);
        self.seal.forget_workspace(workspace);
        self.incarnations.lock().remove(workspace);
    }
}

fn show_missing(absent: &BTreeMap<WorkspaceId, Absence>) {
    metrics::set_workspaces_without_key(absent.values().filter(|absence| absence.is_missing).count());
}

/// Generates a data key.
#[must_use]
pub fn random_key() -> DataKey {
    DataKey::new(rand::rng().random::<[u8; KEY_BYTES]>())
}

fn random_nonce() -> [u8; WRAP_NONCE_BYTES] {
    rand::rng().random()
}

#[cfg(test)]
mod tests;
