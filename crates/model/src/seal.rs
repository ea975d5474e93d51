//! The one pair of functions through which every value of both databases goes, Raft payloads included.
//!
//! Without keys every value keeps its bytes behind a version byte. With keys it is AES-256-GCM:
//!
//! ```text
//! header (see `header`) | ciphertext | tag (16 bytes)
//! ```
//!
//! The key is derived from a data key, the store and the boot that sealed the value; the nonce is a counter of the boot. So a nonce
//! repeats only if a random boot number of 64 bits does. The tag also covers the header and the whole [`SealContext`].
//!
//! A workspace gets another data key from time to time: the newest seals, the older ones go on opening what they sealed.

mod header;
mod key;
mod rings;

#[cfg(test)]
mod tests;

pub use key::{DataKey, KEY_BYTES, KeyError, KeyProvider, WRAP_NONCE_BYTES};

use crate::ids::{ShardId, StoreId, WorkspaceId};
use header::{FIRST_KEY, Header, IDENTITY, LATER_KEY};
use parking_lot::RwLock;
use ring::aead::{Aad, NONCE_LEN, Nonce};
use ring::hmac;
use rings::{KeyRing, Rings};
use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Whose key seals a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SealClass<'a> {
    /// Nobody's: records of the node and state of the meta group, which opening everything else begins with.
    Readable,
    /// The store's: the log, under a key of each boot.
    Store,
    /// The workspace's: everything of its shards.
    Workspace(&'a WorkspaceId),
}

/// What a sealed value is bound to: moving it elsewhere must not open.
#[derive(Clone, Copy, Debug)]
pub struct SealContext<'a> {
    /// Column family that holds the value.
    pub column_family: &'static str,
    /// Cluster-wide shard, not the node-local number.
    pub shard: ShardId,
    /// Key without its node-local prefix, so that snapshots and moves can re-key.
    pub key: &'a [u8],
    /// Whose key seals it.
    pub class: SealClass<'a>,
}

/// Why a value could not be sealed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The workspace's key is not here.
    #[error("the key of workspace {0} is not available")]
    NoKey(WorkspaceId),
    /// The value is too large for the cipher, or every nonce is used up.
    #[error("the cipher refused the value")]
    Cipher,
}

/// Why a stored value could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The value has no version byte.
    #[error("sealed value is empty")]
    Empty,
    /// The value was written by a binary that knows more, or without keys where there must be some, or the reverse.
    #[error("sealed value has unexpected version {0}")]
    UnknownVersion(u8),
    /// The header ends early.
    #[error("sealed value has a damaged header")]
    Header,
    /// The workspace's key is not here.
    #[error("the key of workspace {0} is not available")]
    NoKey(WorkspaceId),
    /// The log's key of that boot is not here.
    #[error("the key of boot {0:016x} is not available")]
    NoBoot(u64),
    /// The value, or the place it was found at, is not what was sealed.
    #[error("sealed value does not belong here or is damaged")]
    Refused,
}

/// What a store brings to seal with.
#[derive(Clone, Debug)]
pub struct StoreKeys {
    /// The store.
    pub store: StoreId,
    /// Random number of this boot.
    pub boot: u64,
    /// Keys of the boots whose log may still be there, this boot's included.
    pub boots: BTreeMap<u64, DataKey>,
}

/// Seals and opens stored values; clones share their keys.
#[derive(Clone, Default)]
pub struct Seal(Arc<Inner>);

#[derive(Default)]
struct Inner {
    keys: Option<Keys>,
    /// Keys of workspaces; none where a workspace has a key that this node cannot get.
    workspaces: RwLock<HashMap<WorkspaceId, Option<Arc<Rings>>>>,
    has_used_fallback: AtomicBool,
}

struct Keys {
    store: StoreId,
    boot: u64,
    counter: AtomicU64,
    boots: BTreeMap<u64, KeyRing>,
}

impl fmt::Debug for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seal").field("encrypts", &self.encrypts()).finish_non_exhaustive()
    }
}

impl Seal {
    /// Makes the sealer that keeps values readable.
    #[must_use]
    pub fn identity() -> Self {
        Self::default()
    }

    /// Makes the sealer that encrypts. `keys.boot` must be fresh and random: it keeps nonces apart.
    #[must_use]
    pub fn encrypting(keys: StoreKeys) -> Self {
        let StoreKeys { store, boot, boots } = keys;
        let boots = boots.into_iter().map(|(number, data)| (number, KeyRing::new(data, store, number))).collect();
        Self(Arc::new(Inner { keys: Some(Keys { store, boot, counter: AtomicU64::new(0), boots }), ..Inner::default() }))
    }

    /// Whether values are encrypted.
    #[must_use]
    pub fn encrypts(&self) -> bool {
        self.0.keys.is_some()
    }

