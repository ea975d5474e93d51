//! Shortcuts for valid histograms with the same bucket layout, whose counts can be compared and subtracted by position.
//!
//! They give the same bits as the general methods of [`FloatHistogram`], which reconcile any two layouts.

use model::histogram::{CounterResetHint, FloatHistogram, Span, exponential_bound};
use std::sync::Arc;

#[inline]
fn has_same_layout(left: &FloatHistogram, right: &FloatHistogram) -> bool {
    left.schema == right.schema
        && left.zero_threshold == right.zero_threshold
        && left.positive_spans == right.positive_spans
        && left.negative_spans == right.negative_spans
        && (Arc::ptr_eq(&left.custom_values, &right.custom_values) || left.custom_values == right.custom_values)
}

/// Returns whether `current` has the layout of `previous` and is certainly no reset.
pub(super) fn continues(current: &FloatHistogram, previous: &FloatHistogram) -> bool {
    // Without an early exit, this becomes vector instructions.
    let any_lower = |now: &[f64], before: &[f64]| now.iter().zip(before).fold(false, |any, (now, before)| any | (now < before));
    current.counter_reset_hint != CounterResetHint::Reset
        && has_same_layout(current, previous)
        && current.count >= previous.count
        && current.zero_count >= previous.zero_count
        && !any_lower(&current.positive_buckets, &previous.positive_buckets)
        && !any_lower(&current.negative_buckets, &previous.negative_buckets)
}

/// As [`FloatHistogram::detect_reset`].
pub(crate) fn detect_reset(current: &FloatHistogram, previous: &FloatHistogram) -> bool {
    !continues(current, previous) && current.detect_reset(previous)
}

/// Returns whether no bucket lies inside the zero bucket. A subtraction skips such buckets.
pub(super) fn is_outside_zero(histogram: &FloatHistogram) -> bool {
    let mut firsts = histogram.positive_spans.first().into_iter().chain(histogram.negative_spans.first());
    histogram.uses_custom_buckets() || firsts.all(|span| exponential_bound(span.offset, histogram.schema) > histogram.zero_threshold)
}

/// Returns `last - first` as a gauge without empty buckets. Both have the same layout, which satisfies [`is_outside_zero`].
pub(super) fn difference(last: &FloatHistogram, first: &FloatHistogram) -> FloatHistogram {
    let (positive_spans, positive_buckets) = side_difference(&last.positive_spans, &last.positive_buckets, &first.positive_buckets);
    let (negative_spans, negative_buckets) = side_difference(&last.negative_spans, &last.negative_buckets, &first.negative_buckets);
    FloatHistogram {
        counter_reset_hint: CounterResetHint::Gauge,
        schema: last.schema,
        zero_threshold: last.zero_threshold,
        zero_count: if last.uses_custom_buckets() { last.zero_count } else { last.zero_count - first.zero_count },
        count: last.count - first.count,
        sum: last.sum - first.sum,
        positive_spans,
        negative_spans,
        positive_buckets,
        negative_buckets,
        custom_values: Arc::clone(&last.custom_values),
    }
}

#[inline]
fn side_difference(layout: &[Span], last: &[f64], first: &[f64]) -> (Vec<Span>, Vec<f64>) {
    /// Saves most reallocations, because empty buckets at both ends of a distribution split its spans.
    const SPANS_EXPECTED: usize = 8;
    if last.is_empty() {
        return (Vec::new(), Vec::new());
    }
    let mut counts: Vec<f64> = last.iter().zip(first).map(|(last, first)| last - first).collect();
    let mut spans: Vec<Span> = Vec::with_capacity(SPANS_EXPECTED);
    let mut read = 0;
    let mut kept = 0;
    let mut offset = 0_i32;
    for span in layout {
        offset = offset.wrapping_add(span.offset);
        let end = counts.len().min(read + span.length as usize);
        while read < end {
            let empty = counts[read..end].iter().take_while(|count| **count == 0.0).count();
            offset = offset.wrapping_add(empty as i32);
            read += empty;
            let length = counts[read..end].iter().take_while(|count| **count != 0.0).count();
            match spans.last_mut() {
                _ if length == 0 => break,
                Some(previous) if offset == 0 => previous.length += length as u32,
                _ => spans.push(Span { offset, length: length as u32 }),
            }
            counts.copy_within(read..read + length, kept);
            offset = 0;
            read += length;
            kept += length;
        }
    }
    counts.truncate(kept);
    (spans, counts)
}
