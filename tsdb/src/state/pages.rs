//! A checkpoint's pages: records of one kind behind a format and a kind byte.
//!
//! ```text
//! page:    format u8 = 5 | kind u8 | record*
//! records: 1 replicated | 2 verdict | 3 pair | 4 series (see `lines`) | 5 tombstone | 6 exemplar | 7 metadata of a family
//!          | 8 meter | 9 active series of a metric            (these two only once the shard was told budgets)
//!          | 10 sender that is followed (see `elections`)
//!          | 11 rules version and HA failover timeout | 12 scrape interval of an HA cluster   (these two only after `EnableVersion`)
//!          | 13 number of imported samples                    (only after `Import`)
//!          | 14 version of a day (see `day_versions`)         (only after `EnableVersion`)
//!          | 16 time of early eviction | 17 day and number of imported series   (only after `EvictBefore` and `LimitedImport`)
//!          | 20 range of forgotten series IDs                 (only after `ForgetSeries`)
//!          | 21 HA replica that an import stored last (see `import_elections`) | 19 HA replica of stored samples (see `import_sources`)
//!          | 22 times with samples of unknown HA replicas (see `import_unknown`)
//!          | 23 destination or unsent sample (see `crate::forward`)   (only after `Forward`)
//!          | 26 sample times that an HA cluster has covered | 27 series of a standby HA replica (see `kept`)   (only from rules version 5 on)
//!          | 28 tenure of an elected HA replica | 29 HA handover (see `handovers`)   (only from rules version 6 on)
//!          | 35 spans of an HA cluster (see `elections::spans`)   (only from feature level 13 on)
//!          | 30 cold day, upload or garbage (see `cold`)      (only after `ColdBegin`)
//!          | 31 tombstone and its outcome (see `tombstones`) | 32 end of the days that were once dropped   (only from feature level 12 on)
//!          | 33 time since which the metadata of families ages   (only from rules version 7 on)
//!          | 36 version of a day before its last deletes (see `day_versions`)   (likewise)
//! ```
//!
//! Sealed chunks are not here: the same checkpoint writes them to parts.

use super::lines::LineWriter;
use super::{DayVersion, DayVersions, Meter, Replicated, ShardMap, Tombstone, Undoable};
use crate::chunk::FloatStream;
use crate::db::corrupt;
use crate::entry::{RulesVersion, put_generations, put_limits, put_optional_ms, read_generations, read_limits, read_optional_ms};
use crate::entry::{encode_id_range, id_ranges, read_id_range};
use crate::error::{Corruption, StoreError, UnknownFormat, Unreadable};
use crate::head::{FrozenLine, Series};
use crate::keys::Family;
use crate::metadata::Families;
use crate::postings::Pair;
use crate::store::Day;
use crate::wire::{Reader, put_bytes, put_varint};
use bytes::Bytes;
use model::planted::{self, Bug};
use model::{LogPoint, ReplicaId};
use std::ops::RangeInclusive;

/// Bytes at which a page is handed over.
pub(crate) const PAGE_BYTES: usize = 256 << 10;
pub(super) const FORMAT: u8 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    Replicated = 1,
    Verdict = 2,
    Pair = 3,
    Series = 4,
    Tombstone = 5,
    Exemplar = 6,
    Family = 7,
    /// Written only once the shard was told budgets: from feature level 4 on.
    Meter = 8,
    /// Likewise.
    ActiveMetric = 9,
    /// Written only where there are such: from feature level 3 on.
    Election = 10,
    /// Written only once the log has changed what it holds: from feature level 8 on.
    Rules = 11,
    /// Likewise.
    ScrapeInterval = 12,
    /// Likewise.
    Imported = 13,
    /// Likewise.
    DayVersion = 14,
    /// Written only after a `StepBack` entry: from feature level 9 on.
    AheadUntil = 15,
    /// Written only after an `EvictBefore` entry: from feature level 9 on.
    EvictedBefore = 16,
    /// Written only after a `LimitedImport` entry: from feature level 9 on.
    ImportedSeries = 17,
    /// Written only after a part with continuing rows: from feature level 9 on.
    ArrivedSeries = 18,
    /// Written only after an import of a named HA replica: from feature level 9 on.
    ImportSource = 19,
    /// Written only after a `ForgetSeries` entry: from feature level 9 on.
    Forgotten = 20,
    /// Written only after an import of a named HA replica: from feature level 9 on.
    ImportElection = 21,
    /// Written only under version 3 of the write rules, or after an import of a named HA replica: from feature level 9 on.
    ImportUnknown = 22,
    /// Written only after a `Forward` entry: from feature level 10 on.
    Forwarding = 23,
    /// Written only under version 5 of the write rules: from feature level 11 on.
    HaCoverage = 26,
    /// Written only after a `SetHaKeepUnmatched` entry: from feature level 11 on.
    KeptSeries = 27,
    /// Written only under version 6 of the write rules: from feature level 12 on.
    HaTenure = 28,
    /// Likewise.
    HaHandover = 29,
    /// Written only from feature level 13 on.
    HaSpans = 35,
    /// Written only after a `ColdBegin` entry: from feature level 9 on.
    Cold = 30,
    /// Written only after an `UndoableDelete` entry: from feature level 12 on.
    UndoableTombstone = 31,
    /// Written only under version 6 of the write rules: from feature level 12 on.
    OnceDropped = 32,
    /// Written only under version 7 of the write rules: from feature level 13 on.
    FamiliesAging = 33,
    /// Likewise.
    DayBeforeDeletes = 36,
}

