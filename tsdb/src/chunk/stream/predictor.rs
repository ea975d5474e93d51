//! What the encoder and the decoder of a stream must compute identically: scaled integers and the prediction of their deltas.

use model::varint::unzigzag;

/// The factor of each scale. The first suits sizes that are multiples of 1 KiB.
const FACTORS: [f64; 15] = [1.0 / 1024.0, 1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13];
/// The scale of values that are encoded with XOR.
pub(super) const NO_SCALE: u8 = FACTORS.len() as u8;
/// With more digits, arbitrary floats would often fit a scale by chance.
const INTEGER_MAX: u64 = 1 << 50;
/// Keeps the longest Rice code within 56 bits.
const LEVEL_MAX: u32 = 4 * 47;

#[inline]
pub(super) fn factor(scale: u8) -> Option<f64> {
    FACTORS.get(usize::from(scale)).copied()
}

/// Scales and rounds any value, including NaN and infinities.
#[inline]
pub(super) fn nearest_integer(value: f64, scale: u8) -> i64 {
    let product = value * factor(scale).unwrap_or(1.0);
    (product + 0.5f64.copysign(product)) as i64
}

/// The scaled integer of `value`, if dividing it by the factor returns the same bits.
#[inline]
pub(super) fn exact_integer(value: f64, scale: u8) -> Option<i64> {
    let (factor, integer) = (factor(scale)?, nearest_integer(value, scale));
    ((integer as f64 / factor).to_bits() == value.to_bits() && integer.unsigned_abs() <= INTEGER_MAX).then_some(integer)
}

/// The lowest scale that represents `value`, and its integer.
pub(super) fn find_scale(value: f64) -> Option<(u8, i64)> {
    (0..NO_SCALE).find_map(|scale| Some((scale, exact_integer(value, scale)?)))
}

/// Moving averages over the changed values of a stream. The newest has a weight of 1/4.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Predictor {
    /// The average delta.
    pub(super) trend: i32,
    /// Four times the average bit length of a zigzag residual.
    pub(super) level: u8,
}

impl Predictor {
    pub(super) fn starting_with(delta: i64) -> Self {
        Self { trend: saturate(delta), level: (4 * bit_length(delta.unsigned_abs() >> 1)).min(LEVEL_MAX) as u8 }
    }

    /// The number of low bits that the Rice code writes verbatim.
    #[inline]
    pub(super) fn rice_bits(self) -> u32 {
        u32::from(self.level / 4)
    }

    /// Takes in a zigzag residual that had a Rice code.
    #[inline]
    pub(super) fn update(&mut self, code: u64) {
        self.trend = saturate(i64::from(self.trend) + ((unzigzag(code) + 2) >> 2));
        self.update_level(code);
    }

    /// Takes in an outlier, such as a counter reset, which must not move the trend.
    #[inline]
    pub(super) fn update_level(&mut self, code: u64) {
        self.level = (u32::from(self.level) + bit_length(code) - self.rice_bits()).min(LEVEL_MAX) as u8;
    }
}

#[inline]
fn bit_length(code: u64) -> u32 {
    64 - code.leading_zeros()
}

#[inline]
fn saturate(number: i64) -> i32 {
    number.clamp(i32::MIN.into(), i32::MAX.into()) as i32
}
