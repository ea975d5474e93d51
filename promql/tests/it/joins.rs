//! An aggregation over a join gives the same answer whether a single shard streams it or the root joins all rows.

use crate::harness::{divided, fingerprint, over_the_wire};
use model::Labels;
use model::histogram::FloatHistogram;
use promql::source::HistogramSample;
use promql::{Budget, Distributed, EvalError, MemorySource, Options, Plan, QueryParams, RawSeries, parse_with};
use proptest::prelude::*;
use proptest::sample::select;
use std::sync::Arc;

const MINUTE_MS: i64 = 60_000;
const TOPK: &str = "topk(scalar(sum(info)), info)";
const NESTED: &str = "sum by (pod) (m * on (pod) group_left () info)";

pub(crate) fn distributed(text: &str, params: QueryParams) -> Distributed {
    Distributed::new(Plan::new(&parse_with(text, Options::ALL).expect(text), params).expect(text))
}

/// A sample for each minute whose bit is set.
pub(crate) fn series(labels: &[(&str, &str)], minutes: u16, factor: f64) -> RawSeries {
    let (times, values) = (0..16).filter(|m| minutes >> m & 1 == 1).map(|m| (m * MINUTE_MS, m as f64 * factor)).unzip();
    RawSeries::floats(Labels::from_pairs(labels.iter().copied()), times, values)
}

/// The metrics `m` and `info`. A few series make the join ambiguous, or have histograms.
pub(crate) fn data() -> impl Strategy<Value = Vec<RawSeries>> {
    let pod = || select(vec!["a", "b", "c", "d", ""]);
    let extra = prop_oneof![30 => Just(("team", "")), 1 => select(vec![("team", "x"), ("team", "z"), ("__type__", "gauge")])];
    let many = (pod(), select(vec!["0", "1"]), extra, any::<u16>(), -3.0..3.0, prop::bool::weighted(0.02));
    let many = many.prop_map(|(pod, cpu, extra, minutes, factor, has_histograms)| {
        let floats = series(&[("__name__", "m"), ("pod", pod), ("cpu", cpu), extra], minutes, factor);
        if !has_histograms {
            return floats;
        }
        let sample = |t: &i64| HistogramSample { timestamp_ms: *t, start_ms: 0, histogram: Arc::new(FloatHistogram::default()) };
        RawSeries { labels: floats.labels, histograms: floats.timestamps.iter().map(sample).collect(), ..RawSeries::default() }
    });
    let one = (pod(), prop::bool::weighted(0.9), any::<u16>(), -3.0..3.0).prop_map(|(pod, is_usual, minutes, factor)| {
        series(&[("__name__", "info"), ("pod", pod), ("team", if is_usual == (pod < "c") { "x" } else { "y" })], minutes, factor)
    });
    (prop::collection::vec(many, 0..12), prop::collection::vec(one, 0..5)).prop_map(|(many, one)| [many, one].concat())
}

