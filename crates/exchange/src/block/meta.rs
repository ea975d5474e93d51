//! `meta.json` and the names of blocks.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::Path;

use model::Timestamp;
use serde::{Deserialize, Serialize};

use super::{BlockError, io_error};

/// Bytes of `meta.json` that are read. It lists the sources of a compacted block.
const META_BYTES_MAX: u64 = 16 << 20;

const ULID_ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const ULID_LENGTH: usize = 26;

/// The fields of `meta.json` that reading and writing a block need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Meta {
    /// The name of the block.
    pub ulid: String,
    /// The start of the block's time range, inclusive.
    pub min_time: Timestamp,
    /// The end of the block's time range, exclusive.
    pub max_time: Timestamp,
    /// What the block holds.
    #[serde(default)]
    pub stats: Stats,
    /// How the block was made.
    #[serde(default)]
    pub compaction: Compaction,
    /// The version of the format, which is 1.
    pub version: u32,
    /// What Thanos and Mimir add.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thanos: Option<Thanos>,
}

/// The size of a block, including what its tombstones delete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stats {
    /// Samples of all types.
    pub num_samples: u64,
    /// Series.
    pub num_series: u64,
    /// Chunks.
    pub num_chunks: u64,
}

/// How a block was made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Compaction {
    /// 1 for a block that was not made from other blocks.
    pub level: u32,
    /// The blocks of level 1 whose samples it holds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sources: Option<Vec<String>>,
    /// Whether Prometheus found the block empty and is about to delete it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deletable: bool,
    /// Which part of the head it was made from, if not from all series.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hints: Option<Vec<String>>,
}

impl Compaction {
    /// Whether Prometheus has dropped all in-order samples up to the end of the block from its head.
    #[must_use]
    pub fn ends_head(&self) -> bool {
        !self.hints.iter().flatten().any(|hint| matches!(hint.as_str(), "from-out-of-order" | "from-stale-series" | "from-selected-series"))
    }
}

/// The section of Thanos and Mimir.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Thanos {
    /// The external labels, which belong to every series of the block.
    pub labels: Option<BTreeMap<String, String>>,
    /// Whether the block holds aggregates.
    pub downsample: Downsample,
}

/// The resolution of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Downsample {
    /// Milliseconds between aggregates, or 0 for raw samples.
    pub resolution: i64,
}

impl Meta {
    /// Reads the `meta.json` of the block in `directory`.
    ///
    /// # Errors
    /// The file cannot be read or parsed, or has another version.
    pub fn read(directory: &Path) -> Result<Self, BlockError> {
        let path = directory.join("meta.json");
        let file = File::open(&path).map_err(io_error(&path))?;
        match serde_json::from_reader::<_, Self>(BufReader::new(file.take(META_BYTES_MAX))) {
            Ok(meta) if meta.version == 1 => Ok(meta),
            Ok(meta) => Err(BlockError::Version { path, version: meta.version }),
            Err(source) => Err(BlockError::Meta { path, source }),
        }
    }
}

/// Returns the name of a block that is made at `now_ms`. The lowest 80 bits of `random` are used.
#[must_use]
pub fn ulid(now_ms: Timestamp, random: u128) -> String {
    let bits = (now_ms as u128) << 80 | random & ((1 << 80) - 1);
    (0..ULID_LENGTH).rev().map(|digit| char::from(ULID_ALPHABET[(bits >> (5 * digit)) as usize & 31])).collect()
}

/// Whether `name` has the form of a block's name.
#[must_use]
pub fn is_ulid(name: &str) -> bool {
    name.len() == ULID_LENGTH && name.bytes().all(|byte| ULID_ALPHABET.contains(&byte.to_ascii_uppercase()))
}
