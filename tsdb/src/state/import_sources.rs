//! The minutes in which all stored samples of a series were imported from one HA replica.
//!
//! Stored samples do not name their replica. Without this state, the even and the odd samples of one replica would look like two replicas.
//! The state is bounded, so it also has the hours in which it is incomplete.
//!
//! ```text
//! source:  hour i64 | log index u64 | first series ID n | last series ID n | replicas n, (replica u64 | foreign minutes n)*
//! unknown: first hour i64 | last hour i64 | next series ID n | has replica u8 | replica u64?
//! ```

use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use model::Timestamp;
use std::collections::BTreeMap;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
/// The ranges of series IDs of a shard. With more, the hours that were imported longest ago are forgotten.
const RANGES_MAX: usize = 1 << 16;
/// The replicas of a series in an hour. One more replaces the first.
const REPLICAS_MAX: usize = 4;
/// The replicas that have their own range of unknown hours. Those of further ones count for all replicas.
const UNKNOWN_REPLICAS_MAX: usize = 1024;

/// A set of the minutes of an hour, with a bit for each.
pub(crate) type Minutes = u64;

/// Returns the number of the hour that contains a timestamp.
pub(crate) fn hour_of(timestamp_ms: Timestamp) -> i64 {
    timestamp_ms.div_euclid(HOUR_MS)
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
    /// The last series ID and the sources of each range, by its first ID. Adjacent ranges have different sources.
    ranges: BTreeMap<u32, (u32, Vec<Source>)>,
}

impl Hour {
    fn range_of(&self, sid: u32) -> Option<(u32, u32, &[Source])> {
        let (first, (last, sources)) = self.ranges.range(..=sid).next_back()?;
        (sid <= *last).then_some((*first, *last, sources))
    }

    fn remove(&mut self, sid: u32) {
        let Some((first, ..)) = self.range_of(sid) else { return };
        let Some((last, sources)) = self.ranges.remove(&first) else { return };
        self.ranges.extend((first < sid).then(|| (first, (sid - 1, sources.clone()))));
        self.ranges.extend((sid < last).then(|| (sid + 1, (last, sources))));
    }

    /// Adds a series that is in no range.
    fn insert(&mut self, sid: u32, sources: Vec<Source>) {
        let neighbor = |sid: Option<u32>| self.range_of(sid?).filter(|(.., other)| *other == sources).map(|(first, last, _)| (first, last));
        let (before, after) = (neighbor(sid.checked_sub(1)), neighbor(sid.checked_add(1)));
        if let Some((first, _)) = after {
            self.ranges.remove(&first);
        }
        self.ranges.insert(before.map_or(sid, |(first, _)| first), (after.map_or(sid, |(_, last)| last), sources));
    }
}

/// A range of hours of the series with IDs below `next_sid`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Unknown {
    first: i64,
    last: i64,
    next_sid: u32,
}

/// See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ImportSources {
    hours: BTreeMap<i64, Hour>,
    /// Where a replica may have stored samples that `hours` does not show. `None` stands for any replica.
    unknown: BTreeMap<Option<u64>, Unknown>,
}

impl ImportSources {
    /// Whether a replica of any series is known in an hour.
    pub(crate) fn has_hour(&self, hour: i64) -> bool {
        self.hours.contains_key(&hour)
    }

    /// Returns the replicas that have imported samples of a series in an hour, as far as they are known.
    pub(crate) fn of(&self, sid: u32, hour: i64) -> &[Source] {
        self.hours.get(&hour).and_then(|hour| hour.range_of(sid)).map_or(&[], |(.., sources)| sources)
    }

    /// Whether stored samples of a series in an hour may be of `replica`, although [`Self::of`] does not say so.
    pub(crate) fn is_unknown(&self, replica: u64, (sid, hour): (u32, i64)) -> bool {
        let mut ranges = [Some(replica), None].into_iter().filter_map(|key| self.unknown.get(&key));
        ranges.any(|unknown| sid < unknown.next_sid && (unknown.first..=unknown.last).contains(&hour))
    }

