//! Turns the bodies of a target's scrapes into writes: target labels, metric relabeling, limits, stale markers and the `up` series.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `text`, `protobuf` | Read a body into a `sink::Sink` |
//! | `classic` | Converts classic histograms to native histograms with custom buckets |
//! | `scan` | Matches the samples with the series of the previous scrape, and applies the limits |
//! | `resolve` | From exposed labels to stored labels |
//! | `catalog`, `label_store`, `metadata` | What is remembered of a target |
//! | `batch`, `report` | The result of a slot, and its `up` and `scrape_*` series |
//! | `memory` | The memory for catalogs and batches |
//! | `slice` | Writes a batch |
//! | `codec` | The form of a batch on disk |
//!
//! Only a new series has its labels parsed, relabeled and hashed. A known one is recognized by a hash of its text, usually at the
//! position that it had in the previous scrape. Its stored labels are kept compressed, for a shard that asks for them.

mod batch;
mod catalog;
mod classic;
mod codec;
mod error;
mod label_store;
mod memory;
mod metadata;
mod protobuf;
mod report;
mod resolve;
mod scan;
mod sink;
mod slice;
#[cfg(test)]
mod tests;
mod text;

pub use batch::Batch;
pub(crate) use batch::Row;
pub(crate) use catalog::Fate;
pub use error::BodyError;
pub(crate) use label_store::LabelReader;
pub use resolve::WorkspaceRules;
pub use slice::{BatchSlice, write_batches, write_up};

use crate::IngestHandle;
use crate::admit::AdmitLimits;
use base::compute::ComputeError;
use base::memory::NodeMemory;
use catalog::Catalog;
use cluster::view::Workspace;
use exchange::text::Format;
use memory::TargetMemory;
use metadata::{Metadata, SharedMetadata};
use model::Labels;
use model::histogram::{EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN};
use relabel::Relabel;
use resolve::Resolver;
use scan::{Counts, Place, Scan};
use scrape_config::LabelSet;
use scrape_config::job::{Job, Protocol, SampleRules};
use scrape_config::result::{Attempt, Body, FamilyMetadata};
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// Samples of one body, including those that relabeling drops.
pub const SAMPLES_MAX: usize = 1_000_000;
/// Bytes of the labels, histograms and exemplars of one body, with the target's labels and after relabeling.
pub const EXPANDED_BYTES_MAX: usize = 256 << 20;
/// Bytes of a line, and of the labels of one series in protobuf.
pub const LINE_BYTES_MAX: usize = 1 << 20;

/// A body of at most this size takes less than a millisecond if its series are known, and is parsed on the reactor's thread.
const INLINE_BYTES: usize = 256 << 10;
/// The pause before a worker is requested again while all are busy.
const WORKER_RETRY: Duration = Duration::from_millis(100);
/// Unchanged metadata is sent again after this time, in case its batch was dropped.
const METADATA_INTERVAL_MS: i64 = 30 * 60 * 1000;

/// The sample rules of a job, compiled once for all its targets.
#[derive(Debug)]
pub struct JobRules {
    settings: SampleRules,
    relabel: Relabel,
    /// The finest schema that `native_histogram_min_bucket_factor` allows.
    schema_max: i32,
    /// A hash of the settings that decide the labels of a series, and whether they are valid.
    fingerprint: u64,
    metadata: SharedMetadata,
}

impl JobRules {
    /// Compiles the rules of `job`.
    ///
    /// # Errors
    /// A relabel rule is invalid.
    pub fn new(job: &Job) -> Result<Self, relabel::RulesError> {
        let settings = job.samples.clone();
        let relabel = Relabel::of_job(&settings.relabel)?;
        let SampleRules { honor_labels, legacy_names, labels_max, label_name_bytes_max, label_value_bytes_max, .. } = settings;
        let limits = (labels_max, label_name_bytes_max, label_value_bytes_max);
        let deciding = (relabel.fingerprint(), honor_labels, legacy_names, limits, &settings.external_labels);
        let fingerprint = xxh3_64(format!("{deciding:?}").as_bytes());
        let factor = settings.bucket_factor_min;
        let schema = if factor > 1.0 { (-factor.log2().log2()).floor() as i32 } else { EXPONENTIAL_SCHEMA_MAX };
        let schema_max = schema.clamp(EXPONENTIAL_SCHEMA_MIN, EXPONENTIAL_SCHEMA_MAX);
        Ok(Self { settings, relabel, schema_max, fingerprint, metadata: SharedMetadata::default() })
    }
}