/// Gathers records into pages and hands each full page to `sink`.
pub(crate) struct PageWriter<F> {
    page: Vec<u8>,
    kind: Option<Kind>,
    lines: LineWriter,
    /// Buffer of the record of a series.
    record: Vec<u8>,
    sink: F,
}

impl<F: FnMut(&[u8]) -> Result<(), StoreError>> PageWriter<F> {
    pub(crate) fn new(sink: F) -> Self {
        Self { page: Vec::with_capacity(PAGE_BYTES), kind: None, lines: LineWriter::default(), record: Vec::new(), sink }
    }

    /// Hands over the last page.
    pub(crate) fn finish(mut self) -> Result<(), StoreError> {
        self.flush()
    }

    fn flush(&mut self) -> Result<(), StoreError> {
        if self.kind.take().is_some() {
            (self.sink)(&self.page)?;
        }
        Ok(())
    }

    fn record(&mut self, kind: Kind, record: &[u8]) -> Result<(), StoreError> {
        if self.kind != Some(kind) || self.page.len() + record.len() > PAGE_BYTES {
            self.flush()?;
            self.page.clear();
            self.page.extend_from_slice(&[FORMAT, kind as u8]);
            self.kind = Some(kind);
        }
        self.page.extend_from_slice(record);
        Ok(())
    }

    pub(crate) fn replicated(&mut self, replicated: &Replicated) -> Result<(), StoreError> {
        let mut out = Vec::new();
        let Replicated {
            applied,
            extra,
            time_ms,
            ahead_until_ms,
            limits,
            rules_version,
            ha_failover_timeout_ms,
            map,
            next_sid,
            samples,
            imported_samples,
            bounds,
            day_versions,
            cold,
            dropped_before_ms,
            once_dropped_before_ms,
            tombstones,
            forgotten,
            forwarding,
            ring,
            elections,
            handovers,
            kept,
            import_elections,
            import_sources,
            exemplars,
            families,
            meter,
        } = replicated;
        put_point(&mut out, *applied);
        put_bytes(&mut out, extra);
        out.extend_from_slice(&time_ms.to_le_bytes());
        put_limits(&mut out, limits);
        put_map(&mut out, map);
        put_varint(&mut out, u64::from(*next_sid));
        put_varint(&mut out, *samples);
        put_range(&mut out, *bounds);
        out.extend_from_slice(&dropped_before_ms.to_le_bytes());
        self.record(Kind::Replicated, &out)?;
        self.level_8_records(*rules_version, *ha_failover_timeout_ms, *imported_samples)?;
        ahead_until_ms.map_or(Ok(()), |ms| self.record(Kind::AheadUntil, &ms.to_le_bytes()))?;
        if *once_dropped_before_ms > 0 {
            self.record(Kind::OnceDropped, &once_dropped_before_ms.to_le_bytes())?;
        }
        for tombstone in tombstones.iter().filter(|_| !planted::is(Bug::DeletesNotInCheckpoint)) {
            out.clear();
            tombstone.write(&mut out);
            tombstone.undoable.iter().for_each(|undoable| undoable.write(&mut out));
            self.record(if tombstone.undoable.is_some() { Kind::UndoableTombstone } else { Kind::Tombstone }, &out)?;
        }
        let mut result = Ok(());
        let mut record = |kind, record: &[u8]| {
            if result.is_ok() {
                result = self.record(kind, record);
            }
        };
        day_versions.write(|version| record(Kind::DayVersion, version));
        day_versions.write_before_deletes(|version| record(Kind::DayBeforeDeletes, version));
        cold.write(|cold| record(Kind::Cold, cold));
        id_ranges(forgotten).for_each(|range| record(Kind::Forgotten, &encode_id_range(&range)));
        forwarding.write(|destination| record(Kind::Forwarding, destination));
        ring.write(|verdict| record(Kind::Verdict, verdict));
        elections.write(|followed| record(Kind::Election, followed));
        elections.write_intervals(|interval| record(Kind::ScrapeInterval, interval));
        elections.write_coverage(|coverage| record(Kind::HaCoverage, coverage));
        elections.write_tenures(|tenure| record(Kind::HaTenure, tenure));
        elections.write_spans(|spans| record(Kind::HaSpans, spans));
        handovers.write(|handover| record(Kind::HaHandover, handover));
        kept.write(|series| record(Kind::KeptSeries, series));
        import_elections.write(|elected| record(Kind::ImportElection, elected));
        import_sources.write(|range| record(Kind::ImportSource, range));
        import_sources.unknown.write(|hours| record(Kind::ImportUnknown, hours));
        exemplars.write(|exemplar| record(Kind::Exemplar, exemplar));
        families.aging_since_ms.iter().for_each(|since_ms| record(Kind::FamiliesAging, &since_ms.to_le_bytes()));
        families.write(|family| record(Kind::Family, family));
        if let Some(meter) = meter {
            write_meter(meter, record);
        }
        result
    }

