//! The entries of a shard's log, encoded by hand: replicas of different versions must read the same meaning or stop.
//!
//! ```text
//! entry:         format u8 = 2 | kind u8 | body
//! Write:         time i64 | resolver_term u64 | part*                        (integers are little-endian)
//! part:          batch_id u128 | hash u64 | generation u64 | [rejected] | [continuing] | origin | created n, (fp128 u128 | placement u64 | labels)* | columns | metadata n, metadata*
//! columns:       codec u8 | rows n | series* | ordinal* | samples* (codec 0) | timestamp* | value u64* | groups n, group* | (length | record)*
//! group:         row delta | records                            (of a row that has more than plain floats)
//! CompressedWrite: see `compressed`
//! SetLimits:     version u64 | out_of_order_window_ms i64 | late_window_ms i64 | retention_ms i64 | exemplars_max u32
//! Open:          placement_key u64 | generations n, generation*
//! Fence:         time i64 | generation
//! Unfence:       gen u64 | rev u64
//! Tick:          time i64
//! EvictIdle:     time i64
//! DropDay:       time i64 | before_ms i64
//! DropDayEarly:  time i64 | before_ms i64
//! Delete:        known_revision u64 | first_ms i64 | last_ms i64 | sets n, matchers*
//! UndoableDelete, Settle: see `undo`
//! DayDigest:     day u16 | at_index u64 | digest u64
//! SetBudgets:    see `budgets`
//! EnableVersion: version u8
//! SetHaFailoverTimeout: timeout_ms + 1 as n, or 0 for the default
//! InheritElections, SetHaKeepUnmatched, FollowElection: see `ha`
//! Import:        time i64 | batch_id u128 | hash u64 | generation u64 | batch (see `import`)
//! LimitedImport: time i64 | batch_id u128 | hash u64 | generation u64 | limit u64 | share u64 | batch
//! StepBack:      time i64
//! EvictBefore:   time i64 | before_ms i64
//! EvictMoved:    time i64 | rev u64
//! rejected:      see `rejected`
//! continuing:    see `continuing`
//! ForgetSeries:  see `forget`
//! Forward:       see `crate::forward`
//! ColdBegin to ColdRemoved: see `cold`
//! generation:    gen u64 | rev u64 | from_ms i64 | shards n, u64*
//! matchers:      n, (op u8 | name | value)*
//! ```
//!
//! An unknown format or kind is refused, and apply stops there: skipping it would let replicas diverge.

mod budgets;
mod cold;
mod columns;
mod compressed;
mod continuing;
mod delete;
mod forget;
mod ha;
mod limits;
mod origin;
mod rejected;
#[cfg(test)]
mod tests;
mod undo;
pub(crate) mod values;
mod version;

pub use budgets::{Budget, Budgets, LabelSetBudget, set_budgets};
pub(crate) use budgets::{put_budgets, read_budgets};
pub(crate) use cold::{ColdEntry, put_object, put_upload, read_day, read_object, read_upload};
pub use cold::{cold_abandon, cold_advance, cold_begin, cold_expire, cold_removed, day_cold, thaw_end, thaw_pages};
pub(crate) use columns::{ColumnsBuilder, SeriesRef, WriteRow, WriteRows};
pub(crate) use compressed::{compress, expand};
pub use continuing::Continuing;
pub use delete::{DayDigest, Delete, DeleteError, MATCHERS_BYTES_MAX, day_digest, delete};
pub(crate) use delete::{put_matchers, read_matchers};
pub(crate) use forget::{ForgetSeries, encode_id_range, id_ranges, read_id_range};
pub(crate) use ha::{InheritElections, follow_election};
pub use ha::{inherit_elections, set_ha_keep_unmatched};
pub use limits::{Limits, set_limits};
pub(crate) use limits::{put_limits, read_limits};
pub(crate) use origin::LeftOut;
pub use origin::{Origin, Twin};
pub(crate) use rejected::RejectedRows;
pub use undo::{Settlement, settle, undoable_delete};
pub use version::{RulesVersion, enable_version, set_ha_failover_timeout};
pub(crate) use version::{put_optional_ms, read_optional_ms};

use crate::error::Corruption;
use crate::forward::ForwardEntry;
use crate::import::Batch;
use crate::metadata::FamilyMetadata;
use crate::wire::{Reader, put_bytes, put_varint};
use bytes::Bytes;
use model::{Generation, ShardId, Timestamp};
use std::ops::Range;

