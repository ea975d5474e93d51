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

mod loan;
mod overflow;

pub use loan::follow_heads;

use crate::admit::AdmitLimits;
use crate::decode::{RawSeries, ReferringSeries, Samples, lone_sample};
use crate::metrics;
use crate::twins::Twins;
use hashbrown::HashTable;
use model::Sample;
use model::labels::METRIC_NAME;
use overflow::OverflowFilter;
use parking_lot::{RwLock, RwLockReadGuard};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use storage::shard::twin::Twin;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_secret};

/// Bytes of a secret that the hash takes.
const SECRET_BYTES: usize = 192;
/// What one series takes: its entry, its successor, and its shares of the table and of the overflow filter.
const BYTES_PER_SERIES: usize = size_of::<Entry>() + 4 + 12 + FILTER_BYTES_PER_ENTRY;
const FILTER_BYTES_PER_ENTRY: usize = 4;
/// Entries by which the list grows at least; it grows by an eighth, so that little of it is ever empty.
const GROW_MIN: usize = 4096;
/// A full list is emptied after this many misses per entry, because a single live series keeps a whole [`RUN`].
const MISSES_PER_ENTRY: u64 = 512;
/// As [`ROUNDS`], for a full list. Its misses count as lookups.
const ROUNDS_WHEN_FULL: u64 = 8;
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

/// The key of one workspace's entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    seed: u64,
    secret: Box<[u8; SECRET_BYTES]>,
}

impl Key {
    fn seed(hash_key: u64, limits: &AdmitLimits, rules: u64) -> u64 {
        let AdmitLimits { labels, label_name_bytes, label_value_bytes, labels_bytes, oldest_ms: _, allows_tenant_id: _ } = limits;
        let limits = [labels, label_name_bytes, label_value_bytes, labels_bytes].map(|limit| *limit as u64);
        let mut bytes = [0; 40];
        for (place, number) in bytes.chunks_exact_mut(8).zip(limits.into_iter().chain([rules])) {
            place.copy_from_slice(&number.to_le_bytes());
        }
        xxh3_64_with_seed(&bytes, hash_key)
    }

    /// Draws the key of a workspace; `rules` tells its rules from others.
    #[must_use]
    pub fn new(hash_key: u64, limits: &AdmitLimits, rules: u64) -> Self {
        let seed = Self::seed(hash_key, limits, rules);
        let mut secret = Box::new([0; SECRET_BYTES]);
        for (i, word) in secret.chunks_exact_mut(8).enumerate() {
            word.copy_from_slice(&xxh3_64_with_seed(&(i as u64).to_le_bytes(), seed).to_le_bytes());
        }
        Self { seed, secret }
    }

    /// Whether this is the key of the workspace under these limits and rules.
    #[must_use]
    pub fn is_of(&self, hash_key: u64, limits: &AdmitLimits, rules: u64) -> bool {
        self.seed == Self::seed(hash_key, limits, rules)
    }

    #[inline]
    pub(crate) fn hash(&self, labels: &[u8]) -> u128 {
        xxh3_128_with_secret(labels, self.secret.as_slice())
    }
}

/// Symbols of a request that are hashed: those of any sender in use; a request with more is read in full.
const SYMBOLS_MAX: usize = 1 << 16;
/// Ends the hashes of a series' symbols, so that no label bytes of version 1 are ever mistaken for them.
const OF_SYMBOLS: u8 = 2;

/// Keyed hashes of the symbols of one request of version 2.
#[derive(Debug, Default)]
pub struct SymbolHashes {
    hashes: Vec<u128>,
    /// The reference that names the metric.
    metric_name: Option<u64>,
    /// Hashes of the symbols of one series, one behind the other.
    series: Vec<u8>,
}

impl SymbolHashes {
    /// Hashes the symbols of a request; false if they are too many.
    pub fn hash(&mut self, key: &Key, symbols: &[&[u8]]) -> bool {
        self.hashes.clear();
        if symbols.len() > SYMBOLS_MAX {
            return false;
        }
        self.hashes.extend(symbols.iter().map(|symbol| key.hash(symbol)));
        self.metric_name = symbols.iter().position(|symbol| *symbol == METRIC_NAME.as_bytes()).map(|at| at as u64);
        true
    }

