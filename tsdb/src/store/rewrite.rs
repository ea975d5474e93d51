//! Rewriting parts of one day into one: whole pages, without what was deleted, one point a timestamp.
//!
//! The output's pages are longer than those of flushes: what is rewritten is hours old and read less often than stored.
//!
//! Inputs are read group by group, all in the order of their keys, so memory holds one group of each and one series. What is read is
//! checked against the manifest: a damaged part fails the rewrite and stays as it is.
//!
//! The output's chunks carry the log index of the checkpoint in force: everything in them was written before it, and no delete up to
//! it hides any of it any more. The exception are the samples that a delete may still give back (see `hidden`).

#![deny(clippy::indexing_slicing)]

pub(super) mod cursor;
mod hidden;

use super::checkpoint::RECORD_BATCH_BYTES;
use super::series::{NewRecord, SeriesRecord};
use super::{CheckpointWriter, Dataset, Day, PartKind, PartSeries, PartWriter, ShardStore, StoreView, StoredPart};
use crate::chunk::{PageCoder, PageInput, PageValues};
use crate::db::corrupt;
use crate::error::StoreError;
use crate::keys::{Family, SeriesKey};
use crate::rows::push_label;
use crate::runs::Runs;
use crate::state::Tombstones;
use cursor::PartCursor;
use hidden::{RunsByIndex, SeriesDeletes};
use model::hash::fp128;
use model::{Labels, SeriesId, Timestamp};
use rocksdb::WriteBatch;
use std::sync::atomic::{AtomicBool, Ordering};

/// Samples of a page: four hours at one in 15 s. Twice as many would save 0.3 % more, and whoever needs one sample has to decode all.
pub(crate) const PAGE_SAMPLES: usize = 960;
/// Records of series that are in memory together.
pub(crate) const RECORDS_AT_ONCE: usize = 8192;

/// Which parts become one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RewritePlan {
    /// Their day.
    pub day: Day,
    /// Numbers of listed parts with samples; nothing else of the day is touched.
    pub parts: Vec<u64>,
    /// Whether these are all of the day: its index is written anew too, without series of which nothing is left.
    pub is_whole_day: bool,
    /// Whether the day is over, so that this should be its last rewrite.
    pub is_over: bool,
}

/// What a rewrite did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rewritten {
    /// Series of which something is left.
    pub series: u64,
    /// Samples written.
    pub samples: u64,
    /// Bytes of the parts read.
    pub bytes_read: u64,
}

impl ShardStore {
    /// Carries a plan out; durable when it returns, the parts that were read go when no view needs them. Blocks on the disk.
    ///
    /// `tombstones` are all deletes, `hash_key` that of the workspace; `stop` is asked at every series.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`], [`StoreError::PartDamaged`], [`StoreError::CheckpointRunning`], or what
    /// [`CheckpointWriter::commit`] says. Except after a failed flip the parts are then as before.
    pub(crate) fn rewrite(
        &self,
        plan: &RewritePlan,
        tombstones: &Tombstones,
        hash_key: u64,
        stop: &AtomicBool,
    ) -> Result<Rewritten, StoreError> {
        let kind = if plan.is_whole_day && plan.is_over { PartKind::Day } else { PartKind::Merged };
        let mut writer = CheckpointWriter::begin(&self.0, kind)?;
        let view = StoreView::new(std::sync::Arc::clone(&self.0.dataset), std::sync::Arc::clone(&writer.base));
        let (point, extra) = (view.point(), view.extra().to_vec());
        let inputs: Vec<StoredPart> =
            view.parts().iter().filter(|part| part.day == plan.day && plan.parts.contains(&part.id)).copied().collect();
        if plan.is_whole_day {
            writer.remove_day(plan.day);
        } else {
            inputs.iter().for_each(|part| writer.remove_part(part.id));
        }
        let day = plan.day;
        let deleted = tombstones.meeting(day.first_ms(), day.last_ms());
        // What was settled later is not durable yet: a replay must validate the writes before it as they were validated.
        let durable = point.map_or(0, |point| point.index);
        let unsettled = deleted.only(|tombstone| tombstone.log_index <= durable && tombstone.settled_index() > durable);
        let job = Job { view: &view, settled: deleted.settled_by(durable), unsettled, durable, hash_key };
        let written = job.write(&mut writer, day, &inputs, stop)?;
        // The inputs' bytes go with the commit, unless somebody else reads them.
        drop(view);
        writer.commit_at(point, &extra)?;
        Ok(Rewritten { bytes_read: inputs.iter().map(|part| part.bytes).sum(), ..written })
    }
}

