//! Looks up series once, so that several threads can each read some of them.

use super::{Candidates, ReadError, ReadView, SelectedSeries, TimeRange, Wanted};
use crate::store::IndexedLabels;
use model::labels::METRIC_NAME;
use model::{Labels, MatchOp, Matcher, Thinning};
use parking_lot::Mutex;
use roaring::RoaringBitmap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// The series that may have samples in a range, in the order of their IDs.
#[derive(Debug)]
pub struct Selection {
    found: RoaringBitmap,
    stored: RoaringBitmap,
    /// The stored series that were not in the head.
    evicted: RoaringBitmap,
    range: TimeRange,
    /// Labels that the matchers require of all series.
    common: Labels,
    /// The label names that were last asked for, and these labels of the series in `evicted`. All threads share them.
    indexed: Mutex<Option<(Vec<String>, Arc<IndexedLabels>)>>,
}

impl Selection {
    /// Returns the number of series.
    #[must_use]
    pub fn series(&self) -> usize {
        self.found.len() as usize
    }
}

/// What is enough of each series. A read may return more.
#[derive(Clone, Copy, Default)]
pub struct Detail<'a> {
    /// See [`ReadView::select_newest`].
    pub newest_only: bool,
    /// With `newest_only`: the value of the newest sample does not matter, only whether it is a stale marker.
    pub counts_only: bool,
    /// See [`ReadView::select_thinned`].
    pub thinning: Option<&'a Thinning>,
    /// Series of which it says no are left out before their samples are read.
    pub is_wanted: Option<&'a dyn Fn(&Labels) -> bool>,
    /// The sorted names of the labels that are needed, or `None` for all.
    pub label_names: Option<&'a [String]>,
}

impl std::fmt::Debug for Detail<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Detail").field("newest_only", &self.newest_only).field("label_names", &self.label_names).finish_non_exhaustive()
    }
}

impl ReadView {
    /// Finds the series that match any of `sets`.
    ///
    /// # Errors
    /// The stored index cannot be read.
    pub fn selection(&self, sets: &[impl AsRef<[Matcher]>], range: TimeRange) -> Result<Selection, ReadError> {
        let range = self.kept(range);
        let Candidates { in_head, stored } = self.candidates(sets, range)?;
        let evicted = &stored - &in_head;
        Ok(Selection { found: in_head | &stored, stored, evicted, range, common: common_labels(sets), indexed: Mutex::default() })
    }

    /// Visits the series at `positions` of a selection of this view, if they have samples in its range.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn select_part(
        &self,
        selection: &Selection,
        positions: Range<usize>,
        detail: Detail<'_>,
        mut visit: impl FnMut(SelectedSeries<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let Selection { found, stored, range, .. } = selection;
        let Some(first) = u32::try_from(positions.start).ok().and_then(|position| found.select(position)) else { return Ok(()) };
        let wanted = Wanted { range: *range, detail, selection: Some(selection) };
        self.visit(&mut found.range(first..).take(positions.len()), stored, wanted, &mut visit)
    }

    /// Returns the wanted labels of the series that are not in the head, if only some labels are wanted.
    pub(super) fn indexed_labels(&self, wanted: Wanted<'_>) -> Result<Option<Arc<IndexedLabels>>, ReadError> {
        let (Some(selection), Some(names)) = (wanted.selection, wanted.detail.label_names) else { return Ok(None) };
        // Samples are stored by metric.
        if !names.iter().any(|name| name == METRIC_NAME) {
            return Ok(None);
        }
        let Selection { evicted, range, common, indexed, .. } = selection;
        let mut indexed = indexed.lock();
        if indexed.as_ref().is_none_or(|(known, _)| known != names) {
            let labels = self.store.indexed_labels((range.first_ms(), range.to_ms), evicted, names, common)?;
            *indexed = Some((names.to_vec(), Arc::new(labels)));
        }
        Ok(indexed.as_ref().map(|(_, labels)| Arc::clone(labels)))
    }
}

/// Returns the labels for which each set has the same equality matcher.
fn common_labels(sets: &[impl AsRef<[Matcher]>]) -> Labels {
    let Some((first, others)) = sets.split_first() else { return Labels::empty() };
    let is_common = |matcher: &&Matcher| matcher.op == MatchOp::Equal && others.iter().all(|set| set.as_ref().contains(matcher));
    Labels::from_pairs(first.as_ref().iter().filter(is_common).map(|matcher| (matcher.name.as_str(), matcher.value.as_str())))
}
