//! What apply decided about the parts of a `Write`, and the words Prometheus has for it.

mod excess;

pub use excess::{Excess, MemoryCause, SeriesLimit};

use crate::entry::read_day;
use crate::error::Corruption;
use crate::store::Day;
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use bytes::Bytes;
use model::Timestamp;

const FORMAT: u8 = 2;

/// What the first byte of a verdict tells of the rest.
const UNRESOLVED: u8 = 1;
const FIRST_ERROR: u8 = 2;
/// The number of deduplicated samples stands at the end: from feature level 3 on, and only where there are such.
const DEDUPLICATED: u8 = 4;
/// What [`Excess`] holds stands behind it: from feature level 4 on, and only where there is any.
const EXCESS: u8 = 8;
/// The cold day stands behind that: from feature level 9 on, and only where there is one.
const COLD_DAY: u8 = 16;
/// Set only for an import of a named HA replica: from feature level 9 on.
const SOURCE_UNKNOWN: u8 = 32;

/// Why a sample was refused, for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Refusal {
    /// Older than the series' newest sample, and the workspace takes nothing out of order.
    OutOfOrder = 0,
    /// Further behind entry time than the window allows.
    TooOld = 1,
    /// Further ahead of entry time than allowed.
    TooFarInFuture = 2,
    /// The series has another value at this timestamp.
    Duplicate = 3,
}

impl Refusal {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::OutOfOrder, Self::TooOld, Self::TooFarInFuture, Self::Duplicate];

    /// The word for metrics labels and usage, which is that of AMP.
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            Self::OutOfOrder => "sample-out-of-order",
            Self::TooOld => "sample-too-old",
            Self::TooFarInFuture => "too_far_in_future",
            Self::Duplicate => "new-value-for-timestamp",
        }
    }

    /// The message of Prometheus's remote-write receiver for a series printed as `{a="b"}`.
    #[must_use]
    pub fn message(self, labels: &str) -> String {
        let error = match self {
            Self::OutOfOrder => "out of order sample",
            Self::TooOld => "too old sample",
            Self::TooFarInFuture => "out of bounds: timestamp is too far in the future",
            Self::Duplicate => "duplicate sample for timestamp",
        };
        format!("{error} for series {labels}")
    }

    fn from_byte(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// Reasons for which apply refuses samples.
pub const REASONS: usize = Refusal::ALL.len() + SeriesLimit::ALL.len();

/// The words for them, in the order in which they are counted.
pub fn reasons() -> impl Iterator<Item = &'static str> {
    Refusal::ALL.into_iter().map(Refusal::reason).chain(SeriesLimit::ALL.into_iter().map(SeriesLimit::reason))
}

/// The first refused sample of a part, in the part's order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstError {
    /// Place of the series in the request.
    pub ordinal: u32,
    /// Why.
    pub kind: Refusal,
    /// The series, printed as Prometheus prints it.
    pub labels: String,
    /// The sample's timestamp.
    pub timestamp_ms: Timestamp,
}

impl FirstError {
    /// The message of Prometheus's remote-write receiver.
    #[must_use]
    pub fn message(&self) -> String {
        self.kind.message(&self.labels)
    }
}

/// What became of one part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartVerdict {
    /// Samples that are in the shard because of this part.
    pub accepted: u32,
    /// Samples that were there already, with the same bits.
    pub unchanged: u32,
    /// Samples passed over, because the shard follows another sender of the same series.
    pub deduplicated: u32,
    /// How many of these three were histograms.
    pub histograms: u32,
    /// Exemplars that are in the shard, because of this part or before, and those passed over with their samples.
    pub exemplars: u32,
    /// Exemplars passed over: older than the newest of their series, too long, or of a series without samples.
    pub exemplars_dropped: u32,
    /// Samples refused for good, by [`Refusal`] number.
    pub rejected: [u32; Refusal::ALL.len()],
    /// The first of the refused.
    pub first_error: Option<FirstError>,
    /// Whether imported samples yield to stored ones whose HA replica is unknown. `first_error` is then the first of those.
    pub is_source_unknown: bool,
    /// Ordinals of rows that have samples which belong to another shard; nothing is said about those samples.
    pub stale_rows: Vec<u32>,
    /// Nothing of the part was applied, and the router sends it again. It names a series that the shard does not know, or has a `cold_day`.
    pub unresolved: bool,
    /// The cold day that must thaw before the part can be applied.
    pub cold_day: Option<Day>,
    /// Samples of series that were not begun because of a limit.
    pub excess: Option<Box<Excess>>,
}

