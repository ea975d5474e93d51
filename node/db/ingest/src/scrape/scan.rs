//! Collects the samples of one slot, and compares their series with those of the previous scrape.

use super::batch::{Batch, Row};
use super::catalog::{Catalog, Fate, Presence, Series, Stored, merge, remove_repeated, stale_markers};
use super::label_store::LabelWriter;
use super::memory::TargetMemory;
use super::metadata::Described;
use super::resolve::Resolver;
use super::sink::{Description, Exposed, MetadataLine, Point, Sink};
use super::{BodyError, EXPANDED_BYTES_MAX, SAMPLES_MAX};
use crate::decode::WireHistogram;
use crate::split::encode_labels;
use crate::split::sink::PointExemplar;
use exchange::text::Exemplar;
use hashbrown::HashTable;
use model::Timestamp;
use model::histogram::EXPONENTIAL_SCHEMA_MIN;
use std::sync::Arc;
use tsdb::record::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of new series that are resolved on the reactor's thread, if there are no relabel rules.
const INLINE_RESOLVED_BYTES: usize = 64 << 10;
/// What a new series counts beside its labels.
const SERIES_BYTES: usize = 64;
/// The memory of a new series: its entry in the catalog, and its place in the tables that find, order and compare series.
const NEW_SERIES_BYTES: usize = size_of::<Series>() + 24;
/// The charge is raised after this many plain floats.
const CHARGE_SAMPLES: usize = 256;
const EXPANDED: &str = "bytes of labels, histograms and exemplars";

/// The thread that a scan runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Reactor,
    Worker,
}

/// The values of the report series.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) scraped: usize,
    /// Samples after metric relabeling.
    pub(super) kept: usize,
    pub(super) series_added: usize,
}

