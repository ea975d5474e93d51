//! Applies an `Import` entry: adds the samples of a batch whose timestamps their series do not have yet.
//!
//! The sample windows do not apply. Conflicts are resolved here against the logical content, and not at read time by log index: compaction
//! and repair give pages new log indexes, differently on each replica (`invariants.md` C1).

mod backlog;
mod duplicates;
mod existing;
mod load;
mod replica;
mod thaw;

pub use load::ImportMemory;
pub(super) use load::{ImportLoad, Pending};

use super::Shard;
use super::apply::Fault;
use super::write::metric_number;
use crate::chunk::{PageCoder, Samples};
use crate::entry::{Budget, Created, PartKey, RulesVersion};
use crate::head::{EncodedPage, Line, Series, content_at, join};
use crate::import::{Batch, BatchPage, BatchSeries, Run};
use crate::postings::Pairs;
use crate::record::{Content, Record, Value};
use crate::rows::labels_of;
use crate::state::{Deleted, Replicated, is_on};
use crate::store::Day;
use crate::verdict::{Excess, FirstError, PartVerdict, Refusal, SeriesLimit};
use backlog::BacklogSamples;
use duplicates::REACH_MS;
use existing::{Existing, PinnedStore};
use model::limits::FUTURE_MS_MAX;
use model::{Labels, Sample, Timestamp};
use replica::Comparison;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Series whose stored pages are in memory at once.
const SECTION_SERIES: usize = 128;
/// Estimated replay time of a series, which may have to be read from the store.
const REPLAY_PER_SERIES: Duration = Duration::from_micros(20);
const REPLAY_PER_PAGE: Duration = Duration::from_micros(1);
/// Estimated replay time of a sample that is compared with existing ones.
const REPLAY_PER_COMPARED: Duration = Duration::from_nanos(30);

impl Shard {
    /// Applies a batch, or nothing of it if the shard map puts one of its pages elsewhere or its day is cold. Restores have no `quota`,
    /// and neither have imports before feature level 9.
    pub(super) fn import(
        &self,
        state: &mut Replicated,
        log_index: u64,
        key: PartKey,
        quota: Option<Budget>,
        batch: &Batch<'_>,
    ) -> Result<PartVerdict, Fault> {
        if let Some(verdict) = state.ring.get(&key) {
            return Ok(verdict.clone());
        }
        if !batch.series.iter().all(|series| self.is_placed_here(state, series, state.routed_by(&key))) {
            return Ok(PartVerdict { stale_rows: vec![0], ..PartVerdict::default() });
        }
        if state.cold.has(batch.day) {
            return Ok(PartVerdict::cold(batch.day));
        }
        let named = batch.series.iter().map(|series| Created { fp128: series.fp128, placement: series.placement, labels: series.labels });
        let named: Vec<Created<'_>> = named.collect();
        self.return_named(state, &named.iter().collect::<Vec<_>>())?;
        let mut importer = Importer::new(self, state, log_index, batch.day, quota);
        let store = PinnedStore::open(self, batch.day);
        for section in batch.series.chunks(SECTION_SERIES) {
            let (stored, mut around) = (store.read(section, 0)?, None);
            for series in section {
                let existing = Existing::of(self, series, &stored, 0);
                let mut comparison = Comparison::default();
                if series.ha_replica.is_some() && existing.slot.is_some() {
                    importer.note_unnamed(state);
                    let around = match &mut around {
                        Some(around) => around,
                        unread @ None => unread.insert(store.read(section, REACH_MS)?),
                    };
                    comparison = importer.compare(state, series, Existing::of(self, series, around, REACH_MS))?;
                }
                importer.compare_with_election(state, series, &mut comparison)?;
                importer.series(state, series, existing, &comparison)?;
            }
        }
        drop(store);
        let verdict = importer.finish(state);
        self.told.set_kept(state);
        state.ring.put(state.time_ms, key, &verdict);
        Ok(verdict)
    }

    /// Whether every generation that overlaps the series' samples puts it on this shard (`invariants.md` C8).
    fn is_placed_here(&self, state: &Replicated, series: &BatchSeries<'_>, routed_by: u64) -> bool {
        let (first_ms, last_ms) = series.range();
        let mut later = state.map.generations.iter().filter(|generation| first_ms < generation.from_ms && generation.from_ms <= last_ms);
        state.map.takes(self.id, series.placement, routed_by, first_ms)
            && later.all(|generation| is_on(generation, self.id, series.placement))
    }
}