/// Version of the entry encoding that this binary writes and reads.
pub const FORMAT: u8 = 2;

/// What an entry does. Numbers are frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    Write = 1,
    SetLimits = 2,
    Open = 3,
    Tick = 4,
    EvictIdle = 5,
    Fence = 6,
    Unfence = 7,
    DropDay = 8,
    Delete = 9,
    EnableVersion = 10,
    DayDigest = 11,
    SetBudgets = 12,
    SetHaFailoverTimeout = 13,
    Import = 14,
    StepBack = 15,
    EvictBefore = 16,
    LimitedImport = 17,
    EvictMoved = 18,
    CompressedWrite = 19,
    ForgetSeries = 20,
    Forward = 21,
    InheritElections = 26,
    SetHaKeepUnmatched = 27,
    DropDayEarly = 28,
    ColdBegin = 30,
    ColdAbandon = 31,
    DayCold = 32,
    ColdAdvance = 33,
    ThawPages = 34,
    ThawEnd = 35,
    ColdRemoved = 36,
    ColdExpire = 37,
    UndoableDelete = 38,
    Settle = 39,
    FollowElection = 40,
}

/// Why an entry cannot be applied by this binary.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// Written by a binary that knows another encoding.
    #[error("the format of an entry is {format}, this binary knows {known}: use another version of flotilla", known = FORMAT)]
    UnknownFormat {
        /// The format byte.
        format: u8,
    },
    /// Written by a binary that knows more kinds.
    #[error("the kind of an entry is {kind}, which this binary does not know: use a newer version of flotilla")]
    UnknownKind {
        /// The kind byte.
        kind: u8,
    },
    /// Enables rules that only a newer binary has.
    #[error("an entry enables version {version} of the write rules, which this binary does not know: use a newer version of flotilla")]
    UnknownRules {
        /// The version that the entry names.
        version: u8,
    },
    /// The bytes do not follow the encoding.
    #[error(transparent)]
    Malformed(#[from] Corruption),
}

/// Names one part of a request, so that a repeated part is answered as before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartKey {
    /// Minted by the router for a request; kept over its retries.
    pub batch_id: u128,
    /// Hash of the part's rows as the router sent them.
    pub hash: u64,
    /// The generation by which the router has placed the rows.
    pub generation: u64,
}

/// A part of a `Write` as it lies in the entry.
#[derive(Clone, Debug)]
pub(crate) struct EntryPart<'a> {
    pub(crate) key: PartKey,
    pub(crate) origin: Origin<'a>,
    /// What came with the part and is not in it; then its only rows are the unmatched ones of a standby HA replica.
    pub(crate) left_out: Option<LeftOut>,
    /// Whether its samples may be out of order within the late window.
    pub(crate) is_backlog: bool,
    /// The rows of new series that the leader removed for lack of memory.
    pub(crate) rejected: Option<RejectedRows>,
    pub(crate) continuing: Continuing,
    pub(crate) created: Vec<Created<'a>>,
    pub(crate) rows: WriteRows<'a>,
    pub(crate) metadata: Vec<FamilyMetadata<'a>>,
}

/// A series that the proposer could not name by id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Created<'a> {
    pub(crate) fp128: u128,
    pub(crate) placement: u64,
    /// Label region, see [`crate::rows::walk_labels`].
    pub(crate) labels: &'a [u8],
}

