//! Why samples were not stored.

use super::RETRY_AFTER;
use crate::decode::DecodeError;
use crate::import::ImportError;
use crate::otlp::OtlpError;
use crate::route::RouteError;
use crate::verdict::Rejections;
use base::compute::ComputeError;
use cluster::time::NoTime;
use model::generation::GenerationError;
use relabel::RulesError;
use std::time::Duration;
use storage::read::fragment_service::ReadError;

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
    #[error("{cause}")]
    Rejected {
        /// What was refused.
        cause: RejectedCause,
    },
    /// The sender may not write one of the series; nothing is stored.
    #[error("{cause}")]
    Forbidden {
        /// What the sender may not do.
        cause: ForbiddenCause,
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
    /// The request exceeds the pool for writes, and the process does not have that much free memory.
    #[error("the node lacks {} MiB of free memory for this request; send smaller ones, or give it more memory", bytes >> 20)]
    NoFreeMemory {
        /// What the request needs beyond the pool.
        bytes: u64,
        /// When to come back.
        retry_after: Duration,
    },
    /// Some part has no final outcome; a repetition is safe.
    #[error("{cause}")]
    Unavailable {
        /// Why.
        cause: UnavailableCause,
        /// When to come back.
        retry_after: Duration,
    },
}

impl WriteError {
    /// Whether the write must be repeated because this node or the leader of a shard lacks memory.
    #[must_use]
    pub fn is_overload(&self) -> bool {
        matches!(self, Self::NoRoom { .. } | Self::NoFreeMemory { .. })
            || matches!(self, Self::Unavailable { cause: UnavailableCause::Route(RouteError::QueueFull(_)), .. })
    }
}

impl From<UnavailableCause> for WriteError {
    fn from(cause: UnavailableCause) -> Self {
        Self::Unavailable { cause, retry_after: RETRY_AFTER }
    }
}

impl From<ComputeError> for WriteError {
    fn from(error: ComputeError) -> Self {
        UnavailableCause::WorkerPool(error.to_string()).into()
    }
}

/// The cause of [`WriteError::Rejected`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RejectedCause {
    /// Validation or a shard refused these series.
    #[error("{}", .0.body())]
    Series(Rejections),
    /// The series of a scrape were hashed for an earlier workspace with the same ID.
    #[error("the workspace was replaced after the scrape")]
    WorkspaceReplaced,
    /// The series that an OTLP request ends cannot be read.
    #[error("{0}")]
    EndedSeries(Box<ReadError>),
    /// The import of a backlog refused samples.
    #[error("{0}")]
    Backlog(RefusedBacklog),
}

/// The cause of [`WriteError::Forbidden`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ForbiddenCause {
    /// A series is outside the sender's label policy.
    #[error("not authorized to perform: aps:RemoteWrite for series {series}: only series within {scope} may be written")]
    OutOfScope {
        /// The labels of the series.
        series: String,
        /// The series that the sender may write.
        scope: String,
    },
    /// A backlog needs an import, which the sender's policy denies for this reason.
    #[error("the samples are too old for a live write, and need an import: {0}")]
    ImportDenied(String),
    /// A series of a backlog is outside the sender's label policy for imports.
    #[error("{0}")]
    Import(Box<ImportError>),
    /// The workspace has forwarded the request itself.
    #[error("this destination is the workspace that sends the samples; remove it from remote_write")]
    OwnSamples,
}

/// The cause of [`WriteError::Unavailable`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum UnavailableCause {
    /// A part has no final result.
    #[error("{0}")]
    Route(RouteError),
    /// A shard still asks for labels after it was sent all of them.
    #[error("a shard did not accept the labels of a series")]
    NeedsLabels,
    /// A shard still has a newer map at the deadline.
    #[error("the shard map is being updated")]
    StaleMap,
    /// The workspace's shard map is invalid.
    #[error("{0}")]
    ShardMap(GenerationError),
    /// The workspace's relabel rules do not compile.
    #[error("{0}")]
    RelabelRules(Box<RulesError>),
    /// The message of a [`ComputeError`], which cannot be cloned.
    #[error("{0}")]
    WorkerPool(String),
    /// The node does not know cluster time.
    #[error("{0}")]
    NoTime(NoTime),
    /// The series that an OTLP request ends cannot be read now.
    #[error("cannot read the series that the request ends: {0}")]
    EndedSeries(Box<ReadError>),
    /// The backlog of an HA standby may still be needed.
    #[error("the backlog of HA standby {replica:?} is ahead of the elected replica, and is needed if that one fails")]
    StandbyAhead {
        /// The name of the standby.
        replica: Box<str>,
    },
    /// The message of an error of the HA election, which cannot be cloned.
    #[error("{0}")]
    Election(String),
    /// The import of a backlog ended early.
    #[error("{0}")]
    Import(Box<ImportError>),
    /// The import of a backlog reached a temporary limit.
    #[error("{0}")]
    Backlog(RefusedBacklog),
}

/// The samples that the import of a backlog refused.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{samples} samples refused, the others are stored: {}", .examples.join("; "))]
pub struct RefusedBacklog {
    /// How many.
    pub samples: u64,
    /// One example for each reason.
    pub examples: Vec<String>,
}
