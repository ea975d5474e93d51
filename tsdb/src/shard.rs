//! One replica of one shard: applies its log, answers reads, writes checkpoints.
//!
//! ```text
//! apply (one caller) --> Replicated (mutex) --> Head (lock) --> Index (lock)
//! checkpoint (worker)    freezes all three, writes without them, flips the store, lets listed chunks go
//! readers                Head, then Index, in short read sections; parts through a view of the store
//! ```
//!
//! `locks` has the order of all locks. The result of apply depends on the log alone (`invariants.md` C1): never on what a checkpoint
//! flushed, on which series left the head, or on a clock.

mod active;
mod apply;
pub mod changes;
mod checkpoint;
mod cold;
mod compact;
mod components;
mod continuing;
mod damage;
mod delete;
mod digest;
mod election;
mod fence;
mod flush;
mod forget;
mod import;
mod inherit;
mod integrity;
pub(crate) mod judge;
pub(crate) mod locks;
mod memory;
mod readers;
mod repair;
mod returns;
mod sample;
mod standby;
mod step_back;
mod stored;
#[cfg(test)]
mod tests;
mod told;
mod undo;
mod unfinished;
mod unmatched;
mod volume;
mod write;

pub use crate::state::DayVersion;
pub use active::{BudgetUse, HOT_METRICS_MAX, ShardUsage};
pub use apply::ApplyError;
pub use changes::Changes;
pub use checkpoint::CheckpointReason;
pub use cold::ExpiryDelay;
pub use continuing::RowsByShard;
pub use damage::drop_damaged_file;
pub use delete::TOMBSTONES_MAX;
pub use digest::DigestCheck;
pub use fence::{FenceState, MapState};
pub(crate) use forget::IdLimit;
pub use import::ImportMemory;
pub use inherit::{ElectionSources, has_gap, is_ahead_of_elected, is_backlog};
pub use integrity::{ScrubPlace, Scrubbed};
pub use memory::SeriesMemory;
pub use repair::{DayRepair, RepairPass, RepairSeries};
pub use sample::SampledSeries;
pub use unmatched::{UnmatchedExample, UnmatchedReport};

use crate::config::ShardConfig;
use crate::entry::{RulesVersion, Twin};
use crate::error::StoreError;
use crate::head::Head;
use crate::postings::Index;
use crate::state::{ENDED_MS, Replicated, Tombstones};
use crate::store::{Day, ShardStore, SliceCache};
use crate::view::TimeRange;
use bytes::Bytes;
use components::{Checkpoints, Journal, LeaderState, Removals, SinceCheckpoint};
use locks::{HEAD, INDEX, Mutex, RwLock, STATE};
use model::{Generation, LogPoint, ShardId, Timestamp};
use readers::Readers;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use told::Told;

/// Time between two entries that let idle series leave the head.
const EVICT_EVERY_MS: i64 = 10 * 60_000;

/// One replica of one shard.
#[derive(Debug)]
pub struct Shard {
    pub(crate) id: ShardId,
    pub(crate) config: ShardConfig,
    store: RwLock<ShardStore>,
    pub(crate) replicated: Mutex<Replicated, STATE>,
    /// What of it others ask for.
    told: Told,
    pub(crate) head: RwLock<Head, HEAD>,
    pub(crate) index: RwLock<Index, INDEX>,
    /// Stored samples that late ones are compared with.
    slices: Mutex<SliceCache>,
    pub(crate) readers: Readers,
    checkpoints: Checkpoints,
    journal: Journal,
    removals: Removals,
    pub(crate) leader: LeaderState,
    /// Set when apply stopped half-way through an entry: nothing may be made durable from then on.
    halted: AtomicBool,
}

