//! Measures a day: its parts, and the chunks of the head that no part holds yet.

use super::Shard;
use super::write::metric_number;
use crate::cold::ColdObject;
use crate::db::corrupt;
use crate::error::StoreError;
use crate::head::{HeadChunk, Line, join};
use crate::keys::Family;
use crate::store::{Day, volume_in_part};
use crate::volume::{DayVolume, SeriesByName, Volume, add_series_by_name};
use model::labels::METRIC_NAME;
use roaring::RoaringBitmap;
use std::collections::HashMap;
use std::sync::atomic::AtomicBool;

/// The series that are examined in one section of the head's lock.
const SECTION_SERIES: usize = 4096;
/// The samples of the head that are encoded to estimate the bytes of all. The metrics share them equally.
const EXAMPLE_SAMPLES_MAX: usize = 4 << 20;
/// A chunk counts as at least this many samples, which bounds the number of chunks.
const EXAMPLE_CHUNK_SAMPLES_MIN: usize = 64;
/// The chunks of one metric that are encoded.
const EXAMPLE_CHUNKS_MAX: usize = 256;
/// The typical memory of the figures of one metric, and of one copied chunk.
const METRIC_BYTES: u64 = 1024;
const EXAMPLE_BYTES: u64 = 256;

/// The samples of one metric that are only in the head.
#[derive(Default)]
struct Unstored {
    /// The series with such samples on the day.
    series: RoaringBitmap,
    samples: u64,
    /// Copies of some chunks, by series ID.
    examples: Vec<(u32, HeadChunk)>,
    example_samples: usize,
}

/// What only the head holds of a day and of the day before.
#[derive(Default)]
struct HeadDay {
    metrics: Vec<(String, Unstored)>,
    series_before: RoaringBitmap,
    times_ms: Option<(i64, i64)>,
}

impl Shard {
    /// Measures each metric on a day. Takes time linear in the series of the head, and in the bytes of the day unless they are cached.
    ///
    /// The samples and bytes of a cold day are those of its object, divided among the metrics by their numbers of series.
    ///
    /// Returns `None` if `stop` was set before the end. A later call continues from there.
    ///
    /// # Errors
    /// A part or an index segment cannot be read.
    pub fn day_volume(&self, day: Day, stop: &AtomicBool) -> Result<Option<DayVolume>, StoreError> {
        let (hash_key, (_, dropped_before_ms)) = (self.hash_key(), self.hidden());
        if day.first_ms() < dropped_before_ms {
            return Ok(Some(DayVolume::default()));
        }
        let before = day.0.checked_sub(1).map(Day).filter(|before| before.first_ms() >= dropped_before_ms);
        let listing = self.checkpoints.listing.read();
        let (store, HeadDay { metrics, mut series_before, times_ms }) = (self.store().view(), self.head_day(day, before));
        drop(listing);

        let mut series = store.series_by_name(day)?;
        let mut by_number: HashMap<u32, Vec<(&str, &RoaringBitmap)>> = HashMap::new();
        series.iter().for_each(|(name, sids)| by_number.entry(metric_number(name, hash_key)).or_default().push((name, sids)));
        // Two names can have the same number.
        let name_of = |metric, sid| by_number.get(&metric)?.iter().find(|(_, sids)| sids.contains(sid)).map(|(name, _)| *name);
        let Some(mut volume) = store.volume(day, name_of, stop)? else { return Ok(None) };

        for (name, unstored) in metrics {
            let examples = volume_in_part(day, &unstored.examples).map_err(corrupt(Family::Head, &[]))?;
            let scaled = |number: u64| (u128::from(number) * u128::from(unstored.samples) / u128::from(examples.samples.max(1))) as u64;
            let (bytes, pages, fixed_bytes) = (scaled(examples.bytes), scaled(examples.pages), scaled(examples.fixed_bytes));
            volume.add(&name, Volume { samples: unstored.samples, bytes, pages, fixed_bytes, ..Volume::default() });
            *series.entry(name).or_default() |= unstored.series;
        }
        if let Some((first_ms, last_ms)) = times_ms {
            volume.include_times(first_ms, last_ms);
        }
        if let Some(cold) = self.cold().days.get(&day) {
            volume = divide(&cold.object, &series);
        }
        if let Some(before) = before {
            store.series_by_name(before)?.into_values().for_each(|sids| series_before |= sids);
        }
        volume.has_day_before = !series_before.is_empty();
        for (name, sids) in &series {
            volume.add(name, Volume { series: sids.len(), new_series: sids.difference_len(&series_before), ..Volume::default() });
        }
        Ok(Some(volume))
    }