/// `known` are the lines of metadata in the previous body.
fn read(body: &Body, settings: &SampleRules, seed: u64, known: &[sink::MetadataLine], sink: &mut impl sink::Sink) -> Result<(), BodyError> {
    match body.protocol {
        Protocol::Protobuf => protobuf::read(&body.bytes, settings, seed, sink),
        Protocol::OpenMetrics1 | Protocol::OpenMetrics0 => text::read(&body.bytes, Format::OpenMetrics, settings, seed, known, sink),
        Protocol::Text1 | Protocol::Text0 => text::read(&body.bytes, Format::Prometheus, settings, seed, known, sink),
    }
}

/// What is remembered of one target from scrape to scrape. Dropping it writes nothing, and cloning it is cheap.
#[derive(Clone, Debug)]
pub struct TargetSeries {
    rules: Arc<JobRules>,
    labels: Labels,
    catalog: Arc<Catalog>,
    metadata: Metadata,
    /// The slot whose batch last had the metadata.
    metadata_sent_ms: i64,
    memory: Arc<TargetMemory>,
}

type Recorded = (Arc<Batch>, Option<BodyError>);

impl TargetSeries {
    /// Starts without series. `labels` are the final labels of the target.
    #[must_use]
    pub fn new(rules: Arc<JobRules>, labels: &LabelSet) -> Self {
        let visible = labels.iter().filter(|(name, value)| !name.starts_with("__") && !value.is_empty());
        let labels = Labels::from_sorted(visible.map(|(name, value)| (name.as_str(), value.as_str())));
        let memory = Arc::new(TargetMemory::new(&NodeMemory::with_limits(u64::MAX)));
        Self { rules, labels, catalog: Arc::default(), metadata: Metadata::default(), metadata_sent_ms: i64::MIN, memory }
    }

    /// Charges its series and samples to the memory of `node`. Without that, only the limits of a body apply.
    #[must_use]
    pub fn charged_to(self, node: &IngestHandle) -> Self {
        Self { memory: Arc::new(TargetMemory::new(node.cluster().memory())), ..self }
    }

    /// Replaces the rules after a reload. Series that the next scrape no longer yields get stale markers.
    pub fn set_rules(&mut self, rules: Arc<JobRules>) {
        self.rules = rules;
    }

    /// Returns the samples of a slot, and the reason if the body was dropped. A large body is parsed on a worker thread.
    ///
    /// Dropping the future changes nothing.
    pub async fn record(&mut self, node: &IngestHandle, workspace: &Arc<Workspace>, attempt: Attempt) -> (Arc<Batch>, Option<BodyError>) {
        let body_bytes = attempt.body.as_ref().map_or(0, |body| body.bytes.len());
        if body_bytes <= INLINE_BYTES
            && self.catalog.is_small()
            && workspace.relabel.is_ready()
            && let Some(recorded) = self.record_in(workspace, &attempt, Place::Reactor)
        {
            return recorded;
        }
        let attempt = Arc::new(attempt);
        loop {
            let (mut next, workspace, attempt) = (self.clone(), Arc::clone(workspace), Arc::clone(&attempt));
            match node.writes().run(move || (next.record_in(&workspace, &attempt, Place::Worker), next)).await {
                Ok((recorded, next)) => {
                    *self = next;
                    return recorded.unwrap_or_default();
                }
                // A busy node must not report the target as down. Each target waits with one body at most.
                Err(ComputeError::Overloaded { .. }) => tokio::time::sleep(WORKER_RETRY).await,
                Err(error) => return (Arc::default(), Some(BodyError::Internal { cause: error.to_string() })),
            }
        }
    }

