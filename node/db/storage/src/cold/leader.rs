//! The access of jobs to the log of a shard.

use super::{ColdError, store};
use crate::StorageHandle;
use crate::read::fragment_service::{KnownMap, ready};
use crate::shard::LocalShard;
use base::task;
use bytes::Bytes;
use cluster::time::Stamp;
use model::Timestamp;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tsdb::cold::ColdDay;
use tsdb::shard::DayVersion;
use tsdb::store::Day;

const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);

/// One term in which a replica leads its shard.
#[derive(Clone, Debug)]
pub(super) struct Leader {
    pub(super) node: Arc<StorageHandle>,
    pub(super) local: Arc<LocalShard>,
    pub(super) term: u64,
}

impl Leader {
    /// The time for an entry (`invariants.md` C5).
    pub(super) fn entry_time(&self) -> Result<Timestamp, ColdError> {
        let (estimate, at) = (self.node.cluster().time().now().map_err(ColdError::unavailable)?, self.node.cluster().clock().monotonic());
        Stamp::elected(self.local.shard.time_ms(), at)
            .next(estimate, at, self.node.cluster().meta().confirmed_ms())
            .map_err(ColdError::unavailable)
    }

    /// Proposes an entry in this term, and waits until this replica has applied it. The entry may have had no effect.
    pub(super) async fn propose(&self, entry: Bytes) -> Result<(), ColdError> {
        // Cooling makes room, so it continues for as long as followers take entries.
        if self.node.cluster().disk_state().is_reserve_spent() {
            return Err(ColdError::unavailable("too little free disk space"));
        }
        self.local.group.propose(entry, Some(self.term)).await.map(drop).map_err(ColdError::unavailable)
    }

    pub(super) fn cold_day(&self, day: Day) -> Option<Arc<ColdDay>> {
        self.local.shard.cold().days.get(&day).cloned()
    }

    /// The folder for the shard's new objects.
    pub(super) fn folder(&self) -> Result<String, ColdError> {
        Ok(store::shard_folder(&store::store_id(&self.node)?, self.local.id.0))
    }
}

/// Waits until a replica has applied everything that was committed before the call.
pub(super) async fn catch_up(node: &StorageHandle, local: &LocalShard) -> Result<(), ColdError> {
    Box::pin(ready(node, local, KnownMap::ANY, Instant::now() + BARRIER_TIMEOUT)).await.map(drop).map_err(ColdError::unavailable)
}

/// Returns [`tsdb::Shard::object_version`], or else [`ColdError::Changed`].
pub(super) async fn version_of(local: &LocalShard, day: Day) -> Result<DayVersion, ColdError> {
    let shard = Arc::clone(&local.shard);
    task::blocking(move || shard.object_version(day)).await.map_err(ColdError::unavailable)?.ok_or(ColdError::Changed)
}

/// Runs `work` on a thread that gives way to writes, and then pauses for as long, so that a job takes at most half of a core.
pub(super) async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ColdError> {
    let began = Instant::now();
    let done = task::evaluating(work).await.map_err(ColdError::unavailable)?;
    tokio::time::sleep(began.elapsed()).await;
    Ok(done)
}

/// Reports damage to the replica, which then repairs it.
pub(super) fn unreadable(local: &LocalShard, error: &tsdb::ReadError) -> ColdError {
    local.suspicion.note(error);
    ColdError::unavailable(format_args!("cannot read shard {}: {error}", local.id))
}
