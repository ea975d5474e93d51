//! The leader's side of a `Write`: turns rows with full labels into columns that name known series by id.

mod admission;
mod refused;
mod standby;
#[cfg(test)]
mod tests;

pub(crate) use admission::estimated_bytes;
pub use admission::{Admission, NewRow, NewSeries, Rejection};
pub(crate) use refused::RefusedSeries;

use crate::entry::{self, ColumnsBuilder, Continuing, Created, Origin, PartContent, PartKey, RulesVersion, SeriesRef};
use crate::head::Head;
use crate::metadata::FamilyMetadata;
use crate::metrics;
use crate::record::{Item, Record};
use crate::rows::{self, Row, RowError, Rows};
use crate::shard::Shard;
use admission::Rejector;
use bytes::Bytes;
use model::{Sample, Timestamp};
use standby::StandbyPart;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

/// One request's rows for this shard, as the router sent them.
#[derive(Clone, Copy, Debug)]
pub struct PartInput<'a> {
    /// Minted by the router for the request; kept over its retries.
    pub batch_id: u128,
    /// Newest generation that the router knew.
    pub generation: u64,
    /// Who wrote the samples.
    pub origin: Origin<'a>,
    /// A buffer of [`crate::rows`].
    pub rows: &'a [u8],
}

/// What the leader decides about a part.
#[derive(Clone, Debug, Default)]
pub struct PartOptions {
    /// The rows that are never rejected.
    pub continuing: Continuing,
    /// Whether its samples may be out of order within the late window. Needs feature level 13.
    pub is_backlog: bool,
    /// Whether the series of a standby HA replica are dropped if a label repeats its name, although no other replica sends them.
    pub counts_pairs_once: bool,
}

/// Why a part was not added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartError {
    /// A row names its series by its hash alone, and the shard has no such series in its head.
    #[error("an unknown series has no labels")]
    NeedsLabels,
    /// A series is not in the head, and the part was deferred.
    #[error("there is no memory for another series")]
    NewSeries,
    /// The rows do not follow their format.
    #[error(transparent)]
    Malformed(#[from] RowError),
}

/// Gathers the parts of one `Write` entry.
#[derive(Debug)]
pub struct EntryBuilder {
    entry: Vec<u8>,
    time_ms: Timestamp,
    columns: ColumnsBuilder,
    /// Where the values of each part lie in `entry`.
    values: Vec<Range<usize>>,
    /// Whether all replicas can read a compressed entry.
    may_compress: bool,
    parts: u32,
    samples: u64,
    predicted: u32,
}

impl EntryBuilder {
    /// Begins an entry with the leader's time and term.
    ///
    /// Propose the result only in that term: what it names by id is known to this leader.
    #[must_use]
    pub fn new(time_ms: Timestamp, resolver_term: u64) -> Self {
        Self {
            entry: entry::begin_write(time_ms, resolver_term),
            time_ms,
            columns: ColumnsBuilder::default(),
            values: Vec::new(),
            may_compress: false,
            parts: 0,
            samples: 0,
            predicted: 0,
        }
    }

    /// Adds a part. A series is named by id only if the shard has applied the entry that created it.
    ///
    /// A row without labels is one of a series that the sender believes to be known here. What the shard is going to pass over, because it
    /// follows another sender of the same series, does not get into the entry.
    ///
    /// # Errors
    /// See [`PartError`]; the entry is then as before.
    pub fn add_part(&mut self, shard: &Shard, input: PartInput<'_>) -> Result<(), PartError> {
        self.add_part_with(shard, input, &PartOptions::default(), |_, _| Admission::Admit)
    }

