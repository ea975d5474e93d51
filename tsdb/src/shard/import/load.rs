//! What imports have left for this replica to do: checkpoint, evict, compact and compare.
//!
//! This is not replicated state. It only schedules work, and a restart forgets what the replayed log does not repeat.

use crate::entry::DayDigest;
use crate::shard::Shard;
use crate::store::Day;
use model::Timestamp;
use std::collections::BTreeMap;

/// Entry time without an import after which a day is compacted and compared.
const QUIET_MS: i64 = 10 * 60_000;
/// Estimated memory of a series in the head and its index, without label text and samples.
const SERIES_BYTES: u64 = 400;

/// Estimated bytes of the head that imports hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImportMemory {
    /// Pages and series that need a checkpoint before they can be freed.
    pub unflushed: u64,
    /// Series that the next `EvictIdle` entry can free.
    pub evictable: u64,
}

/// What imports have added to the head since the last checkpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Pending {
    pub(super) page_bytes: u64,
    series: u64,
    series_bytes: u64,
}

impl Pending {
    /// Counts a series that only an import keeps in the head.
    pub(super) fn add_series(&mut self, labels: &[u8]) {
        self.series += 1;
        self.series_bytes += SERIES_BYTES + labels.len() as u64;
    }
}

/// The last import that changed a day.
#[derive(Clone, Copy, Debug)]
struct LastImport {
    time_ms: Timestamp,
    log_index: u64,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct ImportLoad {
    pending: Pending,
    evictable_bytes: u64,
    evictable_series: u64,
    /// Days that imports changed and whose digest is not in the log yet. Retention bounds their number.
    days: BTreeMap<Day, LastImport>,
}

impl ImportLoad {
    pub(super) fn add(&mut self, more: Pending) {
        self.pending.page_bytes += more.page_bytes;
        self.pending.series += more.series;
        self.pending.series_bytes += more.series_bytes;
    }

    pub(crate) fn forget_day(&mut self, day: Day) {
        self.days.remove(&day);
    }

    pub(crate) fn note_day(&mut self, day: Day, time_ms: Timestamp, log_index: u64) {
        self.days.insert(day, LastImport { time_ms, log_index });
    }

    pub(crate) fn series(&self) -> u64 {
        self.pending.series + self.evictable_series
    }

    pub(crate) fn pending(&self) -> Pending {
        self.pending
    }

    /// Records a checkpoint that began when [`ImportLoad::pending`] was `saved`.
    pub(crate) fn checkpointed(&mut self, saved: Pending) {
        self.pending.page_bytes -= saved.page_bytes;
        self.pending.series_bytes -= saved.series_bytes;
        self.pending.series -= saved.series;
        self.evictable_series += saved.series;
        self.evictable_bytes += saved.series_bytes;
    }

    pub(crate) fn evicted(&mut self) {
        (self.evictable_series, self.evictable_bytes) = (0, 0);
    }

    pub(crate) fn digested(&mut self, digest: DayDigest) {
        let day = Day(digest.day);
        if self.days.get(&day).is_some_and(|last| last.log_index <= digest.at_index) {
            self.days.remove(&day);
        }
    }

    pub(crate) fn step_back(&mut self, now_ms: Timestamp) {
        self.days.values_mut().for_each(|last| last.time_ms = last.time_ms.min(now_ms));
    }

    pub(crate) fn drop_days_before(&mut self, first: Day) {
        self.days = self.days.split_off(&first);
    }

    /// Whether an import changed the day shortly before entry time `time_ms`, so that more are likely to follow.
    pub(crate) fn is_growing(&self, day: Day, time_ms: Timestamp) -> bool {
        self.days.get(&day).is_some_and(|last| time_ms < last.time_ms.saturating_add(QUIET_MS))
    }

    /// The days that imports changed and that have been quiet since, oldest first.
    pub(crate) fn quiet_days(&self, time_ms: Timestamp) -> Vec<Day> {
        self.days.keys().copied().filter(|day| !self.is_growing(*day, time_ms)).collect()
    }

    /// Whether an `EvictIdle` entry would free series, or, if one is `is_periodic`, is needed to advance entry time for a growing day.
    pub(crate) fn wants_evict_idle(&self, time_ms: Timestamp, is_periodic: bool) -> bool {
        self.evictable_bytes > 0 || (is_periodic && self.days.keys().any(|day| self.is_growing(*day, time_ms)))
    }
}

impl Shard {
    /// Estimates the memory that imports hold in the head.
    #[must_use]
    pub fn import_memory(&self) -> ImportMemory {
        let imports = self.journal.imports.lock();
        ImportMemory { unflushed: imports.pending.page_bytes + imports.pending.series_bytes, evictable: imports.evictable_bytes }
    }
}
