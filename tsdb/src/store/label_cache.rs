//! Reads the labels of stored series for queries, through a cache of single series.
//!
//! Records are stored in the order in which series were created, so a selector needs only a few records of each block. Caching these
//! blocks would take many times the size of the labels, and would evict the samples and indexes of other queries.

use super::series::SeriesRecord;
use super::view::StoreView;
use crate::error::StoreError;
use crate::keys::{Family, SeriesKey};
use model::Labels;
use model::lru::ByteLru;
use parking_lot::Mutex;

/// The approximate size of an entry without its labels.
const ENTRY_BYTES: usize = 176;

/// The metric number and the labels of a series.
pub(super) type Identity = (u32, Labels);

/// The identities of recently read series of all shards of a node, by dataset number and series ID. An identity never changes, and
/// neither number is reused.
#[derive(Debug)]
pub(crate) struct LabelCache(Mutex<ByteLru<(u32, u32), Identity>>);

impl LabelCache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(ByteLru::new(bytes_max as u64)))
    }

    /// Returns the bytes in use.
    pub(crate) fn bytes(&self) -> usize {
        self.0.lock().bytes() as usize
    }

    /// Removes the series of a dataset. Visits every entry.
    pub(super) fn remove(&self, local: u32) {
        self.0.lock().retain(|key| key.0 != local);
    }
}

impl StoreView {
    /// Returns the identities of listed series, in the order of `sids`. Blocks that are read enter the block cache only if
    /// `caches_blocks` is true.
    pub(crate) fn identities(&self, sids: &[u32], caches_blocks: bool) -> Result<Vec<Identity>, StoreError> {
        let (local, LabelCache(cache)) = (self.dataset.local, self.dataset.engine().labels());
        let mut found: Vec<Option<Identity>> = {
            let mut cache = cache.lock();
            sids.iter().map(|sid| cache.get(&(local, *sid)).cloned()).collect()
        };
        let missed: Vec<usize> = (0..sids.len()).filter(|at| found[*at].is_none()).collect();
        let keys: Vec<_> = missed.iter().map(|at| SeriesKey { local, sid: sids[*at] }.encode()).collect();
        let records = self.dataset.get_many_with(Family::Series, &keys, caches_blocks, SeriesRecord::decode)?;
        let mut cache = cache.lock();
        for ((at, key), record) in missed.into_iter().zip(&keys).zip(records) {
            let SeriesRecord { metric, labels, .. } =
                record.ok_or_else(|| StoreError::Missing { family: Family::Series.name(), key: key.to_vec() })?;
            cache.insert((local, sids[at]), (metric, labels.clone()), (ENTRY_BYTES + labels.heap_bytes()) as u64);
            found[at] = Some((metric, labels));
        }
        Ok(found.into_iter().flatten().collect())
    }
}