/// An entry, decoded as far as its kind.
#[derive(Debug)]
pub(crate) enum Entry<'a> {
    Write { time_ms: Timestamp, resolver_term: u64, parts: Parts<'a> },
    SetLimits(Limits),
    Open { placement_key: u64, generations: Vec<Generation> },
    Fence { time_ms: Timestamp, generation: Generation },
    Unfence { generation: u64, rev: u64 },
    Tick { time_ms: Timestamp },
    StepBack { time_ms: Timestamp },
    EvictIdle { time_ms: Timestamp },
    EvictBefore { time_ms: Timestamp, before_ms: Timestamp },
    EvictMoved { time_ms: Timestamp, rev: u64 },
    DropDay { time_ms: Timestamp, before_ms: Timestamp },
    DropDayEarly { time_ms: Timestamp, before_ms: Timestamp },
    ForgetSeries(ForgetSeries),
    Forward(ForwardEntry),
    Cold { time_ms: Option<Timestamp>, entry: ColdEntry<'a> },
    Delete(Delete),
    UndoableDelete { removal: u64, delete: Delete },
    Settle(Settlement),
    DayDigest(DayDigest),
    SetBudgets(Budgets),
    EnableVersion(RulesVersion),
    SetHaFailoverTimeout { timeout_ms: Option<u32> },
    SetHaKeepUnmatched { is_enabled: bool },
    InheritElections(InheritElections<'a>),
    FollowElection { time_ms: Timestamp, twin: Twin<'a> },
    Import { time_ms: Timestamp, key: PartKey, quota: Option<Budget>, batch: Batch<'a> },
}

/// The parts of a `Write`, decoded one at a time.
#[derive(Debug)]
pub(crate) struct Parts<'a> {
    reader: Reader<'a>,
}

impl<'a> Parts<'a> {
    pub(crate) fn next_part(&mut self) -> Result<Option<EntryPart<'a>>, EntryError> {
        if self.reader.rest().is_empty() {
            return Ok(None);
        }
        let r = &mut self.reader;
        let key = read_key(r)?;
        let (rejected, continuing) = (RejectedRows::read(r)?, Continuing::read(r)?);
        let (origin, origin::Handling { left_out, is_backlog }) = Origin::read(r)?;
        let created = read_created(r)?;
        let rows = WriteRows::read(r, created.len())?;
        let n = r.count(4)?;
        let metadata = (0..n).map(|_| FamilyMetadata::read(r)).collect::<Result<_, _>>()?;
        Ok(Some(EntryPart { key, origin, left_out, is_backlog, rejected, continuing, created, rows, metadata }))
    }
}

fn read_key(r: &mut Reader<'_>) -> Result<PartKey, Corruption> {
    Ok(PartKey { batch_id: u128::from_le_bytes(r.array()?), hash: r.u64_le()?, generation: r.u64_le()? })
}

fn read_created<'a>(r: &mut Reader<'a>) -> Result<Vec<Created<'a>>, Corruption> {
    let n = r.count(25)?;
    let mut created = Vec::with_capacity(n);
    for _ in 0..n {
        let (fp128, placement) = (u128::from_le_bytes(r.array()?), r.u64_le()?);
        created.push(Created { fp128, placement, labels: r.bytes()? });
    }
    Ok(created)
}

