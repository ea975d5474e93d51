//! The cold days of a shard: how entries change them, and their records in a checkpoint.
//!
//! ```text
//! record: 1 | object | log index n | thawed + 1 as n, or 0        (see `entry::cold` for object and upload)
//!       | 2 | upload
//!       | 3 | stem | since i64le                                  (garbage)
//!       | 4 | day u16le | length n, bitmap                        (some of the series that the index of a day is to list)
//!       | 5 | before i64le | since i64le                          (expired days)
//! ```

use super::{DayVersion, Replicated, Tombstone};
use crate::cold::{ColdDay, ColdObject, ColdState, Expired, GARBAGE_MAX, Garbage, STEM_BYTES_MAX, Upload};
use crate::entry::{RulesVersion, put_object, put_upload, read_day, read_object, read_upload};
use crate::error::{UnknownFormat, Unreadable};
use crate::store::Day;
use crate::store::manifest::{put_bitmap, take_bitmap};
use crate::wire::{Reader, put_bytes, put_varint};
use model::Timestamp;
use model::planted::{self, Bug};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::sync::Arc;

const DAY: u8 = 1;
const UPLOAD: u8 = 2;
const GARBAGE: u8 = 3;
const SERIES: u8 = 4;
const EXPIRED: u8 = 5;

/// Series IDs in one record. Even the sparsest ones fit into a page.
const RECORD_SERIES_MAX: usize = 16_384;

/// The replicated [`ColdState`], and what this replica has yet to do about it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cold {
    pub(crate) state: Arc<ColdState>,
    /// No later time is in a cold day.
    until_ms: Timestamp,
    /// The series of objects whose day may have another index on this replica. Which are done differs between replicas.
    pub(crate) to_index: BTreeMap<Day, Arc<RoaringBitmap>>,
    /// The log index at which the current attempt to thaw a day began. Earlier pages of it are not needed.
    pub(crate) thaw_began: BTreeMap<Day, u64>,
    /// The entry times at which local days were thawed.
    pub(crate) thawed_ms: BTreeMap<Day, Timestamp>,
}

impl Cold {
    /// Whether a time is in a cold day.
    #[inline]
    pub(crate) fn holds(&self, t: Timestamp) -> bool {
        t <= self.until_ms && Day::of(t).is_some_and(|day| self.has(day))
    }

    pub(crate) fn has(&self, day: Day) -> bool {
        self.state.days.contains_key(&day)
    }

    fn put(&mut self, cold: ColdDay) -> Option<Arc<ColdDay>> {
        self.until_ms = self.until_ms.max(cold.object.day.last_ms());
        Arc::make_mut(&mut self.state).days.insert(cold.object.day, Arc::new(cold))
    }

    fn change(&mut self, day: Day, change: impl FnOnce(&mut ColdDay)) {
        if let Some(cold) = Arc::make_mut(&mut self.state).days.get_mut(&day) {
            change(Arc::make_mut(cold));
        }
    }

    fn discard(&mut self, stem: String, since_ms: Timestamp) {
        Arc::make_mut(&mut self.state).garbage.push(Garbage { stem, since_ms });
    }

    /// Makes the stem of the upload garbage if it is meant.
    pub(crate) fn abandon_if(&mut self, now_ms: Timestamp, is_meant: impl FnOnce(&Upload) -> bool) {
        if self.state.upload.as_ref().is_some_and(is_meant)
            && let Some(upload) = Arc::make_mut(&mut self.state).upload.take()
        {
            self.discard(upload.stem, now_ms);
        }
    }

    /// Ends the cold state of a day. Its object and an upload of it become garbage.
    fn remove(&mut self, day: Day, now_ms: Timestamp) {
        self.abandon_if(now_ms, |upload| upload.day == day);
        self.to_index.remove(&day);
        self.thaw_began.remove(&day);
        if let Some(cold) = Arc::make_mut(&mut self.state).days.remove(&day) {
            self.discard(cold.object.stem.clone(), now_ms);
        }
    }

    pub(crate) fn drop_before(&mut self, first: Day, now_ms: Timestamp) {
        self.abandon_if(now_ms, |upload| upload.day < first);
        let expired: Vec<Day> = self.state.days.range(..first).map(|(day, _)| *day).collect();
        for day in expired {
            // The object of a hidden day has been unused since the day was hidden.
            let hidden = self.state.expired.iter().find(|hidden| day.first_ms() < hidden.before_ms);
            let since_ms = hidden.map_or(now_ms, |hidden| hidden.since_ms);
            self.remove(day, since_ms);
        }
        Arc::make_mut(&mut self.state).expired.retain(|hidden| hidden.before_ms > first.first_ms());
        self.thawed_ms = self.thawed_ms.split_off(&first);
    }

