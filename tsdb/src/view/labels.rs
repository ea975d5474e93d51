//! Builds the labels of series, with all names or only some.

use super::{BATCH_SERIES, BLOCK_CACHED_SERIES_MAX, ReadError, ReadView};
use crate::postings::Index;
use model::{Labels, Matcher};
use roaring::RoaringBitmap;

/// Slots of the cache of partial label sets; a power of two.
const CACHE_SLOTS: usize = 1024;
/// A read builds this many partial label sets before it creates the cache.
const UNCACHED_MAX: usize = 32;

impl ReadView {
    /// Visits the labels of series, in any order. Each batch takes the head's lock once and reads its stored records together.
    pub(super) fn each_labels(&self, sids: &RoaringBitmap, mut visit: impl FnMut(Labels)) -> Result<(), ReadError> {
        let caches_blocks = sids.len() <= BLOCK_CACHED_SERIES_MAX;
        let mut rest = sids.iter().peekable();
        while rest.peek().is_some() {
            let batch: Vec<u32> = rest.by_ref().take(BATCH_SERIES).collect();
            let mut absent = Vec::new();
            {
                let head = self.head()?;
                let index = self.shard.index.read();
                head.fetch_for_read(&batch, |_| false);
                for sid in batch {
                    match head.slot_of_sid(sid).and_then(|slot| head.series(slot)) {
                        Some(series) => visit(Labels::from_sorted(series.pairs.iter().filter_map(|pair| index.pair(pair)))),
                        None if self.store.lists_series(sid) => absent.push(sid),
                        None => return Err(ReadError::NoRecord { sid }),
                    }
                }
            }
            if !absent.is_empty() {
                self.store.identities(&absent, caches_blocks)?.into_iter().for_each(|(_, labels)| visit(labels));
            }
        }
        Ok(())
    }

    /// Returns those of `sids` that are in the head and satisfy all matchers.
    pub(super) fn satisfying(&self, sids: &RoaringBitmap, matchers: &[&Matcher]) -> RoaringBitmap {
        let (mut kept, mut rest) = (RoaringBitmap::new(), sids.iter().peekable());
        while rest.peek().is_some() {
            let batch: Vec<u32> = rest.by_ref().take(BATCH_SERIES).collect();
            let (head, index) = (self.shard.head.read(), self.shard.index.read());
            head.fetch_for_read(&batch, |_| false);
            let satisfies = |sid: &u32| {
                head.slot_of_sid(*sid).and_then(|slot| head.series(slot)).is_some_and(|series| {
                    let value_of = |name| index.pair_of(series.pairs, name).and_then(|pair| index.pair(pair)).map_or("", |pair| pair.1);
                    matchers.iter().all(|matcher| matcher.matches(value_of(&matcher.name)))
                })
            };
            kept.extend(batch.into_iter().filter(satisfies));
        }
        kept
    }
}

/// Builds label sets for one read.
#[derive(Debug, Default)]
pub(super) struct LabelReader<'a> {
    /// The sorted names of the labels to keep, or `None` for all.
    names: Option<&'a [String]>,
    /// Many series have the same partial label set, and share one copy of it.
    cache: Vec<Option<Labels>>,
    built: usize,
    kept: Vec<u32>,
}

impl<'a> LabelReader<'a> {
    pub(super) fn new(names: Option<&'a [String]>) -> Self {
        Self { names, ..Self::default() }
    }

    /// Returns the labels of the series with these pair numbers, which are in name order.
    pub(super) fn labels(&mut self, index: &Index, pairs: impl Iterator<Item = u32>) -> Labels {
        let Some(names) = self.names else { return Labels::from_sorted(pairs.filter_map(|pair| index.pair(pair))) };
        self.kept.clear();
        for (pair, (name, _)) in pairs.filter_map(|pair| Some((pair, index.pair(pair)?))) {
            if names.iter().any(|wanted| wanted == name) {
                self.kept.push(pair);
            } else if names.last().is_none_or(|last| last.as_bytes().first() < name.as_bytes().first()) {
                break;
            }
        }
        let texts = self.kept.iter().filter_map(|pair| index.pair(*pair));
        if self.cache.is_empty() {
            self.built += 1;
            if self.built <= UNCACHED_MAX {
                return Labels::from_sorted(texts);
            }
            self.cache.resize(CACHE_SLOTS, None);
        }
        let hash = self.kept.iter().fold(0_u32, |hash, pair| (hash ^ pair).wrapping_mul(0x9e37_79b1));
        let slot = &mut self.cache[(hash >> (u32::BITS - CACHE_SLOTS.ilog2())) as usize];
        // Pair numbers are reused, so the text decides.
        if slot.as_ref().is_none_or(|known| !known.iter().eq(texts.clone())) {
            *slot = Some(Labels::from_sorted(texts));
        }
        slot.clone().unwrap_or_default()
    }
}