    /// As [`TargetSeries::record`], on the calling thread.
    pub fn record_with(&mut self, workspace: &WorkspaceRules<'_>, attempt: &Attempt) -> (Arc<Batch>, Option<BodyError>) {
        self.scan(workspace, attempt, Place::Worker).unwrap_or_default()
    }

    fn record_in(&mut self, workspace: &Workspace, attempt: &Attempt, place: Place) -> Option<Recorded> {
        let relabel = match workspace.relabel.get() {
            Ok(relabel) => relabel,
            Err(error) => return Some((Arc::default(), Some(BodyError::Internal { cause: error.to_string() }))),
        };
        let admit = AdmitLimits::of(&workspace.record.quotas, i64::MIN);
        self.scan(&WorkspaceRules { admit, relabel, hash_key: workspace.record.placement_key }, attempt, place)
    }

    /// Returns `None`, and changes nothing, if the work is too much for the reactor's thread.
    fn scan(&mut self, workspace: &WorkspaceRules<'_>, attempt: &Attempt, place: Place) -> Option<Recorded> {
        // The series of a workspace that was replaced by another of its name need no markers.
        let previous = if self.catalog.hash_key == workspace.hash_key { Arc::clone(&self.catalog) } else { Arc::default() };
        let begin = || Scan::new(Resolver::new(&self.rules, &self.labels, workspace), &previous, &self.memory, attempt.slot_ms, place);
        let (mut scan, mut error) = (begin(), None);
        // As in Prometheus, an empty body is valid in every format.
        let body = attempt.body.as_ref().filter(|body| !body.bytes.is_empty());
        if let Some(body) = body {
            error = read(body, &self.rules.settings, scan.seed(), &self.metadata.known.lines, &mut scan)
                .and_then(|()| scan.check_limits())
                .err();
        }
        let mut counts = scan.counts();
        if error.is_some() {
            scan.require_place()?;
            (scan, counts) = (begin(), Counts { series_added: 0, ..counts });
        }
        let has_samples = body.is_some() && error.is_none();
        // A target that has outgrown the memory gives all of it back.
        if !has_samples && !error.as_ref().is_some_and(BodyError::is_out_of_memory) {
            scan.keep_previous();
        }
        let is_up = attempt.body.is_some() && error.is_none();
        scan.report(report::samples(attempt, &self.rules.settings, counts, is_up));
        scan.require_place()?;
        let (mut batch, catalog, described) = scan.finish();
        // The margin lets histograms and exemplars vary while the pool is full.
        self.memory.settle(catalog.bytes + batch.sample_bytes() + batch.record_bytes() / 8);
        self.catalog = catalog;
        if has_samples {
            let is_due = attempt.slot_ms.saturating_sub(self.metadata_sent_ms) >= METADATA_INTERVAL_MS;
            if self.metadata.update(&described, &self.rules.metadata) || is_due {
                (batch.metadata, self.metadata_sent_ms) = (self.metadata.clone(), attempt.slot_ms);
            }
        }
        Some((Arc::new(batch), error))
    }

    /// Returns stale markers at `slot_ms` for all series of a target that was removed, including `up`.
    #[must_use]
    pub fn end(self, slot_ms: i64) -> Arc<Batch> {
        let Catalog { series, labels, hash_key, .. } = &*self.catalog;
        let rows = catalog::stale_markers(series, &[], slot_ms).collect();
        Arc::new(Batch { rows, labels: labels.clone(), hash_key: *hash_key, ..Batch::default() })
    }

    /// The metadata of the latest successful scrape, sorted by name.
    #[must_use]
    pub fn metadata(&self) -> Arc<[FamilyMetadata]> {
        Arc::clone(&self.metadata.known.families)
    }
}
