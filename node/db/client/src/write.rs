//! Writes the samples that a service has computed.

use crate::Workspace;
use crate::import_summary::Summary;
use futures::future::BoxFuture;
use model::{Labels, Sample, Timestamp};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;
use tsdb::record::{Record, Value};

/// Writes samples within the limits of their workspace. Dropping a future leaves the outcome unknown, and a retry is safe.
pub trait SampleWriter: Debug + Send + Sync {
    /// Writes live samples, a few thousand at most.
    fn write<'a>(&'a self, workspace: &'a Arc<Workspace>, samples: Arc<[RuleSample]>) -> BoxFuture<'a, Result<(), WriteFailure>>;
    /// Writes samples of any age within the retention.
    fn import<'a>(&'a self, workspace: &'a Arc<Workspace>, series: Vec<Series>) -> BoxFuture<'a, Result<Summary, WriteFailure>>;
}

/// Why not all samples of a write are stored.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct WriteFailure {
    /// What the writer can do about it.
    pub kind: WriteFailureKind,
    /// The text for users.
    pub message: String,
}

/// The classes of [`WriteFailure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFailureKind {
    /// The workspace is over its ingestion rate. The write can be repeated after this time.
    RateLimited(Duration),
    /// The node is busy, or a shard has not answered. The write can be repeated after this time.
    Unavailable(Duration),
    /// Some samples are refused permanently, and the others are stored.
    Rejected,
    /// The write as a whole is refused permanently.
    Invalid,
}

/// One result of a recording or alerting rule, or one scraped sample that rules read from memory.
#[derive(Clone, Debug)]
pub struct RuleSample {
    /// The series, including `__name__`.
    pub labels: Labels,
    /// The time of the evaluation or the scrape.
    pub timestamp_ms: Timestamp,
    /// A float, a stale marker or a native histogram.
    pub value: Value,
}

impl RuleSample {
    /// Returns the sample that ends a series.
    #[must_use]
    pub fn stale_marker(labels: Labels, timestamp_ms: Timestamp) -> Self {
        Self { labels, timestamp_ms, value: Value::Float(model::sample::stale_nan()) }
    }
}

/// A series with samples in any order.
#[derive(Clone, Debug, Default)]
pub struct Series {
    /// Its labels.
    pub labels: Labels,
    /// Floats without start times.
    pub floats: Vec<Sample>,
    /// Histograms, and floats with start times.
    pub records: Vec<Record>,
}

/// A series of the node's own with its sample.
#[derive(Clone, Debug, PartialEq)]
pub struct OwnSample {
    /// Sorted labels, `__name__` included.
    pub labels: Labels,
    /// Value at the time of the rendering.
    pub sample: Sample,
}
