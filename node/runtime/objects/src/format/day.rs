//! A day object: the samples of one shard and day, as segments of blocks and a directory.

use super::envelope::Keys;
use super::{block, names};
use crate::error::{ObjectError, Result};
use crate::store::compute;
use bytes::Bytes;
use model::{Labels, Timestamp};
use serde::{Deserialize, Serialize};
use tsdb::chunk::Samples;

/// A reference to a day object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DayEntry {
    /// Days since 1970.
    pub day: u16,
    /// What the names of its directory and its segments begin with.
    pub stem: String,
    /// The size of the directory and the segments.
    pub bytes: u64,
    /// The number of samples.
    pub samples: u64,
    /// The first and the last timestamp, if there are samples.
    pub range: Option<(Timestamp, Timestamp)>,
}

/// Where the blocks of a day object are. Encrypted with the workspace's key.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DayDirectory {
    /// The blocks of each segment. They follow each other without gaps.
    pub segments: Vec<Vec<BlockEntry>>,
}

/// A block in a segment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct BlockEntry {
    /// Where it begins in the segment.
    pub offset: u64,
    /// The size of its envelope.
    pub bytes: u64,
    /// The number of samples.
    pub samples: u64,
    /// The first and the last timestamp.
    pub range: (Timestamp, Timestamp),
    /// The lowest and the highest metric name.
    pub metrics: (String, String),
    /// The ID of each series, in the order of the block. Only the cold tier stores them.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "super::series_ids")]
    pub series: Vec<u32>,
}

impl DayDirectory {
    /// The reference to this day object. `own_bytes` is the stored size of the directory.
    #[must_use]
    pub fn entry(&self, day: u16, stem: String, own_bytes: u64) -> DayEntry {
        let blocks = || self.segments.iter().flatten();
        let range = blocks().map(|block| block.range).reduce(hull);
        let bytes = own_bytes + blocks().map(|block| block.bytes).sum::<u64>();
        DayEntry { day, stem, bytes, samples: blocks().map(|block| block.samples).sum(), range }
    }
}

/// The SHA-256 of a directory as it is stored.
#[must_use]
pub fn directory_hash(stored: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, stored).as_ref());
    hash
}

/// The smallest range that contains both.
#[must_use]
pub fn hull(a: (Timestamp, Timestamp), b: (Timestamp, Timestamp)) -> (Timestamp, Timestamp) {
    (a.0.min(b.0), a.1.max(b.1))
}

/// Checks and decodes one block of the segment `name`.
///
/// # Errors
/// The block is damaged, or of a newer format.
pub async fn read_block(keys: Keys, name: String, segment: Bytes, entry: BlockEntry) -> Result<Vec<(Labels, Samples)>> {
    compute(move || {
        let name = names::block(&name, entry.offset);
        let sealed = segment.get(entry.offset as usize..entry.offset.saturating_add(entry.bytes) as usize);
        let payload = keys.open(&name, sealed.ok_or_else(|| ObjectError::malformed(&name, "truncated"))?)?;
        let series = block::read(&payload).map_err(|error| ObjectError::malformed(&name, error))?;
        let samples: usize = series.iter().map(|(_, samples)| samples.ts.len() + samples.records.len()).sum();
        if samples as u64 != entry.samples {
            return Err(ObjectError::malformed(&name, format_args!("{samples} samples instead of {}", entry.samples)));
        }
        Ok(series)
    })
    .await
}
