//! The parts of a request: one buffer of rows for each shard, or several if they are large.
//!
//! A shard validates the samples of a series in the order in which it gets them. A part therefore spans generations, and keeps the order of
//! the request.

use crate::admit::{AdmitLimits, Refusal, admit_sample};
use crate::twins::Twins;
use bytes::Bytes;
use model::generation::Placement;
use model::{GenerationList, Sample, ShardId, Timestamp};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use storage::shard::twin::Twin;
use tsdb::metadata::FamilyMetadata;
use tsdb::rows::{Rows, RowsBuilder};

/// Bytes of rows at which the next series begins another part, so that each fits an entry.
const PART_BYTES_TARGET: usize = 2 << 20;
/// Bytes of rows up to which a full part still takes the series of a classic histogram that it has begun.
const PART_BYTES_MAX: usize = 5 << 19;

/// The rows of one shard, of one sender.
#[derive(Clone, Debug)]
pub struct ShardWrite {
    /// The shard.
    pub shard: ShardId,
    /// The newest generation that put samples there.
    pub generation: u64,
    /// Whether an earlier part of the shard has one of its series, and so must be applied first.
    pub follows: bool,
    /// Rows as `tsdb::rows` lays them out; ordinals are places in the request.
    pub rows: Bytes,
    /// Series in `rows`.
    pub row_count: u32,
    /// Floats and histograms in `rows`.
    pub sample_count: u32,
    /// The sender, if it has twins: the shard follows one of them at a time.
    pub twin: Option<Arc<Twin>>,
}

impl ShardWrite {
    /// Returns a part without rows, by which a shard hears an HA replica.
    pub(crate) fn announcing(shard: ShardId, generation: u64, twin: Option<Arc<Twin>>) -> Self {
        Self { shard, generation, follows: false, rows: Bytes::new(), row_count: 0, sample_count: 0, twin }
    }
}

/// A part under construction.
#[derive(Debug)]
struct OpenPart {
    shard: ShardId,
    generation: u64,
    twin: u32,
    rows: RowsBuilder,
    /// Ordinal of the series begun last.
    ordinal: u32,
    /// Its placement hash, which the series of a classic histogram or summary share.
    last_hash: u64,
}

/// A series whose labels were admitted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Identified<'s> {
    pub(super) ordinal: u32,
    pub(super) fp128: u128,
    pub(super) placement: u64,
    pub(super) region: &'s [u8],
    /// The number of its sender among those of the request.
    pub(super) twin: u32,
}

/// A series on its way into parts.
pub(super) struct Adding<'s> {
    pub(super) series: &'s Identified<'s>,
    /// Generation and part of the sample before.
    pub(super) current: Option<(usize, usize)>,
    /// The first refusal and the number of samples refused.
    pub(super) refused: Option<(Refusal, u32)>,
}

/// Parts that are begun, by where they go.
pub(super) struct OpenParts<'a> {
    open: Vec<OpenPart>,
    /// `by_slot[generation][slot]` caches `by_shard` for the first sender. A generation without a sample has no slots yet.
    by_slot: Vec<Vec<Option<usize>>>,
    /// The sender of the first series, and nearly always of all.
    first: Option<u32>,
    /// The position in `open` of the part that takes the next series, by sender and shard.
    by_shard: HashMap<(u32, ShardId), usize>,
    /// Whether a shard has got a second part because its first was full.
    has_overflowed: bool,
    generations: &'a GenerationList,
    /// Bytes that a part of the first sender probably takes.
    part_bytes: usize,
    /// `Timestamp::MAX` until a sample is placed.
    oldest_ms: Timestamp,
    /// Whether a full part ends only between series with different placement hashes.
    pub(super) keeps_histograms_whole: bool,
}

impl<'a> OpenParts<'a> {
    /// For a request whose body has `body_bytes`.
    pub(super) fn new(generations: &'a GenerationList, body_bytes: usize) -> Self {
        let by_slot = vec![Vec::new(); generations.as_slice().len()];
        let shards = generations.as_slice().last().map_or(1, |newest| newest.shards.len().max(1));
        // A row without labels takes a third to a half of what its series takes in the body.
        let part_bytes = (body_bytes / 2 / shards).min(PART_BYTES_TARGET);
        let (open, by_shard) = (Vec::new(), HashMap::new());
        Self {
            open,
            by_slot,
            first: None,
            by_shard,
            has_overflowed: false,
            generations,
            part_bytes,
            oldest_ms: Timestamp::MAX,
            keeps_histograms_whole: false,
        }
    }

    /// The oldest timestamp that was placed.
    pub(super) fn oldest_ms(&self) -> Option<Timestamp> {
        Some(self.oldest_ms).filter(|oldest_ms| *oldest_ms < Timestamp::MAX)
    }

    /// The rows of a part begun before.
    #[inline]
    pub(super) fn rows(&mut self, part: usize) -> &mut RowsBuilder {
        &mut self.open[part].rows
    }

