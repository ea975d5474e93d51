//! Series as `histogram_count` and its kin read them: without a look at the buckets later, so that resets are found on reading.

use super::range::histogram::detect_reset;
use super::{Evaluator, ViewSink};
use crate::error::EvalError;
use crate::plan::{Node, NodeKind, RangeInput};
use crate::source::{HistogramSample, SeriesView, histogram_bytes};
use model::Timestamp;
use model::histogram::{CounterResetHint, FloatHistogram};
use model::sample::is_stale;
use std::sync::Arc;

impl<'p> Evaluator<'p> {
    /// Hands the series of a selector to `each`, those of windows with the samples only that the windows are about. If resets are to be
    /// looked for on reading, each histogram of which nothing is known says whether it continues the one before it.
    pub(crate) fn visit_for(&mut self, node: &Node, each: ViewSink<'_, 'p>) -> Result<(), EvalError> {
        let lookback_ms = self.plan.params.lookback_ms;
        let (NodeKind::Vector { select, detects_resets, .. } | NodeKind::Matrix { input: RangeInput::Select(select), detects_resets, .. }) =
            node.kind
        else {
            unreachable!("called for selectors only")
        };
        let (after_ms, to_ms) = node.span_of_samples(lookback_ms).unwrap_or((i64::MIN, i64::MAX));
        if matches!(node.kind, NodeKind::Vector { .. }) && !detects_resets {
            return self.visit(select, each);
        }
        self.visit(select, &mut |evaluator, series| {
            // Others may need more of the same read.
            let series = series.between(after_ms, to_ms);
            if !detects_resets || series.histograms.is_empty() {
                return each(evaluator, series);
            }
            let bytes: usize = series.histograms.iter().map(|h| histogram_bytes(&h.histogram)).sum();
            let _held = evaluator.budget.reserve(0, bytes as u64)?;
            let histograms = detected(series.histograms, seeks(node, after_ms, to_ms, series));
            each(evaluator, SeriesView { histograms: &histograms, ..series })
        })
    }
}

/// Returns the starts of the windows that a selector reaches by skipping samples, in order. `span` covers all its windows.
///
/// Prometheus does not compare a histogram with one from before such a jump. It does compare across a gap without samples.
fn seeks(node: &Node, after_ms: Timestamp, to_ms: Timestamp, series: SeriesView<'_>) -> Vec<Timestamp> {
    let is_fixed = matches!(node.kind, NodeKind::Vector { shift, .. } | NodeKind::Matrix { shift, .. } if shift.at_ms.is_some());
    let grid = node.grid;
    let first_end_ms = to_ms.saturating_sub(grid.last_ms().saturating_sub(grid.start_ms));
    if is_fixed || first_end_ms.saturating_sub(after_ms) >= grid.step_ms {
        return Vec::new();
    }
    let moved = |ms: Timestamp, step: usize| ms.saturating_add(grid.time(step).saturating_sub(grid.start_ms));
    let seek = |step: usize| {
        let (previous_end_ms, start_ms) = (moved(first_end_ms, step - 1), moved(after_ms, step));
        let skipped = series.between(previous_end_ms.saturating_sub(1), start_ms.saturating_sub(1));
        (skipped.sample_count() > 0).then_some(start_ms)
    };
    (1..grid.steps).filter_map(seek).collect()
}

/// Copies of histograms that tell of resets and have only schema, count and sum. No histogram is compared across one of `seeks`.
fn detected(histograms: &[HistogramSample], seeks: Vec<Timestamp>) -> Vec<HistogramSample> {
    let (mut previous, mut seeks): (Option<&FloatHistogram>, _) = (None, seeks.into_iter().peekable());
    let mut copies = Vec::with_capacity(histograms.len());
    // All threads would contend for the reference count of the default.
    let no_bounds = FloatHistogram { custom_values: Vec::new().into(), ..FloatHistogram::default() };
    for sample in histograms {
        while seeks.next_if(|start_ms| *start_ms <= sample.timestamp_ms).is_some() {
            previous = None;
        }
        let FloatHistogram { mut counter_reset_hint, schema, count, sum, .. } = *sample.histogram;
        if !is_stale(sum) {
            counter_reset_hint = match (counter_reset_hint, previous) {
                (CounterResetHint::Unknown, Some(previous)) if detect_reset(&sample.histogram, previous) => CounterResetHint::Reset,
                (CounterResetHint::Unknown, Some(_)) => CounterResetHint::NotReset,
                // The storage of Prometheus does not return a sender's hint of a reset, so only a comparison can find one.
                (CounterResetHint::Reset, None) => CounterResetHint::Unknown,
                (hint, _) => hint,
            };
            previous = Some(&sample.histogram);
        }
        let histogram = Arc::new(FloatHistogram { counter_reset_hint, schema, count, sum, ..no_bounds.clone() });
        copies.push(HistogramSample { histogram, ..*sample });
    }
    copies
}
