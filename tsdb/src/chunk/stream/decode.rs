//! Decodes the bits of a stream.

use super::predictor::{NO_SCALE, Predictor, factor, nearest_integer};
use super::{QUOTIENTS, TIME_ONES, TIME_WIDTHS, WIDE_ONES, XOR_ONES};
use crate::chunk::bits::BitReader;
use crate::error::Corruption;
use model::Timestamp;
use model::varint::unzigzag;

/// Appends the `count` samples that follow the last sample of `times` and `values`. `delta_ms` is the time between the last two.
pub(super) fn decode(
    bytes: &[u8],
    count: usize,
    mut delta_ms: i64,
    times: &mut Vec<Timestamp>,
    values: &mut Vec<f64>,
) -> Result<(), Corruption> {
    let (Some(&(mut last_ms)), Some(&value)) = (times.last(), values.last()) else { return Err(Corruption::new("chunk without samples")) };
    let from = values.len();
    times.reserve(count);
    // Leaves nothing to write for a series that does not change.
    values.resize(from + count, value);
    let values = values.get_mut(from..).unwrap_or_default();
    let mut bits = BitReader::new(bytes);
    let mut state = Value { value, integer: 0, scale: NO_SCALE, factor: 1.0, predictor: Predictor::default() };
    // Times are written in runs of equal deltas: those of the samples from `timed` to `at` are still due.
    let (mut at, mut timed, mut has_time) = (0, 0, true);
    while at < count {
        bits.refill();
        if has_time {
            extend_times(times, &mut last_ms, delta_ms, at - timed);
            let delta_of_delta = read_time(&mut bits)?;
            (timed, delta_ms, has_time) = (at, delta_ms + delta_of_delta, delta_of_delta != 0);
            bits.refill();
        }
        let ones = bits.peek().leading_ones();
        if (1..=QUOTIENTS).contains(&ones) && state.scale != NO_SCALE {
            state.read_rice(&mut bits, ones)?;
        } else if ones == 0 {
            let run = if has_time { 1 } else { bits.peek().leading_zeros().min(bits.available()).clamp(1, 63) };
            bits.skip(run)?;
            let end = count.min(at + run as usize);
            if state.value.to_bits() != value.to_bits() {
                values.get_mut(at..end).unwrap_or_default().fill(state.value);
            }
            at = end;
            continue;
        } else if ones == TIME_ONES {
            bits.skip(TIME_ONES + 1)?;
            has_time = true;
            continue;
        } else if ones == WIDE_ONES {
            state.read_escaped(&mut bits)?;
        } else {
            state.read_xor(&mut bits, (ones + 1).min(XOR_ONES))?;
        }
        if let Some(place) = values.get_mut(at) {
            *place = state.value;
        }
        at += 1;
    }
    extend_times(times, &mut last_ms, delta_ms, count - timed);
    Ok(())
}

#[inline(always)]
fn extend_times(times: &mut Vec<Timestamp>, last_ms: &mut Timestamp, delta_ms: i64, count: usize) {
    times.extend((0..count).map(|_| {
        *last_ms = last_ms.wrapping_add(delta_ms);
        *last_ms
    }));
}

#[inline(always)]
fn read_time(bits: &mut BitReader<'_>) -> Result<i64, Corruption> {
    let ones = bits.peek().leading_ones().min(4);
    let width = TIME_WIDTHS.get(ones as usize).copied().unwrap_or(0);
    Ok(unzigzag(take_after(bits, (ones + 1).min(4), width)?))
}

/// Skips `mark` bits and takes `width` bits, which may be none. Both together are at most 56, and the reader has been refilled.
#[inline(always)]
fn take_after(bits: &mut BitReader<'_>, mark: u32, width: u32) -> Result<u64, Corruption> {
    let taken = bits.peek() >> (64 - mark - width) & ((1 << width) - 1);
    bits.skip(mark + width)?;
    Ok(taken)
}

/// The last value and how the next one is encoded. Its methods are inlined so that the reader stays in registers.
struct Value {
    value: f64,
    integer: i64,
    scale: u8,
    factor: f64,
    predictor: Predictor,
}

impl Value {
    #[inline(always)]
    fn add(&mut self, delta: i64) {
        self.integer = self.integer.wrapping_add(delta);
        self.value = self.integer as f64 / self.factor;
    }

    #[inline(always)]
    fn read_rice(&mut self, bits: &mut BitReader<'_>, ones: u32) -> Result<(), Corruption> {
        let k = self.predictor.rice_bits();
        let code = u64::from(ones - 1) << k | take_after(bits, ones + 1, k)?;
        self.add(unzigzag(code) + i64::from(self.predictor.trend));
        self.predictor.update(code);
        Ok(())
    }

    #[inline(always)]
    fn read_escaped(&mut self, bits: &mut BitReader<'_>) -> Result<(), Corruption> {
        let header = take_after(bits, WIDE_ONES + 1, 10)?;
        let (scale, code) = ((header >> 6) as u8, bits.take((header & 63) as u32 + 1)?);
        if scale == self.scale {
            self.add(unzigzag(code).wrapping_add(self.predictor.trend.into()));
            self.predictor.update_level(code);
        } else {
            (self.scale, self.factor) = (scale, factor(scale).ok_or(Corruption::new("scale of a value"))?);
            (self.integer, self.predictor) = (nearest_integer(self.value, scale), Predictor::starting_with(unzigzag(code)));
            self.add(unzigzag(code));
        }
        Ok(())
    }

    #[inline(always)]
    fn read_xor(&mut self, bits: &mut BitReader<'_>, mark: u32) -> Result<(), Corruption> {
        let header = take_after(bits, mark, 9)? as u32;
        let trailing = 4 * (header & 15);
        let width = (64 - trailing).checked_sub(header >> 4).filter(|width| *width > 0).ok_or(Corruption::new("width of a value"))?;
        self.value = f64::from_bits(self.value.to_bits() ^ bits.take(width)? << trailing);
        self.scale = NO_SCALE;
        Ok(())
    }
}
