//! The float samples of a head chunk. This encoding exists only in memory: checkpoints and parts store columns.
//!
//! ```text
//! bytes:   [column of times | column of values] | bits        (columns only after a checkpoint)
//! bits:    [first value, 64 bits, if there are no columns] | sample*
//! sample:  [time] value
//! time:    0 | 10 <6 bits> | 110 <13> | 1110 <20> | 1111 <33>     zigzag delta of delta; omitted if the previous one was 0
//! value:   0                                   unchanged
//!          1{1..=8} 0 <k bits>                 with a scale: Rice code of the residual
//!          10 <xor>                            without a scale
//!          1{9} 0 time value                   a time that would have been omitted
//!          1{10} 0 <4 scale> <6 width - 1> <bits>   a large residual, or the delta under a new scale
//!          1{11} <xor>                         drops the scale
//! xor:     <5 leading zeros> <4 trailing zeros / 4> <bits>
//! ```
//!
//! Most values are integers or short decimals. A scale turns them into integers, and the residual is the difference between an integer's
//! delta and a moving average of earlier deltas. This takes about half the bits of XOR. The encoder verifies every value bit for bit.

#![deny(clippy::indexing_slicing)]

mod decode;
mod predictor;
#[cfg(test)]
mod tests;

use super::PageCoder;
use super::floats::is_pco;
use crate::error::Corruption;
use model::Timestamp;
use model::sample::STALE_NAN_BITS;
use model::varint::zigzag;
use predictor::{NO_SCALE, Predictor, exact_integer, find_scale, nearest_integer};
use std::cell::RefCell;

/// Number of Rice quotients that have a code.
const QUOTIENTS: u32 = 8;
/// Leading ones of the escape codes.
const TIME_ONES: u32 = 9;
const WIDE_ONES: u32 = 10;
const XOR_ONES: u32 = 11;
/// Widths of a time code, by its leading ones.
const TIME_WIDTHS: [u32; 5] = [0, 6, 13, 20, 33];
/// Values to encode with XOR before the next search for a scale.
const SCALE_RETRY: u8 = 7;
/// Fewer samples decode as fast from bits as from columns.
const COLUMNS_LEN_MIN: u8 = 16;
/// Bytes that the faster decoding of columns may cost.
const COLUMNS_EXCESS_MAX: usize = 16;
/// Bits are written as whole words.
const WORD_BYTES: usize = 8;

thread_local! {
    /// Buffers for decoding the columns of streams.
    static CODER: RefCell<PageCoder> = RefCell::default();
}

/// Up to 255 samples within 49 days, to which later ones can be appended.
#[derive(Clone, Debug)]
pub struct FloatStream {
    /// Zero after the last bit.
    bytes: Box<[u8]>,
    last_ms: Timestamp,
    last_bits: u64,
    /// Time from the first sample to the last.
    span_ms: u32,
    /// Time between the last two samples; 0 if there is only one.
    delta_ms: u32,
    /// The fields of a [`Predictor`], inline to avoid padding. Without a scale, `level` counts down to the next search for one.
    trend: i32,
    level: u8,
    scale: u8,
    /// Bits written after the columns.
    bit_len: u16,
    times_bytes: u16,
    values_bytes: u16,
    /// Samples in the columns.
    columns_len: u8,
    len: u8,
    /// Whether the next sample starts with a time code.
    has_time: bool,
    /// See [`FloatStream::live_before_last_ms`].
    is_previous_live: bool,
}

/// Encoded columns with the times and the last value that they decode to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Columns<'a> {
    pub(crate) encoded_times: &'a [u8],
    pub(crate) encoded_values: &'a [u8],
    pub(crate) times: &'a [Timestamp],
    pub(crate) last_value: f64,
}

/// Rounds up to a size class of the allocator. Series grow in step, and each class that most of them have passed keeps nearly empty slabs
/// for the slow ones. So only three of the small classes are used.
fn capacity_for(bytes: usize) -> usize {
    [16, 48, 112].into_iter().find(|class| bytes <= *class).unwrap_or_else(|| bytes.next_multiple_of(bytes.next_power_of_two() / 8))
}

impl FloatStream {
    /// Starts a stream with its first sample.
    #[must_use]
    pub fn new(timestamp_ms: Timestamp, value: f64) -> Self {
        let mut stream = Self::ending_with(timestamp_ms, value, &[]);
        stream.put_wide(value.to_bits(), 64);
        stream
    }

