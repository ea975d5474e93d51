//! The recent samples of a shard: one slot a series, written by apply alone.
//!
//! ```text
//! slot: Series (identity, label pairs)   written once
//!       Line   (newest sample, open chunk, sealed chunks until a part lists them, out-of-order samples)
//! ```
//!
//! A checkpoint shares the pages of series, and reads lines through a record of their changes (see `lines`).

mod chunk;
mod cow;
mod ended;
mod evicted;
mod line;
mod lines;
mod lookup;
mod out_of_order;
mod page;
mod recent;
mod series;
mod stored_range;
#[cfg(test)]
mod tests;

pub(crate) use chunk::HeadChunk;
pub(crate) use cow::CowVec;
#[cfg(test)]
use line::day_of;
pub(crate) use line::{Decoded, Found, Line, NewestSample, SEAL_SAMPLES, STORABLE_MS, SavedLine, SealedChunk, content_at, join};
pub(crate) use lines::FrozenLine;
pub(crate) use out_of_order::OutOfOrder;
pub(crate) use page::EncodedPage;
pub(crate) use series::{Series, SeriesTable};

use crate::postings::Pairs;
use cow::PAGE;
use ended::{Ended, EndedSeries};
use evicted::EvictedSeries;
use lines::Lines;
use lookup::{FpTable, SidMap};
use model::{Sample, Timestamp};
use recent::Recent;
use roaring::RoaringBitmap;
use series::SERIES_BYTES;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hint::black_box;

/// Slots whose newest times are scanned in the time that it takes to look up one series.
const SLOTS_PER_LOOKUP: u64 = 64;

/// Id that no series has: marks a free slot.
pub(crate) const NO_SERIES: u32 = u32::MAX;

/// Bytes of a slot with its share of the look-up tables, without label text and samples.
const SLOT_BYTES: u64 = (SERIES_BYTES + size_of::<Line>() + 20) as u64;

/// The slots of a shard and the ways to find them.
#[derive(Debug, Default)]
pub(crate) struct Head {
    series: SeriesTable,
    lines: Lines,
    by_fp: FpTable,
    by_sid: SidMap,
    recent: Recent,
    ended: EndedSeries,
    pub(crate) evicted: EvictedSeries,
    /// The lowest is taken first: series that come together lie one behind the other, as their sender repeats them, and pages get free.
    free: BinaryHeap<Reverse<u32>>,
    /// Pages of free slots that take no memory.
    pages_given_up: u64,
    live: u64,
    pair_bytes: u64,
    /// Bytes of open, sealed and out-of-order samples.
    pub(crate) sample_bytes: u64,
    /// The sum of [`Line::sealed_bytes`].
    pub(crate) sealed_bytes: u64,
    /// What was added to `sealed_bytes` since the last freeze. The rest is kept for readers, or by lines without samples.
    pub(crate) unflushed_bytes: u64,
}

impl Head {
    /// Puts a series that is not in the head into a slot.
    pub(crate) fn insert(&mut self, series: Series<'_>, line: Line) -> u32 {
        let slot = self.restore(series, line);
        if self.by_fp.is_full() {
            // Growing by itself, the table would read the slots in random order.
            self.list_hashes();
        } else {
            self.by_fp.insert(series.fp128, slot, |slot| self.series.hash(slot));
        }
        slot
    }

    /// Builds the table of identity hashes from the slots, with room for an eighth more.
    pub(crate) fn list_hashes(&mut self) {
        self.by_fp = FpTable::with_capacity((self.live + self.live / 8) as usize);
        self.series.hashes().for_each(|(slot, fp128)| self.by_fp.insert(fp128, slot, |slot| self.series.hash(slot)));
    }

