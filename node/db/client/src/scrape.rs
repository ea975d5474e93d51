//! Turns the bodies of scrapes into writes. The database parses them itself, because it remembers the stored form of each series.

use crate::Workspace;
use crate::recent::{LeftOut, RecentRead};
use crate::write::{RuleSample, WriteFailure};
use futures::future::BoxFuture;
use promql::RawSeries;
use relabel::RulesError;
use scrape_config::LabelSet;
use scrape_config::job::Job;
use scrape_config::result::{Attempt, FamilyMetadata};
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use tsdb::error::Unreadable;

/// Writes scraped samples.
pub trait ScrapeWriter: Debug + Send + Sync {
    /// Compiles the sample rules of a job. Takes too long for the reactor.
    ///
    /// # Errors
    /// A relabel rule is invalid.
    fn compile(&self, job: &Job) -> Result<Arc<dyn CompiledJob>, RulesError>;
    /// Reads what [`ScrapeBatch::encode`] returned. Takes too long for the reactor.
    ///
    /// # Errors
    /// The bytes are damaged, or of an unknown version.
    fn decode(&self, bytes: &[u8], selection: SampleSelection) -> Result<Box<dyn ScrapeBatch>, Unreadable>;
    /// Encodes series for another node.
    fn encode_series(&self, series: &[RawSeries]) -> Vec<u8>;
    /// Reads what [`Self::encode_series`] returned, unless it is damaged.
    fn decode_series(&self, bytes: &[u8]) -> Option<Vec<RawSeries>>;
}

/// The scrapes that wait for a shared write, on all nodes.
pub trait ScrapeQueues: Debug + Send + Sync {
    /// Writes those of a workspace now. Completes when each has had one attempt, or cannot have one yet. The caller must limit the wait.
    fn flush<'a>(&'a self, workspace: &'a str) -> BoxFuture<'a, ()>;
    /// Returns the [keys](crate::TargetScope::key) of the targets of a workspace for which no node has older samples to write: a scrape
    /// from `since_ms` on is stored, or they are gone. It is empty if a node cannot tell. The caller must lead the workspace.
    fn settled<'a>(&'a self, workspace: &'a str, since_ms: i64) -> BoxFuture<'a, BTreeSet<u64>>;
    /// Returns the keys of the targets that discovery has recently stopped listing. The caller must lead the workspace.
    fn gone(&self, workspace: &str) -> BTreeSet<u64>;
    /// Returns the keys of the targets that are not [gone](Self::gone). A node remembers them across a restart.
    fn scraped(&self, workspace: &str) -> BTreeSet<u64>;
    /// Returns the host of each target on another machine, by the key of the target.
    fn remote_hosts<'a>(&'a self, workspace: &'a str) -> BoxFuture<'a, BTreeMap<u64, Arc<str>>>;
    /// Reads the scrapes that the reachable nodes have recently been unable to write.
    fn recent<'a>(&'a self, workspace: &'a str, read: &'a RecentRead) -> BoxFuture<'a, Result<RecentScrapes, LeftOut>>;
}

/// The result of [`ScrapeQueues::recent`].
#[derive(Debug, Default)]
pub struct RecentScrapes {
    /// A series has a part for each node that has scraped it.
    pub series: Vec<RawSeries>,
    /// Whether a node that was asked has not answered.
    pub lacks_node: bool,
}

/// The sample rules of a job.
pub trait CompiledJob: Any + Debug + Send + Sync {
    /// Starts a target without series. `labels` are its final labels.
    fn start_target(&self, labels: &LabelSet) -> Box<dyn TargetWriter>;
}

/// What is remembered of one target from scrape to scrape. Dropping it writes nothing.
pub trait TargetWriter: Debug + Send + Sync {
    /// Replaces the rules by others of the same [`ScrapeWriter`]. Series that the next scrape no longer yields get stale markers.
    fn set_job(&mut self, job: Arc<dyn CompiledJob>);
    /// Parses the result of a scrape. With `may_quote`, an error can contain a part of the body.
    fn record<'a>(&'a mut self, workspace: &'a Arc<Workspace>, attempt: Attempt, may_quote: bool) -> BoxFuture<'a, RecordedScrape>;
    /// The metadata of the latest successful scrape, sorted by name.
    fn metadata(&self) -> Arc<[FamilyMetadata]>;
    /// Returns stale markers at `slot_ms` for all series, including `up`.
    fn end(self: Box<Self>, slot_ms: i64) -> Box<dyn ScrapeBatch>;
}

/// The result of [`TargetWriter::record`].
#[derive(Debug)]
pub struct RecordedScrape {
    /// The samples of the slot.
    pub batch: Box<dyn ScrapeBatch>,
    /// Why the body was dropped.
    pub body_error: Option<String>,
    /// The limit that the body has exceeded, if that is the reason.
    pub exceeded: Option<ScrapeLimit>,
}

/// A limit of a job that fails a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScrapeLimit {
    /// `target_limit`.
    Targets,
    /// `body_size_limit`.
    BodySize,
    /// `sample_limit`.
    Samples,
    /// `label_limit`, `label_name_length_limit` or `label_value_length_limit`.
    Labels,
    /// `native_histogram_bucket_limit`.
    Buckets,
}

/// All samples of one slot of one target. It can wait in a queue, and can be written again.
pub trait ScrapeBatch: Any + Debug + Send + Sync {
    /// The memory that it holds.
    fn bytes(&self) -> usize;
    /// The number of its samples.
    fn samples(&self) -> u64;
    /// The series that shows whether its slot is written. There is none for the end of a target, or if rules drop all report series.
    fn report_series(&self) -> Option<ReportSeries>;
    /// Returns it in a compressed form that another process can read. Takes too long for the reactor.
    fn encode(&self) -> Vec<u8>;
    /// Returns the samples that a write would store. Takes too long for the reactor.
    fn decoded(&self) -> Vec<RuleSample>;
    /// Writes it, and then `later` batches of the same target, together where that is possible. A sample for a slot that another node has
    /// written is not an error.
    fn write<'a>(
        &'a self,
        workspace: &'a Arc<Workspace>,
        later: &'a [&'a dyn ScrapeBatch],
        rate_use: RateUse,
    ) -> BoxFuture<'a, Result<(), WriteFailure>>;
    /// Whether it has a sample of `up` that is not stored.
    fn lacks_up(&self) -> bool;
    /// Writes that sample ahead of the others, regardless of the ingestion rate. Returns whether the result is final.
    fn write_up<'a>(&'a self, workspace: &'a Arc<Workspace>) -> BoxFuture<'a, bool>;
    /// Whether an unfinished write has stored a part of its body.
    fn is_begun(&self) -> bool;
}

/// How a write uses the ingestion rate of its workspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RateUse {
    /// It gets what is left.
    #[default]
    Plain,
    /// It may borrow as rules do, so the plain writes cannot crowd it out.
    Borrowing,
    /// It is not charged.
    Free,
}

/// The samples of an encoded batch that are wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleSelection {
    /// All of them.
    All,
    /// Only the stale markers.
    StaleMarkers,
}

/// A series that gets a sample from every scrape of a target, whichever node makes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportSeries {
    /// Its stored labels.
    pub labels: LabelSet,
    /// The bits of this scrape's value, if the series is `scrape_duration_seconds`. They tell two scrapes of one slot apart.
    pub duration_bits: Option<u64>,
}
