//! Lists the label names and values of stored days.
//!
//! Days mostly repeat the names and values of the days before, even if all their series are new. So matchers are evaluated only in
//! segments that can add to the list.

use super::segment::Segment;
use super::view::StoreView;
use crate::error::StoreError;
use crate::select::{Merged, OneByOne, Postings, Source, names_into, select, unlisted_name_values, values_into};
use model::Matcher;
use roaring::RoaringBitmap;
use std::borrow::Cow;
use std::ops::ControlFlow;

/// Comparing more values with the list takes longer than evaluating matchers.
const COMPARED_VALUES_MAX: u64 = 256;

/// The stored series that a lookup is about.
#[derive(Clone, Debug)]
pub(crate) enum StoredScope<'a> {
    All,
    Matching(&'a [Matcher]),
    Series(Cow<'a, RoaringBitmap>),
}

impl StoredScope<'_> {
    /// Returns its series in a segment, without those in `seen`. A series has the same labels in every segment.
    pub(super) fn unseen(&self, segment: &Segment<'_>, seen: &RoaringBitmap) -> Result<RoaringBitmap, StoreError> {
        Ok(match self {
            _ if segment.all().is_subset(seen) => RoaringBitmap::new(),
            Self::All => segment.all() - seen,
            Self::Matching(matchers) => select(segment, matchers)? - seen,
            Self::Series(sids) => (segment.all() & sids.as_ref()) - seen,
        })
    }

    fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }
}

impl StoreView {
    /// Adds the label names of the days' series in `scope` to `merged`, or the series to `few` if that is cheaper.
    /// Returns series that need no further lookup.
    pub(crate) fn names_into(
        &self,
        days: (i64, i64),
        scope: &StoredScope<'_>,
        few: &mut OneByOne<'_>,
        merged: &mut Merged<'_>,
    ) -> Result<RoaringBitmap, StoreError> {
        let mut seen = RoaringBitmap::new();
        for segment in self.segments(days.0, days.1) {
            let segment = segment?;
            let values = unlisted_name_values(&segment, merged);
            if values == 0 {
                continue;
            }
            let new = scope.unseen(&segment, &seen)?;
            if scope.is_all() {
                names_into(&segment, None, merged)?;
            } else if !new.is_empty() && !few.takes(&new, values, &Merged::new(0)) {
                names_into(&segment, Some(&|postings| postings.intersects(&new)), merged)?;
            }
            seen |= new;
        }
        Ok(seen)
    }

    /// As [`StoreView::names_into`], for the values of one label.
    pub(crate) fn values_into(
        &self,
        name: &str,
        days: (i64, i64),
        scope: &StoredScope<'_>,
        few: &mut OneByOne<'_>,
        merged: &mut Merged<'_>,
    ) -> Result<RoaringBitmap, StoreError> {
        let mut seen = RoaringBitmap::new();
        let mut listed_hash = None;
        for segment in self.segments(days.0, days.1) {
            let segment = segment?;
            let values = segment.value_count(name);
            if values == 0 {
                continue;
            }
            if values <= COMPARED_VALUES_MAX.min(merged.texts().len() as u64) {
                let hash = Some(segment.values_hash(name)?);
                if hash == listed_hash || adds_no_value(&segment, name, merged)? {
                    listed_hash = hash;
                    continue;
                }
            }
            let new = scope.unseen(&segment, &seen)?;
            if !new.is_empty() && !few.takes(&new, values, merged) {
                let is_all = scope.is_all() || new.len() == segment.all().len();
                let is_meant: &dyn Fn(Postings<'_>) -> bool = &|postings| postings.intersects(&new);
                values_into(&segment, name, (!is_all).then_some(is_meant), merged)?;
            }
            seen |= new;
        }
        Ok(seen)
    }
}

/// Returns whether `merged` has all values of a label in a segment. Reads no postings.
fn adds_no_value(segment: &Segment<'_>, name: &str, merged: &Merged<'_>) -> Result<bool, StoreError> {
    let mut listed = merged.texts().iter();
    let mut has_all = true;
    segment.texts(name, &mut |value| {
        has_all = listed.any(|text| text == value);
        if has_all { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(has_all)
}
