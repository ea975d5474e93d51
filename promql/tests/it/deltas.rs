//! Counters whose sender changes between deltas and totals.

use crate::harness::evaluate;
use model::Labels;
use model::histogram::FloatHistogram;
use model::sample::mark_delta;
use promql::source::HistogramSample;
use promql::{Budget, MemorySource, QueryParams, RawSeries, Value};
use proptest::collection::vec;
use proptest::prelude::*;
use std::sync::Arc;

const FIRST_MS: i64 = 10_000_000;
const INTERVAL_MS: i64 = 10_000;

/// How a sender reports the counter after some deltas.
#[derive(Clone, Copy, Debug)]
enum Totals {
    /// It has restarted, and counts from zero.
    Restarted,
    /// It has counted this much since before the deltas.
    Continued(u32),
    /// As `Continued`, without a start.
    Unstarted(u32),
}

#[derive(Clone, Copy, Debug)]
struct Point {
    time_ms: i64,
    start_ms: i64,
    value: f64,
    /// The increase since the point before, unless nobody can know it.
    increase: Option<f64>,
}

fn points() -> impl Strategy<Value = Vec<Point>> {
    let total = || prop_oneof![0..5u32, 0..100_000u32];
    let totals = prop_oneof![Just(Totals::Restarted), total().prop_map(Totals::Continued), total().prop_map(Totals::Unstarted)];
    vec((prop::option::of(total()), vec(0..20u32, 1..5), totals, vec(0..20u32, 0..5)), 1..5).prop_map(|phases| {
        let mut points: Vec<Point> = Vec::new();
        let last_ms = |points: &[Point]| points.last().map_or(FIRST_MS, |point| point.time_ms);
        for (whole, deltas, totals, increases) in phases {
            // A converter can begin with all that was counted so far.
            if let Some(whole) = whole.filter(|_| points.last().is_some_and(|point| point.start_ms >= 0)) {
                points.push(Point {
                    time_ms: last_ms(&points) + INTERVAL_MS,
                    start_ms: mark_delta(1_000),
                    value: whole.into(),
                    increase: None,
                });
            }
            for value in deltas.into_iter().map(f64::from) {
                let start_ms = last_ms(&points);
                points.push(Point { time_ms: start_ms + INTERVAL_MS, start_ms: mark_delta(start_ms), value, increase: Some(value) });
            }
            let (start_ms, mut total) = match totals {
                Totals::Restarted => (last_ms(&points), 0),
                Totals::Continued(total) => (1_000, total),
                Totals::Unstarted(total) => (0, total),
            };
            for (at, increase) in increases.into_iter().enumerate() {
                total += increase;
                let increase = (at > 0 || matches!(totals, Totals::Restarted)).then_some(increase.into());
                points.push(Point { time_ms: last_ms(&points) + INTERVAL_MS, start_ms, value: total.into(), increase });
            }
        }
        points
    })
}

fn source(points: &[Point]) -> MemorySource {
    let labels = |name| Labels::from_pairs([("__name__", name)]);
    let (times, values) = points.iter().map(|point| (point.time_ms, point.value)).unzip();
    let start_timestamps = points.iter().map(|point| point.start_ms).collect();
    let histogram = |point: &Point| HistogramSample {
        timestamp_ms: point.time_ms,
        start_ms: point.start_ms,
        histogram: Arc::new(FloatHistogram { count: point.value, zero_count: point.value, ..FloatHistogram::default() }),
    };
    MemorySource::new(vec![
        RawSeries { start_timestamps, ..RawSeries::floats(labels("c_total"), times, values) },
        RawSeries { labels: labels("h"), histograms: points.iter().map(histogram).collect(), ..RawSeries::default() },
    ])
}

proptest! {
    #[test]
    fn an_increase_is_what_was_counted_across_any_change_of_temporality(points in points(), use_start_timestamps: bool) {
        let source = source(&points);
        let values = |query: &str| {
            let range = QueryParams::range(points[0].time_ms, points[points.len() - 1].time_ms, INTERVAL_MS);
            let output = evaluate(query, QueryParams { use_start_timestamps, ..range }, &source, &Budget::default()).unwrap();
            assert_eq!(output.warnings, [""; 0], "{query}");
            let Value::Matrix(series) = output.value else { panic!("a matrix") };
            series.into_iter().flat_map(|series| series.points).collect::<Vec<_>>()
        };
        let rates: Vec<_> = points[1..].iter().filter_map(|point| Some((point.time_ms, point.increase? / 10.0))).collect();
        for query in ["irate(c_total[1m])", "histogram_count(irate(h[1m]))"] {
            prop_assert_eq!(&values(query), &rates, "{}", query);
        }
        // A window ends at a point, and begins a millisecond before another.
        for query in ["increase(c_total[40s1ms])", "histogram_count(increase(h[40s1ms]))"] {
            let increases = values(query);
            for window in points.windows(5) {
                let expected: f64 = window[1..].iter().filter_map(|point| point.increase).sum();
                let found = increases.iter().find(|(time_ms, _)| *time_ms == window[4].time_ms).unwrap().1;
                prop_assert!((found - expected).abs() < 0.01, "{query} is {found} and not {expected} in {window:?}");
            }
        }
    }
}
