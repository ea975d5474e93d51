//! Reads the head of a Prometheus data directory: the samples that are in no block yet. It changes no file.
//!
//! | module | holds |
//! |---|---|
//! | `files` | which files make up `wal`, its checkpoint, the out-of-order log `wbl`, and `chunks_head` |
//! | `segment` | the pages and the compression of a log |
//! | `record` | the series, samples and tombstones in a record |
//! | `chunks` | the files of head chunks |
//! | `replay` | which samples Prometheus would have after a restart |
//!
//! All input is untrusted. A replay holds the labels and tombstones of all series, and one record. It skips exemplars, metadata and
//! start timestamps.

mod chunks;
mod files;
mod record;
mod replay;
mod segment;

pub use files::Head;
pub use replay::{Event, HeadSample};

use std::io;
use std::path::{Path, PathBuf};

use model::FloatHistogram;

/// The value of a sample.
#[derive(Clone, Debug)]
pub enum Value {
    /// A float, or a stale marker.
    Float(f64),
    /// A valid native histogram, or a stale marker.
    Histogram(FloatHistogram),
}

/// Why a part of the head cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum HeadError {
    /// The file system reported an error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// A file is damaged.
    #[error("{}: the record at byte {offset} {damage}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The position of the record or chunk.
        offset: u64,
        /// What is wrong with it.
        damage: Damage,
    },
    /// The numbers of a log's segments have a gap.
    #[error("{}: the segments from {first} to {last} are missing", path.display())]
    MissingSegments {
        /// The directory.
        path: PathBuf,
        /// The first missing number.
        first: u64,
        /// The last missing number.
        last: u64,
    },
}

/// What is wrong with a record or a head chunk.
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
    /// It has more bytes than a reader accepts.
    #[error("exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The limit.
        limit: usize,
    },
    /// A later version of Prometheus may have written it.
    #[error("has the unknown type {number}")]
    UnknownType {
        /// The type of the record, or the encoding of the chunk.
        number: u8,
    },
    /// A histogram in it contradicts itself.
    #[error("has an invalid histogram")]
    InvalidHistogram,
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> HeadError {
    move |source| HeadError::Io { path: path.to_owned(), source }
}

/// Returns a histogram in a form that can be encoded.
fn validated(mut histogram: FloatHistogram) -> Result<FloatHistogram, Damage> {
    use model::histogram::EXPONENTIAL_SCHEMA_MAX;
    /// Prometheus reserves the schemas up to this one, and reduces them when it reads them.
    const RESERVED_SCHEMA_MAX: i32 = 52;

    if histogram.is_stale() {
        return Ok(FloatHistogram::stale());
    }
    let schema = histogram.schema;
    let is_reserved = schema > EXPONENTIAL_SCHEMA_MAX && schema <= RESERVED_SCHEMA_MAX;
    if is_reserved {
        histogram.schema = EXPONENTIAL_SCHEMA_MAX;
    }
    histogram.validate().map_err(|_| Damage::InvalidHistogram)?;
    if is_reserved {
        histogram.schema = schema;
        histogram.reduce_resolution(EXPONENTIAL_SCHEMA_MAX).map_err(|_| Damage::InvalidHistogram)?;
    }
    Ok(histogram)
}
