//! The buckets of one side of a sum of histograms.

use super::exact::ExactSum;
use crate::merge::exact::two_sum;
use model::histogram::Span;
use std::collections::BTreeMap;

/// Bounds the time to insert a bucket into the columns.
const COLUMN_BUCKETS_MAX: usize = if cfg!(test) { 16 } else { 2048 };
/// Buckets that are added with vector instructions at once.
const LANES: usize = 4;

/// Exact counts by bucket index. The count of `indices[i]` is `high[i] + low[i]`, plus its entry in `rest`.
#[derive(Clone, Debug, Default)]
pub(super) struct ExactBuckets {
    /// Sorted, each once.
    indices: Vec<i32>,
    high: Vec<f64>,
    low: Vec<f64>,
    /// What two floats cannot hold exactly, and the buckets for which the columns have no space.
    rest: BTreeMap<i32, ExactSum>,
}

/// Adds values to as many sums. Returns false and changes nothing if a result would be inexact or not finite.
#[inline]
fn add_exactly<const N: usize>(high: &mut [f64], low: &mut [f64], values: [f64; N]) -> bool {
    let high = &mut high[..N];
    let low = &mut low[..N];
    let sums: [(f64, f64); N] = std::array::from_fn(|lane| two_sum(high[lane], values[lane]));
    let errors: [(f64, f64); N] = std::array::from_fn(|lane| two_sum(low[lane], sums[lane].1));
    let is_exact = errors.iter().map(|(_, lost)| lost.abs()).sum::<f64>() == 0.0;
    if is_exact {
        high.copy_from_slice(&sums.map(|sum| sum.0));
        low.copy_from_slice(&errors.map(|error| error.0));
    }
    is_exact
}

impl ExactBuckets {
    /// The number of entries, for memory accounting.
    pub(super) fn len(&self) -> usize {
        self.indices.len() + self.rest.len()
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns each index with its count, in order.
    pub(super) fn totals(&self) -> Vec<(i32, ExactSum)> {
        let in_columns = self.indices.iter().enumerate().map(|(at, index)| (*index, ExactSum::of_pair([self.high[at], self.low[at]])));
        let mut totals: Vec<(i32, ExactSum)> = in_columns.chain(self.rest.clone()).collect();
        totals.sort_by_key(|bucket| bucket.0);
        totals.dedup_by(|later, earlier| {
            let is_same = later.0 == earlier.0;
            if is_same {
                earlier.1.merge(&later.1);
            }
            is_same
        });
        totals
    }

    /// Adds a side of a histogram that has the schema and the bounds of the sum.
    pub(super) fn add_side(&mut self, spans: &[Span], mut counts: &[f64]) {
        let mut first = 0_i32;
        let mut at = 0;
        for span in spans {
            first = first.wrapping_add(span.offset);
            let (run, later) = counts.split_at(counts.len().min(span.length as usize));
            at += self.indices[at..].iter().take_while(|index| **index < first).count();
            let added = self.add_run(at, first, run);
            for (offset, count) in run.iter().enumerate().skip(added) {
                self.add(first.wrapping_add(offset as i32), *count);
            }
            at += added;
            first = first.wrapping_add_unsigned(span.length);
            counts = later;
        }
    }

    /// Adds the counts of adjacent buckets from index `first` on, if the columns have them all from position `at` on.
    /// Returns how many it has added.
    fn add_run(&mut self, at: usize, first: i32, run: &[f64]) -> usize {
        let known = self.indices.get(at..at + run.len()).unwrap_or_default();
        if known.first() != Some(&first) || known.last().is_none_or(|last| last.abs_diff(first) as usize != run.len() - 1) {
            return 0;
        }
        let high = &mut self.high[at..at + run.len()];
        let low = &mut self.low[at..at + run.len()];
        let mut added = 0;
        for values in run.as_chunks::<LANES>().0 {
            if !add_exactly(&mut high[added..], &mut low[added..], *values) {
                break;
            }
            added += LANES;
        }
        while added < run.len() && add_exactly(&mut high[added..], &mut low[added..], [run[added]]) {
            added += 1;
        }
        added
    }

    /// Adds any float to one bucket. Zero creates no bucket.
    pub(super) fn add(&mut self, index: i32, count: f64) {
        if count == 0.0 {
            return;
        }
        let is_added = match self.indices.binary_search(&index) {
            Ok(at) => add_exactly(&mut self.high[at..], &mut self.low[at..], [count]),
            Err(at) if count.is_finite() && self.indices.len() < COLUMN_BUCKETS_MAX => {
                self.indices.insert(at, index);
                self.high.insert(at, count);
                self.low.insert(at, 0.0);
                true
            }
            Err(_) => false,
        };
        if !is_added {
            self.rest.entry(index).or_default().add(count);
        }
    }

    /// Adds another sum to one bucket.
    pub(super) fn merge(&mut self, index: i32, count: &ExactSum) {
        match count.as_pair() {
            Some(pair) => pair.into_iter().for_each(|part| self.add(index, part)),
            None => self.rest.entry(index).or_default().merge(count),
        }
    }
}
