//! Data keys in use, with what is derived from them.

use super::key::{self, DataKey};
use super::{Header, nonce};
use crate::ids::StoreId;
use parking_lot::RwLock;
use ring::aead::{Aad, LessSafeKey};
use ring::hmac;
use std::collections::HashMap;

/// Derived keys that are kept for each data key; more stores and boots than that are derived again when met.
pub(super) const DERIVED_MAX: usize = 256;

/// A data key and what was derived from it.
pub(super) struct KeyRing {
    data: DataKey,
    /// The store and the boot that seal with it here.
    here: (u64, u64),
    pub(super) own: LessSafeKey,
    pub(super) hashes: hmac::Key,
    others: RwLock<HashMap<(u64, u64), LessSafeKey>>,
}

impl KeyRing {
    pub(super) fn new(data: DataKey, StoreId(store): StoreId, boot: u64) -> Self {
        let hashes = hmac::Key::new(hmac::HMAC_SHA256, &*data.derive(&[b"label hashes"]));
        Self { own: derive(&data, store, boot), here: (store, boot), hashes, others: RwLock::default(), data }
    }

    /// Decrypts what any store with this data key sealed.
    pub(super) fn open(&self, header: &Header, aad: &[u8], body: &[u8]) -> Option<Vec<u8>> {
        let origin = (header.store, header.boot);
        if origin == self.here {
            return decrypt(&self.own, header.counter, aad, body);
        }
        let kept = self.others.read().get(&origin).cloned();
        if let Some(key) = kept {
            return decrypt(&key, header.counter, aad, body);
        }
        let key = derive(&self.data, header.store, header.boot);
        // Only what opened something is kept: damaged headers must not push others out.
        let plain = decrypt(&key, header.counter, aad, body)?;
        let mut others = self.others.write();
        if others.len() >= DERIVED_MAX {
            others.clear();
        }
        others.insert(origin, key);
        Some(plain)
    }
}

fn derive(data: &DataKey, store: u64, boot: u64) -> LessSafeKey {
    key::cipher(&data.derive(&[b"values", &store.to_le_bytes(), &boot.to_le_bytes()]))
}

fn decrypt(key: &LessSafeKey, counter: u64, aad: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let mut plain = body.to_vec();
    let length = key.open_in_place(nonce(counter), Aad::from(aad), &mut plain).ok()?.len();
    plain.truncate(length);
    Some(plain)
}

/// All data keys of a workspace.
pub(super) struct Rings {
    /// The first one also hides the hashes of labels, which stand in keys on disk and are never written anew.
    pub(super) first: KeyRing,
    later: Vec<KeyRing>,
    /// Keys that may have sealed a value in the place of the first. They only open.
    pub(super) fallbacks: Vec<KeyRing>,
}

impl Rings {
    /// Takes the data keys by their numbers; none makes none.
    pub(super) fn new(keys: impl IntoIterator<Item = DataKey>, store: StoreId, boot: u64) -> Option<Self> {
        let mut rings = keys.into_iter().map(|key| KeyRing::new(key, store, boot));
        let first = rings.next()?;
        Some(Self { first, later: rings.collect(), fallbacks: Vec::new() })
    }

    /// How many there are.
    pub(super) fn count(&self) -> usize {
        self.later.len() + 1
    }

    /// The data keys by their numbers.
    pub(super) fn data_keys(&self) -> Vec<DataKey> {
        std::iter::once(&self.first).chain(&self.later).map(|ring| ring.data.clone()).collect()
    }

    /// The key for new values, and its number.
    pub(super) fn newest(&self) -> (u64, &KeyRing) {
        self.later.last().map_or((0, &self.first), |newest| (self.later.len() as u64, newest))
    }

    pub(super) fn get(&self, number: u64) -> Option<&KeyRing> {
        match number.checked_sub(1) {
            None => Some(&self.first),
            Some(at) => self.later.get(usize::try_from(at).ok()?),
        }
    }
}