impl PartVerdict {
    /// The result of a part that needs a cold day.
    pub(crate) fn cold(day: Day) -> Self {
        Self { unresolved: true, cold_day: Some(day), ..Self::default() }
    }

    /// Samples refused for good, but for those in `excess`.
    #[must_use]
    pub fn rejected_total(&self) -> u32 {
        self.rejected.iter().sum()
    }

    /// All samples refused for good, as [`reasons`] orders them.
    #[must_use]
    pub fn refused(&self) -> [u32; REASONS] {
        let excess = self.excess.as_ref().map_or([0; SeriesLimit::ALL.len()], |excess| excess.samples);
        let mut refused = [0; REASONS];
        refused.iter_mut().zip(self.rejected.iter().chain(&excess)).for_each(|(all, samples)| *all = *samples);
        refused
    }

    /// Whether sending the part again could change nothing.
    #[must_use]
    pub fn is_final(&self) -> bool {
        self.stale_rows.is_empty() && !self.unresolved
    }

    /// Encodes one verdict, as the answer to a part that came alone.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = vec![FORMAT];
        self.write(&mut out);
        out.into()
    }

    /// Decodes what [`PartVerdict::encode`] wrote.
    ///
    /// # Errors
    /// The bytes are cut off, too many, or of another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Corruption> {
        let mut r = begin(bytes)?;
        let verdict = Self::read(&mut r)?;
        r.end()?;
        Ok(verdict)
    }

    pub(crate) fn refuse(&mut self, kind: Refusal, error: impl FnOnce() -> FirstError) {
        self.rejected[kind as usize] += 1;
        if self.first_error.is_none() {
            self.first_error = Some(error());
        }
    }

    /// Notes a sample of the series at place `ordinal` that is not begun; `first` tells of it if it is the first one.
    pub(crate) fn exceed(&mut self, ordinal: u32, kind: SeriesLimit, first: impl FnOnce() -> Excess) {
        let excess = self.excess.get_or_insert_with(|| Box::new(first()));
        excess.samples[kind.counter()] += 1;
        if excess.ordinals.last() != Some(&ordinal) {
            excess.ordinals.push(ordinal);
        }
    }

    /// Notes further samples of the series noted last.
    pub(crate) fn exceed_more(&mut self, kind: SeriesLimit, samples: u32) {
        if let Some(excess) = &mut self.excess {
            excess.samples[kind.counter()] += samples;
        }
    }

    /// Notes a row with samples of another shard; rows come in order, each may be noted again and again.
    pub(crate) fn stale_row(&mut self, ordinal: u32) {
        if self.stale_rows.last() != Some(&ordinal) {
            self.stale_rows.push(ordinal);
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let Self {
            accepted,
            unchanged,
            deduplicated,
            histograms,
            exemplars,
            exemplars_dropped,
            rejected,
            first_error,
            is_source_unknown,
            stale_rows,
            unresolved,
            cold_day,
            excess,
        } = self;
        let is_deduplicated = *deduplicated > 0;
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        out.push(
            flag(*unresolved, UNRESOLVED)
                | flag(first_error.is_some(), FIRST_ERROR)
                | flag(is_deduplicated, DEDUPLICATED)
                | flag(excess.is_some(), EXCESS)
                | flag(cold_day.is_some(), COLD_DAY)
                | flag(*is_source_unknown, SOURCE_UNKNOWN),
        );
        for n in [accepted, unchanged, histograms, exemplars, exemplars_dropped].into_iter().chain(rejected) {
            put_varint(out, u64::from(*n));
        }
        if let Some(FirstError { ordinal, kind, labels, timestamp_ms }) = first_error {
            put_varint(out, u64::from(*ordinal));
            out.push(*kind as u8);
            put_bytes(out, labels.as_bytes());
            put_zigzag(out, *timestamp_ms);
        }
        put_ordinals(out, stale_rows);
        if is_deduplicated {
            put_varint(out, u64::from(*deduplicated));
        }
        if let Some(excess) = excess {
            excess.write(out);
        }
        if let Some(day) = cold_day {
            out.extend_from_slice(&day.0.to_le_bytes());
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let flags = r.u8()?;
        if flags & !(UNRESOLVED | FIRST_ERROR | DEDUPLICATED | EXCESS | COLD_DAY | SOURCE_UNKNOWN) != 0 {
            return Err(Corruption::new("known verdict flags"));
        }
        let (accepted, unchanged, histograms) = (r.varint_u32()?, r.varint_u32()?, r.varint_u32()?);
        let (exemplars, exemplars_dropped) = (r.varint_u32()?, r.varint_u32()?);
        let mut rejected = [0; Refusal::ALL.len()];
        for n in &mut rejected {
            *n = r.varint_u32()?;
        }
        let first_error = if flags & FIRST_ERROR == 0 { None } else { Some(read_first_error(r)?) };
        let stale_rows = read_ordinals(r)?;
        let deduplicated = if flags & DEDUPLICATED == 0 { 0 } else { r.varint_u32()? };
        let excess = if flags & EXCESS == 0 { None } else { Some(Box::new(Excess::read(r)?)) };
        let cold_day = if flags & COLD_DAY == 0 { None } else { Some(read_day(r)?) };
        let unresolved = flags & UNRESOLVED != 0;
        Ok(Self {
            accepted,
            unchanged,
            deduplicated,
            histograms,
            exemplars,
            exemplars_dropped,
            rejected,
            first_error,
            is_source_unknown: flags & SOURCE_UNKNOWN != 0,
            stale_rows,
            unresolved,
            cold_day,
            excess,
        })
    }
}

fn read_first_error(r: &mut Reader<'_>) -> Result<FirstError, Corruption> {
    let ordinal = r.varint_u32()?;
    let kind = Refusal::from_byte(r.u8()?).ok_or_else(|| Corruption::new("known refusal"))?;
    let labels = r.text()?.to_owned();
    Ok(FirstError { ordinal, kind, labels, timestamp_ms: r.zigzag()? })
}

fn put_ordinals(out: &mut Vec<u8>, ordinals: &[u32]) {
    put_varint(out, ordinals.len() as u64);
    ordinals.iter().for_each(|ordinal| put_varint(out, u64::from(*ordinal)));
}

fn read_ordinals(r: &mut Reader<'_>) -> Result<Vec<u32>, Corruption> {
    let n = r.count(1)?;
    (0..n).map(|_| r.varint_u32()).collect()
}

fn begin(bytes: &[u8]) -> Result<Reader<'_>, Corruption> {
    let mut r = Reader::new(bytes);
    if r.u8()? == FORMAT { Ok(r) } else { Err(Corruption::new("known format")) }
}

/// The answer of apply: one verdict for each part of a `Write`, none for other entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyResponse {
    /// In the order of the entry.
    pub parts: Vec<PartVerdict>,
}

impl ApplyResponse {
    /// Encodes the answer.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(2 + self.parts.len() * 12);
        out.push(FORMAT);
        put_varint(&mut out, self.parts.len() as u64);
        for part in &self.parts {
            part.write(&mut out);
        }
        out.into()
    }

    /// Decodes what [`ApplyResponse::encode`] wrote.
    ///
    /// # Errors
    /// The bytes are cut off or of another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Corruption> {
        let mut r = begin(bytes)?;
        let n = r.count(11)?;
        let parts = (0..n).map(|_| PartVerdict::read(&mut r)).collect::<Result<_, _>>()?;
        Ok(Self { parts })
    }
}

#[cfg(test)]
mod tests;
