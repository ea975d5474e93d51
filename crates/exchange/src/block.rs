//! The blocks of Prometheus's TSDB, which Thanos and Mimir also use.
//!
//! A block is a directory with `meta.json`, `index`, `chunks/` and optionally `tombstones`. Integers are big-endian and checksums
//! are CRC-32C. A reader holds the symbols and the tombstones in memory, and a writer the symbols and the postings. Both stream the
//! series and their chunks.

mod file;
mod index;
mod meta;
mod segments;
mod tombstones;
mod writer;

pub use index::{ChunkMeta, IndexReader, SeriesEntry};
pub use meta::{Compaction, Downsample, Meta, Stats, Thanos, is_ulid, ulid};
pub use segments::ChunkReader;
pub use tombstones::Tombstones;
pub use writer::BlockWriter;

use std::io;
use std::path::{Path, PathBuf};

/// Why a block cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum BlockError {
    /// The file system reported an error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// A binary file is damaged.
    #[error("{}: {part} at byte {offset} {damage}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The position of the damaged part.
        offset: u64,
        /// The name of the damaged part.
        part: &'static str,
        /// What is wrong with it.
        damage: Damage,
    },
    /// `meta.json` cannot be parsed.
    #[error("{}: {source}", path.display())]
    Meta {
        /// The file.
        path: PathBuf,
        /// The error, with its line and column.
        source: serde_json::Error,
    },
    /// A file has a version that is not supported.
    #[error("{}: format version {version} is not supported", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// Its version.
        version: u32,
    },
    /// A series was given to a writer after one that sorts later, or its chunks overlap.
    #[error("the series {labels} or its chunks are out of order")]
    OutOfOrder {
        /// The series.
        labels: model::Labels,
    },
    /// The index would exceed what its 32-bit fields can address.
    #[error("the index of the block exceeds the limits of its format")]
    IndexTooLarge,
}

/// What is wrong with a part of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// It extends beyond the end of the file.
    #[error("is truncated")]
    Truncated,
    /// It does not match its checksum.
    #[error("does not match its checksum")]
    Checksum,
    /// Its content is impossible.
    #[error("is malformed")]
    Malformed,
    /// It announces more bytes than a reader accepts.
    #[error("exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The limit.
        limit: usize,
    },
    /// A chunk has an encoding that is not known.
    #[error("has the unknown encoding {number}")]
    Encoding {
        /// The number of the encoding.
        number: u8,
    },
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> BlockError {
    move |source| BlockError::Io { path: path.to_owned(), source }
}
