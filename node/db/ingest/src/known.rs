//! Series that this node has routed before, by the bytes of their labels as senders repeat them: a series that is found needs no
//! look at its labels, no hashes of them, and no labels on its way to the shard.
//!
//! ```text
//! labels on the wire --predicted: the successor of the last one found--> entry
//!                    `-table: keyed 128-bit hash of the bytes---------> entry    (identity hash, placement hash)
//! ```
//!
//! Version 2 sends references to symbols whose numbers change from request to request: there the hash is that of the hashes of the
//! symbols, each of which is hashed once a request.
//!
//! An entry says what is true for ever under its key: these bytes are labels that the workspace admits, these are their hashes, and this is
//! their sender if it has twins; or the workspace's rules drop them. The key is drawn from the workspace's secret, the limits of admission and
//! the rules, so neither another workspace's labels are found nor those that were judged by others. Whether the shard still knows the series is the shard's business: one that does not asks for
//! the labels.

mod key;
mod loan;
mod lookup;
mod overflow;

pub use key::{Key, SymbolHashes};
pub use loan::follow_heads;
pub use lookup::Lookup;

use crate::metrics;
use crate::twins::Twins;
use hashbrown::HashTable;
use overflow::OverflowFilter;
use parking_lot::RwLock;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

/// What one series takes: its entry, its successor, and its shares of the table and of the overflow filter.
const BYTES_PER_SERIES: usize = size_of::<Entry>() + 4 + 12 + FILTER_BYTES_PER_ENTRY;
const FILTER_BYTES_PER_ENTRY: usize = 4;
/// Entries by which the list grows at least; it grows by an eighth, so that little of it is ever empty.
const GROW_MIN: usize = 4096;
/// A full list is emptied after this many misses per entry, because a single live series keeps a whole [`RUN`].
const MISSES_PER_ENTRY: u64 = 512;
/// As [`ROUNDS`], for a full list. Its misses count as lookups.
const ROUNDS_WHEN_FULL: u64 = 8;
/// A full list is also swept after this many seconds, because few live series would take long to make those lookups.
const SWEEP_AGE_S: u32 = 300;
/// Entries that are forgotten together: those of one target stand together, and end with it.
const RUN: usize = 64;
/// How often series are found, on average, until those that were not found meanwhile count as ended: a quarter of an hour at a sample
/// in 15 s.
const ROUNDS: u64 = 64;
/// Runs of ended series are forgotten once they are such a part of the list.
const ENDED_SHARE: usize = 8;

/// What is known of a series from the bytes of its labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Keyed hash of the bytes.
    raw: u128,
    /// Identity hash (`model::hash::fp128`).
    pub fp128: u128,
    /// Placement hash (`model::hash::placement_hash`).
    pub placement: u64,
    /// Bytes of the labels in version 1; 0 in version 2.
    labels_bytes: u32,
    /// The number of the sender if it has twins, else 0: among those of the list, or of the request while the entry is learned.
    pub twin: u32,
}

/// What a request brought that was not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Learned {
    /// Place of the series in the request.
    pub ordinal: u32,
    /// What to know of it.
    pub entry: Entry,
}

/// Stands in the place of [`Entry::twin`] where rules drop the series.
const DROPPED: u32 = u32::MAX;

impl Entry {
    /// Whether rules drop the series: then it has no hashes.
    #[inline]
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        self.twin == DROPPED
    }
}

/// The series known to one node; bounded.
#[derive(Debug)]
pub struct KnownSeries {
    bytes_max: usize,
    /// The part of `bytes_max` that the cache of series IDs uses.
    lent_bytes: AtomicUsize,
    /// What the pool `heads` adds to `bytes_max`.
    borrowed_bytes: AtomicUsize,
    list: RwLock<List>,
}

#[derive(Debug, Default)]
struct List {
    /// In the order learned: what one request brought stands together, as its sender will repeat it.
    entries: Vec<Entry>,
    /// For each entry, the one that was last found after it. The order changes when Prometheus changes its number of remote write shards.
    successors: Vec<AtomicU32>,
    by_raw: HashTable<u32>,
    twins: Twins,
    overflow: OnceLock<OverflowFilter>,
    /// Series that were not found since the list was full.
    missed_when_full: AtomicU64,
    /// Whether one of each [`RUN`] entries was found or learned since somebody looked last.
    in_use: Vec<AtomicBool>,
    /// Series found since then.
    found: AtomicU64,
    /// Seconds since then.
    age_s: AtomicU32,
}

