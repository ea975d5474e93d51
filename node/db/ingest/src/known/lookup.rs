//! Finds the series of one request in the cache.

use super::{DROPPED, Entry, Key, KnownSeries, List, SymbolHashes};
use crate::decode::{RawSeries, ReferringSeries, Samples, lone_sample};
use crate::metrics;
use model::Sample;
use parking_lot::RwLockReadGuard;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use storage::shard::twin::Twin;

impl KnownSeries {
    /// Begins the look-ups of one request.
    #[must_use]
    pub fn lookup<'k>(&'k self, key: &'k Key) -> Lookup<'k> {
        Lookup { list: self.list.read(), key, last: None, next: 0, missed: None, predicted: 0, in_table: 0, new: 0 }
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
    pub(super) predicted: u64,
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