    /// As [`EntryBuilder::add_part`]. If the part has series that are not in the head, `admit` decides what becomes of them.
    ///
    /// # Errors
    /// See [`PartError`]; the entry is then as before.
    pub fn add_part_with(
        &mut self,
        shard: &Shard,
        input: PartInput<'_>,
        options: &PartOptions,
        admit: impl FnOnce(NewSeries, &[NewRow<'_>]) -> Admission,
    ) -> Result<(), PartError> {
        let PartInput { batch_id, generation, origin, rows } = input;
        let PartOptions { ref continuing, is_backlog, counts_pairs_once } = *options;
        self.may_compress = shard.rules_version() >= RulesVersion::V3;
        let standby = StandbyPart::of(shard, self.time_ms, input, counts_pairs_once)?;
        if let Some(standby) = standby.as_ref().filter(|standby| standby.kept.is_empty()) {
            let key = PartKey { batch_id, hash: standby.hash, generation };
            entry::put_left_out(&mut self.entry, &key, origin, standby.left_out, &standby.metadata);
            self.parts += 1;
            return Ok(());
        }
        self.columns.clear();
        let only = standby.as_ref().map(|standby| &standby.kept);
        let predicted = self.predicted;
        let new_resolver = |rejector| Resolver { predicted, continuing: Some(continuing), only, rejector, ..Resolver::default() };
        let mut resolver = new_resolver(None);
        let resolved = shard.with_head(|head| resolver.resolve(head, rows, &mut self.columns));
        resolver.ways.count();
        let mut metadata = resolved?;
        let new = NewSeries::of(&resolver.new, (resolver.created.len() - resolver.new.len()) as u64);
        match if resolver.created.is_empty() { Admission::Admit } else { admit(new, &resolver.new) } {
            Admission::Admit => {}
            Admission::Defer => return Err(PartError::NewSeries),
            Admission::Reject(rejection) => {
                self.columns.clear();
                resolver = new_resolver(Some(Rejector::new(shard, rejection)));
                metadata = shard.with_head(|head| resolver.resolve(head, rows, &mut self.columns))?;
            }
        }
        self.predicted = resolver.predicted;
        metadata.iter().for_each(|family| resolver.hash.metadata(family));
        // What the shard knows already is not said again.
        shard.retain_new_metadata(&mut metadata, self.time_ms);
        let key = PartKey { batch_id, hash: standby.as_ref().map_or(resolver.hash.finish(), |standby| standby.hash), generation };
        let left_out = standby.as_ref().map(|standby| standby.left_out);
        let content = PartContent { left_out, is_backlog, created: &resolver.created, columns: &self.columns, metadata: &metadata };
        let rejected = resolver.rejector.and_then(|rejector| rejector.finish(shard));
        self.values.push(entry::put_part(&mut self.entry, &key, rejected.as_ref(), continuing, origin, content));
        self.parts += 1;
        self.samples += resolver.samples;
        Ok(())
    }

    /// Bytes of the entry so far, before compression.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.entry.len()
    }

    /// Parts added so far.
    #[must_use]
    pub fn parts(&self) -> u32 {
        self.parts
    }

    /// Samples added so far.
    #[must_use]
    pub fn samples(&self) -> u64 {
        self.samples
    }

    /// Ends the entry, and compresses it if the shard has version 3 of the write rules.
    #[must_use]
    pub fn finish(self) -> Bytes {
        let compressed = if self.may_compress { entry::compress(&self.entry, &self.values) } else { None };
        compressed.unwrap_or(self.entry).into()
    }
}

/// Slots that are compared with a series before the table is searched, which misses the processor's cache twice.
const LOOKAHEAD: u32 = 12;

#[derive(Default)]
struct Resolver<'a> {
    hash: PartHash,
    created: Vec<Created<'a>>,
    created_at: HashMap<u128, u32>,
    /// Slot that the next row's series probably has: senders repeat their order, and slots were given in it.
    predicted: u32,
    /// Whether the last series that was not predicted lay far away.
    is_scattered: bool,
    ways: Ways,
    samples: u64,
    /// Those of `created` that are not continuing.
    new: Vec<NewRow<'a>>,
    continuing: Option<&'a Continuing>,
    /// The ordinals of the rows to add, if the others are left out.
    only: Option<&'a BTreeSet<u32>>,
    /// Set if the rows of new series are to be removed.
    rejector: Option<Rejector>,
}

/// How series were found, counted by part: a metric for each row would cost more than the row.
#[derive(Debug, Default)]
struct Ways {
    predicted: u64,
    table: u64,
    new: u64,
}

impl Ways {
    fn count(&self) {
        let Self { predicted, table, new } = self;
        metrics::count_lookups(*predicted, *table, *new);
    }
}

