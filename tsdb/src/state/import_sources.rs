//! The minutes in which all stored samples of a series were imported from one HA replica.
//!
//! Stored samples do not name their replica. Without this state, the even and the odd samples of one replica would look like two replicas.
//! The state is bounded, and what it lacks is in `import_unknown`.
//!
//! ```text
//! record: hour i64 | log index u64 | first series ID n | last series ID n | replicas n, (replica u64 | foreign minutes n)*
//! ```

use super::import_unknown::{UnknownSources, read_sids};
use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use model::Timestamp;
use rangemap::RangeInclusiveMap;
use std::collections::BTreeMap;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// The ranges of series IDs of a shard. With more, the hours that were imported longest ago are forgotten.
const RANGES_MAX: usize = 1 << 16;
/// The replicas of a series in an hour. One more replaces the first.
const REPLICAS_MAX: usize = 4;

/// A set of the minutes of an hour, with a bit for each.
pub(crate) type Minutes = u64;

/// Returns the number of the hour that contains a timestamp.
pub(crate) fn hour_of(timestamp_ms: Timestamp) -> i64 {
    timestamp_ms.div_euclid(HOUR_MS)
}

/// Returns the first and the last timestamp of an hour.
fn times_of(hour: i64) -> (Timestamp, Timestamp) {
    (hour * HOUR_MS, (hour + 1) * HOUR_MS - 1)
}

/// Returns the minute of its hour that contains a timestamp.
pub(crate) fn minute_of(timestamp_ms: Timestamp) -> Minutes {
    1 << (timestamp_ms.rem_euclid(HOUR_MS) / MINUTE_MS)
}

/// A replica that has imported samples of a series in an hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) replica: u64,
    /// The minutes with samples that may be from elsewhere.
    pub(crate) foreign: Minutes,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Hour {
    /// The last entry that changed the ranges.
    log_index: u64,
    /// The sources by series ID.
    ranges: RangeInclusiveMap<u32, Vec<Source>>,
}

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportSources {
    hours: BTreeMap<i64, Hour>,
    /// Where `hours` is incomplete.
    pub(crate) unknown: UnknownSources,
}

impl ImportSources {
    /// Whether a replica of any series is known in an hour.
    pub(crate) fn has_hour(&self, hour: i64) -> bool {
        self.hours.contains_key(&hour)
    }

    /// Returns the replicas that have imported samples of a series in an hour, as far as they are known.
    pub(crate) fn of(&self, sid: u32, hour: i64) -> &[Source] {
        self.hours.get(&hour).and_then(|hour| hour.ranges.get(&sid)).map_or(&[], Vec::as_slice)
    }

    /// Records that a series got samples in `minutes` of an hour, from `sender` if that is a replica. Call [`Self::shrink`] at the end of
    /// the entry.
    pub(crate) fn add_samples(&mut self, sid: u32, hour: i64, minutes: Minutes, sender: Option<u64>, log_index: u64) {
        let mut sources = self.of(sid, hour).to_vec();
        sources.iter_mut().filter(|source| Some(source.replica) != sender).for_each(|source| source.foreign |= minutes);
        self.set(sid, hour, sources, log_index);
    }

    /// Adds or replaces a source of a series in an hour. Call [`Self::shrink`] at the end of the entry.
    pub(crate) fn add_source(&mut self, sid: u32, hour: i64, source: Source, log_index: u64) {
        let mut sources = self.of(sid, hour).to_vec();
        match sources.iter_mut().find(|known| known.replica == source.replica) {
            Some(known) => *known = source,
            None => sources.push(source),
        }
        if sources.len() > REPLICAS_MAX {
            self.unknown.add(Some(sources.remove(0).replica), sid..=sid, times_of(hour));
        }
        self.set(sid, hour, sources, log_index);
    }

    fn set(&mut self, sid: u32, hour: i64, sources: Vec<Source>, log_index: u64) {
        if self.of(sid, hour) != sources {
            let known = self.hours.entry(hour).or_default();
            known.log_index = log_index;
            known.ranges.insert(sid..=sid, sources);
        }
    }

