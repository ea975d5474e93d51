//! The bucket layout at the start of a histogram chunk, which all of its samples share.

use model::FloatHistogram;
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Span};

use super::ChunkError;
use super::bits::{Reader, Writer};

/// The exponential schemas that Prometheus reserves. Those above 8 are reduced when they are read.
const RESERVED_SCHEMAS: std::ops::RangeInclusive<i64> = -9..=52;

/// A zero threshold of `2^(n - 244)` is stored as the byte `n`. Adding this to `n` gives the exponent field of the float.
const THRESHOLD_EXPONENT_OFFSET: u64 = 1023 - 244;

/// The largest custom bound, in thousandths, that is stored as an integer.
const BOUND_THOUSANDTHS_MAX: f64 = 33_554_430.0;

/// Reads the layout into a histogram whose buckets are all zero. It may have `elements_max` spans, bounds and buckets together.
pub(super) fn read(reader: &mut Reader<'_>, mut elements_max: u64) -> Result<FloatHistogram, ChunkError> {
    let mut spend = |reader: &Reader<'_>, elements: u64| {
        if reader.is_damaged() {
            return Err(ChunkError::Damaged { index: 0 });
        }
        elements_max = elements_max.checked_sub(elements).ok_or(ChunkError::TooLarge)?;
        Ok(elements)
    };
    let zero_threshold = f64::from_bits(match reader.read(8) {
        0 => 0,
        255 => reader.read(64),
        byte => (byte + THRESHOLD_EXPONENT_OFFSET) << 52,
    });
    let schema = reader.varbit_int();
    if schema != i64::from(CUSTOM_BUCKETS_SCHEMA) && !RESERVED_SCHEMAS.contains(&schema) {
        return Err(ChunkError::UnknownSchema { schema });
    }
    let mut h = FloatHistogram { zero_threshold, schema: schema as i32, ..FloatHistogram::default() };
    for (spans, buckets) in [(&mut h.positive_spans, &mut h.positive_buckets), (&mut h.negative_spans, &mut h.negative_buckets)] {
        let count = reader.varbit_uint();
        for _ in 0..spend(reader, count)? {
            let length = reader.varbit_uint();
            let offset = i32::try_from(reader.varbit_int()).map_err(|_| ChunkError::Damaged { index: 0 })?;
            spans.push(Span { offset, length: spend(reader, length)? as u32 });
        }
        buckets.resize(spans.iter().map(|span| span.length as usize).sum(), 0.0);
    }
    if h.uses_custom_buckets() {
        let count = reader.varbit_uint();
        let mut bounds = Vec::new();
        for _ in 0..spend(reader, count)? {
            bounds.push(match reader.varbit_uint() {
                0 => f64::from_bits(reader.read(64)),
                thousandths => (thousandths - 1) as f64 / 1000.0,
            });
            spend(reader, 0)?;
        }
        h.custom_values = bounds.into();
    }
    Ok(h)
}

pub(super) fn write(writer: &mut Writer, h: &FloatHistogram) {
    let bits = h.zero_threshold.to_bits();
    let byte = (bits >> 52).wrapping_sub(THRESHOLD_EXPONENT_OFFSET);
    if bits == 0 {
        writer.write(0, 8);
    } else if bits << 12 == 0 && (1..255).contains(&byte) {
        writer.write(byte, 8);
    } else {
        writer.write(255, 8);
        writer.write(bits, 64);
    }
    writer.varbit_int(i64::from(h.schema));
    for spans in [&h.positive_spans, &h.negative_spans] {
        writer.varbit_uint(spans.len() as u64);
        for span in spans {
            writer.varbit_uint(u64::from(span.length));
            writer.varbit_int(i64::from(span.offset));
        }
    }
    if h.uses_custom_buckets() {
        writer.varbit_uint(h.custom_values.len() as u64);
        for bound in h.custom_values.iter() {
            let thousandths = (bound * 1000.0).round();
            if bound.is_sign_positive() && thousandths <= BOUND_THOUSANDTHS_MAX && thousandths / 1000.0 == *bound {
                writer.varbit_uint(thousandths as u64 + 1);
            } else {
                writer.write(0, 1);
                writer.write(bound.to_bits(), 64);
            }
        }
    }
}

/// Whether both histograms can be samples of one chunk as far as their layout goes.
pub(super) fn is_same(a: &FloatHistogram, b: &FloatHistogram) -> bool {
    a.schema == b.schema
        && a.zero_threshold.to_bits() == b.zero_threshold.to_bits()
        && a.positive_spans == b.positive_spans
        && a.negative_spans == b.negative_spans
        && a.custom_values == b.custom_values
}
