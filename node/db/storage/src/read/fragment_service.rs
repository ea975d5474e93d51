//! Reads one fragment from one replica on this node, after a read barrier.

mod spec;

pub(super) use spec::COPIES;
pub use spec::{Found, FoundExemplar, ReadError, ReadKind, ReadSpec, SeriesExemplars};

use super::changes::ShardChanges;
use super::downloads::Downloads;
use super::frames::{FRAME_BYTES, put_exemplars, put_family, put_samples, put_series, put_text};
use super::memory::{Claim, Ticket};
use super::scatter::attempt_deadline;
use crate::cold::read::{ColdRead, Needs, Request};
use crate::shard::LocalShard;
use crate::shard::scrubber::Suspicion;
use crate::{StorageHandle, metrics};
use base::span::{self, StageSite};
use bytes::Bytes;
use model::planted::{self, Bug};
use model::{Matcher, StoreId};
use promql::source::{HistogramSample, RawSeries};
use raft::BarrierError;
use std::cell::OnceCell;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;
use tsdb::record::{Record, Value};
use tsdb::store::Day;
use tsdb::view::{ReadError as StorageError, ReadView, SelectedSeries, TimeRange};

/// What a typical label set takes in memory.
const SERIES_BYTES_ESTIMATE: usize = 256;
/// A read of at most this many label sets is charged only afterwards.
const SERIES_UNCOUNTED_MAX: usize = 10_000;

/// Answers the read of another node. The claim holds the memory of the frames.
///
/// # Errors
/// See [`ReadError`].
pub async fn read_for_peer(
    node: &StorageHandle,
    local: Arc<LocalShard>,
    spec: ReadSpec,
    ticket: Option<Ticket>,
    deadline: Instant,
    cancelled: Arc<AtomicBool>,
) -> Result<(Vec<Bytes>, Claim), ReadError> {
    let attempt = |claim| {
        let spec = ReadSpec { memory: Some(claim), gathered: Arc::default(), ..spec.clone() };
        read_local(node, Arc::clone(&local), spec, deadline, Arc::clone(&cancelled))
    };
    let (found, claim) = node.admit_remote_read(ticket).run(deadline, attempt).await?;
    let frames = to_frames(&found);
    claim.pin(frames.iter().map(|frame| frame.len() as u64).sum());
    Ok((frames, claim))
}

/// Reads from this node's replica of `shard` what every write acknowledged before the call left there.
///
/// # Errors
/// See [`ReadError`].
pub(super) async fn read_local(
    node: &StorageHandle,
    local: Arc<LocalShard>,
    spec: ReadSpec,
    deadline: Instant,
    cancelled: Arc<AtomicBool>,
) -> Result<Found, ReadError> {
    let shard = local.id;
    let downloads = spec.memory.as_ref().map_or_else(Arc::default, |claim| Arc::clone(claim.downloads()));
    let known = KnownMap { revision: spec.known_revision, range: spec.meets() };
    let applied = if spec.skips_barrier { 0 } else { ready(node, &local, known, barrier_deadline(&downloads, deadline)).await? };
    if matches!(spec.kind, ReadKind::Changes) {
        let range = TimeRange { after_ms: spec.start_ms, to_ms: spec.end_ms };
        return Ok(Found::Changes(ShardChanges { shard, applied, changes: local.shard.changes(range) }));
    }
    let range = TimeRange { after_ms: known.range.0.saturating_sub(1), to_ms: known.range.1 };
    let _stage = span::stage_at("local_read", StageSite { node: node.cluster().store_id(), shard });
    let request = Request { local: &local, range, downloads: &downloads, deadline, cancelled: &cancelled };
    let sets = || if spec.matcher_sets.is_empty() { vec![Vec::new()] } else { spec.matcher_sets.clone() };
    let needs =
        || if matches!(spec.kind, ReadKind::Samples { .. }) { Needs::Selections(vec![(sets(), range)]) } else { Needs::Labels(sets()) };
    let cold = match spec.kind {
        ReadKind::Samples { .. } | ReadKind::Series | ReadKind::LabelNames | ReadKind::LabelValues { .. } => {
            ColdRead::prepare(node, request, needs).await?
        }
        _ => ColdRead::default(),
    };
    let work = move |local: &LocalShard, view: ReadView| {
        read(local, &view.before_pending_deletes(spec.carries_after.unwrap_or(u64::MAX)), &spec, &cancelled)
    };
    cold.compute(node, local, work).await
}

/// Until when a replica waits for its read barrier. A request that downloads gives one replica all its time, but only for downloading.
pub(super) fn barrier_deadline(downloads: &Downloads, deadline: Instant) -> Instant {
    if downloads.is_allowed() { attempt_deadline(deadline) } else { deadline }
}

