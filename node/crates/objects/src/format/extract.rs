//! An extract: a block of the cold tier in the form in which a node caches it. It has series IDs in place of labels, and the time span
//! of each column, so that a read decodes nothing to find its pages. It does not outlive the process, and so has no version.
//!
//! ```text
//! extract: columns n, column* | series*                                (n is a varint)
//! column:  samples n | first time u64le | last time u64le | length n, times
//! series:  ID n | length n, page*
//! page:    column number + 1 n | length n, values
//! ```

use super::block::PAGE_SAMPLES;
use super::envelope::Keys;
use super::names;
use crate::error::{ObjectError, Result};
use model::SeriesId;
use tsdb::chunk::PageCoder;
use tsdb::error::Corruption;
use tsdb::store::StoredPage;
use tsdb::wire::{Reader, put_bytes, put_varint};

/// Checks the block at `offset` of the segment `name`, and returns its extract. `series` is the list in its directory entry.
///
/// # Errors
/// The block is damaged, or of a newer format.
pub fn of_block(keys: &Keys, name: &str, offset: u64, sealed: &[u8], series: &[u32]) -> Result<Vec<u8>> {
    let name = names::block(name, offset);
    convert(&keys.open(&name, sealed)?, series).map_err(|error| ObjectError::malformed(&name, error))
}

fn convert(payload: &[u8], series: &[u32]) -> std::result::Result<Vec<u8>, Corruption> {
    let (mut reader, mut coder, mut times) = (Reader::new(payload), PageCoder::default(), Vec::new());
    let mut out = Vec::with_capacity(payload.len());
    let _labels = reader.bytes()?;
    let columns = reader.count(2)?;
    put_varint(&mut out, columns as u64);
    for _ in 0..columns {
        let (count, encoded) = (reader.varint_u32()? as usize, reader.bytes()?);
        times.clear();
        if count <= PAGE_SAMPLES {
            coder.decode_times(encoded, count, &mut times)?;
        }
        let (first_ms, last_ms) = times.first().zip(times.last()).ok_or(Corruption::new("time column of a block"))?;
        put_varint(&mut out, count as u64);
        out.extend_from_slice(&first_ms.to_le_bytes());
        out.extend_from_slice(&last_ms.to_le_bytes());
        put_bytes(&mut out, encoded);
    }
    for sid in series {
        let (pages, mut length) = (reader.rest(), 0);
        while let Some(number) = reader.varint_u32()?.checked_sub(1) {
            if number as usize >= columns {
                return Err(Corruption::new("time column of a page"));
            }
            reader.bytes()?;
            length = pages.len() - reader.rest().len();
        }
        put_varint(&mut out, u64::from(*sid));
        put_bytes(&mut out, &pages[..length]);
    }
    reader.end()?;
    Ok(out)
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
            let column = (pages.varint_u32()? as usize).wrapping_sub(1);
            let &(count, first_ms, last_ms, times) = columns.get(column).ok_or(Corruption::new("time column of a page"))?;
            let (sid, values) = (SeriesId(sid), pages.bytes()?);
            visit(StoredPage { sid, log_index: 0, count, first_ms, last_ms, times, column, group: 0, values, is_final: true });
        }
    }
    Ok(())
}
