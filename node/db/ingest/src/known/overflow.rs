//! The routed series for which the cache has no room, as a Bloom filter. Their labels are parsed each time, but not sent again.
//!
//! A false positive costs one more attempt, because the shard then asks for the labels.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// At this load, about 1 % of new series are false positives.
const SERIES_PER_WORD: usize = 5;
const BITS_PER_SERIES: u32 = 5;

#[derive(Debug)]
pub(super) struct OverflowFilter {
    words: Box<[AtomicU64]>,
    count: AtomicUsize,
}

impl OverflowFilter {
    pub(super) fn new(bytes: usize) -> Self {
        Self { words: (0..(bytes / size_of::<AtomicU64>()).max(1)).map(|_| AtomicU64::new(0)).collect(), count: AtomicUsize::new(0) }
    }

    fn word(&self, fp128: u128) -> &AtomicU64 {
        &self.words[(((fp128 >> 64) * self.words.len() as u128) >> 64) as usize]
    }

    fn mask(fp128: u128) -> u64 {
        (0..BITS_PER_SERIES).fold(0, |mask, bit| mask | 1 << ((fp128 >> (6 * bit)) % 64))
    }

    pub(super) fn contains(&self, fp128: u128) -> bool {
        !self.word(fp128).load(Relaxed) & Self::mask(fp128) == 0
    }

    /// Adds a series, unless the filter is full.
    pub(super) fn insert(&self, fp128: u128) {
        if !self.contains(fp128) && !self.is_full() {
            self.word(fp128).fetch_or(Self::mask(fp128), Relaxed);
            self.count.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.count.load(Relaxed) >= self.words.len() * SERIES_PER_WORD
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xxhash_rust::xxh3::xxh3_128;

    #[test]
    fn an_overfilled_filter_keeps_its_first_series_and_few_false_positives() {
        let filter = OverflowFilter::new(8000);
        let hash = |number: u32| xxh3_128(&number.to_le_bytes());
        (0..20_000).for_each(|number| filter.insert(hash(number)));
        assert!((0..5000).all(|number| filter.contains(hash(number))));
        assert!((20_000..30_000).filter(|number| filter.contains(hash(*number))).count() < 200);
    }
}
