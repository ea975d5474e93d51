//! The samples of one series in the head.

use super::chunk::HeadChunk;
use super::out_of_order::OutOfOrder;
use super::page::EncodedPage;
use super::stored_range::StoredRange;
use crate::chunk::{FloatStream, RecordChunk, Samples};
use crate::error::Corruption;
use crate::record::{Content, Record, Value};
use model::{Sample, Timestamp};
use std::sync::Arc;

/// Samples at which a chunk is sealed, as Prometheus cuts its own.
pub(crate) const SEAL_SAMPLES: usize = 120;
/// Bytes at which a chunk of records is sealed, as Prometheus cuts chunks of histograms.
const RECORDS_SEAL_BYTES: usize = 4096;
/// Samples at which the out-of-order samples of a series become a chunk.
const OUT_OF_ORDER_SEAL_SAMPLES: usize = 64;
const DAY_MS: i64 = 86_400_000;

/// The timestamps that have a day: 1970 to 2149.
pub(crate) const STORABLE_MS: std::ops::Range<i64> = 0..(u16::MAX as i64 + 1) * DAY_MS;

/// Day since 1970 that a timestamp falls on.
pub(crate) fn day_of(timestamp_ms: Timestamp) -> i64 {
    timestamp_ms.div_euclid(DAY_MS)
}

/// A chunk that takes no more samples; lies in one day.
#[derive(Debug)]
pub(crate) struct SealedChunk {
    pub(crate) chunk: HeadChunk,
    /// Log index of the first entry that wrote into it.
    pub(crate) min_index: u64,
}

impl SealedChunk {
    pub(super) fn new(mut chunk: HeadChunk, min_index: u64) -> Self {
        chunk.finish();
        Self { chunk, min_index }
    }
}

/// What is known of the newest sample of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NewestSample {
    pub(crate) timestamp_ms: Timestamp,
    pub(crate) content: Content,
    /// If it was deleted, its time still decides what is out of order, and its content only tells the form that it had.
    pub(crate) is_deleted: bool,
    /// Whether it is known to be a float without a start.
    pub(crate) is_plain: bool,
}

impl NewestSample {
    /// The last sample of an open chunk of floats.
    #[inline]
    pub(crate) fn last_of(open: &FloatStream) -> Self {
        Self { timestamp_ms: open.last_ms(), content: Content::Float(open.last_bits()), is_deleted: false, is_plain: true }
    }

    fn of(record: &Record) -> Self {
        Self { timestamp_ms: record.timestamp_ms, content: record.value.content(), is_deleted: false, is_plain: record.is_plain_float() }
    }
}

/// The samples of a series that no listed part holds, and the newest.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    /// Has fewer than [`SEAL_SAMPLES`] samples, and ends with the newest sample of the series, which is not deleted.
    open: Option<HeadChunk>,
    /// Log index of the first entry that wrote into the open chunk.
    open_index: u64,
    /// `None` if it would be empty.
    extra: Option<Box<Extra>>,
    stored: StoredRange,
}

const _: () = assert!(size_of::<Line>() <= 80, "a page of lines fills a size class of the allocator");

/// The fields of a line that are empty while it has only an open chunk of floats.
#[derive(Clone, Debug, Default)]
struct Extra {
    /// `None` while the open chunk holds floats.
    newest: Option<NewestSample>,
    /// Oldest first.
    sealed: Vec<Arc<SealedChunk>>,
    /// Number of the first sealed chunk. Counting may restart when there is none, because checkpoints refer only to chunks that are here.
    first_sealed: u32,
    /// Sealed chunks numbered below this also lie in a listed part, and go as soon as no reader needs them.
    listed: u32,
    out_of_order: Option<Box<OutOfOrder>>,
}

/// What a checkpoint's page holds of a line.
#[derive(Debug)]
pub(crate) struct SavedLine<'a> {
    pub(crate) newest: Option<NewestSample>,
    /// With its log index.
    pub(crate) open: Option<(&'a HeadChunk, u64)>,
    pub(crate) out_of_order: Option<&'a OutOfOrder>,
    /// Includes the sealed chunks, which the same checkpoint writes to parts.
    pub(crate) stored: Option<(Timestamp, Timestamp)>,
}

