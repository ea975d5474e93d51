//! How many series carry each label pair of the head.

use super::{Index, Pair, Posting};
use crate::cardinality::{self, HeadCounts};
use crate::head::CowVec;
use roaring::RoaringBitmap;

/// The label pairs of the head with their series, as of one moment.
#[derive(Debug)]
pub(crate) struct CountedPairs {
    pairs: CowVec<Pair>,
    series: Vec<u64>,
    all: u64,
}

impl CountedPairs {
    /// What the shard tells of them, or of those of one label; see [`cardinality::write`].
    pub(crate) fn tell(&self, head: HeadCounts, label: Option<&str>, limit: usize, shards: usize) -> Vec<u8> {
        let pairs = self.pairs.iter().zip(&self.series).filter(|(_, series)| **series > 0);
        let pairs = pairs.filter_map(|(pair, series)| pair.as_ref().map(|(name, value)| (name.as_ref(), value.as_ref(), *series)));
        let pairs = pairs.filter(|(name, ..)| label.is_none_or(|label| label == *name));
        cardinality::write(pairs, self.all, head, limit, shards)
    }
}

impl Index {
    /// Counts the series of each pair; O(label pairs), whatever the number of series, and no text is copied.
    pub(crate) fn counted(&self) -> CountedPairs {
        let series = self.postings.iter().map(Posting::len).collect();
        CountedPairs { pairs: self.pairs.clone(), series, all: self.all.len() }
    }

    /// The same of some series; O(label pairs and series).
    pub(crate) fn counted_among(&self, among: &RoaringBitmap) -> CountedPairs {
        let series = self.postings.iter().map(|posting| posting.read().len_in(among)).collect();
        CountedPairs { pairs: self.pairs.clone(), series, all: among.len() }
    }

    /// Cuts the ascending IDs into up to `count` equal runs, and returns one ID of each run with the length of the run.
    pub(crate) fn sample(&self, count: u64) -> impl Iterator<Item = (u32, u64)> {
        let all = self.all.len();
        let runs = count.min(all);
        (0..runs).filter_map(move |run| {
            let start = run * all / runs;
            let length = (run + 1) * all / runs - start;
            // A fixed offset could fall into the rhythm in which a sender repeats its metrics.
            let rank = start + xxhash_rust::xxh3::xxh3_64(&run.to_le_bytes()) % length;
            Some((self.all.select(u32::try_from(rank).ok()?)?, length))
        })
    }

    /// Distinct values of a label; O(1).
    pub(crate) fn values_of(&self, name: &str) -> u64 {
        self.names.get(name).map_or(0, |values| values.len() as u64)
    }
}
