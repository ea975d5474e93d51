//! Sums the samples and bytes of each metric from the directories of groups. No page is decoded.

use super::group::{Group, GroupBuilder};
use super::manifest::{Day, StoredPart};
use super::view::StoreView;
use crate::chunk::{PageInput, PageValues, Samples};
use crate::db::corrupt;
use crate::error::{StoreError, Unreadable};
use crate::head::HeadChunk;
use crate::keys::{ChunkKey, Family};
use crate::volume::{DayVolume, SeriesByName, Volume, add_series_by_name};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// The bytes that a page or a column of times takes even with one sample, roughly.
const HEADER_BYTES: usize = 12;
/// The bytes of a group's key in a part.
const KEY_BYTES: usize = 16;

/// The last measurement of an even and of an odd day, so that yesterday and today do not replace each other.
#[derive(Debug, Default)]
pub(crate) struct VolumeCache([Mutex<Option<Measurement>>; 2]);

#[derive(Clone, Debug)]
struct Measurement {
    /// Parts never change, so the measurement is valid while the day consists of these.
    parts: Vec<StoredPart>,
    volume: DayVolume,
    /// Where an interrupted measurement continues.
    next_key: Option<Vec<u8>>,
}

impl StoreView {
    /// Returns the series that the index of a day lists.
    pub(crate) fn series_by_name(&self, day: Day) -> Result<SeriesByName, StoreError> {
        let mut found = SeriesByName::new();
        for segment in self.segments(day.first_ms(), day.last_ms()) {
            add_series_by_name(&segment?, &mut found)?;
        }
        Ok(found)
    }

    /// Returns the samples and bytes in the parts of a day. `name_of` gives the metric name for a metric number and a series ID.
    ///
    /// Reads all groups of the day unless the result is cached. Returns `None` once `stop` is set, and a later call continues from there.
    pub(crate) fn volume<'n>(
        &self,
        day: Day,
        name_of: impl Fn(u32, u32) -> Option<&'n str>,
        stop: &AtomicBool,
    ) -> Result<Option<DayVolume>, StoreError> {
        let parts = self.manifest.parts_in(Family::Chunk, day.first_ms(), day.last_ms());
        let parts = parts.map(Result::<&StoredPart, _>::copied).collect::<Result<Vec<_>, _>>()?;
        let prefix = [&day.0.to_be_bytes()[..], &self.dataset.local.to_be_bytes()].concat();
        let cache = &self.dataset.volumes.0[usize::from(day.0 % 2)];
        let cached = cache.lock().as_ref().filter(|cached| cached.parts == parts).cloned();
        let mut measured = cached.unwrap_or_else(|| Measurement { parts, volume: DayVolume::default(), next_key: Some(prefix.clone()) });
        let Some(first_key) = measured.next_key.take() else { return Ok(Some(measured.volume)) };
        let mut iterator = self.dataset.iterate(Family::Chunk, &prefix, false);
        iterator.seek(first_key);
        while let Some((key, sealed)) = iterator.item().filter(|(key, _)| key.starts_with(&prefix)) {
            let ChunkKey { metric, part, first_sid, .. } = ChunkKey::decode(key).map_err(corrupt(Family::Chunk, key))?;
            if let Some(part) = measured.parts.iter().find(|listed| listed.id == part) {
                measured.volume.include_times(part.first_ms, part.last_ms);
                self.dataset.read(Family::Chunk, key, sealed, |value| {
                    tally(Group::read(value, day, first_sid)?, KEY_BYTES + sealed.len(), |sid, volume| {
                        name_of(metric, sid).into_iter().for_each(|name| measured.volume.add(name, volume));
                    })
                })?;
            }
            iterator.next();
            if stop.load(Ordering::Relaxed) {
                measured.next_key = iterator.key().map(<[u8]>::to_vec);
                break;
            }
        }
        self.dataset.engine().check(Family::Chunk, &iterator)?;
        let volume = measured.next_key.is_none().then(|| measured.volume.clone());
        *cache.lock() = Some(measured);
        Ok(volume)
    }
}

/// Calls `add` with the volume of each page of a group, and then with what the pages share, under the ID of the last series.
fn tally(mut group: Group<'_>, group_bytes: usize, mut add: impl FnMut(u32, Volume)) -> Result<(), Unreadable> {
    let (mut shared_bytes, mut last_sid) = (group_bytes, 0);
    while let Some(entry) = group.next_entry()? {
        let (samples, bytes) = (group.times().get(entry.times).map_or(0, |times| times.count as u64), entry.values.len());
        let fixed_bytes = bytes.min(HEADER_BYTES) as u64;
        add(entry.sid, Volume { samples, bytes: bytes as u64, pages: 1, fixed_bytes, ..Volume::default() });
        (shared_bytes, last_sid) = (shared_bytes.saturating_sub(bytes), entry.sid);
    }
    let growing_bytes: usize = group.times().iter().map(|times| times.bytes.len().saturating_sub(HEADER_BYTES)).sum();
    let fixed_bytes = shared_bytes.saturating_sub(growing_bytes) as u64;
    add(last_sid, Volume { bytes: shared_bytes as u64, fixed_bytes, ..Volume::default() });
    Ok(())
}

/// Returns the volume that chunks of the head would have in a part. They belong to one metric and are sorted by series ID.
pub(crate) fn volume_in_part(day: Day, chunks: &[(u32, HeadChunk)]) -> Result<Volume, Unreadable> {
    let (mut builder, mut decoded, mut sum) = (GroupBuilder::default(), Samples::default(), Volume::default());
    for (sid, chunk) in chunks {
        match chunk {
            HeadChunk::Page(page) => builder.add_encoded(*sid, 0, &page.borrowed())?,
            HeadChunk::Floats(_) => {
                decoded.clear();
                chunk.decode(&mut decoded)?;
                builder.add(*sid, 0, PageInput { times: &decoded.ts, values: PageValues::Floats(&decoded.values), starts: &[] });
            }
            HeadChunk::Records(records) => {
                let (samples, bytes) = (records.len() as u64, records.bytes() as u64);
                sum += Volume { samples, bytes, pages: 1, fixed_bytes: bytes.min(2 * HEADER_BYTES as u64), ..Volume::default() };
            }
        }
    }
    if !builder.is_empty() {
        let first_sid = builder.first_sid;
        let value = builder.take(day);
        tally(Group::read(&value, day, first_sid)?, KEY_BYTES + value.len(), |_, volume| sum += volume)?;
    }
    Ok(sum)
}
