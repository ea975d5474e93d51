//! Reads in label order: the sorted IDs of a selection, and the samples of given IDs one day at a time.
//!
//! Series IDs are the same on every replica, so a reader can continue on another view or replica.

use super::{Candidates, Detail, ReadError, ReadView, SelectedSeries, TimeRange, Wanted};
use model::{Labels, Matcher};
use roaring::RoaringBitmap;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

impl ReadView {
    /// Returns the IDs of the series that match any of `sets` and may have samples in the range, ordered by `key` of their labels.
    /// Returns `None` if `key` does, which stops the work.
    ///
    /// Holds at most `run_bytes` of labels: a larger selection is sorted in runs, whose labels are read again to merge them.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn sorted_ids(
        &self,
        sets: &[Vec<Matcher>],
        range: TimeRange,
        run_bytes: usize,
        key: impl Fn(Labels) -> Option<Labels>,
    ) -> Result<Option<Vec<u32>>, ReadError> {
        let range = self.kept(range);
        let Candidates { in_head, stored } = self.candidates(sets, range)?;
        let key_of = |sid: u32| match self.labels(sid) {
            // The series left the head after it was matched and is in no part, so it has no samples and may stand anywhere.
            Err(ReadError::NoRecord { .. }) if !stored.contains(sid) => Ok(key(Labels::empty())),
            labels => labels.map(&key),
        };
        let (mut runs, mut run, mut bytes) = (Vec::new(), Vec::new(), 0);
        let sorted = |run: &mut Vec<(Vec<u8>, u32)>| {
            run.sort_unstable();
            run.drain(..).map(|(_, sid)| sid).collect::<Vec<u32>>()
        };
        for sid in in_head | &stored {
            let Some(labels) = key_of(sid)? else { return Ok(None) };
            bytes += labels.heap_bytes() + size_of::<(Labels, u32)>();
            run.push((labels.sort_key(), sid));
            if bytes >= run_bytes {
                runs.push(sorted(&mut run).into_iter());
                bytes = 0;
            }
        }
        let last = sorted(&mut run);
        if runs.is_empty() {
            return Ok(Some(last));
        }
        runs.push(last.into_iter());
        merge_runs(runs, key_of)
    }

    /// Splits a range at the end of each stored day. The slices are in time order and cover all that retention has kept of the range.
    #[must_use]
    pub fn day_slices(&self, range: TimeRange) -> Vec<TimeRange> {
        let mut rest = self.kept(range);
        let mut slices = Vec::new();
        for end_ms in self.store.parts().iter().map(|part| part.day.last_ms()) {
            if end_ms > rest.after_ms && end_ms < rest.to_ms {
                slices.push(TimeRange { to_ms: end_ms, ..rest });
                rest.after_ms = end_ms;
            }
        }
        slices.extend((rest.after_ms < rest.to_ms).then_some(rest));
        slices
    }

    /// As [`ReadView::select`], or [`ReadView::select_newest`] with `newest_only`, for the series with these IDs. Unknown IDs are skipped.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn select_ids(
        &self,
        ids: &[u32],
        range: TimeRange,
        newest_only: bool,
        mut visit: impl FnMut(SelectedSeries<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let range = self.kept(range);
        let wanted: RoaringBitmap = ids.iter().copied().collect();
        let stored = self.store.select(&[], range.first_ms(), range.to_ms)? & &wanted;
        self.visit(
            &mut wanted.iter(),
            &stored,
            Wanted { detail: Detail { newest_only, ..Detail::default() }, ..Wanted::all(range) },
            &mut visit,
        )
    }
}

/// Merges runs of IDs that are each sorted by key.
fn merge_runs(
    mut runs: Vec<std::vec::IntoIter<u32>>,
    key_of: impl Fn(u32) -> Result<Option<Labels>, ReadError>,
) -> Result<Option<Vec<u32>>, ReadError> {
    let mut merged = Vec::with_capacity(runs.iter().map(ExactSizeIterator::len).sum());
    let mut heads = BinaryHeap::with_capacity(runs.len());
    let mut to_advance: Vec<usize> = (0..runs.len()).collect();
    loop {
        for run in to_advance.drain(..) {
            let Some(sid) = runs[run].next() else { continue };
            let Some(key) = key_of(sid)? else { return Ok(None) };
            heads.push(Reverse((key, sid, run)));
        }
        let Some(Reverse((_, sid, run))) = heads.pop() else { return Ok(Some(merged)) };
        merged.push(sid);
        to_advance.push(run);
    }
}
