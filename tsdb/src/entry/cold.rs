//! The entries that move days to the object store and back. They are written from feature level 9 on, and `ColdExpire` from 10.
//!
//! ```text
//! ColdBegin:   time i64 | upload
//! ColdAbandon: time i64 | stem
//! DayCold:     time i64 | version | object | length n, bitmap of series IDs
//! ColdAdvance: time i64 | day u16 | version
//! ThawPages:   time i64 | day u16 | version | position n | batch (see `cold::ThawBuilder`)
//! ThawEnd:     time i64 | day u16 | version | entries n
//! ColdRemoved: stems n, stem*
//! ColdExpire:  time i64 | before_ms i64
//! upload:      day u16 | version | stem
//! object:      day u16 | stem | hash 32 bytes | bytes n | samples n | key n
//! version:     log index n | time i64
//! stem:        length n, text
//! ```
//!
//! An entry whose conditions do not hold changes no day. Its proposer reads the outcome from [`crate::Shard::cold`].

use super::{Kind, begin};
use crate::cold::{ColdObject, Upload};
use crate::error::Corruption;
use crate::import::Batch;
use crate::shard::DayVersion;
use crate::store::Day;
use crate::store::manifest::{put_bitmap, take_bitmap};
use crate::wire::{Reader, put_bytes, put_varint};
use bytes::Bytes;
use model::Timestamp;
use roaring::RoaringBitmap;

