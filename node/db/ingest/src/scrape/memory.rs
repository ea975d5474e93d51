//! The memory for the series and samples of a target (`invariants.md` C16).
//!
//! A target is charged for its catalog and one batch until its next scrape. So a scrape with the same series needs nothing more and cannot
//! fail here. A target may grow while it holds at most eight times what stays free, so the largest is refused first.

use super::BodyError;
use base::memory::{Charge, Class, NodeMemory};

const HELD_PER_FREE_BYTE: u64 = 8;

/// The charge of one target. Dropping it releases the memory.
#[derive(Debug)]
pub(super) struct TargetMemory {
    charge: Charge,
    label_bytes_max: u64,
}

impl TargetMemory {
    pub(super) fn new(memory: &NodeMemory) -> Self {
        Self { charge: memory.charge(Class::ScrapedSeries), label_bytes_max: memory.ceiling(Class::ScrapedSeries) }
    }

    /// Raises the charge to at least `bytes`. `label_bytes` are the uncompressed labels of all samples, which the spool handles at once.
    #[inline]
    pub(super) fn grow_to(&self, bytes: usize, label_bytes: usize) -> Result<(), BodyError> {
        let bytes = bytes as u64;
        let padded = bytes + bytes / 64;
        let is_granted = || bytes <= self.charge.bytes() || self.charge.try_set(padded, padded / HELD_PER_FREE_BYTE);
        if label_bytes as u64 <= self.label_bytes_max && is_granted() {
            return Ok(());
        }
        Err(BodyError::OutOfMemory { pool_bytes: self.charge.memory().limit(Class::ScrapedSeries) })
    }

    /// Sets the charge after a scrape. It cannot fail, because a failed scrape also has its report series and stale markers.
    pub(super) fn settle(&self, bytes: usize) {
        self.charge.set(bytes as u64);
    }
}