    /// Takes a workspace's data keys by their numbers, in the place of those it had. Values of a workspace whose keys are not known are
    /// neither sealed nor opened.
    pub fn add_workspace(&self, workspace: WorkspaceId, data_keys: impl IntoIterator<Item = DataKey>) {
        let rings = self.0.keys.as_ref().and_then(|keys| Rings::new(data_keys, keys.store, keys.boot)).map(Arc::new);
        self.0.workspaces.write().insert(workspace, rings);
    }

    /// Gives a workspace one data key that seals, and `fallbacks` that open what they have sealed in its place.
    ///
    /// It does nothing without encryption. The workspace must not use [`Seal::label_hash`], which would change with the key.
    pub fn set_replaceable_key(&self, workspace: WorkspaceId, key: DataKey, fallbacks: Vec<DataKey>) {
        let Some(keys) = &self.0.keys else { return };
        let mut rings = Rings::new([key], keys.store, keys.boot);
        if let Some(rings) = &mut rings {
            rings.fallbacks = fallbacks.into_iter().map(|key| KeyRing::new(key, keys.store, keys.boot)).collect();
        }
        self.0.workspaces.write().insert(workspace, rings.map(Arc::new));
    }

    /// Whether a value has needed a fallback key since the last call.
    #[must_use]
    pub fn take_fallback_use(&self) -> bool {
        self.0.has_used_fallback.swap(false, Ordering::Relaxed)
    }

    /// Notes that a workspace has a key which this node cannot get: nothing of it may be written in the clear instead.
    pub fn lock_workspace(&self, workspace: WorkspaceId) {
        self.0.workspaces.write().insert(workspace, None);
    }

    /// Forgets the key of a workspace that is no more.
    pub fn forget_workspace(&self, workspace: &WorkspaceId) {
        self.0.workspaces.write().remove(workspace);
    }

    /// Whether values of the workspace can be sealed and opened.
    #[must_use]
    pub fn serves_workspace(&self, workspace: &WorkspaceId) -> bool {
        self.workspace(workspace).is_ok()
    }

    /// How many data keys of the workspace are here.
    #[must_use]
    pub fn keys_of(&self, workspace: &WorkspaceId) -> usize {
        self.workspace(workspace).ok().flatten().map_or(0, |rings| rings.count())
    }

    /// The data keys of the workspace by their numbers, for data outside the databases. Empty without encryption, and `None` if they are
    /// not here.
    #[must_use]
    pub fn data_keys(&self, workspace: &WorkspaceId) -> Option<Vec<DataKey>> {
        Some(self.workspace(workspace).ok()?.map_or_else(Vec::new, |rings| rings.data_keys()))
    }

    /// The workspace's keys; `None` keeps its values readable.
    fn workspace(&self, id: &WorkspaceId) -> Result<Option<Arc<Rings>>, ()> {
        match (self.0.workspaces.read().get(id), self.encrypts()) {
            (Some(Some(rings)), true) => Ok(Some(Arc::clone(rings))),
            (None, false) => Ok(None),
            _ => Err(()),
        }
    }

    /// Hides a hash of labels that becomes part of a key on disk: without the workspace's key nobody can try labels out.
    ///
    /// # Errors
    /// [`SealError::NoKey`].
    pub fn label_hash(&self, class: SealClass<'_>, hash: u128) -> Result<u128, SealError> {
        let SealClass::Workspace(id) = class else { return Ok(hash) };
        let Some(rings) = self.workspace(id).map_err(|()| SealError::NoKey(id.clone()))? else { return Ok(hash) };
        let tag = hmac::sign(&rings.first.hashes, &hash.to_le_bytes());
        let (bytes, _) = tag.as_ref().split_first_chunk::<16>().ok_or(SealError::Cipher)?;
        Ok(u128::from_le_bytes(*bytes))
    }

    /// Appends the sealed form of `value` to `out`.
    ///
    /// # Errors
    /// The key is not available; `out` is then as it was.
    pub fn seal(&self, context: SealContext<'_>, value: &[u8], out: &mut Vec<u8>) -> Result<(), SealError> {
        let shared;
        let sealing = match (context.class, &self.0.keys) {
            (SealClass::Store, Some(keys)) => Some((0, keys.boots.get(&keys.boot).ok_or(SealError::Cipher)?)),
            (SealClass::Readable, _) | (SealClass::Store, None) => None,
            (SealClass::Workspace(id), _) => {
                shared = self.workspace(id).map_err(|()| SealError::NoKey(id.clone()))?;
                shared.as_deref().map(Rings::newest)
            }
        };
        let (Some((key, ring)), Some(keys)) = (sealing, &self.0.keys) else {
            out.reserve(value.len() + 1);
            out.push(IDENTITY);
            out.extend_from_slice(value);
            return Ok(());
        };
        let counter = keys.counter.fetch_add(1, Ordering::Relaxed);
        let begin = out.len();
        out.reserve(value.len() + 48);
        Header { key, store: keys.store.0, boot: keys.boot, counter }.put(out);
        let associated = associated_data(&out[begin..], context);
        let text = out.len();
        out.extend_from_slice(value);
        match ring.own.seal_in_place_separate_tag(nonce(counter), Aad::from(associated), &mut out[text..]) {
            Ok(tag) => {
                out.extend_from_slice(tag.as_ref());
                Ok(())
            }
            Err(_) => {
                out.truncate(begin);
                Err(SealError::Cipher)
            }
        }
    }