    /// Returns the memory of all rows, including what [`Self::finish`] takes to compare their series.
    pub(super) fn bytes(&self) -> usize {
        let per_row = if self.has_overflowed { 2 * size_of::<u64>() } else { 0 };
        self.open.iter().map(|part| part.rows.bytes() + part.rows.rows() as usize * per_row).sum()
    }

    /// Frees all rows. The parts must not be used afterwards, except to measure more rows.
    pub(super) fn discard(&mut self) {
        self.open.iter_mut().for_each(|part| part.rows = RowsBuilder::default());
    }

    /// The part that a sample goes to, with its series begun there.
    #[inline]
    pub(super) fn place(&mut self, adding: &mut Adding<'_>, sample: Sample, limits: &AdmitLimits) -> Result<usize, Refusal> {
        admit_sample(sample, limits)?;
        let too_old = Refusal::TooOld { timestamp_ms: sample.timestamp_ms };
        let generation = self.generations.index_at(sample.timestamp_ms).ok_or(too_old)?;
        self.oldest_ms = self.oldest_ms.min(sample.timestamp_ms);
        match adding.current {
            Some((known, part)) if known == generation => Ok(part),
            _ => {
                let place = self.generations.shard_of(sample.timestamp_ms, adding.series.placement).ok_or(too_old)?;
                let part = self.begin(adding.series, place);
                adding.current = Some((generation, part));
                Ok(part)
            }
        }
    }

    /// Metadata lives in the newest generation, on the shard of its family's hash; it is taken from whoever sends it.
    pub(super) fn metadata(&mut self, metadata: &FamilyMetadata<'_>, family_hash: u64) {
        if let Some(placement) = self.generations.shard_of(Timestamp::MAX, family_hash) {
            let part = self.part(placement, self.first.unwrap_or(0));
            self.open[part].rows.metadata(metadata);
        }
    }

    /// The part of `placement`, with the series begun in it.
    fn begin(&mut self, series: &Identified<'_>, placement: Placement) -> usize {
        let mut index = self.part(placement, series.twin);
        let is_begun = |part: &OpenPart| part.rows.rows() > 0 && part.ordinal == series.ordinal;
        let continues =
            |part: &OpenPart| self.keeps_histograms_whole && part.last_hash == series.placement && part.rows.bytes() < PART_BYTES_MAX;
        if self.open[index].rows.bytes() >= PART_BYTES_TARGET && !is_begun(&self.open[index]) && !continues(&self.open[index]) {
            self.by_shard.remove(&(series.twin, placement.shard));
            self.by_slot.iter_mut().for_each(Vec::clear);
            self.has_overflowed = true;
            index = self.part(placement, series.twin);
        }
        let part = &mut self.open[index];
        part.generation = part.generation.max(placement.generation);
        if !is_begun(part) {
            part.rows.series(series.ordinal, series.fp128, series.placement, series.region);
            (part.ordinal, part.last_hash) = (series.ordinal, series.placement);
        }
        index
    }

    fn part(&mut self, placement: Placement, twin: u32) -> usize {
        let (open, by_shard, Placement { shard, generation, .. }) = (&mut self.open, &mut self.by_shard, placement);
        let mut begin = |bytes: usize| {
            *by_shard.entry((twin, shard)).or_insert_with(|| {
                open.push(OpenPart { shard, generation, twin, rows: RowsBuilder::with_room(bytes), ordinal: 0, last_hash: 0 });
                open.len() - 1
            })
        };
        if *self.first.get_or_insert(twin) != twin {
            return begin(0);
        }
        let slots = &mut self.by_slot[placement.index];
        if slots.is_empty() {
            slots.resize(self.generations.as_slice()[placement.index].shards.len(), None);
        }
        *slots[placement.slot as usize].get_or_insert_with(|| begin(self.part_bytes))
    }

    pub(super) fn finish(self, twins: &Twins) -> Vec<ShardWrite> {
        let rows = if self.has_overflowed { self.open.iter().map(|part| part.rows.rows() as usize).sum() } else { 0 };
        let mut seen = HashSet::with_capacity(rows);
        let finish = |OpenPart { shard, generation, twin, rows, .. }: OpenPart| {
            let (row_count, sample_count, rows) = (rows.rows(), rows.samples(), rows.finish());
            let mut follows = false;
            if self.has_overflowed {
                // A collision only makes a part wait for the earlier ones.
                let salt = shard.0 << 32 ^ u64::from(twin);
                let series: Vec<u64> = Rows::new(&rows).map_while(Result::ok).map(|row| row.fp128 as u64 ^ salt).collect();
                follows = series.iter().any(|one| seen.contains(one));
                seen.extend(series);
            }
            ShardWrite { shard, generation, follows, rows, row_count, sample_count, twin: twins.get(twin).cloned() }
        };
        self.open.into_iter().map(finish).collect()
    }
}