    fn ending_with(timestamp_ms: Timestamp, value: f64, columns: &[&[u8]]) -> Self {
        let capacity = capacity_for(columns.iter().map(|column| column.len()).sum::<usize>() + 1);
        let mut bytes = Vec::with_capacity(capacity);
        columns.iter().for_each(|column| bytes.extend_from_slice(column));
        bytes.resize(capacity, 0);
        Self {
            bytes: bytes.into(),
            last_ms: timestamp_ms,
            last_bits: value.to_bits(),
            span_ms: 0,
            delta_ms: 0,
            trend: 0,
            level: 0,
            scale: NO_SCALE,
            bit_len: 0,
            times_bytes: 0,
            values_bytes: 0,
            columns_len: 0,
            len: 1,
            has_time: true,
            is_previous_live: false,
        }
    }

    /// Encodes samples that were read from a checkpoint.
    pub(crate) fn from_samples(times: &[Timestamp], values: &[f64]) -> Result<Self, Corruption> {
        let mut samples = times.iter().zip(values);
        let is_valid = times.len() == values.len() && times.is_sorted_by(|a, b| a < b);
        let (Some(_), Some((t, value)), true) = (extent(times), samples.next(), is_valid) else {
            return Err(Corruption::new("open chunk contradicts itself"));
        };
        let mut stream = Self::new(*t, *value);
        samples.for_each(|(t, value)| stream.append(*t, *value));
        stream.forget_previous();
        Ok(stream)
    }

    /// Continues the columns of a checkpoint without encoding their samples again.
    pub(crate) fn from_columns(Columns { encoded_times, encoded_values, times, last_value }: Columns<'_>) -> Result<Self, Corruption> {
        let sizes = u16::try_from(encoded_times.len()).ok().zip(u16::try_from(encoded_values.len()).ok());
        let (Some((len, span_ms)), Some((times_bytes, values_bytes)), Some(t)) = (extent(times), sizes, times.last()) else {
            return Err(Corruption::new("open chunk contradicts itself"));
        };
        let delta_ms = last_delta(times) as u32;
        Ok(Self {
            span_ms,
            delta_ms,
            times_bytes,
            values_bytes,
            columns_len: len,
            len,
            ..Self::ending_with(*t, last_value, &[encoded_times, encoded_values])
        })
    }

    /// Returns this stream with all its samples in `columns`, if that is faster to decode and not much larger.
    pub(crate) fn in_columns(&self, columns: Columns<'_>) -> Option<Self> {
        let is_small = columns.encoded_times.len() + columns.encoded_values.len() <= self.bytes() + COLUMNS_EXCESS_MAX;
        let is_faster = self.len >= COLUMNS_LEN_MIN && self.columns_len < self.len && !is_pco(columns.encoded_values);
        (is_small && is_faster && columns.times.len() == self.len()).then(|| Self::from_columns(columns).ok())?
    }

    /// Takes over the result of [`FloatStream::in_columns`], unless samples have been appended since.
    pub(crate) fn adopt(&mut self, other: Self) {
        let identity = |stream: &Self| (stream.len, stream.span_ms, stream.last_ms, stream.last_bits);
        if identity(self) == identity(&other) {
            *self = Self { is_previous_live: self.is_previous_live, ..other };
        }
    }

    #[cfg(test)]
    pub(crate) fn columns_len(&self) -> u8 {
        self.columns_len
    }

    /// Appends a sample.
    ///
    /// # Panics
    /// The sample is not later than the last, or exceeds the number or time span of samples that a stream can hold.
    #[inline]
    pub fn append(&mut self, timestamp_ms: Timestamp, value: f64) {
        assert!(timestamp_ms > self.last_ms, "sample at {timestamp_ms} does not follow {}", self.last_ms);
        let span_ms = u32::try_from(timestamp_ms.abs_diff(self.first_ms())).expect("a chunk lies within one day");
        self.len = self.len.checked_add(1).expect("a chunk is sealed before it has 256 samples");
        let delta_ms = span_ms - self.span_ms;
        if self.has_time || delta_ms != self.delta_ms {
            self.put_time(i64::from(delta_ms) - i64::from(self.delta_ms));
        }
        if value.to_bits() == self.last_bits {
            self.put(0, 1);
        } else {
            self.put_changed(value);
        }
        self.is_previous_live = self.last_bits != STALE_NAN_BITS;
        (self.last_ms, self.last_bits, self.span_ms, self.delta_ms) = (timestamp_ms, value.to_bits(), span_ms, delta_ms);
    }

