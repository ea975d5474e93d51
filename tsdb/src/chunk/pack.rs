//! Unsigned integers in as few bits as most of them need; the rest are patched.
//!
//! ```text
//! each 512 values, and the rest:  a list | 0x7f, blocks
//! blocks:                         a list for each 128 values
//! list: code u8 | exceptions varint | [radix varint, if the code is above 64] | [one bit a value: it is not 0, if bit 7 of the code is set]
//!       | packed | exceptions x (gap varint, varint)
//! code, low 7 bits: 0..=64      values of so many bits each, low bits first; an exception tells the bits above
//!                   64 + k      k digits to a number (see `digits`); an exception tells the whole value, its digit is 0
//! ```
//!
//! What is packed, and what gaps count, are the values that are not 0 if bit 7 of the code is set, else all.

#![deny(clippy::indexing_slicing)]

mod bits;
mod digits;

use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use bits::{LANE, pack_bits, unpack_bits};
use digits::Radix;

/// Values of one block.
const BLOCK: usize = 128;
/// Most values of one list: the page of a flush fits.
const LIST_MAX: usize = 512;
/// Exceptions beyond a quarter of a list cost more time than the bits they save are worth.
const EXCEPTION_SHARE: usize = 4;
/// A bit for each place, which is slower to read, has to save one byte of so many.
const SPARSE_WORTH_SHARE: usize = 32;
/// And so have digits.
const DIGITS_WORTH_SHARE: usize = 64;
const SPARSE: u8 = 0x80;
const BLOCKS: u8 = 0x7f;
const WIDTH_MAX: u8 = 64;
const HEADER_BYTES: usize = 2;

fn bits_of(value: u64) -> usize {
    (64 - value.leading_zeros()) as usize
}

/// How many values have so many bits.
struct Widths {
    counts: [u16; 65],
    /// All bits that some value has.
    any: u64,
}

impl Widths {
    const NONE: Self = Self { counts: [0; 65], any: 0 };

    fn of(values: &[u64]) -> Self {
        // Neighbours mostly have as many bits: counted in one place, each would wait for the one before.
        let (mut widths, mut others) = (Self::NONE, Self::NONE);
        let (pairs, last) = values.as_chunks::<2>();
        for [value, other] in pairs {
            widths.count_in(*value);
            others.count_in(*other);
        }
        last.iter().for_each(|value| widths.count_in(*value));
        widths.add(&others);
        widths
    }

    #[inline]
    fn count_in(&mut self, value: u64) {
        self.any |= value;
        if let Some(count) = self.counts.get_mut(bits_of(value)) {
            *count += 1;
        }
    }

    fn count(&self, bits: usize) -> usize {
        self.counts.get(bits).copied().map_or(0, usize::from)
    }

    /// The cheapest width for `count` values, which are all or all but zeroes, and the bytes that they take so.
    fn cheapest(&self, count: usize) -> (usize, usize) {
        let widest = bits_of(self.any);
        let mut best = (widest, (count * widest).div_ceil(8));
        let mut exceptions = self.count(widest);
        for width in (0..widest).rev() {
            if exceptions > count / EXCEPTION_SHARE {
                break;
            }
            // A width that no value has needs more bytes than the next one that some have, but for the bits of exceptions.
            let of_width = self.count(width);
            if of_width > 0 || width == 0 {
                let wider = self.counts.get(width + 1..=widest).unwrap_or_default();
                let high: usize = wider.iter().zip(1usize..).map(|(count, more)| usize::from(*count) * more.div_ceil(7)).sum();
                let bytes = (count * width).div_ceil(8) + exceptions + high;
                if bytes < best.1 {
                    best = (width, bytes);
                }
            }
            exceptions += of_width;
        }
        best
    }

    /// The bytes of a list, and whether it is sparse.
    fn bytes(&self, count: usize) -> (usize, bool) {
        let (_, dense) = self.cheapest(count);
        let (zeroes, places) = (self.count(0), count.div_ceil(8));
        if zeroes == 0 || places >= dense {
            return (HEADER_BYTES + dense, false);
        }
        let sparse = places + self.cheapest(count - zeroes).1;
        let is_sparse = sparse + dense / SPARSE_WORTH_SHARE < dense;
        (HEADER_BYTES + if is_sparse { sparse } else { dense }, is_sparse)
    }

    fn add(&mut self, others: &Self) {
        self.any |= others.any;
        self.counts.iter_mut().zip(others.counts).for_each(|(count, more)| *count = count.wrapping_add(more));
    }
}

