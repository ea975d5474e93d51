//! The series and times whose stored samples may be of an HA replica, although `import_sources` does not show it.
//!
//! These are the samples of imports that named no replica, which include restores, and the hours that `import_sources` has forgotten. To
//! stay within its bound, this state may cover more, but never less.
//!
//! ```text
//! record: first_ms i64 | last_ms i64 | first series ID n | last series ID n | has replica u8 | replica u64?
//! ```

use crate::error::Corruption;
use crate::head::join;
use crate::wire::{Reader, put_varint};
use model::Timestamp;
use rangemap::RangeInclusiveMap;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The replicas that have their own ranges. Those of further ones count for all replicas.
const REPLICAS_MAX: usize = 1024;
/// The ranges of series IDs of one replica.
const RANGES_OF_ONE_MAX: usize = 16;
/// The ranges of series IDs that count for all replicas.
const RANGES_OF_ALL_MAX: usize = 4096;
/// The consecutive series that share one range of time once half of that bound is reached.
const SERIES_PER_RANGE_NEAR_BOUND: u32 = 32;

/// The first and the last timestamp.
type TimeRange = (Timestamp, Timestamp);
type Ranges = RangeInclusiveMap<u32, TimeRange>;

/// Joins pairs of neighbors that have at most `gap_max` series between them.
fn join_neighbors(ranges: &mut Ranges, gap_max: u32) {
    let mut all = std::mem::take(ranges).into_iter().peekable();
    while let Some((sids, times)) = all.next() {
        match all.next_if(|(next, _)| next.start() - sids.end() - 1 <= gap_max) {
            Some((next, (first_ms, last_ms))) => ranges.insert(*sids.start()..=*next.end(), join(Some(times), first_ms, last_ms)),
            None => ranges.insert(sids, times),
        }
    }
}

/// See the module documentation. The key `None` stands for all replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnknownSources(BTreeMap<Option<u64>, Ranges>);

impl UnknownSources {
    /// Whether the samples of a series around a timestamp may be of `replica`.
    pub(crate) fn contains(&self, replica: u64, sid: u32, timestamp_ms: Timestamp) -> bool {
        let mut found = [Some(replica), None].into_iter().filter_map(|key| self.0.get(&key)?.get(&sid));
        found.any(|(first_ms, last_ms)| (*first_ms..=*last_ms).contains(&timestamp_ms))
    }

    /// Records that some series, at least one, may have samples of `replica`, or of any, in a range of time.
    pub(crate) fn add(&mut self, replica: Option<u64>, sids: RangeInclusive<u32>, (first_ms, last_ms): TimeRange) {
        let replica = replica.filter(|_| self.0.len() < REPLICAS_MAX || self.0.contains_key(&replica));
        let ranges = self.0.entry(replica).or_default();
        let within = |range: &RangeInclusive<u32>| *range.start().max(sids.start())..=*range.end().min(sids.end());
        let widened = ranges.overlapping(&sids).map(|(range, before)| (within(range), join(Some(*before), first_ms, last_ms)));
        let widened: Vec<_> = widened.collect();
        ranges.insert(sids, (first_ms, last_ms));
        ranges.extend(widened);
        let (ranges_max, mut gap_max) = (replica.map_or(RANGES_OF_ALL_MAX, |_| RANGES_OF_ONE_MAX), 0u32);
        if ranges.len() > ranges_max {
            // Neighbors were created at about the same time, so their times are similar. Series between them are included last.
            while ranges.len() > ranges_max / 4 * 3 {
                join_neighbors(ranges, gap_max);
                gap_max = gap_max.saturating_mul(4).saturating_add(1);
            }
        }
    }

    /// Records that each series may have samples of any replica in its range of time.
    pub(crate) fn add_series(&mut self, mut series: Vec<(u32, TimeRange)>) {
        series.sort_unstable();
        // The bound would soon join neighbors anyway, and joining them first saves most of the work.
        let is_near_bound = self.0.get(&None).map_or(0, Ranges::len) + series.len() >= RANGES_OF_ALL_MAX / 2;
        let width = if is_near_bound { SERIES_PER_RANGE_NEAR_BOUND } else { 1 };
        for run in series.chunk_by(|(a, _), (b, _)| b - a <= 1 && a / width == b / width) {
            let times = run.iter().fold(run[0].1, |all, (_, (first_ms, last_ms))| join(Some(all), *first_ms, *last_ms));
            self.add(None, run[0].0..=run[run.len() - 1].0, times);
        }
    }

    pub(super) fn drop_before(&mut self, timestamp_ms: Timestamp) {
        self.0.retain(|_, ranges| {
            *ranges = std::mem::take(ranges).into_iter().filter(|(_, (_, last_ms))| *last_ms >= timestamp_ms).collect();
            !ranges.is_empty()
        });
    }