    /// Hides exactly the days in `dropped_before_ms..before_ms`. Those that are hidden already keep their time.
    pub(crate) fn expire(&mut self, before_ms: Timestamp, dropped_before_ms: Timestamp, now_ms: Timestamp) {
        let expired = &mut Arc::make_mut(&mut self.state).expired;
        let earlier = expired.partition_point(|hidden| hidden.before_ms < before_ms);
        let since_ms = expired.get(earlier).map_or(now_ms, |hidden| hidden.since_ms);
        expired.truncate(earlier);
        expired.extend((before_ms > dropped_before_ms).then_some(Expired { before_ms, since_ms }));
    }

    /// Makes the thaws of the days that a delete overlaps start again.
    pub(crate) fn restart_thaws(&mut self, first_ms: Timestamp, last_ms: Timestamp) {
        let thawing = self.state.days_in(first_ms, last_ms).filter(|cold| cold.thawed.is_some());
        let days: Vec<Day> = thawing.map(|cold| cold.object.day).collect();
        days.into_iter().for_each(|day| self.change(day, |cold| cold.thawed = Some(0)));
    }

    /// Counts the entry `log_index`, which has the pages at `position`.
    pub(crate) fn note_thawed(&mut self, day: Day, position: u64, log_index: u64) {
        if position == 0 {
            self.thaw_began.insert(day, log_index);
        }
        self.change(day, |cold| cold.thawed = Some(position + 1));
    }

    pub(crate) fn forget_garbage(&mut self, mut stems: Vec<&str>) {
        stems.sort_unstable();
        Arc::make_mut(&mut self.state).garbage.retain(|garbage| stems.binary_search(&garbage.stem.as_str()).is_err());
    }

    /// Lets garbage and hidden days from after `now_ms` age from then on.
    pub(crate) fn step_back(&mut self, now_ms: Timestamp) {
        Arc::make_mut(&mut self.state).expired.iter_mut().for_each(|hidden| hidden.since_ms = hidden.since_ms.min(now_ms));
        Arc::make_mut(&mut self.state).garbage.iter_mut().for_each(|garbage| garbage.since_ms = garbage.since_ms.min(now_ms));
    }

    pub(crate) fn write(&self, mut record: impl FnMut(&[u8])) {
        // `thaw_began` and `thawed_ms` only save work, so a restart may lose them.
        let Self { state, until_ms: _, to_index, thaw_began: _, thawed_ms: _ } = self;
        let ColdState { days, upload, garbage, expired } = &**state;
        for cold in days.values() {
            let (ColdDay { object, log_index, thawed }, mut out) = (&**cold, vec![DAY]);
            put_object(&mut out, object);
            put_varint(&mut out, *log_index);
            put_varint(&mut out, thawed.map_or(0, |position| position + 1));
            record(&out);
        }
        if let Some(upload) = upload {
            let mut out = vec![UPLOAD];
            put_upload(&mut out, upload);
            record(&out);
        }
        for Garbage { stem, since_ms } in garbage {
            let mut out = vec![GARBAGE];
            put_bytes(&mut out, stem.as_bytes());
            out.extend_from_slice(&since_ms.to_le_bytes());
            record(&out);
        }
        for Expired { before_ms, since_ms } in expired {
            record(&[&[EXPIRED][..], &before_ms.to_le_bytes(), &since_ms.to_le_bytes()].concat());
        }
        for (day, series) in to_index {
            let mut sids = series.iter();
            for _ in 0..series.len().div_ceil(RECORD_SERIES_MAX as u64).max(1) {
                let mut some: RoaringBitmap = sids.by_ref().take(RECORD_SERIES_MAX).collect();
                some.optimize();
                let mut out = [&[SERIES][..], &day.0.to_le_bytes()].concat();
                put_bitmap(&mut out, &some);
                record(&out);
            }
        }
    }

    /// Reads one record of [`Cold::write`].
    pub(crate) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Unreadable> {
        match r.u8()? {
            DAY => drop(self.put(ColdDay { object: read_object(r)?, log_index: r.varint()?, thawed: r.varint()?.checked_sub(1) })),
            UPLOAD => Arc::make_mut(&mut self.state).upload = Some(read_upload(r)?),
            GARBAGE => self.discard(r.text()?.to_owned(), i64::from_le_bytes(r.array()?)),
            SERIES => {
                let (day, some) = (read_day(r)?, take_bitmap(r)?);
                *Arc::make_mut(self.to_index.entry(day).or_default()) |= some;
            }
            EXPIRED => {
                let (before_ms, since_ms) = (i64::from_le_bytes(r.array()?), i64::from_le_bytes(r.array()?));
                Arc::make_mut(&mut self.state).expired.push(Expired { before_ms, since_ms });
            }
            found => return Err(UnknownFormat { what: "the kind of a record of cold days", found, known: EXPIRED }.into()),
        }
        Ok(())
    }
}

impl Replicated {
    /// Returns a cold day if it has this version.
    pub(crate) fn cold_day_at(&self, day: Day, version: DayVersion) -> Option<&Arc<ColdDay>> {
        self.cold.state.days.get(&day).filter(|_| self.day_versions.get(day) == Some(version))
    }

