//! Why samples were not stored.

use crate::decode::DecodeError;
use crate::otlp::OtlpError;
use std::time::Duration;

/// Why a write was not stored completely. The variants with `retry_after` may be repeated; the others are final.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum WriteError {
    /// The body as a whole is malformed or too large.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// An OTLP request as a whole is malformed or too large.
    #[error(transparent)]
    Otlp(#[from] OtlpError),
    /// Some series were refused for good; the others are stored.
    #[error("{text}")]
    Rejected {
        /// What was refused, the first in request order first.
        text: String,
    },
    /// The sender may not write one of the series; nothing is stored.
    #[error("{text}")]
    Forbidden {
        /// Which series, and what would be allowed.
        text: String,
    },
    /// Refused before anything was sent to a shard.
    #[error("ingestion rate limit ({limit}) exceeded while adding {samples} samples and {metadata} metadata")]
    RateLimited {
        /// Samples per second allowed.
        limit: f64,
        /// Samples of the request.
        samples: u32,
        /// Metadata entries of the request.
        metadata: u32,
        /// When to come back.
        retry_after: Duration,
    },
    /// Too many requests are being read, split and routed.
    #[error("too many inflight push requests")]
    NoRoom {
        /// When to come back.
        retry_after: Duration,
    },
    /// Some part has no final outcome; a repetition is safe.
    #[error("{text}")]
    Unavailable {
        /// Why.
        text: String,
        /// When to come back.
        retry_after: Duration,
    },
}
