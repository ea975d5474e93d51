//! The time ranges that were deleted from a block after it was written.
//!
//! ```text
//! magic u32 | version u8 | (series id uvarint | first varint | last varint)* | checksum of the entries
//! ```

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::path::Path;

use model::Timestamp;
use model::varint::{take, unzigzag};

use super::file::{Input, Output, Part};
use super::{BlockError, Damage, io_error};

const MAGIC: u32 = 0x0130_ba30;
const VERSION: u8 = 1;
const HEADER_BYTES: u64 = 5;
const BYTES_MAX: usize = 256 << 20;

/// The deleted ranges of a block.
#[derive(Debug, Default)]
pub struct Tombstones {
    ranges: HashMap<u64, Vec<RangeInclusive<Timestamp>>>,
}

impl Tombstones {
    /// Reads the tombstones of the block in `directory`. A block without that file has none.
    ///
    /// # Errors
    /// The file cannot be read or is damaged.
    pub fn read(directory: &Path) -> Result<Self, BlockError> {
        let (path, mut tombstones) = (directory.join("tombstones"), Self::default());
        if !path.try_exists().map_err(io_error(&path))? {
            return Ok(tombstones);
        }
        let mut input = Input::open(path, MAGIC, VERSION)?;
        let part = Part { name: "the list of tombstones", offset: HEADER_BYTES };
        let mut entries = input.checked(part, HEADER_BYTES, input.size().saturating_sub(HEADER_BYTES + 4), BYTES_MAX)?;
        while !entries.is_empty() {
            let (Some(series), Some(first), Some(last)) = (take(&mut entries), take(&mut entries), take(&mut entries)) else {
                return Err(input.damaged(part, Damage::Malformed));
            };
            tombstones.ranges.entry(series).or_default().push(unzigzag(first)..=unzigzag(last));
        }
        Ok(tombstones)
    }

    /// Returns the deleted ranges of the series with the given [`id`](super::SeriesEntry::id).
    #[must_use]
    pub fn of(&self, series: u64) -> &[RangeInclusive<Timestamp>] {
        self.ranges.get(&series).map_or(&[], Vec::as_slice)
    }
}

pub(super) fn write_empty(directory: &Path) -> Result<(), BlockError> {
    let mut output = Output::with_header(directory.join("tombstones"), MAGIC, VERSION)?;
    output.write_checked(&[])?;
    output.sync()
}
