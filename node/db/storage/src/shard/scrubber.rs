//! Reads all stored parts of this node once in a period, at a steady rate, to find damage before somebody needs them; and those of a replica at
//! once when a read has met damage there.

mod pass;

use super::LocalShard;
use crate::{StorageHandle, metrics};
use base::task;
use cluster::duty::{Duty, HOUR, Work};
use futures::future::BoxFuture;
use model::ShardId;
use model::time::duration;
use pass::{PAUSE_MAX, PAUSE_MIN, Pace, Pass};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tsdb::error::StoreError;
use tsdb::shard::{ScrubPlace, Scrubbed};
use tsdb::store::Day;
use tsdb::view::ReadError;

/// A crash repeats at most so much of a pass.
const STORE_PAUSE: Duration = Duration::from_secs(60);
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
            while let Ok(Some(scrubbed)) = next(node, local, place).await {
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
    await_replicas(&node).await;
    let own = Arc::clone(&node);
    let mut pass = task::blocking(move || Pass::read(&own)).await.unwrap_or_default();
    loop {
        let has_parts = finish_pass(&node, &mut pass, period).await;
        show_damage(&node);
        scrub_records(&node).await;
        pass = Pass { completed: pass.completed + u64::from(!pass.has_gaps), ..Pass::default() };
        if has_parts {
            pass.store(&node).await;
        } else {
            tokio::time::sleep(period.clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

/// Waits until this node's replicas are open, because a pass would leave the others behind.
async fn await_replicas(node: &StorageHandle) {
    let is_open = || {
        let meta = node.cluster().meta().get();
        let shards = meta.shards.values().filter(|record| !record.is_control_group()).map(|record| ShardId(record.shard));
        let mut own = shards.filter(|shard| meta.replica_on(*shard, node.cluster().store_id()).is_some());
        !meta.stores.is_empty() && own.all(|shard| node.shards().get(shard).is_some())
    };
    let deadline = Instant::now() + PAUSE_MAX;
    while !is_open() && Instant::now() < deadline {
        tokio::time::sleep(PAUSE_MIN).await;
    }
}

/// Reads the parts behind the place of `pass`. Returns whether it has any at all.
async fn finish_pass(node: &Arc<StorageHandle>, pass: &mut Pass, period: Duration) -> bool {
    let clock = node.cluster().clock();
    let began_ms = *pass.began_ms.get_or_insert(clock.now_ms());
    let mut unstored = Duration::ZERO;
    let shards: Vec<ShardId> = node.shards().all().iter().map(|local| local.id).filter(|id| id.0 >= pass.shard).collect();
    for shard in shards {
        if shard.0 > pass.shard {
            (pass.shard, pass.part) = (shard.0, None);
        }
        // A pause holds no replica, which may be closed meanwhile.
        while let Some(local) = node.shards().get(shard) {
            let found = next(node, &local, pass.part.map(|(day, part)| (Day(day), part))).await;
            drop(local);
            let Ok(found) = found else {
                if node.cluster().is_shutting_down() {
                    return std::future::pending().await;
                }
                pass.has_gaps = true;
                break;
            };
            let Some(Scrubbed { place: (day, part), bytes, .. }) = found else { break };
            pass.part = Some((day.0, part));
            pass.read_bytes += bytes;
            show_damage(node);
            let total_bytes = node.shards().all().iter().map(|local| local.shard.stored_bytes()).sum();
            let passed = duration(clock.now_ms().saturating_sub(began_ms).max(0));
            let pause = Pace { total_bytes, read_bytes: pass.read_bytes, period, passed }.after(bytes);
            unstored += pause;
            if unstored >= STORE_PAUSE.min(period / 100) {
                unstored = Duration::ZERO;
                pass.store(node).await;
            }
            tokio::time::sleep(pause).await;
        }
    }
    pass.read_bytes > 0
}

/// Returns the pass that is in progress. Blocks.
pub(crate) fn unfinished(node: &StorageHandle) -> Option<Work> {
    let period = node.cluster().config().storage.scrub_period?;
    let work = Work::waiting(Duty::Scrubbing, "a pass over all stored data", period.saturating_add(period / 2).saturating_add(HOUR));
    node.shards().all().iter().any(|local| local.shard.stored_bytes() > 0).then(|| work.at(Pass::read(node).completed))
}

/// An error is logged.
async fn next(node: &Arc<StorageHandle>, local: &Arc<LocalShard>, place: Option<ScrubPlace>) -> Result<Option<Scrubbed>, ()> {
    if local.closed.is_cancelled() {
        return Ok(None);
    }
    let shard = Arc::clone(&local.shard);
    match node.cluster().blocking_until_shutdown(move |stop| shard.scrub_next(place, stop)).await {
        Ok(Ok(scrubbed)) => return Ok(scrubbed.inspect(|part| metrics::count_scrubbed(part.bytes, part.is_damaged))),
        Ok(Err(error)) => tracing::warn!(shard = %local.id, %error, "cannot scrub stored parts"),
        Err(error) => tracing::error!(shard = %local.id, %error, "check of stored parts aborted"),
    }
    Err(())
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
