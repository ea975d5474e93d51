//! The compressed form of a `Write`, written from feature level 9 on.
//!
//! ```text
//! CompressedWrite:  length n | an LZ4 block of section*, which take `length` bytes
//! section:          bytes n, u8* | column (see `values`)
//! ```
//!
//! The body of the `Write` is the bytes and the values of each section in turn. LZ4 removes the runs in the columns of series, ordinals
//! and timestamps, and the repetition in labels and records. An entry refers to nothing outside itself, so every replica expands it to the
//! same bytes whatever its head holds.

use super::{FORMAT, Kind, begin, values};
use crate::error::Corruption;
use crate::wire::{Reader, put_bytes, put_varint};
use model::limits::ENTRY_BYTES_MAX;
use std::borrow::Cow;
use std::ops::Range;

/// The format and the kind.
const HEADER_BYTES: usize = 2;
/// Sections are at most about 9/8 of their entry, if no value is a decimal.
const SECTIONS_BYTES_MAX: usize = 2 * ENTRY_BYTES_MAX;

/// Compresses a `Write` whose columns of values lie at `columns`, in order. Returns `None` if that saves nothing, or if the entry is too
/// large for a log.
pub(crate) fn compress(write: &[u8], columns: &[Range<usize>]) -> Option<Vec<u8>> {
    if write.len() > ENTRY_BYTES_MAX {
        return None;
    }
    let (mut sections, mut from) = (Vec::with_capacity(write.len()), HEADER_BYTES);
    for column in columns.iter().chain([&(write.len()..write.len())]) {
        put_bytes(&mut sections, &write[from..column.start]);
        values::encode(write[column.clone()].as_chunks().0, &mut sections);
        from = column.end;
    }
    let mut out = begin(Kind::CompressedWrite);
    put_varint(&mut out, sections.len() as u64);
    // The block has spare capacity, which the log would keep in memory without counting it.
    out.extend_from_slice(&lz4_flex::block::compress(&sections));
    (out.len() < write.len()).then_some(out)
}

/// Returns the `Write` that a compressed entry stands for, and any other entry as it is.
pub(crate) fn expand(payload: &[u8]) -> Result<Cow<'_, [u8]>, Corruption> {
    let Some(body) = payload.strip_prefix(&[FORMAT, Kind::CompressedWrite as u8]) else { return Ok(Cow::Borrowed(payload)) };
    let mut r = Reader::new(body);
    let length = usize::try_from(r.varint()?).ok().filter(|length| *length <= SECTIONS_BYTES_MAX);
    let length = length.ok_or(Corruption::new("size of a compressed entry"))?;
    let sections = lz4_flex::block::decompress(r.rest(), length).ok().filter(|sections| sections.len() == length);
    let sections = sections.ok_or(Corruption::new("block of a compressed entry"))?;
    let (mut r, mut write) = (Reader::new(&sections), begin(Kind::Write));
    write.reserve(ENTRY_BYTES_MAX.min(3 * length));
    while !r.rest().is_empty() {
        write.extend_from_slice(r.bytes()?);
        values::decode(&mut r, &mut write, ENTRY_BYTES_MAX)?;
    }
    Ok(Cow::Owned(write))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// A `Write` of these bytes and values in turn, and where the values lie.
    fn write(sections: &[(Vec<u8>, Vec<f64>)]) -> (Vec<u8>, Vec<Range<usize>>) {
        let (mut write, mut columns) = (begin(Kind::Write), Vec::new());
        for (bytes, values) in sections {
            write.extend_from_slice(bytes);
            columns.push(write.len()..write.len() + 8 * values.len());
            write.extend(values.iter().flat_map(|value| value.to_le_bytes()));
        }
        (write, columns)
    }

    fn entry_of(sections: &[u8]) -> Vec<u8> {
        let mut out = begin(Kind::CompressedWrite);
        put_varint(&mut out, sections.len() as u64);
        [out, lz4_flex::block::compress(sections)].concat()
    }

    #[test]
    fn encoding_is_frozen() {
        // Four literals, a match of 15 bytes at distance 1, and six literals.
        let entry = [2, 19, 25, 0x4b, 1, 7, 20, 0, 1, 0, 0x60, 1, 2, 3, 4, 0, 0];
        let (expected, _) = write(&[(vec![7], [vec![0.0; 16], vec![1.0, 2.0, 3.0, 4.0]].concat())]);
        assert_eq!(expand(&entry).unwrap(), expected);
    }

    #[test]
    fn the_largest_entry_round_trips_and_a_larger_one_is_not_compressed() {
        let values = vec![f64::NAN; ENTRY_BYTES_MAX / 8 - 1];
        let (mut write, columns) = write(&[(vec![0; 8 - HEADER_BYTES], values)]);
        assert!(expand(&compress(&write, &columns).unwrap()).unwrap() == write);
        write.push(0);
        assert_eq!(compress(&write, &columns), None);
    }

    #[test]
    fn an_entry_that_would_grow_is_not_compressed() {
        let (write, columns) = write(&[(vec![1, 2, 3], vec![std::f64::consts::PI])]);
        assert_eq!(compress(&write, &columns), None);
    }

    #[test]
    fn c16_an_entry_never_expands_beyond_the_size_limit() {
        let too_large = Err(Corruption::new("size of a compressed entry"));
        let (mut values, mut bytes) = (vec![0], Vec::new());
        put_bytes(&mut values, &vec![0; ENTRY_BYTES_MAX / 8]);
        put_bytes(&mut bytes, &vec![0; ENTRY_BYTES_MAX]);
        bytes.push(0);
        for entry in [entry_of(&values), entry_of(&bytes), vec![2, 19, 0xff, 0xff, 0xff, 0xff, 0x7f, 0]] {
            assert_eq!(expand(&entry).map(|write| write.len()), too_large);
        }
    }

    proptest! {
        #[test]
        fn entries_round_trip_and_damage_never_panics(
            sections in vec((vec(0u8..3, 0..40), vec(prop_oneof![(0..9999).prop_map(f64::from), any::<f64>()], 0..20)), 0..5),
            at: prop::sample::Index,
            flip in 1u8..,
        ) {
            let (mut write, columns) = write(&sections);
            write.extend_from_slice(&[0; 200]);
            let mut entry = compress(&write, &columns).unwrap();
            prop_assert_eq!(expand(&entry).unwrap(), &write[..]);
            prop_assert_eq!(expand(&write).unwrap(), &write[..]);
            let at = at.index(entry.len());
            prop_assert!(at < HEADER_BYTES || expand(&entry[..at]).is_err());
            entry[at] ^= flip;
            let _ = expand(&entry);
        }
    }
}