impl<'a> Entry<'a> {
    /// Decodes the frame and, for all kinds but `Write`, the body. The payload must have passed [`expand`].
    pub(crate) fn decode(payload: &'a [u8]) -> Result<Self, EntryError> {
        let mut r = Reader::new(payload);
        let format = r.u8()?;
        if format != FORMAT {
            return Err(EntryError::UnknownFormat { format });
        }
        let kind = r.u8()?;
        let entry = match kind {
            k if k == Kind::Write as u8 => {
                let (time_ms, resolver_term) = (i64::from_le_bytes(r.array()?), r.u64_le()?);
                return Ok(Self::Write { time_ms, resolver_term, parts: Parts { reader: r } });
            }
            k if k == Kind::Import as u8 || k == Kind::LimitedImport as u8 => {
                let (time_ms, key) = (i64::from_le_bytes(r.array()?), read_key(&mut r)?);
                let quota = if k == Kind::Import as u8 { None } else { Some(Budget { limit: r.u64_le()?, share: r.u64_le()? }) };
                return Ok(Self::Import { time_ms, key, quota, batch: Batch::read(r.rest())? });
            }
            k if k == Kind::SetLimits as u8 => Self::SetLimits(read_limits(&mut r)?),
            k if k == Kind::Open as u8 => Self::Open { placement_key: r.u64_le()?, generations: read_generations(&mut r)? },
            k if k == Kind::Fence as u8 => Self::Fence { time_ms: i64::from_le_bytes(r.array()?), generation: read_generation(&mut r)? },
            k if k == Kind::Unfence as u8 => Self::Unfence { generation: r.u64_le()?, rev: r.u64_le()? },
            k if k == Kind::Tick as u8 => Self::Tick { time_ms: i64::from_le_bytes(r.array()?) },
            k if k == Kind::StepBack as u8 => Self::StepBack { time_ms: i64::from_le_bytes(r.array()?) },
            k if k == Kind::EvictIdle as u8 => Self::EvictIdle { time_ms: i64::from_le_bytes(r.array()?) },
            k if k == Kind::DropDay as u8 => {
                Self::DropDay { time_ms: i64::from_le_bytes(r.array()?), before_ms: i64::from_le_bytes(r.array()?) }
            }
            k if k == Kind::DropDayEarly as u8 => {
                Self::DropDayEarly { time_ms: i64::from_le_bytes(r.array()?), before_ms: i64::from_le_bytes(r.array()?) }
            }
            k if k == Kind::EvictBefore as u8 => {
                Self::EvictBefore { time_ms: i64::from_le_bytes(r.array()?), before_ms: i64::from_le_bytes(r.array()?) }
            }
            k if k == Kind::EvictMoved as u8 => Self::EvictMoved { time_ms: i64::from_le_bytes(r.array()?), rev: r.u64_le()? },
            k if k == Kind::DayDigest as u8 => {
                Self::DayDigest(DayDigest { day: u16::from_le_bytes(r.array()?), at_index: r.u64_le()?, digest: r.u64_le()? })
            }
            k if k == Kind::ForgetSeries as u8 => Self::ForgetSeries(ForgetSeries::read(&mut r)?),
            k if k == Kind::Forward as u8 => Self::Forward(ForwardEntry::read(&mut r)?),
            k if k == Kind::Delete as u8 => Self::Delete(delete::read_delete(&mut r)?),
            k if k == Kind::UndoableDelete as u8 => Self::UndoableDelete { removal: r.varint()?, delete: delete::read_delete(&mut r)? },
            k if k == Kind::Settle as u8 => Self::Settle(Settlement::read(&mut r)?),
            k if k == Kind::SetBudgets as u8 => Self::SetBudgets(read_budgets(&mut r)?),
            k if k == Kind::EnableVersion as u8 => Self::EnableVersion(RulesVersion::read(&mut r)?),
            k if k == Kind::SetHaFailoverTimeout as u8 => Self::SetHaFailoverTimeout { timeout_ms: read_optional_ms(&mut r)? },
            k if k == Kind::SetHaKeepUnmatched as u8 => Self::SetHaKeepUnmatched { is_enabled: ha::read_keep_unmatched(&mut r)? },
            k if k == Kind::InheritElections as u8 => Self::InheritElections(InheritElections::read(&mut r)?),
            k if k == Kind::FollowElection as u8 => {
                Self::FollowElection { time_ms: i64::from_le_bytes(r.array()?), twin: Twin { cluster: r.text()?, replica: r.text()? } }
            }
            kind => {
                let (time_ms, entry) = ColdEntry::read(kind, &mut r)?.ok_or(EntryError::UnknownKind { kind })?;
                Self::Cold { time_ms, entry }
            }
        };
        r.end()?;
        Ok(entry)
    }
}

pub(crate) fn read_generations(r: &mut Reader<'_>) -> Result<Vec<Generation>, Corruption> {
    let n = r.count(25)?;
    (0..n).map(|_| read_generation(r)).collect()
}

fn read_generation(r: &mut Reader<'_>) -> Result<Generation, Corruption> {
    let (generation, rev, from_ms) = (r.u64_le()?, r.u64_le()?, i64::from_le_bytes(r.array()?));
    let shard_count = r.count(8)?;
    let shards = (0..shard_count).map(|_| r.u64_le().map(ShardId)).collect::<Result<_, _>>()?;
    Ok(Generation { generation, rev, from_ms, shards })
}

pub(crate) fn put_generations(out: &mut Vec<u8>, generations: &[Generation]) {
    put_varint(out, generations.len() as u64);
    generations.iter().for_each(|generation| put_generation(out, generation));
}

fn put_generation(out: &mut Vec<u8>, Generation { generation, rev, from_ms, shards }: &Generation) {
    out.extend_from_slice(&generation.to_le_bytes());
    out.extend_from_slice(&rev.to_le_bytes());
    out.extend_from_slice(&from_ms.to_le_bytes());
    put_varint(out, shards.len() as u64);
    for shard in shards {
        out.extend_from_slice(&shard.0.to_le_bytes());
    }
}

fn begin(kind: Kind) -> Vec<u8> {
    vec![FORMAT, kind as u8]
}

