//! Streams of bits, most significant first, and the variable-width codes that the chunk encodings share.

use model::varint;

/// Bits of the value that follows a prefix of as many one bits as the index.
const VARBIT_WIDTHS: [u32; 9] = [0, 3, 6, 9, 12, 18, 25, 56, 64];

/// Reads bits. Past the end it returns zeros, so a decoder checks [`Reader::is_damaged`] once per sample and not per field.
pub(super) struct Reader<'a> {
    data: &'a [u8],
    position: usize,
}

impl<'a> Reader<'a> {
    #[inline]
    pub(super) fn new(data: &'a [u8], header_bytes: usize) -> Self {
        Self { data, position: header_bytes * 8 }
    }

    /// Whether a read went past the end or met an impossible value.
    #[inline]
    pub(super) fn is_damaged(&self) -> bool {
        self.position > self.data.len() * 8
    }

    #[inline]
    pub(super) fn mark_damaged(&mut self) {
        self.position = self.data.len() * 8 + 1;
    }

    /// Returns at least the next 57 bits, aligned to the top.
    #[inline]
    pub(super) fn peek(&self) -> u64 {
        let start = self.position / 8;
        let word = match self.data.get(start..start + 8).and_then(<[u8]>::first_chunk) {
            Some(bytes) => u64::from_be_bytes(*bytes),
            None => padded_tail(self.data, start),
        };
        word << (self.position % 8)
    }

    #[inline]
    pub(super) fn skip(&mut self, bits: u32) {
        self.position += bits as usize;
    }

    /// Reads 1 to 64 bits.
    #[inline]
    pub(super) fn read(&mut self, bits: u32) -> u64 {
        let mut word = self.peek();
        if bits > 57 {
            let next = self.data.get(self.position / 8 + 8).copied().unwrap_or(0);
            word |= u64::from(next) >> (8 - self.position % 8);
        }
        self.skip(bits);
        word >> (64 - bits)
    }

    /// Reads one bits up to the first zero bit, or `most` of them, and returns their number.
    #[inline]
    pub(super) fn prefix(&mut self, most: u32) -> u32 {
        let ones = self.peek().leading_ones().min(most);
        self.skip((ones + 1).min(most));
        ones
    }

    /// Reads a signed integer whose range includes `2^(bits-1)` and excludes its negative.
    #[inline]
    pub(super) fn signed(&mut self, bits: u32) -> i64 {
        let value = self.read(bits);
        if bits < 64 && value > 1 << (bits - 1) { value as i64 - (1 << bits) } else { value as i64 }
    }

    #[inline]
    pub(super) fn uvarint(&mut self) -> u64 {
        let mut value = 0;
        for index in 0..varint::BYTES_MAX {
            let byte = self.read(8);
            value |= (byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return value;
            }
        }
        self.mark_damaged();
        0
    }

    #[inline]
    pub(super) fn varbit_int(&mut self) -> i64 {
        match self.prefix(8) {
            0 => 0,
            ones => self.signed(VARBIT_WIDTHS[ones as usize]),
        }
    }

    pub(super) fn varbit_uint(&mut self) -> u64 {
        match self.prefix(8) {
            0 => 0,
            ones => self.read(VARBIT_WIDTHS[ones as usize]),
        }
    }

    /// Skips the start timestamp that follows sample `index`, if the chunk's start timestamp `header` announces one.
    #[inline]
    pub(super) fn skip_start_time(&mut self, header: u8, index: usize) {
        let first_change = usize::from(header & 0x7f);
        if index == 0 && header & 0x80 != 0 {
            self.uvarint();
        } else if first_change > 0 && index >= first_change {
            self.varbit_int();
        }
    }
}

#[cold]
fn padded_tail(data: &[u8], start: usize) -> u64 {
    let rest = data.get(start..).unwrap_or_default();
    rest.iter().zip((0..8).rev()).fold(0, |word, (byte, place)| word | u64::from(*byte) << (8 * place))
}

/// Writes bits.
#[derive(Debug, Default)]
pub(super) struct Writer {
    bytes: Vec<u8>,
    /// Its lowest `pending_bits` bits are not yet in `bytes`.
    pending: u128,
    pending_bits: u32,
}

