//! The keyed hashes by which the cache finds a series.

use crate::admit::AdmitLimits;
use crate::decode::ReferringSeries;
use model::labels::METRIC_NAME;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_secret};

/// Bytes of a secret that the hash takes.
const SECRET_BYTES: usize = 192;

/// The key of one workspace's entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    seed: u64,
    secret: Box<[u8; SECRET_BYTES]>,
}

impl Key {
    fn seed(hash_key: u64, limits: &AdmitLimits, rules: u64) -> u64 {
        let AdmitLimits {
            labels,
            label_name_bytes,
            label_value_bytes,
            shortened_value_bytes,
            labels_bytes,
            oldest_ms: _,
            allows_tenant_id: _,
        } = limits;
        let limits = [labels, label_name_bytes, label_value_bytes, shortened_value_bytes, labels_bytes].map(|limit| *limit as u64);
        let mut bytes = [0; 48];
        for (place, number) in bytes.chunks_exact_mut(8).zip(limits.into_iter().chain([rules])) {
            place.copy_from_slice(&number.to_le_bytes());
        }
        xxh3_64_with_seed(&bytes, hash_key)
    }

    /// Draws the key of a workspace; `rules` tells its rules from others.
    #[must_use]
    pub fn new(hash_key: u64, limits: &AdmitLimits, rules: u64) -> Self {
        let seed = Self::seed(hash_key, limits, rules);
        let mut secret = Box::new([0; SECRET_BYTES]);
        for (i, word) in secret.chunks_exact_mut(8).enumerate() {
            word.copy_from_slice(&xxh3_64_with_seed(&(i as u64).to_le_bytes(), seed).to_le_bytes());
        }
        Self { seed, secret }
    }

    /// Whether this is the key of the workspace under these limits and rules.
    #[must_use]
    pub fn is_of(&self, hash_key: u64, limits: &AdmitLimits, rules: u64) -> bool {
        self.seed == Self::seed(hash_key, limits, rules)
    }

    #[inline]
    pub(crate) fn hash(&self, labels: &[u8]) -> u128 {
        xxh3_128_with_secret(labels, self.secret.as_slice())
    }
}

/// Symbols of a request that are hashed: those of any sender in use; a request with more is read in full.
const SYMBOLS_MAX: usize = 1 << 16;
/// Ends the hashes of a series' symbols, so that no label bytes of version 1 are ever mistaken for them.
const OF_SYMBOLS: u8 = 2;

/// Keyed hashes of the symbols of one request of version 2.
#[derive(Debug, Default)]
pub struct SymbolHashes {
    hashes: Vec<u128>,
    /// The reference that names the metric.
    metric_name: Option<u64>,
    /// Hashes of the symbols of one series, one behind the other.
    series: Vec<u8>,
}

impl SymbolHashes {
    /// Hashes the symbols of a request; false if they are too many.
    pub fn hash(&mut self, key: &Key, symbols: &[&[u8]]) -> bool {
        self.hashes.clear();
        if symbols.len() > SYMBOLS_MAX {
            return false;
        }
        self.hashes.extend(symbols.iter().map(|symbol| key.hash(symbol)));
        self.metric_name = symbols.iter().position(|symbol| *symbol == METRIC_NAME.as_bytes()).map(|at| at as u64);
        true
    }

    /// The hash of a series and the reference to its metric's name (0, the empty text, if it has none); `None` if a reference leads
    /// nowhere or a name has no value.
    #[inline]
    pub(super) fn of_series(&mut self, key: &Key, series: &ReferringSeries<'_>) -> Option<(u128, u64)> {
        let Self { hashes, metric_name, series: bytes } = self;
        bytes.clear();
        let (mut count, mut metric, mut name, mut is_valid) = (0usize, 0, 0, true);
        let is_read = series.each_ref(|reference| {
            match usize::try_from(reference).ok().and_then(|reference| hashes.get(reference)) {
                Some(hash) => bytes.extend_from_slice(&hash.to_le_bytes()),
                None => is_valid = false,
            }
            if count.is_multiple_of(2) {
                name = reference;
            } else if Some(name) == *metric_name {
                metric = reference;
            }
            count += 1;
        });
        bytes.push(OF_SYMBOLS);
        (is_read && is_valid && count.is_multiple_of(2) && count > 0).then(|| (key.hash(bytes), metric))
    }
}