    pub(super) fn write(&self, mut record: impl FnMut(&[u8])) {
        for (replica, ranges) in &self.0 {
            for (sids, (first, last)) in ranges.iter() {
                let mut out = [first.to_le_bytes(), last.to_le_bytes()].concat();
                put_varint(&mut out, u64::from(*sids.start()));
                put_varint(&mut out, u64::from(*sids.end()));
                out.push(u8::from(replica.is_some()));
                out.extend(replica.iter().flat_map(|replica| replica.to_le_bytes()));
                record(&out);
            }
        }
    }

    pub(super) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let (times, sids) = ((i64::from_le_bytes(r.array()?), i64::from_le_bytes(r.array()?)), read_sids(r)?);
        let replica = if r.u8()? == 0 { None } else { Some(r.u64_le()?) };
        self.0.entry(replica).or_default().insert(sids, times);
        Ok(())
    }
}

/// Reads the first and the last ID of a range of series.
pub(super) fn read_sids(r: &mut Reader<'_>) -> Result<RangeInclusive<u32>, Corruption> {
    let sids = r.varint_u32()?..=r.varint_u32()?;
    if sids.is_empty() { Err(Corruption::new("range of series IDs")) } else { Ok(sids) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn record_has_golden_bytes() {
        let (mut unknown, mut read, mut records) = (UnknownSources::default(), UnknownSources::default(), Vec::new());
        unknown.add(None, 0..=6, (1, 2));
        unknown.add(Some(9), 2..=5, (4, 4));
        unknown.add(Some(9), 2..=5, (3, 3));
        unknown.write(|record| records.push(record.to_vec()));
        let n = |n: u8| [n, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(records, [[&n(1)[..], &n(2), &[0, 6, 0]].concat(), [&n(3)[..], &n(4), &[2, 5, 1], &n(9)].concat()]);
        records.iter().for_each(|record| read.read(&mut Reader::new(record)).unwrap());
        assert_eq!(read, unknown);
        assert!(read.read(&mut Reader::new(&[&n(1)[..], &n(2), &[6, 0, 0]].concat())).is_err());
    }

    #[test]
    fn each_series_has_its_own_times_until_they_expire() {
        let mut unknown = UnknownSources::default();
        unknown.add(None, 0..=2, (1, 2));
        unknown.add(None, 1..=1, (5, 5));
        assert_eq!([0, 1, 2, 3].map(|sid| unknown.contains(7, sid, 3)), [false, true, false, false]);
        unknown.drop_before(3);
        assert_eq!([0, 1].map(|sid| unknown.contains(7, sid, 2)), [false, true]);
        unknown.drop_before(6);
        assert_eq!(unknown, UnknownSources::default());
    }

    #[test]
    fn the_times_of_too_many_replicas_count_for_all() {
        let mut unknown = UnknownSources::default();
        (0..REPLICAS_MAX as u64).for_each(|replica| unknown.add(Some(replica), 0..=0, (1, 1)));
        (5000..5010).for_each(|replica| unknown.add(Some(replica), 0..=0, (2, 2)));
        assert_eq!([1, 2].map(|t| unknown.contains(9999, 0, t)), [false, true]);
        assert_eq!(unknown.0.len(), REPLICAS_MAX + 1);
    }

    #[test]
    fn series_between_long_runs_stay_known_at_the_bound() {
        let mut unknown = UnknownSources::default();
        (0..30_000).filter(|sid| sid % 3000 != 7).for_each(|sid| unknown.add(None, sid..=sid, (0, i64::from(sid))));
        assert!((0..30_000).all(|sid| unknown.contains(1, sid, 0) == (sid % 3000 != 7)));
        assert!(unknown.0[&None].len() <= RANGES_OF_ALL_MAX);
    }

    #[test]
    fn only_many_consecutive_series_share_their_times() {
        for (count, is_shared) in [(2000, false), (3000, true)] {
            let (mut unknown, sids) = (UnknownSources::default(), (0..count).filter(|sid| *sid != 7));
            unknown.add_series(sids.clone().rev().map(|sid| (sid, (0, i64::from(sid)))).collect());
            assert!(sids.into_iter().all(|sid| unknown.contains(1, sid, i64::from(sid))) && !unknown.contains(1, 7, 0));
            assert_eq!([31, 32].map(|t| unknown.contains(1, 8, t)), [is_shared, false]);
        }
    }

    proptest! {
        #[test]
        fn everything_stays_covered_within_the_bound(added in prop::collection::vec((0u32..200, 0u32..4, 0i64..50), 0..120)) {
            let mut unknown = UnknownSources::default();
            for (sid, more, t) in &added {
                unknown.add(Some(1), *sid..=sid + more, (*t, *t));
                prop_assert!(unknown.0[&Some(1)].len() <= RANGES_OF_ONE_MAX);
            }
            for (sid, more, t) in added {
                prop_assert!((sid..=sid + more).all(|sid| unknown.contains(1, sid, t)));
            }
        }
    }
}