    /// Returns a day whose object, upload or index may still have something that a delete hides.
    pub(crate) fn day_behind(&self, tombstone: &Tombstone) -> Option<Day> {
        let is_unindexed = |day: &Day| self.cold.to_index.contains_key(day);
        let mut days = self.cold.state.days_in(tombstone.first_ms, tombstone.last_ms).map(|cold| cold.object.day);
        self.object_behind(tombstone).or_else(|| days.find(is_unindexed)).filter(|_| !planted::is(Bug::ColdDeleteForgotten))
    }

    /// Returns a day whose object or upload is older than a delete.
    pub(crate) fn object_behind(&self, tombstone: &Tombstone) -> Option<Day> {
        let Tombstone { first_ms, last_ms, log_index, .. } = *tombstone;
        let object = self.cold.state.days_in(first_ms, last_ms).find(|cold| cold.log_index < log_index);
        let upload = self.valid_upload().filter(|upload| upload.version.index < log_index && tombstone.meets_day(upload.day));
        object.map(|cold| cold.object.day).or(upload.map(|upload| upload.day))
    }

    /// Whether a day as of `version`, with the deletes since, is the day as it is now.
    pub(crate) fn can_stand_for(&self, day: Day, version: DayVersion) -> bool {
        let Some(current) = self.day_versions.get(day) else { return false };
        if self.rules_version < RulesVersion::V7 {
            return version == current;
        }
        // The deletes up to an object may be forgotten.
        let of_object = self.cold.state.days.get(&day).map(|cold| cold.log_index);
        let lowest = of_object.or_else(|| Some(self.day_versions.written(day)?.index));
        lowest.is_some_and(|lowest| (lowest..=current.index).contains(&version.index))
    }

    /// The upload, unless a change of its day has made it useless.
    pub(crate) fn valid_upload(&self) -> Option<&Upload> {
        self.cold.state.upload.as_ref().filter(|upload| self.can_stand_for(upload.day, upload.version))
    }

    /// Applies a `ColdBegin` entry.
    pub(crate) fn begin_upload(&mut self, upload: Upload) {
        let ColdState { days, upload: pending, garbage, .. } = &*self.cold.state;
        let live = days.values().map(|cold| &cold.object.stem).chain(pending.iter().map(|pending| &pending.stem));
        let is_new = live.chain(garbage.iter().map(|garbage| &garbage.stem)).all(|stem| *stem != upload.stem);
        let has_room = garbage.len() < GARBAGE_MAX && (1..=STEM_BYTES_MAX).contains(&upload.stem.len());
        // Every replica still has a pending delete, so whichever leads later brings the object up to date.
        let is_next = |tombstone: &Tombstone| tombstone.is_pending() && tombstone.version_before() == upload.version;
        let is_newest = self.day_versions.get(upload.day) == Some(upload.version) || self.tombstones.iter().any(is_next);
        if is_new && has_room && is_newest && self.rules_version >= RulesVersion::V3 && self.can_stand_for(upload.day, upload.version) {
            self.cold.abandon_if(self.time_ms, |_| true);
            Arc::make_mut(&mut self.cold.state).upload = Some(upload);
        }
    }

    /// Applies a `DayCold` entry, and returns whether the object is now that of its day.
    pub(crate) fn finish_upload(&mut self, version: DayVersion, object: ColdObject, series: RoaringBitmap) -> bool {
        let is_unchanged = self.can_stand_for(object.day, version) || planted::is(Bug::ColdVersionUnchecked);
        let (day, cold) = (object.day, &mut self.cold);
        let Some(upload) = cold.state.upload.as_ref().filter(|upload| upload.stem == object.stem) else { return false };
        if (upload.day, upload.version) != (day, version) || !is_unchanged {
            cold.abandon_if(self.time_ms, |_| true);
            return false;
        }
        Arc::make_mut(&mut cold.state).upload = None;
        if let Some(replaced) = cold.put(ColdDay { object, log_index: version.index, thawed: None }) {
            cold.discard(replaced.object.stem.clone(), self.time_ms);
        }
        cold.to_index.insert(day, Arc::new(series));
        cold.thaw_began.remove(&day);
        cold.thawed_ms.remove(&day);
        true
    }

    /// Applies a `ColdAdvance` entry.
    pub(crate) fn advance_cold_day(&mut self, day: Day, version: DayVersion) {
        if self.cold.has(day) && self.can_stand_for(day, version) {
            self.cold.change(day, |cold| cold.log_index = version.index);
        }
    }

    /// Applies a `ThawEnd` entry, and returns whether the day is now local.
    pub(crate) fn end_thaw(&mut self, day: Day, version: DayVersion, entries: u64) -> bool {
        let is_complete = self.cold_day_at(day, version).is_some_and(|cold| match entries {
            // Only deletes can leave nothing of an object.
            0 => cold.object.samples == 0 || cold.log_index < version.index,
            _ => cold.thawed == Some(entries) || planted::is(Bug::ThawEndsEarly),
        });
        if is_complete {
            self.cold.remove(day, self.time_ms);
            self.cold.thawed_ms.insert(day, self.time_ms);
        }
        is_complete
    }
}