/// One slot of one target. The series of the previous scrape keep their positions as numbers, and new ones follow them.
pub(super) struct Scan<'a> {
    resolver: Resolver<'a>,
    previous: &'a Arc<Catalog>,
    memory: &'a TargetMemory,
    slot_ms: Timestamp,
    place: Place,
    new: Vec<Series>,
    labels: LabelWriter,
    /// By number.
    presence: Vec<Presence>,
    /// The numbers of the series that are present, in the order of their first samples.
    order: Vec<u32>,
    /// The number of the series that probably comes next.
    next: usize,
    /// All numbers by key. It stays empty as long as the series come in their order.
    by_key: HashTable<u32>,
    batch: Batch,
    described: Described,
    counts: Counts,
    /// The samples that `sample_limit` counts. As in Prometheus 3.5, those are the floats.
    floats: u64,
    exceeds_bucket_limit: bool,
    has_repeated_series: bool,
    /// Bytes of the new series, before and after relabeling.
    resolved_bytes: usize,
    needs_worker: bool,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        resolver: Resolver<'a>,
        previous: &'a Arc<Catalog>,
        memory: &'a TargetMemory,
        slot_ms: Timestamp,
        place: Place,
    ) -> Self {
        let (known, hash_key) = (previous.series.len(), resolver.workspace.hash_key);
        Self {
            resolver,
            previous,
            memory,
            slot_ms,
            place,
            new: Vec::new(),
            labels: LabelWriter::new(previous.labels.clone()),
            presence: vec![Presence::Absent; known],
            order: Vec::with_capacity(known),
            next: 0,
            by_key: HashTable::new(),
            batch: Batch { rows: Vec::with_capacity(known), hash_key, ..Batch::default() },
            described: Described::default(),
            counts: Counts::default(),
            floats: 0,
            exceeds_bucket_limit: false,
            has_repeated_series: false,
            resolved_bytes: 0,
            needs_worker: false,
        }
    }

    pub(super) fn seed(&self) -> u64 {
        self.resolver.seed()
    }

    pub(super) fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns `None` if the scan was abandoned, and must be repeated on a worker thread.
    pub(super) fn require_place(&self) -> Option<()> {
        (!self.needs_worker).then_some(())
    }

    /// Checks the limits that do not stop the reading, so that the report series count the whole body.
    pub(super) fn check_limits(&self) -> Result<(), BodyError> {
        if self.exceeds_sample_limit() {
            Err(BodyError::SampleLimit)
        } else if self.exceeds_bucket_limit {
            Err(BodyError::BucketLimit)
        } else {
            Ok(())
        }
    }

    #[inline]
    fn exceeds_sample_limit(&self) -> bool {
        (1..self.floats).contains(&self.resolver.job.settings.samples_max)
    }

    /// Keeps the series of the previous scrape known through a slot without samples. They end, but are not new when they return.
    pub(super) fn keep_previous(&mut self) {
        self.next = self.previous.series.iter().take_while(|series| !series.is_report).count();
        self.presence[..self.next].fill(Presence::Untracked);
        self.order.extend(0..self.next as u32);
    }

    /// Adds the report series.
    pub(super) fn report(&mut self, samples: impl Iterator<Item = (&'static str, f64)>) {
        let seed = xxh3_64_with_seed(b"report", self.seed());
        for (name, value) in samples {
            let key = xxh3_64_with_seed(name.as_bytes(), seed);
            let number = match self.find(key) {
                Some(number) => number,
                None if self.leaves_reactor() => return,
                None => {
                    let (fate, stored) = self.resolver.report(name, &mut self.labels);
                    self.insert(key, 0, fate, stored, true)
                }
            };
            self.enter(number);
            self.presence[number] = Presence::Tracked;
            if let Some(row) = self.row(number, self.slot_ms, Value::Float(value), 0) {
                self.batch.reports.push(row);
            }
        }
    }

    /// Returns the samples with the stale markers, the series for the next scrape, and the metadata.
    pub(super) fn finish(self) -> (Batch, Arc<Catalog>, Described) {
        let Self { previous, new, labels, presence, order, mut batch, described, slot_ms, has_repeated_series, by_key, .. } = self;
        drop(by_key);
        batch.labels = labels.finish();
        let is_tracked = |number: u32| presence[number as usize] == Presence::Tracked;
        let is_unchanged = new.is_empty()
            && order.len() == previous.series.len()
            && order
                .iter()
                .zip(0..)
                .zip(&previous.series)
                .all(|((number, at), series)| *number == at && is_tracked(at) == series.is_tracked);
        let catalog = if is_unchanged {
            Arc::clone(previous)
        } else {
            let series = merge(&previous.series, new, &order, &presence);
            for marker in stale_markers(&previous.series, &series, slot_ms) {
                batch.row_label_bytes += marker.series.labels.bytes as usize;
                batch.rows.push(marker);
            }
            Arc::new(Catalog::new(series, batch.labels.clone(), batch.hash_key))
        };
        if catalog.has_collisions || has_repeated_series {
            // The first sample stands, as in Prometheus, which appends the report series last.
            remove_repeated(&mut batch.rows, &mut batch.reports);
        }
        if batch.rows.capacity() > batch.rows.len() + batch.rows.len() / 8 + 16 {
            batch.rows.shrink_to_fit();
        }
        (batch, catalog, described)
    }

    /// Charges the target for what the scan holds, and for what [`Self::finish`] will need for the new series.
    fn charge(&self) -> Result<(), BodyError> {
        let new_bytes = self.new.len() * NEW_SERIES_BYTES + self.labels.added_bytes();
        self.memory.grow_to(self.previous.bytes + new_bytes + self.batch.sample_bytes(), self.batch.row_label_bytes)
    }

    /// Decides whether another new series is too much for this thread. One relabel rule can take long.
    fn leaves_reactor(&mut self) -> bool {
        self.needs_worker |=
            self.place == Place::Reactor && (self.resolver.has_relabel_rules() || self.resolved_bytes > INLINE_RESOLVED_BYTES);
        self.needs_worker
    }

    #[cold]
    fn find_by_key(&mut self, key: u64) -> Option<usize> {
        let Self { previous, new, by_key, presence, .. } = self;
        let key_of = |number: &u32| series_at(previous, new, *number as usize).key;
        by_key.reserve(presence.len() - by_key.len(), key_of);
        for number in by_key.len() as u32..presence.len() as u32 {
            by_key.insert_unique(key_of(&number), number, key_of);
        }
        by_key.find(key, |number| key_of(number) == key).map(|number| *number as usize)
    }

    fn insert(&mut self, key: u64, text_bytes: usize, fate: Fate, stored: Stored, is_report: bool) -> usize {
        self.resolved_bytes += stored.labels.bytes as usize + SERIES_BYTES;
        self.new.push(Series { key, stored, text_bytes: text_bytes as u32, fate, is_tracked: false, is_report });
        self.presence.push(Presence::Absent);
        self.presence.len() - 1
    }

    /// Notes that a series is present, and returns whether this is its first sample.
    #[inline]
    fn enter(&mut self, number: usize) -> bool {
        if self.presence[number] != Presence::Absent {
            return false;
        }
        self.presence[number] = Presence::Untracked;
        self.order.push(number as u32);
        if number < self.previous.series.len() {
            self.next = number + 1;
        }
        true
    }

    /// Returns `None` if the workspace's rules drop the sample, which has this many `exemplars`.
    #[inline]
    fn row(&mut self, number: usize, timestamp_ms: Timestamp, value: Value, exemplars: usize) -> Option<Row> {
        let (series, batch) = (series_at(self.previous, &self.new, number), &mut self.batch);
        if series.fate == Fate::Discarded {
            *(if matches!(value, Value::Float(_)) { &mut batch.discarded.samples } else { &mut batch.discarded.histograms }) += 1;
            batch.discarded.exemplars += exemplars as u32;
            return None;
        }
        let (is_new, label_bytes) = (number >= self.previous.series.len(), series.stored.labels.bytes as usize);
        batch.row_label_bytes += label_bytes;
        if is_new || series.fate == Fate::Refused {
            batch.needed_label_bytes += label_bytes;
        }
        Some(Row::new(series, is_new, timestamp_ms, value))
    }

    /// Validates a histogram, and lowers its resolution to the job's limits.
    fn histogram(&mut self, exposed: WireHistogram) -> Result<Value, BodyError> {
        let invalid = |subject: String| BodyError::Invalid { cause: "invalid native histogram", subject };
        let mut histogram = exposed.checked().map_err(|error| invalid(error.to_string()))?;
        let (job, is_exponential) = (self.resolver.job, !histogram.uses_custom_buckets());
        if is_exponential {
            histogram.compact(0);
        }
        loop {
            let buckets = histogram.positive_buckets.len() + histogram.negative_buckets.len();
            let has_too_many = (1..buckets as u64).contains(&job.settings.buckets_max);
            if !is_exponential || histogram.schema == EXPONENTIAL_SCHEMA_MIN || (!has_too_many && histogram.schema <= job.schema_max) {
                self.exceeds_bucket_limit |= has_too_many;
                self.batch.histogram_bytes += histogram.size();
                return Ok(Value::Histogram(Arc::new(histogram)));
            }
            histogram.reduce_resolution(job.schema_max.min(histogram.schema - 1)).map_err(|error| invalid(error.to_string()))?;
        }
    }

    fn add_exemplars(&mut self, row: &mut Row, exemplars: &[Exemplar<'_>]) {
        let (batch, mut region) = (&mut self.batch, Vec::new());
        let first = batch.exemplars.len();
        // A histogram repeats its exemplars, and only their timestamps tell the new ones.
        let default_ms = matches!(row.value, Value::Float(_)).then_some(row.timestamp_ms);
        for exemplar in exemplars {
            let Some(timestamp_ms) = exemplar.timestamp_ms.or(default_ms) else { continue };
            let mut labels = exemplar.labels.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())).collect();
            if !encode_labels(&mut labels, &mut region) {
                batch.exemplars_dropped += 1;
                continue;
            }
            let start = batch.exemplar_labels.len();
            batch.exemplar_labels.extend_from_slice(&region);
            batch.exemplars.push(PointExemplar { timestamp_ms, value: exemplar.value, labels: start..start + region.len() });
        }
        batch.exemplars[first..].sort_by(|a, b| a.timestamp_ms.cmp(&b.timestamp_ms).then(a.value.total_cmp(&b.value)));
        row.exemplars = first as u32..batch.exemplars.len() as u32;
    }
}