/// What an asker knows of the shard map, and for which time it matters.
#[derive(Clone, Copy, Debug)]
pub struct KnownMap {
    /// Newest decided revision.
    pub(crate) revision: u64,
    /// First and last millisecond of what is read.
    pub(crate) range: (i64, i64),
}

impl KnownMap {
    /// For a caller that has no use for other shards.
    pub const ANY: Self = Self { revision: u64::MAX, range: (i64::MIN, i64::MAX) };
}

/// Waits until the replica holds what every write acknowledged before the call left; answers up to which entry that is.
///
/// # Errors
/// It lags or its leader is not known, or the shard has a newer map of that time than the asker (`invariants.md` C8).
pub async fn ready(node: &StorageHandle, local: &LocalShard, known: KnownMap, deadline: Instant) -> Result<u64, ReadError> {
    let shard = local.id;
    let unavailable = |reason: String| ReadError::Unavailable { shard, reason };
    let leader = local.group.leader().map(|(_, store)| store);
    let leader: StoreId = leader.ok_or_else(|| unavailable("its leader is not known".to_owned()))?;
    if planted::is(Bug::ReadWithoutBarrier) {
        return Ok(0);
    }
    let _stage = span::stage_at("read_barrier", StageSite { node: node.cluster().store_id(), shard });
    let confirmed = node.cluster().while_heard(leader, node.cluster().barrier().confirm(shard, leader, deadline)).await;
    let index = match confirmed.unwrap_or(Err(BarrierError::Timeout)) {
        Ok(index) => index,
        Err(error) => {
            // A follower that sleeps would believe in a leader that is gone.
            local.group.stir();
            return Err(unavailable(error.to_string()));
        }
    };
    caught_up(node, local, index, known, deadline).await
}

/// The part of [`ready`] after a read barrier has returned `index`.
pub(super) async fn caught_up(
    node: &StorageHandle,
    local: &LocalShard,
    index: u64,
    known: KnownMap,
    deadline: Instant,
) -> Result<u64, ReadError> {
    let shard = local.id;
    let applied = node.cluster().while_heard(node.cluster().store_id(), local.group.wait_applied(index, deadline)).await;
    applied.unwrap_or(Err(raft::WaitError::Timeout)).map_err(|e| ReadError::Unavailable { shard, reason: e.to_string() })?;
    if local.shard.has_newer_map(known.revision, known.range.0, known.range.1) {
        return Err(ReadError::StaleMap { shard });
    }
    Ok(index)
}

fn read(local: &LocalShard, view: &ReadView, spec: &ReadSpec, cancelled: &AtomicBool) -> Result<Found, ReadError> {
    let suspicion = &local.suspicion;
    let all = [Vec::new()];
    let sets: &[Vec<Matcher>] = if spec.matcher_sets.is_empty() { &all } else { &spec.matcher_sets };
    anticipate_series(view, sets, spec)?;
    let found = match &spec.kind {
        ReadKind::Samples { samples_max } => return samples(view, suspicion, sets, spec, *samples_max, cancelled),
        ReadKind::Series => {
            union(sets, cancelled, |set| view.series(set, inclusive(spec), spec.limit.unwrap_or(usize::MAX))).map(Found::Series)
        }
        ReadKind::SeriesSample => {
            let found = view.series_sample(sets, inclusive(spec), spec.limit.unwrap_or(usize::MAX));
            found.map(|(series, of)| Found::SeriesSample { series, of })
        }
        ReadKind::LabelNames => {
            union(sets, cancelled, |set| view.label_names(set, inclusive(spec), spec.limit.unwrap_or(0))).map(Found::Texts)
        }
        ReadKind::LabelValues { label } => return label_values(view, suspicion, sets, spec, label, cancelled),
        ReadKind::Exemplars => exemplars(view, sets, spec).map(Found::Exemplars),
        ReadKind::Metadata { family } => {
            let mut families = Vec::new();
            spec.anticipate(if family.is_some() { 0 } else { local.shard.metadata_bytes() * COPIES as u64 })?;
            local.shard.families(family.as_deref(), |family, known| families.push((family.to_owned(), known.clone())));
            Ok(Found::Metadata(families))
        }
        ReadKind::Cardinality { shards, label } => {
            let (limit, is_of_all) = (spec.limit.unwrap_or(0), spec.matcher_sets.is_empty() && spec.start_ms == i64::MIN);
            let duplicates = spec.duplicates.get(&local.id);
            spec.anticipate(local.shard.series_memory().label_bytes)?;
            Ok(Found::Cardinality(match label {
                None if is_of_all => local.shard.cardinality(limit, *shards, duplicates),
                label => local.shard.cardinality_of(sets, spec.start_ms, label.as_deref(), limit, *shards, duplicates),
            }))
        }
        ReadKind::MovedSeries => Ok(Found::Cardinality(local.shard.moved_series(spec.start_ms))),
        ReadKind::DayVolume => {
            spec.anticipate(local.shard.day_volume_bytes())?;
            let volume = Day::of(spec.start_ms).map_or(Ok(None), |day| local.shard.day_volume(day, cancelled));
            // A measurement that was canceled has no result, and fails below.
            volume.map(|volume| Found::Cardinality(volume.unwrap_or_default().encode())).map_err(StorageError::from)
        }
        ReadKind::Changes => unreachable!("it is answered without a view"),
    };
    let found = found.map_err(|e| storage_error(suspicion, &e))?;
    if cancelled.load(Ordering::Relaxed) {
        return Err(ReadError::Cancelled);
    }
    spec.hold(found.working_bytes())?;
    Ok(found)
}

