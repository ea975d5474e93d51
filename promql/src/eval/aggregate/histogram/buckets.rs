//! The buckets of one side of a sum of histograms.

use super::exact::ExactSum;
use model::histogram::Span;

/// Exact counts with their bucket indices, sorted by index, each index once.
#[derive(Clone, Debug, Default)]
pub(super) struct ExactBuckets(Vec<(i32, ExactSum)>);

impl ExactBuckets {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&i32, &ExactSum)> {
        self.0.iter().map(|(index, count)| (index, count))
    }

    /// Adds the populated buckets of a histogram's side. `index_of` converts their indices to those of the sum.
    #[inline]
    pub(super) fn add(&mut self, spans: &[Span], counts: &[f64], index_of: impl Fn(i32) -> i32) {
        let mut new = Vec::new();
        let mut counts = counts.iter();
        let mut next = 0_i32;
        let mut at = 0;
        for span in spans {
            next = next.wrapping_add(span.offset);
            for &count in counts.by_ref().take(span.length as usize) {
                let index = index_of(next);
                next = next.wrapping_add(1);
                if count == 0.0 {
                    continue;
                }
                if self.0.get(at).is_none_or(|bucket| bucket.0 != index) {
                    at = self.position(index, at);
                }
                match self.0.get_mut(at).filter(|bucket| bucket.0 == index) {
                    Some(bucket) => bucket.1.add(count),
                    None => new.push((index, ExactSum::of(count))),
                }
                at += 1;
            }
        }
        if !new.is_empty() {
            self.merge(new);
        }
    }

    /// Returns where `index` is or belongs. A sum has few gaps, so the distance from the bucket at `near` usually tells.
    fn position(&self, index: i32, near: usize) -> usize {
        let guess = self.0.get(near).map(|bucket| near.wrapping_add_signed(index.wrapping_sub(bucket.0) as isize));
        let found = guess.filter(|at| self.0.get(*at).is_some_and(|bucket| bucket.0 == index));
        found.unwrap_or_else(|| self.0.partition_point(|bucket| bucket.0 < index))
    }

    /// Adds buckets in any order. Takes linear time if they are sorted.
    pub(super) fn merge(&mut self, others: impl IntoIterator<Item = (i32, ExactSum)>) {
        self.0.extend(others);
        self.0.sort_by_key(|bucket| bucket.0);
        self.0.dedup_by(|later, earlier| {
            let is_same = later.0 == earlier.0;
            if is_same {
                earlier.1.merge(&later.1);
            }
            is_same
        });
        // Memory accounting allows for this much.
        self.0.shrink_to(2 * self.0.len());
    }
}