    /// Estimates the memory that [`Shard::day_volume`] needs.
    #[must_use]
    pub fn day_volume_bytes(&self) -> u64 {
        let examples = self.series_in_head().min((EXAMPLE_SAMPLES_MAX / EXAMPLE_CHUNK_SAMPLES_MIN) as u64);
        self.values_of_label(METRIC_NAME) * METRIC_BYTES + examples * EXAMPLE_BYTES
    }

    fn head_day(&self, day: Day, before: Option<Day>) -> HeadDay {
        let (mut found, mut series) = (HeadDay::default(), SeriesByName::new());
        let Ok(()) = add_series_by_name(&*self.index.read(), &mut series);
        let example_samples_max = EXAMPLE_SAMPLES_MAX.div_ceil(series.len().max(1));
        for (name, sids) in series {
            let (mut unstored, mut sids) = (Unstored::default(), sids.iter().peekable());
            while sids.peek().is_some() {
                let head = self.head.read();
                for sid in sids.by_ref().take(SECTION_SERIES) {
                    let Some(line) = head.slot_of_sid(sid).and_then(|slot| head.line(slot)) else { continue };
                    each_unstored(line, |chunk| {
                        let chunk_day = Day::of(chunk.first_ms());
                        if chunk_day == Some(day) {
                            found.times_ms = Some(join(found.times_ms, chunk.first_ms(), chunk.last_ms()));
                            unstored.add(sid, chunk, example_samples_max);
                        } else if before.is_some() && chunk_day == before {
                            found.series_before.insert(sid);
                        }
                    });
                }
            }
            if unstored.samples > 0 {
                found.metrics.push((name, unstored));
            }
        }
        found
    }
}

/// Estimates the samples and bytes that each metric has in an object.
fn divide(object: &ColdObject, series: &SeriesByName) -> DayVolume {
    let (mut volume, all) = (DayVolume::default(), series.values().map(RoaringBitmap::len).sum::<u64>());
    for (name, sids) in series {
        let share = |number: u64| (u128::from(number) * u128::from(sids.len()) / u128::from(all.max(1))) as u64;
        volume.add(name, Volume { samples: share(object.samples), bytes: share(object.bytes), ..Volume::default() });
        volume.include_times(object.day.first_ms(), object.day.last_ms());
    }
    volume
}

impl Unstored {
    fn add(&mut self, sid: u32, chunk: &HeadChunk, example_samples_max: usize) {
        self.series.insert(sid);
        self.samples += chunk.len() as u64;
        if self.example_samples < example_samples_max && self.examples.len() < EXAMPLE_CHUNKS_MAX {
            self.example_samples += chunk.len().max(EXAMPLE_CHUNK_SAMPLES_MIN);
            self.examples.push((sid, chunk.clone()));
        }
    }
}

/// Visits the samples of a series that no part holds. Each chunk lies within one day.
fn each_unstored(line: &Line, mut visit: impl FnMut(&HeadChunk)) {
    line.unlisted().iter().for_each(|sealed| visit(&sealed.chunk));
    line.open().into_iter().for_each(|(chunk, _)| visit(chunk));
    line.out_of_order().into_iter().flat_map(|samples| samples.clone().into_chunks()).for_each(|sealed| visit(&sealed.chunk));
}