    /// Opens what [`Seal::seal`] wrote under the same context, here or on another store with the same workspace key.
    ///
    /// # Errors
    /// The value is damaged, was sealed elsewhere or with a key that is not here, or is of a version this binary does not know. A store
    /// that encrypts takes no readable value in place of a sealed one.
    pub fn open<'v>(&self, context: SealContext<'_>, sealed: &'v [u8]) -> Result<Cow<'v, [u8]>, OpenError> {
        let (&version, rest) = sealed.split_first().ok_or(OpenError::Empty)?;
        let is_plain = match context.class {
            SealClass::Readable => true,
            SealClass::Store => !self.encrypts(),
            SealClass::Workspace(id) => self.workspace(id).map_err(|()| OpenError::NoKey(id.clone()))?.is_none(),
        };
        match (version, is_plain, context.class) {
            (IDENTITY, true, _) => return Ok(Cow::Borrowed(rest)),
            (FIRST_KEY, false, _) | (LATER_KEY, false, SealClass::Workspace(_)) => {}
            _ => return Err(OpenError::UnknownVersion(version)),
        }
        let (header, length) = Header::read(sealed).ok_or(OpenError::Header)?;
        let (head, body) = sealed.split_at(length);
        let aad = associated_data(head, context);
        let plain = match (context.class, &self.0.keys) {
            (SealClass::Store, Some(keys)) => {
                let ring = keys.boots.get(&header.boot).ok_or(OpenError::NoBoot(header.boot))?;
                if header.store != keys.store.0 {
                    return Err(OpenError::Refused);
                }
                ring.open(&header, &aad, body)
            }
            (SealClass::Workspace(id), Some(_)) => {
                let rings = self.workspace(id).ok().flatten().ok_or_else(|| OpenError::NoKey(id.clone()))?;
                let ring = rings.get(header.key).ok_or_else(|| OpenError::NoKey(id.clone()))?;
                ring.open(&header, &aad, body).or_else(|| {
                    let plain = rings.fallbacks.iter().find_map(|ring| ring.open(&header, &aad, body))?;
                    self.0.has_used_fallback.store(true, Ordering::Relaxed);
                    Some(plain)
                })
            }
            _ => None,
        };
        plain.map(Cow::Owned).ok_or(OpenError::Refused)
    }

    /// Whether the key that sealed a value is here; opens nothing, and leaves damaged values to [`Seal::open`].
    ///
    /// # Errors
    /// [`OpenError::NoKey`].
    pub fn check_key(&self, class: SealClass<'_>, sealed: &[u8]) -> Result<(), OpenError> {
        let SealClass::Workspace(id) = class else { return Ok(()) };
        let missing = || OpenError::NoKey(id.clone());
        let Some(rings) = self.workspace(id).map_err(|()| missing())? else { return Ok(()) };
        let number = Header::read(sealed).map_or(0, |(header, _)| header.key);
        rings.get(number).map(|_| ()).ok_or_else(missing)
    }
}

/// The boot that sealed a value of the log; none if it is not encrypted.
#[must_use]
pub fn boot_of(sealed: &[u8]) -> Option<u64> {
    (sealed.first() == Some(&FIRST_KEY)).then(|| Header::read(sealed))?.map(|(header, _)| header.boot)
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[NONCE_LEN - 8..].copy_from_slice(&counter.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// Everything a value is bound to, each part with its length so that none runs into the next.
fn associated_data(header: &[u8], context: SealContext<'_>) -> Vec<u8> {
    let (class, workspace) = match context.class {
        SealClass::Readable => (0, ""),
        SealClass::Store => (1, ""),
        SealClass::Workspace(id) => (2, id.as_str()),
    };
    let mut out = Vec::with_capacity(96);
    out.push(class);
    out.extend_from_slice(&context.shard.0.to_le_bytes());
    for part in [header, workspace.as_bytes(), context.column_family.as_bytes(), context.key] {
        out.extend_from_slice(&(part.len() as u64).to_le_bytes());
        out.extend_from_slice(part);
    }
    out
}
