//! Series of which a few samples stand for a whole page, where that answers the question as well: see [`model::thinning`].
//!
//! A window of a month holds hundreds of pages of each series. Of days that are over they are not even copied, as long as nothing speaks
//! for decoding them; if something does after all, the series is read again. Of a page that lies mostly between windows,
//! the samples that [`sparse`] picks stand for all.

use super::{Column, Merger, Page, StoredPages, sparse};
use crate::chunk::{gist, is_plain};
use crate::error::Corruption;
use crate::head::HeadChunk;
use crate::state::Deleted;
use crate::store::StoredPage;
use crate::view::{Gathered, ReadError, TimeRange};
use model::{Thinning, Timestamp};
use std::ops::Range;

/// The first and the last time of a page or a chunk, and which page it is.
pub(super) type Span = (Timestamp, Timestamp, Option<usize>);

/// Samples that stand for a page, at most. Shorter pages are decoded.
const KEPT_MAX: usize = 4;

impl StoredPages {
    /// Begins with another batch of series.
    pub(in crate::view) fn begin(&mut self, batch: &[Gathered]) {
        self.clear();
        self.thinned.clear();
        if self.thinning.is_some() {
            let thinned = batch.iter().filter(|series| series.is_plain());
            self.thinned.extend(thinned.map(|series| series.sid));
        }
    }

    /// Notes what stands for a page, if its values need not be copied.
    pub(super) fn leave(&mut self, page: &StoredPage<'_>, column: u32) -> Option<Range<usize>> {
        let may_leave = self.may_leave && page.is_final && self.thinned.contains(page.sid.0) && is_plain(page.values);
        // Whoever decodes the page tells of damage.
        if may_leave { self.reduce(page.values, column).ok().flatten() } else { None }
    }

    /// Appends the values that stand for a page of plain floats to `left`. Returns `None` if all its samples are needed.
    fn reduce(&mut self, values: &[u8], column: u32) -> Result<Option<Range<usize>>, Corruption> {
        let (column, from) = (&self.columns[column as usize], self.left.len());
        if let Some((thinning, _)) = self.thinning.as_ref().filter(|_| column.is_together) {
            self.left.extend(gist(values, thinning.gist)?.unwrap_or_default().into_iter().flatten());
        } else if !column.picks.is_empty() {
            self.unpicked.clear();
            if self.coder.decode_plain(values, column.count, &mut self.unpicked)? {
                self.left.extend(self.picks[column.picks.clone()].iter().map(|pick| pick.value(&self.unpicked)));
            }
        }
        Ok(Some(from..self.left.len()).filter(|kept| !kept.is_empty()))
    }