/// The body of an entry about a cold day.
#[derive(Debug)]
pub(crate) enum ColdEntry<'a> {
    Begin(Upload),
    Abandon(&'a str),
    DayCold { version: DayVersion, object: ColdObject, series: RoaringBitmap },
    Advance { day: Day, version: DayVersion },
    ThawPages { day: Day, version: DayVersion, position: u64, batch: Batch<'a> },
    ThawEnd { day: Day, version: DayVersion, entries: u64 },
    Removed(Vec<&'a str>),
    Expire { before_ms: Timestamp },
}

impl<'a> ColdEntry<'a> {
    /// Reads the time and the body of an entry, or returns `None` if `kind` is of another sort.
    pub(super) fn read(kind: u8, r: &mut Reader<'a>) -> Result<Option<(Option<Timestamp>, Self)>, Corruption> {
        if kind == Kind::ColdRemoved as u8 {
            let stems = (0..r.count(1)?).map(|_| r.text()).collect::<Result<_, _>>()?;
            return Ok(Some((None, Self::Removed(stems))));
        }
        if !(Kind::ColdBegin as u8..=Kind::ColdExpire as u8).contains(&kind) {
            return Ok(None);
        }
        let time_ms = i64::from_le_bytes(r.array()?);
        let entry = match kind {
            k if k == Kind::ColdBegin as u8 => Self::Begin(read_upload(r)?),
            k if k == Kind::ColdAbandon as u8 => Self::Abandon(r.text()?),
            k if k == Kind::DayCold as u8 => Self::DayCold { version: read_version(r)?, object: read_object(r)?, series: take_bitmap(r)? },
            k if k == Kind::ColdAdvance as u8 => Self::Advance { day: read_day(r)?, version: read_version(r)? },
            k if k == Kind::ColdExpire as u8 => Self::Expire { before_ms: i64::from_le_bytes(r.array()?) },
            k if k == Kind::ThawPages as u8 => {
                let (day, version, position) = (read_day(r)?, read_version(r)?, r.varint()?);
                Self::ThawPages { day, version, position, batch: Batch::read(r.take(r.rest().len())?)? }
            }
            _ => Self::ThawEnd { day: read_day(r)?, version: read_version(r)?, entries: r.varint()? },
        };
        Ok(Some((Some(time_ms), entry)))
    }
}

fn begin_at(kind: Kind, time_ms: Timestamp) -> Vec<u8> {
    let mut out = begin(kind);
    out.extend_from_slice(&time_ms.to_le_bytes());
    out
}

/// Encodes the entry that begins an upload, also of a day that is cold already. The stem of an earlier upload becomes garbage.
///
/// It takes effect if the version is still that of [`crate::Shard::object_version`], the stem is new, and the garbage list is not full.
#[must_use]
pub fn cold_begin(time_ms: Timestamp, upload: &Upload) -> Bytes {
    let mut out = begin_at(Kind::ColdBegin, time_ms);
    put_upload(&mut out, upload);
    out.into()
}

/// Encodes the entry that makes the stem of the current upload garbage.
#[must_use]
pub fn cold_abandon(time_ms: Timestamp, stem: &str) -> Bytes {
    let mut out = begin_at(Kind::ColdAbandon, time_ms);
    put_bytes(&mut out, stem.as_bytes());
    out.into()
}

/// Encodes the entry that makes the current upload the object of its day, and ends a thaw. A replaced object becomes garbage. If the day
/// has got samples since the upload began, or before rules version 7 a delete, the new object becomes garbage instead.
///
/// `series` are the IDs of all series in the object. Every replica reduces the day's index to them.
#[must_use]
pub fn day_cold(time_ms: Timestamp, version: DayVersion, object: &ColdObject, series: &RoaringBitmap) -> Bytes {
    let mut out = begin_at(Kind::DayCold, time_ms);
    put_version(&mut out, version);
    put_object(&mut out, object);
    let mut series = series.clone();
    series.optimize();
    put_bitmap(&mut out, &series);
    out.into()
}

/// Encodes the entry that declares the object of a day to hold `version`, because no delete has matched a series of it.
#[must_use]
pub fn cold_advance(time_ms: Timestamp, day: Day, version: DayVersion) -> Bytes {
    begin_for_day(Kind::ColdAdvance, time_ms, day, version).into()
}

/// Encodes the entry that adds a batch of a [`crate::cold::ThawBuilder`] to the shard. It takes effect if the day has this version, and
/// `position` is the number of batches applied so far, or 0 to start again.
#[must_use]
pub fn thaw_pages(time_ms: Timestamp, day: Day, version: DayVersion, position: u64, batch: &[u8]) -> Bytes {
    let mut out = begin_for_day(Kind::ThawPages, time_ms, day, version);
    put_varint(&mut out, position);
    out.extend_from_slice(batch);
    out.into()
}

/// Encodes the entry that makes a day local again, and its object garbage. It takes effect if the day has this version, and `entries`
/// batches have been applied.
#[must_use]
pub fn thaw_end(time_ms: Timestamp, day: Day, version: DayVersion, entries: u64) -> Bytes {
    let mut out = begin_for_day(Kind::ThawEnd, time_ms, day, version);
    put_varint(&mut out, entries);
    out.into()
}

/// Encodes the entry that takes the stems of removed objects off the garbage list.
#[must_use]
pub fn cold_removed(stems: &[impl AsRef<str>]) -> Bytes {
    let mut out = begin(Kind::ColdRemoved);
    put_varint(&mut out, stems.len() as u64);
    stems.iter().for_each(|stem| put_bytes(&mut out, stem.as_ref().as_bytes()));
    out.into()
}

/// Encodes the entry after which queries see no day before `before_ms`, and every later one that is not dropped.
#[must_use]
pub fn cold_expire(time_ms: Timestamp, before_ms: Timestamp) -> Bytes {
    let mut out = begin_at(Kind::ColdExpire, time_ms);
    out.extend_from_slice(&before_ms.to_le_bytes());
    out.into()
}

fn begin_for_day(kind: Kind, time_ms: Timestamp, day: Day, version: DayVersion) -> Vec<u8> {
    let mut out = begin_at(kind, time_ms);
    out.extend_from_slice(&day.0.to_le_bytes());
    put_version(&mut out, version);
    out
}

pub(crate) fn read_day(r: &mut Reader<'_>) -> Result<Day, Corruption> {
    Ok(Day(u16::from_le_bytes(r.array()?)))
}

fn put_version(out: &mut Vec<u8>, DayVersion { index, time_ms }: DayVersion) {
    put_varint(out, index);
    out.extend_from_slice(&time_ms.to_le_bytes());
}

fn read_version(r: &mut Reader<'_>) -> Result<DayVersion, Corruption> {
    Ok(DayVersion { index: r.varint()?, time_ms: i64::from_le_bytes(r.array()?) })
}

pub(crate) fn put_upload(out: &mut Vec<u8>, Upload { day, version, stem }: &Upload) {
    out.extend_from_slice(&day.0.to_le_bytes());
    put_version(out, *version);
    put_bytes(out, stem.as_bytes());
}

pub(crate) fn read_upload(r: &mut Reader<'_>) -> Result<Upload, Corruption> {
    Ok(Upload { day: read_day(r)?, version: read_version(r)?, stem: r.text()?.to_owned() })
}

pub(crate) fn put_object(out: &mut Vec<u8>, ColdObject { day, stem, hash, bytes, samples, key }: &ColdObject) {
    out.extend_from_slice(&day.0.to_le_bytes());
    put_bytes(out, stem.as_bytes());
    out.extend_from_slice(hash);
    for number in [*bytes, *samples, u64::from(*key)] {
        put_varint(out, number);
    }
}

pub(crate) fn read_object(r: &mut Reader<'_>) -> Result<ColdObject, Corruption> {
    let (day, stem, hash) = (read_day(r)?, r.text()?.to_owned(), r.array()?);
    Ok(ColdObject { day, stem, hash, bytes: r.varint()?, samples: r.varint()?, key: r.varint_u32()? })
}