/// The day of entry time, by which the import quota is counted.
fn today(state: &Replicated) -> u16 {
    Day::of(state.time_ms).map_or(0, |day| day.0)
}

/// The state of applying one batch.
struct Importer<'a> {
    shard: &'a Shard,
    log_index: u64,
    day: Day,
    /// The series that imports may create in a day.
    quota: Option<Budget>,
    /// The timestamps that are neither expired nor too far in the future.
    admitted_ms: RangeInclusive<Timestamp>,
    /// By what imported and stored samples are compared.
    content_of: fn(&Value) -> Content,
    verdict: PartVerdict,
    /// The position of the current series in the batch.
    ordinal: u32,
    /// The first and the last timestamp stored.
    written: Option<(Timestamp, Timestamp)>,
    /// The same, without forwarded backlogs.
    history: Option<(Timestamp, Timestamp)>,
    /// The series that got samples without a replica, and their times, until they are recorded together.
    unnamed: Vec<(u32, (Timestamp, Timestamp))>,
    /// The names of the HA clusters that were looked up, by their hashes.
    ha_clusters: BTreeMap<u64, Option<Box<str>>>,
    pending: Pending,
    replay: Duration,
    coder: PageCoder,
    samples: Samples,
}

impl<'a> Importer<'a> {
    fn new(shard: &'a Shard, state: &Replicated, log_index: u64, day: Day, quota: Option<Budget>) -> Self {
        let oldest_ms = state.dropped_before_ms.max(state.time_ms.saturating_sub(state.limits.retention_ms));
        Self {
            shard,
            log_index,
            day,
            quota,
            admitted_ms: oldest_ms..=state.time_ms.saturating_add(FUTURE_MS_MAX),
            content_of: if state.rules_version >= RulesVersion::V3 { Value::content_without_empty_buckets } else { Value::content },
            verdict: PartVerdict::default(),
            ordinal: 0,
            written: None,
            history: None,
            unnamed: Vec::new(),
            ha_clusters: BTreeMap::new(),
            pending: Pending::default(),
            replay: Duration::ZERO,
            coder: PageCoder::default(),
            samples: Samples::default(),
        }
    }

    /// Stores a series, without the samples that another source covers.
    fn series(
        &mut self,
        state: &mut Replicated,
        series: &BatchSeries<'_>,
        mut existing: Existing<'_>,
        comparison: &Comparison,
    ) -> Result<(), Fault> {
        let labels = labels_of(series.labels)?;
        let deleted = if existing.is_empty() { Deleted::default() } else { state.tombstones.of(&labels) };
        let (sid, mut pages) = (existing.sid.unwrap_or(state.next_sid), Vec::with_capacity(series.pages.len()));
        for page in &series.pages {
            let present = existing.within(page.first_ms, page.last_ms, &deleted, &mut self.coder, self.content_of)?;
            if present.is_empty()
                && comparison.duplicates.is_empty()
                && self.admitted_ms.contains(&page.first_ms)
                && self.admitted_ms.contains(&page.last_ms)
            {
                pages.push(EncodedPage::copy_of(page));
            } else {
                let is_unknown = |t| replica::is_source_unknown(state, series, sid, t);
                self.keep_absent(page, present, comparison, &is_unknown, &labels, &mut pages)?;
            }
        }
        self.replay += REPLAY_PER_SERIES + REPLAY_PER_PAGE * series.pages.len() as u32;
        if existing.is_evictable {
            self.pending.add_series(series.labels);
        }
        let accepted = self.verdict.accepted;
        let hours = self.hours_of(state, series, sid, &pages)?;
        let range_ms = pages.first().zip(pages.last()).map(|(first, last)| (first.first_ms, last.last_ms));
        let backlog = series.is_backlog.then(|| BacklogSamples::of(self, state, existing.slot, &pages)).transpose()?;
        self.store(state, series, existing.slot, labels, pages)?;
        let stored_ms = range_ms.filter(|_| self.verdict.accepted > accepted);
        if let Some(range_ms) = stored_ms {
            match backlog {
                Some(backlog) => {
                    backlog.note(state, sid);
                    self.claim(state, series, comparison, sid, range_ms.1);
                }
                None => self.history = Some(join(self.history, range_ms.0, range_ms.1)),
            }
            self.note_source(state, series, sid, hours, &comparison.foreign);
            if series.ha_replica.is_none() && state.rules_version >= RulesVersion::V3 {
                self.unnamed.push((sid, range_ms));
            }
        }
        self.ordinal += 1;
        Ok(())
    }

