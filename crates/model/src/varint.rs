//! Variable-length integers as Go and Protocol Buffers write them.

#![deny(clippy::indexing_slicing)]

/// Bytes of the longest encoding.
pub const BYTES_MAX: usize = 10;

/// Why bytes are not a 64-bit integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VarintError {
    /// The input ends inside the integer.
    #[error("unexpected end of input")]
    Truncated,
    /// The tenth byte has bits that do not fit.
    #[error("varint overflows 64 bits")]
    TooLarge,
    /// The tenth byte fits, but is not the last.
    #[error("varint is longer than {BYTES_MAX} bytes")]
    TooLong,
}

/// Appends `value`, seven bits a byte.
#[inline]
pub fn put(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Appends the [`zigzag`] code of `value`.
#[inline]
pub fn put_signed(out: &mut Vec<u8>, value: i64) {
    put(out, zigzag(value));
}

/// Appends the length of `bytes`, then `bytes`.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Bytes that [`put`] appends for `value`.
#[inline]
#[must_use]
pub fn size(value: u64) -> usize {
    ((value | 1).ilog2() / 7 + 1) as usize
}

/// Removes an integer from the start of `input`. Returns `None` if it is incomplete or too long.
///
/// Bits beyond the 64th are dropped. [`take_checked`] rejects them.
#[inline]
pub fn take(input: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for (index, byte) in input.iter().take(BYTES_MAX).enumerate() {
        value |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            *input = input.get(index + 1..)?;
            return Some(value);
        }
    }
    None
}

/// Removes an integer from the start of `input`.
///
/// # Errors
/// See [`VarintError`]. `input` is then unchanged.
#[inline]
pub fn take_checked(input: &mut &[u8]) -> Result<u64, VarintError> {
    let mut value = 0;
    for (index, byte) in input.iter().take(BYTES_MAX).enumerate() {
        if index == BYTES_MAX - 1 && *byte > 1 {
            return Err(if byte & 0x7f > 1 { VarintError::TooLarge } else { VarintError::TooLong });
        }
        value |= u64::from(byte & 0x7f) << (7 * index);
        if *byte < 0x80 {
            *input = input.get(index + 1..).unwrap_or_default();
            return Ok(value);
        }
    }
    Err(VarintError::Truncated)
}

/// Removes a length and that many bytes from the start of `input`.
#[inline]
pub fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take(input)?).ok()?;
    input.split_off(..length)
}

/// Maps signed integers to unsigned ones so that small magnitudes stay small.
#[inline]
#[must_use]
pub fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// The inverse of [`zigzag`].
#[inline]
#[must_use]
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(value: u64) -> Vec<u8> {
        let mut out = Vec::new();
        put(&mut out, value);
        out
    }

    /// Nine bytes with all bits set, followed by `rest`.
    fn after_nine(rest: &[u8]) -> Vec<u8> {
        [&[0xff; 9], rest].concat()
    }

    #[test]
    fn the_bytes_are_those_of_protocol_buffers() {
        assert_eq!([0, 127, 128, 300, u64::MAX].map(encoded), [vec![0], vec![0x7f], vec![0x80, 1], vec![0xac, 2], after_nine(&[1])]);
        assert_eq!([0, -1, 1, -2, i64::MAX, i64::MIN].map(zigzag), [0, 1, 2, 3, u64::MAX - 1, u64::MAX]);
    }

    #[test]
    fn bad_input_is_named_and_not_consumed() {
        for (bytes, error, unchecked) in [
            (vec![], VarintError::Truncated, None),
            (after_nine(&[]), VarintError::Truncated, None),
            (after_nine(&[3]), VarintError::TooLarge, Some(u64::MAX)),
            (after_nine(&[0x82, 0]), VarintError::TooLarge, None),
            (after_nine(&[0x81, 0]), VarintError::TooLong, None),
        ] {
            let mut input = bytes.as_slice();
            assert_eq!((take_checked(&mut input), input), (Err(error), bytes.as_slice()));
            assert_eq!(take(&mut input), unchecked, "{bytes:x?}");
        }
        assert_eq!(take_bytes(&mut [2, 0].as_slice()), None);
    }

    #[test]
    fn padding_is_accepted() {
        let padded: &[u8] = &[0x81, 0x80, 0];
        assert_eq!((take(&mut { padded }), take_checked(&mut { padded })), (Some(1), Ok(1)));
    }

    proptest! {
        #[test]
        fn values_round_trip(unsigned: u64, signed: i64, shift in 0..64_u32, bytes: Vec<u8>) {
            let (unsigned, signed) = (unsigned >> shift, signed >> shift);
            let mut out = encoded(unsigned);
            prop_assert_eq!(out.len(), size(unsigned));
            put_signed(&mut out, signed);
            put_bytes(&mut out, &bytes);
            let mut input = out.as_slice();
            prop_assert_eq!(take(&mut { input }), Some(unsigned));
            prop_assert_eq!(take_checked(&mut input), Ok(unsigned));
            prop_assert_eq!(take_checked(&mut input).map(unzigzag), Ok(signed));
            prop_assert_eq!(take_bytes(&mut input), Some(bytes.as_slice()));
            prop_assert!(input.is_empty());
        }
    }
}