    /// Copies what was left behind of a series; `read` hands over all its pages as before.
    pub(in crate::view) fn complete(
        &mut self,
        sid: u32,
        read: impl FnOnce(&mut dyn FnMut(StoredPage<'_>)) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let (mut pages, mut is_same) = (self.of(sid), true);
        read(&mut |page| is_same = is_same && pages.next().is_some_and(|number| self.bring(number, &page)))?;
        if is_same && pages.is_empty() {
            return Ok(());
        }
        // What a view lists never changes: the disk gives other bytes than a moment ago.
        Err(ReadError::Chunk { sid, source: Corruption::new("the same pages as at the first read") })
    }

    /// Copies the values of a page if they were left behind; does nothing and says no if another page was read under this number.
    fn bring(&mut self, number: usize, page: &StoredPage<'_>) -> bool {
        let Page { log_index, column, .. } = self.pages[number];
        let Column { count, first_ms, last_ms, .. } = self.columns[column as usize];
        if (log_index, count, first_ms, last_ms) != (page.log_index, page.count, page.first_ms, page.last_ms) {
            return false;
        }
        if self.pages[number].left.take().is_some() {
            self.pages[number].values = self.copy(page.values);
        }
        true
    }

    /// Returns what is asked of a page, unless it is short or reaches beyond what is read.
    fn thinning_of(&self, page: &StoredPage<'_>) -> Option<&Thinning> {
        let (thinning, range) = self.thinning.as_ref()?;
        (page.count > KEPT_MAX && page.first_ms > range.after_ms && page.last_ms <= range.to_ms).then_some(thinning)
    }

    /// Whether nothing parts the samples of a page, neither an edge of a window nor the end of what is read.
    pub(super) fn keeps_together(&self, page: &StoredPage<'_>) -> bool {
        self.thinning_of(page).is_some_and(|thinning| thinning.keeps_together(page.first_ms, page.last_ms))
    }

    /// Appends the samples to keep of a page's column to `picks`, if they are few.
    pub(super) fn pick(&mut self, page: &StoredPage<'_>) -> Range<usize> {
        let from = self.picks.len();
        self.beyond.clear();
        if self.thinning_of(page).is_some_and(|thinning| sparse::are_sparse(&thinning.windows))
            && self.coder.decode_times(page.times, page.count, &mut self.beyond).is_ok()
            && let Some((thinning, _)) = &self.thinning
        {
            sparse::pick(&thinning.windows, &self.beyond, &mut self.picks);
        }
        from..self.picks.len()
    }

    /// Whether a few samples may stand for a page, as far as its times tell.
    fn is_reducible(&self, page: usize) -> bool {
        let column = &self.columns[self.pages[page].column as usize];
        column.is_together || !column.picks.is_empty()
    }

    fn span(&self, page: usize) -> (Timestamp, Timestamp) {
        let column = &self.columns[self.pages[page].column as usize];
        (column.first_ms, column.last_ms)
    }

    fn values(&self, page: usize) -> &[u8] {
        &self.bytes[self.pages[page].values.clone()]
    }

    /// Where `left` has the values that stand for a page. Returns `None` if all its samples are needed.
    fn reduced(&mut self, page: usize) -> Result<Option<Range<usize>>, Corruption> {
        let Page { column, values, left, .. } = &self.pages[page];
        if left.is_some() {
            return Ok(left.clone());
        }
        let (column, values, bytes) = (*column, values.clone(), std::mem::take(&mut self.bytes));
        let kept = self.reduce(&bytes[values], column);
        self.bytes = bytes;
        kept
    }
}

impl Merger {
    /// Whether a few samples may stand for pages of a series, which needs one that is reducible, and nothing but plain floats; finds the
    /// pages that share their time with nothing else then.
    pub(in crate::view) fn may_thin(&mut self, stored: &StoredPages, head: &Gathered) -> bool {
        if !stored.thinned.contains(head.sid) {
            return false;
        }
        let pages = stored.of(head.sid);
        let may_thin = pages.clone().any(|page| stored.is_reducible(page)) && pages.clone().all(|page| is_plain(stored.values(page)));
        if may_thin {
            self.find_alone(stored, pages, head);
        }
        may_thin
    }

    /// Whether a page of a series was left behind that has to be decoded; `is_thinned` is what [`Merger::may_thin`] said.
    pub(in crate::view) fn lacks(&self, stored: &StoredPages, head: &Gathered, is_thinned: bool) -> bool {
        let is_needed = |(at, page): (usize, usize)| stored.pages[page].left.is_some() && !(is_thinned && self.is_alone[at]);
        !stored.left.is_empty() && stored.of(head.sid).enumerate().any(is_needed)
    }

    /// As [`Merger::series`], of one that [`Merger::may_thin`], with a few samples in place of each page of which the reader need not know
    /// more.
    pub(in crate::view) fn thinned(
        &mut self,
        stored: &mut StoredPages,
        head: &Gathered,
        deleted: &Deleted,
        range: TimeRange,
    ) -> Result<(), ReadError> {
        self.clear();
        self.places.clear();
        self.missing.clear();
        let pages = stored.of(head.sid);
        let corrupt = |source| ReadError::Chunk { sid: head.sid, source };
        pages.enumerate().try_for_each(|(at, page)| self.add_gist(stored, at, page, deleted)).map_err(corrupt)?;
        self.finish(head, deleted, range)?;
        self.find_places();
        Ok(())
    }

    /// Finds the pages that share their time with nothing else that the series has.
    fn find_alone(&mut self, stored: &StoredPages, pages: Range<usize>, head: &Gathered) {
        let Self { spans, is_alone, .. } = self;
        spans.clear();
        spans.extend(pages.clone().map(|page| {
            let (first_ms, last_ms) = stored.span(page);
            (first_ms, last_ms, Some(page))
        }));
        spans.extend(head.chunks().map(|(chunk, _)| (chunk.first_ms(), chunk.last_ms(), None)));
        spans.extend(head.out_of_order.iter().flat_map(|pending| pending.times()).map(|t| (t, t, None)));
        spans.sort_unstable();
        is_alone.clear();
        is_alone.resize(pages.len(), false);
        let mut reached_ms = None;
        for (at, (first_ms, last_ms, page)) in spans.iter().enumerate() {
            if let Some(page) = page {
                let is_last = spans.get(at + 1).is_none_or(|(next_ms, ..)| next_ms > last_ms);
                is_alone[page - pages.start] = is_last && reached_ms.is_none_or(|reached_ms| first_ms > reached_ms);
            }
            reached_ms = reached_ms.max(Some(last_ms));
        }
    }

    /// Adds a page, the one at `at` of its series, or what stands for it.
    fn add_gist(&mut self, stored: &mut StoredPages, at: usize, page: usize, deleted: &Deleted) -> Result<(), Corruption> {
        let Page { log_index, column, .. } = stored.pages[page];
        let span = stored.span(page);
        let may_thin = self.is_alone[at] && stored.is_reducible(page) && deleted.spares(log_index, span.0, span.1);
        let Some(values) = (if may_thin { stored.reduced(page)? } else { None }) else {
            if deleted.is_empty() {
                return self.runs.add_page(log_index, |samples| stored.decode(page, samples));
            }
            return self.runs.add(log_index, deleted, |samples| stored.decode(page, samples)).map(drop);
        };
        let Column { count, first_ms, last_ms, ref picks, .. } = stored.columns[column as usize];
        let (picks, values) = (&stored.picks[picks.clone()], &stored.left[values]);
        self.runs.add_page(log_index, |samples| {
            if picks.is_empty() {
                self.missing.push((first_ms, (count - values.len()) as u32));
                // When an extreme was reached is not known, and nobody asks.
                samples.ts.extend((first_ms..).take(values.len() - 1).chain([last_ms]));
            } else {
                self.missing.extend(picks.iter().filter(|pick| pick.missing > 0).map(|pick| (pick.time_ms, pick.missing)));
                samples.ts.extend(picks.iter().map(|pick| pick.time_ms));
            }
            samples.values.extend_from_slice(values);
            Ok(())
        })
    }

    /// Counts at each sample those before it, there or missing.
    fn find_places(&mut self) {
        if self.missing.is_empty() {
            return;
        }
        self.missing.sort_unstable();
        let (mut missing, mut place) = (self.missing.iter().peekable(), 0);
        self.places.reserve(self.window.len() + 1);
        for t in &self.runs.samples.ts[self.window.clone()] {
            self.places.push(place);
            place += 1 + missing.next_if(|(first_ms, _)| first_ms == t).map_or(0, |(_, count)| *count);
        }
        self.places.push(place);
    }
}

impl Gathered {
    /// Whether the head has nothing but floats without start times.
    fn is_plain(&self) -> bool {
        let is_plain = |chunk: &HeadChunk| match chunk {
            HeadChunk::Floats(_) => true,
            HeadChunk::Records(_) => false,
            HeadChunk::Page(page) => page.is_plain(),
        };
        self.chunks().all(|(chunk, _)| is_plain(chunk)) && self.out_of_order.as_ref().is_none_or(|pending| pending.records.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk::{PageCoder, PageValues};
    use model::{Gist, Labels, SeriesId, WindowRow};

    const COUNT: i32 = 960;
    const LAST_MS: Timestamp = 959 * 15_000;

    /// A column of times, and values, as parts hold them.
    fn coded() -> (Vec<u8>, Vec<u8>) {
        let times: Vec<Timestamp> = (0..i64::from(COUNT)).map(|i| i * 15_000).collect();
        let values: Vec<f64> = (0..COUNT).map(|i| f64::from(i * i)).collect();
        let (mut coder, mut column, mut coded) = (PageCoder::default(), Vec::new(), Vec::new());
        coder.encode_times(&times, &mut column);
        coder.encode_values(PageValues::Floats(&values), &[], &mut coded);
        (column, coded)
    }

    fn page((column, coded): &(Vec<u8>, Vec<u8>), sid: u32, log_index: u64, is_final: bool) -> StoredPage<'_> {
        StoredPage {
            sid: SeriesId(sid),
            log_index,
            count: COUNT as usize,
            first_ms: 0,
            last_ms: LAST_MS,
            times: column,
            column: 0,
            group: 0,
            values: coded,
            is_final,
        }
    }

    /// For the first two series and one window that ends at `end_ms`.
    fn begun(end_ms: Timestamp, may_leave: bool) -> StoredPages {
        let window = WindowRow { first_end_ms: end_ms, step_ms: 0, steps: 1, range_ms: 2 * LAST_MS };
        let thinning = Thinning { gist: Gist::default(), windows: vec![window] };
        let mut stored = StoredPages::new(Some(&thinning), TimeRange::ALL, may_leave);
        stored.begin(&[1, 2].map(|sid| Gathered::new(sid, 0, Labels::empty(), None)));
        stored
    }

    #[test]
    fn values_of_final_pages_are_copied_only_if_something_speaks_for_decoding_them() {
        let coded = coded();
        let copied = |end_ms: Timestamp, may_leave: bool| {
            let mut stored = begun(end_ms, may_leave);
            stored.push(&page(&coded, 1, 1, true));
            stored.push(&page(&coded, 2, 1, false));
            (stored.bytes.len() - coded.0.len()) / coded.1.len()
        };
        assert_eq!(copied(LAST_MS, true), 1, "only that of the day that goes on");
        assert_eq!(copied(LAST_MS - 1, true), 2, "an edge parts them");
        assert_eq!(copied(LAST_MS, false), 2, "something is deleted");
    }

    #[test]
    fn a_second_read_that_gives_other_pages_is_an_error() {
        let coded = coded();
        let [first, second] = [1, 2].map(|log_index| page(&coded, 1, log_index, true));
        let complete = |again: &[StoredPage<'_>]| {
            let mut stored = begun(LAST_MS, true);
            [first, second].iter().for_each(|page| stored.push(page));
            assert!(stored.pages.iter().all(|page| page.left.is_some()));
            let read = |take: &mut dyn FnMut(StoredPage<'_>)| {
                again.iter().for_each(|page| take(*page));
                Ok(())
            };
            stored.complete(1, read).map(|()| stored.pages.iter().all(|page| page.left.is_none() && !page.values.is_empty()))
        };
        assert!(complete(&[first, second]).unwrap());
        let shorter = StoredPage { count: first.count - 1, ..second };
        for others in [vec![first], vec![second, first], vec![first, second, second], vec![first, shorter]] {
            assert!(matches!(complete(&others), Err(ReadError::Chunk { sid: 1, .. })), "{others:?}");
        }
    }
}
