//! The handle that the functions of this crate take.

use crate::active::ActiveQueries;
use crate::admit::QuerySlots;
use crate::blocked;
use crate::cache::ResultCache;
use crate::log::QueryLog;
use crate::pace::Pace;
use crate::usage::{Outbox, Tracker};
use base::compute::Lane;
use cluster::ClusterHandle;
use limits::LimitsHandle;
use limits::overloads::OverloadRefusals;
use model::lru::ByteLru;
use model::regex::RegexCache;
use std::sync::Arc;
use storage::StorageHandle;
use storage::read::memory::Claim;

/// There is one slot for long queries for each this much of the query memory.
const LONG_QUERY_BYTES: u64 = 192 << 20;

/// The state of this layer, and the layers below it.
#[derive(Debug)]
pub struct QueryHandle {
    limits: Arc<LimitsHandle>,
    slots: QuerySlots,
    stream_slots: QuerySlots,
    large_slots: QuerySlots,
    long_slots: QuerySlots,
    cold_slots: QuerySlots,
    service_workers: Lane,
    refused: OverloadRefusals,
    pace: Pace,
    active: ActiveQueries,
    query_log: QueryLog,
    usage: Tracker,
    usage_outbox: Outbox,
    results: ResultCache,
    patterns: RegexCache,
    blocked_patterns: blocked::Cache,
}

impl QueryHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(limits: Arc<LimitsHandle>) -> Self {
        let config = &limits.cluster().config().query;
        Self {
            slots: QuerySlots::new(config.max_concurrency),
            stream_slots: QuerySlots::new(config.max_concurrency / 2),
            large_slots: QuerySlots::part_of(config.max_concurrency, 4),
            long_slots: QuerySlots::with_queue_of((config.memory_bytes / LONG_QUERY_BYTES) as usize, config.max_concurrency),
            cold_slots: QuerySlots::with_queue_of(limits.cluster().config().cold.query_concurrency, config.max_concurrency),
            service_workers: Lane::for_queries(),
            refused: OverloadRefusals::default(),
            pace: Pace::default(),
            active: ActiveQueries::default(),
            query_log: QueryLog::default(),
            usage: Tracker::default(),
            usage_outbox: Outbox::default(),
            results: ResultCache::new(limits.cluster().shares().results, config.cache_min_time),
            patterns: RegexCache::default(),
            blocked_patterns: blocked::Cache::new(ByteLru::new(blocked::CACHE_BYTES)),
            limits,
        }
    }

    /// The workspaces without a limit of their own whose queries have found the queue full.
    #[must_use]
    pub fn refused(&self) -> &OverloadRefusals {
        &self.refused
    }

    /// The worker pool of rules and the other services. Heavy queries cannot fill it.
    #[must_use]
    pub fn service_workers(&self) -> &Lane {
        &self.service_workers
    }

    /// Returns the worker pool for the request that holds `claim`.
    pub(crate) fn workers_for(&self, claim: &Claim) -> &Lane {
        if claim.ticket().is_rule { &self.service_workers } else { self.cluster().queries() }
    }

    /// The cluster layer.
    #[must_use]
    pub fn cluster(&self) -> &Arc<ClusterHandle> {
        self.limits.cluster()
    }

    /// The storage layer.
    #[must_use]
    pub fn storage(&self) -> &Arc<StorageHandle> {
        self.limits.storage()
    }

    /// The limits layer.
    #[must_use]
    pub fn limits(&self) -> &Arc<LimitsHandle> {
        &self.limits
    }

    /// Places for queries.
    #[must_use]
    pub fn slots(&self) -> &QuerySlots {
        &self.slots
    }

    /// Slots for streamed remote reads, which need one in addition to a query slot. Streams are long, and must leave slots for queries.
    #[must_use]
    pub fn stream_slots(&self) -> &QuerySlots {
        &self.stream_slots
    }

    /// Slots for queries that wait for memory or have done so. They need one in addition to a query slot.
    pub(crate) fn large_slots(&self) -> &QuerySlots {
        &self.large_slots
    }

    /// Slots for queries with many operators. They need one from before they are parsed until they end.
    pub(crate) fn long_slots(&self) -> &QuerySlots {
        &self.long_slots
    }

    /// Slots for queries that download from the cold store. They need one instead of a query slot.
    pub(crate) fn cold_slots(&self) -> &QuerySlots {
        &self.cold_slots
    }

    /// The compiled patterns of blocked queries.
    pub(crate) fn blocked_patterns(&self) -> &blocked::Cache {
        &self.blocked_patterns
    }

    /// How long places of workspaces rest that ask for more than they may.
    #[must_use]
    pub fn pace(&self) -> &Pace {
        &self.pace
    }

    /// Queries that wait or run.
    #[must_use]
    pub fn active(&self) -> &ActiveQueries {
        &self.active
    }

    /// Expensive queries that are yet to be logged.
    #[must_use]
    pub fn query_log(&self) -> &QueryLog {
        &self.query_log
    }

    /// The metrics that reads have asked for.
    #[must_use]
    pub fn usage(&self) -> &Tracker {
        &self.usage
    }

    pub(crate) fn usage_outbox(&self) -> &Outbox {
        &self.usage_outbox
    }

    /// Results of range queries.
    #[must_use]
    pub fn results(&self) -> &ResultCache {
        &self.results
    }

    /// Compiled patterns of queries.
    #[must_use]
    pub fn patterns(&self) -> &RegexCache {
        &self.patterns
    }
}
