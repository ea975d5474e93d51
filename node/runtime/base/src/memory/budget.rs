//! The total of a node's ledger and the bounds of its classes, from its settings and its memory limit.

use super::Shares;
use super::ledger::{Bounds, Class, Ledger};
use crate::config::Config;

/// What the process takes outside of all classes, besides a sixteenth of its limit.
const PROCESS_BYTES: u64 = 64 << 20;

/// What decides the bounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) machine_bytes: u64,
    pub(super) storage_bytes: u64,
    pub(super) query_bytes: u64,
    pub(super) is_storage_set: bool,
    pub(super) is_query_set: bool,
    pub(super) shares: Shares,
}

impl Budget {
    pub(super) fn of_node(config: &Config) -> Self {
        Self {
            machine_bytes: config.memory.limit_bytes,
            storage_bytes: config.storage.memory_bytes,
            query_bytes: config.query.memory_bytes,
            is_storage_set: config.memory.is_storage_set,
            is_query_set: config.memory.is_query_set,
            shares: Shares::of_node(config),
        }
    }

    #[cfg(test)]
    pub(super) fn by_default(machine_bytes: u64, scrapes: bool) -> Self {
        let storage_bytes = machine_bytes / 4;
        let query_bytes = super::default_query_bytes(storage_bytes, machine_bytes);
        let shares = if scrapes { Shares::with_scrapes(storage_bytes, 128 << 20) } else { Shares::of(storage_bytes, 128 << 20) };
        Self { machine_bytes, storage_bytes, query_bytes, is_storage_set: false, is_query_set: false, shares }
    }

    pub(super) fn ledger(self) -> Ledger {
        let mut ledger = Ledger::new(self.total_bytes(), |class| self.bounds(class));
        ledger.set_held(Class::Buffers, self.shares.buffer_bytes());
        ledger
    }

    /// Settings count even if they exceed the machine.
    fn total_bytes(self) -> u64 {
        let of_machine = (self.machine_bytes / 16 * 15).saturating_sub(PROCESS_BYTES);
        let is_set = self.is_storage_set || self.is_query_set;
        if is_set { of_machine.max(self.storage_bytes.saturating_add(self.query_bytes)) } else { of_machine }
    }

    fn bounds(self, class: Class) -> Bounds {
        let Self { storage_bytes, query_bytes, shares, .. } = self;
        // By default, the two settings add up to 13/16 of the machine, so this is a quarter of it.
        let alert_bytes = storage_bytes.saturating_add(query_bytes) / 13 * 4;
        let (floor, ceiling) = match class {
            Class::Buffers => (shares.buffer_bytes(), shares.buffer_bytes()),
            Class::Series => (shares.heads, self.series_ceiling().max(shares.heads)),
            Class::ScrapedSeries => (if shares.scrape_bodies > 0 { storage_bytes / 2 } else { 0 }, storage_bytes),
            Class::Alerts => (alert_bytes / 4, alert_bytes),
            Class::Reads => (query_bytes / 6, query_bytes),
            Class::SeriesCache => (0, shares.heads / 2),
            Class::Exemplars
            | Class::AuditLog
            | Class::Discovery
            | Class::UnflushedSamples
            | Class::AlertWork
            | Class::RecentSamples
            | Class::LargeScrape
            | Class::LargeWrite => (0, u64::MAX),
        };
        Bounds { floor, ceiling }
    }

    /// Series exceed no `--storage.memory` that is set, and do not borrow from a `--query.memory` that is set.
    fn series_ceiling(self) -> u64 {
        if self.is_storage_set {
            return self.shares.heads;
        }
        let kept_bytes = if self.is_query_set { self.query_bytes } else { 0 };
        let left_bytes = self.total_bytes().saturating_sub(self.shares.buffer_bytes()).saturating_sub(kept_bytes);
        left_bytes.midpoint(self.shares.heads).min(self.storage_bytes / 4 * 5)
    }
}