    /// The hash of a series and the reference to its metric's name (0, the empty text, if it has none); `None` if a reference leads
    /// nowhere or a name has no value.
    #[inline]
    fn of_series(&mut self, key: &Key, series: &ReferringSeries<'_>) -> Option<(u128, u64)> {
        let Self { hashes, metric_name, series: bytes } = self;
        bytes.clear();
        let (mut count, mut metric, mut name, mut is_valid) = (0usize, 0, 0, true);
        let is_read = series.each_ref(|reference| {
            match usize::try_from(reference).ok().and_then(|reference| hashes.get(reference)) {
                Some(hash) => bytes.extend_from_slice(&hash.to_le_bytes()),
                None => is_valid = false,
            }
            if count.is_multiple_of(2) {
                name = reference;
            } else if Some(name) == *metric_name {
                metric = reference;
            }
            count += 1;
        });
        bytes.push(OF_SYMBOLS);
        (is_read && is_valid && count.is_multiple_of(2) && count > 0).then(|| (key.hash(bytes), metric))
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

    /// Begins the look-ups of one request.
    #[must_use]
    pub fn lookup<'k>(&'k self, key: &'k Key) -> Lookup<'k> {
        Lookup { list: self.list.read(), key, last: None, next: 0, missed: None, predicted: 0, in_table: 0, new: 0 }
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

    /// Sets how much unused memory of the heads the cache may take, and frees what is beyond that.
    pub(crate) fn set_loan(&self, bytes: usize) {
        self.borrowed_bytes.store(bytes, Ordering::Relaxed);
        base::metrics::set_memory_share("known_series", self.budget_bytes() as u64);
        let entries_max = self.entries_max();
        // The tolerance keeps a slowly growing head from taking the lock each time. The heads have twice the loan free.
        if self.list.read().entries.len() > entries_max + bytes / 2 / BYTES_PER_SERIES {
            let mut list = self.list.write();
            list.truncate(entries_max);
            self.publish(&list);
        }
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
        let rounds = if self.entries.len() < entries_max { ROUNDS } else { ROUNDS_WHEN_FULL };
        self.found.load(Ordering::Relaxed) > rounds.saturating_mul(self.entries.len() as u64)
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

/// The look-ups of one request, in the order of its series.
#[derive(Debug)]
pub struct Lookup<'k> {
    list: RwLockReadGuard<'k, List>,
    key: &'k Key,
    /// The entry that was found last.
    last: Option<usize>,
    /// Where the next series probably stands.
    next: usize,
    missed: Option<(u128, u32)>,
    predicted: u64,
    in_table: u64,
    new: u64,
}

impl Lookup<'_> {
    /// The series that stands behind the one found last, with the sample that it brings, if this is it and brings one. Only if it is taken,
    /// [`Lookup::found_expected`] moves on.
    #[inline]
    pub fn expected(&self, series: &RawSeries<'_>) -> Option<(&Entry, Sample)> {
        let entry = self.list.entries.get(self.next)?;
        let (labels, rest) = series.bytes().split_at_checked(entry.labels_bytes as usize)?;
        let sample = lone_sample(rest)?;
        (self.key.hash(labels) == entry.raw).then_some((entry, sample))
    }

    /// Takes note that the series behind the one found last was found.
    #[inline]
    pub fn found_expected(&mut self) {
        self.predicted += 1;
        self.advance(self.next);
    }

    /// Records that the entry `at` was found in the table, and predicts it the next time.
    fn found_in_table(&mut self, at: usize) {
        if let Some(successor) = self.last.and_then(|last| self.list.successors.get(last)) {
            successor.store(at as u32, Ordering::Relaxed);
        }
        self.in_table += 1;
        self.advance(at);
    }

    #[inline]
    fn advance(&mut self, at: usize) {
        self.list.note_found(at);
        self.last = Some(at);
        self.next = self.list.successors.get(at).map_or(0, |successor| successor.load(Ordering::Relaxed) as usize);
    }

    /// What is known of a series, and its samples. `None` if it must be read as a whole.
    #[inline]
    pub fn find<'a>(&mut self, series: &RawSeries<'a>) -> Option<(Entry, Samples<'a>)> {
        if let Some(entry) = self.list.entries.get(self.next)
            && let Some(labels) = series.bytes().get(..entry.labels_bytes as usize)
            && self.key.hash(labels) == entry.raw
            && let Some(samples) = series.samples_behind(labels.len())
        {
            let entry = *entry;
            self.found_expected();
            return Some((entry, samples));
        }
        self.find_in_table(series)
    }

    fn find_in_table<'a>(&mut self, series: &RawSeries<'a>) -> Option<(Entry, Samples<'a>)> {
        self.missed = None;
        self.new += 1;
        let labels = series.leading_labels();
        let labels_bytes = u32::try_from(labels.len()).ok().filter(|n| *n > 0)?;
        let samples = series.samples_behind(labels.len())?;
        let raw = self.key.hash(labels);
        let Some(at) = self.list.find(raw) else {
            self.missed = Some((raw, labels_bytes));
            return None;
        };
        self.new -= 1;
        self.found_in_table(at as usize);
        Some((*self.list.entries.get(at as usize)?, samples))
    }