impl KnownSeries {
    /// Takes at most about `bytes_max` bytes, as series come.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, lent_bytes: AtomicUsize::new(0), borrowed_bytes: AtomicUsize::new(0), list: RwLock::default() }
    }

    /// Sets aside `bytes` in total for the cache of series IDs, if they are unused and at most half of the budget. Returns whether it did.
    pub(crate) fn lend(&self, bytes: usize) -> bool {
        let list = self.list.read();
        let is_free = bytes <= (self.bytes_max / 2).min(self.budget_bytes().saturating_sub(list.entries.len() * BYTES_PER_SERIES));
        if is_free {
            self.lent_bytes.store(bytes, Ordering::Relaxed);
            self.publish(&list);
        }
        is_free
    }

    /// Takes in what a request brought that was not known; its shards should know them by now. `twins` are the request's.
    pub fn learn(&self, learned: &[Learned], twins: &Twins) {
        if learned.is_empty() {
            return;
        }
        let entries_max = self.entries_max();
        if self.list.read().declines(learned, entries_max) {
            return;
        }
        let mut list = self.list.write();
        list.forget_ended(entries_max);
        for Learned { entry, .. } in learned {
            list.learn(*entry, twins, entries_max);
        }
        self.publish(&list);
    }

    /// Sets how much unused memory of the heads the cache may take, and returns whether it must [shrink](Self::shrink).
    fn set_loan(&self, bytes: usize) -> bool {
        self.borrowed_bytes.store(bytes, Ordering::Relaxed);
        base::metrics::set_memory_share("known_series", self.budget_bytes() as u64);
        // The tolerance keeps a slowly growing head from taking the lock each time. The heads have twice the loan free.
        self.list.read().entries.len() > self.entries_max() + bytes / 2 / BYTES_PER_SERIES
    }

    fn bytes_on_loan(&self) -> usize {
        (self.list.read().bytes() + self.lent_bytes.load(Ordering::Relaxed)).saturating_sub(self.bytes_max)
    }

    fn count_second(&self) {
        self.list.read().age_s.fetch_add(1, Ordering::Relaxed);
    }

    /// Frees what is beyond the budget. It blocks lookups for a pass over the table.
    fn shrink(&self) {
        let mut list = self.list.write();
        list.truncate(self.entries_max());
        self.publish(&list);
    }

    fn budget_bytes(&self) -> usize {
        self.bytes_max.saturating_add(self.borrowed_bytes.load(Ordering::Relaxed))
    }

    fn entries_max(&self) -> usize {
        ((self.budget_bytes() - self.lent_bytes.load(Ordering::Relaxed)) / BYTES_PER_SERIES).min(u32::MAX as usize)
    }

    fn publish(&self, list: &List) {
        metrics::set_known_series(list.entries.len() as u64, (list.bytes() + self.lent_bytes.load(Ordering::Relaxed)) as u64);
    }
}

impl List {
    /// Counts misses, and returns whether the list is full and stays as it is. It then needs no exclusive lock.
    fn declines(&self, misses: &[Learned], entries_max: usize) -> bool {
        if self.entries.len() < entries_max {
            return false;
        }
        self.missed_when_full.fetch_add(misses.len() as u64, Ordering::Relaxed);
        self.found.fetch_add(misses.len() as u64, Ordering::Relaxed);
        let overflow = self.overflow.get_or_init(|| OverflowFilter::new(entries_max * FILTER_BYTES_PER_ENTRY));
        misses.iter().for_each(|missed| overflow.insert(missed.entry.fp128));
        !self.is_sweep_due(entries_max)
    }

    /// Removes the newest entries. The others keep their positions, so the table is rarely built again.
    fn truncate(&mut self, count: usize) {
        self.overflow.take();
        self.entries.truncate(count);
        self.entries.shrink_to_fit();
        self.successors.truncate(count);
        self.successors.shrink_to_fit();
        self.in_use.truncate(count.div_ceil(RUN));
        self.by_raw.retain(|at| (*at as usize) < count);
        self.by_raw.shrink_to(2 * count, |at| self.entries.get(*at as usize).map_or(0, |entry| entry.raw as u64));
    }

