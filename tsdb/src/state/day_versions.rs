//! The last entry that changed each day. Backups name a day's object by it, so that every replica chooses the same name.
//!
//! ```text
//! record: day u16le | log index n | entry time i64le
//! ```

use crate::entry::RulesVersion;
use crate::error::Corruption;
use crate::store::Day;
use crate::wire::{Reader, put_varint};
use model::Timestamp;
use std::collections::BTreeMap;

/// Identifies the contents of one day of a shard: equal versions mean equal samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DayVersion {
    /// The log index of the last entry that may have changed the day.
    pub index: u64,
    /// The entry time at that index. It tells two histories apart if a cluster is rolled back to disk images and reuses indexes.
    pub time_ms: Timestamp,
}

/// A version for every day that may have samples. It is empty until the shard enables version 2 of the write rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DayVersions {
    current: BTreeMap<Day, DayVersion>,
    /// The earlier versions of the days that only deletes and undos have changed since. Empty before version 7 of the write rules.
    pub(crate) before_deletes: BTreeMap<Day, DayVersion>,
}

impl DayVersions {
    /// Records that samples were added between two timestamps.
    pub(crate) fn add(&mut self, first_ms: Timestamp, last_ms: Timestamp, version: DayVersion) {
        let Some(first) = Day::of(first_ms.max(0)).filter(|_| first_ms <= last_ms) else { return };
        for day in first.0..=Day::of(last_ms.max(0)).map_or(u16::MAX, |last| last.0) {
            self.current.insert(Day(day), version);
            self.before_deletes.remove(&Day(day));
        }
    }

    /// Records that samples between two timestamps were deleted, or brought back.
    pub(crate) fn delete(&mut self, first_ms: Timestamp, last_ms: Timestamp, version: DayVersion, rules: RulesVersion) {
        for (day, known) in self.current.iter_mut().filter(|(day, _)| day.last_ms() >= first_ms && day.first_ms() <= last_ms) {
            let before = std::mem::replace(known, version);
            if rules >= RulesVersion::V7 {
                self.before_deletes.entry(*day).or_insert(before);
            }
        }
    }

    pub(crate) fn drop_before(&mut self, day: Day) {
        self.current = self.current.split_off(&day);
        self.before_deletes = self.before_deletes.split_off(&day);
    }

    pub(crate) fn get(&self, day: Day) -> Option<DayVersion> {
        self.current.get(&day).copied()
    }

    /// A version after which no sample was added to the day.
    pub(crate) fn written(&self, day: Day) -> Option<DayVersion> {
        self.before_deletes.get(&day).copied().or_else(|| self.get(day))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Day, DayVersion)> {
        self.current.iter().map(|(day, version)| (*day, *version))
    }

    pub(crate) fn write(&self, record: impl FnMut(&[u8])) {
        write_records(&self.current, record);
    }

    pub(crate) fn write_before_deletes(&self, record: impl FnMut(&[u8])) {
        write_records(&self.before_deletes, record);
    }

    pub(crate) fn read_record(r: &mut Reader<'_>) -> Result<(Day, DayVersion), Corruption> {
        Ok((Day(u16::from_le_bytes(r.array()?)), DayVersion { index: r.varint()?, time_ms: i64::from_le_bytes(r.array()?) }))
    }
}

fn write_records(versions: &BTreeMap<Day, DayVersion>, mut record: impl FnMut(&[u8])) {
    for (day, DayVersion { index, time_ms }) in versions {
        let mut out = day.0.to_le_bytes().to_vec();
        put_varint(&mut out, *index);
        out.extend_from_slice(&time_ms.to_le_bytes());
        record(&out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_days_that_an_entry_touches_get_its_version() {
        let (mut versions, at) = (DayVersions::default(), |index| DayVersion { index, time_ms: 7 });
        versions.add(Day(3).last_ms(), Day(5).first_ms(), at(1));
        versions.add(Day(5).first_ms(), Day(5).last_ms(), at(2));
        versions.delete(i64::MIN, Day(3).first_ms(), at(3), RulesVersion::V6);
        assert_eq!(versions.iter().collect::<Vec<_>>(), [(Day(3), at(3)), (Day(4), at(1)), (Day(5), at(2))]);
        versions.drop_before(Day(5));
        let mut bytes = Vec::new();
        versions.write(|record| bytes.extend_from_slice(record));
        assert_eq!(bytes, [5, 0, 2, 7, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(DayVersions::read_record(&mut Reader::new(&bytes)).unwrap(), (Day(5), at(2)));
    }

    #[test]
    fn c14_the_version_of_the_last_write_outlasts_deletes_from_rules_version_7_on() {
        let (mut versions, at) = (DayVersions::default(), |index| DayVersion { index, time_ms: 7 });
        versions.add(Day(4).first_ms(), Day(6).first_ms(), at(1));
        for (index, rules) in [(2, RulesVersion::V6), (3, RulesVersion::V7), (4, RulesVersion::V7)] {
            versions.delete(0, i64::MAX, at(index), rules);
        }
        versions.add(Day(6).first_ms(), Day(6).first_ms(), at(5));
        versions.drop_before(Day(5));
        assert_eq!([4, 5, 6].map(|day| versions.written(Day(day))), [None, Some(at(2)), Some(at(5))]);
        let mut bytes = Vec::new();
        versions.write_before_deletes(|record| bytes.extend_from_slice(record));
        assert_eq!(bytes, [5, 0, 2, 7, 0, 0, 0, 0, 0, 0, 0]);
    }
}