/// What a rewrite needs beside the place it writes to.
struct Job<'v> {
    view: &'v StoreView,
    settled: Tombstones,
    unsettled: Tombstones,
    durable: u64,
    hash_key: u64,
}

impl Job<'_> {
    fn write(
        &self,
        writer: &mut CheckpointWriter<'_>,
        day: Day,
        inputs: &[StoredPart],
        stop: &AtomicBool,
    ) -> Result<Rewritten, StoreError> {
        let mut cursors = Vec::with_capacity(inputs.len());
        for input in inputs {
            cursors.push(PartCursor::open(&self.view.dataset, *input)?);
        }
        let (mut runs, mut coder) = (RunsByIndex::default(), PageCoder::default());
        let (mut done, mut records) = (Rewritten::default(), WriteBatch::default());
        let mut part = writer.part(day)?;
        while let Some((metric, sid)) = cursors.iter().filter_map(PartCursor::series).min() {
            if stop.load(Ordering::Relaxed) {
                return Err(StoreError::Cancelled);
            }
            // Merging what a day has so far asks nobody for labels: reading them all would fill the cache of blocks with them.
            let is_asked = !self.settled.is_empty() || !self.unsettled.is_empty() || part.needs_labels(SeriesId(sid));
            let record = if is_asked { self.record(sid)? } else { SeriesRecord { metric, newest_ms: None, labels: Labels::empty() } };
            let labels = &record.labels;
            let deletes = SeriesDeletes { settled: self.settled.of(labels), unsettled: self.unsettled.of(labels), durable: self.durable };
            let latest = gather(&mut cursors, (metric, sid), &deletes, &mut coder, &mut runs)?;
            if runs.len() > 0 {
                begin_series(&mut part, SeriesId(sid), &record, self.hash_key)?;
                runs.runs.iter().try_for_each(|(log_index, runs)| put_runs(&mut part, runs, *log_index))?;
                done.series += 1;
                done.samples += runs.len() as u64;
            }
            if latest > record.newest_ms {
                remember(&self.view.dataset, SeriesId(sid), &SeriesRecord { newest_ms: latest, ..record }, &mut records)?;
            }
        }
        part.count_as_written_at(self.durable);
        part.finish()?;
        cursors.into_iter().try_for_each(PartCursor::finish)?;
        self.view.dataset.engine().write(records)?;
        Ok(done)
    }

    fn record(&self, sid: u32) -> Result<SeriesRecord, StoreError> {
        let missing = || {
            let key = SeriesKey { local: self.view.dataset.local, sid }.encode();
            StoreError::Missing { family: Family::Series.name(), key: key.to_vec() }
        };
        self.view.series(SeriesId(sid))?.ok_or_else(missing)
    }
}

/// Notes in the record of a series how late it had a sample. True whatever becomes of the rewrite, so it needs no flip.
fn remember(dataset: &Dataset, sid: SeriesId, record: &SeriesRecord, records: &mut WriteBatch) -> Result<(), StoreError> {
    let mut labels = Vec::new();
    put_labels(&mut labels, &record.labels);
    let SeriesRecord { metric, newest_ms, .. } = *record;
    NewRecord { sid, metric, newest_ms, labels: &labels }.put(dataset, records)?;
    if records.size_in_bytes() >= RECORD_BATCH_BYTES {
        dataset.engine().write(std::mem::take(records))?;
    }
    Ok(())
}

