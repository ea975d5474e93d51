//! Samples that wait to be written. They wait in memory, and during an outage in the spool on disk.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `backlog`, `writer` | The batches in memory, and the task that writes or spools them |
//! | `flush` | Writes batches before the tick: for rules, and for subsecond jobs |
//! | `spool`, `segments`, `segment_file` | Adding to the spool; its order and limits; its files |
//! | `backfill`, `vacancy` | The task that writes the spool, and which slots it fills |
//! | `recent` | A copy of the spooled scrapes in memory, which alerts read during an outage |
//! | `settled` | For which targets no node has samples of an outage left |
//! | `takeover` | The stale markers of series that a target has lost while it changed hands |
//! | `turn` | Whether the node is cut off, and whether older scrapes go first |

mod backfill;
mod backlog;
mod flush;
pub(crate) mod recent;
mod segment_file;
mod segments;
mod settled;
mod spool;
mod takeover;
mod turn;
mod vacancy;
mod writer;

pub(crate) use flush::{flush_after, flush_locally};
pub(crate) use settled::progress_since;
pub(crate) use spool::resume;
pub(crate) use takeover::FirstSlot;
pub(crate) use turn::observe_contact;

use crate::{ScraperHandle, metrics};
use backlog::{Backlog, Queued, Waiting};
use db_client::Workspace;
use db_client::scrape::ScrapeBatch;
use parking_lot::Mutex;
use segments::{Medium, Segments};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use turn::Interruption;

/// The limits of the pause before a retry. It is short, because it also delays the other targets of the workspace.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a workspace counts as limited after its ingestion rate has refused a scrape.
const LIMITED_FOR: Duration = Duration::from_secs(60);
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
    /// Whether the spool has the files of earlier processes.
    has_resumed: AtomicBool,
    /// When the ingestion rate of each workspace last refused a scrape.
    limited_at: Mutex<BTreeMap<String, Instant>>,
    takeovers: takeover::Turns,
}

impl WriteQueue {
    /// `now` is the monotonic time.
    pub(crate) fn new(bytes_max: u64, now: Duration) -> Self {
        Self {
            backlog: Mutex::new(Backlog::new(usize::try_from(bytes_max).unwrap_or(usize::MAX))),
            spool: Mutex::default(),
            interruption: Mutex::new(Interruption::Start(now)),
            is_closing: AtomicBool::new(false),
            has_resumed: AtomicBool::new(false),
            limited_at: Mutex::default(),
            takeovers: takeover::Turns::default(),
        }
    }

    /// Whether the ingestion rate of a workspace has recently delayed its scrapes.
    pub(crate) fn is_limited(&self, workspace: &str) -> bool {
        self.limited_at.lock().get(workspace).is_some_and(|at| at.elapsed() < LIMITED_FOR)
    }

    fn note_limited(&self, workspace: &str) {
        let mut limited_at = self.limited_at.lock();
        limited_at.retain(|_, at| at.elapsed() < LIMITED_FOR);
        limited_at.insert(workspace.to_owned(), Instant::now());
    }

    /// Returns the workspaces that have spooled scrapes, each with the number of its oldest segment.
    pub(crate) fn oldest_segments(&self) -> Vec<(String, u64)> {
        self.spool.lock().oldest().map(|segment| (segment.header.workspace.clone(), segment.number)).collect()
    }
}

/// What the scheduler and the queue tell each other about the writes of one target.
#[derive(Debug, Default)]
pub(crate) struct WriteStatus {
    /// The error of the latest write.
    error: Mutex<Option<String>>,
    /// The newest slot whose write has had a final result.
    written_ms: AtomicI64,
    pub(crate) first: OnceLock<FirstSlot>,
    /// Whether the series that only earlier owners have scraped have their stale markers.
    has_taken_over: AtomicBool,
    /// Whether its job is small enough to go first while the workspace is limited.
    pub(crate) is_favoured: AtomicBool,
}

impl WriteStatus {
    pub(crate) fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    pub(crate) fn written_ms(&self) -> i64 {
        self.written_ms.load(Ordering::Relaxed)
    }

    /// As [`Self::written_ms`], but 0 while stale markers for earlier slots may follow.
    pub(crate) fn settled_ms(&self) -> i64 {
        if self.has_taken_over.load(Ordering::Relaxed) { self.written_ms() } else { 0 }
    }

    fn set(&self, error: Option<String>) {
        *self.error.lock() = error;
    }
}

/// One batch of a target.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) batch: Arc<dyn ScrapeBatch>,
    pub(crate) slot_ms: i64,
    /// When the workspace was created. A later one with the same ID does not get the batch.
    pub(crate) created_ms: i64,
    pub(crate) status: Arc<WriteStatus>,
    /// Whether its target is scraped so often that several of its batches must share a write.
    pub(crate) is_subsecond: bool,
    /// Whether it is among the [recent] scrapes.
    pub(crate) is_buffered: Arc<AtomicBool>,
}

impl Queued for Write {
    fn slot_ms(&self) -> i64 {
        self.slot_ms
    }

    fn is_favoured(&self) -> bool {
        self.status.is_favoured.load(Ordering::Relaxed)
    }

    fn is_begun(&self) -> bool {
        self.batch.is_begun()
    }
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
