//! The state of a replica that is not replicated, by the work that it belongs to.

use super::flush::Flushed;
use super::locks::{LISTED, LISTING, Mutex, RwLock, STATE, WRITER};
use super::{Changes, digest, forget, import, unmatched};
use crate::resolve::RefusedSeries;
use crate::state::Cold;
use model::Timestamp;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

/// Checkpoints and rewrites of parts.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// Admits one of them at a time.
    pub(super) writer: Mutex<(), WRITER>,
    /// Held for writing while the manifest and the head disagree on which chunks parts hold.
    pub(super) listing: RwLock<(), LISTING>,
    pub(super) listed: Mutex<Vec<Listed>, LISTED>,
    pub(super) since: Mutex<SinceCheckpoint>,
    /// The cold days as the checkpoint in force has them.
    pub(super) durable_cold: Mutex<Cold>,
}

/// Chunks that parts list since a flip, to be let go of when no view from before it is held.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) flip: u64,
    pub(super) slots: Vec<Flushed>,
}

/// What a replay would have to do, at least.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SinceCheckpoint {
    pub(super) log_bytes: u64,
    pub(super) samples: u64,
    pub(super) entries: u64,
    /// Samples accepted and series sealed: what a checkpoint would save beside log that says nothing.
    pub(super) changes: u64,
    /// Estimated replay time of imports. Their samples are not in `samples`, because most are never decoded.
    pub(super) import_replay: Duration,
    /// Whether many series that were evicted early can leave the head only after a checkpoint.
    pub(super) blocks_eviction: bool,
    /// Whether a checkpoint would let expired or forgotten data leave the disk.
    pub(super) frees_space: bool,
    /// Whether a day has become cold, so that a checkpoint would release it.
    pub(super) has_cold_day: bool,
    /// Entry time of the checkpoint.
    pub(super) time_ms: Timestamp,
}

/// What applied entries have left for caches and background work.
#[derive(Debug, Default)]
pub(super) struct Journal {
    /// When which time was written.
    pub(super) changes: Mutex<Changes>,
    /// The hashes of days that are over.
    pub(super) digests: Mutex<digest::Digests>,
    pub(super) imports: Mutex<import::ImportLoad>,
}

/// The progress of evictions, deletes and retention.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// How far series without samples are freed.
    pub(super) cleanup: Mutex<forget::Cleanup>,
    /// The last entry whose deletes [`super::Shard::clean_tombstones`] was asked to carry out.
    pub(super) cleaned_until: AtomicU64,
    /// The last entry since the start that has made expired days visible again.
    pub(super) revealed_index: AtomicU64,
    /// Entry time of the last `EvictIdle`, for the leader that proposes the next.
    pub(super) last_evict_ms: AtomicI64,
    /// The newest sample there was at that entry.
    pub(super) last_evict_newest_ms: AtomicI64,
    /// See [`super::Shard::early_evictions`].
    pub(super) early_evictions: AtomicU64,
}

/// What only the leader uses, when it builds entries.
#[derive(Debug)]
pub(crate) struct LeaderState {
    pub(crate) refused: Mutex<RefusedSeries>,
    /// What it has seen of standby HA replicas.
    pub(super) suspects: Mutex<unmatched::Suspects, STATE>,
    /// See [`super::Shard::limit_metadata`].
    pub(super) metadata_bytes_max: AtomicU64,
}

impl Default for LeaderState {
    fn default() -> Self {
        Self { refused: Mutex::default(), suspects: Mutex::default(), metadata_bytes_max: AtomicU64::new(u64::MAX) }
    }
}
