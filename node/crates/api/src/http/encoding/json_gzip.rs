//! A gzip encoder (RFC 1951 and 1952) for the JSON of a matrix.
//!
//! Its points are mostly digits, in which a general encoder searches for matches in vain. This one looks for a match only at a
//! quotation mark, where names, label values and points begin, and gives each block its own Huffman codes. Any input is encoded correctly.

use super::huffman::Code;
use flate2::Crc;

/// Input of one block. Blocks do not refer to each other, so positions fit into 16 bits.
const BLOCK_BYTES: usize = 1 << 16;
/// No name, no time, unknown operating system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 255];
const HASH_BITS: u32 = 12;
/// Bytes that the two hash tables index. The longer key covers the timestamp of a point, and so finds it in the previous series.
const SHORT_KEY: usize = 8;
const LONG_KEY: usize = 16;
const MATCH_MAX: usize = 258;
const DISTANCE_MAX: usize = 32_768;
const END_OF_BLOCK: usize = 256;
const LITERAL_SYMBOLS: usize = 286;
const DISTANCE_SYMBOLS: usize = 30;
/// More than the header of a block and the spare word of [`Bits`].
const BLOCK_OVERHEAD_BYTES: usize = 256;

/// Compresses a stream.
pub(super) struct JsonGzip {
    /// Input that does not fill a block yet.
    pending: Vec<u8>,
    crc: Crc,
    out: Vec<u8>,
    /// The bits of an incomplete last byte of the output, and their number.
    carry: (u64, u32),
}

/// Bytes of a block that repeat earlier ones.
struct Match {
    at: u16,
    length: u16,
    distance: u16,
}

impl JsonGzip {
    pub(super) fn new() -> Self {
        Self { pending: Vec::new(), crc: Crc::new(), out: HEADER.to_vec(), carry: (0, 0) }
    }

    /// Adds input, and returns the buffer with the output so far, which the caller may empty.
    pub(super) fn write(&mut self, mut input: &[u8]) -> &mut Vec<u8> {
        self.crc.update(input);
        while !input.is_empty() {
            let (taken, rest) = input.split_at(input.len().min(BLOCK_BYTES - self.pending.len()));
            self.pending.extend_from_slice(taken);
            input = rest;
            if self.pending.len() == BLOCK_BYTES {
                self.write_block(false);
            }
        }
        &mut self.out
    }

    /// Returns the rest of the output.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.write_block(true);
        let (word, count) = self.carry;
        self.out.extend((count > 0).then_some(word as u8));
        self.out.extend([self.crc.sum(), self.crc.amount()].into_iter().flat_map(u32::to_le_bytes));
        self.out
    }

    fn write_block(&mut self, is_last: bool) {
        let input = &self.pending[..];
        let (mut literal_counts, mut distance_counts) = ([0; LITERAL_SYMBOLS], [0; DISTANCE_SYMBOLS]);
        let matches = find_matches(input, &mut literal_counts);
        literal_counts[END_OF_BLOCK] = 1;
        for found in &matches {
            literal_counts[length_symbol(found.length).0] += 1;
            distance_counts[distance_symbol(found.distance).0] += 1;
        }
        let (literals, distances) = (Code::new(literal_counts), Code::new(distance_counts));

        let at = self.out.len();
        // No symbol takes more than 12 bits for each byte that it covers.
        self.out.resize(at + input.len() * 3 / 2 + BLOCK_OVERHEAD_BYTES, 0);
        let mut bits = Bits { out: &mut self.out, at, word: self.carry.0, count: self.carry.1 };
        bits.block_header(is_last, &[&literals.lengths[..], &distances.lengths[..]].concat());
        let mut done = 0;
        for found in &matches {
            bits.literals(&input[done..usize::from(found.at)], &literals);
            let (symbol, extra) = length_symbol(found.length);
            bits.add(literals.of(symbol));
            bits.add(extra);
            let (symbol, extra) = distance_symbol(found.distance);
            bits.add(distances.of(symbol));
            bits.put(extra);
            done = usize::from(found.at) + usize::from(found.length);
        }
        bits.literals(&input[done..], &literals);
        bits.put(literals.of(END_OF_BLOCK));
        let Bits { at, word, count, .. } = bits;
        self.out.truncate(at);
        self.carry = (word, count);
        self.pending.clear();
    }
}

