//! Reading and verifying a batch.

#![deny(clippy::indexing_slicing)]

use super::{BACKLOG_MARK, HaReplica};
use crate::chunk::{PAGE_SAMPLES, PageCoder, Samples};
use crate::error::Corruption;
use crate::rows::labels_of;
use crate::store::Day;
use crate::wire::Reader;
use model::Timestamp;

/// A batch whose structure has been checked. Its pages are still encoded.
#[derive(Clone, Debug)]
pub struct Batch<'a> {
    /// The day of all its samples.
    pub day: Day,
    /// Its series.
    pub series: Vec<BatchSeries<'a>>,
}

/// A series of a batch.
#[derive(Clone, Debug)]
pub struct BatchSeries<'a> {
    /// The identity hash of the labels.
    pub fp128: u128,
    /// The placement hash of the labels.
    pub placement: u64,
    /// The encoded labels; see [`labels_of`].
    pub labels: &'a [u8],
    /// Whether these are live samples that another cluster has forwarded late. They are forwarded as live samples are.
    pub is_backlog: bool,
    /// The HA replica that scraped it, if any.
    pub ha_replica: Option<HaReplica>,
    /// At least one page. Pages are in time order and do not overlap.
    pub pages: Vec<BatchPage<'a>>,
}

/// A page of a batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchPage<'a> {
    /// The number of samples, at least 1.
    pub count: usize,
    /// The timestamp of the first sample.
    pub first_ms: Timestamp,
    /// The timestamp of the last sample.
    pub last_ms: Timestamp,
    pub(crate) times: &'a [u8],
    pub(crate) values: &'a [u8],
}

impl BatchPage<'_> {
    /// Appends the samples to `out`.
    ///
    /// # Errors
    /// The page is corrupt.
    pub fn decode(&self, coder: &mut PageCoder, out: &mut Samples) -> Result<(), Corruption> {
        let mut times = Vec::with_capacity(self.count);
        coder.decode_times(self.times, self.count, &mut times)?;
        if (times.first(), times.last()) != (Some(&self.first_ms), Some(&self.last_ms)) {
            return Err(Corruption::new("time range of an imported page"));
        }
        coder.decode_samples(&times, self.values, out)
    }
}

impl BatchSeries<'_> {
    /// Whether the series has only one sample.
    pub(crate) fn is_single(&self) -> bool {
        matches!(self.pages.as_slice(), [page] if page.count == 1)
    }

    /// The timestamps of the first and the last sample.
    pub(crate) fn range(&self) -> (Timestamp, Timestamp) {
        (self.pages.first().map_or(0, |page| page.first_ms), self.pages.last().map_or(0, |page| page.last_ms))
    }
}

impl<'a> Batch<'a> {
    /// Reads the structure of a batch.
    ///
    /// # Errors
    /// The bytes are not a batch.
    pub fn read(bytes: &'a [u8]) -> Result<Self, Corruption> {
        let mut r = Reader::new(bytes);
        let day = Day(u16::from_le_bytes(r.array()?));
        let count = r.count(4)?;
        let columns = (0..count).map(|_| read_column(&mut r, day)).collect::<Result<Vec<_>, _>>()?;
        let mut series = Vec::new();
        while !r.rest().is_empty() {
            series.push(read_series(&mut r, &columns)?);
        }
        Ok(Self { day, series })
    }

    /// Decodes all labels and pages. A leader does this before it proposes a batch, because every replica would halt at a corrupt one.
    ///
    /// # Errors
    /// A series or a page is corrupt.
    pub fn verify(&self) -> Result<(), Corruption> {
        let (mut coder, mut samples) = (PageCoder::default(), Samples::default());
        for series in &self.series {
            labels_of(series.labels).map_err(|_| Corruption::new("labels of an imported series"))?;
            for page in &series.pages {
                samples.clear();
                page.decode(&mut coder, &mut samples)?;
            }
        }
        Ok(())
    }
}

/// Reads a column of times, as a page without values.
fn read_column<'a>(r: &mut Reader<'a>, day: Day) -> Result<BatchPage<'a>, Corruption> {
    let count = r.varint_u32()? as usize;
    let first_ms = day.first_ms() + i64::from(r.varint_u32()?);
    let last_ms = first_ms + i64::from(r.varint_u32()?);
    if !(1..=PAGE_SAMPLES).contains(&count) || last_ms > day.last_ms() {
        return Err(Corruption::new("time column of an import"));
    }
    Ok(BatchPage { count, first_ms, last_ms, times: r.bytes()?, values: &[] })
}

fn read_series<'a>(r: &mut Reader<'a>, columns: &[BatchPage<'a>]) -> Result<BatchSeries<'a>, Corruption> {
    let (fp128, placement, labels) = (u128::from_le_bytes(r.array()?), r.u64_le()?, r.bytes()?);
    let is_backlog = r.rest().starts_with(&BACKLOG_MARK);
    if is_backlog {
        r.array::<2>()?;
    }
    let ha_replica = read_replica(r)?;
    let mut pages: Vec<BatchPage<'a>> = Vec::new();
    while let Some(number) = r.varint_u32()?.checked_sub(1) {
        let column = columns.get(number as usize).ok_or(Corruption::new("time column of an imported page"))?;
        if pages.last().is_some_and(|before| before.last_ms >= column.first_ms) {
            return Err(Corruption::new("order of imported pages"));
        }
        pages.push(BatchPage { values: r.bytes()?, ..*column });
    }
    if pages.is_empty() {
        return Err(Corruption::new("imported series without samples"));
    }
    Ok(BatchSeries { fp128, placement, labels, is_backlog, ha_replica, pages })
}

/// Reads the mark of an HA replica, if there is one. It starts with 0, which no page does.
fn read_replica(r: &mut Reader<'_>) -> Result<Option<HaReplica>, Corruption> {
    if r.rest().first() != Some(&0) {
        return Ok(None);
    }
    let cluster = match r.array::<2>()? {
        [_, 0] => None,
        [_, 1] => Some(r.u64_le()?),
        _ => return Err(Corruption::new("HA replica of an imported series")),
    };
    Ok(Some(HaReplica { cluster, replica: r.u64_le()? }))
}
