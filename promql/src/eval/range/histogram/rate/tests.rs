use super::*;
use crate::annotations::Annotations;
use crate::eval::range::histograms_without_stale_markers;
use crate::eval::range::window::Windows;
use crate::plan::{Grid, TimeShift};
use crate::source::{RawSeries, SeriesView};
use model::Labels;
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, Span};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

const STEPS: usize = 40;
/// The count, the sum, the zero count and up to nine buckets on each side.
const NUMBERS: usize = 21;

/// What happens at one scrape, besides that counts grow.
#[derive(Clone, Debug)]
enum ScrapeEvent {
    Nothing,
    Restart,
    Layout(FloatHistogram),
    Schema(i32),
    /// Changes the zero threshold or the custom bounds.
    Bounds(f64),
    Hint(CounterResetHint),
    Number(usize, f64),
    StartedAgo(i64),
    Stale,
    Float,
}

fn layout() -> impl Strategy<Value = FloatHistogram> {
    let spans = || vec((0..3_i32, 0..4_u32).prop_map(|(offset, length)| Span { offset, length }), 0..4);
    (select(vec![CUSTOM_BUCKETS_SCHEMA, 0, 1]), spans(), spans(), 0..6_i32).prop_map(|(schema, positive_spans, negative_spans, shift)| {
        let mut histogram = FloatHistogram { schema, positive_spans, ..FloatHistogram::default() };
        if histogram.uses_custom_buckets() {
            histogram.custom_values = (0..16).map(f64::from).collect();
        } else {
            histogram.negative_spans = negative_spans;
            histogram.positive_spans.iter_mut().take(1).for_each(|span| span.offset -= shift);
        }
        histogram
    })
}

fn event() -> impl Strategy<Value = ScrapeEvent> {
    use CounterResetHint::{Gauge, NotReset, Reset, Unknown};
    let number = select(vec![0.0, -0.0, -1.0, 5e-324, 1e300, f64::INFINITY, f64::NAN]);
    prop_oneof![
        30 => Just(ScrapeEvent::Nothing),
        1 => Just(ScrapeEvent::Restart),
        1 => layout().prop_map(ScrapeEvent::Layout),
        1 => (-1..3_i32).prop_map(ScrapeEvent::Schema),
        1 => select(vec![0.001, 1.0, 2.5]).prop_map(ScrapeEvent::Bounds),
        2 => select(vec![Unknown, Reset, NotReset, Gauge]).prop_map(ScrapeEvent::Hint),
        3 => (0..NUMBERS, number).prop_map(|(at, value)| ScrapeEvent::Number(at, value)),
        1 => (0..30_i64).prop_map(ScrapeEvent::StartedAgo),
        1 => Just(ScrapeEvent::Stale),
        1 => Just(ScrapeEvent::Float),
    ]
}

fn scraped(mut shape: FloatHistogram, scrapes: Vec<(ScrapeEvent, Vec<f64>)>) -> RawSeries {
    let mut series = RawSeries::default();
    let mut numbers = [0.0; NUMBERS];
    let mut start_ms = 0;
    for (timestamp_ms, (event, growth)) in (100_i64..).step_by(10).zip(scrapes) {
        numbers.iter_mut().zip(growth).for_each(|(number, more)| *number += more);
        match event {
            ScrapeEvent::Restart => numbers.fill(0.0),
            ScrapeEvent::Layout(layout) => shape = layout,
            ScrapeEvent::Schema(schema) if !shape.uses_custom_buckets() => shape.schema = schema,
            ScrapeEvent::Bounds(by) if shape.uses_custom_buckets() => shape.custom_values = (0..16).map(|n| f64::from(n) * by).collect(),
            ScrapeEvent::Bounds(threshold) => shape.zero_threshold = threshold,
            ScrapeEvent::Hint(hint) => shape.counter_reset_hint = hint,
            ScrapeEvent::Number(at, value) => numbers[at] = value,
            ScrapeEvent::StartedAgo(ago_ms) => start_ms = timestamp_ms - ago_ms,
            ScrapeEvent::Stale => {
                series.histograms.push(HistogramSample { timestamp_ms, start_ms, histogram: Arc::new(FloatHistogram::stale()) });
                continue;
            }
            ScrapeEvent::Float => {
                series.timestamps.push(timestamp_ms);
                series.values.push(1.0);
                continue;
            }
            ScrapeEvent::Nothing | ScrapeEvent::Schema(_) => {}
        }
        let buckets =
            |from: usize, spans: &[Span]| numbers[from..][..spans.iter().map(|span| span.length as usize).sum::<usize>()].to_vec();
        let histogram = FloatHistogram {
            count: numbers[0],
            sum: numbers[1],
            zero_count: numbers[2],
            positive_buckets: buckets(3, &shape.positive_spans),
            negative_buckets: buckets(12, &shape.negative_spans),
            ..shape.clone()
        };
        series.histograms.push(HistogramSample { timestamp_ms, start_ms, histogram: Arc::new(histogram) });
    }
    series
}

