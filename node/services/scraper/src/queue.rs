//! Samples that wait to be written.

mod backlog;

use crate::scheduler::TICK_MS;
use crate::{ScraperHandle, metrics};
use backlog::{Backlog, Waiting};
use base::task::isolated;
use db_client::scrape::ScrapeBatch;
use db_client::write::WriteFailureKind;
use futures::future::join_all;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Writes are released this long after the scrapes of a tick have started. By then most targets have answered.
const RELEASE_MS: i64 = 50;
/// The limits of the pause before a retry. It is short, because it also delays the other targets of the workspace.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
const FLUSH_POLL: Duration = Duration::from_millis(20);

/// The batches of this node that are not written yet. Its memory is bounded: when it is full, the oldest batch is dropped and counted.
#[derive(Debug)]
pub struct WriteQueue {
    backlog: Mutex<Backlog<Write>>,
}

impl WriteQueue {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { backlog: Mutex::new(Backlog::new(usize::try_from(bytes_max).unwrap_or(usize::MAX))) }
    }
}

/// The error of the latest write of a target. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteStatus(Arc<Mutex<Option<String>>>);

impl WriteStatus {
    pub(crate) fn error(&self) -> Option<String> {
        self.0.lock().clone()
    }

    fn set(&self, error: Option<String>) {
        *self.0.lock() = error;
    }
}

/// One batch of a target.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) batch: Box<dyn ScrapeBatch>,
    /// When the workspace was created. A later one with the same ID does not get the batch.
    pub(crate) created_ms: i64,
    pub(crate) status: WriteStatus,
}

/// Queues a batch and returns at once. The batches of one target are written in order, and are retried after 503 and 429.
pub(crate) fn push(node: &Arc<ScraperHandle>, workspace: &str, target_hash: u64, write: Write) {
    let bytes = write.batch.bytes() + size_of::<Waiting<Write>>();
    let mut backlog = node.queue.backlog.lock();
    if backlog.push(workspace, Waiting { target: target_hash, bytes, value: write }) {
        node.local.tasks().spawn("scrape writer", run_writer(Arc::clone(node), workspace.to_owned()));
    }
    while let Some((workspace, dropped)) = backlog.evict() {
        metrics::scrapes::count_dropped(&workspace, dropped.batch.samples());
        if dropped.status.error().is_none() {
            dropped.status.set(Some("samples were dropped, because the write queue of the node is full".to_owned()));
        }
    }
}

/// Waits until the queue is empty, but not longer than `timeout`.
pub(crate) async fn flush(node: &ScraperHandle, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    loop {
        let bytes = node.queue.backlog.lock().total_bytes();
        if bytes == 0 {
            return;
        }
        if Instant::now() >= deadline {
            return tracing::warn!(bytes, "scraped samples could not be written before the stop, and are lost");
        }
        sleep(FLUSH_POLL).await;
    }
}

/// Writes the batches of a workspace until none is left. Those of one round reach their shards together, and share log entries.
async fn run_writer(node: Arc<ScraperHandle>, workspace: String) {
    let mut pause = None;
    loop {
        let until_release = Duration::from_millis((RELEASE_MS - node.metadata.time().latest()).rem_euclid(TICK_MS).unsigned_abs());
        sleep(pause.unwrap_or(until_release)).await;
        let (round, has_more) = node.queue.backlog.lock().take(&workspace);
        let retries = join_all(round.iter().map(|waiting| write(&node, &workspace, &waiting.value))).await;
        let retry_after = retries.iter().flatten().min().map(|after| (*after).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX));
        // While some writes succeed, the batches that wait behind them go on at once.
        let has_progressed = retries.contains(&None);
        pause = if has_more && has_progressed { Some(Duration::ZERO) } else { retry_after };
        let bytes = round.iter().map(|waiting| waiting.bytes).sum();
        let again = round.into_iter().zip(retries).filter_map(|(waiting, retry)| retry.map(|_| waiting)).collect();
        let mut backlog = node.queue.backlog.lock();
        let has_work = backlog.finish(&workspace, bytes, again);
        metrics::scrapes::set_queue_bytes(&workspace, backlog.bytes(&workspace));
        if !has_work {
            return;
        }
    }
}

/// Makes one attempt. Returns when to repeat it, or `None` if its result is final.
async fn write(node: &ScraperHandle, id: &str, write: &Write) -> Option<Duration> {
    let workspace = node.metadata.view().workspace(id).filter(|known| known.record.created_ms == write.created_ms)?;
    let Some(result) = isolated("scrape writer", write.batch.write(&workspace)).await else {
        metrics::scrapes::count_dropped(id, write.batch.samples());
        return None;
    };
    write.status.set(result.as_ref().err().map(ToString::to_string));
    match result.err()?.kind {
        WriteFailureKind::RateLimited(retry_after) | WriteFailureKind::Unavailable(retry_after) => Some(retry_after),
        WriteFailureKind::Rejected | WriteFailureKind::Invalid => None,
    }
}
