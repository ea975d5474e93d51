//! Reading: what the head holds, joined with what listed parts hold, as of one moment of the manifest.

mod candidates;
mod cold;
mod exemplars;
mod first_series;
mod labels;
mod merge;
mod names;
mod selection;
mod sorted;
#[cfg(test)]
mod tests;
mod unsent;

pub use cold::ColdNeeds;
pub use selection::{Detail, Selection};
pub use unsent::{Unsent, UnsentPage, UnsentPlan};

use crate::chunk::Samples;
use crate::cold::{ColdSource, ColdState, format_days};
use crate::error::{Corruption, StoreError};
use crate::head::{Head, HeadChunk, Line, OutOfOrder, SealedChunk};
use crate::postings::Index;
use crate::record::{Record, Value};
use crate::select::select_roughly;
use crate::shard::locks::RwLockReadGuard;
use crate::shard::{IdLimit, Shard};
use crate::state::Tombstones;
use crate::store::{Day, StoreView};
use candidates::Candidates;
use labels::LabelReader;
use merge::{Merger, StoredPages};
use model::{Labels, Matcher, Sample, SeriesId, Thinning, Timestamp};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Series that are gathered in one short section of the head's lock and one scan of the parts.
const BATCH_SERIES: usize = 256;
/// A read of more stored series does not put the blocks of their records into the block cache.
const BLOCK_CACHED_SERIES_MAX: u64 = 1024;

/// Why a read did not end.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The store could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A chunk cannot be decoded.
    #[error("series {sid}: {source}")]
    Chunk {
        /// The series.
        sid: u32,
        /// What is wrong with the chunk.
        source: Corruption,
    },
    /// A stored series has no record.
    #[error("series {sid} has no record")]
    NoRecord {
        /// The series.
        sid: u32,
    },
    /// The read needs samples of cold days that the view has no [`ColdSource`] for.
    #[error("the samples of {} are in the cold store and not available", format_days(.days))]
    Cold {
        /// These days, oldest first. Other series of the read may need more.
        days: Vec<Day>,
    },
    /// A snapshot replaced the shard's data while the view was open; read again.
    #[error("the shard's data was replaced while it was read")]
    Replaced,
}

impl ReadError {
    /// Whether stored bytes are not what they were: another replica can still answer.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Store(error) => error.is_damage(),
            Self::Chunk { .. } | Self::NoRecord { .. } => true,
            Self::Cold { .. } | Self::Replaced => false,
        }
    }

    /// Whether what is stored is whole and another version of this program reads it: another replica may still answer.
    #[must_use]
    pub fn is_unknown_format(&self) -> bool {
        matches!(self, Self::Store(error) if error.is_unknown_format())
    }

    /// Whether the same read may succeed at once on a new view.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Replaced)
    }
}

/// A half-open span of time, as PromQL's windows are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeRange {
    /// Samples at this time are not in the range.
    pub after_ms: Timestamp,
    /// Samples at this time are in the range.
    pub to_ms: Timestamp,
}

impl TimeRange {
    /// Everything.
    pub const ALL: Self = Self { after_ms: i64::MIN, to_ms: i64::MAX };

    /// The first millisecond inside.
    #[must_use]
    pub fn first_ms(self) -> Timestamp {
        self.after_ms.saturating_add(1)
    }
}

/// One selected series: floats in two columns, histograms apart. Times grow strictly, and each stands once in both together.
#[derive(Clone, Copy, Debug)]
pub struct SelectedSeries<'a> {
    /// Its number in this shard.
    pub sid: u32,
    /// Its labels.
    pub labels: &'a Labels,
    /// Milliseconds.
    pub timestamps: &'a [Timestamp],
    /// Any bits; `values[i]` belongs to `timestamps[i]`.
    pub values: &'a [f64],
    /// When the counter of `values[i]` started, in milliseconds, 0 if that is not known. Empty if it is not known of any.
    pub start_timestamps: &'a [Timestamp],
    /// Records whose value is a histogram.
    pub histograms: &'a [Record],
    /// Where samples are missing because others stand for them: `places[i]` is how many floats lie before `timestamps[i]`, the missing
    /// ones included, and one more entry tells how many there are. Empty if none is missing.
    pub places: &'a [u32],
}

