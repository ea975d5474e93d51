//! Rewrites parts when that is due, one replica per eight cores at a time: days that are over, many flushes, what deletes left. Then it
//! frees the disk space of what is gone.

mod space;

use super::damage::Damage;
use super::{LocalShard, import, keeper, repair};
use crate::{StorageHandle, metrics};
use base::task;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::ShardId;
use space::Space;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tsdb::db::DamagedFile;
use tsdb::error::StoreError;
use tsdb::store::Day;

const ROUND: Duration = Duration::from_secs(5);
/// The same while there is more to do: long enough that a node that did some of it may count as idle again.
const ROUND_WITH_MORE: Duration = Duration::from_secs(1);
/// Time for which a replica is left alone after a rewrite of it failed: its disk fails, and each attempt reads a day.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(600);
/// The same after a repair failed, which waits for others: a leader that is being elected, a node that starts.
const PAUSE_AFTER_REPAIR: Duration = Duration::from_secs(15);
/// The same after a rewrite gave way to imports.
const PAUSE_FOR_IMPORTS: Duration = Duration::from_secs(60);
/// How often a running rewrite checks whether it has to stop.
const STOP_CHECK: Duration = Duration::from_millis(50);

/// Watches all replicas until dropped.
pub fn run(node: Arc<StorageHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut paused: HashMap<ShardId, Instant> = HashMap::new();
        let mut damage = Damage::default();
        let mut space = Space::default();
        loop {
            paused.retain(|_, until| *until > Instant::now());
            let mut shards = node.shards().all();
            shards.retain(|local| !paused.contains_key(&local.id) && local.is_recovered());
            let mut running = FuturesUnordered::new();
            let mut waiting = shards.iter();
            loop {
                while running.len() < keeper::concurrency()
                    && let Some(local) = waiting.next()
                {
                    running.push(tend(&node, local).map(|result| (local.id, result)));
                }
                match running.next().await {
                    Some((shard, Err(Pause(pause)))) => _ = paused.insert(shard, Instant::now() + pause),
                    Some((_, Ok(()))) => {}
                    None => break,
                }
            }
            drop(running);
            drop(shards);
            damage.tend(&node).await;
            let has_freed = space.free(&node).await;
            let wants_more = |local: &Arc<LocalShard>| !paused.contains_key(&local.id) && local.shard.wants_rewrite(true);
            let has_more = has_freed || node.shards().all().iter().any(wants_more);
            tokio::time::sleep(if has_more { ROUND_WITH_MORE } else { ROUND }).await;
        }
    })
}

/// Something failed, and the replica is to be left alone for so long.
struct Pause(Duration);

/// Does what is due for one replica.
async fn tend(node: &Arc<StorageHandle>, local: &Arc<LocalShard>) -> Result<(), Pause> {
    // A full disk has no room for a second copy of a day.
    if node.cluster().disk_state().is_full() || local.closed.is_cancelled() {
        return Ok(());
    }
    if let Some((day, _)) = local.shard.damaged_days().into_iter().max_by_key(|(_, has_samples)| *has_samples) {
        let is_stuck = |file: &DamagedFile| file.first_day().is_some() && !file.can_be_dropped() && local.shard.has_parts_in(file);
        if node.db().damaged_files().is_ok_and(|files| files.iter().any(is_stuck)) {
            // New parts would lie among what cannot be read: the next start clears the way.
            return Ok(());
        }
        let _alone = node.acquire_rewrite_permit().await;
        match repair::drop_damaged_files(node, local, day).await {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(error) => tracing::error!(shard = %local.id, day = day.0, %error, "cannot drop damaged files"),
        }
    }
    if let Some(day) = day_to_repair(local).await {
        let _alone = node.acquire_rewrite_permit().await;
        let repaired = repair::day(node, local, day).await;
        metrics::count_repair(repaired.is_ok());
        return repaired.map_err(|error| {
            tracing::error!(shard = %local.id, day = day.0, %error, "cannot repair a damaged day");
            Pause(PAUSE_AFTER_REPAIR)
        });
    }
    if local.shard.wants_rewrite(node.is_idle()) {
        return rewrite(node, local).await;
    }
    if compare(node, local).await { Ok(()) } else { Err(Pause(PAUSE_AFTER_ERROR)) }
}

/// Returns a day with damaged samples that another replica can send in full.
async fn day_to_repair(local: &LocalShard) -> Option<Day> {
    let mut days: Vec<Day> = local.shard.damaged_days().into_iter().filter_map(|(day, has_samples)| has_samples.then_some(day)).collect();
    days.first()?;
    let shard = Arc::clone(&local.shard);
    task::blocking(move || days.drain(..).find(|day| !shard.must_repair_wait(*day))).await.ok()?
}

/// Compares a day that is over with what other replicas hold, if that is due; tells whether it went well.
async fn compare(node: &Arc<StorageHandle>, local: &Arc<LocalShard>) -> bool {
    let status = local.group.status();
    let shard = Arc::clone(&local.shard);
    if status.is_leader
        && let Some(day) = local.shard.wants_day_digest()
    {
        let _permit = node.share_rewrite_permit().await;
        return match task::background(move || shard.day_digest(day)).await {
            // Not proposed, or changed meanwhile: later.
            Ok(Ok(Some(digest))) => local.group.propose(tsdb::entry::day_digest(digest), Some(status.term)).await.is_ok(),
            Ok(Ok(None)) => false,
            Ok(Err(error)) => unchecked(local, &error),
            Err(error) => unchecked(local, &error),
        };
    }
    if local.shard.wants_digest_check() {
        let _permit = node.share_rewrite_permit().await;
        return match task::background(move || shard.check_digest()).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => unchecked(local, &error),
            Err(error) => unchecked(local, &error),
        };
    }
    true
}

fn unchecked(local: &LocalShard, error: &dyn std::fmt::Display) -> bool {
    tracing::warn!(shard = %local.id, %error, "a day was not compared with other replicas");
    false
}

/// Rewrites what is due first. It stops early when the node drains or imports need a checkpoint.
async fn rewrite(node: &Arc<StorageHandle>, local: &Arc<LocalShard>) -> Result<(), Pause> {
    let _permit = node.share_rewrite_permit().await;
    let began = Instant::now();
    let must_stop = || node.cluster().is_shutting_down() || import::is_overrun(node, local);
    let stop = StopOnDrop(Arc::new(AtomicBool::new(must_stop())));
    let (shard, is_idle, flag) = (Arc::clone(&local.shard), node.is_idle(), Arc::clone(&stop.0));
    let mut running = std::pin::pin!(task::background(move || shard.rewrite_due(is_idle, &flag)));
    let done = loop {
        match tokio::time::timeout(STOP_CHECK, &mut running).await {
            Ok(done) => break done,
            Err(_) if must_stop() => stop.0.store(true, Ordering::Relaxed),
            Err(_) => {}
        }
    };
    match done {
        Ok(Ok(Some(_))) => metrics::observe_rewrite(began.elapsed()),
        Ok(Ok(None)) => {}
        Ok(Err(StoreError::Cancelled)) => return Err(Pause(PAUSE_FOR_IMPORTS)),
        Ok(Err(error)) => {
            tracing::error!(shard = %local.id, %error, "cannot rewrite parts");
            metrics::count_failed_rewrite();
            return Err(Pause(PAUSE_AFTER_ERROR));
        }
        Err(error) => {
            tracing::error!(shard = %local.id, %error, "rewrite aborted");
            return Err(Pause(PAUSE_AFTER_ERROR));
        }
    }
    Ok(())
}

/// Stops a rewrite when the task that watches it is dropped.
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