impl Sink for Scan<'_> {
    #[inline]
    fn expected_bytes(&self) -> usize {
        self.previous.series.get(self.next).map_or(0, |series| series.text_bytes as usize)
    }

    #[inline]
    fn find(&mut self, key: u64) -> Option<usize> {
        if self.previous.series.get(self.next).is_some_and(|series| series.key == key) { Some(self.next) } else { self.find_by_key(key) }
    }

    fn learn(&mut self, key: u64, text_bytes: usize, labels: &[(&str, &str)]) -> Result<usize, BodyError> {
        self.resolved_bytes += labels.iter().map(|(name, value)| name.len() + value.len() + 2).sum::<usize>();
        // This also bounds the work for series that are dropped.
        BodyError::check(self.resolved_bytes / 2, EXPANDED_BYTES_MAX, EXPANDED)?;
        if self.leaves_reactor() {
            return Err(BodyError::Internal { cause: "it needs a worker thread".to_owned() });
        }
        self.charge()?;
        let (fate, stored) = self.resolver.scraped(labels, &mut self.labels)?;
        Ok(self.insert(key, text_bytes, fate, stored, false))
    }

    #[inline]
    fn add(&mut self, number: usize, point: Point<'_>) -> Result<(), BodyError> {
        self.counts.scraped += 1;
        BodyError::check(self.counts.scraped, SAMPLES_MAX, "samples")?;
        let is_first = self.enter(number);
        if series_at(self.previous, &self.new, number).fate == Fate::Dropped {
            return Ok(());
        }
        self.counts.kept += 1;
        let settings = &self.resolver.job.settings;
        let timestamp_ms = point.timestamp_ms.filter(|_| settings.honor_timestamps);
        if !is_first {
            if timestamp_ms.is_none() {
                return Ok(());
            }
            self.has_repeated_series = true;
        }
        if timestamp_ms.is_none() || settings.track_timestamps_staleness {
            self.presence[number] = Presence::Tracked;
        }
        self.counts.series_added += usize::from(is_first && number >= self.previous.series.len());
        if self.counts.kept.is_multiple_of(CHARGE_SAMPLES) || !point.exemplars.is_empty() || matches!(point.value, Exposed::Histogram(_)) {
            self.charge()?;
        }
        let value = match point.value {
            Exposed::Float(value) => {
                self.floats += 1;
                Value::Float(value)
            }
            Exposed::Histogram(histogram) => self.histogram(*histogram)?,
        };
        if !self.exceeds_sample_limit()
            && let Some(mut row) = self.row(number, timestamp_ms.unwrap_or(self.slot_ms), value, point.exemplars.len())
        {
            if !point.exemplars.is_empty() {
                self.add_exemplars(&mut row, point.exemplars);
            }
            self.batch.rows.push(row);
        }
        BodyError::check(self.batch.row_label_bytes + self.batch.record_bytes(), EXPANDED_BYTES_MAX, EXPANDED)
    }

    #[inline]
    fn describe(&mut self, family: &str, description: Description<'_>) {
        self.described.push(family, description);
    }

    fn describe_line(&mut self, line: MetadataLine) {
        self.described.push_line(line);
    }

    fn repeat_descriptions(&mut self) {
        self.described.is_repeated = true;
    }
}

#[inline]
fn series_at<'s>(previous: &'s Catalog, new: &'s [Series], number: usize) -> &'s Series {
    previous.series.get(number).unwrap_or_else(|| &new[number - previous.series.len()])
}