/// Returns the matches of a block in order, and counts the bytes between them.
fn find_matches(input: &[u8], counts: &mut [u32; LITERAL_SYMBOLS]) -> Vec<Match> {
    let (mut short, mut long) = ([0_u16; 1 << HASH_BITS], [0_u16; 1 << HASH_BITS]);
    let hash = |word: u64| (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - HASH_BITS)) as usize;
    let (mut matches, mut at) = (Vec::with_capacity(input.len() / LONG_KEY), 0);
    while let Some(&byte) = input.get(at) {
        if byte == b'"' && at + LONG_KEY <= input.len() {
            let (first, second) = (word_at(input, at), word_at(input, at + SHORT_KEY));
            let near = usize::from(std::mem::replace(&mut short[hash(first)], at as u16));
            let far = usize::from(std::mem::replace(&mut long[hash(first ^ second.rotate_left(29))], at as u16));
            let begins_alike = |from: usize| (1..=DISTANCE_MAX).contains(&(at - from)) && word_at(input, from) == first;
            let from = if begins_alike(far) { far } else { near };
            if begins_alike(from) {
                let length = match_length(input, from, at);
                matches.push(Match { at: at as u16, length: length as u16, distance: (at - from) as u16 });
                at += length;
                continue;
            }
        }
        counts[usize::from(byte)] += 1;
        at += 1;
    }
    matches
}

fn word_at(input: &[u8], at: usize) -> u64 {
    input[at..].first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// Returns the length of a match whose first `SHORT_KEY` bytes are equal. A long one ends before a quotation mark, where the next begins.
fn match_length(input: &[u8], from: usize, at: usize) -> usize {
    let (mut length, length_max) = (SHORT_KEY, MATCH_MAX.min(input.len() - at));
    while length + 8 <= length_max {
        let difference = word_at(input, from + length) ^ word_at(input, at + length);
        if difference != 0 {
            return length + difference.trailing_zeros() as usize / 8;
        }
        length += 8;
    }
    (SHORT_KEY..length).rfind(|end| input[at + end] == b'"').unwrap_or(length)
}

/// Returns the symbol for a length below 258, and its extra bits with their number.
fn length_symbol(length: u16) -> (usize, (u32, u32)) {
    let offset = u32::from(length) - 3;
    let width = (offset | 4).ilog2() - 2;
    (END_OF_BLOCK + 1 + (4 * width + (offset >> width)) as usize, (offset & ((1 << width) - 1), width))
}

/// Returns the symbol for a distance, and its extra bits with their number.
fn distance_symbol(distance: u16) -> (usize, (u32, u32)) {
    let offset = u32::from(distance) - 1;
    let width = (offset | 2).ilog2() - 1;
    ((2 * width + (offset >> width)) as usize, (offset & ((1 << width) - 1), width))
}

/// Writes bits, the lowest first, into a buffer that has eight bytes to spare.
struct Bits<'a> {
    out: &'a mut [u8],
    at: usize,
    word: u64,
    count: u32,
}