impl Default for Line {
    fn default() -> Self {
        Self { open: None, open_index: 0, extra: None, stored: StoredRange::EMPTY }
    }
}

/// Where a look-up ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// What the sample is.
    Content(Content),
    /// The series has no sample at that time.
    Absent,
    /// Not in the head; a listed part may hold it.
    MaybeStored,
}

/// What chunks hold at `t`.
pub(crate) fn content_at(samples: &Samples, t: Timestamp) -> Option<Content> {
    if let Ok(at) = samples.ts.binary_search(&t) {
        return samples.values.get(at).map(|value| Content::Float(value.to_bits()));
    }
    let at = samples.records.binary_search_by_key(&t, |record| record.timestamp_ms).ok()?;
    samples.records.get(at).map(|record| record.value.content())
}

/// The chunk of one line that was looked into last: a request that comes again asks for its samples one after another.
#[derive(Debug, Default)]
pub(crate) struct Decoded {
    /// Its log index, first and last time. Two chunks of a line have the same times only with a delete between their entries.
    of: Option<(u64, Timestamp, Timestamp)>,
    samples: Samples,
}

impl Decoded {
    /// To be called before another line is looked into.
    pub(crate) fn forget(&mut self) {
        self.of = None;
    }

    fn samples_of(&mut self, chunk: &HeadChunk, log_index: u64) -> Result<&Samples, Corruption> {
        let wanted = Some((log_index, chunk.first_ms(), chunk.last_ms()));
        if self.of.take() != wanted {
            self.samples.clear();
            chunk.decode(&mut self.samples)?;
        }
        self.of = wanted;
        Ok(&self.samples)
    }
}

impl Line {
    /// The line of a series whose samples are all in listed parts.
    pub(crate) fn all_stored(newest: Option<NewestSample>, stored: Option<(Timestamp, Timestamp)>) -> Self {
        Self::restored(newest, None, None, stored)
    }

    /// The inverse of [`Line::saved`].
    pub(crate) fn restored(
        newest: Option<NewestSample>,
        open: Option<(HeadChunk, u64)>,
        out_of_order: Option<Box<OutOfOrder>>,
        stored: Option<(Timestamp, Timestamp)>,
    ) -> Self {
        let (open, open_index) = open.map_or((None, 0), |(chunk, log_index)| (Some(chunk), log_index));
        let mut line = Self { open, open_index, stored: stored.map_or(StoredRange::EMPTY, StoredRange::covering), ..Self::default() };
        if line.newest_sample() != newest {
            if line.open_floats().is_some() {
                line.seal_open();
            }
            line.extra().newest = newest;
        }
        if out_of_order.is_some() {
            line.extra().out_of_order = out_of_order;
        }
        line
    }

