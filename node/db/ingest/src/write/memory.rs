//! The memory of one write in the pool `write_room`.

use super::{RETRY_AFTER, WriteError};
use crate::IngestHandle;
use crate::decode::{DecodeError, Version, claimed_bytes};
use crate::room::{Claim, Traffic};
use base::memory::{Charge, Class};
use cluster::view::Workspace;
use model::limits::REMOTE_WRITE_DECODED_BYTES_MAX;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const ROWS_BYTES_MIN: usize = 16 << 10;
/// The most for rows whose size is a guess. A small node would refuse a larger guess for a request that fits.
const GUESSED_ROWS_BYTES_MAX: usize = 96 << 20;
/// What one request may take on any node. It holds the largest OTLP request.
const REQUEST_BYTES_MIN: usize = 256 << 20;
/// How long a write that exceeds its pool waits for the process to have that much free memory.
const FREE_MEMORY_WAIT: Duration = Duration::from_secs(3);

/// The memory of a write, until all clones are dropped. Work on another thread holds a clone, because it can outlive its request.
#[derive(Clone, Debug)]
pub struct Reservation {
    claim: Arc<Claim>,
    /// What the claim takes beyond its pool.
    excess: Arc<Charge>,
    free_memory_bytes: watch::Receiver<u64>,
}

impl Reservation {
    /// Starts without memory. A workspace over its ingestion rate waits for the others first.
    pub async fn begin(node: &IngestHandle, workspace: &Workspace, traffic: Traffic) -> Self {
        node.limits().precedence().give_way(&workspace.record.id).await;
        let claim = Arc::new(node.write_room().claim(&workspace.record.id, traffic));
        let excess = Arc::new(node.cluster().memory().charge(Class::LargeWrite));
        Self { claim, excess, free_memory_bytes: node.free_memory_bytes().subscribe() }
    }

    /// The claim, to which the body is charged as it arrives.
    #[must_use]
    pub fn claim(&self) -> &Claim {
        &self.claim
    }

    /// Raises the claim to `bytes` in total. What exceeds the pool must fit into the ledger, and be free in the process.
    pub(crate) async fn grow_to(&self, bytes: usize) -> Result<(), WriteError> {
        let excess_bytes = self.claim.excess_bytes(bytes) as u64;
        self.claim.grow_to(bytes).await.map_err(|_| WriteError::NoRoom { retry_after: RETRY_AFTER })?;
        if excess_bytes == 0 {
            return Ok(());
        }
        let refusal = WriteError::NoFreeMemory { bytes: excess_bytes, retry_after: RETRY_AFTER };
        if !self.excess.try_set(self.claim.beyond_pool_bytes(bytes) as u64, 0) {
            return Err(refusal);
        }
        let mut free_bytes = self.free_memory_bytes.clone();
        let is_free = async { free_bytes.wait_for(|free_bytes| *free_bytes >= excess_bytes).await.is_ok() };
        let is_free = tokio::time::timeout(FREE_MEMORY_WAIT, Box::pin(is_free)).await == Ok(true);
        if is_free { Ok(()) } else { Err(refusal) }
    }
}

/// The memory for splitting a remote write body. What its rows take is known only afterwards: symbols and relabel rules expand labels.
#[derive(Clone, Copy, Debug)]
pub(super) struct SplitBudget {
    /// The body, compressed and decompressed.
    input_bytes: usize,
    pub(super) rows_bytes: usize,
    request_bytes_max: usize,
}

impl SplitBudget {
    /// Returns a budget that suffices for an ordinary request, even if all its series are new. `storage_bytes` is `--storage.memory`.
    pub(super) fn first(version: Version, body: &[u8], storage_bytes: u64) -> Self {
        let request_bytes_max = usize::try_from(storage_bytes).unwrap_or(usize::MAX).saturating_mul(2).max(REQUEST_BYTES_MIN);
        // A larger body is refused before it is decompressed.
        let decoded_bytes = Some(claimed_bytes(body)).filter(|bytes| *bytes <= REMOTE_WRITE_DECODED_BYTES_MAX).unwrap_or(0);
        let expansion = if version == Version::V1 { 3 } else { 8 };
        let empty = Self { input_bytes: body.len() + decoded_bytes, rows_bytes: 0, request_bytes_max };
        empty.with_rows((expansion * decoded_bytes).clamp(ROWS_BYTES_MIN, GUESSED_ROWS_BYTES_MAX))
    }

    pub(super) fn total_bytes(self) -> usize {
        self.input_bytes + self.rows_bytes
    }

    /// The most that a budget can have for rows.
    pub(super) fn rows_bytes_max(self) -> usize {
        self.request_bytes_max.saturating_sub(self.input_bytes)
    }

    /// Returns a budget for rows of at least `needed_bytes`, or the error for the sender.
    pub(super) fn raised(self, needed_bytes: usize) -> Result<Self, DecodeError> {
        if needed_bytes > self.rows_bytes_max() || self.rows_bytes == self.rows_bytes_max() {
            return Err(DecodeError::OverBudget { needed: self.input_bytes + needed_bytes, limit: self.request_bytes_max });
        }
        Ok(self.with_rows((needed_bytes + needed_bytes / 3).max((2 * self.rows_bytes).min(GUESSED_ROWS_BYTES_MAX))))
    }

    fn with_rows(self, bytes: usize) -> Self {
        Self { rows_bytes: bytes.min(self.rows_bytes_max()), ..self }
    }
}
