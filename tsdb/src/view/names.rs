//! Series, label names and label values without their samples.

mod in_head;

use super::{Candidates, ReadError, ReadView, TimeRange};
use crate::select::{Merged, OneByOne, Source};
use crate::state::Tombstones;
use crate::store::{Day, StoredScope};
use model::{Labels, Matcher};
use roaring::RoaringBitmap;
use std::borrow::Cow;

/// The series that names and values are asked of.
pub(super) struct Among<'a> {
    /// Those in the head; `None` if all match. Only those with a sample in the range count, if `is_checked` does not say that it was
    /// looked at.
    pub(super) in_head: Option<RoaringBitmap>,
    pub(super) is_checked: bool,
    /// Those in parts, if any are meant.
    pub(super) stored: Option<StoredScope<'a>>,
}

impl ReadView {
    /// How many series the index gives for matchers: those in the head, and those with samples on a stored day that meets the range.
    /// Series that are known to have ended before the range do not count.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn matching(&self, matchers: &[Matcher], range: TimeRange) -> Result<u64, ReadError> {
        let Candidates { in_head, stored } = self.candidates(&[matchers], self.kept(range))?;
        Ok(in_head.union_len(&stored))
    }

    /// The label sets that match and have a chunk that meets the range, sorted; at most `limit` if it is not 0.
    ///
    /// With a limit, the index finds the first series, and the labels of most others are not read.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn series(&self, matchers: &[Matcher], range: TimeRange, limit: usize) -> Result<Vec<Labels>, ReadError> {
        let range = self.kept(range);
        let Candidates { in_head, stored } = self.listed(matchers, range)?;
        let gone = self.gone(&in_head, &stored, range)?;
        self.first_series((in_head | &stored) - gone, &stored, range, if limit == 0 { usize::MAX } else { limit })
    }

    /// The label sets of at most `most` series in the head that satisfy any of `sets` and whose newest sample is in the range, spread evenly over
    /// all of them, and how many those are. None of them has ended: of such series some have left the heads of some replicas. A newest sample
    /// that was deleted counts, as it does for limits: what of the others the head still holds differs among replicas, too.
    ///
    /// # Errors
    /// The shard's data was replaced.
    pub fn series_sample(&self, sets: &[Vec<Matcher>], range: TimeRange, most: usize) -> Result<(Vec<Labels>, u64), ReadError> {
        let ended_before_ms = self.shard.replicated.lock().ended_before_ms();
        let range = self.kept(TimeRange { after_ms: range.after_ms.max(ended_before_ms.saturating_sub(1)), ..range });
        let mut matching = RoaringBitmap::new();
        for matchers in sets {
            matching |= self.matching_in_head(matchers);
        }
        let found: RoaringBitmap = {
            let head = self.head()?;
            let newest_of = |sid: u32| head.slot_of_sid(sid).and_then(|slot| head.line(slot)).and_then(|line| line.latest_ms());
            let is_young = |sid: &u32| newest_of(*sid).is_some_and(|t| t > range.after_ms && t <= range.to_ms);
            matching.iter().filter(is_young).collect()
        };
        let every = (found.len() as usize).div_ceil(most.max(1)).max(1);
        let some = found.iter().step_by(every).map(|sid| self.labels(sid)).collect::<Result<_, _>>()?;
        Ok((some, found.len()))
    }

    /// The label names of the series that match and meet the range, sorted; at most `limit` if it is not 0.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn label_names(&self, matchers: &[Matcher], range: TimeRange, limit: usize) -> Result<Vec<String>, ReadError> {
        let (range, mut merged) = (self.kept(range), Merged::new(limit));
        self.each_among(matchers, range, &mut |among| self.names_among(among, range, &mut merged))?;
        Ok(merged.finish())
    }

    pub(super) fn names_among(&self, among: &Among<'_>, range: TimeRange, merged: &mut Merged<'_>) -> Result<(), ReadError> {
        let cost_of = |sids: &RoaringBitmap| self.cost_of_labels(sids);
        let mut few = OneByOne::new(&cost_of);
        let told = among.stored.as_ref().map(|scope| self.store.names_into((range.first_ms(), range.to_ms), scope, &mut few, merged));
        few.sids |= self.names_in_head(among, &told.transpose()?.unwrap_or_default(), range, merged)?;
        merged.take(self.names_of(&few.sids)?);
        Ok(())
    }

    /// The values that `name` has on the series that match and meet the range, sorted; at most `limit` if it is not 0.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn label_values(&self, name: &str, matchers: &[Matcher], range: TimeRange, limit: usize) -> Result<Vec<String>, ReadError> {
        self.charged_label_values(name, matchers, range, limit, &|_| true)
    }

    /// As [`Self::label_values`], but asks `charge` for the bytes of each value first. If it refuses any, the result is incomplete.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn charged_label_values(
        &self,
        name: &str,
        matchers: &[Matcher],
        range: TimeRange,
        limit: usize,
        charge: &dyn Fn(usize) -> bool,
    ) -> Result<Vec<String>, ReadError> {
        let (range, mut merged) = (self.kept(range), Merged::charging(limit, charge));
        self.each_among(matchers, range, &mut |among| self.values_among(name, among, range, &mut merged))?;
        Ok(merged.finish())
    }

    pub(super) fn values_among(&self, name: &str, among: &Among<'_>, range: TimeRange, merged: &mut Merged<'_>) -> Result<(), ReadError> {
        let cost_of = |sids: &RoaringBitmap| self.cost_of_labels(sids);
        let mut few = OneByOne::new(&cost_of);
        let told =
            among.stored.as_ref().map(|scope| self.store.values_into(name, (range.first_ms(), range.to_ms), scope, &mut few, merged));
        few.sids |= self.values_in_head(name, among, &told.transpose()?.unwrap_or_default(), range, merged)?;
        merged.take(self.values_of(name, &few.sids)?);
        Ok(())
    }

    /// Visits the series that match and meet the range, in one or two sets.
    fn each_among(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        visit: &mut dyn FnMut(&Among<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if !self.deletes_near(range).is_empty() {
            let Candidates { in_head, stored } = self.listed(matchers, range)?;
            let gone = self.gone(&in_head, &stored, range)?;
            let stored = Some(StoredScope::Series(Cow::Owned(stored - &gone)));
            return visit(&Among { in_head: Some(in_head - gone), is_checked: true, stored });
        }
        let in_head = (!matchers.is_empty()).then(|| self.matching_in_head(matchers));
        let whole_days = if matchers.is_empty() { StoredScope::All } else { StoredScope::Matching(matchers) };
        if !self.head()?.evicted.reaches(range.after_ms) {
            return visit(&Among { in_head, is_checked: false, stored: Some(whole_days) });
        }
        let mut in_head = in_head.unwrap_or_else(|| self.shard.index.read().all().clone());
        self.head()?.remove_ended(&mut in_head, range.after_ms);
        visit(&Among { in_head: Some(in_head), is_checked: false, stored: None })?;
        // This must follow the look at the head, which series may have left meanwhile.
        let head = self.head()?;
        let doubtful = head.evicted.after(range.after_ms).map(|evicted| evicted | head.doubtful_in(range.after_ms, range.to_ms));
        drop(head);
        let stored = match doubtful {
            Some(sids) if sids.is_empty() => return Ok(()),
            Some(sids) => StoredScope::Series(Cow::Owned(sids & self.store.select(matchers, range.first_ms(), range.to_ms)?)),
            None => whole_days,
        };
        visit(&Among { in_head: Some(RoaringBitmap::new()), is_checked: true, stored: Some(stored) })
    }

    /// The deletes on the days that a range meets. The index lists a series for a whole day: one of which all was deleted must not come back
    /// where the range lies beside the delete.
    fn deletes_near(&self, range: TimeRange) -> Tombstones {
        let first_ms = Day::of(range.first_ms()).map_or(range.first_ms(), Day::first_ms);
        let last_ms = Day::of(range.to_ms).map_or(range.to_ms, Day::last_ms);
        self.tombstones.only(|tombstone| !tombstone.is_undone() && tombstone.meets(first_ms, last_ms))
    }

    /// Those of the series that a delete on the same days meets and that have nothing in the range. Only these are read.
    fn gone(&self, in_head: &RoaringBitmap, stored: &RoaringBitmap, range: TimeRange) -> Result<RoaringBitmap, ReadError> {
        self.without_samples(self.touched(in_head, stored, range)?, in_head, stored, range)
    }

    /// Those of the series that a delete on the same days meets.
    pub(super) fn touched(&self, in_head: &RoaringBitmap, stored: &RoaringBitmap, range: TimeRange) -> Result<RoaringBitmap, ReadError> {
        let mut touched = RoaringBitmap::new();
        for tombstone in self.deletes_near(range).iter() {
            touched |= self.matching_in_head(&tombstone.matchers) & in_head;
            touched |= self.store.select(&tombstone.matchers, range.first_ms(), range.to_ms)? & stored;
        }
        Ok(touched)
    }
}
