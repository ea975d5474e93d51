//! The selectors of a query, and the labels and samples that they need.

use crate::harness::evaluate;
use model::Labels;
use promql::usage::{self, Selector};
use promql::{Budget, MemorySource, Options, Plan, QueryParams, RawSeries, parse_with};
use proptest::prelude::*;

const MINUTE_MS: i64 = 60_000;
const LABELS: [&str; 4] = ["code", "instance", "job", "le"];

fn plan(query: &str, params: QueryParams) -> Plan {
    Plan::new(&parse_with(query, Options::ALL).expect(query), params).expect(query)
}

fn each<T>(query: &str, read: impl Fn(&Selector<'_>) -> T) -> Vec<T> {
    usage::selectors(&plan(query, QueryParams::range(1000 * MINUTE_MS, 1010 * MINUTE_MS, MINUTE_MS))).iter().map(read).collect()
}

#[test]
fn all_labels_are_needed_unless_an_aggregation_removes_them() {
    for (query, expected) in [
        ("sum by (job) (rate(x{code='500'}[5m]))", "code,job,le"),
        ("sum((increase(x[5m])))", "le"),
        ("max by (__name__, job) ({__name__=~'x|y'} offset 1h)", "job,le"),
        ("count(x) / avg by (a) (y @ 5) or z", "le a,le *"),
        ("max_over_time(min(x)[1h:])", "le"),
        ("absent(x{job='a'})", "*"),
        ("rate(x[5m])", "*"),
        ("sum(x / y)", "* *"),
        ("sum without (job) (x)", "*"),
        ("max(rate(x[5m]))", "*"),
        ("sum(rate(x[5m:]))", "*"),
        ("sum(rate({__name__=~'x|y'}[5m]))", "*"),
        ("topk(scalar(k), x)", "* *"),
        ("sum(info(x))", "* *"),
    ] {
        let labels = each(query, |selector| selector.labels().map_or("*".to_owned(), |labels| Vec::from_iter(labels).join(",")));
        assert_eq!(labels.join(" "), expected, "{query}");
    }
}

#[test]
fn the_oldest_sample_follows_ranges_offsets_fixed_times_and_subqueries() {
    for (query, minutes) in [
        ("x", &[995][..]),
        ("rate(x[1h] offset 2h)", &[820]),
        ("x offset -1h", &[1055]),
        ("x @ 600 + x @ end()", &[5, 1005]),
        ("max_over_time(rate(x[10m])[1h:1m] offset 1h)", &[871]),
        ("increase(x[10m] anchored)", &[985]),
        ("info(x offset 1h)", &[935, 935]),
    ] {
        assert_eq!(each(query, |selector| selector.after_ms / MINUTE_MS), minutes, "{query}");
    }
    let is_fixed = |query| usage::has_fixed_time(&plan(query, QueryParams::instant(7)));
    assert_eq!(["x @ 1", "max_over_time(x[1h:] @ 1)", "x @ end()", "x offset 1h"].map(is_fixed), [true, true, false, false]);
}

#[test]
fn info_reads_its_implicit_selector() {
    assert_eq!(each("info(x)", |selector| usage::exact_name(selector.matchers).unwrap().to_owned()), ["x", "target_info"]);
}

#[test]
fn aggregates_of_the_present_have_a_canonical_text() {
    for (query, expected) in [
        ("1 + sum(rate(x{b='2', a='1'}[300s])) by (z, y)", Some(r#"sum by (y, z) (rate(x{a="1",b="2"}[5m]))"#)),
        ("max without (a) ({'x.y'})", Some(r#"max without (a) ({__name__="x.y"})"#)),
        ("sum(x offset 1d)", None),
        ("sum({job='a'})", None),
        ("x", None),
    ] {
        assert_eq!(each(query, |selector| selector.aggregate())[0].as_deref(), expected, "{query}");
    }
}

fn pick(options: &'static [&'static str]) -> prop::sample::Select<&'static str> {
    prop::sample::select(options)
}

fn query() -> impl Strategy<Value = String> {
    let selector = pick(&["a", "b", "a{code='1'}", "b{job!='0',instance=~'0|1'}", "{__name__=~'a|b'}"]);
    let shape = pick(&["$", "$", "rate($[3m])", "increase($[2m] offset 1m)", "delta($[3m])", "$ @ 120", "rate($[3m:1m])", "timestamp($)"]);
    let op = || pick(&["sum", "sum", "min", "max", "count", "avg", "group", "stddev"]);
    let grouping = || pick(&["", "by (job)", "by (code, le)", "by (__name__, instance)", "without (instance)"]);
    let leaf = (op(), grouping(), shape, selector).prop_map(|(op, by, shape, x)| format!("{op} {by} ({})", shape.replace('$', x)));
    leaf.prop_recursive(2, 6, 2, move |inner| {
        prop_oneof![
            (op(), grouping(), inner.clone()).prop_map(|(op, by, inner)| format!("{op} {by} ({inner})")),
            (inner.clone(), pick(&["+", "or", "unless on (job)"]), inner.clone()).prop_map(|(l, op, r)| format!("({l}) {op} ({r})")),
            (pick(&["absent($)", "topk(1, $)", "max_over_time(($)[2m:1m])"]), inner).prop_map(|(shape, x)| shape.replace('$', &x)),
        ]
    })
}

/// Builds series from their metric, the values of [`LABELS`], and a seed. `rotate` is added to each value of a metric's label.
fn source(series: &[((bool, [u8; 4]), u8)], rotate: impl Fn(&str, &str) -> u8) -> MemorySource {
    let one = |((is_a, values), seed): &((bool, [u8; 4]), u8)| {
        let name = if *is_a { "a" } else { "b" };
        let values: Vec<String> = LABELS.iter().zip(values).map(|(label, value)| ((value + rotate(name, label)) % 3).to_string()).collect();
        let labels = Labels::from_pairs(LABELS.into_iter().zip(values.iter().map(String::as_str)).chain([("__name__", name)]));
        let samples = (0..12).map(|step| f64::from(step * u32::from(*seed) % 97)).collect();
        RawSeries::floats(labels, (0..12).map(|step| step * MINUTE_MS / 2).collect(), samples)
    };
    MemorySource::new(series.iter().map(one).collect())
}

proptest! {
    #[test]
    fn permuting_the_values_of_unneeded_labels_changes_no_result(
        query in query(),
        series in prop::collection::btree_map((any::<bool>(), [0..3_u8, 0..3_u8, 0..3_u8, 0..3_u8]), any::<u8>(), 1..30),
    ) {
        let (series, params) = (Vec::from_iter(series), QueryParams::range(2 * MINUTE_MS, 6 * MINUTE_MS, MINUTE_MS));
        let plan = plan(&query, params);
        let selectors = usage::selectors(&plan);
        let rotate = |name: &str, label: &str| {
            let mut readers = selectors.iter().filter(|selector| usage::exact_name(selector.matchers).is_none_or(|exact| exact == name));
            let is_needed = readers.any(|selector| selector.labels().is_none_or(|labels| labels.contains(label)));
            if is_needed { 0 } else { 1 + u8::from(name == "a") }
        };
        let result = |source| format!("{:?}", evaluate(&query, params, &source, &Budget::new(u64::MAX, u64::MAX)).map(|out| out.value).ok());
        prop_assert_eq!(result(source(&series, |_, _| 0)), result(source(&series, rotate)), "{}", query);
    }
}