/// A course that takes no shortcuts.
fn general_course(histograms: &[HistogramSample], is_counter: bool) -> Course {
    let mut course = Course::of(histograms, is_counter);
    course.aligned_from.fill(usize::MAX);
    for (reset, pair) in course.resets.iter_mut().skip(1).zip(histograms.windows(2)) {
        *reset = is_counter && (has_restarted(&pair[0], &pair[1]) || pair[1].histogram.detect_reset(&pair[0].histogram));
    }
    course
}

/// Prints the results and annotations. The text tells all floats apart except NaNs, whose bits Rust does not specify.
fn outcome(function: RangeFunction, range_ms: i64, samples: Samples<'_>, course: &Course) -> String {
    let windows = Windows::new(Grid { start_ms: 100, step_ms: 9, steps: STEPS }, range_ms, TimeShift { at_ms: None, offset_ms: 0 });
    let labels = Labels::from_pairs([("__name__", "h")]);
    let span = crate::ast::Span::default();
    let mut annotations = Annotations::default();
    let mut histograms = Vec::new();
    let mut call =
        RangeCall { function, windows: &windows, params: &[], labels: &labels, span, first_span: span, annotations: &mut annotations };
    call.rates_along(course, samples, &mut RowMut { first: 0, values: &mut [0.0; STEPS], valid: &mut [0], histograms: &mut histograms });
    format!("{histograms:?} {annotations:?}")
}

proptest! {
    #[test]
    fn shortcuts_for_equal_layouts_change_no_result_or_annotation(
        shape in layout(),
        scrapes in vec((event(), vec(select(&[0.0, 0.0, 0.0, 0.1, 1.0, 7.0][..]), NUMBERS)), 1..30),
        function in select(vec![RangeFunction::Rate, RangeFunction::Increase, RangeFunction::Delta]),
        range_ms in 10..70_i64,
    ) {
        let series = scraped(shape, scrapes);
        for pair in series.histograms.windows(2) {
            let [previous, current] = [&pair[0].histogram, &pair[1].histogram];
            prop_assert_eq!(aligned::detect_reset(current, previous), current.detect_reset(previous));
        }
        let RawSeries { labels, timestamps, values, start_timestamps, histograms, places } = &series;
        let view = SeriesView { labels, timestamps, values, start_timestamps, histograms, places };
        let histograms = histograms_without_stale_markers(view, true);
        let samples = Samples { times: timestamps, values, histograms: &histograms, ..Samples::default() };
        let is_counter = function != RangeFunction::Delta;
        let fast = outcome(function, range_ms, samples, &Course::of(&histograms, is_counter));
        prop_assert_eq!(fast, outcome(function, range_ms, samples, &general_course(&histograms, is_counter)));
    }
}

#[test]
fn a_growing_counter_is_aligned_until_it_restarts() {
    let shape = FloatHistogram { positive_spans: vec![Span { offset: -2, length: 4 }], ..FloatHistogram::default() };
    let events = [ScrapeEvent::Nothing, ScrapeEvent::Nothing, ScrapeEvent::Restart, ScrapeEvent::Nothing];
    let series = scraped(shape, events.map(|event| (event, vec![1.0; NUMBERS])).into());
    assert_eq!(Course::of(&series.histograms, true).aligned_from, [0, 0, 2, 2]);
}
