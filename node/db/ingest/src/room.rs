//! Memory pools that workspaces share fairly (`invariants.md` C16).
//!
//! A [`Claim`] that does not fit waits in a bounded queue, and the account that holds least goes first. Three additions keep the holders
//! of a full pool from blocking others:
//!
//! - An account that holds little may use a reserve of a quarter of the pool.
//! - One claim at a time may exceed the pool. So a request of any size passes, and claims that wait to grow cannot deadlock.
//! - A waiting claim cancels stalled uploads, and the uploads and waiting claims of accounts that hold more than its own.

mod ledger;
#[cfg(test)]
mod tests;

use crate::metrics;
use ledger::{Ledger, Standing};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use xxhash_rust::xxh3::xxh3_64;

/// How long a claim may wait in total.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a waiting claim looks for others to cancel.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(500);

/// The kinds of work of a workspace. Each has an account of its own, so a backlog does not starve the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// Writes of up to 4 KiB.
    SmallWrites,
    /// Writes of up to 256 KiB, or of an unknown size.
    Writes,
    /// Larger writes.
    LargeWrites,
    /// Scraped samples.
    Scrapes,
    /// Results of rules.
    Rules,
    /// Imports. They can run for hours, so they never exceed the pool.
    Imports,
}

impl Traffic {
    /// Returns the kind of a write of this size.
    #[must_use]
    pub fn of_write(bytes: Option<usize>) -> Self {
        match bytes {
            Some(bytes) if bytes <= 4 << 10 => Self::SmallWrites,
            Some(bytes) if bytes > 256 << 10 => Self::LargeWrites,
            _ => Self::Writes,
        }
    }
}

/// The unit of fairness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Account {
    workspace_hash: u64,
    traffic: Traffic,
}

/// A claim did not get its memory, or was cancelled for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimRefused;

/// A pool of memory. Clones share it.
#[derive(Clone, Debug)]
pub struct FairPool {
    /// Its name in metrics.
    name: &'static str,
    size_bytes: usize,
    ledger: Arc<Mutex<Ledger>>,
}

impl FairPool {
    /// Creates a pool of `bytes`.
    #[must_use]
    pub fn new(name: &'static str, bytes: u64) -> Self {
        let size_bytes = usize::try_from(bytes).unwrap_or(usize::MAX / 2);
        Self { name, size_bytes, ledger: Arc::new(Mutex::new(Ledger::new(size_bytes))) }
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Starts a claim that holds nothing.
    #[must_use]
    pub fn claim(&self, workspace: &str, traffic: Traffic) -> Claim {
        let account = Account { workspace_hash: xxh3_64(workspace.as_bytes()), traffic };
        let signal = Arc::new(Notify::new());
        let id = self.ledger.lock().open(account, Arc::clone(&signal));
        Claim { pool: self.clone(), id, signal, waited: Mutex::default() }
    }
}

/// The memory of one request. Dropping it releases the memory. Only one task at a time may wait on it.
#[derive(Debug)]
pub struct Claim {
    pool: FairPool,
    id: u64,
    /// Notified when the claim is granted or refused.
    signal: Arc<Notify>,
    waited: Mutex<Duration>,
}

impl Claim {
    /// Raises the claim to `bytes` in total, which the caller then allocates.
    ///
    /// # Errors
    /// The wait was too long, the queue is full, or the claim was cancelled. It must then be dropped.
    pub async fn grow_to(&self, bytes: usize) -> Result<(), ClaimRefused> {
        self.request(bytes, 0).await
    }

    /// As [`Claim::grow_to`], for data that is in memory already. It counts against the bound of the queue while it waits.
    pub(crate) async fn admit(&self, bytes: usize) -> Result<(), ClaimRefused> {
        self.request(bytes, bytes).await
    }

    async fn request(&self, bytes: usize, queued_bytes: usize) -> Result<(), ClaimRefused> {
        let mut standing = self.pool.ledger.lock().request(self.id, bytes, queued_bytes);
        if standing == Standing::Waiting {
            standing = Box::pin(self.wait()).await;
        }
        if standing == Standing::Granted { Ok(()) } else { Err(ClaimRefused) }
    }

    async fn wait(&self) -> Standing {
        metrics::count_memory_wait(self.pool.name);
        let began = Instant::now();
        let deadline = began + WAIT_MAX.saturating_sub(self.waited());
        let mut standing = Standing::Waiting;
        while standing == Standing::Waiting {
            let is_signalled = timeout_at(deadline.min(Instant::now() + RECLAIM_INTERVAL), self.signal.notified()).await.is_ok();
            let now = Instant::now();
            let mut ledger = self.pool.ledger.lock();
            if now >= deadline {
                ledger.give_up(self.id);
            } else if !is_signalled {
                ledger.reclaim(self.id, now);
            }
            standing = ledger.standing(self.id);
        }
        *self.waited.lock() += began.elapsed();
        standing
    }

    /// Returns how much of `bytes` lies beyond the size of the pool.
    pub(crate) fn beyond_pool_bytes(&self, bytes: usize) -> usize {
        bytes.saturating_sub(self.pool.size_bytes)
    }

    /// Returns how much of the growth to `bytes` lies beyond the size of the pool.
    pub(crate) fn excess_bytes(&self, bytes: usize) -> usize {
        let excess_bytes = self.beyond_pool_bytes(bytes);
        if excess_bytes == 0 { 0 } else { excess_bytes.min(bytes.saturating_sub(self.pool.ledger.lock().bytes(self.id))) }
    }

    /// Lowers the claim to at most `bytes`.
    pub fn shrink_to(&self, bytes: usize) {
        self.pool.ledger.lock().shrink(self.id, bytes);
    }

    /// Returns how long the claim has waited for memory.
    #[must_use]
    pub fn waited(&self) -> Duration {
        *self.waited.lock()
    }

    /// Waits for more `data` of an upload that has sent `received_bytes`. Until [`Claim::end_upload`], the pool may cancel the claim.
    ///
    /// # Errors
    /// The claim was cancelled.
    pub async fn receive<T>(&self, received_bytes: usize, data: impl Future<Output = T>) -> Result<T, ClaimRefused> {
        self.pool.ledger.lock().note_upload(self.id, received_bytes, Instant::now());
        let is_refused = || self.pool.ledger.lock().standing(self.id) == Standing::Refused;
        let cancelled = async {
            while !is_refused() {
                self.signal.notified().await;
            }
        };
        tokio::select! {
            biased;
            data = data => Ok(data),
            () = cancelled => Err(ClaimRefused),
        }
    }

    /// Notes that the body is complete.
    pub fn end_upload(&self) {
        self.pool.ledger.lock().end_upload(self.id);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.pool.ledger.lock().close(self.id);
    }
}
