//! What splitting one request leaves for the next: buffers, and what is drawn from a workspace's keys.

use super::SplitRules;
use super::parts::Identified;
use crate::decode::LabelBytes;
use crate::known::{Key, SymbolHashes};
use model::hash::PlacementHasher;
use tsdb::rows::push_label;
use xxhash_rust::xxh3::xxh3_128_with_seed;

/// Ends each name and each value in the bytes that identify a series, as in `model::hash`.
const SEPARATOR: u8 = 0xff;
/// Bytes a buffer keeps between requests.
const KEPT_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Scratch {
    hash_key: u64,
    hasher: PlacementHasher,
    identity: Vec<u8>,
    region: Vec<u8>,
    /// The key of known series that the request before needed.
    pub(super) known_key: Option<Key>,
    pub(super) symbol_hashes: SymbolHashes,
}

impl Default for Scratch {
    fn default() -> Self {
        Self {
            hash_key: 0,
            hasher: PlacementHasher::new(0),
            identity: Vec::new(),
            region: Vec::new(),
            known_key: None,
            symbol_hashes: SymbolHashes::default(),
        }
    }
}

impl Scratch {
    /// Begins a request, and returns the key of its series in the series cache.
    pub(super) fn begin(&mut self, rules: &SplitRules<'_>) -> Key {
        let hash_key = rules.hash_key;
        self.prepare(hash_key);
        let key = self.known_key.take().filter(|key| key.is_of(hash_key, rules.admit, rules.fingerprint()));
        key.unwrap_or_else(|| Key::new(hash_key, rules.admit, rules.fingerprint()))
    }

    /// Begins a request of the workspace with this key.
    pub(super) fn prepare(&mut self, hash_key: u64) {
        if self.hash_key != hash_key {
            self.hash_key = hash_key;
            self.hasher = PlacementHasher::new(hash_key);
        }
        for buffer in [&mut self.identity, &mut self.region] {
            buffer.clear();
            buffer.shrink_to(KEPT_BYTES);
        }
    }

    /// Hashes the labels of a series and lays them out as rows have them.
    pub(super) fn identify(&mut self, ordinal: u32, labels: &[LabelBytes<'_>]) -> Identified<'_> {
        self.identity.clear();
        self.region.clear();
        for (name, value) in labels {
            self.hasher.label(name, value);
            self.identity.extend_from_slice(name);
            self.identity.push(SEPARATOR);
            self.identity.extend_from_slice(value);
            self.identity.push(SEPARATOR);
            push_label(&mut self.region, name, value);
        }
        let fp128 = xxh3_128_with_seed(&self.identity, self.hash_key);
        Identified { ordinal, fp128, placement: self.hasher.finish(), region: &self.region, twin: 0 }
    }
}
