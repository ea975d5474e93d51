//! Making parts of what a frozen head holds: the bit streams of sealed chunks become pages of columns.

use crate::chunk::{PAGE_SAMPLES, PageInput, PageValues, Samples};
use crate::db::corrupt;
use crate::error::StoreError;
use crate::head::{HeadChunk, Line, SealedChunk, Series};
use crate::keys::Family;
use crate::rows::push_label;
use crate::state::{ShardState, Tombstones};
use crate::store::{CheckpointWriter, Day, PartSeries, PartWriter};
use model::{SeriesId, Timestamp};
use std::sync::Arc;

/// A series whose chunks numbered below `end` went into parts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flushed {
    pub(super) slot: u32,
    pub(super) sid: u32,
    pub(super) end: u32,
}

/// A chunk on its way into the part of its day.
struct Job {
    day: Day,
    metric: u32,
    sid: u32,
    slot: u32,
    sealed: Arc<SealedChunk>,
}

/// The sealed chunks of a frozen head that no part lists.
#[derive(Default)]
pub(super) struct Unlisted {
    jobs: Vec<Job>,
    flushed: Vec<Flushed>,
    /// Slots whose chunks retention has all dropped.
    dropped: Vec<u32>,
}

/// Consecutive chunks of a series on their way into one page.
#[derive(Debug, Default)]
struct Joined {
    samples: Samples,
    log_index: u64,
}

impl Joined {
    /// Adds a chunk, which begins a new page if it does not follow, or if the page would grow too long.
    fn add(&mut self, part: &mut PartWriter<'_, '_>, sealed: &SealedChunk, tombstones: &Tombstones) -> Result<(), StoreError> {
        let corrupt = corrupt(Family::Head, &[]);
        if let HeadChunk::Page(page) = &sealed.chunk {
            self.write(part)?;
            return part.encoded_page(sealed.min_index, &page.borrowed());
        }
        let HeadChunk::Floats(chunk) = &sealed.chunk else {
            self.write(part)?;
            sealed.chunk.decode(&mut self.samples).map_err(corrupt)?;
            let written = part.records(sealed.min_index, &self.samples.records);
            self.samples.clear();
            return written;
        };
        let follows = self.samples.ts.last().is_none_or(|last| *last < chunk.first_ms());
        let is_full = self.samples.ts.len() + chunk.len() > PAGE_SAMPLES;
        // A page lies wholly before or wholly after each delete, as its chunks do.
        if !follows || is_full || tombstones.separate(self.log_index, sealed.min_index) {
            self.write(part)?;
        }
        let is_first = self.samples.ts.is_empty();
        self.log_index = if is_first { sealed.min_index } else { self.log_index.min(sealed.min_index) };
        chunk.decode(&mut self.samples.ts, &mut self.samples.values).map_err(corrupt)
    }

    /// Writes what was joined.
    fn write(&mut self, part: &mut PartWriter<'_, '_>) -> Result<(), StoreError> {
        let Samples { ts, values, .. } = &self.samples;
        if !ts.is_empty() {
            part.page(self.log_index, PageInput { times: ts, values: PageValues::Floats(values), starts: &[] })?;
        }
        self.samples.clear();
        Ok(())
    }
}

impl Unlisted {
    pub(super) fn add(&mut self, slot: u32, Series { sid, metric, .. }: Series<'_>, line: &Line, dropped_before_ms: Timestamp) {
        let unlisted = line.unlisted();
        if unlisted.is_empty() {
            return;
        }
        self.flushed.push(Flushed { slot, sid, end: line.next_sealed() });
        let before = self.jobs.len();
        let jobs = unlisted.iter().map(|sealed| Job { day: day_of_chunk(sealed), metric, sid, slot, sealed: Arc::clone(sealed) });
        // What retention dropped leaves the head as if a part held it.
        self.jobs.extend(jobs.filter(|job| job.day.first_ms() >= dropped_before_ms));
        if self.jobs.len() == before {
            self.dropped.push(slot);
        }
    }

    /// Writes one part for each day.
    pub(super) fn write_parts(mut self, state: &ShardState, writer: &mut CheckpointWriter<'_>) -> Result<Vec<Flushed>, StoreError> {
        let series_in = |slot: u32| state.series.get(slot).expect("chunks are collected from frozen series");
        for series in self.dropped.into_iter().map(series_in) {
            // Nothing of it goes into a part, and it may leave the head all the same: its number must outlive its samples.
            writer.series(key_of(series), |out| put_labels(state, series, out))?;
        }
        self.jobs.sort_by_key(|job| (job.day, job.metric, job.sid));
        let mut joined = Joined::default();
        for of_day in self.jobs.chunk_by_mut(|a, b| a.day == b.day) {
            let mut part = writer.part(of_day[0].day)?;
            for of_series in of_day.chunk_by_mut(|a, b| a.sid == b.sid) {
                let series = series_in(of_series[0].slot);
                part.series(key_of(series), |out| put_labels(state, series, out))?;
                of_series.sort_by_key(|job| job.sealed.chunk.first_ms());
                for job in of_series {
                    joined.add(&mut part, &job.sealed, &state.replicated.tombstones)?;
                }
                joined.write(&mut part)?;
            }
            part.finish()?;
        }
        Ok(self.flushed)
    }
}

fn key_of(series: Series<'_>) -> PartSeries {
    PartSeries { metric: series.metric, sid: SeriesId(series.sid) }
}

/// Appends the labels of a series; gives their identity hash.
fn put_labels(state: &ShardState, series: Series<'_>, out: &mut Vec<u8>) -> u128 {
    let labels = series.pairs.iter().filter_map(|pair| state.pairs.get(pair as usize)?.as_ref());
    labels.for_each(|(name, value)| push_label(out, name.as_bytes(), value.as_bytes()));
    series.fp128
}

fn day_of_chunk(sealed: &SealedChunk) -> Day {
    Day::of(sealed.chunk.first_ms()).expect("judged samples lie on a day that can be stored")
}
