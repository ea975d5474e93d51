//! The hours in which all stored samples of a series were imported from one named HA replica.
//!
//! Stored samples do not name their replica. Without this state, the even and the odd samples of one replica would look like two replicas.
//!
//! ```text
//! record: hour i64 | log index u64 | first series ID n | last series ID n | replica u64
//! ```

use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use model::Timestamp;
use std::collections::BTreeMap;

const HOUR_MS: i64 = 3_600_000;
/// The ranges of series IDs of a shard. With more, the hours that were imported longest ago are forgotten.
const RANGES_MAX: usize = 1 << 16;

/// Returns the number of the hour that contains a timestamp.
pub(crate) fn hour_of(timestamp_ms: Timestamp) -> i64 {
    timestamp_ms.div_euclid(HOUR_MS)
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Hour {
    /// The last entry that changed the ranges.
    log_index: u64,
    /// The last series ID and the replica of each range, by its first ID. Adjacent ranges have different replicas.
    ranges: BTreeMap<u32, (u32, u64)>,
}

impl Hour {
    fn range_of(&self, sid: u32) -> Option<(u32, u32, u64)> {
        let (first, (last, replica)) = self.ranges.range(..=sid).next_back()?;
        (sid <= *last).then_some((*first, *last, *replica))
    }

    fn remove(&mut self, sid: u32) {
        let Some((first, last, replica)) = self.range_of(sid) else { return };
        self.ranges.remove(&first);
        self.ranges.extend((first < sid).then(|| (first, (sid - 1, replica))));
        self.ranges.extend((sid < last).then(|| (sid + 1, (last, replica))));
    }

    /// Adds a series that is in no range.
    fn insert(&mut self, sid: u32, replica: u64) {
        let neighbor = |sid: Option<u32>| self.range_of(sid?).filter(|(_, _, other)| *other == replica);
        let (before, after) = (neighbor(sid.checked_sub(1)), neighbor(sid.checked_add(1)));
        if let Some((first, ..)) = after {
            self.ranges.remove(&first);
        }
        self.ranges.insert(before.map_or(sid, |(first, ..)| first), (after.map_or(sid, |(_, last, _)| last), replica));
    }
}

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportSources(BTreeMap<i64, Hour>);

impl ImportSources {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the replica of any series is known in an hour.
    pub(crate) fn has_hour(&self, hour: i64) -> bool {
        self.0.contains_key(&hour)
    }

    /// Returns the replica that all stored samples of a series in an hour are from, if that is known.
    pub(crate) fn replica(&self, sid: u32, hour: i64) -> Option<u64> {
        self.0.get(&hour)?.range_of(sid).map(|(.., replica)| replica)
    }

    /// Sets what [`Self::replica`] returns. Call [`Self::shrink`] at the end of the entry.
    pub(crate) fn set(&mut self, sid: u32, hour: i64, replica: Option<u64>, log_index: u64) {
        if self.replica(sid, hour) == replica {
            return;
        }
        let known = self.0.entry(hour).or_default();
        known.log_index = log_index;
        known.remove(sid);
        if let Some(replica) = replica {
            known.insert(sid, replica);
        }
        if known.ranges.is_empty() {
            self.0.remove(&hour);
        }
    }

    /// Forgets hours until the state is within its bound.
    pub(crate) fn shrink(&mut self) {
        let mut ranges: usize = self.0.values().map(|hour| hour.ranges.len()).sum();
        if ranges <= RANGES_MAX {
            return;
        }
        let mut oldest_last: Vec<(u64, i64)> = self.0.iter().map(|(number, hour)| (hour.log_index, *number)).collect();
        oldest_last.sort_unstable_by(|a, b| b.cmp(a));
        while ranges > RANGES_MAX
            && let Some((_, number)) = oldest_last.pop()
        {
            ranges -= self.0.remove(&number).map_or(0, |hour| hour.ranges.len());
        }
    }

    pub(crate) fn drop_before(&mut self, timestamp_ms: Timestamp) {
        self.0 = self.0.split_off(&hour_of(timestamp_ms));
    }

    pub(super) fn write(&self, mut record: impl FnMut(&[u8])) {
        for (number, Hour { log_index, ranges }) in &self.0 {
            for (first, (last, replica)) in ranges {
                let mut out = [number.to_le_bytes(), log_index.to_le_bytes()].concat();
                put_varint(&mut out, u64::from(*first));
                put_varint(&mut out, u64::from(*last));
                out.extend_from_slice(&replica.to_le_bytes());
                record(&out);
            }
        }
    }

    pub(super) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let hour = self.0.entry(i64::from_le_bytes(r.array()?)).or_default();
        hour.log_index = r.u64_le()?;
        hour.ranges.insert(r.varint_u32()?, (r.varint_u32()?, r.u64_le()?));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn record_has_golden_bytes() {
        let (mut sources, mut read, mut bytes) = (ImportSources::default(), ImportSources::default(), Vec::new());
        for sid in [3, 5, 4] {
            sources.set(sid, 1, Some(9), 2);
        }
        sources.write(|record| bytes.extend_from_slice(record));
        assert_eq!(bytes, [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 5, 9, 0, 0, 0, 0, 0, 0, 0]);
        read.read(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(read, sources);
    }

    #[test]
    fn the_hour_that_was_imported_longest_ago_is_forgotten() {
        let mut sources = ImportSources::default();
        sources.set(0, 7, Some(1), 1);
        (0..RANGES_MAX as u32).for_each(|n| sources.set(2 * n, 6, Some(1), 2));
        sources.shrink();
        assert_eq!([7, 6].map(|hour| sources.replica(0, hour)), [None, Some(1)]);
        sources.drop_before(7 * HOUR_MS);
        assert!(sources.is_empty());
    }

    proptest! {
        #[test]
        fn ranges_equal_a_map(changes in prop::collection::vec((0u32..12, prop::option::of(0u64..2)), 0..60)) {
            let (mut sources, mut model) = (ImportSources::default(), [None; 12]);
            for (sid, replica) in changes {
                sources.set(sid, 0, replica, 1);
                model[sid as usize] = replica;
            }
            prop_assert_eq!((0..12).map(|sid| sources.replica(sid, 0)).collect::<Vec<_>>(), model);
        }
    }
}
