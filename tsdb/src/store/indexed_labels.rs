//! Takes a few labels of many stored series from the index.
//!
//! An aggregation reads only the labels that it groups by. The postings of these labels are far smaller than the records of the series,
//! which are compressed together with those of other metrics.

use super::label_cache::Identity;
use super::label_lists::StoredScope;
use super::segment::Segment;
use super::view::StoreView;
use crate::error::StoreError;
use crate::select::{Source, Values};
use model::Labels;
use roaring::RoaringBitmap;
use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::ControlFlow;

/// Memory for one read. The labels of further series come from their records.
const BYTES_MAX: usize = 16 << 20;
/// Memory for each series while its segment is read.
const SERIES_BYTES: usize = 16;
/// Memory for each distinct label set, without its text.
const SET_BYTES: usize = 96;

/// The time to read a record, in the time to read the postings of one value.
const RECORD_COST: u64 = 8;
/// The time to open the pages of a label name, likewise.
const NAME_COST: u64 = 16;
/// The number of series in postings that take as long as one value.
const SERIES_PER_VALUE: u64 = 64;

/// Some labels of stored series.
#[derive(Debug, Default)]
pub(crate) struct IndexedLabels {
    /// Series IDs in order, each with its position in `sets`.
    series: Vec<(u32, u32)>,
    sets: Vec<Identity>,
    bytes: usize,
}

impl IndexedLabels {
    /// Returns the metric number and the labels of a series, if they were read.
    pub(crate) fn get(&self, sid: u32) -> Option<&Identity> {
        let at = self.series.binary_search_by_key(&sid, |(sid, _)| *sid).ok()?;
        Some(&self.sets[self.series[at].1 as usize])
    }
}

/// Series of one segment, divided by the values of the labels that were read so far.
struct Partition {
    sids: Vec<u32>,
    /// `set_of[i]` is the position in `sets` of the labels of `sids[i]`.
    set_of: Vec<u32>,
    sets: Vec<Labels>,
    bytes: usize,
}

impl Partition {
    /// Adds a label whose name follows those before it. Stops when `bytes` exceeds `BYTES_MAX`.
    fn divide(&mut self, segment: &Segment<'_>, among: &RoaringBitmap, name: &str) -> Result<(), StoreError> {
        // For each set, the last value that divided it and the set that this made.
        let (mut children, mut number) = (vec![(0, 0); self.sets.len()], 0_u64);
        segment.visit(name, Values::ALL, &mut |value, postings| {
            number += 1;
            postings.any_in(Some(among), |sid| {
                let Ok(at) = self.sids.binary_search(&sid) else { return false };
                let parent = self.set_of[at] as usize;
                let Some(child) = children.get_mut(parent) else { return false };
                if child.0 != number {
                    let labels = with_label(&self.sets[parent], name, value);
                    self.bytes += SET_BYTES + labels.heap_bytes();
                    *child = (number, self.sets.len() as u32);
                    self.sets.push(labels);
                }
                self.set_of[at] = child.1;
                self.bytes > BYTES_MAX
            });
            if self.bytes > BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })
    }
}

fn with_label<'a>(labels: &'a Labels, name: &'a str, value: &'a str) -> Labels {
    Labels::from_sorted(labels.iter().chain([(name, value)]))
}

impl StoreView {
    /// Reads the labels `names` of the series `among` from the segments of a time range. Leaves out series for which that takes longer
    /// than reading their records. `names` are sorted and include the metric name. All the series have the labels `common`.
    pub(crate) fn indexed_labels(
        &self,
        days: (i64, i64),
        among: &RoaringBitmap,
        names: &[String],
        common: &Labels,
    ) -> Result<IndexedLabels, StoreError> {
        let (mut found, mut metrics) = (IndexedLabels::default(), HashMap::new());
        let scope = StoredScope::Series(Cow::Borrowed(among));
        let mut seen = RoaringBitmap::new();
        for segment in self.segments(days.0, days.1) {
            let segment = segment?;
            let new = scope.unseen(&segment, &seen)?;
            seen |= &new;
            let read = names.iter().filter(|name| common.get(name).is_none()).map(|name| segment.value_count(name));
            let cost: u64 =
                read.filter(|values| *values > 0).map(|values| NAME_COST + values + segment.all().len() / SERIES_PER_VALUE).sum();
            let bytes = found.bytes + new.len() as usize * SERIES_BYTES;
            if new.is_empty() || cost > new.len() * RECORD_COST || bytes > BYTES_MAX {
                continue;
            }
            let mut partition =
                Partition { sids: new.iter().collect(), set_of: vec![0; new.len() as usize], sets: vec![Labels::empty()], bytes };
            for name in names {
                match common.get(name) {
                    Some(value) => partition.sets.iter_mut().for_each(|set| *set = with_label(set, name, value)),
                    None => partition.divide(&segment, &new, name)?,
                }
            }
            found.bytes = partition.bytes;
            if partition.bytes <= BYTES_MAX {
                self.add_partition(&partition, &mut metrics, &mut found)?;
            }
        }
        found.series.sort_unstable();
        Ok(found)
    }

    /// `metrics` has the numbers of the metric names seen so far. A number depends only on the name, so one record supplies it.
    fn add_partition(
        &self,
        partition: &Partition,
        metrics: &mut HashMap<String, u32>,
        found: &mut IndexedLabels,
    ) -> Result<(), StoreError> {
        let mut positions = vec![None; partition.sets.len()];
        for (&sid, &set) in partition.sids.iter().zip(&partition.set_of) {
            let position = match positions[set as usize] {
                Some(position) => position,
                None => {
                    let labels = &partition.sets[set as usize];
                    let name = labels.metric_name();
                    if !metrics.contains_key(name) {
                        metrics.extend(self.identities(&[sid], false)?.into_iter().map(|(metric, _)| (name.to_owned(), metric)));
                    }
                    let Some(&metric) = metrics.get(name) else { continue };
                    found.sets.push((metric, labels.clone()));
                    *positions[set as usize].insert(found.sets.len() as u32 - 1)
                }
            };
            found.series.push((sid, position));
        }
        Ok(())
    }
}
