//! Runs the jobs of the shards that this node leads: one at a time in a shard, and a few at a time on the node.

use super::leader::{Leader, catch_up, version_of};
use super::plan::{self, Job, Kind};
use super::work::ReadReason;
use super::work::WorkState;
use super::{ColdError, garbage, health, owner, replica, scrub, thaw, upload};
use crate::shard::LocalShard;
use crate::{StorageHandle, metrics};
use base::task;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::ShardId;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, MissedTickBehavior};
use tsdb::entry;

const ROUND: Duration = Duration::from_secs(2);
/// A hibernating shard is planned in one of this many rounds, and when the meta state changes.
const ROUNDS_ASLEEP: u64 = 30;
/// Jobs of a node that run at once. As many thaws for imports run beside them.
pub(super) const JOBS_MAX: usize = 2;

/// What the shards of a node take turns in.
struct Slots {
    planning: Semaphore,
    jobs: Semaphore,
    urgent_jobs: Semaphore,
}

/// Runs the cold tier until dropped. It does nothing while neither this node nor the cluster has a cold store.
pub fn run(node: Arc<StorageHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let store_failure = Mutex::new(None);
        if node.cluster().config().cold.store.location.is_some() {
            tokio::join!(owner::run(&node, &store_failure), replica::run(&node), supervise(&node, &store_failure));
            return;
        }
        let mut changes = node.cluster().meta().watch();
        while changes.newest().cold.is_none() {
            if !changes.changed().await {
                return;
            }
        }
        supervise(&node, &store_failure).await;
    })
}

async fn supervise(node: &Arc<StorageHandle>, store_failure: &Mutex<Option<ColdError>>) {
    let slots = Slots { planning: Semaphore::new(1), jobs: Semaphore::new(JOBS_MAX), urgent_jobs: Semaphore::new(JOBS_MAX) };
    let (mut terms, mut led) = (FuturesUnordered::new(), BTreeSet::new());
    let (mut rounds, mut round, mut revision) = (tokio::time::interval(ROUND), 0, 0);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            Some(shard) = terms.next(), if !terms.is_empty() => {
                led.remove(&shard);
                continue;
            }
            _ = rounds.tick() => round += 1,
        }
        let newest = node.cluster().meta().get().revision;
        let wakes_all = std::mem::replace(&mut revision, newest) != newest || round % ROUNDS_ASLEEP == 0;
        for local in node.shards().all().into_iter().filter(|local| local.group.is_leader() && local.is_recovered()) {
            if wakes_all || !local.group.is_asleep() || !local.cold.lock().failures.is_empty() {
                local.cold.wake.notify_one();
            }
            if led.insert(local.id) {
                terms.push(lead(node, local, &slots).boxed());
            }
        }
        let failure = store_failure.lock().clone();
        health::assess(node, failure.as_ref());
    }
}

/// Works for one term of leadership. A job is dropped when the term ends.
async fn lead(node: &Arc<StorageHandle>, local: Arc<LocalShard>, slots: &Slots) -> ShardId {
    let (mut status, term) = (local.group.watch(), local.group.status().term);
    let leader = Leader { node: Arc::clone(node), local: Arc::clone(&local), term };
    tokio::select! {
        biased;
        () = status.wait_for(|status| !status.is_leader || status.term != term).map(drop) => {}
        () = local.closed.cancelled() => {}
        () = work(&leader, slots) => {}
    }
    *local.cold.lock() = WorkState::default();
    local.id
}

async fn work(leader: &Leader, slots: &Slots) {
    let (began, shared) = (Instant::now(), &leader.local.cold);
    let next = || async {
        let (_alone, leader) = (slots.planning.acquire().await, leader.clone());
        task::blocking(move || plan::next(&leader, began.elapsed())).await.ok().flatten()
    };
    loop {
        let Some(job) = next().await else {
            shared.wake.notified().await;
            continue;
        };
        let is_urgent = job.kind() == Kind::RequestedThaw;
        let queue = if is_urgent { &slots.urgent_jobs } else { &slots.jobs };
        let (_slot, job) = match queue.try_acquire() {
            Ok(slot) => (Some(slot), Some(job)),
            // The plan can be old by the time that a slot is free.
            Err(_) => tokio::select! {
                biased;
                slot = queue.acquire() => (slot.ok(), next().await),
                () = shared.thaw_requested.notified(), if !is_urgent => continue,
            },
        };
        if let Some(job) = job {
            let outcome = carry_out(leader, &job).await;
            conclude(leader, &job, outcome);
        }
    }
}

fn carry_out<'a>(leader: &'a Leader, job: &'a Job) -> BoxFuture<'a, Result<(), ColdError>> {
    Box::pin(async move {
        catch_up(&leader.node, &leader.local).await?;
        match job {
            Job::Abandon(stem) => leader.propose(entry::cold_abandon(leader.entry_time()?, stem)).await,
            Job::Thaw { cold, .. } => thaw::run(leader, cold).boxed().await,
            Job::Advance(day, version) => {
                leader.propose(entry::cold_advance(leader.entry_time()?, *day, *version)).await?;
                leader.cold_day(*day).filter(|cold| cold.log_index >= version.index).map(drop).ok_or(ColdError::Changed)
            }
            Job::Cool(day, version) => upload::run(leader, *day, *version).boxed().await,
            Job::Replace(cold) | Job::Rewrite(cold) => {
                upload::run(leader, cold.object.day, version_of(&leader.local, cold.object.day).await?).boxed().await
            }
            Job::Remove(stems) => garbage::remove(leader, stems).boxed().await,
            Job::List { is_routine } => scrub::list(leader, *is_routine).boxed().await,
            Job::Read(cold) => scrub::read(leader, &cold.object).boxed().await,
        }
    })
}

fn conclude(leader: &Leader, job: &Job, outcome: Result<(), ColdError>) {
    let (local, kind) = (&leader.local, job.kind());
    metrics::count_cold_job(kind.name(), outcome.is_ok());
    let has_left_upload = matches!(job, Job::Cool(..) | Job::Replace(_) | Job::Rewrite(_)) && local.shard.cold().upload.is_some();
    let mut work = local.cold.lock();
    if kind == Kind::RequestedThaw && outcome.is_ok() {
        work.held_at = Some(Instant::now());
    }
    let Err(error) = outcome else {
        work.failures.remove(&kind);
        return;
    };
    if let Some(cold) = job.source().filter(|cold| error.is_read_of(&cold.object.stem)) {
        work.to_read.insert(cold.object.stem.clone(), ReadReason::Suspect);
    }
    if error != ColdError::Changed && work.failures.get(&kind).is_none_or(|last| last.error != error) {
        tracing::warn!(shard = %local.id, workspace = %local.workspace, %error, "cannot {}", kind.action());
    }
    work.note_failure(kind, error, has_left_upload);
}