/// Begins a `Write`; parts follow by [`put_part`].
pub(crate) fn begin_write(time_ms: Timestamp, resolver_term: u64) -> Vec<u8> {
    let mut out = begin(Kind::Write);
    out.extend_from_slice(&time_ms.to_le_bytes());
    out.extend_from_slice(&resolver_term.to_le_bytes());
    out
}

/// What a part says.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartContent<'a> {
    /// What came with the part besides.
    pub(crate) left_out: Option<LeftOut>,
    /// See [`EntryPart::is_backlog`].
    pub(crate) is_backlog: bool,
    pub(crate) created: &'a [Created<'a>],
    pub(crate) columns: &'a ColumnsBuilder,
    pub(crate) metadata: &'a [FamilyMetadata<'a>],
}

/// Appends one part to a `Write`, with the leader's decisions about its series. There are none before feature level 9.
/// Returns where its column of values lies in `out`.
pub(crate) fn put_part(
    out: &mut Vec<u8>,
    key: &PartKey,
    rejected: Option<&RejectedRows>,
    continuing: &Continuing,
    origin: Origin<'_>,
    content: PartContent<'_>,
) -> Range<usize> {
    put_key(out, key);
    if let Some(rejected) = rejected {
        rejected.write(out);
    }
    continuing.write(out);
    origin.write(origin::Handling { left_out: content.left_out, is_backlog: content.is_backlog }, out);
    put_content(out, content)
}

/// Appends a part of which only the metadata is in the entry.
pub(crate) fn put_left_out(out: &mut Vec<u8>, key: &PartKey, origin: Origin<'_>, left_out: LeftOut, metadata: &[FamilyMetadata<'_>]) {
    let content = PartContent { left_out: Some(left_out), is_backlog: false, created: &[], columns: &ColumnsBuilder::default(), metadata };
    put_part(out, key, None, &Continuing::default(), origin, content);
}

fn put_key(out: &mut Vec<u8>, PartKey { batch_id, hash, generation }: &PartKey) {
    out.extend_from_slice(&batch_id.to_le_bytes());
    out.extend_from_slice(&hash.to_le_bytes());
    out.extend_from_slice(&generation.to_le_bytes());
}

fn put_content(out: &mut Vec<u8>, PartContent { created, columns, metadata, .. }: PartContent<'_>) -> Range<usize> {
    put_varint(out, created.len() as u64);
    for Created { fp128, placement, labels } in created {
        out.extend_from_slice(&fp128.to_le_bytes());
        out.extend_from_slice(&placement.to_le_bytes());
        put_bytes(out, labels);
    }
    let values = columns.write(out);
    put_varint(out, metadata.len() as u64);
    metadata.iter().for_each(|family| family.write(out));
    values
}

/// Encodes the entry that tells a shard the whole list of generations.
#[must_use]
pub fn open(placement_key: u64, generations: &[Generation]) -> Bytes {
    let mut out = begin(Kind::Open);
    out.extend_from_slice(&placement_key.to_le_bytes());
    put_generations(&mut out, generations);
    out.into()
}

/// Encodes the entry that tells a shard of a generation that is not decided yet. Whether the shard takes it is decided in apply: see
/// `Shard::map_state`.
#[must_use]
pub fn fence(time_ms: Timestamp, generation: &Generation) -> Bytes {
    let mut out = begin(Kind::Fence);
    out.extend_from_slice(&time_ms.to_le_bytes());
    put_generation(&mut out, generation);
    out.into()
}

/// Encodes the entry that takes an aborted generation from a shard.
#[must_use]
pub fn unfence(generation: u64, rev: u64) -> Bytes {
    let mut out = begin(Kind::Unfence);
    out.extend_from_slice(&generation.to_le_bytes());
    out.extend_from_slice(&rev.to_le_bytes());
    out.into()
}

/// Encodes the entry that moves a shard's time forward without writing.
#[must_use]
pub fn tick(time_ms: Timestamp) -> Bytes {
    let mut out = begin(Kind::Tick);
    out.extend_from_slice(&time_ms.to_le_bytes());
    out.into()
}

/// Encodes the entry that moves a shard's time back. Written from feature level 9 on.
#[must_use]
pub fn step_back(time_ms: Timestamp) -> Bytes {
    let mut out = begin(Kind::StepBack);
    out.extend_from_slice(&time_ms.to_le_bytes());
    out.into()
}

