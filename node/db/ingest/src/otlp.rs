//! OpenTelemetry metrics (OTLP), translated as Prometheus 3 translates them.
//!
//! The translation walks the protobuf bytes and adds each series straight to the parts of the request. It looks a series up in the
//! series cache by a hash of its resource, scope, metric and attributes as sent, and builds labels only if that fails.
//!
//! | module | does |
//! |---|---|
//! | `compression`, `json` | turn a body into plain protobuf, within a size limit |
//! | `read` | the fields of metrics and points |
//! | `names`, `attributes` | metric names, label names and label values |
//! | `buckets`, `exemplars` | native histograms and exemplars |
//! | `translate` | the walk over a request |
//! | `endings` | stale markers for the series that a point does not name |

mod attributes;
mod buckets;
mod compression;
pub(crate) mod endings;
mod exemplars;
pub mod json;
mod names;
mod read;
#[cfg(test)]
mod tests;
mod translate;

pub use compression::Compression;
pub use endings::{Ending, StaleMarker};
pub use translate::{Translation, translate};

use crate::decode::{BadHistogram, DecodeError, Fault};
use attributes::NESTING_MAX;
use meta::quotas::LABELS_KEPT_MAX;
use model::labels::quote;
use std::borrow::Cow;

/// Bytes that the series of one request may take, with the labels of those that are not in the series cache.
pub const EXPANDED_BYTES_MAX: usize = 128 << 20;
/// Bytes of a sender's text in an error.
const QUOTED_BYTES_MAX: usize = 200;

/// How a body is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding {
    /// Whether the message is JSON and not protobuf.
    pub is_json: bool,
    /// How it is compressed, if at all.
    pub compression: Option<Compression>,
}

/// Why an OTLP request is rejected as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OtlpError {
    /// The body does not decompress.
    #[error("the request is not valid {compression}: {cause}")]
    Compressed {
        /// The compression that the request names.
        compression: Compression,
        /// What the decompressor reported.
        cause: String,
    },
    /// The body is not an export request in JSON.
    #[error("malformed OTLP JSON request: {cause}")]
    Json {
        /// What the parser reported, with line and column.
        cause: String,
    },
    /// The body is not an export request in protobuf.
    #[error("malformed OTLP request at byte {offset}: {fault}")]
    Protobuf {
        /// Position in the decompressed body.
        offset: usize,
        /// What is wrong there.
        fault: Fault,
    },
    /// The decoded body is too large.
    #[error("the decoded request is larger than {limit} bytes; send smaller batches")]
    TooLarge {
        /// Bytes allowed.
        limit: usize,
    },
    /// The series that the request stands for are too large.
    #[error("the series of the request take more than {limit} bytes; send smaller batches or promote fewer resource attributes")]
    TooManySeries {
        /// Bytes allowed.
        limit: usize,
    },
}

impl OtlpError {
    /// Whether the request exceeds a size limit, as opposed to being malformed.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::TooLarge { .. } | Self::TooManySeries { .. })
    }
}

/// Why points are rejected while the rest of their request is stored.
#[derive(Clone, Debug, thiserror::Error)]
enum Invalid {
    #[error("delta temporality is accepted once every node is upgraded")]
    Delta,
    #[error(
        "a delta has no start time, or one that is not before its time, so it has no rate under `delta: counter`; \
         remove that setting from the OTLP settings of the workspace"
    )]
    DeltaStart,
    #[error("aggregation temporality {0} is neither cumulative (2) nor delta (1)")]
    Temporality(u64),
    #[error("the name translates to no valid metric name")]
    MetricName,
    #[error("attribute {0} translates to no valid label name")]
    LabelName(String),
    #[error("more than {LABELS_KEPT_MAX} attributes, or more than {bytes_max} bytes of attributes")]
    TooManyAttributes { bytes_max: usize },
    #[error("an attribute value is nested more than {NESTING_MAX} levels deep")]
    Nesting,
    #[error("a point has no value")]
    NoValue,
    #[error("scale {0} of an exponential histogram is below -4")]
    Scale(i32),
    #[error("a bucket index does not fit into 32 bits")]
    BucketIndex,
    #[error(transparent)]
    Histogram(#[from] BadHistogram),
}

impl Invalid {
    /// The reason under which the points are counted as discarded.
    fn reason(&self) -> &'static str {
        match self {
            Self::Delta | Self::DeltaStart => "otlp_delta_temporality",
            _ => "otlp_invalid",
        }
    }
}

/// Why the translation of something ends early.
#[derive(Debug)]
enum Stop {
    /// The whole request is rejected.
    Request(OtlpError),
    /// Only the points concerned are rejected.
    Points(Invalid),
}

impl From<DecodeError> for Stop {
    fn from(error: DecodeError) -> Self {
        // Reading wire fields fails in no other way.
        let (offset, fault) = if let DecodeError::Protobuf { offset, fault } = error { (offset, fault) } else { (0, Fault::Truncated) };
        Self::Request(OtlpError::Protobuf { offset, fault })
    }
}

impl From<Invalid> for Stop {
    fn from(invalid: Invalid) -> Self {
        Self::Points(invalid)
    }
}

/// Separates the errors that end the request from those that reject points.
fn recover<T>(result: Result<T, Stop>) -> Result<Result<T, Invalid>, Stop> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::Points(invalid)) => Ok(Err(invalid)),
        Err(stop @ Stop::Request(_)) => Err(stop),
    }
}

/// Returns a sender's text, with U+FFFD in place of each invalid sequence and each lone surrogate.
fn utf8(bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut bytes = bytes.to_vec();
    for at in 0..bytes.len() {
        // A surrogate would otherwise count as three invalid sequences.
        if let [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] = bytes[at..] {
            bytes[at..at + 3].copy_from_slice("\u{fffd}".as_bytes());
        }
    }
    Cow::Owned(String::from_utf8_lossy(&bytes).into_owned())
}

/// Quotes the beginning of a sender's text for an error.
fn quoted(bytes: &[u8]) -> String {
    quote(&String::from_utf8_lossy(bytes.get(..QUOTED_BYTES_MAX).unwrap_or(bytes)))
}