impl Writer {
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Writes the lowest 1 to 64 bits of `value`.
    #[inline]
    pub(super) fn write(&mut self, value: u64, bits: u32) {
        self.pending = self.pending << bits | u128::from(value & (u64::MAX >> (64 - bits)));
        self.pending_bits += bits;
        if self.pending_bits >= 64 {
            self.pending_bits -= 64;
            self.bytes.extend_from_slice(&((self.pending >> self.pending_bits) as u64).to_be_bytes());
        }
    }

    /// Writes what [`Reader::prefix`] reads.
    #[inline]
    pub(super) fn prefix(&mut self, ones: u32, most: u32) {
        if ones == most { self.write(u64::MAX, most) } else { self.write(u64::MAX << 1, ones + 1) }
    }

    /// Writes the prefix of the first of `widths` that holds `value`, then the value. `widths` runs from 0 to 64.
    #[inline]
    pub(super) fn signed(&mut self, value: i64, widths: &[u32]) {
        if value == 0 {
            return self.write(0, 1);
        }
        let most = widths.len() - 1;
        let fits = |bits: u32| -(1 << (bits - 1)) < value && value <= 1 << (bits - 1);
        let ones = (1..most).find(|ones| fits(widths[*ones])).unwrap_or(most);
        self.prefix(ones as u32, most as u32);
        self.write(value as u64, widths[ones]);
    }

    pub(super) fn uvarint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.write(value | 0x80, 8);
            value >>= 7;
        }
        self.write(value, 8);
    }

    pub(super) fn varbit_int(&mut self, value: i64) {
        self.signed(value, &VARBIT_WIDTHS);
    }

    pub(super) fn varbit_uint(&mut self, value: u64) {
        let ones = VARBIT_WIDTHS.iter().position(|bits| 64 - value.leading_zeros() <= *bits).unwrap_or(8);
        self.prefix(ones as u32, 8);
        if ones > 0 {
            self.write(value, VARBIT_WIDTHS[ones]);
        }
    }

    /// Pads the last byte with zeros.
    pub(super) fn finish(mut self) -> Vec<u8> {
        let word = (self.pending << (64 - self.pending_bits)) as u64;
        self.bytes.extend_from_slice(&word.to_be_bytes()[..self.pending_bits.div_ceil(8) as usize]);
        self.bytes
    }
}

/// A float that is stored as the XOR with its predecessor. Only a window of the XOR's bits is written.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct XorValue {
    pub(super) bits: u64,
    leading: u32,
    trailing: u32,
    has_window: bool,
}

impl XorValue {
    #[inline]
    pub(super) fn new(bits: u64) -> Self {
        Self { bits, ..Self::default() }
    }

    #[inline]
    pub(super) fn read(&mut self, reader: &mut Reader<'_>) {
        match reader.prefix(2) {
            0 => {}
            ones => self.read_change(reader, ones == 2),
        }
    }

    /// Reads a new window if there is one, then the bits within the window.
    #[inline]
    pub(super) fn read_change(&mut self, reader: &mut Reader<'_>, has_new_window: bool) {
        if has_new_window {
            let header = reader.read(11) as u32;
            // Six bits hold the width, and zero stands for 64.
            let (leading, width) = (header >> 6, (header.wrapping_sub(1) & 63) + 1);
            if leading + width > 64 {
                return reader.mark_damaged();
            }
            (self.leading, self.trailing) = (leading, 64 - leading - width);
        }
        self.bits ^= reader.read(64 - self.leading - self.trailing) << self.trailing;
    }

    #[inline]
    pub(super) fn write(&mut self, writer: &mut Writer, bits: u64) {
        let change = self.bits ^ bits;
        self.bits = bits;
        if change == 0 {
            return writer.write(0, 1);
        }
        let (leading, trailing) = (change.leading_zeros().min(31), change.trailing_zeros());
        if self.has_window && leading >= self.leading && trailing >= self.trailing {
            writer.write(0b10, 2);
        } else {
            (self.leading, self.trailing, self.has_window) = (leading, trailing, true);
            writer.write(u64::from(0b11 << 11 | leading << 6 | (64 - leading - trailing) & 63), 13);
        }
        writer.write(change >> self.trailing, 64 - self.leading - self.trailing);
    }
}