/// Takes one series out of all parts; gives the latest deleted sample.
fn gather(
    cursors: &mut [PartCursor<'_>],
    series: (u32, u32),
    deletes: &SeriesDeletes,
    coder: &mut PageCoder,
    runs: &mut RunsByIndex,
) -> Result<Option<i64>, StoreError> {
    runs.runs.values_mut().for_each(Runs::clear);
    let mut latest = None;
    for cursor in cursors {
        while cursor.series() == Some(series) {
            let key = SeriesKey { local: cursor.local(), sid: series.1 }.encode();
            latest = latest.max(runs.add(cursor, deletes, coder).map_err(corrupt(Family::Chunk, &key))?);
            cursor.advance()?;
        }
    }
    runs.runs.values_mut().for_each(Runs::finish);
    Ok(latest)
}

fn begin_series(part: &mut PartWriter<'_, '_>, sid: SeriesId, record: &SeriesRecord, hash_key: u64) -> Result<(), StoreError> {
    let SeriesRecord { metric, ref labels, .. } = *record;
    part.series(PartSeries { metric, sid }, |out| {
        put_labels(out, labels);
        fp128(labels, hash_key)
    })
}

fn put_runs(part: &mut PartWriter<'_, '_>, runs: &Runs, log_index: u64) -> Result<(), StoreError> {
    part.restart_order();
    if !runs.is_plain() {
        return part.records(log_index, &runs.records());
    }
    for (times, values) in runs.samples.ts.chunks(PAGE_SAMPLES).zip(runs.samples.values.chunks(PAGE_SAMPLES)) {
        part.page(log_index, PageInput { times, values: PageValues::Floats(values), starts: &[] })?;
    }
    Ok(())
}

pub(super) fn put_labels(out: &mut Vec<u8>, labels: &Labels) {
    for (name, value) in labels.iter() {
        push_label(out, name.as_bytes(), value.as_bytes());
    }
}

/// A series whose samples of a day another replica sent.
#[derive(Clone, Debug)]
pub(crate) struct SentSeries {
    pub(crate) sid: SeriesId,
    /// As this replica knows the series.
    pub(crate) record: SeriesRecord,
    pub(crate) runs: Runs,
    /// The log index of its pages.
    pub(crate) log_index: u64,
}

impl ShardStore {
    /// Lists one more part of a day, of series sorted by metric and number, in the workspace with this hash key; durable when it returns.
    ///
    /// # Errors
    /// As [`CheckpointWriter::commit`].
    pub(crate) fn add_part(&self, day: Day, written_at: u64, hash_key: u64, series: &[SentSeries]) -> Result<(), StoreError> {
        self.change(|writer| {
            let mut part = writer.part(day)?;
            for SentSeries { sid, record, runs, log_index } in series {
                begin_series(&mut part, *sid, record, hash_key)?;
                put_runs(&mut part, runs, *log_index)?;
            }
            part.count_as_written_at(written_at);
            part.finish()
        })
    }

    /// Notes in the records of listed series when each had a sample, where they tell of none as late. Durable with the next flip.
    ///
    /// # Errors
    /// A record cannot be read or written.
    pub(crate) fn remember_newest(&self, newest: &[(u32, Timestamp)]) -> Result<(), StoreError> {
        let (view, mut records) = (self.view(), WriteBatch::default());
        for newest in newest.chunks(RECORDS_AT_ONCE) {
            let sids: Vec<u32> = newest.iter().map(|(sid, _)| *sid).collect();
            for ((sid, newest_ms), record) in newest.iter().zip(view.records(&sids)?) {
                if Some(*newest_ms) > record.newest_ms {
                    let record = SeriesRecord { newest_ms: Some(*newest_ms), ..record };
                    remember(&view.dataset, SeriesId(*sid), &record, &mut records)?;
                }
            }
        }
        view.dataset.engine().write(records)
    }

    /// Lists parts no more; durable when it returns.
    ///
    /// # Errors
    /// As [`CheckpointWriter::commit`].
    pub(crate) fn remove_parts(&self, parts: &[u64]) -> Result<(), StoreError> {
        self.change(|writer| {
            parts.iter().for_each(|part| writer.remove_part(*part));
            Ok(())
        })
    }

    /// Changes what is listed, beside the checkpoint in force.
    pub(super) fn change(&self, change: impl FnOnce(&mut CheckpointWriter<'_>) -> Result<(), StoreError>) -> Result<(), StoreError> {
        let mut writer = CheckpointWriter::begin(&self.0, PartKind::Merged)?;
        let (point, extra) = (writer.base.point, writer.base.extra.clone());
        change(&mut writer)?;
        writer.commit_at(point, &extra)
    }
}