/// Bytes of at most [`LIST_MAX`] values, if gaps and counts of exceptions are short, at most; and their widths if they are one list.
fn layout(values: &[u64]) -> (usize, Option<Widths>) {
    if values.len() <= BLOCK {
        let widths = Widths::of(values);
        return (widths.bytes(values.len()).0, Some(widths));
    }
    let (mut blocks, mut all) = (1, Widths::NONE);
    for block in values.chunks(BLOCK) {
        let widths = Widths::of(block);
        blocks += widths.bytes(block.len()).0;
        all.add(&widths);
    }
    let (whole, _) = all.bytes(values.len());
    (whole.min(blocks), (whole <= blocks).then_some(all))
}

/// Bytes that [`pack`] takes for these values, a few more or less.
pub(super) fn packed_bytes(values: &[u64]) -> usize {
    values.chunks(LIST_MAX).map(|part| layout(part).0).sum()
}

/// Appends the values, of which there is one at least.
pub(super) fn pack(values: &[u64], out: &mut Vec<u8>) {
    for part in values.chunks(LIST_MAX) {
        if let (_, Some(widths)) = layout(part) {
            pack_block(part, &widths, out);
        } else {
            out.push(BLOCKS);
            part.chunks(BLOCK).for_each(|block| pack_block(block, &Widths::of(block), out));
        }
    }
}

/// Appends at most [`LIST_MAX`] values as a list.
fn pack_block(block: &[u64], widths: &Widths, out: &mut Vec<u8>) {
    let (_, is_sparse) = widths.bytes(block.len());
    if !is_sparse {
        return pack_list(block, widths.cheapest(block.len()), None, out);
    }
    let (mut others, mut count, mut places) = ([0u64; LIST_MAX], 0, [0u8; LIST_MAX / 8]);
    for (at, value) in block.iter().enumerate().filter(|(_, value)| **value != 0) {
        if let (Some(byte), Some(place)) = (places.get_mut(at / 8), others.get_mut(count)) {
            *byte |= 1 << (at % 8);
            *place = *value;
        }
        count += 1;
    }
    let places = places.get(..block.len().div_ceil(8)).unwrap_or_default();
    pack_list(others.get(..count).unwrap_or_default(), widths.cheapest(count), Some(places), out);
}

/// Appends a list: `list` are the values that it packs, with the cheapest width for them and its bytes; `places` tells where they are if
/// that is not everywhere.
fn pack_list(list: &[u64], (width, bytes): (usize, usize), places: Option<&[u8]>, out: &mut Vec<u8>) {
    let most = u64::MAX.checked_shr(64 - width as u32).unwrap_or(0);
    let is_exception = |value: &u64| *value > most;
    let exceptions = || list.iter().enumerate().filter(|(_, value)| is_exception(value));
    let exception_count = exceptions().count();
    let greatest = list.iter().filter(|value| !is_exception(value)).max().copied().unwrap_or(0);
    let whole: usize = exceptions().map(|(_, value)| 1 + bits_of(*value).div_ceil(7)).sum();
    let digits = Radix::shortest(greatest, list.len()).filter(|(_, packed)| packed + whole + bytes / DIGITS_WORTH_SHARE < bytes);
    let code = digits.map_or(width as u8, |(radix, _)| WIDTH_MAX + radix.per_number);
    out.push(if places.is_some() { SPARSE | code } else { code });
    put_varint(out, exception_count as u64);
    if let Some((radix, _)) = digits {
        put_varint(out, radix.radix);
    }
    out.extend_from_slice(places.unwrap_or_default());
    match digits {
        Some((radix, _)) if exception_count == 0 => radix.pack(list, out),
        Some((radix, _)) => {
            let mut digits = [0u64; LIST_MAX];
            digits.iter_mut().zip(list).filter(|(_, value)| !is_exception(value)).for_each(|(digit, value)| *digit = *value);
            radix.pack(digits.get(..list.len()).unwrap_or_default(), out);
        }
        None => pack_bits(list, width, out),
    }
    let mut next = 0;
    for (at, value) in exceptions() {
        put_varint(out, (at - next) as u64);
        put_varint(out, if digits.is_some() { *value } else { *value >> width });
        next = at + 1;
    }
}

