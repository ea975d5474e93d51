//! Where a log and the synced checkpoint beside it disagree, the checkpoint is right: it covers committed entries only.
//!
//! A snapshot is durable once it is installed. The truncation before it and the purge behind it ride on later batches of the log: after a
//! power cut in between, the log ends before the checkpoint, or goes on with entries that no quorum ever took.

use super::codec::Codec;
use super::engine::{LogEngine, LogOp};
use super::keys::StateTag;
use crate::types::LogId;
use std::io;

/// Whether nothing of a log from its `purged` point to its `last` entry counts beside `checkpoint`: it ends before it, or holds another
/// entry in its place. What stands behind that other entry was appended by leaders that had it, so none of it is committed either.
///
/// At most two reads.
///
/// # Errors
/// The log cannot be read.
pub(super) fn supersedes(
    engine: &dyn LogEngine,
    codec: &Codec,
    purged: Option<LogId>,
    last: Option<LogId>,
    checkpoint: LogId,
) -> io::Result<bool> {
    let index = checkpoint.index;
    if purged.is_some_and(|purged| purged.index >= index) {
        return Ok(false);
    }
    if last.is_none_or(|last| last.index < index) {
        return Ok(true);
    }
    let id_at = |index: u64| -> io::Result<Option<LogId>> {
        let found = engine.entries(codec.replica, index, index + 1, 0)?;
        found.first().map(|(_, value)| Ok(codec.decode_entry(index, value)?.log_id)).transpose()
    };
    match id_at(index)? {
        Some(id) => Ok(id != checkpoint),
        // The entry's file was dropped. The entries after it may be acknowledged, so they stay unless they are of an earlier leader.
        None => Ok(id_at(index + 1)?.is_some_and(|next| next < checkpoint)),
    }
}

/// What makes a log one that was purged up to `checkpoint` and holds nothing behind it.
///
/// # Errors
/// The point cannot be sealed.
pub(super) fn begin_behind(codec: &Codec, checkpoint: LogId) -> io::Result<[LogOp; 3]> {
    let (replica, index) = (codec.replica, checkpoint.index);
    let purged = codec.encode_log_id(StateTag::Purged, Some(checkpoint))?;
    Ok([
        LogOp::Purge { replica, index },
        LogOp::Truncate { replica, index: index + 1 },
        LogOp::PutState { replica, tag: StateTag::Purged, value: purged },
    ])
}