impl SelectedSeries<'_> {
    /// Floats and histograms, those that are missing included.
    #[must_use]
    pub fn sample_count(&self) -> usize {
        self.places.last().map_or(self.timestamps.len(), |floats| *floats as usize) + self.histograms.len()
    }

    /// A copy of the samples in the form in which storage holds them.
    #[must_use]
    pub fn samples(&self) -> Samples {
        let mut samples = Samples { ts: Vec::new(), values: Vec::new(), records: self.histograms.to_vec() };
        if self.start_timestamps.is_empty() {
            samples.ts.extend_from_slice(self.timestamps);
            samples.values.extend_from_slice(self.values);
            return samples;
        }
        let floats = self.timestamps.iter().zip(self.values).zip(self.start_timestamps);
        samples.records.extend(floats.map(|((t, v), start_ms)| Record { timestamp_ms: *t, start_ms: *start_ms, value: Value::Float(*v) }));
        samples.records.sort_by_key(|record| record.timestamp_ms);
        samples
    }
}

/// A reader's hold on a shard: parts as the manifest listed them when it was opened, and the head as it goes on.
///
/// Everything applied before it was opened is seen. Chunks that parts took over since stay in the head until it is dropped.
#[derive(Debug)]
pub struct ReadView {
    shard: Arc<Shard>,
    store: StoreView,
    /// Deletes applied before the view was opened.
    tombstones: Tombstones,
    /// Retention dropped everything before.
    dropped_before_ms: Timestamp,
    cold: Arc<ColdState>,
    source: Option<Arc<dyn ColdSource>>,
    id_limit: IdLimit,
    flips: u64,
    incarnation: u64,
}

impl Drop for ReadView {
    fn drop(&mut self) {
        self.shard.readers.release(self.flips);
    }
}

impl Shard {
    /// Opens a view.
    #[must_use]
    pub fn read_view(self: &Arc<Self>) -> ReadView {
        // The number of flips is read before the manifest: a view may be taken for older than it is, never for newer.
        self.readers.hold(|flips, id_limit| {
            let incarnation = self.readers.incarnation();
            // Deletes are read before the manifest too: one that a rewrite has carried out since hides nothing any more.
            let (tombstones, dropped_before_ms) = self.hidden();
            let id_limit = Arc::clone(id_limit);
            let store = self.store().view();
            // Cold days are read last: they include every day that the manifest has released, and no object whose deletes were dropped.
            let cold = self.cold();
            ReadView { shard: Arc::clone(self), store, cold, source: None, tombstones, dropped_before_ms, id_limit, flips, incarnation }
        })
    }
}

/// What the head holds of one series, copied out of the lock.
#[derive(Debug)]
struct Gathered {
    sid: u32,
    metric: u32,
    labels: Labels,
    sealed: Vec<Arc<SealedChunk>>,
    open: Option<(HeadChunk, u64)>,
    out_of_order: Option<Box<OutOfOrder>>,
    /// The newest sample, where that is all that is wanted.
    newest: Option<Sample>,
}

impl Gathered {
    /// A series without chunks.
    fn new(sid: u32, metric: u32, labels: Labels, newest: Option<Sample>) -> Self {
        Self { sid, metric, labels, sealed: Vec::new(), open: None, out_of_order: None, newest }
    }

    /// The chunks, each with the lowest log index of the entries that wrote it.
    fn chunks(&self) -> impl Iterator<Item = (&HeadChunk, u64)> {
        let sealed = self.sealed.iter().map(|sealed| (&sealed.chunk, sealed.min_index));
        sealed.chain(self.open.iter().map(|(chunk, log_index)| (chunk, *log_index)))
    }
}

/// What is wanted of each series.
#[derive(Clone, Copy)]
struct Wanted<'a> {
    range: TimeRange,
    detail: Detail<'a>,
    /// The selection that the series are part of, if there is one.
    selection: Option<&'a Selection>,
}

impl Wanted<'_> {
    /// All samples of a range.
    fn all(range: TimeRange) -> Self {
        Self { range, detail: Detail::default(), selection: None }
    }

    /// The one sample that is enough of a series, if its line has it without decoding.
    fn known_sample(&self, line: &Line) -> Option<Sample> {
        let (TimeRange { after_ms, to_ms }, Detail { newest_only, counts_only, .. }) = (self.range, self.detail);
        let newest = line.newest_float().filter(|_| newest_only)?;
        let sample = match newest.timestamp_ms <= to_ms {
            true => newest,
            false if counts_only => Sample { timestamp_ms: line.live_before_newest_ms(to_ms)?, value: 1.0 },
            false => return None,
        };
        (sample.timestamp_ms > after_ms).then_some(sample)
    }

    /// The newest sample of a range.
    fn newest(range: TimeRange) -> Self {
        Self { detail: Detail { newest_only: true, ..Detail::default() }, ..Self::all(range) }
    }
}