/// Charges the values as they are read, because a few thousand long ones can exceed the budget.
fn label_values(
    view: &ReadView,
    suspicion: &Suspicion,
    sets: &[Vec<Matcher>],
    spec: &ReadSpec,
    label: &str,
    cancelled: &AtomicBool,
) -> Result<Found, ReadError> {
    let refusal = OnceCell::new();
    let charge = |bytes| refusal.get().is_none() && spec.hold(COPIES * bytes).map_err(|error| refusal.set(error)).is_ok();
    let limit = spec.limit.unwrap_or(usize::MAX);
    let values = union(sets, cancelled, |set| view.charged_label_values(label, set, inclusive(spec), limit, &charge));
    let values = values.map_err(|error| storage_error(suspicion, &error))?;
    match refusal.into_inner() {
        Some(error) => Err(error),
        None if cancelled.load(Ordering::Relaxed) => Err(ReadError::Cancelled),
        None => Ok(Found::Texts(values)),
    }
}

/// Claims memory for a large read of label sets before it starts, because storage returns them all at once.
fn anticipate_series(view: &ReadView, sets: &[Vec<Matcher>], spec: &ReadSpec) -> Result<(), ReadError> {
    let limit = spec.limit.unwrap_or(usize::MAX);
    let is_large = matches!(spec.kind, ReadKind::Series | ReadKind::SeriesSample) && limit > SERIES_UNCOUNTED_MAX;
    let Some(claim) = spec.memory.as_ref().filter(|_| is_large) else { return Ok(()) };
    // The read itself reports an error of the index.
    let series = view.selection(sets, inclusive(spec)).map_or(0, |selection| selection.series());
    claim.anticipate((series.min(limit) * SERIES_BYTES_ESTIMATE * COPIES) as u64)
}

/// The reader's half-open range for a span whose both ends count.
fn inclusive(spec: &ReadSpec) -> TimeRange {
    TimeRange { after_ms: spec.start_ms.saturating_sub(1), to_ms: spec.end_ms }
}

/// Merges the sorted lists that `one` returns for each set.
fn union<T: Ord>(
    sets: &[Vec<Matcher>],
    cancelled: &AtomicBool,
    mut one: impl FnMut(&[Matcher]) -> Result<Vec<T>, StorageError>,
) -> Result<Vec<T>, StorageError> {
    let mut found = Vec::new();
    for set in sets {
        if cancelled.load(Ordering::Relaxed) {
            break;
        }
        found.extend(one(set)?);
    }
    if sets.len() > 1 {
        found.sort();
        found.dedup();
    }
    Ok(found)
}

fn exemplars(view: &ReadView, sets: &[Vec<Matcher>], spec: &ReadSpec) -> Result<Vec<SeriesExemplars>, StorageError> {
    let mut found = Vec::new();
    view.exemplars(sets, inclusive(spec), |labels, exemplars| {
        let read = |exemplar: &tsdb::record::Exemplar<'_>| {
            // Judged before they were stored.
            let labels = tsdb::rows::labels_of(exemplar.labels).unwrap_or_default();
            FoundExemplar { timestamp_ms: exemplar.timestamp_ms, value: exemplar.value, labels }
        };
        found.push(SeriesExemplars { labels: labels.clone(), exemplars: exemplars.iter().map(read).collect() });
    })?;
    Ok(found)
}

/// A stored series as the evaluator takes it.
pub(super) fn raw_series(series: SelectedSeries<'_>) -> RawSeries {
    RawSeries {
        labels: series.labels.clone(),
        timestamps: series.timestamps.to_vec(),
        values: series.values.to_vec(),
        start_timestamps: series.start_timestamps.to_vec(),
        histograms: series.histograms.iter().filter_map(histogram_sample).collect(),
        places: series.places.to_vec(),
    }
}