impl<'a> Resolver<'a> {
    /// Fills the columns; gives the metadata that came among the rows.
    fn resolve(&mut self, head: &Head, rows: &'a [u8], columns: &mut ColumnsBuilder) -> Result<Vec<FamilyMetadata<'a>>, PartError> {
        let mut rows = Rows::new(rows);
        for row in rows.by_ref() {
            let row = row?;
            if self.only.is_some_and(|only| !only.contains(&row.ordinal)) {
                continue;
            }
            let samples = row.samples();
            self.hash.series(row.fp128);
            let series = match self.known(head, row.fp128) {
                Some(sid) => SeriesRef::Known(sid),
                None if row.labels.is_empty() => return Err(PartError::NeedsLabels),
                None if !self.continues(&row) && self.reject(&row)? => continue,
                None => SeriesRef::Created(self.create(&row)?),
            };
            self.samples += samples.len() as u64;
            let hash = &mut self.hash;
            columns.row(series, row.ordinal, samples.inspect(|sample| hash.sample(sample)));
            let (count, bytes) = row.record_bytes();
            if count > 0 {
                let samples = &mut self.samples;
                // Read here, once, so that no replica meets a record it cannot apply.
                row.records(|item, _| *samples += u64::from(matches!(item, Item::Sample(Record { .. }))))?;
                hash.bytes(bytes);
                columns.records(count, bytes);
            }
        }
        Ok(rows.into_metadata())
    }

    /// Removes the row of a new series if those are rejected, and returns whether it did. The hash of the part stays the same, so that a
    /// retry gets the first result.
    fn reject(&mut self, row: &Row<'_>) -> Result<bool, RowError> {
        let is_rejected = self.rejector.as_mut().map_or(Ok(false), |rejector| rejector.reject(row))?;
        if is_rejected {
            row.samples().for_each(|sample| self.hash.sample(&sample));
            if let (1.., bytes) = row.record_bytes() {
                self.hash.bytes(bytes);
            }
        }
        Ok(is_rejected)
    }

    fn continues(&self, row: &Row<'_>) -> bool {
        self.continuing.is_some_and(|continuing| continuing.ordinals.contains(&row.ordinal))
    }

    fn known(&mut self, head: &Head, fp128: u128) -> Option<u32> {
        // A sender with several connections leaves out the series of the others.
        let ahead = if self.is_scattered { 1 } else { LOOKAHEAD };
        let has_it = |slot| Some((slot, head.series(slot).filter(|series| series.fp128 == fp128)?.sid));
        if let Some((slot, sid)) = (self.predicted..self.predicted.saturating_add(ahead)).find_map(has_it) {
            self.ways.predicted += 1;
            self.predicted = slot + 1;
            return Some(sid);
        }
        let Some(slot) = head.slot_of_fp(fp128) else {
            self.ways.new += 1;
            return None;
        };
        self.ways.table += 1;
        self.is_scattered = slot.wrapping_sub(self.predicted) >= 2 * LOOKAHEAD;
        self.predicted = slot + 1;
        head.series(slot).map(|series| series.sid)
    }

    /// Labels are read here, once, so that no replica meets an entry it cannot apply.
    fn create(&mut self, row: &Row<'a>) -> Result<u32, RowError> {
        let created = Created { fp128: row.fp128, placement: row.placement, labels: row.labels };
        if let Some(&at) = self.created_at.get(&created.fp128) {
            return Ok(at);
        }
        rows::labels_of(created.labels)?;
        let at = self.created.len() as u32;
        if !self.continues(row) {
            self.new.push(NewRow { fp128: row.fp128, labels: row.labels });
        }
        self.created.push(created);
        self.created_at.insert(created.fp128, at);
        Ok(at)
    }
}

/// Hash of what a part says, whatever names its series by: tells a repeated part from another part of the same request.
#[derive(Debug, Default)]
struct PartHash(u64);

impl PartHash {
    fn mix(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn series(&mut self, fp128: u128) {
        self.mix(fp128 as u64);
        self.mix((fp128 >> 64) as u64);
    }

    fn sample(&mut self, sample: &Sample) {
        self.mix(sample.timestamp_ms as u64);
        self.mix(sample.value.to_bits());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.mix(xxhash_rust::xxh3::xxh3_64(bytes));
    }

    fn metadata(&mut self, metadata: &FamilyMetadata<'_>) {
        let mut bytes = Vec::new();
        metadata.write(&mut bytes);
        self.bytes(&bytes);
    }

    fn finish(&self) -> u64 {
        (self.0 ^ (self.0 >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93)
    }
}
