//! Removes the samples of a cold day from the manifest, and keeps what apply and label queries need of it.

use super::rewrite::{RECORDS_AT_ONCE, put_labels};
use super::series::NewRecord;
use super::{Day, ShardStore, StoreView, StoredPart};
use crate::error::StoreError;
use crate::select::Source;
use model::{SeriesId, Timestamp};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

impl ShardStore {
    /// Lists `parts` of a day no more. With `index`, these are all its parts with samples, and the day gets a new index of those listed
    /// series. Durable when it returns.
    pub(crate) fn release_day(
        &self,
        day: Day,
        parts: &[StoredPart],
        index: Option<&RoaringBitmap>,
        stop: &AtomicBool,
    ) -> Result<(), StoreError> {
        if !parts.is_empty() {
            self.remember_ends(day, stop)?;
        }
        self.change(|writer| {
            parts.iter().for_each(|part| writer.remove_part(part.id));
            let Some(index) = index else { return Ok(()) };
            writer.remove_day(day);
            writer.part(day)?.finish()?;
            let (view, mut labels) = (self.view(), Vec::new());
            each_section(index, stop, |sids| {
                for (sid, record) in sids.iter().zip(view.records(sids)?) {
                    labels.clear();
                    put_labels(&mut labels, &record.labels);
                    // A listed series keeps its record, so the hash is not used.
                    writer.record(day, NewRecord { sid: SeriesId(*sid), metric: record.metric, newest_ms: None, labels: &labels }, 0)?;
                }
                Ok(())
            })
        })
    }

    /// Notes the time of the last sample in the record of each series that may end on `day`, because it decides what is out of order.
    fn remember_ends(&self, day: Day, stop: &AtomicBool) -> Result<(), StoreError> {
        let view = self.view();
        each_section(&view.ending_on(day), stop, |sids| self.remember_newest(&view.last_times(day, sids)?))
    }
}

impl StoreView {
    /// Returns the time of the last sample of each of these listed series that has any in the parts of a day, in the order of their IDs.
    pub(crate) fn last_times(&self, day: Day, sids: &[u32]) -> Result<Vec<(u32, Timestamp)>, StoreError> {
        let mut by_metric = BTreeMap::<u32, RoaringBitmap>::new();
        for sids in sids.chunks(RECORDS_AT_ONCE) {
            for (sid, record) in sids.iter().zip(self.records(sids)?) {
                by_metric.entry(record.metric).or_default().insert(*sid);
            }
        }
        let mut last: Vec<_> = self.last_of_day(&by_metric, day)?.into_iter().collect();
        last.sort_unstable();
        Ok(last)
    }

    /// The series of a day that no readable index of the next day lists.
    fn ending_on(&self, day: Day) -> RoaringBitmap {
        let (mut series, next_ms) = (self.series_of(day), day.last_ms() + 1);
        for segment in self.segments(next_ms, next_ms).flatten() {
            series -= segment.all();
        }
        series
    }

    /// Those of `sids` that the index of a day lists.
    pub(crate) fn indexed_among(&self, day: Day, sids: &RoaringBitmap) -> Result<RoaringBitmap, StoreError> {
        self.segments(day.first_ms(), day.last_ms()).try_fold(RoaringBitmap::new(), |found, segment| Ok(found | (sids & segment?.all())))
    }
}

fn each_section(
    sids: &RoaringBitmap,
    stop: &AtomicBool,
    mut visit: impl FnMut(&[u32]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let sids: Vec<u32> = sids.iter().collect();
    sids.chunks(RECORDS_AT_ONCE).try_for_each(|sids| if stop.load(Ordering::Relaxed) { Err(StoreError::Cancelled) } else { visit(sids) })
}