    fn put_time(&mut self, delta_of_delta: i64) {
        if !self.has_time {
            self.put(unary(TIME_ONES), TIME_ONES + 1);
        }
        self.has_time = delta_of_delta != 0;
        let code = zigzag(delta_of_delta);
        match (0..4).zip(TIME_WIDTHS).find(|(_, width)| code >> width == 0) {
            Some((ones, width)) => self.put(unary(ones) << width | code, ones + 1 + width),
            None => self.put(0b1111 << TIME_WIDTHS[4] | code, 4 + TIME_WIDTHS[4]),
        }
    }

    #[inline]
    fn put_changed(&mut self, value: f64) {
        let Some(integer) = exact_integer(value, self.scale) else { return self.put_unscaled(value) };
        let mut predictor = Predictor { trend: self.trend, level: self.level };
        let delta = integer.wrapping_sub(nearest_integer(f64::from_bits(self.last_bits), self.scale));
        let (code, k) = (zigzag(delta.wrapping_sub(predictor.trend.into())), predictor.rice_bits());
        if code >> k < u64::from(QUOTIENTS) {
            let ones = (code >> k) as u32 + 1;
            self.put(unary(ones) << k | code & ((1 << k) - 1), ones + 1 + k);
            predictor.update(code);
        } else {
            self.put_escaped(code);
            predictor.update_level(code);
        }
        (self.trend, self.level) = (predictor.trend, predictor.level);
    }

    /// Writes a value that the current scale cannot represent.
    fn put_unscaled(&mut self, value: f64) {
        if self.scale == NO_SCALE && self.level > 0 {
            self.level -= 1;
        } else if let Some((scale, integer)) = find_scale(value) {
            let delta = integer.wrapping_sub(nearest_integer(f64::from_bits(self.last_bits), scale));
            let Predictor { trend, level } = Predictor::starting_with(delta);
            (self.scale, self.trend, self.level) = (scale, trend, level);
            return self.put_escaped(zigzag(delta));
        } else {
            self.level = SCALE_RETRY;
        }
        let (mark, mark_width) = if self.scale == NO_SCALE { (unary(1), 2) } else { ((1 << XOR_ONES) - 1, XOR_ONES) };
        self.scale = NO_SCALE;
        let xor = value.to_bits() ^ self.last_bits;
        let (leading, nibbles) = (xor.leading_zeros().min(31), xor.trailing_zeros() / 4);
        self.put(mark << 9 | u64::from(leading << 4 | nibbles), mark_width + 9);
        self.put_wide(xor >> (4 * nibbles), 64 - leading - 4 * nibbles);
    }

    fn put_escaped(&mut self, code: u64) {
        let width = 64 - (code | 1).leading_zeros();
        self.put(unary(WIDE_ONES) << 10 | u64::from(self.scale) << 6 | u64::from(width - 1), WIDE_ONES + 11);
        self.put_wide(code, width);
    }

    /// Writes 1 to 64 bits.
    fn put_wide(&mut self, bits: u64, width: u32) {
        if width > 32 {
            self.put(bits >> 32, width - 32);
        }
        self.put(bits & u64::from(u32::MAX), width.min(32));
    }

    /// Writes 1 to 56 bits.
    #[inline]
    fn put(&mut self, bits: u64, width: u32) {
        let mut at = self.write_position();
        let mut end_bit = u32::from(self.bit_len % 8) + width;
        let needed = at + end_bit.div_ceil(8) as usize;
        if self.bytes.len() < needed.max(WORD_BYTES) {
            self.resize(capacity_for(needed));
        }
        // Near the end, the word starts earlier, so that the last bytes are used too.
        let back = (at + WORD_BYTES).saturating_sub(self.bytes.len());
        at -= back;
        end_bit += 8 * back as u32;
        if let Some(word) = self.bytes.get_mut(at..).and_then(|rest| rest.first_chunk_mut::<WORD_BYTES>()) {
            *word = (u64::from_be_bytes(*word) | bits << (64 - end_bit)).to_be_bytes();
        }
        self.bit_len += width as u16;
    }