    /// As [`Head::insert`], but the series is found by its hash only after [`Head::list_hashes`].
    pub(crate) fn restore(&mut self, series: Series<'_>, line: Line) -> u32 {
        self.live += 1;
        self.pair_bytes += series.pairs.0.len() as u64;
        self.sample_bytes += line.bytes();
        self.sealed_bytes += line.sealed_bytes();
        let newest_ms = line.newest_ms();
        let slot = if let Some(Reverse(slot)) = self.free.pop() {
            self.pages_given_up -= u64::from(self.lines.is_page_freed(slot));
            *self.lines.get_mut(slot).expect("a free slot exists") = line;
            slot
        } else {
            self.lines.push(line);
            self.lines.len() - 1
        };
        self.series.set(slot, series);
        self.by_sid.insert(series.sid, slot);
        self.recent.set(slot, newest_ms);
        slot
    }

    /// Takes a series out of its slot, and returns its ID and identity hash.
    pub(crate) fn remove(&mut self, slot: u32) -> Option<(u32, u128)> {
        let Series { sid, fp128, pairs, .. } = self.series.get(slot)?;
        self.pair_bytes -= pairs.0.len() as u64;
        self.note_evicted(sid, slot);
        self.series.set(slot, Series::VACANT);
        self.change(slot, |line| *line = Line::default());
        self.by_fp.remove(fp128, slot);
        self.by_sid.remove(sid);
        self.recent.vacate(slot);
        self.free.push(Reverse(slot));
        self.live -= 1;
        Some((sid, fp128))
    }

    fn note_evicted(&mut self, sid: u32, slot: u32) {
        if let Some(latest_ms) = self.line(slot).and_then(Line::latest_ms) {
            self.evicted.add(sid, latest_ms);
        }
    }

    /// Moves the series in `slot`, if there is one, into the lowest free slot.
    pub(crate) fn move_to_lowest_slot(&mut self, slot: u32) {
        let Some(Series { sid, metric, fp128, placement, pairs }) = self.series.get(slot) else { return };
        let pairs = pairs.0.to_vec();
        let line = self.change(slot, std::mem::take);
        self.remove(slot);
        self.insert(Series { sid, metric, fp128, placement, pairs: Pairs(&pairs) }, line);
    }

    /// Takes a series that ended out of its slot, and keeps in mind what its labels do not tell.
    pub(crate) fn retire(&mut self, slot: u32) {
        let newest = self.line(slot).and_then(Line::newest_sample);
        if let (Some((sid, fp128)), Some(newest)) = (self.remove(slot), newest) {
            self.ended.keep(Ended { sid, fp128, newest });
        }
    }

    /// Makes room for series that are about to leave at an entry time: as many of them are kept in mind as the head held lately.
    pub(crate) fn make_room_for_ended(&mut self, time_ms: Timestamp) {
        self.ended.make_room(time_ms, self.live);
        self.evicted.expire(time_ms);
    }

    /// What is still known of a series that left and is about to return.
    pub(crate) fn take_ended(&mut self, fp128: u128) -> Option<Ended> {
        self.ended.take(fp128)
    }

    /// Takes note that something in a time was deleted, perhaps of series that left.
    pub(crate) fn forget_ended(&mut self, first_ms: Timestamp, last_ms: Timestamp) {
        self.ended.forget(first_ms, last_ms);
    }

    /// Keeps nothing in mind of those of `sids` that have left.
    pub(crate) fn forget_ended_series(&mut self, sids: &RoaringBitmap) {
        self.ended.forget_if(|ended| sids.contains(ended.sid));
    }

    /// Makes a series unknown by its labels and inactive, as if it had left. Its chunks stay for read views.
    pub(crate) fn detach(&mut self, sid: u32) {
        let Some((slot, series)) = self.slot_of_sid(sid).and_then(|slot| Some((slot, self.series.get(slot)?))) else { return };
        let (Series { metric, fp128, placement, .. }, pairs) = (series, series.pairs.0.to_vec());
        self.by_fp.remove(fp128, slot);
        // The leader also finds series by comparing the hash in a slot, and the table is rebuilt from these. A second call changes nothing.
        self.series.set(slot, Series { sid, metric, fp128: fp128 | u128::MAX << 64, placement, pairs: Pairs(&pairs) });
        self.note_evicted(sid, slot);
        self.change(slot, Line::forget_newest);
        self.recent.set(slot, None);
    }