    /// Writes the records that binaries before feature level 8 cannot read, where they differ from the defaults.
    fn level_8_records(
        &mut self,
        version: RulesVersion,
        ha_failover_timeout_ms: Option<u32>,
        imported_samples: u64,
    ) -> Result<(), StoreError> {
        if version > RulesVersion::V1 || ha_failover_timeout_ms.is_some() {
            let mut out = vec![version as u8];
            put_optional_ms(&mut out, ha_failover_timeout_ms);
            self.record(Kind::Rules, &out)?;
        }
        if imported_samples > 0 {
            self.record(Kind::Imported, &imported_samples.to_le_bytes())?;
        }
        Ok(())
    }

    pub(crate) fn pair(&mut self, number: u32, pair: &Pair) -> Result<(), StoreError> {
        let Some((name, value)) = pair else { return Ok(()) };
        let mut out = Vec::with_capacity(name.len() + value.len() + 8);
        put_varint(&mut out, u64::from(number));
        put_bytes(&mut out, name.as_bytes());
        put_bytes(&mut out, value.as_bytes());
        self.record(Kind::Pair, &out)
    }

    /// Writes a series whose sealed chunks lie in parts once the checkpoint is committed. Returns
    /// [`FloatStream::in_columns`] of its open chunk.
    pub(crate) fn series(&mut self, series: Series<'_>, line: &FrozenLine) -> Result<Option<FloatStream>, StoreError> {
        if planted::is(Bug::CheckpointDropsSeries) && series.sid % 8 == 3 {
            return Ok(None);
        }
        if self.kind != Some(Kind::Series) {
            self.lines.begin_page();
        }
        let mut record = std::mem::take(&mut self.record);
        record.clear();
        let in_columns = self.lines.write(series, line, &mut record).map_err(corrupt(Family::Head, &[]))?;
        if self.page.len() + record.len() > PAGE_BYTES {
            // Records lean on those before them in their page.
            self.lines.begin_page();
            record.clear();
            self.lines.write(series, line, &mut record).map_err(corrupt(Family::Head, &[]))?;
            self.flush()?;
        }
        let result = self.record(Kind::Series, &record);
        self.record = record;
        result.map(|()| in_columns)
    }
}

fn write_meter(meter: &Meter, mut record: impl FnMut(Kind, &[u8])) {
    let mut out = Vec::new();
    meter.write(&mut out);
    record(Kind::Meter, &out);
    meter.write_metrics(|metric| record(Kind::ActiveMetric, metric));
    if let Some(before_ms) = meter.evicted_before_ms {
        record(Kind::EvictedBefore, &before_ms.to_le_bytes());
    }
    if let Some((rev, series)) = meter.arrived_series {
        record(Kind::ArrivedSeries, &[rev.to_le_bytes(), series.to_le_bytes()].concat());
    }
    if let Some((day, series)) = meter.imported_series {
        record(Kind::ImportedSeries, &[&day.to_le_bytes()[..], &series.to_le_bytes()].concat());
    }
}

fn put_map(out: &mut Vec<u8>, ShardMap { placement_key, generations, seen_rev, has_changed }: &ShardMap) {
    out.extend_from_slice(&placement_key.to_le_bytes());
    put_generations(out, generations);
    put_varint(out, *seen_rev);
    out.push(u8::from(*has_changed));
}