/// Encodes the entry at which idle series may leave the head.
#[must_use]
pub fn evict_idle(time_ms: Timestamp) -> Bytes {
    let mut out = begin(Kind::EvictIdle);
    out.extend_from_slice(&time_ms.to_le_bytes());
    out.into()
}

/// Encodes the entry that makes the series without a sample since `before_ms` inactive, so that they can leave the head early. Written from
/// feature level 9 on.
#[must_use]
pub fn evict_before(time_ms: Timestamp, before_ms: Timestamp) -> Bytes {
    with_cutoff(Kind::EvictBefore, time_ms, before_ms)
}

/// Encodes the entry at which the series that the generation of revision `rev` has moved away may leave the head. That generation must be
/// decided. Written from feature level 9 on.
#[must_use]
pub fn evict_moved(time_ms: Timestamp, rev: u64) -> Bytes {
    let mut out = begin(Kind::EvictMoved);
    out.extend_from_slice(&time_ms.to_le_bytes());
    out.extend_from_slice(&rev.to_le_bytes());
    out.into()
}

/// Encodes the entry that drops everything older than `before_ms`, the beginning of a day.
#[must_use]
pub fn drop_day(time_ms: Timestamp, before_ms: Timestamp) -> Bytes {
    with_cutoff(Kind::DropDay, time_ms, before_ms)
}

/// As [`drop_day`], but also for past days within the retention. Written from feature level 11 on.
#[must_use]
pub fn drop_day_early(time_ms: Timestamp, before_ms: Timestamp) -> Bytes {
    with_cutoff(Kind::DropDayEarly, time_ms, before_ms)
}

fn with_cutoff(kind: Kind, time_ms: Timestamp, before_ms: Timestamp) -> Bytes {
    let mut out = begin(kind);
    out.extend_from_slice(&time_ms.to_le_bytes());
    out.extend_from_slice(&before_ms.to_le_bytes());
    out.into()
}

/// Encodes an entry of forwarding. Written from feature level 10 on.
#[must_use]
pub fn forward(entry: &ForwardEntry) -> Bytes {
    let mut out = begin(Kind::Forward);
    entry.write(&mut out);
    out.into()
}

/// Whether an entry is one of those by which a lower retention or the cold tier frees disk space, so that a replica with a full disk should take it.
/// That includes forwarding, which must send a backlog before the retention can be lowered.
#[must_use]
pub fn frees_space(payload: &[u8]) -> bool {
    let kinds = [Kind::SetLimits, Kind::DropDay, Kind::DropDayEarly, Kind::Tick, Kind::ForgetSeries, Kind::Forward, Kind::Settle];
    let cold = [Kind::ColdBegin, Kind::ColdAbandon, Kind::DayCold, Kind::ColdAdvance, Kind::ColdRemoved];
    kinds.into_iter().chain(cold).any(|kind| payload.starts_with(&[FORMAT, kind as u8]))
}

/// Encodes the entry that imports a batch, which must have passed [`Batch::verify`]. `batch_id` identifies the batch across retries.
/// Written from feature level 8 on.
#[must_use]
pub fn import(time_ms: Timestamp, batch_id: u128, generation: u64, batch: &[u8]) -> Bytes {
    put_import(time_ms, batch_id, generation, None, batch)
}

/// As [`import`], but the batch creates series only while imports have created fewer than `quota.share` in the shard on that day of entry
/// time, and reactivates series only within the series limits. Written from feature level 9 on.
#[must_use]
pub fn limited_import(time_ms: Timestamp, batch_id: u128, generation: u64, quota: Budget, batch: &[u8]) -> Bytes {
    put_import(time_ms, batch_id, generation, Some(quota), batch)
}

fn put_import(time_ms: Timestamp, batch_id: u128, generation: u64, quota: Option<Budget>, batch: &[u8]) -> Bytes {
    let mut out = begin(if quota.is_some() { Kind::LimitedImport } else { Kind::Import });
    out.reserve_exact(56 + batch.len());
    out.extend_from_slice(&time_ms.to_le_bytes());
    put_key(&mut out, &PartKey { batch_id, hash: xxhash_rust::xxh3::xxh3_64(batch), generation });
    if let Some(Budget { limit, share }) = quota {
        out.extend_from_slice(&limit.to_le_bytes());
        out.extend_from_slice(&share.to_le_bytes());
    }
    out.extend_from_slice(batch);
    out.into()
}
