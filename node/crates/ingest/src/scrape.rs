//! Turns the bodies of a target's scrapes into writes: target labels, metric relabeling, limits, stale markers and the `up` series.

use crate::IngestHandle;
use crate::write::{Accepted, WriteError};
use bytes::Bytes;
use cluster::view::Workspace;
use scrape::LabelSet;
use scrape::job::{Job, Protocol};
use std::sync::Arc;
use std::time::Duration;

/// The sample rules of a job, compiled once for all its targets.
#[derive(Debug)]
pub struct JobRules {}

impl JobRules {
    /// Compiles the rules of `job`.
    ///
    /// # Errors
    /// A relabel rule is invalid.
    pub fn new(_job: &Job) -> Result<Self, meta::relabel::RulesError> {
        unimplemented!("SKELETON samples")
    }
}

/// The body of a successful response, decompressed.
#[derive(Debug)]
pub struct Body {
    /// The content.
    pub bytes: Bytes,
    /// The format that the content type or the fallback names.
    pub protocol: Protocol,
}

/// One attempt to scrape a target.
#[derive(Debug)]
pub struct Attempt {
    /// The time of the slot, which is the timestamp of the samples.
    pub slot_ms: i64,
    /// How long the request took.
    pub duration: Duration,
    /// The timeout of the target.
    pub timeout: Duration,
    /// The body, if the request succeeded.
    pub body: Option<Body>,
    /// Whether the request failed because the body was too large.
    pub is_too_large: bool,
}

/// Why a body was dropped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// `sample_limit` was exceeded.
    #[error("sample limit exceeded")]
    SampleLimit,
}

impl BodyError {
    /// Describes the error without quoting any part of the body.
    #[must_use]
    pub fn without_body(&self) -> String {
        unimplemented!("SKELETON samples")
    }
}

/// The metadata of a metric family in the latest scrape.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FamilyMetadata {
    /// The name of the family.
    pub metric: String,
    /// Its type, as the HTTP API spells it.
    #[serde(rename = "type")]
    pub metric_type: String,
    /// Its help text.
    pub help: String,
    /// Its unit.
    pub unit: String,
}

/// All samples of one slot of one target. It can wait in a queue, and can be written again.
#[derive(Debug)]
pub struct Batch {}

impl Batch {
    /// The memory that it holds.
    #[must_use]
    pub fn bytes(&self) -> usize {
        unimplemented!("SKELETON samples")
    }

    /// The number of its samples.
    #[must_use]
    pub fn samples(&self) -> u64 {
        unimplemented!("SKELETON samples")
    }
}

/// What is remembered of one target from scrape to scrape. Dropping it writes nothing.
#[derive(Debug)]
pub struct TargetSeries {}

impl TargetSeries {
    /// Starts without series. `labels` are the final labels of the target.
    #[must_use]
    pub fn new(_rules: Arc<JobRules>, _labels: &LabelSet) -> Self {
        unimplemented!("SKELETON samples")
    }

    /// Replaces the rules after a reload. Series that the next scrape no longer yields get stale markers.
    pub fn set_rules(&mut self, _rules: Arc<JobRules>) {
        unimplemented!("SKELETON samples")
    }

    /// Returns the samples of a slot, and the reason if the body was dropped. A large body is parsed on a worker thread.
    pub async fn record(
        &mut self,
        _node: &IngestHandle,
        _workspace: &Arc<Workspace>,
        _attempt: Attempt,
    ) -> (Arc<Batch>, Option<BodyError>) {
        unimplemented!("SKELETON samples")
    }

    /// Returns stale markers at `slot_ms` for all series of a target that was removed, including `up`.
    #[must_use]
    pub fn end(self, _slot_ms: i64) -> Arc<Batch> {
        unimplemented!("SKELETON samples")
    }

    /// The metadata of the latest scrape.
    #[must_use]
    pub fn metadata(&self) -> Arc<[FamilyMetadata]> {
        unimplemented!("SKELETON samples")
    }
}

/// Writes a batch. A sample for a slot that another node has written is not an error.
///
/// # Errors
/// See [`crate::write()`].
pub async fn write_batch(_node: &IngestHandle, _workspace: &Arc<Workspace>, _batch: &Arc<Batch>) -> Result<Accepted, WriteError> {
    unimplemented!("SKELETON samples")
}
