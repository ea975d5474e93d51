//! Checks that a stored log is complete and readable before openraft relies on it.
//!
//! openraft reports every storage error at startup as text. Reading the log first yields typed errors, which tell damage from a missing key
//! or a newer format.

use super::codec::Codec;
use super::engine::LogEngine;
use std::io;
use std::ops::Range;

/// Bytes of the log that are read at once.
const READ_BYTES: usize = 1 << 20;

/// An entry between the purge point and the end of the log does not exist.
#[derive(Debug, thiserror::Error)]
#[error("entry {index} is missing from the log")]
pub(crate) struct MissingEntry {
    index: u64,
}

/// Reads and decodes the entries of `range`. O(bytes of the range), in bounded memory.
///
/// # Errors
/// [`MissingEntry`], or an entry cannot be read or decoded.
pub(super) fn entries(engine: &dyn LogEngine, codec: &Codec, range: Range<u64>) -> io::Result<()> {
    let mut next = range.start;
    while next < range.end {
        let entries = engine.entries(codec.replica, next, range.end, READ_BYTES)?;
        if entries.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, MissingEntry { index: next }));
        }
        for (index, value) in &entries {
            codec.decode_entry(*index, value)?;
            next = index + 1;
        }
    }
    Ok(())
}
