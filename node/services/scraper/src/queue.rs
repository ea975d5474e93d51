//! Samples that wait to be written. They wait in memory, and during an outage in the spool on disk.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `backlog`, `writer` | The batches in memory, and the task that writes or spools them |
//! | `flush` | Writes batches before the tick: for rules, and for subsecond jobs |
//! | `spool`, `segments`, `segment_file` | Adding to the spool; its order and limits; its files |
//! | `backfill`, `vacancy` | The task that writes the spool, and which slots it fills |
//! | `turn` | Whether the node is cut off, and whether older scrapes go first |

mod backfill;
mod backlog;
mod flush;
mod segment_file;
mod segments;
mod spool;
mod turn;
mod vacancy;
mod writer;

pub(crate) use flush::{flush_after, flush_locally};
pub(crate) use spool::resume;
pub(crate) use turn::observe_contact;

use crate::{ScraperHandle, metrics};
use backlog::{Backlog, Waiting};
use db_client::Workspace;
use db_client::scrape::ScrapeBatch;
use parking_lot::Mutex;
use segments::{Medium, Segments};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use turn::Interruption;

/// The limits of the pause before a retry. It is short, because it also delays the other targets of the workspace.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
const DRAIN_POLL: Duration = Duration::from_millis(20);
/// How long a stopping node waits for its last batches to reach the disk.
const LAST_SPOOL_MAX: Duration = Duration::from_secs(1);

/// The batches of this node that are not written yet. It is bounded: when it is full, old batches are dropped and counted.
#[derive(Debug)]
pub struct WriteQueue {
    backlog: Mutex<Backlog<Write>>,
    spool: Mutex<Segments>,
    interruption: Mutex<Interruption>,
    /// Set when a stopping node no longer waits for writes.
    is_closing: AtomicBool,
}

impl WriteQueue {
    /// `now` is the monotonic time.
    pub(crate) fn new(bytes_max: u64, now: Duration) -> Self {
        Self {
            backlog: Mutex::new(Backlog::new(usize::try_from(bytes_max).unwrap_or(usize::MAX))),
            spool: Mutex::default(),
            interruption: Mutex::new(Interruption::Start(now)),
            is_closing: AtomicBool::new(false),
        }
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
    pub(crate) slot_ms: i64,
    /// When the workspace was created. A later one with the same ID does not get the batch.
    pub(crate) created_ms: i64,
    pub(crate) status: WriteStatus,
    /// Whether its target is scraped so often that several of its batches must share a write.
    pub(crate) is_subsecond: bool,
}

/// Queues a batch and returns at once. The batches of one target are written in order, and are retried after 503 and 429.
pub(crate) fn push(node: &Arc<ScraperHandle>, workspace: &str, target_hash: u64, write: Write) {
    let bytes = write.batch.bytes() + size_of::<Waiting<Write>>();
    let mut backlog = node.queue.backlog.lock();
    if let Some(flushes) = backlog.push(workspace, Waiting { target: target_hash, bytes, value: write }) {
        node.local.tasks().spawn("scrape writer", writer::run(Arc::clone(node), workspace.to_owned(), flushes));
    }
    while let Some((workspace, dropped)) = backlog.evict() {
        metrics::scrapes::count_dropped(&workspace, dropped.batch.samples());
        if dropped.status.error().is_none() {
            dropped.status.set(Some("samples were dropped, because the write queue of the node is full".to_owned()));
        }
    }
}

/// Writes the batches in memory for up to `timeout`, and moves the rest to the disk.
pub(crate) async fn drain(node: &ScraperHandle, timeout: Duration) {
    let deadline = Instant::now() + timeout;
    while node.queue.backlog.lock().total_bytes() > 0 && Instant::now() < deadline + LAST_SPOOL_MAX {
        node.queue.is_closing.store(Instant::now() >= deadline, Ordering::Relaxed);
        sleep(DRAIN_POLL).await;
    }
    let bytes = node.queue.backlog.lock().total_bytes() as u64 + node.queue.spool.lock().bytes_in(Medium::Memory);
    if bytes > 0 {
        tracing::warn!(bytes, "scraped samples could not be written before the stop, and are lost");
    }
}

/// Returns the workspace that has this ID, if it was created at `created_ms`.
fn current_workspace(node: &ScraperHandle, id: &str, created_ms: i64) -> Option<Arc<Workspace>> {
    node.metadata.view().workspace(id).filter(|known| known.record.created_ms == created_ms)
}