    pub(crate) fn saved(&self) -> SavedLine<'_> {
        // Whoever adds a field decides here how a checkpoint holds it. Chunks are numbered again after a restart: none is sealed then.
        let Self { open: _, open_index: _, extra, stored: _ } = self;
        let (sealed, out_of_order) = match extra.as_deref() {
            Some(Extra { newest: _, sealed, first_sealed: _, listed: _, out_of_order }) => (sealed.as_slice(), out_of_order.as_deref()),
            None => Default::default(),
        };
        let stored = sealed.iter().fold(self.stored(), |range, s| Some(join(range, s.chunk.first_ms(), s.chunk.last_ms())));
        SavedLine { newest: self.newest_sample(), open: self.open(), out_of_order, stored }
    }

    /// The open chunk, with the log index of the first entry that wrote into it.
    pub(crate) fn open(&self) -> Option<(&HeadChunk, u64)> {
        self.open.as_ref().map(|open| (open, self.open_index))
    }

    #[inline]
    fn open_floats(&self) -> Option<&FloatStream> {
        if let Some(HeadChunk::Floats(open)) = &self.open { Some(open) } else { None }
    }

    /// Oldest first.
    pub(crate) fn sealed(&self) -> &[Arc<SealedChunk>] {
        self.extra.as_ref().map_or(&[], |extra| &extra.sealed)
    }

    pub(crate) fn out_of_order(&self) -> Option<&OutOfOrder> {
        self.extra.as_ref()?.out_of_order.as_deref()
    }

    /// A range that covers what lies in listed parts.
    pub(crate) fn stored(&self) -> Option<(Timestamp, Timestamp)> {
        self.stored.get()
    }

    /// `None` never reaches a reader: a series is created with its first sample.
    #[inline]
    pub(crate) fn newest_sample(&self) -> Option<NewestSample> {
        self.open_floats().map(NewestSample::last_of).or_else(|| self.extra.as_ref()?.newest)
    }

    /// Time of the newest sample, even if it was deleted.
    #[inline]
    pub(crate) fn latest_ms(&self) -> Option<Timestamp> {
        self.newest_sample().map(|newest| newest.timestamp_ms)
    }

    fn extra(&mut self) -> &mut Extra {
        self.extra.get_or_insert_default()
    }

    fn drop_empty_extra(&mut self) {
        self.extra.take_if(|extra| extra.newest.is_none() && extra.sealed.is_empty() && extra.out_of_order.is_none());
    }

    /// Reads what an append or a late sample is going to read; the answer means nothing.
    #[inline]
    pub(super) fn touch(&self) -> u64 {
        let late = self.out_of_order().and_then(|pending| pending.samples.last()).map_or(0, |(_, bits)| *bits);
        late ^ self.open_floats().map_or(0, |open| u64::from(open.touch()))
    }

    /// The length of the open chunk, if appending a float at this time changes nothing but that chunk.
    #[inline]
    pub(super) fn open_len_if_room(&self, timestamp_ms: Timestamp) -> Option<usize> {
        let open = self.open_floats()?;
        (open.len() + 1 < SEAL_SAMPLES && day_of(open.first_ms()) == day_of(timestamp_ms)).then(|| open.len())
    }

    /// Appends a float later than the newest; gives the bytes by which the line grew. A chunk that is full by it is sealed at once, so
    /// that the next checkpoint makes columns of it; what room it had left goes, so the line may have shrunk.
    #[inline]
    pub(crate) fn append(&mut self, sample: Sample, log_index: u64) -> i64 {
        if self.open_len_if_room(sample.timestamp_ms).is_some()
            && let Some(HeadChunk::Floats(open)) = &mut self.open
        {
            let before = open.heap_bytes();
            open.append(sample.timestamp_ms, sample.value);
            return (open.heap_bytes() - before) as i64;
        }
        let before = self.bytes();
        self.append_record(&Record::float(sample), log_index);
        self.bytes().cast_signed() - before.cast_signed()
    }

    /// Appends a record later than the newest. Account for the change of [`Line::bytes`].
    pub(crate) fn append_record(&mut self, record: &Record, log_index: u64) {
        let (timestamp_ms, is_plain) = (record.timestamp_ms, record.is_plain_float());
        let same_day = self.open.as_mut().filter(|open| day_of(open.first_ms()) == day_of(timestamp_ms));
        match (same_day, &record.value) {
            (Some(HeadChunk::Floats(open)), Value::Float(value)) if is_plain => open.append(timestamp_ms, *value),
            // A series that sends starts or histograms sends its other floats among them.
            (Some(HeadChunk::Records(open)), _) => open.append(record),
            (_, value) => {
                self.seal_open();
                self.open_index = log_index;
                self.open = Some(match value {
                    Value::Float(value) if is_plain => HeadChunk::Floats(FloatStream::new(timestamp_ms, *value)),
                    _ => HeadChunk::Records(Box::new(RecordChunk::new(record))),
                });
            }
        }
        if self.open_floats().is_none() {
            self.extra().newest = Some(NewestSample::of(record));
        } else if let Some(extra) = &mut self.extra {
            extra.newest = None;
            self.drop_empty_extra();
        }
        let is_large = matches!(&self.open, Some(HeadChunk::Records(open)) if open.bytes() >= RECORDS_SEAL_BYTES);
        if is_large || self.open.as_ref().is_some_and(|open| open.len() >= SEAL_SAMPLES) {
            self.seal_open();
        }
    }

    /// Adds imported pages, in time order, at timestamps that the series does not have. `last_content` is their last sample. Account for
    /// the change of [`Line::bytes`].
    pub(crate) fn import(&mut self, pages: Vec<EncodedPage>, last_content: Content, log_index: u64) {
        let Some(last) = pages.last() else { return };
        self.forget_previous();
        if self.latest_ms().is_none_or(|t| t <= last.last_ms) {
            // An open chunk always ends with the newest sample.
            self.seal_open();
            self.extra().newest =
                Some(NewestSample { timestamp_ms: last.last_ms, content: last_content, is_deleted: false, is_plain: last.is_plain() });
        }
        self.extra().sealed.extend(pages.into_iter().map(|page| Arc::new(SealedChunk::new(HeadChunk::Page(page), log_index))));
    }

    /// Calls [`FloatStream::adopt`] if the chunk that entry `log_index` began is still open.
    pub(crate) fn adopt(&mut self, columns: FloatStream, log_index: u64) {
        if let Some(HeadChunk::Floats(open)) = self.open.as_mut().filter(|_| self.open_index == log_index) {
            open.adopt(columns);
        }
    }

    /// Ends the open chunk.
    pub(crate) fn seal_open(&mut self) {
        let newest = self.newest_sample();
        let Some(chunk) = self.open.take() else { return };
        let sealed = Arc::new(SealedChunk::new(chunk, self.open_index));
        let extra = self.extra();
        extra.newest = newest;
        // Most lines have one sealed chunk until the next checkpoint.
        extra.sealed.reserve_exact(usize::from(extra.sealed.is_empty()));
        extra.sealed.push(sealed);
    }

    /// Adds a float not later than the newest, at a time the series has none.
    pub(crate) fn insert(&mut self, sample: Sample, log_index: u64) {
        let pending = self.pending(NewestSample::of(&Record::float(sample)), log_index);
        let at = match pending.may_have_float(sample.timestamp_ms) {
            true => pending.samples.partition_point(|(t, _)| *t < sample.timestamp_ms),
            false => pending.samples.len(),
        };
        pending.samples.insert(at, (sample.timestamp_ms, sample.value.to_bits()));
        self.seal_full_pending();
    }

    /// Adds a record not later than the newest, at a time the series has none.
    pub(crate) fn insert_record(&mut self, record: Record, log_index: u64) {
        let pending = self.pending(NewestSample::of(&record), log_index);
        let at = pending.records.partition_point(|r| r.timestamp_ms < record.timestamp_ms);
        pending.records.insert(at, record);
        self.seal_full_pending();
    }

    /// Returns the out-of-order samples, to which the caller adds `added`. At the time of the newest, which was deleted, it takes its place.
    fn pending(&mut self, added: NewestSample, log_index: u64) -> &mut OutOfOrder {
        self.forget_previous();
        let extra = self.extra();
        if let Some(newest) = extra.newest.as_mut().filter(|newest| newest.timestamp_ms == added.timestamp_ms) {
            *newest = added;
        }
        extra.out_of_order.get_or_insert_with(|| Box::new(OutOfOrder { min_index: log_index, ..OutOfOrder::default() }))
    }

    /// To be called when a sample may come between the last two of the open chunk.
    fn forget_previous(&mut self) {
        if let Some(HeadChunk::Floats(open)) = &mut self.open {
            open.forget_previous();
        }
    }

    fn seal_full_pending(&mut self) {
        if self.out_of_order().is_some_and(|pending| pending.len() >= OUT_OF_ORDER_SEAL_SAMPLES) {
            self.seal_out_of_order();
        }
    }

    /// Makes chunks of the out-of-order samples, one a day and form.
    pub(crate) fn seal_out_of_order(&mut self) {
        if let Some(extra) = &mut self.extra
            && let Some(pending) = extra.out_of_order.take()
        {
            extra.sealed.extend(pending.into_chunks().into_iter().map(Arc::new));
        }
    }

    /// Ends the chunks that still take samples, because everything in `first_ms..=last_ms` up to now is being deleted: no chunk may
    /// hold samples from before and after a delete.
    pub(crate) fn delete(&mut self, first_ms: Timestamp, last_ms: Timestamp) {
        self.seal_until(last_ms);
        if let Some(newest) = self.extra.as_mut().and_then(|extra| extra.newest.as_mut()) {
            newest.is_deleted |= (first_ms..=last_ms).contains(&newest.timestamp_ms);
        }
    }

    /// Ends the chunks that still take samples and may have one up to `last_ms`.
    pub(crate) fn seal_until(&mut self, last_ms: Timestamp) {
        if self.open.as_ref().is_some_and(|open| open.first_ms() <= last_ms) {
            self.seal_open();
        }
        self.seal_out_of_order();
    }

    /// Notes that the newest sample, which counted as deleted, is visible again.
    pub(crate) fn restore_newest(&mut self, content: Content) {
        if let Some(newest) = self.extra.as_mut().and_then(|extra| extra.newest.as_mut()) {
            *newest = NewestSample { content, is_deleted: false, is_plain: false, ..*newest };
        }
    }

    /// Seals all chunks and drops what is known of the newest sample. The line must take no more samples.
    pub(super) fn forget_newest(&mut self) {
        self.seal_open();
        self.seal_out_of_order();
        self.extra().newest = None;
        self.drop_empty_extra();
    }

    /// Looks up the sample at `t`, newest places first, among what was written by entry `since` or later.
    pub(crate) fn find(&self, t: Timestamp, since: u64, scratch: &mut Decoded) -> Result<Found, Corruption> {
        let Some(newest) = self.newest_sample().filter(|newest| t <= newest.timestamp_ms) else { return Ok(Found::Absent) };
        if newest.timestamp_ms == t {
            return Ok(if newest.is_deleted { Found::Absent } else { Found::Content(newest.content) });
        }
        self.search(t, since, scratch)
    }

    /// As [`Line::find`], without what is known of the newest sample.
    pub(crate) fn search(&self, t: Timestamp, since: u64, scratch: &mut Decoded) -> Result<Found, Corruption> {
        let open = self.open().into_iter();
        let chunks = open.chain(self.sealed().iter().rev().map(|sealed| (&sealed.chunk, sealed.min_index)));
        for (chunk, log_index) in chunks.filter(|(c, log_index)| *log_index >= since && c.first_ms() <= t && t <= c.last_ms()) {
            if let Some(content) = content_at(scratch.samples_of(chunk, log_index)?, t) {
                return Ok(Found::Content(content));
            }
        }
        let pending = self.out_of_order().filter(|pending| pending.min_index >= since);
        if let Some(content) = pending.and_then(|pending| pending.find(t)) {
            return Ok(Found::Content(content));
        }
        let may_be_stored = self.stored().is_some_and(|(first, last)| first <= t && t <= last);
        Ok(if may_be_stored { Found::MaybeStored } else { Found::Absent })
    }

    /// The newest sample if it is a float without a start, is not deleted, and this is known without decoding.
    pub(crate) fn newest_float(&self) -> Option<Sample> {
        let NewestSample { timestamp_ms, content: Content::Float(bits), is_deleted: false, is_plain: true } = self.newest_sample()? else {
            return None;
        };
        Some(Sample { timestamp_ms, value: f64::from_bits(bits) })
    }

    /// The time of the last sample up to `to_ms`, if that is the one before the newest and is known not to be a stale marker.
    pub(crate) fn live_before_newest_ms(&self, to_ms: Timestamp) -> Option<Timestamp> {
        let open = self.open_floats()?;
        open.live_before_last_ms().filter(|t| *t <= to_ms && to_ms < open.last_ms())
    }

    /// The number that the next sealed chunk gets.
    pub(crate) fn next_sealed(&self) -> u32 {
        self.extra.as_ref().map_or(0, |extra| extra.first_sealed + extra.sealed.len() as u32)
    }

    /// Takes note that the chunks numbered below `end` lie in listed parts now.
    pub(crate) fn mark_listed(&mut self, end: u32) {
        assert!(end <= self.next_sealed(), "chunk {end} listed of {}", self.next_sealed());
        let Some(extra) = &mut self.extra else { return };
        for number in extra.listed.max(extra.first_sealed)..end {
            let chunk = &extra.sealed[(number - extra.first_sealed) as usize].chunk;
            self.stored = StoredRange::covering(join(self.stored.get(), chunk.first_ms(), chunk.last_ms()));
        }
        extra.listed = extra.listed.max(end);
    }

    /// Lets go of the chunks numbered below `end`, which listed parts hold.
    pub(crate) fn drop_listed(&mut self, end: u32) {
        let extra = self.extra();
        assert!(end <= extra.listed, "chunk {end} dropped, but only those below {} are listed", extra.listed);
        extra.sealed.drain(..end.saturating_sub(extra.first_sealed) as usize);
        extra.sealed.shrink_to_fit();
        extra.first_sealed = extra.first_sealed.max(end);
        self.drop_empty_extra();
    }

    /// Sealed chunks that no listed part holds.
    pub(crate) fn unlisted(&self) -> &[Arc<SealedChunk>] {
        self.extra
            .as_ref()
            .and_then(|extra| extra.sealed.get(extra.listed.saturating_sub(extra.first_sealed) as usize..))
            .unwrap_or_default()
    }

    /// Whether every sample lies in a listed part, and no reader needs the head's copy.
    pub(crate) fn is_all_stored(&self) -> bool {
        self.open.is_none() && self.sealed().is_empty() && self.out_of_order().is_none()
    }

    /// Time of the newest sample, if that was not deleted.
    pub(crate) fn newest_ms(&self) -> Option<Timestamp> {
        self.newest_sample().filter(|newest| !newest.is_deleted).map(|newest| newest.timestamp_ms)
    }

    /// Whether a sample may lie in (`after_ms`, `to_ms`], by the bounds of the chunks.
    pub(crate) fn overlaps(&self, after_ms: Timestamp, to_ms: Timestamp) -> bool {
        let chunks = self.open.iter().chain(self.sealed().iter().map(|sealed| &sealed.chunk));
        let mut bounds = chunks.map(|c| (c.first_ms(), c.last_ms()));
        bounds.any(|(first, last)| last > after_ms && first <= to_ms)
            || self.out_of_order().into_iter().flat_map(|p| p.times()).any(|t| t > after_ms && t <= to_ms)
    }

    /// As [`Line::overlaps`], or the newest sample lies there. Its chunk may have gone into a part already.
    pub(crate) fn meets(&self, after_ms: Timestamp, to_ms: Timestamp) -> bool {
        self.newest_ms().is_some_and(|t| t > after_ms && t <= to_ms) || self.overlaps(after_ms, to_ms)
    }

    /// Chunks in memory, and the first and last time of what they hold.
    pub(crate) fn chunks(&self) -> (u64, Option<(Timestamp, Timestamp)>) {
        let chunks = || self.open.iter().chain(self.sealed().iter().map(|sealed| &sealed.chunk));
        let mut bounds = chunks().fold(None, |bounds, chunk| Some(join(bounds, chunk.first_ms(), chunk.last_ms())));
        for t in self.out_of_order().into_iter().flat_map(|pending| pending.times()) {
            bounds = Some(join(bounds, t, t));
        }
        (chunks().count() as u64 + u64::from(self.out_of_order().is_some()), bounds)
    }

    fn has_open_records(&self) -> bool {
        matches!(self.open, Some(HeadChunk::Records(_)))
    }

    /// The part of [`Line::bytes`] that a checkpoint frees, or after it the next sample or an eviction.
    pub(crate) fn sealed_bytes(&self) -> u64 {
        let Some(extra) = &self.extra else { return 0 };
        let chunk_bytes: usize = extra.sealed.iter().map(|sealed| size_of::<SealedChunk>() + sealed.chunk.heap_bytes()).sum();
        (chunk_bytes + if self.has_open_records() { 0 } else { size_of::<Extra>() }) as u64
    }

    /// The rest of [`Line::bytes`].
    pub(crate) fn open_bytes(&self) -> u64 {
        let extra_bytes = if self.has_open_records() { size_of::<Extra>() } else { 0 };
        (self.open.as_ref().map_or(0, HeadChunk::heap_bytes) + self.out_of_order().map_or(0, OutOfOrder::bytes) + extra_bytes) as u64
    }

    /// Bytes of the samples, for the head's budget.
    pub(crate) fn bytes(&self) -> u64 {
        self.open_bytes() + self.sealed_bytes()
    }
}

/// Widens `range` so that it covers `first..=last`.
pub(crate) fn join(range: Option<(Timestamp, Timestamp)>, first: Timestamp, last: Timestamp) -> (Timestamp, Timestamp) {
    range.map_or((first, last), |(a, b)| (a.min(first), b.max(last)))
}