fn put_point(out: &mut Vec<u8>, point: Option<LogPoint>) {
    put_varint(out, u64::from(point.is_some()));
    if let Some(LogPoint { term, leader, index }) = point {
        for n in [term, leader.0, index] {
            put_varint(out, n);
        }
    }
}

fn put_range(out: &mut Vec<u8>, range: Option<(i64, i64)>) {
    out.push(u8::from(range.is_some()));
    if let Some((a, b)) = range {
        out.extend_from_slice(&a.to_le_bytes());
        out.extend_from_slice(&b.to_le_bytes());
    }
}

fn read_range(r: &mut Reader<'_>) -> Result<Option<(i64, i64)>, Corruption> {
    match r.u8()? {
        0 => Ok(None),
        1 => Ok(Some((i64::from_le_bytes(r.array()?), i64::from_le_bytes(r.array()?)))),
        _ => Err(Corruption::new("flag of a range")),
    }
}

/// Takes what pages hold, in the order they were written.
pub(crate) trait Restored {
    /// The small state, first of all.
    fn replicated(&mut self, replicated: Replicated);
    /// The rules version and the HA failover timeout, where they are not the defaults.
    fn rules(&mut self, version: RulesVersion, ha_failover_timeout_ms: Option<u32>);
    /// The number of imported samples, where there are any.
    fn imported(&mut self, samples: u64);
    /// The newest sample at the last `StepBack` entry, if there was one.
    fn ahead_until(&mut self, newest_ms: i64);
    /// The end of the days that were dropped before the retention was raised, if there are any.
    fn once_dropped(&mut self, before_ms: i64);
    /// The version of a day.
    fn day_version(&mut self, day: Day, version: DayVersion);
    /// The version of a day before its last deletes. It follows the versions of all days.
    fn day_before_deletes(&mut self, day: Day, version: DayVersion);
    /// The state taken so far, to which cold days are added.
    fn cold(&mut self) -> &mut super::Cold;
    /// The state taken so far, to which destinations are added.
    fn forwarding(&mut self) -> &mut super::Forwarding;
    /// The state taken so far, to which verdicts are added.
    fn ring(&mut self) -> &mut super::BatchRing;
    /// The state taken so far, to which senders that are followed are added.
    fn elections(&mut self) -> &mut super::Elections;
    /// The state taken so far, to which HA handovers are added.
    fn handovers(&mut self) -> &mut super::Handovers;
    /// The state taken so far, to which the series of standby HA replicas are added.
    fn kept(&mut self) -> &mut super::KeptSeries;
    /// The state taken so far, to which the HA replicas of imports are added.
    fn import_elections(&mut self) -> &mut super::ImportElections;
    /// The state taken so far, to which the HA replicas of stored samples are added.
    fn import_sources(&mut self) -> &mut super::ImportSources;
    /// The state taken so far, to which exemplars are added.
    fn exemplars(&mut self) -> &mut super::Exemplars;
    /// The state taken so far, to which metadata is added.
    fn families(&mut self) -> &mut Families;
    /// The state taken so far, to which what is counted is added.
    fn meter(&mut self) -> &mut Option<Box<Meter>>;
    /// A delete in force.
    fn tombstone(&mut self, tombstone: Tombstone);
    /// A range of forgotten series.
    fn forgotten(&mut self, sids: RangeInclusive<u32>);
    /// A label pair.
    fn pair(&mut self, number: u32, name: &str, value: &str);
    /// The records of one page of series, for a [`super::LineReader`]. They follow all pairs.
    fn series(&mut self, records: &[u8]);
}

