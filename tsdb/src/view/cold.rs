//! Reads of cold days. The local index selects their series, and a [`ColdSource`] has their pages.

use super::{ReadError, ReadView, TimeRange, Wanted};
use crate::cold::{ColdDay, ColdSource, ColdState};
use crate::state::{Tombstone, Tombstones};
use crate::stats::series_digest;
use crate::store::{Day, StoredPage};
use model::Matcher;
use roaring::RoaringBitmap;
use std::ops::ControlFlow;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of the first cold page of a read as a group. The groups of parts are numbered from 0.
const FIRST_GROUP: u32 = 1 << 31;

/// Cold days, oldest first, each with the series whose pages a read needs.
pub type ColdNeeds = Vec<(Arc<ColdDay>, RoaringBitmap)>;

impl ReadView {
    /// Lets the view read cold days from `source`.
    #[must_use]
    pub fn with_cold(mut self, source: Arc<dyn ColdSource>) -> Self {
        self.source = Some(source);
        self
    }

    /// Hides the days that have expired and are not dropped yet, as a query needs it.
    #[must_use]
    pub fn without_expired(mut self) -> Self {
        self.dropped_before_ms = self.dropped_before_ms.max(self.cold.expired_before_ms());
        self
    }

    /// Shows the samples that only the pending deletes after entry `log_index` hide. A copy of this view must get that log index, so that
    /// these deletes hide them there too (`invariants.md` C14).
    #[must_use]
    pub fn before_pending_deletes(mut self, log_index: u64) -> Self {
        self.tombstones = self.tombstones.only(|tombstone| !tombstone.is_pending() || tombstone.log_index <= log_index);
        self
    }

    /// The cold days of this view.
    #[must_use]
    pub fn cold(&self) -> &ColdState {
        &self.cold
    }

    /// Returns what a read of the samples of the series that match any of `sets` needs from a source.
    ///
    /// # Errors
    /// The stored index cannot be read.
    pub fn cold_needs(&self, sets: &[impl AsRef<[Matcher]>], range: TimeRange) -> Result<ColdNeeds, ReadError> {
        self.needs(range, |day| {
            let select = |set: &[Matcher]| self.store.select(set, day.first_ms(), day.last_ms());
            sets.iter().try_fold(RoaringBitmap::new(), |all, set| Ok(all | select(set.as_ref())?))
        })
    }

    /// Returns what [`ReadView::select_ids`] needs from a source.
    ///
    /// # Errors
    /// The stored index cannot be read.
    pub fn cold_needs_of_ids(&self, ids: &[u32], range: TimeRange) -> Result<ColdNeeds, ReadError> {
        let sids: RoaringBitmap = ids.iter().copied().collect();
        self.needs(range, |day| Ok(self.store.indexed_among(day, &sids)?))
    }

