//! Converts histogram points to native histograms. The target histogram's buffers are reused.

use super::read::{Lists, Point, zigzag32};
use super::{Invalid, Stop};
use crate::decode::wire::Wire;
use crate::decode::{BUCKETS_MAX, BadHistogram};
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN, FloatHistogram, Span};
use std::sync::Arc;

/// The zero threshold that Prometheus gives to a histogram that has none.
const DEFAULT_ZERO_THRESHOLD: f64 = 1e-128;
/// Empty buckets that are stored instead of starting another span.
const GAP_MAX: i64 = 2;

/// Fills `out` from an exponential histogram. Buckets of a scale above 8 are merged.
pub(super) fn exponential(out: &mut FloatHistogram, point: &Point<'_>) -> Result<(), Stop> {
    if point.scale < EXPONENTIAL_SCHEMA_MIN {
        return Err(Invalid::Scale(point.scale).into());
    }
    out.schema = point.scale.min(EXPONENTIAL_SCHEMA_MAX);
    let shift = (point.scale - out.schema).min(63);
    out.zero_threshold = if point.zero_threshold == 0.0 { DEFAULT_ZERO_THRESHOLD } else { point.zero_threshold };
    out.zero_count = point.zero_count as f64;
    if !out.custom_values.is_empty() {
        out.custom_values = Arc::default();
    }
    let positive = Side::new(&mut out.positive_spans, &mut out.positive_buckets).read(point.positive, shift)?;
    let negative = Side::new(&mut out.negative_spans, &mut out.negative_buckets).read(point.negative, shift)?;
    Ok(finish(out, point, positive.saturating_add(negative).saturating_add(point.zero_count))?)
}

/// Fills `out` from a histogram with explicit bounds.
pub(super) fn custom(out: &mut FloatHistogram, point: &Point<'_>, lists: &Lists) -> Result<(), Invalid> {
    (out.schema, out.zero_threshold, out.zero_count) = (CUSTOM_BUCKETS_SCHEMA, 0.0, 0.0);
    if *out.custom_values != *lists.bounds {
        out.custom_values = lists.bounds.as_slice().into();
    }
    out.negative_spans.clear();
    out.negative_buckets.clear();
    let mut side = Side::new(&mut out.positive_spans, &mut out.positive_buckets);
    // A point may have a count and a sum only.
    let counts = if lists.counts.is_empty() && lists.bounds.is_empty() { std::slice::from_ref(&point.count) } else { &lists.counts };
    (0..).zip(counts).for_each(|(index, count)| side.add(index, *count));
    let observations = side.finish()?;
    finish(out, point, observations)
}

fn finish(out: &mut FloatHistogram, point: &Point<'_>, buckets: u64) -> Result<(), Invalid> {
    let count = point.count;
    (out.count, out.sum) = (count as f64, point.value.unwrap_or(0.0));
    let stored = out.positive_buckets.len() + out.negative_buckets.len() + out.custom_values.len();
    if stored > BUCKETS_MAX {
        return Err(BadHistogram::TooManyBuckets { buckets: stored }.into());
    }
    out.validate().map_err(BadHistogram::from)?;
    // Observations of NaN are counted, but are in no bucket.
    match out.sum.is_nan() {
        true if buckets > count => Err(BadHistogram::CountTooSmall { buckets, count }.into()),
        false if buckets != count => Err(BadHistogram::CountMismatch { buckets, count }.into()),
        _ => Ok(()),
    }
}

/// The positive or negative buckets of a histogram under construction.
struct Side<'h> {
    spans: &'h mut Vec<Span>,
    buckets: &'h mut Vec<f64>,
    /// The index after the last bucket.
    end: i64,
    observations: u64,
    /// Buckets beyond the limit, which are only counted.
    excess: usize,
    is_out_of_range: bool,
}

impl<'h> Side<'h> {
    fn new(spans: &'h mut Vec<Span>, buckets: &'h mut Vec<f64>) -> Self {
        spans.clear();
        buckets.clear();
        Self { spans, buckets, end: 0, observations: 0, excess: 0, is_out_of_range: false }
    }

    /// Adds a message `Buckets`, and returns its observations.
    fn read(mut self, message: Option<Wire<'_>>, shift: i32) -> Result<u64, Stop> {
        let Some(mut wire) = message else { return Ok(0) };
        let (mut ahead, mut index) = (wire, 0);
        while let Some((field, found)) = ahead.key()? {
            match field {
                1 => index = i64::from(zigzag32(ahead.varint_field(field, found)?)),
                _ => ahead.skip(field, found)?,
            }
        }
        while let Some((field, found)) = wire.key()? {
            match field {
                // OTLP numbers a bucket by its lower bound, Prometheus by its upper bound.
                2 => wire.varints(field, found, |count| {
                    self.add((index >> shift) + 1, count);
                    index += 1;
                })?,
                _ => wire.skip(field, found)?,
            }
        }
        Ok(self.finish()?)
    }

    /// Adds `count` to the bucket `index`, which is not below that of the previous call.
    fn add(&mut self, index: i64, count: u64) {
        if count == 0 {
            return;
        }
        self.observations = self.observations.saturating_add(count);
        let gap = index - std::mem::replace(&mut self.end, index + 1);
        if let Some(merged) = self.buckets.last_mut().filter(|_| gap < 0) {
            *merged += count as f64;
        } else if self.buckets.len() < BUCKETS_MAX {
            self.push(gap, count);
        } else {
            self.excess += 1;
        }
    }

    fn push(&mut self, gap: i64, count: u64) {
        match self.spans.last_mut() {
            Some(span) if gap <= GAP_MAX => {
                span.length += gap as u32 + 1;
                self.buckets.resize(self.buckets.len() + gap as usize, 0.0);
            }
            _ => {
                self.is_out_of_range |= i32::try_from(gap).is_err();
                self.spans.push(Span { offset: gap as i32, length: 1 });
            }
        }
        self.buckets.push(count as f64);
    }

    fn finish(self) -> Result<u64, Invalid> {
        if self.excess > 0 {
            return Err(BadHistogram::TooManyBuckets { buckets: self.buckets.len() + self.excess }.into());
        }
        if self.is_out_of_range { Err(Invalid::BucketIndex) } else { Ok(self.observations) }
    }
}