    /// Records that the series below `next_sid` may have samples of any replica in a range of time.
    pub(crate) fn add_unknown(&mut self, (first_ms, last_ms): (Timestamp, Timestamp), next_sid: u32) {
        self.forget(None, Unknown { first: hour_of(first_ms), last: hour_of(last_ms), next_sid });
    }

    fn forget(&mut self, replica: Option<u64>, more: Unknown) {
        let has_room = self.unknown.len() < UNKNOWN_REPLICAS_MAX || self.unknown.contains_key(&replica);
        let all = self.unknown.entry(replica.filter(|_| has_room)).or_insert(more);
        *all = Unknown { first: all.first.min(more.first), last: all.last.max(more.last), next_sid: all.next_sid.max(more.next_sid) };
    }

    /// Records that a replica of the series up to `sid` is no longer known in an hour.
    fn forget_hour(&mut self, replica: u64, (sid, hour): (u32, i64)) {
        self.forget(Some(replica), Unknown { first: hour, last: hour, next_sid: sid.saturating_add(1) });
    }

    /// Records that a series got samples in `minutes` of an hour, from `sender` if that is a replica. Call [`Self::shrink`] at the end of
    /// the entry.
    pub(crate) fn add_samples(&mut self, (sid, hour): (u32, i64), minutes: Minutes, sender: Option<u64>, log_index: u64) {
        let mut sources = self.of(sid, hour).to_vec();
        sources.iter_mut().filter(|source| Some(source.replica) != sender).for_each(|source| source.foreign |= minutes);
        self.set((sid, hour), sources, log_index);
    }

    /// Adds or replaces a source of a series in an hour. Call [`Self::shrink`] at the end of the entry.
    pub(crate) fn add_source(&mut self, (sid, hour): (u32, i64), source: Source, log_index: u64) {
        let mut sources = self.of(sid, hour).to_vec();
        match sources.iter_mut().find(|known| known.replica == source.replica) {
            Some(known) => *known = source,
            None => sources.push(source),
        }
        if sources.len() > REPLICAS_MAX {
            self.forget_hour(sources.remove(0).replica, (sid, hour));
        }
        self.set((sid, hour), sources, log_index);
    }

    fn set(&mut self, (sid, hour): (u32, i64), sources: Vec<Source>, log_index: u64) {
        if self.of(sid, hour) != sources {
            let known = self.hours.entry(hour).or_default();
            known.log_index = log_index;
            known.remove(sid);
            known.insert(sid, sources);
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
            for (last_sid, sources) in hour.ranges.values() {
                sources.iter().for_each(|source| self.forget_hour(source.replica, (*last_sid, number)));
            }
        }
    }

    pub(crate) fn drop_before(&mut self, timestamp_ms: Timestamp) {
        self.hours = self.hours.split_off(&hour_of(timestamp_ms));
        self.unknown.retain(|_, unknown| unknown.last >= hour_of(timestamp_ms));
    }