impl Shard {
    /// Opens a shard on what its last checkpoint holds; the log is to be replayed from there.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn open(store: ShardStore, config: ShardConfig) -> Result<Arc<Self>, StoreError> {
        let shard = Self {
            id: store.identity().shard,
            config,
            store: RwLock::new(store.clone()),
            replicated: Mutex::default(),
            told: Told::default(),
            head: RwLock::default(),
            index: RwLock::default(),
            slices: Mutex::default(),
            readers: Readers::default(),
            checkpoints: Checkpoints::default(),
            journal: Journal::default(),
            removals: Removals::default(),
            leader: LeaderState::default(),
            halted: AtomicBool::new(false),
        };
        shard.reload(store)?;
        Ok(Arc::new(shard))
    }

    /// Takes over what `store` holds, after a snapshot was installed. Views opened before end with [`crate::view::ReadError::Replaced`].
    ///
    /// # Errors
    /// The store cannot be read; the shard stays as it was.
    pub fn reload(&self, store: ShardStore) -> Result<(), StoreError> {
        let _alone = self.checkpoints.writer.lock();
        let (replicated, head, index) = stored::restore(&store)?;
        let _listing = self.checkpoints.listing.write();
        let mut state = self.replicated.lock();
        self.checkpoints.listed.lock().clear();
        let (mut live_head, mut live_index) = (self.head.write(), self.index.write());
        *self.checkpoints.since.lock() = SinceCheckpoint { time_ms: replicated.time_ms, ..SinceCheckpoint::default() };
        *self.store.write() = store;
        (*state, *live_head, *live_index) = (replicated, head, index);
        self.told.all(&state);
        *self.journal.changes.lock() = Changes::since(state.applied.map_or(0, |point| point.index));
        *self.journal.imports.lock() = import::ImportLoad::default();
        *self.removals.cleanup.lock() = forget::Cleanup::default();
        *self.checkpoints.durable_cold.lock() = state.cold.clone();
        self.readers.note_replaced();
        self.halted.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// The shard's data on disk: to send its last checkpoint to another replica, or to receive one and then [`Shard::reload`] it.
    #[must_use]
    pub fn store(&self) -> ShardStore {
        self.store.read().clone()
    }

    /// Whether the shard has its first map: before, it judges nothing.
    #[must_use]
    pub fn has_map(&self) -> bool {
        !self.generations().is_empty()
    }

    /// What was written into `range`, and when. Everything is known of entries that were applied before the call.
    #[must_use]
    pub fn changes(&self, range: TimeRange) -> Changes {
        self.journal.changes.lock().within(range)
    }

    /// The version of every day that may have samples, oldest first. `None` until the shard has enabled [`RulesVersion::V2`].
    /// Waits for an entry that is being applied.
    #[must_use]
    pub fn day_versions(&self) -> Option<Vec<(Day, DayVersion)>> {
        let state = self.replicated.lock();
        (state.rules_version >= RulesVersion::V2).then(|| state.day_versions.iter().collect())
    }

    /// The cluster-wide number.
    #[must_use]
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// The last entry applied.
    #[must_use]
    pub fn applied(&self) -> Option<LogPoint> {
        self.replicated.lock().applied
    }

    /// The bytes that the last [`Shard::set_extra`] kept.
    #[must_use]
    pub fn extra(&self) -> Bytes {
        self.replicated.lock().extra.clone()
    }

    /// The newest sample that was ever accepted, whether it is still there or not. Samples that a wrong clock left more than a day ahead
    /// do not count. Waits for an entry that is being applied.
    #[must_use]
    pub fn newest_sample_ms(&self) -> Option<Timestamp> {
        self.replicated.lock().newest_for_fence_ms()
    }

    /// Samples ever accepted. Waits for an entry that is being applied.
    #[must_use]
    pub fn accepted_samples(&self) -> u64 {
        self.replicated.lock().samples
    }

    /// [`Shard::accepted_samples`] and an estimate of [`Shard::series_in_head`], both without imports. More shards would not spread the
    /// load of an import, because history belongs to existing generations.
    #[must_use]
    pub fn live_load(&self) -> (u64, u64) {
        let (state, series) = (self.replicated.lock(), self.series_in_head());
        (state.samples - state.imported_samples, series.saturating_sub(self.journal.imports.lock().series()))
    }

    /// Series in memory: those with samples of late, and a few that wait to leave.
    #[must_use]
    pub fn series_in_head(&self) -> u64 {
        self.head.read().live()
    }

    /// Entry time: the latest time of the entries applied.
    #[must_use]
    pub fn time_ms(&self) -> Timestamp {
        self.told.time_ms()
    }

    /// Whether the leader should propose an `EvictIdle`, while there is a series in the head: ten minutes after the last, where a generation
    /// begins, and once samples went on by a quarter of the time after which a series counts as ended, as they do where hours are sent at once.
    /// Also after each checkpoint of imported series, and when a delete waits for entry time to advance.
    #[must_use]
    pub fn wants_evict_idle(&self, now_ms: Timestamp) -> bool {
        let is_time = now_ms.saturating_sub(self.removals.last_evict_ms.load(Ordering::SeqCst)) >= EVICT_EVERY_MS;
        let went_on_ms = self.told.newest_ms().saturating_sub(self.removals.last_evict_newest_ms.load(Ordering::SeqCst));
        let time_ms = self.time_ms();
        if self.journal.imports.lock().wants_evict_idle(time_ms, is_time) || self.has_overdue_delete(now_ms) {
            return true;
        }
        (is_time || went_on_ms >= ENDED_MS / 4 || self.told.is_count_outdated(now_ms)) && self.head.read().live() > 0
    }

    /// The settings of judgement in force.
    #[must_use]
    pub fn limits(&self) -> crate::entry::Limits {
        self.told.limits()
    }

    /// The version of the rules by which writes are applied.
    #[must_use]
    pub fn rules_version(&self) -> RulesVersion {
        self.told.rules_version()
    }

    /// The version of the list of remote write destinations, or 0 if there never was one.
    #[must_use]
    pub fn forwarding_version(&self) -> u64 {
        self.told.forwarding_version.load(Ordering::Acquire)
    }

    /// The fixed HA failover timeout, if the workspace has set one.
    #[must_use]
    pub fn ha_failover_timeout_ms(&self) -> Option<u32> {
        self.told.ha_failover_timeout_ms()
    }

    /// Whether series are stored that only a standby HA replica sends.
    #[must_use]
    pub fn ha_keeps_unmatched(&self) -> bool {
        self.told.kept().is_enabled()
    }

    /// Whether a part of one of several senders would be passed over unread at an entry time, as far as entries were applied.
    pub(crate) fn would_pass_over(&self, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        self.told.would_pass_over(now_ms, twin)
    }

    /// Keeps of `metadata` what would change what the shard knows, while it fits. Only the leader calls this.
    pub(crate) fn retain_new_metadata(&self, metadata: &mut Vec<crate::metadata::FamilyMetadata<'_>>, time_ms: Timestamp) {
        if !metadata.is_empty() {
            let bytes_max = self.config.metadata_bytes_max.min(self.leader.metadata_bytes_max.load(Ordering::Relaxed));
            let dropped = self.told.known_families().retain_admitted(metadata, time_ms, bytes_max);
            (0..dropped).for_each(|_| crate::metrics::count_metadata_dropped());
        }
    }

    /// Sets how much metric metadata every replica can hold. As the leader, this replica proposes no more.
    pub fn limit_metadata(&self, bytes: u64) {
        self.leader.metadata_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Estimates the memory of the metric metadata.
    #[must_use]
    pub fn metadata_bytes(&self) -> u64 {
        self.told.known_families().bytes()
    }

    /// Hands over what is known about metric families, by name; only about one, if it is named.
    pub fn families(&self, only: Option<&str>, mut visit: impl FnMut(&str, &crate::metadata::Known)) {
        let known = self.told.known_families();
        match only {
            Some(family) => known.get(family).into_iter().for_each(|found| visit(family, found)),
            None => known.iter().for_each(|(family, found)| visit(family, found)),
        }
    }

    /// The generations the shard was told, by `from_ms`.
    #[must_use]
    pub fn generations(&self) -> Arc<[Generation]> {
        self.told.map().generations
    }

    /// Where the last checkpoint stands, with its extra bytes: what a restart begins from, and up to where the log may be purged.
    #[must_use]
    pub fn durable(&self) -> Option<(LogPoint, Bytes)> {
        let view = self.store().view();
        Some((view.point()?, Bytes::copy_from_slice(view.extra())))
    }

    /// What readers must not see: deletes, and everything before a time.
    pub(crate) fn hidden(&self) -> (Tombstones, Timestamp) {
        self.told.hidden()
    }

    /// Bytes of the entries applied since the last checkpoint: the log cannot be purged of them. Compressed entries count with their
    /// expanded size, which determines the time of a replay.
    #[must_use]
    pub fn log_bytes_since_checkpoint(&self) -> u64 {
        self.checkpoints.since.lock().log_bytes
    }

    /// Samples accepted, series sealed and deletes since the last checkpoint. Entries that only tell the time are none.
    #[must_use]
    pub fn changes_since_checkpoint(&self) -> u64 {
        self.checkpoints.since.lock().changes
    }

    pub(crate) fn with_head<R>(&self, read: impl FnOnce(&Head) -> R) -> R {
        read(&self.head.read())
    }
}
