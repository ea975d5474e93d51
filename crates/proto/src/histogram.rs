//! Native histograms in the form of the remote protocols.

use crate::remote_read::histogram::{Count, ResetHint, ZeroCount};
use crate::remote_read::{BucketSpan, Histogram};
use model::histogram::{CounterResetHint, FloatHistogram, Span};

/// Every whole number up to this one is a float.
const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;

/// Converts a histogram for remote read and remote write. It gets integer counts if they are exact.
#[must_use]
pub fn to_wire(timestamp_ms: i64, h: &FloatHistogram) -> Histogram {
    let spans = |spans: &[Span]| spans.iter().map(|span| BucketSpan { offset: span.offset, length: span.length }).collect();
    let hint = match h.counter_reset_hint {
        CounterResetHint::Unknown => ResetHint::Unknown,
        CounterResetHint::Reset => ResetHint::Yes,
        CounterResetHint::NotReset => ResetHint::No,
        CounterResetHint::Gauge => ResetHint::Gauge,
    };
    let common = Histogram {
        sum: Some(h.sum),
        schema: h.schema,
        zero_threshold: Some(h.zero_threshold),
        negative_spans: spans(&h.negative_spans),
        positive_spans: spans(&h.positive_spans),
        reset_hint: hint.into(),
        timestamp: timestamp_ms,
        custom_values: h.custom_values.to_vec(),
        ..Histogram::default()
    };
    let is_whole = |count: &f64| *count <= WHOLE_MAX && (*count as u64 as f64).to_bits() == count.to_bits();
    // Prometheus rejects an integer histogram whose buckets do not add up to its count. A float histogram need not.
    let in_buckets = h.zero_count + h.positive_buckets.iter().chain(&h.negative_buckets).sum::<f64>();
    let adds_up = in_buckets == h.count || (h.sum.is_nan() && in_buckets < h.count);
    if adds_up && [h.count, h.zero_count].iter().chain(&h.positive_buckets).chain(&h.negative_buckets).all(is_whole) {
        return Histogram {
            count: Some(Count::CountInt(h.count as u64)),
            zero_count: Some(ZeroCount::ZeroCountInt(h.zero_count as u64)),
            negative_deltas: deltas(&h.negative_buckets),
            positive_deltas: deltas(&h.positive_buckets),
            ..common
        };
    }
    Histogram {
        count: Some(Count::CountFloat(h.count)),
        zero_count: Some(ZeroCount::ZeroCountFloat(h.zero_count)),
        negative_counts: h.negative_buckets.clone(),
        positive_counts: h.positive_buckets.clone(),
        ..common
    }
}

fn deltas(counts: &[f64]) -> Vec<i64> {
    let mut before = 0;
    counts.iter().map(|count| *count as i64 - std::mem::replace(&mut before, *count as i64)).collect()
}