    /// Appends pages of the samples of `page` that are admitted and not `present`, and counts the other samples. A duplicate at
    /// a time whose source `is_unknown` counts as a conflict, because it may be no duplicate.
    fn keep_absent(
        &mut self,
        page: &BatchPage<'_>,
        present: &[(Timestamp, Content)],
        comparison: &Comparison,
        is_unknown: &dyn Fn(Timestamp) -> bool,
        labels: &Labels,
        pages: &mut Vec<EncodedPage>,
    ) -> Result<(), Fault> {
        self.samples.clear();
        page.decode(&mut self.coder, &mut self.samples)?;
        self.replay += REPLAY_PER_COMPARED * page.count as u32;
        let Samples { ts, values, records } = &self.samples;
        let floats = ts.iter().zip(values).map(|(t, value)| Record::float(Sample { timestamp_ms: *t, value: *value }));
        let (mut absent, mut present) = (Vec::new(), present.iter().peekable());
        // A page decodes to plain floats or to records, never to both.
        for record in floats.chain(records.iter().cloned()) {
            let timestamp_ms = record.timestamp_ms;
            while present.next_if(|(t, _)| *t < timestamp_ms).is_some() {}
            let kind = match present.peek().filter(|(t, _)| *t == timestamp_ms) {
                _ if timestamp_ms < *self.admitted_ms.start() => Refusal::TooOld,
                _ if timestamp_ms > *self.admitted_ms.end() => Refusal::TooFarInFuture,
                Some((_, content)) if content.is_same((self.content_of)(&record.value)) => {
                    self.verdict.unchanged += 1;
                    continue;
                }
                stored if comparison.is_duplicate(timestamp_ms, stored.is_some()) => {
                    if !is_unknown(timestamp_ms) {
                        self.verdict.deduplicated += 1;
                        continue;
                    }
                    if !std::mem::replace(&mut self.verdict.is_source_unknown, true) {
                        self.verdict.first_error = None;
                    }
                    Refusal::Duplicate
                }
                Some(_) => Refusal::Duplicate,
                None => {
                    absent.push(record);
                    continue;
                }
            };
            let ordinal = self.ordinal;
            self.verdict.refuse(kind, || FirstError { ordinal, kind, labels: labels.to_string(), timestamp_ms });
        }
        if absent.len() == page.count {
            pages.push(EncodedPage::copy_of(page));
        } else {
            Run::Records(&absent).for_each_page(|page, _| pages.push(EncodedPage::encode(&mut self.coder, page)));
        }
        Ok(())
    }

    /// Adds `pages` to the series in `slot`. Without a slot it creates the series, unless there is no page (`invariants.md` C4).
    fn store(
        &mut self,
        state: &mut Replicated,
        series: &BatchSeries<'_>,
        slot: Option<u32>,
        labels: Labels,
        pages: Vec<EncodedPage>,
    ) -> Result<(), Fault> {
        let (Some(first), Some(last)) = (pages.first(), pages.last()) else { return Ok(()) };
        let (first_ms, last_ms) = (first.first_ms, last.last_ms);
        let samples: u32 = pages.iter().map(|page| page.count).sum();
        self.samples.clear();
        last.borrowed().decode(&mut self.coder, &mut self.samples)?;
        let last_content = content_at(&self.samples, last_ms).expect("decoding checks the last timestamp of a page");
        let grown = match slot {
            Some(slot) => {
                if let Some(excess) = self.exceeded_by_known(state, slot, last_ms) {
                    self.refuse(excess, samples);
                    return Ok(());
                }
                self.extend(state, slot, pages, last_content)
            }
            None => {
                let metric = metric_number(labels.metric_name(), state.map.placement_key);
                let is_active = state.wakes(None, last_ms);
                if let Some(excess) = self.exceeded_by_new(state, metric, &labels, is_active) {
                    self.refuse(excess, samples);
                    return Ok(());
                }
                if !state.has_free_sid() {
                    self.verdict.exceed(self.ordinal, SeriesLimit::Workspace, || Excess::out_of_ids(&labels));
                    self.verdict.exceed_more(SeriesLimit::Workspace, samples - 1);
                    return Ok(());
                }
                let mut line = Line::default();
                line.import(pages, last_content, self.log_index);
                let (bytes, sid) = (line.bytes(), state.take_sid());
                let mut head = self.shard.head.write();
                let pairs = self.shard.index.write().insert(sid, labels.iter());
                head.insert(Series { sid, metric, fp128: series.fp128, placement: series.placement, pairs: Pairs(&pairs) }, line);
                self.count_new(state, metric, labels, is_active);
                self.pending.add_series(series.labels);
                bytes
            }
        };
        replica::elect(state, series, last_ms, self.log_index);
        self.pending.page_bytes += grown;
        self.verdict.accepted += samples;
        self.written = Some(join(self.written, first_ms, last_ms));
        Ok(())
    }