    #[cold]
    fn resize(&mut self, size: usize) {
        let mut bytes = std::mem::take(&mut self.bytes).into_vec();
        bytes.reserve_exact(size.saturating_sub(bytes.len()));
        bytes.resize(size, 0);
        self.bytes = bytes.into();
    }

    #[inline]
    fn write_position(&self) -> usize {
        usize::from(self.times_bytes) + usize::from(self.values_bytes) + usize::from(self.bit_len / 8)
    }

    /// Releases the spare capacity.
    pub(crate) fn finish(&mut self) {
        self.resize(self.bytes());
    }

    /// Number of samples, at least 1.
    pub(crate) fn len(&self) -> usize {
        usize::from(self.len)
    }

    pub(crate) fn first_ms(&self) -> Timestamp {
        self.last_ms - i64::from(self.span_ms)
    }

    pub(crate) fn last_ms(&self) -> Timestamp {
        self.last_ms
    }

    /// Bits of the last value.
    pub(crate) fn last_bits(&self) -> u64 {
        self.last_bits
    }

    /// The time of the sample before the last, if it is known not to be a stale marker.
    pub(crate) fn live_before_last_ms(&self) -> Option<Timestamp> {
        self.is_previous_live.then(|| self.last_ms - i64::from(self.delta_ms))
    }

    /// Makes [`FloatStream::live_before_last_ms`] return `None` until the next append.
    pub(crate) fn forget_previous(&mut self) {
        self.is_previous_live = false;
    }

    /// Reads the byte that the next append writes, to bring it into the processor's cache.
    #[inline]
    pub(crate) fn touch(&self) -> u8 {
        self.bytes.get(self.write_position()).copied().unwrap_or(0)
    }

    /// Bytes in use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.write_position() + usize::from(!self.bit_len.is_multiple_of(8))
    }

    /// Bytes allocated.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Appends all samples to `times` and `values`.
    ///
    /// # Errors
    /// The stream's memory is damaged. Both outputs are then as they were.
    pub fn decode(&self, times: &mut Vec<Timestamp>, values: &mut Vec<f64>) -> Result<(), Corruption> {
        let lens = (times.len(), values.len());
        self.try_decode(times, values).inspect_err(|_| {
            times.truncate(lens.0);
            values.truncate(lens.1);
        })
    }

    fn try_decode(&self, times: &mut Vec<Timestamp>, values: &mut Vec<f64>) -> Result<(), Corruption> {
        let cut_off = || Corruption::new("bit stream is cut off");
        let (encoded_times, rest) = self.bytes.split_at_checked(self.times_bytes.into()).ok_or_else(cut_off)?;
        let (encoded_values, mut bits) = rest.split_at_checked(self.values_bytes.into()).ok_or_else(cut_off)?;
        if self.columns_len > 0 {
            CODER.with_borrow_mut(|coder| {
                coder.decode_times(encoded_times, self.columns_len.into(), times)?;
                coder.decode_plain(encoded_values, self.columns_len.into(), values)
            })?;
        } else {
            let (first, rest) = bits.split_first_chunk().ok_or_else(cut_off)?;
            times.push(self.first_ms());
            values.push(f64::from_be_bytes(*first));
            bits = rest;
        }
        let delta_ms = if self.columns_len > 1 { last_delta(times) } else { 0 };
        decode::decode(bits, usize::from(self.len - self.columns_len.max(1)), delta_ms, times, values)?;
        let is_intact = times.last() == Some(&self.last_ms) && values.last().is_some_and(|value| value.to_bits() == self.last_bits);
        if is_intact { Ok(()) } else { Err(Corruption::new("last sample of a chunk")) }
    }
}

/// `ones` ones and a zero.
#[inline]
fn unary(ones: u32) -> u64 {
    (2 << ones) - 2
}

/// The time between the last two samples; 0 if there is only one.
fn last_delta(times: &[Timestamp]) -> i64 {
    times.last_chunk().map_or(0, |[previous, last]| last.wrapping_sub(*previous))
}

/// The number and time span of samples, if a stream can hold them.
fn extent(times: &[Timestamp]) -> Option<(u8, u32)> {
    let span_ms = u32::try_from(times.last()?.checked_sub(*times.first()?)?).ok()?;
    u8::try_from(times.len()).ok().map(|len| (len, span_ms))
}
