//! The memory of a node (`invariants.md` C16): one ledger for all that grows with the load, and the fixed pools of `storage.memory`.

mod budget;
mod charge;
mod ledger;
mod room;

pub use charge::{Charge, NodeMemory};
pub use ledger::Class;
pub use room::HeadRoom;

use crate::metrics;
use model::limits;

/// Memtables of the log: more of them buys nothing once a batch of it is written.
const LOG_MEMTABLES_MAX: u64 = 8 << 20;
/// Recent entries kept for followers and apply; who lags further reads them from disk.
const LOG_TAIL_MAX: u64 = 4 << 20;
/// Blocks of the log that were read lately: whoever lags reads on from where he was.
const LOG_CACHE_MAX: u64 = 4 << 20;
/// Entries that wait for the log's disk.
const LOG_QUEUE_MAX: u64 = 64 << 20;

/// Bytes that each user of memory may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    /// The floor of [`Class::Series`].
    pub heads: u64,
    /// Block cache and memtables of the chunk database.
    pub chunk_db: u64,
    /// Memtables of the log.
    pub log_memtables: u64,
    /// Entries of the log in memory.
    pub log_tail: u64,
    /// Blocks of the log in memory.
    pub log_cache: u64,
    /// Entries on their way to the log's disk.
    pub log_queue: u64,
    /// Entries that were proposed and not answered yet.
    pub proposals: u64,
    /// Series that write requests are recognised by.
    pub known_series: u64,
    /// Write requests being read, split and routed.
    pub write_room: u64,
    /// The responses of scrape targets.
    pub scrape_bodies: u64,
    /// Scraped samples that wait to be written.
    pub scrape_queue: u64,
    /// Results of range queries.
    pub results: u64,
}

impl Shares {
    /// Divides a budget. Of it, results of queries take what they are given, at most a sixteenth.
    #[must_use]
    pub fn of(budget: u64, results: u64) -> Self {
        let results = results.min(budget / 16);
        let part = (budget - results) / 32;
        let (log_memtables, log_queue) = (part.min(LOG_MEMTABLES_MAX), part.min(LOG_QUEUE_MAX));
        let (log_tail, log_cache) = ((part / 2).min(LOG_TAIL_MAX), (part / 2).min(LOG_CACHE_MAX));
        Self {
            heads: 16 * part,
            chunk_db: 5 * part,
            scrape_bodies: 0,
            scrape_queue: 0,
            log_memtables,
            log_tail,
            log_cache,
            log_queue,
            proposals: (3 * part).min(limits::NODE_PENDING_BYTES_MAX as u64),
            known_series: 2 * part,
            write_room: 3 * part,
            results,
        }
    }

    /// Divides the budget of a node. One that may scrape first sets aside the pools for responses and for the write queue.
    #[must_use]
    pub fn of_node(config: &crate::config::Config) -> Self {
        let divide = if config.scrape.has_files() { Self::with_scrapes } else { Self::of };
        divide(config.storage.memory_bytes, config.query.cache_bytes)
    }

    fn with_scrapes(budget: u64, results: u64) -> Self {
        let (scrape_bodies, scrape_queue) = (budget / 16, budget / 32);
        Self { scrape_bodies, scrape_queue, ..Self::of(budget - scrape_bodies - scrape_queue, results) }
    }

    fn named(&self) -> [(&'static str, u64); 12] {
        let Self {
            heads,
            chunk_db,
            log_memtables,
            log_tail,
            log_cache,
            log_queue,
            proposals,
            known_series,
            write_room,
            scrape_bodies,
            scrape_queue,
            results,
        } = *self;
        [
            ("heads", heads),
            ("chunk_db", chunk_db),
            ("log_memtables", log_memtables),
            ("log_tail", log_tail),
            ("log_cache", log_cache),
            ("log_queue", log_queue),
            ("proposals", proposals),
            ("known_series", known_series),
            ("write_room", write_room),
            ("scrape_bodies", scrape_bodies),
            ("scrape_queue", scrape_queue),
            ("results", results),
        ]
    }

    /// The sum of the pools other than the heads.
    fn buffer_bytes(&self) -> u64 {
        self.named().into_iter().map(|(_, bytes)| bytes).sum::<u64>() - self.heads
    }

    /// Shows the shares as metrics.
    pub fn publish(&self) {
        self.named().into_iter().for_each(|(share, bytes)| metrics::set_memory_share(share, bytes));
    }
}

/// Returns the default of `query.memory`.
///
/// One query may then hold twice the storage budget. Both budgets together leave 3/16 of the machine to the rest of the process. If
/// storage alone takes nearly all of the machine, queries still get an eighth of it.
pub(crate) fn default_query_bytes(storage_bytes: u64, machine_bytes: u64) -> u64 {
    const BYTES_MIN: u64 = 32 << 20;
    let left = (machine_bytes / 16 * 13).saturating_sub(storage_bytes).max(machine_bytes / 8);
    (storage_bytes / 4).saturating_mul(9).min(left).max(BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn c16_all_shares_together_stay_within_the_budget_and_an_entry_fits_each_that_it_passes() {
        for budget in [60 << 20, 64 << 20, 256 << 20, 1 << 30, 4 << 30, 1 << 40] {
            for results in [0, 128 << 20, u64::MAX] {
                let shares = Shares::of(budget, results);
                let all = shares.named();
                assert!(all.iter().map(|(_, bytes)| bytes).sum::<u64>() <= budget, "{budget}: {all:?}");
                assert!(
                    all.iter().all(|(name, bytes)| *bytes > 0 || ["results", "scrape_bodies", "scrape_queue"].contains(name)),
                    "{budget}: {all:?}"
                );
                assert!(shares.log_memtables <= 8 << 20, "two memtables of 4 MiB");
                assert!(shares.proposals >= limits::ENTRY_BYTES_MAX as u64, "{budget}: {all:?}");
            }
        }
    }

    #[test]
    fn c16_a_large_machine_keeps_its_caches_and_a_small_one_is_not_filled_by_them() {
        assert_eq!(Shares::of(4 << 30, 128 << 20).results, 128 << 20);
        let small = Shares::of(256 << 20, 128 << 20);
        assert_eq!((small.results, small.heads, small.log_tail), (16 << 20, 120 << 20, 3932160));
    }
}
