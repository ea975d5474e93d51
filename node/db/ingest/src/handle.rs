//! The handle that the functions of this crate take.

use crate::known::KnownSeries;
use crate::refusals::RecentRefusals;
use crate::room::FairPool;
use crate::route::{SeriesIds, WriteBatcher};
use crate::split::Splitters;
use crate::write::OwnSample;
use base::compute::Lane;
use cluster::ClusterHandle;
use db_client::query::OwnMetrics;
use limits::LimitsHandle;
use limits::overloads::OverloadRefusals;
use parking_lot::Mutex;
use std::sync::Arc;
use storage::StorageHandle;
use tokio::sync::watch;

/// The state of this layer, and the layers below it.
#[derive(Debug)]
pub struct IngestHandle {
    limits: Arc<LimitsHandle>,
    write_room: FairPool,
    import_room: FairPool,
    unverified_room: FairPool,
    proposal_room: FairPool,
    memory_refusals: OverloadRefusals,
    free_memory_bytes: watch::Sender<u64>,
    writes: Lane,
    known: Arc<KnownSeries>,
    series_ids: SeriesIds,
    batcher: Arc<WriteBatcher>,
    splitters: Arc<Splitters>,
    scrape: Mutex<OwnMetrics>,
    series_refusals: RecentRefusals,
    rate_refusals: RecentRefusals,
}

impl IngestHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(limits: Arc<LimitsHandle>) -> Self {
        let shares = limits.cluster().shares();
        Self {
            write_room: FairPool::new("write_room", shares.write_room),
            import_room: FairPool::new("imports", shares.write_room / 2),
            unverified_room: FairPool::new("unverified", shares.write_room / 2),
            // The other half is for the reserve, the part that exceeds the pool, imports, and the entries of other groups.
            proposal_room: FairPool::new("proposals", shares.proposals / 2),
            memory_refusals: OverloadRefusals::default(),
            free_memory_bytes: watch::Sender::new(u64::MAX),
            writes: Lane::for_writes(),
            known: Arc::new(KnownSeries::new(usize::try_from(shares.known_series).unwrap_or(usize::MAX))),
            series_ids: SeriesIds::default(),
            batcher: Arc::default(),
            splitters: Arc::default(),
            scrape: Mutex::default(),
            series_refusals: RecentRefusals::default(),
            rate_refusals: RecentRefusals::default(),
            limits,
        }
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

    /// The memory for write requests that are being read, split or routed.
    pub(crate) fn write_room(&self) -> &FairPool {
        &self.write_room
    }

    /// Limits all imports to half of [`Self::write_room`], so that live writes keep the other half.
    pub(crate) fn import_room(&self) -> &FairPool {
        &self.import_room
    }

    /// The memory for bodies that are read before their request is authenticated.
    #[must_use]
    pub fn unverified_room(&self) -> &FairPool {
        &self.unverified_room
    }

    /// The memory for the parts that this node has accepted as their leader. It is apart from [`Self::write_room`], because two nodes
    /// whose pools are full of requests for each other would deadlock.
    pub(crate) fn proposal_room(&self) -> &FairPool {
        &self.proposal_room
    }

    /// The workspaces whose senders this node has refused with 503 for lack of memory.
    #[must_use]
    pub fn memory_refusals(&self) -> &OverloadRefusals {
        &self.memory_refusals
    }

    /// How much the process may still allocate, as it was last measured.
    #[must_use]
    pub fn free_memory_bytes(&self) -> &watch::Sender<u64> {
        &self.free_memory_bytes
    }

    /// Threads for large bodies of write requests.
    #[must_use]
    pub fn writes(&self) -> &Lane {
        &self.writes
    }

    /// Series routed before.
    #[must_use]
    pub fn known(&self) -> &Arc<KnownSeries> {
        &self.known
    }

    pub(crate) fn series_ids(&self) -> &SeriesIds {
        &self.series_ids
    }

    pub(crate) fn batcher(&self) -> &Arc<WriteBatcher> {
        &self.batcher
    }

    /// Returns the metrics that this node collected last for the workspace `system`.
    #[must_use]
    pub fn last_scrape(&self) -> OwnMetrics {
        self.scrape.lock().clone()
    }

    /// Replaces the samples of the last scrape, and returns the previous ones.
    pub(crate) fn replace_scrape(&self, samples: Arc<[OwnSample]>) -> Arc<[OwnSample]> {
        std::mem::replace(&mut self.scrape.lock().samples, samples)
    }

    /// Notes whether the write of the last scrape stored all its samples.
    pub(crate) fn set_scrape_stored(&self, is_stored: bool) {
        self.scrape.lock().is_stored = is_stored;
    }

    /// Where a limit of series, or of their memory, refuses new series.
    #[must_use]
    pub fn series_refusals(&self) -> &RecentRefusals {
        &self.series_refusals
    }

    /// Where the limit of the ingestion rate refuses writes.
    #[must_use]
    pub fn rate_refusals(&self) -> &RecentRefusals {
        &self.rate_refusals
    }

    /// Buffers of write requests.
    #[must_use]
    pub fn splitters(&self) -> &Arc<Splitters> {
        &self.splitters
    }
}
