//! Finds the first label sets of a large selection through the index, without reading the labels of the other series.

use super::names::Among;
use super::{ReadError, ReadView, TimeRange};
use crate::select::Merged;
use crate::select::Source;
use crate::store::StoredScope;
use model::{Labels, MatchOp, Matcher};
use roaring::RoaringBitmap;
use std::borrow::Cow;

/// Reading and sorting the labels of a selection is faster than the index if it has at most this many series for each wanted one.
const SORTED_PER_WANTED: u64 = 8;
/// Likewise if it has at most this many beyond that.
const SORTED_MAX: u64 = if cfg!(test) { 0 } else { 256 };

/// A search for the first `limit` label sets.
struct Search<'a> {
    view: &'a ReadView,
    range: TimeRange,
    stored: &'a RoaringBitmap,
    /// Includes the first label sets, in any order.
    found: Vec<Labels>,
    /// How many more are needed.
    wanted: usize,
}

impl ReadView {
    /// Returns the first `limit` label sets of `sids` in order. Those of `stored` are in the stored index of the range.
    pub(super) fn first_series(
        &self,
        sids: RoaringBitmap,
        stored: &RoaringBitmap,
        range: TimeRange,
        limit: usize,
    ) -> Result<Vec<Labels>, ReadError> {
        let mut search = Search { view: self, range, stored, found: Vec::new(), wanted: limit };
        search.descend(sids, None)?;
        search.found.sort_by_cached_key(Labels::sort_key);
        search.found.truncate(limit);
        Ok(search.found)
    }
}

impl Search<'_> {
    /// Searches series whose labels are equal up to and including the name `after`.
    fn descend(&mut self, mut sids: RoaringBitmap, after: Option<&str>) -> Result<(), ReadError> {
        if sids.len() <= (self.wanted as u64).saturating_mul(SORTED_PER_WANTED).saturating_add(SORTED_MAX) {
            self.wanted = self.wanted.saturating_sub(sids.len() as usize);
            return self.read(&sids);
        }
        let (mut by_next_name, mut names) = (Vec::new(), Merged::new(0));
        self.view.names_among(&self.among(&sids), self.range, &mut names)?;
        for name in names.finish() {
            if !sids.is_empty() && after.is_none_or(|after| *name > *after) {
                let Ok(has_name) = Matcher::new(&name, MatchOp::NotEqual, "") else { continue };
                let with_name = self.matching(has_name, &sids)?;
                sids -= &with_name;
                by_next_name.push((name, with_name));
            }
        }
        // A series without further labels sorts first.
        self.read(&sids)?;
        for (name, with_name) in by_next_name {
            let mut values = Merged::new(self.wanted);
            self.view.values_among(&name, &self.among(&with_name), self.range, &mut values)?;
            for value in values.finish() {
                self.descend(self.matching(Matcher::equal(&name, value), &with_name)?, Some(&name))?;
                if self.wanted == 0 {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn among(&self, sids: &RoaringBitmap) -> Among<'static> {
        Among {
            in_head: Some(sids & self.view.shard.index.read().all()),
            is_checked: true,
            stored: Some(StoredScope::Series(Cow::Owned(sids & self.stored))),
        }
    }

    fn matching(&self, matcher: Matcher, among: &RoaringBitmap) -> Result<RoaringBitmap, ReadError> {
        let matchers = [matcher];
        let stored = self.view.store.select(&matchers, self.range.first_ms(), self.range.to_ms)?;
        Ok((self.view.matching_in_head(&matchers) | stored) & among)
    }

    fn read(&mut self, sids: &RoaringBitmap) -> Result<(), ReadError> {
        self.view.each_labels(sids, |labels| self.found.push(labels))
    }
}
