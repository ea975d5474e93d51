//! Extracts: a block of the cold tier in the form in which a node caches it. Each has a few consecutive series, so that a read of one
//! series need not check the whole block. It has series IDs in place of labels, and the time span of each column, so that a read decodes
//! nothing to find its pages. It does not outlive the process, and so has no version.
//!
//! ```text
//! extract: columns n, column* | series*                                (n is a varint)
//! column:  samples n | first time u64le | last time u64le | length n, times
//! series:  ID n | length n, page*
//! page:    column number n | length n, values
//! ```

use super::block::PAGE_SAMPLES;
use super::envelope::Keys;
use super::names;
use crate::error::{ObjectError, Result};
use model::SeriesId;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use tsdb::chunk::PageCoder;
use tsdb::error::Corruption;
use tsdb::store::StoredPage;
use tsdb::wire::{Reader, put_bytes, put_varint};

/// Bytes at which an extract ends, as a group of a part does.
const EXTRACT_BYTES: usize = 16 << 10;

/// Some series of a block.
#[derive(Debug)]
pub struct Extract {
    /// Contains the IDs of its series.
    pub ids: RangeInclusive<u32>,
    /// What [`visit`] reads.
    pub bytes: Vec<u8>,
}

/// Checks the block at `offset` of the segment `name`, and returns its extracts. `series` is the list in its directory entry.
///
/// # Errors
/// The block is damaged, or of a newer format.
pub fn of_block(keys: &Keys, name: &str, offset: u64, sealed: &[u8], series: &[u32]) -> Result<Vec<Extract>> {
    let name = names::block(name, offset);
    convert(&keys.open(&name, sealed)?, series).map_err(|error| ObjectError::malformed(&name, error))
}

/// An extract that is being written.
#[derive(Default)]
struct Open {
    /// The number here of each column of the block that it uses.
    numbers: HashMap<usize, u64>,
    columns: Vec<u8>,
    /// The bytes of those columns that an earlier extract has too.
    repeated_bytes: usize,
    body: Vec<u8>,
    ids: Option<RangeInclusive<u32>>,
}

impl Open {
    /// Repeated columns at most double the size of a block.
    fn is_full(&self) -> bool {
        self.columns.len() + self.body.len() - self.repeated_bytes >= EXTRACT_BYTES.max(self.repeated_bytes)
    }

    fn finish(self) -> Option<Extract> {
        let mut count = Vec::new();
        put_varint(&mut count, self.numbers.len() as u64);
        Some(Extract { ids: self.ids?, bytes: [count, self.columns, self.body].concat() })
    }
}

fn convert(payload: &[u8], series: &[u32]) -> std::result::Result<Vec<Extract>, Corruption> {
    let mut reader = Reader::new(payload);
    let _labels = reader.bytes()?;
    let columns = read_columns(&mut reader)?;
    let (mut is_used, mut extracts, mut open, mut pages) = (vec![false; columns.len()], Vec::new(), Open::default(), Vec::new());
    for &sid in series {
        pages.clear();
        while let Some(number) = (reader.varint_u32()? as usize).checked_sub(1) {
            let (column, next) = (columns.get(number).ok_or(Corruption::new("time column of a page"))?, open.numbers.len() as u64);
            let own_number = *open.numbers.entry(number).or_insert_with(|| {
                open.columns.extend_from_slice(column);
                open.repeated_bytes += if std::mem::replace(&mut is_used[number], true) { column.len() } else { 0 };
                next
            });
            put_varint(&mut pages, own_number);
            put_bytes(&mut pages, reader.bytes()?);
        }
        put_varint(&mut open.body, u64::from(sid));
        put_bytes(&mut open.body, &pages);
        open.ids = Some(open.ids.as_ref().map_or(sid..=sid, |ids| sid.min(*ids.start())..=sid.max(*ids.end())));
        if open.is_full() {
            extracts.extend(std::mem::take(&mut open).finish());
        }
    }
    reader.end()?;
    extracts.extend(open.finish());
    Ok(extracts)
}

/// Reads the columns of a block, and returns each as an extract has it.
fn read_columns(reader: &mut Reader<'_>) -> std::result::Result<Vec<Vec<u8>>, Corruption> {
    let (mut coder, mut times, mut columns) = (PageCoder::default(), Vec::new(), Vec::new());
    for _ in 0..reader.count(2)? {
        let (count, encoded) = (reader.varint_u32()? as usize, reader.bytes()?);
        times.clear();
        if (1..=PAGE_SAMPLES).contains(&count) {
            coder.decode_times(encoded, count, &mut times)?;
        }
        let (first_ms, last_ms) = times.first().zip(times.last()).ok_or(Corruption::new("time column of a block"))?;
        let mut column = Vec::with_capacity(encoded.len() + 24);
        put_varint(&mut column, count as u64);
        column.extend_from_slice(&first_ms.to_le_bytes());
        column.extend_from_slice(&last_ms.to_le_bytes());
        put_bytes(&mut column, encoded);
        columns.push(column);
    }
    Ok(columns)
}

/// Visits the pages of the wanted series in an extract. Their log index and group are 0.
///
/// # Errors
/// The bytes are not an extract.
pub fn visit(
    extract: &[u8],
    is_wanted: &dyn Fn(u32) -> bool,
    visit: &mut dyn FnMut(StoredPage<'_>),
) -> std::result::Result<(), Corruption> {
    let mut reader = Reader::new(extract);
    let count = reader.count(18)?;
    let mut columns = Vec::with_capacity(count);
    for _ in 0..count {
        columns.push((reader.varint_u32()? as usize, reader.u64_le()?.cast_signed(), reader.u64_le()?.cast_signed(), reader.bytes()?));
    }
    while !reader.rest().is_empty() {
        let (sid, mut pages) = (reader.varint_u32()?, Reader::new(reader.bytes()?));
        if !is_wanted(sid) {
            continue;
        }
        while !pages.rest().is_empty() {
            let column = pages.varint_u32()? as usize;
            let &(count, first_ms, last_ms, times) = columns.get(column).ok_or(Corruption::new("time column of a page"))?;
            let (sid, values) = (SeriesId(sid), pages.bytes()?);
            visit(StoredPage { sid, log_index: 0, count, first_ms, last_ms, times, column, group: 0, values, is_final: true });
        }
    }
    Ok(())
}
