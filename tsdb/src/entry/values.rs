//! The float values of one part in a compressed entry.
//!
//! ```text
//! column:  count n | tag u8* | bytes*
//! tag:     0 to 46                                          the value is this integer; no bytes
//!          47                                               the value's bits, as a u64
//!          48 + exponent x 16 + is_delta x 8 + length       a decimal; a zigzag number of `length` bytes, little-endian
//! ```
//!
//! A decimal is `integer / 10^exponent`. With `is_delta`, the number is the difference from the last integer in the column, which suits
//! the buckets of a histogram and consecutive samples of a series. Tags are stored apart from the bytes because they repeat from one
//! target to the next, so LZ4 removes most of them.

use crate::chunk::{POWERS, scaled};
use crate::error::Corruption;
use crate::wire::{Reader, put_varint};
use model::varint::{unzigzag, zigzag};

const RAW: u8 = 47;
const DECIMAL: u8 = 48;
const IS_DELTA: u8 = 8;
const LENGTH: u8 = 7;
const EXPONENT_SHIFT: u8 = 4;
const EXPONENT_MAX: u8 = (u8::MAX - DECIMAL) >> EXPONENT_SHIFT;
/// Bits of a scaled integer up to which rounding the product always finds it.
const SCALED_BITS: i32 = 50;

/// Appends a column. `values` are the bits of floats, little-endian.
pub(crate) fn encode(values: &[[u8; 8]], out: &mut Vec<u8>) {
    put_varint(out, values.len() as u64);
    let tags = out.len()..out.len() + values.len();
    out.resize(tags.end, RAW);
    let mut last = 0;
    for (at, bits) in tags.zip(values) {
        let Some((exponent, integer)) = decimal(f64::from_le_bytes(*bits)) else {
            out.extend_from_slice(bits);
            continue;
        };
        let (whole, delta) = (zigzag(integer), zigzag(integer - last));
        last = integer;
        if exponent == 0 && (0..i64::from(RAW)).contains(&integer) {
            out[at] = integer as u8;
            continue;
        }
        let (flag, number) = if length(delta) < length(whole) { (IS_DELTA, delta) } else { (0, whole) };
        out[at] = DECIMAL + (exponent << EXPONENT_SHIFT | flag | length(number));
        // Copying a whole word is faster than copying a variable number of bytes.
        let end = out.len() + usize::from(length(number));
        out.extend_from_slice(&number.to_le_bytes());
        out.truncate(end);
    }
}

/// Reads a column and appends the bits of its values. Fails if `out` would grow beyond `bytes_max`.
pub(crate) fn decode(r: &mut Reader<'_>, out: &mut Vec<u8>, bytes_max: usize) -> Result<(), Corruption> {
    let count = r.count(1)?;
    if out.len() + count * 8 > bytes_max {
        return Err(Corruption::new("size of a compressed entry"));
    }
    out.reserve(count * 8);
    let mut last = 0i64;
    for &tag in r.take(count)? {
        let bits = match tag {
            ..RAW => {
                last = i64::from(tag);
                f64::from(tag).to_le_bytes()
            }
            RAW => r.array()?,
            DECIMAL.. => {
                let tag = tag - DECIMAL;
                let number = r.take(usize::from(tag & LENGTH))?.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte));
                last = unzigzag(number).wrapping_add(if tag & IS_DELTA == 0 { 0 } else { last });
                (last as f64 / POWERS[usize::from(tag >> EXPONENT_SHIFT)]).to_le_bytes()
            }
        };
        out.extend_from_slice(&bits);
    }
    Ok(())
}

fn length(number: u64) -> u8 {
    (u64::BITS - number.leading_zeros()).div_ceil(8) as u8
}

/// The lowest exponent and the integer that give back the bits of `value`. The integer has at most 54 bits.
#[inline]
fn decimal(value: f64) -> Option<(u8, i64)> {
    if let Some(integer) = scaled(value, 0) {
        return Some((0, integer));
    }
    // A value that fits any exponent also fits the highest one that leaves it within `SCALED_BITS`. One bit is 77 / 256 digits.
    let whole_bits = (value.to_bits() >> 52 & 0x7ff) as i32 - 1022;
    let mut exponent = u8::try_from((((SCALED_BITS - whole_bits) * 77) >> 8).min(EXPONENT_MAX.into())).ok()?;
    let mut integer = scaled(value, exponent)?;
    // Removing zeros leaves the exact quotient unchanged, and so its rounding.
    for (zeros, power) in [(8, 100_000_000), (4, 10_000), (2, 100), (1, 10)] {
        if exponent >= zeros && integer % power == 0 {
            (exponent, integer) = (exponent - zeros, integer / power);
        }
    }
    Some((exponent, integer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::sample::STALE_NAN_BITS;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn encoded(values: &[f64]) -> Vec<u8> {
        let mut out = Vec::new();
        encode(&values.iter().map(|value| value.to_le_bytes()).collect::<Vec<_>>(), &mut out);
        out
    }

    fn value() -> impl Strategy<Value = f64> {
        let limit = 2f64.powi(53);
        let special = vec![-0.0, f64::from_bits(STALE_NAN_BITS), f64::NAN, f64::INFINITY, f64::MAX, 5e-324, limit, -limit, limit + 2.0];
        prop_oneof![
            (-2..60).prop_map(f64::from),
            (any::<i64>(), 0..64, 0..18).prop_map(|(integer, shift, exponent)| (integer >> shift) as f64 / 10f64.powi(exponent)),
            any::<u64>().prop_map(f64::from_bits),
            prop::sample::select(special),
        ]
    }

    #[test]
    fn encoding_is_frozen() {
        let values = [0.0, 46.0, 47.0, -1.0, 2211.38, 2211.39, 2211.39, 1e-12, -0.0];
        let tags = [9, 0, 46, 49, 49, 83, 89, 88, 241, 47];
        let bytes = [94, 1, 0xa4, 0xbf, 0x06, 2, 2, 0, 0, 0, 0, 0, 0, 0, 0x80];
        assert_eq!(encoded(&values), [&tags[..], &bytes].concat());
    }

    proptest! {
        #[test]
        fn values_round_trip_bit_for_bit(values in vec(value(), 0..200)) {
            let (bytes, mut out) = (encoded(&values), Vec::new());
            let mut r = Reader::new(&bytes);
            decode(&mut r, &mut out, values.len() * 8).unwrap();
            r.end().unwrap();
            prop_assert_eq!(out, values.iter().flat_map(|value| value.to_le_bytes()).collect::<Vec<_>>());
        }

        #[test]
        fn numbers_of_up_to_thirteen_digits_are_decimals(integer in 0..10i64.pow(12), last in 1..10i64, exponent in 0..=EXPONENT_MAX) {
            let integer = integer * 10 + last;
            let value = format!("{integer}e-{exponent}").parse().unwrap();
            prop_assert_eq!(decimal(value), Some((exponent, integer)));
        }

        #[test]
        fn any_bytes_decode_within_the_limit_or_fail(count in 0u8..40, bytes in vec(any::<u8>(), 0..300)) {
            let (bytes, mut out) = ([&[count][..], &bytes].concat(), Vec::new());
            let _ = decode(&mut Reader::new(&bytes), &mut out, 200);
            prop_assert!(out.len() <= 200);
        }
    }
}