    /// Forgets hours until the state is within its bound.
    pub(crate) fn shrink(&mut self) {
        let mut ranges: usize = self.hours.values().map(|hour| hour.ranges.len()).sum();
        if ranges <= RANGES_MAX {
            return;
        }
        let mut oldest_last: Vec<(u64, i64)> = self.hours.iter().map(|(number, hour)| (hour.log_index, *number)).collect();
        oldest_last.sort_unstable_by(|a, b| b.cmp(a));
        while ranges > RANGES_MAX
            && let Some((_, number)) = oldest_last.pop()
        {
            let hour = self.hours.remove(&number).unwrap_or_default();
            ranges -= hour.ranges.len();
            for (sids, sources) in hour.ranges {
                sources.iter().for_each(|source| self.unknown.add(Some(source.replica), sids.clone(), times_of(number)));
            }
        }
    }

    pub(crate) fn drop_before(&mut self, timestamp_ms: Timestamp) {
        self.hours = self.hours.split_off(&hour_of(timestamp_ms));
        self.unknown.drop_before(timestamp_ms);
    }

    pub(super) fn write(&self, mut record: impl FnMut(&[u8])) {
        for (number, Hour { log_index, ranges }) in &self.hours {
            for (sids, sources) in ranges.iter() {
                let mut out = [number.to_le_bytes(), log_index.to_le_bytes()].concat();
                put_varint(&mut out, u64::from(*sids.start()));
                put_varint(&mut out, u64::from(*sids.end()));
                put_varint(&mut out, sources.len() as u64);
                for Source { replica, foreign } in sources {
                    out.extend_from_slice(&replica.to_le_bytes());
                    put_varint(&mut out, *foreign);
                }
                record(&out);
            }
        }
    }

    pub(super) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let hour = self.hours.entry(i64::from_le_bytes(r.array()?)).or_default();
        hour.log_index = r.u64_le()?;
        let (sids, count) = (read_sids(r)?, r.varint_u32()?);
        let sources = (0..count).map(|_| Ok(Source { replica: r.u64_le()?, foreign: r.varint()? })).collect::<Result<_, Corruption>>()?;
        hour.ranges.insert(sids, sources);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ONE: Source = Source { replica: 1, foreign: 0 };

    #[test]
    fn record_has_golden_bytes() {
        let (mut sources, mut read, mut bytes) = (ImportSources::default(), ImportSources::default(), Vec::new());
        for sid in [3, 5, 4] {
            sources.add_source(sid, 1, Source { replica: 9, foreign: minute_of(HOUR_MS + 2 * MINUTE_MS) }, 2);
        }
        sources.write(|record| bytes.extend_from_slice(record));
        assert_eq!(bytes, [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 5, 1, 9, 0, 0, 0, 0, 0, 0, 0, 4]);
        read.read(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(read, sources);
    }

    #[test]
    fn the_hour_that_was_imported_longest_ago_is_forgotten() {
        let mut sources = ImportSources::default();
        sources.add_source(0, 7, ONE, 1);
        (0..RANGES_MAX as u32).for_each(|n| sources.add_source(2 * n, 6, ONE, 2));
        sources.shrink();
        assert_eq!([7, 6].map(|hour| sources.of(0, hour)), [&[][..], &[ONE]]);
        assert_eq!(
            [(1, 7), (1, 6), (2, 7)].map(|(replica, hour)| sources.unknown.contains(replica, 0, hour * HOUR_MS)),
            [true, false, false]
        );
        sources.drop_before(8 * HOUR_MS);
        assert_eq!(sources, ImportSources::default());
    }

    #[test]
    fn the_first_of_too_many_replicas_is_forgotten() {
        let mut sources = ImportSources::default();
        (0..5).for_each(|replica| sources.add_source(0, 0, Source { replica, foreign: 0 }, 1));
        assert_eq!(sources.of(0, 0).iter().map(|source| source.replica).collect::<Vec<_>>(), [1, 2, 3, 4]);
        assert_eq!([0, 1].map(|replica| sources.unknown.contains(replica, 0, 0)), [true, false]);
    }

    proptest! {
        #[test]
        fn ranges_equal_a_map(changes in prop::collection::vec((0u32..12, any::<bool>(), 0u64..4), 0..60)) {
            let (mut sources, mut model) = (ImportSources::default(), [None; 12]);
            for (sid, is_own, foreign) in changes {
                if is_own {
                    sources.add_source(sid, 0, Source { foreign, ..ONE }, 1);
                    model[sid as usize] = Some(foreign);
                } else {
                    sources.add_samples(sid, 0, foreign, None, 1);
                    model[sid as usize] = model[sid as usize].map(|before| before | foreign);
                }
            }
            prop_assert_eq!((0..12).map(|sid| sources.of(sid, 0).first().map(|source| source.foreign)).collect::<Vec<_>>(), model);
        }
    }
}
