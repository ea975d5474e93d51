//! Writes the batches that wait in memory, and moves them to the spool when they cannot be written.

use super::backlog::{Queued, Waiting};
use super::flush::{FLUSH_REQUESTS_MAX, FlushRequest};
use super::{RETRY_PAUSE_MAX, RETRY_PAUSE_MIN, Write, current_workspace, recent, spool, takeover, turn};
use crate::scheduler::TICK_MS;
use crate::{ScraperHandle, metrics};
use base::task::isolated;
use db_client::scrape::{RateUse, ScrapeBatch};
use db_client::write::WriteFailureKind;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

/// Writes are released this long after the scrapes of a tick have started. By then most targets have answered. A flush releases
/// them earlier.
const RELEASE_MS: i64 = 50;
/// How long a node that is cut off gathers batches for one file. A crash loses them.
const GATHER_MAX: Duration = Duration::from_secs(2);
/// How long batches wait in memory for unavailable shards or for older scrapes. It outlasts an election.
const WAIT_MAX: Duration = Duration::from_secs(8);

/// The task of one workspace. It runs while the workspace has batches in memory.
struct QueueWriter {
    node: Arc<ScraperHandle>,
    workspace: String,
    /// When it last spooled batches or found all shards available.
    progressed_at: Instant,
    /// Whether a shard was unavailable in the last round.
    is_blocked: bool,
    /// Whether a write has failed in the last round. Batches then go one by one, because a limit may refuse a larger write for ever.
    has_failed: bool,
    /// The pause before the next round, if that does not wait for a tick.
    pause: Option<Duration>,
    flush_requests: mpsc::Receiver<FlushRequest>,
    /// The requests that the current rounds serve.
    flushing: Vec<FlushRequest>,
}

/// Writes the batches of a workspace until none is left.
pub(super) async fn run(node: Arc<ScraperHandle>, workspace: String, flush_requests: mpsc::Receiver<FlushRequest>) {
    let progressed_at = Instant::now();
    let mut writer = QueueWriter {
        node,
        workspace,
        progressed_at,
        is_blocked: false,
        has_failed: false,
        pause: None,
        flush_requests,
        flushing: Vec::new(),
    };
    loop {
        writer.wait().await;
        let has_work = writer.step().await;
        // Without a pause, the round has left batches that have had no attempt.
        if writer.pause != Some(Duration::ZERO) {
            writer.flushing.clear();
        }
        metrics::scrapes::set_queue_bytes(&writer.workspace, writer.node.queue.backlog.lock().bytes(&writer.workspace));
        if !has_work {
            return;
        }
    }
}

impl QueueWriter {
    /// Waits for the next round. A flush does not shorten the pause before a retry.
    async fn wait(&mut self) {
        if let Some(pause) = self.pause.take() {
            sleep(pause).await;
            let requests = std::iter::from_fn(|| self.flush_requests.try_recv().ok());
            self.flushing.extend(requests.take(FLUSH_REQUESTS_MAX.saturating_sub(self.flushing.len())));
        } else {
            let until_release_ms = (RELEASE_MS - self.node.metadata.time().latest() - 1).rem_euclid(TICK_MS) + 1;
            let requested = self.flush_requests.recv_many(&mut self.flushing, FLUSH_REQUESTS_MAX);
            let _ = timeout(Duration::from_millis(until_release_ms.unsigned_abs()), requested).await;
        }
    }

    /// Returns whether batches are left, as do the two kinds of rounds.
    async fn step(&mut self) -> bool {
        if turn::is_cut_off(&self.node) || self.is_closing() {
            let _ = timeout(GATHER_MAX, turn::until(|| self.is_closing() || self.is_half_full())).await;
            return self.spool_round().await;
        }
        let is_behind =
            self.node.lists.spooled_since_ms(&self.workspace).is_some() || turn::waits_for_other_node(&self.node, &self.workspace);
        if (is_behind || self.is_blocked) && (self.progressed_at.elapsed() >= WAIT_MAX || self.is_half_full()) {
            return self.spool_round().await;
        }
        is_behind || self.write_round().await
    }

    fn is_closing(&self) -> bool {
        self.node.queue.is_closing.load(Ordering::Relaxed)
    }

    fn is_half_full(&self) -> bool {
        self.node.queue.backlog.lock().is_half_full(&self.workspace)
    }

    async fn spool_round(&mut self) -> bool {
        let round = self.node.queue.backlog.lock().take_all(&self.workspace);
        let bytes = round.iter().map(|waiting| waiting.bytes).sum();
        if !self.is_closing() {
            recent::keep(&self.node, &self.workspace, &round).await;
        }
        spool::append(&self.node, &self.workspace, round).await;
        self.progressed_at = Instant::now();
        self.is_blocked = false;
        self.node.queue.backlog.lock().finish(&self.workspace, bytes, Vec::new())
    }