/// Reads one page.
pub(crate) fn read_page(page: &[u8], into: &mut impl Restored) -> Result<(), Unreadable> {
    let mut r = Reader::new(page);
    r.format("the format of a checkpoint's page", FORMAT)?;
    let kind = r.u8()?;
    if kind == Kind::Series as u8 {
        into.series(r.rest());
        return Ok(());
    }
    while !r.rest().is_empty() {
        match kind {
            k if k == Kind::Replicated as u8 => into.replicated(read_replicated(&mut r)?),
            k if k == Kind::Verdict as u8 => into.ring().read(&mut r)?,
            k if k == Kind::Election as u8 => into.elections().read(&mut r)?,
            k if k == Kind::ScrapeInterval as u8 => into.elections().read_interval(&mut r)?,
            k if k == Kind::HaCoverage as u8 => into.elections().read_coverage(&mut r)?,
            k if k == Kind::HaTenure as u8 => into.elections().read_tenure(&mut r)?,
            k if k == Kind::HaSpans as u8 => into.elections().read_spans(&mut r)?,
            k if k == Kind::HaHandover as u8 => into.handovers().read(&mut r)?,
            k if k == Kind::KeptSeries as u8 => into.kept().read(&mut r)?,
            k if k == Kind::ImportElection as u8 => into.import_elections().read(&mut r)?,
            k if k == Kind::ImportSource as u8 => into.import_sources().read(&mut r)?,
            k if k == Kind::ImportUnknown as u8 => into.import_sources().unknown.read(&mut r)?,
            k if k == Kind::Rules as u8 => {
                let found = r.u8()?;
                let unknown = UnknownFormat { what: "the version of a shard's write rules", found, known: RulesVersion::NEWEST as u8 };
                into.rules(RulesVersion::from_number(found).ok_or(unknown)?, read_optional_ms(&mut r)?);
            }
            k if k == Kind::Imported as u8 => into.imported(r.u64_le()?),
            k if k == Kind::AheadUntil as u8 => into.ahead_until(i64::from_le_bytes(r.array()?)),
            k if k == Kind::DayVersion as u8 => {
                let (day, version) = DayVersions::read_record(&mut r)?;
                into.day_version(day, version);
            }
            k if k == Kind::DayBeforeDeletes as u8 => {
                let (day, version) = DayVersions::read_record(&mut r)?;
                into.day_before_deletes(day, version);
            }
            k if k == Kind::Forwarding as u8 => into.forwarding().read(&mut r)?,
            k if k == Kind::Cold as u8 => into.cold().read(&mut r)?,
            k if k == Kind::Exemplar as u8 => into.exemplars().read(&mut r)?,
            k if k == Kind::Family as u8 => into.families().read(&mut r)?,
            k if k == Kind::Meter as u8 => *into.meter() = Some(Box::new(Meter::read(&mut r)?)),
            k if k == Kind::ActiveMetric as u8 => meter_of(into)?.read_metric(&mut r)?,
            k if k == Kind::EvictedBefore as u8 => meter_of(into)?.evicted_before_ms = Some(i64::from_le_bytes(r.array()?)),
            k if k == Kind::ImportedSeries as u8 => meter_of(into)?.imported_series = Some((u16::from_le_bytes(r.array()?), r.u64_le()?)),
            k if k == Kind::ArrivedSeries as u8 => meter_of(into)?.arrived_series = Some((r.u64_le()?, r.u64_le()?)),
            k if k == Kind::Tombstone as u8 => into.tombstone(Tombstone::read(&mut r)?),
            k if k == Kind::UndoableTombstone as u8 => {
                let tombstone = Tombstone::read(&mut r)?;
                into.tombstone(Tombstone { undoable: Some(Undoable::read(&mut r)?), ..tombstone });
            }
            k if k == Kind::OnceDropped as u8 => into.once_dropped(i64::from_le_bytes(r.array()?)),
            k if k == Kind::FamiliesAging as u8 => into.families().aging_since_ms = Some(i64::from_le_bytes(r.array()?)),
            k if k == Kind::Forgotten as u8 => into.forgotten(read_id_range(&mut r)?),
            k if k == Kind::Pair as u8 => into.pair(r.varint_u32()?, r.text()?, r.text()?),
            found => {
                return Err(UnknownFormat { what: "the kind of a checkpoint's page", found, known: Kind::DayBeforeDeletes as u8 }.into());
            }
        }
    }
    Ok(())
}

fn meter_of(restored: &mut impl Restored) -> Result<&mut Meter, Corruption> {
    restored.meter().as_deref_mut().ok_or(Corruption::new("record of a meter without a meter"))
}

fn read_replicated(r: &mut Reader<'_>) -> Result<Replicated, Corruption> {
    let applied = match r.varint()? {
        0 => None,
        _ => Some(LogPoint { term: r.varint()?, leader: ReplicaId(r.varint()?), index: r.varint()? }),
    };
    let extra = Bytes::copy_from_slice(r.bytes()?);
    let time_ms = i64::from_le_bytes(r.array()?);
    let limits = read_limits(r)?;
    let (placement_key, generations) = (r.u64_le()?, read_generations(r)?);
    let map = ShardMap { placement_key, generations, seen_rev: r.varint()?, has_changed: r.u8()? != 0 };
    let next_sid = r.varint_u32()?;
    let (samples, bounds) = (r.varint()?, read_range(r)?);
    let dropped_before_ms = i64::from_le_bytes(r.array()?);
    // What is in records of its own follows.
    let empty = Replicated::default();
    Ok(Replicated { applied, extra, time_ms, limits, map, next_sid, samples, bounds, dropped_before_ms, ..empty })
}
