//! The memory for the series and samples of all targets of a node (`invariants.md` C16).
//!
//! A target is charged for its catalog and one batch until its next scrape. So a scrape with the same series needs nothing more and cannot
//! fail here. A target may grow while it holds at most eight times what stays free, so the largest is refused first.

use super::BodyError;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The name of the pool in metrics.
const NAME: &str = "scrape_series";
const HELD_PER_FREE_BYTE: usize = 8;

/// The pool of a node.
#[derive(Debug)]
pub(crate) struct ScrapeMemory {
    size_bytes: usize,
    used_bytes: Mutex<usize>,
}

impl ScrapeMemory {
    pub(crate) fn new(size_bytes: u64) -> Self {
        Self { size_bytes: usize::try_from(size_bytes).unwrap_or(usize::MAX), used_bytes: Mutex::new(0) }
    }
}

/// The charge of one target. Dropping it releases the memory.
#[derive(Debug)]
pub(super) struct TargetMemory {
    pool: Arc<ScrapeMemory>,
    /// Changes only under the lock of the pool.
    bytes: AtomicUsize,
}

impl TargetMemory {
    pub(super) fn new(pool: Arc<ScrapeMemory>) -> Self {
        Self { pool, bytes: AtomicUsize::new(0) }
    }

    /// Raises the charge to at least `bytes`. `label_bytes` are the uncompressed labels of all samples, which the spool handles at once.
    #[inline]
    pub(super) fn grow_to(&self, bytes: usize, label_bytes: usize) -> Result<(), BodyError> {
        let fits = label_bytes <= self.pool.size_bytes && (bytes <= self.bytes.load(Ordering::Relaxed) || self.try_set(bytes + bytes / 64));
        if fits { Ok(()) } else { Err(BodyError::OutOfMemory { pool_bytes: self.pool.size_bytes }) }
    }

    fn try_set(&self, bytes: usize) -> bool {
        let mut used_bytes = self.pool.used_bytes.lock();
        let after = *used_bytes - self.bytes.load(Ordering::Relaxed) + bytes;
        let fits = after + bytes / HELD_PER_FREE_BYTE <= self.pool.size_bytes;
        if fits {
            *used_bytes = after;
            self.bytes.store(bytes, Ordering::Relaxed);
        }
        fits
    }

    /// Sets the charge after a scrape. It cannot fail, because a failed scrape also has its report series and stale markers.
    pub(super) fn settle(&self, bytes: usize) {
        if self.bytes.load(Ordering::Relaxed) == bytes {
            return;
        }
        let mut used_bytes = self.pool.used_bytes.lock();
        *used_bytes = *used_bytes - self.bytes.swap(bytes, Ordering::Relaxed) + bytes;
        base::metrics::set_memory_share(NAME, self.pool.size_bytes as u64);
        base::metrics::set_memory_used(NAME, *used_bytes as u64);
    }
}

impl Drop for TargetMemory {
    fn drop(&mut self) {
        self.settle(0);
    }
}