    pub(super) fn write(&self, mut record: impl FnMut(&[u8])) {
        for (number, Hour { log_index, ranges }) in &self.hours {
            for (first, (last, sources)) in ranges {
                let mut out = [number.to_le_bytes(), log_index.to_le_bytes()].concat();
                put_varint(&mut out, u64::from(*first));
                put_varint(&mut out, u64::from(*last));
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
        let (first, last, count) = (r.varint_u32()?, r.varint_u32()?, r.varint_u32()?);
        let sources = (0..count).map(|_| Ok(Source { replica: r.u64_le()?, foreign: r.varint()? })).collect::<Result<_, Corruption>>()?;
        hour.ranges.insert(first, (last, sources));
        Ok(())
    }

    pub(super) fn write_unknown(&self, mut record: impl FnMut(&[u8])) {
        for (replica, Unknown { first, last, next_sid }) in &self.unknown {
            let mut out = [first.to_le_bytes(), last.to_le_bytes()].concat();
            put_varint(&mut out, u64::from(*next_sid));
            out.push(u8::from(replica.is_some()));
            out.extend(replica.iter().flat_map(|replica| replica.to_le_bytes()));
            record(&out);
        }
    }

    pub(super) fn read_unknown(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let unknown = Unknown { first: i64::from_le_bytes(r.array()?), last: i64::from_le_bytes(r.array()?), next_sid: r.varint_u32()? };
        let replica = if r.u8()? == 0 { None } else { Some(r.u64_le()?) };
        self.unknown.insert(replica, unknown);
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
            sources.add_source((sid, 1), Source { replica: 9, foreign: minute_of(HOUR_MS + 2 * MINUTE_MS) }, 2);
        }
        sources.write(|record| bytes.extend_from_slice(record));
        assert_eq!(bytes, [1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 5, 1, 9, 0, 0, 0, 0, 0, 0, 0, 4]);
        read.read(&mut Reader::new(&bytes)).unwrap();
        assert_eq!(read, sources);
    }

    #[test]
    fn unknown_hours_have_golden_bytes() {
        let (mut sources, mut read, mut records) = (ImportSources::default(), ImportSources::default(), Vec::new());
        sources.add_unknown((HOUR_MS, 2 * HOUR_MS), 7);
        sources.forget_hour(9, (5, 4));
        sources.forget_hour(9, (2, 3));
        sources.write_unknown(|record| records.push(record.to_vec()));
        let n = |n: u8| [n, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(records, [[&n(1)[..], &n(2), &[7, 0]].concat(), [&n(3)[..], &n(4), &[6, 1], &n(9)].concat()]);
        records.iter().for_each(|record| read.read_unknown(&mut Reader::new(record)).unwrap());
        assert_eq!(read, sources);
    }

    #[test]
    fn the_unknown_hours_of_too_many_replicas_count_for_all() {
        let mut sources = ImportSources::default();
        (0..UNKNOWN_REPLICAS_MAX as u64).for_each(|replica| sources.forget_hour(replica, (0, 1)));
        (5000..5010).for_each(|replica| sources.forget_hour(replica, (0, 2)));
        assert_eq!([1, 2].map(|hour| sources.is_unknown(9999, (0, hour))), [false, true]);
        assert_eq!(sources.unknown.len(), UNKNOWN_REPLICAS_MAX + 1);
    }

    #[test]
    fn the_hour_that_was_imported_longest_ago_is_forgotten() {
        let mut sources = ImportSources::default();
        sources.add_source((0, 7), ONE, 1);
        (0..RANGES_MAX as u32).for_each(|n| sources.add_source((2 * n, 6), ONE, 2));
        sources.shrink();
        assert_eq!([7, 6].map(|hour| sources.of(0, hour)), [&[][..], &[ONE]]);
        assert_eq!([(1, 7), (1, 6), (2, 7)].map(|(replica, hour)| sources.is_unknown(replica, (0, hour))), [true, false, false]);
        sources.drop_before(8 * HOUR_MS);
        assert_eq!(sources, ImportSources::default());
    }

    #[test]
    fn the_first_of_too_many_replicas_is_forgotten() {
        let mut sources = ImportSources::default();
        (0..5).for_each(|replica| sources.add_source((0, 0), Source { replica, foreign: 0 }, 1));
        assert_eq!(sources.of(0, 0).iter().map(|source| source.replica).collect::<Vec<_>>(), [1, 2, 3, 4]);
        assert_eq!([0, 1].map(|replica| sources.is_unknown(replica, (0, 0))), [true, false]);
    }

    proptest! {
        #[test]
        fn ranges_equal_a_map(changes in prop::collection::vec((0u32..12, any::<bool>(), 0u64..4), 0..60)) {
            let (mut sources, mut model) = (ImportSources::default(), [None; 12]);
            for (sid, is_own, foreign) in changes {
                if is_own {
                    sources.add_source((sid, 0), Source { foreign, ..ONE }, 1);
                    model[sid as usize] = Some(foreign);
                } else {
                    sources.add_samples((sid, 0), foreign, None, 1);
                    model[sid as usize] = model[sid as usize].map(|before| before | foreign);
                }
            }
            prop_assert_eq!((0..12).map(|sid| sources.of(sid, 0).first().map(|source| source.foreign)).collect::<Vec<_>>(), model);
        }
    }
}