    /// Returns what [`ReadView::series`], [`ReadView::label_names`] and [`ReadView::label_values`] need from a source for any of `sets`.
    /// That is nothing, unless a delete covers part of a cold day and a series has no other samples in the range.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn cold_needs_of_labels(&self, sets: &[impl AsRef<[Matcher]>], range: TimeRange) -> Result<ColdNeeds, ReadError> {
        let range = self.kept(range);
        let is_met = |day: Day| self.tombstones.hiding().any(|tombstone| tombstone.meets(day.first_ms(), day.last_ms()));
        if !self.cold_days(range).any(|cold| is_met(cold.object.day)) {
            return Ok(Vec::new());
        }
        let (mut in_head, mut stored) = (RoaringBitmap::new(), RoaringBitmap::new());
        for matchers in sets {
            let listed = self.listed(matchers.as_ref(), range)?;
            in_head |= listed.in_head;
            stored |= listed.stored;
        }
        let unseen = self.not_seen_locally(self.touched(&in_head, &stored, range)?, &in_head, &stored, range)?;
        self.needs(range, |day| self.partly_deleted(day, &unseen, range))
    }

    fn cold_days(&self, range: TimeRange) -> impl Iterator<Item = &Arc<ColdDay>> {
        let range = self.kept(range);
        self.cold.days_in(range.first_ms(), range.to_ms)
    }

    fn needs(&self, range: TimeRange, series_of: impl Fn(Day) -> Result<RoaringBitmap, ReadError>) -> Result<ColdNeeds, ReadError> {
        let mut needs = Vec::new();
        for cold in self.cold_days(range) {
            let sids = series_of(cold.object.day)?;
            needs.extend((!sids.is_empty()).then(|| (Arc::clone(cold), sids)));
        }
        Ok(needs)
    }

    /// The pieces of a range that are in no cold day.
    fn local_ranges(&self, range: TimeRange) -> Vec<TimeRange> {
        let (mut rest, mut pieces) = (range, Vec::new());
        for day in self.cold_days(range).map(|cold| cold.object.day) {
            pieces.push(TimeRange { to_ms: day.first_ms() - 1, ..rest });
            rest.after_ms = day.last_ms();
        }
        pieces.push(rest);
        pieces.retain(|piece| piece.after_ms < piece.to_ms);
        pieces
    }

    /// Visits the cold pages of `sids` that overlap the range. A series that a day's index lacks has its samples of that day in the head.
    pub(super) fn read_cold(
        &self,
        sids: impl Iterator<Item = u32>,
        range: TimeRange,
        visit: &mut dyn FnMut(StoredPage<'_>),
    ) -> Result<(), ReadError> {
        if self.cold_days(range).next().is_none() {
            return Ok(());
        }
        let (sids, mut group, mut missing) = (sids.collect::<RoaringBitmap>(), FIRST_GROUP, Vec::new());
        for (cold, sids) in self.needs(range, |day| Ok(self.store.indexed_among(day, &sids)?))? {
            let mut take = |page: StoredPage<'_>| {
                if sids.contains(page.sid.0) && page.last_ms > range.after_ms && page.first_ms <= range.to_ms {
                    group = group.wrapping_add(1);
                    visit(StoredPage { log_index: cold.log_index, column: 0, group, is_final: true, ..page });
                }
            };
            if self.source.as_ref().is_none_or(|source| source.pages(&cold, &sids, &mut take).is_err()) {
                missing.push(cold.object.day);
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(ReadError::Cold { days: missing }) }
    }

    /// Returns those of `sids` that have no sample in the range. They are among `in_head` or `stored`, and a delete matches them.
    ///
    /// It reads as little of cold days as it can. So a series that no delete matches on a cold day counts for that whole day, as it does
    /// on every day without deletes.
    pub(super) fn without_samples(
        &self,
        sids: RoaringBitmap,
        in_head: &RoaringBitmap,
        stored: &RoaringBitmap,
        range: TimeRange,
    ) -> Result<RoaringBitmap, ReadError> {
        let (mut unseen, mut missing) = (self.not_seen_locally(sids, in_head, stored, range)?, Vec::new());
        for day in self.cold_days(range).map(|cold| cold.object.day) {
            let unsure = self.partly_deleted(day, &unseen, range)?;
            match self.remove_seen(&unsure, &unsure, within(range, day), &mut unseen) {
                Err(ReadError::Cold { days }) => missing.extend(days),
                read => read?,
            }
        }
        if missing.is_empty() { Ok(unseen) } else { Err(ReadError::Cold { days: missing }) }
    }

    /// The part of [`ReadView::without_samples`] that needs no source.
    fn not_seen_locally(
        &self,
        mut unseen: RoaringBitmap,
        in_head: &RoaringBitmap,
        stored: &RoaringBitmap,
        range: TimeRange,
    ) -> Result<RoaringBitmap, ReadError> {
        for day in self.cold_days(range).map(|cold| cold.object.day) {
            if unseen.is_empty() {
                break;
            }
            let mut spared = self.store.indexed_among(day, &unseen)?;
            let unindexed = (&unseen & in_head) - &spared;
            for tombstone in self.tombstones.hiding().filter(|tombstone| tombstone.meets(day.first_ms(), day.last_ms())) {
                spared -= self.store.select(&tombstone.matchers, day.first_ms(), day.last_ms())?;
            }
            unseen -= spared;
            self.remove_seen(&unindexed, &RoaringBitmap::new(), within(range, day), &mut unseen)?;
        }
        for piece in self.local_ranges(range) {
            let sids = unseen.clone();
            self.remove_seen(&sids, &(stored & &sids), piece, &mut unseen)?;
        }
        Ok(unseen)
    }

    /// Those of `sids` in the index of a cold day that no single delete has removed from all that the range has of the day.
    fn partly_deleted(&self, day: Day, sids: &RoaringBitmap, range: TimeRange) -> Result<RoaringBitmap, ReadError> {
        let (mut found, range) = (self.store.indexed_among(day, sids)?, within(range, day));
        let log_index = self.cold.days.get(&day).map_or(u64::MAX, |cold| cold.log_index);
        for tombstone in self.tombstones.hiding().filter(|tombstone| tombstone.log_index > log_index) {
            if !found.is_empty() && tombstone.first_ms <= range.first_ms() && range.to_ms <= tombstone.last_ms {
                found -= self.store.select(&tombstone.matchers, day.first_ms(), day.last_ms())?;
            }
        }
        Ok(found)
    }

    /// Removes those of `sids` from `unseen` that have a sample in the range.
    fn remove_seen(
        &self,
        sids: &RoaringBitmap,
        stored: &RoaringBitmap,
        range: TimeRange,
        unseen: &mut RoaringBitmap,
    ) -> Result<(), ReadError> {
        self.visit(&mut sids.iter(), stored, Wanted::newest(range), &mut |series| {
            unseen.remove(series.sid);
            ControlFlow::Continue(())
        })
    }

    /// Whether a series that matches may have samples on a day. It may if the index cannot be read.
    pub(crate) fn may_have(&self, matchers: &[Matcher], day: Day) -> bool {
        let is_empty = |found: Result<RoaringBitmap, ReadError>| found.is_ok_and(|found| found.is_empty());
        !is_empty(self.store.select(matchers, day.first_ms(), day.last_ms()).map_err(ReadError::from))
            || !is_empty(self.listed(matchers, within(TimeRange::ALL, day)).map(|listed| listed.in_head))
    }

    /// Those of `tombstones` that are pending and may hide samples of a day.
    pub(crate) fn pending_on<'t>(&self, day: Day, tombstones: &'t Tombstones) -> impl Iterator<Item = &'t Tombstone> {
        tombstones
            .iter()
            .filter(move |tombstone| tombstone.is_pending() && tombstone.meets_day(day) && self.may_have(&tombstone.matchers, day))
    }

    /// Hashes the labels, timestamp, start and value of every sample in the range, wherever it is stored.
    ///
    /// # Errors
    /// As [`ReadView::select`].
    pub fn digest(&self, range: TimeRange) -> Result<u64, ReadError> {
        let mut sum = 0u64;
        self.select(&[], range, |series| {
            sum = sum.wrapping_add(series_digest(&series));
            ControlFlow::Continue(())
        })?;
        Ok(sum)
    }

    /// Hashes all local days by their samples, and each cold day by its object and the deletes since.
    pub(crate) fn digest_without_source(&self) -> Result<u64, ReadError> {
        let of_cold_day = |cold: &Arc<ColdDay>| {
            let day = cold.object.day;
            let later = self.tombstones.only(|later| later.log_index > cold.log_index && later.meets_day(day));
            // A final delete between a pending one and the upload is not in the object, and only some replicas still know it.
            let is_carrying = later.iter().next().is_some_and(|first| first.undoable.is_some() && first.log_index == cold.log_index + 1);
            let known = later.hiding().filter(|later| !is_carrying || later.is_pending());
            known.fold(xxh3_64_with_seed(&cold.object.hash, day.0.into()), |hash, later| {
                xxh3_64_with_seed(&later.log_index.to_le_bytes(), hash)
            })
        };
        let cold = self.cold_days(TimeRange::ALL).map(of_cold_day).fold(0, u64::wrapping_add);
        self.local_ranges(TimeRange::ALL).into_iter().try_fold(cold, |sum, range| Ok(sum.wrapping_add(self.digest(range)?)))
    }
}

/// What a range has of a day.
fn within(range: TimeRange, day: Day) -> TimeRange {
    TimeRange { after_ms: range.after_ms.max(day.first_ms() - 1), to_ms: range.to_ms.min(day.last_ms()) }
}