    /// Gives up the memory of pages from slot `from` up to `to` on which no series is left; a series that gets one of their slots has its
    /// page made anew.
    pub(crate) fn give_up_pages(&mut self, from: u32, to: u32) {
        for first in (from.next_multiple_of(PAGE as u32)..to).step_by(PAGE) {
            if !self.recent.are_vacant(first, PAGE) || self.lines.is_page_freed(first) {
                continue;
            }
            self.series.free_page(first);
            self.lines.free_page(first);
            self.pages_given_up += 1;
        }
    }

    pub(crate) fn slot_of_fp(&self, fp128: u128) -> Option<u32> {
        self.by_fp.get(fp128, |slot| self.series.hash(slot) == Some(fp128))
    }

    pub(crate) fn slot_of_sid(&self, sid: u32) -> Option<u32> {
        self.by_sid.get(sid)
    }

    #[inline]
    pub(crate) fn series(&self, slot: u32) -> Option<Series<'_>> {
        self.series.get(slot)
    }

    #[inline]
    pub(crate) fn line(&self, slot: u32) -> Option<&Line> {
        self.lines.get(slot)
    }

    /// Has what appends to these slots are going to read in the processor's cache. Streams lie all over memory: asked for together they are
    /// waited for once, where each append would wait for its own.
    pub(crate) fn fetch<'s>(&self, slots: impl Iterator<Item = &'s u32>) {
        let lines = slots.filter_map(|slot| self.line(*slot));
        black_box(lines.fold(0, |all, line| all ^ line.touch()));
    }

    /// As [`Head::fetch`], for a read of these series. It loads an open chunk only if `needs_chunk` says so of its line.
    pub(crate) fn fetch_for_read(&self, sids: &[u32], needs_chunk: impl Fn(&Line) -> bool) {
        let slots = || sids.iter().filter_map(|sid| self.slot_of_sid(*sid));
        black_box(slots().filter_map(|slot| self.series(slot)?.pairs.0.first()).fold(0, |all, pair| all ^ pair));
        black_box(slots().filter_map(|slot| self.line(slot)).filter(|line| needs_chunk(line)).fold(0, |all, line| all ^ line.touch()));
    }

    /// Appends a float later than the newest to the line of a slot in use.
    #[inline]
    pub(crate) fn append(&mut self, slot: u32, sample: Sample, log_index: u64) {
        let (grown, sealed) = self.lines.append(slot, sample, log_index);
        self.sample_bytes = self.sample_bytes.saturating_add_signed(grown);
        self.add_sealed(sealed);
    }

    #[inline]
    fn add_sealed(&mut self, bytes: i64) {
        if bytes != 0 {
            self.sealed_bytes = self.sealed_bytes.saturating_add_signed(bytes);
            self.unflushed_bytes += bytes.max(0).cast_unsigned();
        }
    }

    /// Changes the line of a slot in use, and accounts for its bytes.
    pub(crate) fn change<R>(&mut self, slot: u32, change: impl FnOnce(&mut Line) -> R) -> R {
        let line = self.lines.get_mut(slot).expect("only apply removes a series from its slot");
        let (before, sealed_before) = (line.bytes(), line.sealed_bytes());
        let result = change(line);
        self.sample_bytes = self.sample_bytes + line.bytes() - before;
        let sealed = line.sealed_bytes().cast_signed() - sealed_before.cast_signed();
        self.add_sealed(sealed);
        result
    }

    /// Takes note of a sample later than all before that was appended to the line of a slot.
    pub(crate) fn note_appended(&mut self, slot: u32, timestamp_ms: Timestamp) {
        self.recent.set(slot, Some(timestamp_ms));
    }

    /// Takes note that samples of a slot were deleted.
    pub(crate) fn note_deleted(&mut self, slot: u32) {
        self.recent.set(slot, None);
    }

    /// Slots of series that are not sure to have a sample in (`after_ms`, `to_ms`], in the head or in a listed part; `None` if they
    /// are more than `most`. Looks at four bytes a slot. Deletes since the range must be none.
    pub(crate) fn unsure_in(&self, after_ms: Timestamp, to_ms: Timestamp, most: usize) -> Option<Vec<u32>> {
        self.recent.unsure_in(after_ms, to_ms, most)
    }

    /// Removes from `sids` the series that are known to have no sample after `after_ms`. It may also remove those that are not in the
    /// head. Touches no line.
    pub(crate) fn remove_ended(&self, sids: &mut RoaringBitmap, after_ms: Timestamp) {
        if sids.len() * SLOTS_PER_LOOKUP > u64::from(self.slot_count()) {
            let ended = u64::from(self.recent.count_ended(after_ms));
            if ended.min(self.live.saturating_sub(ended)) < sids.len() {
                match 2 * ended < self.live {
                    true => *sids -= self.sids_in(self.recent.by_end(after_ms, true)),
                    false => *sids &= self.sids_in(self.recent.by_end(after_ms, false)),
                }
                return;
            }
        }
        let continues = |sid: &u32| self.slot_of_sid(*sid).is_some_and(|slot| !self.recent.has_ended(slot, after_ms));
        *sids = sids.iter().filter(continues).collect();
    }

    /// Returns the series of which only parts can tell whether they have a sample in (`after_ms`, `to_ms`].
    pub(crate) fn doubtful_in(&self, after_ms: Timestamp, to_ms: Timestamp) -> RoaringBitmap {
        let is_open =
            |slot: u32| self.line(slot).and_then(Line::open).is_some_and(|(open, _)| open.first_ms() <= to_ms && open.last_ms() > after_ms);
        self.sids_in(self.recent.doubtful_in(after_ms, to_ms).into_iter().filter(|slot| !is_open(*slot)))
    }

    /// Returns the IDs of the series in some slots.
    pub(crate) fn sids_in(&self, slots: impl IntoIterator<Item = u32>) -> RoaringBitmap {
        let mut sids: Vec<u32> = slots.into_iter().filter_map(|slot| self.series(slot)).map(|series| series.sid).collect();
        sids.sort_unstable();
        sids.into_iter().collect()
    }

    /// Slots in use or free.
    pub(crate) fn slot_count(&self) -> u32 {
        self.lines.len()
    }

    /// Series in the head.
    pub(crate) fn live(&self) -> u64 {
        self.live
    }

    /// Bytes the head takes, roughly; label text is the index's.
    pub(crate) fn bytes(&self) -> u64 {
        let slots = u64::from(self.lines.len()) - self.pages_given_up * PAGE as u64;
        slots * SLOT_BYTES + self.pair_bytes + self.sample_bytes + self.ended.bytes() + self.evicted.bytes()
    }

    /// Returns the series as they are now, and keeps their lines readable by [`Head::next_frozen`] until [`Head::thaw`].
    pub(crate) fn freeze(&mut self) -> SeriesTable {
        // Tables and counters follow from the slots, and the store has who left; whoever adds a field decides here if a replay needs it.
        let Self {
            series,
            lines,
            by_fp: _,
            by_sid: _,
            recent: _,
            ended: _,
            evicted: _,
            free: _,
            pages_given_up: _,
            live: _,
            pair_bytes: _,
            sample_bytes: _,
            sealed_bytes: _,
            unflushed_bytes,
        } = self;
        *unflushed_bytes = 0;
        lines.freeze();
        series.clone()
    }

    /// Returns up to `count` further slots with their lines as they were at the freeze, and nothing after the last.
    pub(crate) fn next_frozen(&mut self, count: u32) -> Vec<(u32, FrozenLine)> {
        self.lines.next_frozen(count)
    }

    /// Ends a freeze.
    pub(crate) fn thaw(&mut self) {
        self.lines.thaw();
    }
}