    /// Writes `up` of the batches that the ingestion rate holds back, so that alerts about failed targets stay current.
    async fn write_ups(&self) {
        let mut by_target = BTreeMap::<u64, Vec<_>>::new();
        for Waiting { target, value, .. } in self.node.queue.backlog.lock().waiting(&self.workspace) {
            if value.batch.lacks_up() {
                by_target.entry(*target).or_default().push((value.created_ms, Arc::clone(&value.batch)));
            }
        }
        let write_in_order = async |batches: Vec<(i64, Arc<dyn ScrapeBatch>)>| {
            for (created_ms, batch) in batches {
                let Some(workspace) = current_workspace(&self.node, &self.workspace, created_ms) else { continue };
                if !batch.write_up(&workspace).await {
                    break;
                }
            }
        };
        let _ = timeout(GATHER_MAX, isolated("scrape writer", join_all(by_target.into_values().map(write_in_order)))).await;
    }

    /// The batches of one round reach their shards together, and share log entries.
    async fn write_round(&mut self) -> bool {
        if self.node.queue.is_limited(&self.workspace) {
            Box::pin(self.write_ups()).await;
        }
        let (mut round, has_more) = self.node.queue.backlog.lock().take(&self.workspace, |write| write.is_subsecond && !self.has_failed);
        if round.iter().any(|waiting| waiting.value.is_subsecond) {
            round.sort_by_key(|waiting| waiting.target);
        }
        let of_targets = round.chunk_by(|a, b| (a.target, a.value.created_ms) == (b.target, b.value.created_ms));
        let writes = of_targets.map(async |batches| std::iter::repeat_n(write(&self.node, &self.workspace, batches).await, batches.len()));
        let began = Instant::now();
        let is_crowded = || self.node.queue.backlog.lock().is_crowded(&self.workspace);
        let must_spool = || turn::is_cut_off(&self.node) || self.is_closing() || (began.elapsed() >= GATHER_MAX && is_crowded());
        let failures = tokio::select! {
            biased;
            failures = join_all(writes) => failures.into_iter().flatten().collect(),
            () = turn::until(must_spool) => vec![Some(WriteFailureKind::Unavailable(Duration::ZERO)); round.len()],
        };
        self.is_blocked = failures.iter().any(|failure| matches!(failure, Some(WriteFailureKind::Unavailable(_))));
        if !self.is_blocked {
            self.progressed_at = Instant::now();
        }
        if failures.iter().any(|failure| matches!(failure, Some(WriteFailureKind::RateLimited(_)))) {
            self.node.queue.note_limited(&self.workspace);
        }
        let retries: Vec<Option<Duration>> = failures.into_iter().map(|failure| retry_pause(failure?)).collect();
        self.has_failed = retries.iter().any(Option::is_some);
        // While some writes succeed, the batches that wait behind them go on at once.
        self.pause = if has_more && retries.contains(&None) { Some(Duration::ZERO) } else { retries.iter().flatten().min().copied() };
        let bytes = round.iter().map(|waiting| waiting.bytes).sum();
        let again = round.into_iter().zip(retries).filter_map(|(waiting, retry)| retry.map(|_| waiting)).collect();
        self.node.queue.backlog.lock().finish(&self.workspace, bytes, again)
    }
}

/// Returns when to repeat a write, or `None` if its result is final.
pub(super) fn retry_pause(failure: WriteFailureKind) -> Option<Duration> {
    match failure {
        WriteFailureKind::RateLimited(after) | WriteFailureKind::Unavailable(after) => Some(after.clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX)),
        WriteFailureKind::Rejected | WriteFailureKind::Invalid => None,
    }
}

/// Makes one attempt to write consecutive batches of a target, and returns its failure.
async fn write(node: &Arc<ScraperHandle>, id: &str, batches: &[Waiting<Write>]) -> Option<WriteFailureKind> {
    let (Waiting { value: write, .. }, later) = batches.split_first()?;
    let later: Vec<&dyn ScrapeBatch> = later.iter().map(|waiting| &*waiting.value.batch).collect();
    let workspace = current_workspace(node, id, write.created_ms)?;
    let rate_use = if write.is_favoured() { RateUse::Borrowing } else { RateUse::Plain };
    let Some(result) = isolated("scrape writer", write.batch.write(&workspace, &later, rate_use)).await else {
        metrics::scrapes::count_dropped(id, batches.iter().map(|waiting| waiting.value.batch.samples()).sum());
        return None;
    };
    write.status.set(result.as_ref().err().map(ToString::to_string));
    let failure = result.err().map(|error| error.kind);
    if failure.and_then(retry_pause).is_none() && write.status.written_ms.fetch_max(batches.last()?.value.slot_ms, Ordering::Relaxed) == 0 {
        takeover::start(node, id, write);
    }
    // Its scrapes may all be stored, while a series that it has lost is in a shard that is down. Alerts end that series by these copies.
    if !write.status.has_taken_over.load(Ordering::Relaxed) && node.queue.takeovers.is_blocked(id) {
        Box::pin(recent::keep(node, id, batches)).await;
    }
    failure
}
