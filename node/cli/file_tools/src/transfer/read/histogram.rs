//! Rebuilds native histograms from the query API, which prints only the buckets that count something.
//!
//! Their bounds reveal an exponential schema. The custom bounds of empty buckets are lost, so custom buckets are not rebuilt.

use model::histogram::{EXPONENTIAL_SCHEMA_MAX, EXPONENTIAL_SCHEMA_MIN, Span, exponential_bound};
use model::{FloatHistogram, Timestamp};
use serde::Deserialize;

use super::answer::Number;

/// Which bounds belong to a bucket.
const UPPER_ONLY: u8 = 0;
const LOWER_ONLY: u8 = 1;
const BOTH: u8 = 3;

#[derive(Debug, Deserialize)]
pub(super) struct PrintedHistogram {
    count: Number,
    sum: Number,
    buckets: Option<Vec<PrintedBucket>>,
}

#[derive(Debug, Deserialize)]
struct PrintedBucket {
    bounds: u8,
    lower: Number,
    upper: Number,
    count: Number,
}

/// A bucket by its distances from zero.
struct Distances {
    inner: f64,
    outer: f64,
    count: f64,
}

/// Returns those histograms of one series that can be rebuilt.
pub(super) fn rebuild(printed: &[(Timestamp, PrintedHistogram)]) -> Vec<(Timestamp, FloatHistogram)> {
    let mut rebuilt: Vec<_> = printed.iter().filter_map(|(time_ms, one)| Some((*time_ms, one.as_exponential()?))).collect();
    // Custom buckets can be empty, or have powers of two as bounds. Only other samples of the series tell these cases apart.
    let is_certain = |(_, one): &(Timestamp, FloatHistogram)| {
        one.zero_count > 0.0 || !one.negative_buckets.is_empty() || (one.schema > 0 && !one.positive_buckets.is_empty())
    };
    if rebuilt.len() < printed.len() || !rebuilt.iter().any(is_certain) {
        rebuilt.retain(is_certain);
    }
    rebuilt
}

impl PrintedHistogram {
    /// An empty zero bucket gets the width 0, and a histogram without other buckets the finest schema. A counter can go on from these
    /// to any other value, and come back only by a reset, so PromQL finds the same resets as in the original.
    fn as_exponential(&self) -> Option<FloatHistogram> {
        let mut histogram = FloatHistogram { count: self.count.0, sum: self.sum.0, schema: EXPONENTIAL_SCHEMA_MAX, ..Default::default() };
        let (mut positive, mut negative) = (Vec::new(), Vec::new());
        for bucket in self.buckets.iter().flatten() {
            let [lower, upper, count] = [bucket.lower.0, bucket.upper.0, bucket.count.0];
            match bucket.bounds {
                UPPER_ONLY => positive.push(Distances { inner: lower, outer: upper, count }),
                LOWER_ONLY => negative.push(Distances { inner: -upper, outer: -lower, count }),
                BOTH if lower == -upper && upper.is_finite() => (histogram.zero_threshold, histogram.zero_count) = (upper, count),
                _ => return None,
            }
        }
        negative.reverse();
        if !positive.is_empty() || !negative.is_empty() {
            let spans = |side: &[Distances], schema| spans_of(side, schema, histogram.zero_threshold);
            let schemas = EXPONENTIAL_SCHEMA_MIN..=EXPONENTIAL_SCHEMA_MAX;
            let layouts: Vec<_> =
                schemas.filter_map(|schema| Some((schema, spans(&positive, schema)?, spans(&negative, schema)?))).collect();
            let [only] = <[_; 1]>::try_from(layouts).ok()?;
            (histogram.schema, histogram.positive_spans, histogram.negative_spans) = only;
        }
        [histogram.positive_buckets, histogram.negative_buckets] =
            [positive, negative].map(|side| side.iter().map(|bucket| bucket.count).collect());
        histogram.validate().is_ok().then_some(histogram)
    }
}

/// Returns `None` unless the buckets have exactly the bounds of the schema. The zero bucket may cut one.
fn spans_of(buckets: &[Distances], schema: i32, zero_threshold: f64) -> Option<Vec<Span>> {
    let (mut spans, mut next) = (Vec::<Span>::new(), 0);
    for Distances { inner, outer, .. } in buckets {
        let index = (outer.min(f64::MAX).log2() * 2f64.powi(schema)).round() as i32 + i32::from(outer.is_infinite());
        if *outer <= 0.0 || exponential_bound(index, schema) != *outer || exponential_bound(index - 1, schema).max(zero_threshold) != *inner
        {
            return None;
        }
        match spans.last_mut().filter(|_| index == next) {
            Some(span) => span.length += 1,
            None => spans.push(Span { offset: index - next, length: 1 }),
        }
        next = index + 1;
    }
    Some(spans)
}