    /// What is known of a series of version 2, the series, and the reference to its metric's name. `None` if it must be read as a whole.
    #[inline]
    pub fn find_referring<'a>(&mut self, series: &RawSeries<'a>, symbols: &mut SymbolHashes) -> Option<(Entry, ReferringSeries<'a>, u64)> {
        let hashed = series.referring().and_then(|referring| Some((symbols.of_series(self.key, &referring)?, referring)));
        let Some(((raw, metric), referring)) = hashed else {
            self.missed = None;
            self.new += 1;
            return None;
        };
        Some((self.find_hashed(raw)?, referring, metric))
    }

    /// What is known of a series by a hash, under the same key, of everything that its labels depend on.
    #[inline]
    pub(crate) fn find_hashed(&mut self, raw: u128) -> Option<Entry> {
        let predicted = self.list.entries.get(self.next).is_some_and(|entry| entry.raw == raw);
        let Some(at) = (if predicted { Some(self.next) } else { self.list.find(raw).map(|at| at as usize) }) else {
            self.missed = Some((raw, 0));
            self.new += 1;
            return None;
        };
        self.missed = None;
        if predicted {
            self.found_expected();
        } else {
            self.found_in_table(at);
        }
        self.list.entries.get(at).copied()
    }

    /// Whether a series that is not cached has probably been routed before.
    pub(crate) fn was_routed(&self, fp128: u128) -> bool {
        self.list.overflow.get().is_some_and(|overflow| overflow.contains(fp128))
    }

    /// What to learn of the series that was looked for last and not found, once it was read and admitted.
    #[must_use]
    pub fn entry_of_missed(&self, fp128: u128, placement: u64, twin: u32) -> Option<Entry> {
        self.missed.map(|(raw, labels_bytes)| Entry { raw, fp128, placement, labels_bytes, twin })
    }

    /// The same of one that rules drop.
    #[must_use]
    pub fn entry_of_dropped(&self) -> Option<Entry> {
        self.entry_of_missed(0, 0, DROPPED)
    }

    /// Has nothing learned of the series that was looked for last.
    pub fn forget_missed(&mut self) {
        self.missed = None;
    }

    /// The twin that entries of the list have under a number.
    #[must_use]
    pub fn twin(&self, number: u32) -> Option<&Arc<Twin>> {
        self.list.twins.get(number)
    }
}

impl Drop for Lookup<'_> {
    fn drop(&mut self) {
        self.list.found.fetch_add(self.predicted + self.in_table, Ordering::Relaxed);
        metrics::count_known_series_lookups(self.predicted, self.in_table, self.new);
    }
}

#[cfg(test)]
mod tests;