impl Bits<'_> {
    /// Adds bits and their number. At most 56 bits may be added between two flushes.
    #[inline(always)]
    fn add(&mut self, (bits, count): (u32, u32)) {
        self.word |= u64::from(bits) << self.count;
        self.count += count;
    }

    #[inline(always)]
    fn flush(&mut self) {
        self.out[self.at..self.at + 8].copy_from_slice(&self.word.to_le_bytes());
        self.at += self.count as usize / 8;
        self.word >>= self.count & !7;
        self.count &= 7;
    }

    #[inline(always)]
    fn put(&mut self, bits: (u32, u32)) {
        self.add(bits);
        self.flush();
    }

    #[inline(always)]
    fn literals(&mut self, bytes: &[u8], code: &Code<LITERAL_SYMBOLS>) {
        let (fours, rest) = bytes.as_chunks::<4>();
        for four in fours {
            four.iter().for_each(|byte| self.add(code.of(usize::from(*byte))));
            self.flush();
        }
        rest.iter().for_each(|byte| self.add(code.of(usize::from(*byte))));
        self.flush();
    }

    /// Begins a block with dynamic codes. `lengths` are those of both alphabets.
    #[inline(always)]
    fn block_header(&mut self, is_last: bool, lengths: &[u8]) {
        /// The order in which the header lists the symbols that encode `lengths`.
        const ORDER: [u8; 19] = [16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15];
        self.put((u32::from(is_last) | 2 << 1, 3));
        self.put((LITERAL_SYMBOLS as u32 - 257, 5));
        self.put((DISTANCE_SYMBOLS as u32 - 1, 5));
        self.put((ORDER.len() as u32 - 4, 4));
        // The lengths 0 to 12 and the three symbols for runs have four bits each, so their codes count up from 0 to 15.
        ORDER.into_iter().for_each(|symbol| self.put((if (13..=15).contains(&symbol) { 0 } else { 4 }, 3)));
        let code = |number: u8| (u32::from(number.reverse_bits() >> 4), 4);
        for run in lengths.chunk_by(|a, b| *a == 0 && *b == 0).flat_map(|run| run.chunks(138)) {
            let (number, extra) = match run.len() as u32 {
                zeros @ 11.. => (15, (zeros - 11, 7)),
                zeros @ 3.. => (14, (zeros - 3, 3)),
                _ => {
                    run.iter().for_each(|length| self.put(code(*length)));
                    continue;
                }
            };
            self.add(code(number));
            self.put(extra);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::io::Read;

    /// Compresses in slices, checks that the input comes back, and returns the compressed size.
    fn round_trip(input: &[u8], slice_bytes: usize) -> usize {
        let (mut encoder, mut compressed, mut plain) = (JsonGzip::new(), Vec::new(), Vec::new());
        input.chunks(slice_bytes).for_each(|slice| compressed.append(encoder.write(slice)));
        compressed.extend(encoder.finish());
        GzDecoder::new(&compressed[..]).read_to_end(&mut plain).unwrap();
        assert!(plain == input, "{} bytes differ", input.len());
        compressed.len()
    }

    /// Bytes without quotation marks or repetition.
    fn noise(bytes: usize) -> Vec<u8> {
        let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        std::iter::successors(Some(1), next).map(|state| (state >> 56) as u8).filter(|byte| *byte != b'"').take(bytes).collect()
    }

    proptest! {
        #[test]
        fn any_input_comes_back(
            pieces in vec(vec(prop_oneof![Just(b'"'), b'0'..b'3', any::<u8>()], 0..40), 1..6),
            order in vec((any::<prop::sample::Index>(), 1..60_usize), 0..120),
            slice_bytes in 1..100_000_usize,
        ) {
            round_trip(&order.iter().flat_map(|(piece, times)| piece.get(&pieces).repeat(*times)).collect::<Vec<u8>>(), slice_bytes);
        }
    }

    #[test]
    fn the_limits_of_blocks_matches_and_codes_hold() {
        for bytes in [0, 1, LONG_KEY, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 2 * BLOCK_BYTES] {
            round_trip(&vec![b'"'; bytes], 999);
            assert!(round_trip(&noise(bytes), 999) < bytes + bytes / 100 + 100);
        }
        let text = [&b"\""[..], &noise(300)].concat();
        for length in SHORT_KEY - 1..text.len() {
            round_trip(&[&text[..], &text[..length], &[b'x'; LONG_KEY]].concat(), 999);
        }
        for distance in (0..16).flat_map(|power| [(1 << power) + 1, 1 << power, 3 << power >> 1]) {
            let mut period = text.clone();
            period.resize(distance, b'x');
            round_trip(&[&period[..], &period.repeat(20 / distance), &period[..distance.min(20)]].concat(), BLOCK_BYTES);
        }
        // Counts that double need the longest codes.
        round_trip(&(0..16).flat_map(|power| vec![b'a' + power; 1 << power]).collect::<Vec<u8>>(), 999);
    }

    #[test]
    fn results_are_smaller_than_with_the_general_encoder() {
        let point = |i: u32| format!("[{},\"{}\"],", 1_700_000_000 + i % 81 * 15, f64::from(i).sqrt());
        let text = (0..8_000).map(point).collect::<String>().into_bytes();
        let mut general = Vec::new();
        flate2::read::GzEncoder::new(&text[..], flate2::Compression::fast()).read_to_end(&mut general).unwrap();
        assert!(round_trip(&text, BLOCK_BYTES) < general.len());
    }
}