impl ReadView {
    /// Visits the series that match and have samples in the range, by series number, each once.
    ///
    /// The visitor stops the read by returning `Break`.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn select(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        mut visit: impl FnMut(SelectedSeries<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.select_wanted(matchers, Wanted::all(range), &mut visit)
    }

    /// As [`ReadView::select`], where of each series the newest sample of the range is enough: a series may come with no others. What
    /// the head knows to be the newest need not be decoded.
    ///
    /// # Errors
    /// As [`ReadView::select`].
    pub fn select_newest(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        mut visit: impl FnMut(SelectedSeries<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.select_wanted(matchers, Wanted::newest(range), &mut visit)
    }

    /// As [`ReadView::select`], for a reader that asks only what `thinning` says of samples that no window parts: a few may stand for many,
    /// which [`SelectedSeries::places`] counts. The first and the last come as they are, between them the extremes that are asked for, at any
    /// time. Pages of parts are then not decoded. Series that have more than plain floats come whole. Of samples that lie in no window,
    /// the first may stand for all, with any value but a stale marker.
    ///
    /// # Errors
    /// As [`ReadView::select`].
    pub fn select_thinned(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        thinning: &Thinning,
        mut visit: impl FnMut(SelectedSeries<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.select_wanted(
            matchers,
            Wanted { detail: Detail { thinning: Some(thinning), ..Detail::default() }, ..Wanted::all(range) },
            &mut visit,
        )
    }

    fn select_wanted(
        &self,
        matchers: &[Matcher],
        wanted: Wanted<'_>,
        visit: &mut dyn FnMut(SelectedSeries<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let selection = self.selection(&[matchers], wanted.range)?;
        self.select_part(&selection, 0..selection.series(), wanted.detail, visit)
    }

    /// The part of `range` that retention has not dropped.
    fn kept(&self, range: TimeRange) -> TimeRange {
        TimeRange { after_ms: range.after_ms.max(self.dropped_before_ms.saturating_sub(1)), ..range }
    }

    /// Visits those of the ascending `sids` that have samples in the range; those of `stored` may lie in parts.
    fn visit(
        &self,
        sids: &mut dyn Iterator<Item = u32>,
        stored: &RoaringBitmap,
        mut wanted: Wanted<'_>,
        visit: &mut dyn FnMut(SelectedSeries<'_>) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let range = wanted.range;
        let tombstones = self.tombstones.meeting(range.first_ms(), range.to_ms);
        if !tombstones.is_empty() {
            // Deletes are matched against all labels.
            wanted.detail = Detail { label_names: None, counts_only: false, ..wanted.detail };
        }
        let (mut merger, mut pages) = (Merger::default(), StoredPages::new(wanted.detail.thinning, range, tombstones.is_empty()));
        let (mut batch, mut labels) = (Vec::new(), LabelReader::new(wanted.detail.label_names));
        loop {
            batch.clear();
            batch.extend(sids.take(BATCH_SERIES));
            if batch.is_empty() {
                return Ok(());
            }
            let mut gathered = self.gather(&batch, stored, wanted, &mut labels)?;
            if let Some(is_wanted) = wanted.detail.is_wanted {
                gathered.retain(|series| is_wanted(&series.labels));
            }
            pages.begin(&gathered);
            let unread = gathered.iter().filter(|series| series.newest.is_none()).map(|series| series.sid);
            self.read_cold(unread, range, &mut |page| pages.push(&page))?;
            self.read_parts(&gathered, stored, range, &mut pages)?;
            merger.begin_batch();
            for series in &gathered {
                if let Some(Sample { timestamp_ms, value }) = series.newest {
                    let (sid, labels, timestamps, values) = (series.sid, &series.labels, &[timestamp_ms][..], &[value][..]);
                    if visit(SelectedSeries { sid, labels, timestamps, values, start_timestamps: &[], histograms: &[], places: &[] })
                        .is_break()
                    {
                        return Ok(());
                    }
                    continue;
                }
                let (sid, deleted) = (series.sid, tombstones.of(&series.labels));
                let is_thinned = merger.may_thin(&pages, series);
                if merger.lacks(&pages, series, is_thinned) {
                    let (of, from_ms) = (SeriesId(sid), range.first_ms());
                    pages.complete(sid, |take| {
                        self.read_cold([sid].into_iter(), range, take)?;
                        Ok(self.store.pages_of(of, series.metric, from_ms, range.to_ms, take)?)
                    })?;
                }
                if is_thinned {
                    merger.thinned(&mut pages, series, &deleted, range)?;
                } else {
                    merger.series(&mut pages, series, &deleted, range)?;
                }
                let selected = merger.selected(sid, &series.labels);
                if selected.sample_count() == 0 {
                    continue;
                }
                if visit(selected).is_break() {
                    return Ok(());
                }
            }
        }
    }

    /// Copies the stored pages of a batch, metric by metric.
    fn read_parts(&self, batch: &[Gathered], stored: &RoaringBitmap, range: TimeRange, pages: &mut StoredPages) -> Result<(), StoreError> {
        let mut by_metric: BTreeMap<u32, RoaringBitmap> = BTreeMap::new();
        for series in batch.iter().filter(|series| series.newest.is_none() && stored.contains(series.sid)) {
            by_metric.entry(series.metric).or_default().insert(series.sid);
        }
        let wanted = by_metric.iter().map(|(metric, sids)| (*metric, sids));
        self.store.scan_indexed(wanted, range.first_ms(), range.to_ms, |page| pages.push(&page))?;
        pages.sort();
        Ok(())
    }

    fn matching_in_head(&self, matchers: &[Matcher]) -> RoaringBitmap {
        let Ok((mut found, unchecked)) = select_roughly(&*self.shard.index.read(), matchers);
        if let Some(limit) = self.id_limit.get() {
            found.remove_range(*limit..);
        }
        if unchecked.is_empty() { found } else { self.satisfying(&found, &unchecked) }
    }

    /// Copies what the head holds of a batch; series that are neither in the head's range nor stored are left out.
    fn gather(
        &self,
        batch: &[u32],
        stored: &RoaringBitmap,
        wanted: Wanted<'_>,
        labels: &mut LabelReader<'_>,
    ) -> Result<Vec<Gathered>, ReadError> {
        let (mut gathered, mut absent) = (Vec::with_capacity(batch.len()), Vec::new());
        {
            let (head, index) = (self.head()?, self.shard.index.read());
            head.fetch_for_read(batch, |line| wanted.known_sample(line).is_none());
            for &sid in batch {
                match head.slot_of_sid(sid) {
                    Some(slot) => gathered.extend(Self::gather_slot(&head, &index, slot, stored, wanted, labels)),
                    None if stored.contains(sid) => absent.push(sid),
                    None => {}
                }
            }
        }
        if absent.is_empty() {
            return Ok(gathered);
        }
        if let Some(&sid) = absent.iter().find(|sid| !self.store.lists_series(**sid)) {
            return Err(ReadError::NoRecord { sid });
        }
        if let Some(indexed) = self.indexed_labels(wanted)? {
            absent.retain(|sid| {
                let Some((metric, labels)) = indexed.get(*sid) else { return true };
                gathered.push(Gathered::new(*sid, *metric, labels.clone(), None));
                false
            });
        }
        let identities = self.store.identities(&absent, stored.len() <= BLOCK_CACHED_SERIES_MAX)?;
        gathered.extend(absent.into_iter().zip(identities).map(|(sid, (metric, labels))| Gathered::new(sid, metric, labels, None)));
        gathered.sort_unstable_by_key(|series| series.sid);
        Ok(gathered)
    }

    fn gather_slot(
        head: &Head,
        index: &Index,
        slot: u32,
        stored: &RoaringBitmap,
        wanted: Wanted<'_>,
        labels: &mut LabelReader<'_>,
    ) -> Option<Gathered> {
        let TimeRange { after_ms, to_ms } = wanted.range;
        let (series, line) = (head.series(slot)?, head.line(slot)?);
        let mut labels = || labels.labels(index, series.pairs.iter());
        if let Some(newest) = wanted.known_sample(line) {
            return Some(Gathered::new(series.sid, series.metric, labels(), Some(newest)));
        }
        if !line.overlaps(after_ms, to_ms) && !stored.contains(series.sid) {
            return None;
        }
        let meets = |chunk: &HeadChunk| chunk.last_ms() > after_ms && chunk.first_ms() <= to_ms;
        Some(Gathered {
            sid: series.sid,
            metric: series.metric,
            labels: labels(),
            sealed: line.sealed().iter().filter(|s| meets(&s.chunk)).map(Arc::clone).collect(),
            open: line.open().filter(|(chunk, _)| meets(chunk)).map(|(chunk, log_index)| (chunk.clone(), log_index)),
            out_of_order: line.out_of_order().cloned().map(Box::new),
            newest: None,
        })
    }

    /// The head, if it still goes with the parts of this view.
    fn head(&self) -> Result<RwLockReadGuard<'_, Head>, ReadError> {
        let head = self.shard.head.read();
        if self.shard.readers.incarnation() == self.incarnation { Ok(head) } else { Err(ReadError::Replaced) }
    }

    fn labels(&self, sid: u32) -> Result<Labels, ReadError> {
        let head = self.head()?;
        if let Some(slot) = head.slot_of_sid(sid) {
            return Ok(self.shard.labels_in_head(&head, slot));
        }
        drop(head);
        self.store.labels(SeriesId(sid))?.ok_or(ReadError::NoRecord { sid })
    }
}