    /// Adds pages to a series in the head, and returns by how many bytes it grew.
    fn extend(&self, state: &mut Replicated, slot: u32, pages: Vec<EncodedPage>, last_content: Content) -> u64 {
        let mut head = self.shard.head.write();
        let state_of = |line: &Line| (line.bytes(), line.latest_ms());
        let ((bytes_before, newest_before), (bytes, newest)) = head.change(slot, |line| {
            let before = state_of(line);
            line.import(pages, last_content, self.log_index);
            (before, state_of(line))
        });
        if let Some(newest_ms) = newest.filter(|_| newest > newest_before) {
            head.note_appended(slot, newest_ms);
            if state.wakes(newest_before, newest_ms) {
                self.shard.wake(state, &head, slot);
            }
        }
        bytes.saturating_sub(bytes_before)
    }

    /// Returns the limit that a new series would exceed: the import quota, or a limit of active series (`invariants.md` C9).
    fn exceeded_by_new(&self, state: &Replicated, metric: u32, labels: &Labels, is_active: bool) -> Option<Excess> {
        let meter = state.meter.as_ref()?;
        let spent = self.quota.filter(|quota| meter.imported_on(today(state)) >= quota.share).map(|quota| (SeriesLimit::Import, quota));
        let (kind, budget) = spent.or_else(|| if is_active { meter.exceeded(metric, labels, 0) } else { None })?;
        Some(Excess::new(kind, budget, labels))
    }

    /// Returns the limit that the series in `slot` would exceed if samples up to `last_ms` made it active.
    fn exceeded_by_known(&self, state: &Replicated, slot: u32, last_ms: Timestamp) -> Option<Excess> {
        let head = self.shard.head.read();
        let wakes = self.quota.is_some() && state.wakes(head.line(slot)?.latest_ms(), last_ms);
        if wakes { self.shard.exceeded_on_wake(state, &head, slot, 0) } else { None }
    }

    /// Refuses all samples of the current series.
    fn refuse(&mut self, excess: Excess, samples: u32) {
        let kind = excess.kind;
        self.verdict.exceed(self.ordinal, kind, || excess);
        self.verdict.exceed_more(kind, samples - 1);
    }

    /// Counts the series that was just created.
    fn count_new(&self, state: &mut Replicated, metric: u32, labels: Labels, is_active: bool) {
        let today = today(state);
        let Some(meter) = &mut state.meter else { return };
        if self.quota.is_some() {
            meter.imported_series = Some((today, meter.imported_on(today) + 1));
        }
        if is_active {
            meter.add(metric, || labels);
        } else if state.rules_version >= RulesVersion::V3 {
            // Series from `first_new` on are taken as counted, and this one is not. A series that a write has just created with an old
            // sample may now count twice until the next full count.
            meter.first_new = state.next_sid;
        }
    }

    fn finish(mut self, state: &mut Replicated) -> PartVerdict {
        self.note_unnamed(state);
        let Self { shard, log_index, day, verdict, written, history, pending, replay, .. } = self;
        let samples = u64::from(verdict.accepted);
        if let Some((first_ms, last_ms)) = written {
            state.samples += samples;
            state.imported_samples += samples;
            state.bounds = Some(join(state.bounds, first_ms, last_ms));
            if let Some(meter) = &mut state.meter {
                *meter.stored.entry(day.0).or_default() += samples;
            }
            state.version_days(first_ms, last_ms, log_index);
            shard.journal.changes.lock().note(first_ms, last_ms, log_index);
            shard.journal.imports.lock().note_day(day, state.time_ms, log_index);
        }
        if let Some((first_ms, last_ms)) = history {
            state.forwarding.note_import(first_ms, last_ms, state.time_ms);
        }
        if let Some(meter) = &mut state.meter {
            meter.note_refused(&verdict);
        }
        Arc::make_mut(&mut state.import_sources).shrink();
        shard.journal.imports.lock().add(pending);
        let mut since = shard.checkpoints.since.lock();
        since.changes += samples;
        since.import_replay += replay;
        verdict
    }
}