pub(crate) fn query() -> impl Strategy<Value = String> {
    let aggregation = select(vec!["sum", "sum by (team)", "avg by (cpu, team)", "count by (pod)", "max by (cpu)", "stddev by (team)"]);
    let many = select(vec!["m", "rate(m[3m])", "last_over_time(m[2m])", "m offset 1m", "info"]);
    let one = select(vec![
        "info",
        "rate(info[3m])",
        "topk by (pod) (1, info)",
        "max by (pod, team) (info) + 1",
        "label_replace(info, \"team\", \"$1\", \"pod\", \"(.*)\")",
        "label_replace(info, \"pod\", \"\", \"pod\", \".*\")",
        NESTED,
        TOPK,
        "vector(2)",
    ]);
    let operator = select(vec!["*", "/", "-", "> bool", "<", "and", "unless"]);
    (aggregation, many, operator, one, select(vec!["", "team"]), any::<bool>()).prop_map(
        |(aggregation, many, op, one, include, swapped)| match swapped && op != "<" {
            _ if matches!(op, "and" | "unless") => format!("{aggregation} ({many} {op} on (pod) ({one}))"),
            true => format!("{aggregation} (({one}) {op} on (pod) group_right ({include}) {many})"),
            false => format!("{aggregation} ({many} {op} on (pod) group_left ({include}) ({one}))"),
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn one_shard_gives_the_values_errors_and_annotations_of_the_general_join(
        text in query(),
        series in data(),
        is_range in any::<bool>(),
        task_cost in 0..400_usize,
    ) {
        let params = if is_range { QueryParams::range(2 * MINUTE_MS, 15 * MINUTE_MS, 70_000) } else { QueryParams::instant(9 * MINUTE_MS) };
        let (general, shards, budget) = (distributed(&text, params), [MemorySource::new(series)], Budget::default());
        // If both sides fail, the left one counts. The general join misses that if only the root can find the left error.
        let left = [TOPK, NESTED].into_iter().find(|left| text.contains(&format!("({left}) ")));
        let left = left.map(|left| over_the_wire(&distributed(left, params), left, &shards, &budget));
        let expected = fingerprint(left.filter(Result::is_err).unwrap_or_else(|| over_the_wire(&general, &text, &shards, &budget)));
        let streamed = general.for_one_shard().expect(&text);
        for budget in [budget.clone(), divided(&budget, task_cost)] {
            prop_assert_eq!(&fingerprint(over_the_wire(&streamed, &text, &shards, &budget)), &expected, "{}", text);
        }
        prop_assert!(budget.reserve(promql::budget::SAMPLES_MAX_DEFAULT, 0).is_ok(), "all memory is released");
    }
}

#[test]
fn the_error_of_the_left_side_is_reported_if_both_sides_fail() {
    let many = ["", "gauge"].map(|kind| series(&[("__name__", "m"), ("pod", "a"), ("__type__", kind)], u16::MAX, 1.0));
    let (shards, budget) = ([MemorySource::new(many.into())], Budget::default());
    for (text, error) in [
        ("sum(rate(m[3m]) * on (pod) group_left () topk(scalar(info), m))", "same labelset"),
        ("sum(topk(scalar(info), m) * on (pod) group_right () rate(m[3m]))", "Parameter value is NaN"),
    ] {
        let streamed = distributed(text, QueryParams::instant(9 * MINUTE_MS)).for_one_shard().expect(text);
        let answer = fingerprint(over_the_wire(&streamed, text, &shards, &budget));
        assert!(answer.contains(error), "{text}: {answer}");
    }
}

#[test]
fn one_shard_does_not_hold_the_many_side() {
    let many = (0..20_000).map(|cpu| series(&[("__name__", "m"), ("pod", "a"), ("cpu", &cpu.to_string())], u16::MAX, 1.0));
    let one = series(&[("__name__", "info"), ("pod", "a"), ("team", "x")], u16::MAX, 2.0);
    let source = MemorySource::new(many.chain([one]).collect());
    let text = "sum by (team) (m * on (pod) group_left (team) info)";
    let general = distributed(text, QueryParams::range(0, 15 * MINUTE_MS, MINUTE_MS));
    let small = Budget::new(100_000_000, 1 << 20);
    assert!(matches!(general.evaluate(text, &[&source], &small), Err(EvalError::TooManyBytes { .. })));
    let streamed = general.for_one_shard().expect(text).evaluate(text, &[&source], &small);
    assert_eq!(fingerprint(streamed), fingerprint(general.evaluate(text, &[&source], &Budget::default())));
}

#[test]
fn joins_that_read_names_or_whole_label_sets_stay_at_the_root() {
    for text in [
        "m * on (pod) group_left () info",
        "sum without (cpu) (m * on (pod) group_left () info)",
        "sum by (__name__) (m > on (pod) group_left () info)",
        "sum(m * ignoring (cpu) group_left () info)",
        "sum(m * on (pod) info)",
        "sum(m or on (pod) info)",
        "sum(info < on (pod) group_right () m)",
        "sum({pod=\"a\"} * on (pod) group_left () info)",
        "sum(m * on (pod) group_left () info(info))",
        "topk(1, m * on (pod) group_left () info)",
    ] {
        assert!(distributed(text, QueryParams::instant(0)).for_one_shard().is_none(), "{text}");
    }
}
