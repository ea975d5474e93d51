//! The float encodings XOR and XOR2.
//!
//! Both store the first timestamp and value in full, the second timestamp as a delta, and later ones as the change of the delta.

use model::Timestamp;
use model::sample::STALE_NAN_BITS;
use model::varint::{unzigzag, zigzag};

use super::bits::{Reader, Writer, XorValue};
use super::{Chunk, ChunkError, Encoding};

/// Bits of the change of the time delta in XOR, by the number of one bits before it.
const XOR_TIME_WIDTHS: [u32; 5] = [0, 14, 17, 20, 64];

/// Calls `visit` with the timestamp and value of each sample of a float chunk, in ascending order of time. Allocates nothing.
///
/// # Errors
/// The chunk is damaged or holds histograms. The samples before the damage have been visited.
#[inline]
pub fn for_each_float(encoding: Encoding, data: &[u8], visit: impl FnMut(Timestamp, f64)) -> Result<(), ChunkError> {
    match encoding {
        Encoding::Xor => decode::<false>(data, visit),
        Encoding::Xor2 => decode::<true>(data, visit),
        _ => Err(ChunkError::OtherType { encoding }),
    }
}

#[inline]
fn decode<const IS_XOR2: bool>(data: &[u8], mut visit: impl FnMut(Timestamp, f64)) -> Result<(), ChunkError> {
    let mut reader = Reader::new(data, 2);
    let start_header = if IS_XOR2 { reader.read(8) as u8 } else { 0 };
    if reader.is_damaged() {
        return Err(ChunkError::Damaged { index: 0 });
    }
    let count = Encoding::Xor.sample_count(data);
    if count == 0 {
        return Ok(());
    }
    let mut time = unzigzag(reader.uvarint());
    let first = reader.read(64);
    reader.skip_start_time(start_header, 0);
    if reader.is_damaged() {
        return Err(ChunkError::Damaged { index: 0 });
    }
    visit(time, f64::from_bits(first));

    // In XOR2 a stale marker has its own code and is never the base of the next value.
    let mut value = XorValue::new(if IS_XOR2 && first == STALE_NAN_BITS { 0 } else { first });
    let mut delta = reader.uvarint() as i64;
    for index in 1..count {
        let bits = match (IS_XOR2, index) {
            (false, _) => {
                if index > 1 {
                    delta = delta.wrapping_add(xor_time_change(&mut reader));
                }
                value.read(&mut reader);
                value.bits
            }
            (true, 1) => xor2_value(&mut reader, &mut value),
            (true, _) => xor2_sample(&mut reader, &mut delta, &mut value),
        };
        reader.skip_start_time(start_header, index);
        if reader.is_damaged() {
            return Err(ChunkError::Damaged { index });
        }
        let next = time.wrapping_add(delta);
        if next <= time {
            return Err(ChunkError::OutOfOrder { index });
        }
        time = next;
        visit(time, f64::from_bits(bits));
    }
    Ok(())
}

#[inline]
fn xor_time_change(reader: &mut Reader<'_>) -> i64 {
    if reader.peek() >> 63 == 0 {
        reader.skip(1);
        return 0;
    }
    let ones = reader.prefix(4);
    reader.signed(XOR_TIME_WIDTHS[ones as usize])
}

/// Reads a sample after the second, whose prefix covers both the time and the value.
#[inline]
fn xor2_sample(reader: &mut Reader<'_>, delta: &mut i64, value: &mut XorValue) -> u64 {
    let width = match reader.prefix(5) {
        0 => return value.bits,
        1 => {
            let has_new_window = reader.read(1) == 1;
            value.read_change(reader, has_new_window);
            return value.bits;
        }
        2 => 13,
        3 => 20,
        4 => 64,
        _ => return STALE_NAN_BITS,
    };
    // Unlike in XOR, these fields are in two's complement.
    *delta = delta.wrapping_add((reader.read(width) << (64 - width)) as i64 >> (64 - width));
    xor2_value(reader, value)
}

#[inline]
fn xor2_value(reader: &mut Reader<'_>, value: &mut XorValue) -> u64 {
    match reader.prefix(3) {
        0 => {}
        3 => return STALE_NAN_BITS,
        ones => value.read_change(reader, ones == 2),
    }
    value.bits
}

/// An XOR chunk that is being written. It holds at least one sample.
#[derive(Debug)]
pub(super) struct XorChunk {
    writer: Writer,
    count: usize,
    first_ms: Timestamp,
    last_ms: Timestamp,
    delta: i64,
    value: XorValue,
}

impl XorChunk {
    pub(super) fn new(timestamp_ms: Timestamp, value: f64) -> Self {
        let mut writer = Writer::with_capacity(256);
        writer.write(0, 16);
        writer.uvarint(zigzag(timestamp_ms));
        writer.write(value.to_bits(), 64);
        Self { writer, count: 1, first_ms: timestamp_ms, last_ms: timestamp_ms, delta: 0, value: XorValue::new(value.to_bits()) }
    }

    /// Whether a sample at `timestamp_ms` may follow.
    #[inline]
    pub(super) fn accepts(&self, timestamp_ms: Timestamp) -> bool {
        self.count < super::SAMPLES_PER_CHUNK && timestamp_ms > self.last_ms
    }

    #[inline]
    pub(super) fn push(&mut self, timestamp_ms: Timestamp, value: f64) {
        let delta = timestamp_ms.wrapping_sub(self.last_ms);
        if self.count == 1 {
            self.writer.uvarint(delta as u64);
        } else {
            self.writer.signed(delta.wrapping_sub(self.delta), &XOR_TIME_WIDTHS);
        }
        self.value.write(&mut self.writer, value.to_bits());
        (self.count, self.last_ms, self.delta) = (self.count + 1, timestamp_ms, delta);
    }

    pub(super) fn finish(self) -> Chunk {
        let mut data = self.writer.finish();
        data[..2].copy_from_slice(&(self.count as u16).to_be_bytes());
        Chunk { min_time_ms: self.first_ms, max_time_ms: self.last_ms, encoding: Encoding::Xor, data }
    }
}