    fn is_sweep_due(&self, entries_max: usize) -> bool {
        let is_full = self.entries.len() >= entries_max;
        let rounds = if is_full { ROUNDS_WHEN_FULL } else { ROUNDS };
        self.found.load(Ordering::Relaxed) > rounds.saturating_mul(self.entries.len() as u64)
            || (is_full && self.age_s.load(Ordering::Relaxed) >= SWEEP_AGE_S)
    }

    fn learn(&mut self, mut entry: Entry, twins: &Twins, entries_max: usize) {
        if self.entries.len() >= entries_max || self.find(entry.raw).is_some() {
            return;
        }
        if let Some(twin) = twins.get(entry.twin) {
            // Where twins are too many, the series is read in full each time.
            let Some(number) = self.twins.adopt(twin) else { return };
            entry.twin = number;
        }
        if self.entries.len() == self.entries.capacity() {
            self.entries.reserve_exact((self.entries.len() / 8).max(GROW_MIN).min(entries_max - self.entries.len()));
            self.successors.reserve_exact(self.entries.capacity() - self.entries.len());
        }
        let at = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        self.entries.push(entry);
        self.successors.push(AtomicU32::new(at.wrapping_add(1)));
        let entries = &self.entries;
        self.by_raw.insert_unique(entry.raw as u64, at, |at| entries.get(*at as usize).map_or(0, |e| e.raw as u64));
        self.in_use.resize_with(entries.len().div_ceil(RUN), AtomicBool::default);
        self.note_found(at as usize);
    }

    #[inline]
    fn note_found(&self, at: usize) {
        // Nearly always it is set: then the line stays shared among processors.
        if let Some(run) = self.in_use.get(at / RUN).filter(|run| !run.load(Ordering::Relaxed)) {
            run.store(true, Ordering::Relaxed);
        }
    }

    /// Forgets series that nobody writes any more, if they are many: where targets are replaced all the time the list would grow to its
    /// bound.
    fn forget_ended(&mut self, entries_max: usize) {
        if *self.missed_when_full.get_mut() > MISSES_PER_ENTRY.saturating_mul(entries_max as u64) {
            *self = Self::default();
        }
        if !self.is_sweep_due(entries_max) {
            return;
        }
        *self.found.get_mut() = 0;
        *self.age_s.get_mut() = 0;
        if self.overflow.get().is_some_and(OverflowFilter::is_full) {
            self.overflow.take();
        }
        let in_use: Vec<bool> = self.in_use.iter_mut().map(|run| std::mem::take(run.get_mut())).collect();
        if in_use.iter().filter(|is_in_use| !**is_in_use).count() * ENDED_SHARE < in_use.len() {
            return;
        }
        let mut runs = in_use.iter().flat_map(|is_in_use| [*is_in_use; RUN]);
        self.entries.retain(|_| runs.next().unwrap_or(true));
        self.entries.shrink_to(self.entries.len() + (self.entries.len() / 8).max(GROW_MIN));
        self.successors = (1..=self.entries.len() as u32).map(AtomicU32::new).collect();
        self.in_use.truncate(self.entries.len().div_ceil(RUN));
        let hash = |at: &u32| self.entries.get(*at as usize).map_or(0, |entry| entry.raw as u64);
        self.by_raw.clear();
        self.by_raw.shrink_to(self.entries.len(), hash);
        for at in 0..self.entries.len() as u32 {
            self.by_raw.insert_unique(hash(&at), at, hash);
        }
    }

    fn find(&self, raw: u128) -> Option<u32> {
        self.by_raw.find(raw as u64, |at| self.entries.get(*at as usize).is_some_and(|e| e.raw == raw)).copied()
    }

    fn bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Entry>()
            + self.successors.capacity() * size_of::<AtomicU32>()
            + self.by_raw.allocation_size()
            + self.overflow.get().map_or(0, OverflowFilter::bytes)
    }
}

#[cfg(test)]
mod tests;