/// A stored histogram as the evaluator takes it.
pub(super) fn histogram_sample(record: &Record) -> Option<HistogramSample> {
    let Value::Histogram(histogram) = &record.value else { return None };
    Some(HistogramSample { timestamp_ms: record.timestamp_ms, start_ms: record.start_ms, histogram: Arc::clone(histogram) })
}

fn samples(
    view: &ReadView,
    suspicion: &Suspicion,
    sets: &[Vec<Matcher>],
    spec: &ReadSpec,
    samples_max: u64,
    cancelled: &AtomicBool,
) -> Result<Found, ReadError> {
    let range = TimeRange { after_ms: spec.start_ms, to_ms: spec.end_ms };
    let mut series = Vec::new();
    let mut stopped = None;
    for matchers in sets {
        let outcome = view.select(matchers, range, |one| {
            let count = (one.timestamps.len() + one.histograms.iter().map(histogram_weight).sum::<usize>()) as u64;
            if spec.gathered.fetch_add(count, Ordering::Relaxed) + count > samples_max {
                stopped = Some(ReadError::TooManySamples);
            } else if cancelled.load(Ordering::Relaxed) {
                stopped = Some(ReadError::Cancelled);
            } else {
                let one = raw_series(one);
                stopped = spec.hold(COPIES * one.heap_bytes()).err();
                series.push(one);
            }
            if stopped.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if let Some(error) = stopped.take() {
            return Err(error);
        }
        outcome.map_err(|e| storage_error(suspicion, &e))?;
    }
    Ok(Found::Samples(series))
}

/// As how many samples a histogram counts.
fn histogram_weight(record: &Record) -> usize {
    match &record.value {
        Value::Histogram(histogram) => histogram.samples(),
        Value::Float(_) => 1,
    }
}

pub(crate) fn storage_error(suspicion: &Suspicion, error: &StorageError) -> ReadError {
    let shard = suspicion.shard;
    suspicion.note(error);
    // A day may have cooled since the read was prepared. The next attempt prepares it again.
    if error.is_retriable() || matches!(error, StorageError::Cold { .. }) {
        ReadError::Unavailable { shard, reason: error.to_string() }
    } else if error.is_unknown_format() {
        // Another replica may be on a binary that reads it.
        tracing::error!(%shard, %error, "stored data has a format that this binary does not know");
        ReadError::Unavailable { shard, reason: error.to_string() }
    } else if error.is_damage() {
        // Another replica holds the same, undamaged.
        tracing::error!(%shard, %error, "stored data is damaged");
        metrics::count_damaged_read();
        ReadError::Unavailable { shard, reason: error.to_string() }
    } else {
        tracing::error!(%shard, %error, "stored data cannot be read");
        ReadError::Storage { shard, reason: error.to_string() }
    }
}

/// Cuts what was found into frames of about [`FRAME_BYTES`].
fn to_frames(found: &Found) -> Vec<Bytes> {
    let mut frames = Vec::new();
    let mut frame = Vec::new();
    let mut cut = |frame: &mut Vec<u8>, last: bool| {
        if frame.len() >= FRAME_BYTES || (last && !frame.is_empty()) {
            frames.push(Bytes::from(std::mem::take(frame)));
        }
    };
    match found {
        Found::Samples(series) => {
            for s in series {
                put_samples(&mut frame, s);
                cut(&mut frame, false);
            }
        }
        Found::Series(series) => {
            for labels in series {
                put_series(&mut frame, labels);
                cut(&mut frame, false);
            }
        }
        Found::SeriesSample { series, of } => {
            put_text(&mut frame, &of.to_string());
            for labels in series {
                put_series(&mut frame, labels);
                cut(&mut frame, false);
            }
        }
        Found::Texts(texts) => {
            for text in texts {
                put_text(&mut frame, text);
                cut(&mut frame, false);
            }
        }
        Found::Changes(changes) => changes.put(&mut frame),
        Found::Cardinality(told) => {
            for piece in told.chunks(FRAME_BYTES) {
                frame.extend_from_slice(piece);
                cut(&mut frame, false);
            }
        }
        Found::Exemplars(series) => {
            for one in series {
                put_exemplars(&mut frame, one);
                cut(&mut frame, false);
            }
        }
        Found::Metadata(families) => {
            for (family, known) in families {
                put_family(&mut frame, family, known);
                cut(&mut frame, false);
            }
        }
    }
    cut(&mut frame, true);
    frames
}
