//! Reads all stored parts of this node once in a period, at a steady rate, to find damage before somebody needs them; and those of a replica at
//! once when a read has met damage there.

use super::LocalShard;
use crate::{StorageHandle, metrics};
use futures::future::BoxFuture;
use model::ShardId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tsdb::error::StoreError;
use tsdb::shard::{ScrubPlace, Scrubbed};
use tsdb::view::ReadError;

/// Shortest and longest pause after a part; the longest also notices new parts of a node that has few.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// How often suspicions are looked for.
const SUSPICION_ROUND: Duration = Duration::from_secs(2);
/// The rest after following them, in times of what it took: reads may go on meeting damage that no quarantine covers.
const SUSPICION_REST: u32 = 10;

/// Where the reads of one replica tell that they have met damage.
#[derive(Debug)]
pub struct Suspicion {
    /// Whose it is.
    pub shard: ShardId,
    is_raised: AtomicBool,
}

impl Suspicion {
    /// None so far.
    #[must_use]
    pub fn new(shard: ShardId) -> Self {
        Self { shard, is_raised: AtomicBool::new(false) }
    }

    /// Has the replica checked soon, if a read failed on damage that is not quarantined yet.
    pub fn note(&self, error: &ReadError) {
        if error.is_damage() && !matches!(error, ReadError::Store(StoreError::Quarantined { .. })) {
            self.is_raised.store(true, Ordering::Relaxed);
        }
    }
}

/// Goes over all replicas again and again until dropped; a pass takes about `period`.
pub fn run(node: Arc<StorageHandle>, period: Duration) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        tokio::join!(follow_suspicions(&node), pass_steadily(Arc::clone(&node), period));
    })
}

async fn follow_suspicions(node: &Arc<StorageHandle>) {
    loop {
        let began = Instant::now();
        let mut suspects = node.shards().all();
        suspects.retain(|local| local.suspicion.is_raised.swap(false, Ordering::Relaxed));
        for local in &suspects {
            let mut place = None;
            while let Some(scrubbed) = next(node, local, place).await {
                place = Some(scrubbed.place);
            }
        }
        if !suspects.is_empty() {
            scrub_records(node).await;
        }
        show_damage(node);
        tokio::time::sleep(SUSPICION_ROUND.max(began.elapsed() * SUSPICION_REST)).await;
    }
}

async fn pass_steadily(node: Arc<StorageHandle>, period: Duration) {
    loop {
        let mut total: u64 = 0;
        for local in node.shards().all() {
            total = total.saturating_add(local.shard.stored_bytes());
        }
        let pace = Pace { bytes: total.max(1), period };
        let mut has_parts = false;
        for local in node.shards().all() {
            let mut place: Option<ScrubPlace> = None;
            while let Some(scrubbed) = next(&node, &local, place).await {
                has_parts = true;
                place = Some(scrubbed.place);
                show_damage(&node);
                tokio::time::sleep(pace.after(scrubbed.bytes)).await;
            }
        }
        show_damage(&node);
        scrub_records(&node).await;
        if !has_parts {
            tokio::time::sleep(period.clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

async fn next(node: &Arc<StorageHandle>, local: &Arc<LocalShard>, place: Option<ScrubPlace>) -> Option<Scrubbed> {
    if local.closed.is_cancelled() {
        return None;
    }
    let shard = Arc::clone(&local.shard);
    match node.cluster().blocking_until_shutdown(move |stop| shard.scrub_next(place, stop)).await {
        Ok(Ok(scrubbed)) => scrubbed.inspect(|part| metrics::count_scrubbed(part.bytes, part.is_damaged)),
        Ok(Err(error)) => {
            tracing::warn!(shard = %local.id, %error, "cannot scrub stored parts");
            None
        }
        Err(error) => {
            tracing::error!(shard = %local.id, %error, "check of stored parts aborted");
            None
        }
    }
}

/// What no part holds is small beside them: it is read at the end of each pass.
async fn scrub_records(node: &Arc<StorageHandle>) {
    let of = Arc::clone(node);
    match node.cluster().blocking_until_shutdown(move |stop| of.db().scrub_records(stop)).await {
        Ok(Ok(()) | Err(StoreError::Cancelled)) => {}
        Ok(Err(error)) => tracing::warn!(%error, "cannot scrub stored records"),
        Err(error) => tracing::error!(%error, "check of stored records aborted"),
    }
}

fn show_damage(node: &StorageHandle) {
    metrics::set_quarantined_days(node.shards().all().iter().map(|local| local.shard.damaged_days().len()).sum());
}

/// Spreads a pass over its period.
#[derive(Clone, Copy, Debug)]
struct Pace {
    bytes: u64,
    period: Duration,
}

impl Pace {
    fn after(self, bytes: u64) -> Duration {
        self.period.mul_f64((bytes as f64 / self.bytes as f64).min(1.0)).clamp(PAUSE_MIN, PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_takes_about_its_period_but_never_stands_still() {
        let day = Duration::from_secs(86_400);
        let pace = Pace { bytes: 1 << 30, period: 14 * day };
        let of_mebibyte = pace.after(1 << 20) * 1024;
        assert!(of_mebibyte.abs_diff(PAUSE_MAX * 1024) < day);
        let pace = Pace { bytes: 1 << 40, period: 14 * day };
        assert!((pace.after(1 << 30) * 1024).abs_diff(7 * day) < day, "the longest pause bounds it");
        assert_eq!(pace.after(1), PAUSE_MIN);
    }
}