/// Reads `count` values, at least one, off the front of `reader` into `out`, whose length is made that of whole blocks, at least.
///
/// # Errors
/// The bytes are cut off or contradict themselves; `out` then holds anything.
pub(super) fn unpack(reader: &mut Reader<'_>, count: usize, out: &mut Vec<u64>) -> Result<(), Corruption> {
    let room = count.next_multiple_of(BLOCK);
    if out.len() < room {
        out.resize(room, 0);
    }
    let mut left = count;
    for part in out.chunks_mut(LIST_MAX) {
        let size = left.min(LIST_MAX);
        if size == 0 {
            break;
        }
        unpack_part(reader, size, part)?;
        left -= size;
    }
    Ok(())
}

/// Reads what [`pack`] made of at most [`LIST_MAX`] values; `out` has room for whole blocks.
fn unpack_part(reader: &mut Reader<'_>, count: usize, out: &mut [u64]) -> Result<(), Corruption> {
    if reader.rest().first() != Some(&BLOCKS) {
        return unpack_block(reader, count, out);
    }
    reader.u8()?;
    let mut left = count;
    for block in out.as_chunks_mut::<BLOCK>().0 {
        if left == 0 {
            break;
        }
        let size = left.min(BLOCK);
        unpack_block(reader, size, block)?;
        left -= size;
    }
    Ok(())
}

/// Reads a list of at most [`LIST_MAX`] values; `block` has room for whole lanes.
fn unpack_block(reader: &mut Reader<'_>, size: usize, block: &mut [u64]) -> Result<(), Corruption> {
    let code = reader.u8()?;
    let shape = Shape { code: code & !SPARSE, exceptions: reader.varint_u32()? as usize };
    let radix = if shape.code > WIDTH_MAX { Some(Radix::stored(reader.varint()?, shape.code - WIDTH_MAX)?) } else { None };
    if code & SPARSE == 0 {
        return shape.unpack(reader, radix, size, block);
    }
    let bytes = reader.take(size.div_ceil(8))?;
    let mut padded = [0u8; LIST_MAX / 8];
    padded.iter_mut().zip(bytes).for_each(|(place, byte)| *place = *byte);
    let words = padded.as_chunks::<8>().0.iter().map(|word| u64::from_le_bytes(*word));
    let count: usize = words.clone().map(|word| word.count_ones() as usize).sum();
    if !size.is_multiple_of(8) && bytes.last().is_some_and(|last| last >> (size % 8) != 0) {
        return Err(Corruption::new("value behind a block"));
    }
    shape.unpack(reader, radix, count, block)?;
    block.get_mut(count..size).unwrap_or_default().fill(0);
    // No value moves toward the front, so moving the last one first overwrites none.
    let mut unmoved = count;
    for (lane, mut places) in words.enumerate().rev() {
        while let Some(at) = places.checked_ilog2() {
            places ^= 1_u64 << at;
            unmoved -= 1;
            let value = block.get_mut(unmoved).map_or(0, std::mem::take);
            if let Some(place) = block.get_mut(lane * LANE + at as usize) {
                *place = value;
            }
        }
    }
    Ok(())
}

/// How a list lies.
struct Shape {
    code: u8,
    exceptions: usize,
}

impl Shape {
    fn unpack(self, reader: &mut Reader<'_>, radix: Option<Radix>, count: usize, list: &mut [u64]) -> Result<(), Corruption> {
        if self.exceptions > count {
            return Err(Corruption::new("shape of a block"));
        }
        let width = match radix {
            None => {
                let width = usize::from(self.code);
                let lanes = list.get_mut(..count.next_multiple_of(LANE)).ok_or(Corruption::new("shape of a block"))?;
                unpack_bits(reader.take((count * width).div_ceil(8))?, width, lanes);
                u32::from(self.code)
            }
            Some(radix) => {
                radix.unpack(reader, count, list)?;
                0
            }
        };
        if self.exceptions == 0 { Ok(()) } else { patch(reader, width, self.exceptions, list.get_mut(..count).unwrap_or_default()) }
    }
}

fn patch(reader: &mut Reader<'_>, width: u32, exceptions: usize, list: &mut [u64]) -> Result<(), Corruption> {
    let mut places = list.iter_mut();
    for _ in 0..exceptions {
        let gap = reader.varint_u32()? as usize;
        let high = reader.varint()?;
        let value = places.nth(gap).ok_or(Corruption::new("place of an exception"))?;
        if high.leading_zeros() < width || width == u64::BITS {
            return Err(Corruption::new("exception too wide"));
        }
        *value |= high << width;
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::indexing_slicing)]
mod tests;
