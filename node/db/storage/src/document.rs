//! Checkpoints that consist of one document, as those of control groups do.

use crate::shard::machine::unreadable;
use bytes::Bytes;
use model::LogPoint;
use raft::{Durable, StateMachineError};
use tsdb::error::StoreError;
use tsdb::store::ShardStore;

const PAGE_BYTES: usize = 256 << 10;

/// The position of the newest checkpoint in `store`.
#[must_use]
pub fn durable(store: &ShardStore) -> Option<Durable> {
    let stored = store.view();
    stored.point().map(|point| Durable { point, membership: Bytes::copy_from_slice(stored.extra()) })
}

/// Reads the newest checkpoint, if there is one.
///
/// # Errors
/// The checkpoint cannot be read.
pub fn read(store: &ShardStore) -> Result<Option<(Durable, Vec<u8>)>, StateMachineError> {
    let stored = store.view();
    let Some(point) = stored.point() else { return Ok(None) };
    let mut bytes = Vec::new();
    let append = |page: &[u8]| {
        bytes.extend_from_slice(page);
        Ok::<(), StoreError>(())
    };
    stored.pages(append).map_err(unreadable)?;
    Ok(Some((Durable { point, membership: Bytes::copy_from_slice(stored.extra()) }, bytes)))
}

/// Writes the document that `capture` returns as the next checkpoint. Blocks, and the checkpoint is durable on return.
///
/// `capture` runs only after the store has admitted the checkpoint. A state that was captured earlier could be older than a checkpoint or
/// a snapshot that was stored in between, and the log behind that one may be purged.
///
/// # Errors
/// The store refused the checkpoint.
pub fn write(store: &ShardStore, capture: impl FnOnce() -> Option<(Durable, Bytes)>) -> Result<Option<LogPoint>, StateMachineError> {
    let mut writer = store.begin_checkpoint().map_err(StateMachineError::new)?;
    let Some((Durable { point, membership }, bytes)) = capture() else { return Ok(None) };
    for page in bytes.chunks(PAGE_BYTES) {
        writer.page(page).map_err(StateMachineError::new)?;
    }
    writer.commit(point, &membership).map_err(StateMachineError::new)?;
    Ok(Some(point))
}
