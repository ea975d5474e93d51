//! Queries of tens and hundreds of kilobytes.

use crate::harness::{over_the_wire, placed};
use model::Labels;
use promql::{Budget, Distributed, Limits, Options, Plan, PlanError, QueryParams, RawSeries, Value, parse, parse_selectors, parse_with};

/// Runs on half the stack of a node's threads.
#[allow(clippy::disallowed_methods, reason = "only a thread has a stack of a given size")]
fn on_small_stack(test: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).expect("a thread").join().expect("the test passes");
}

/// The values at the last step, over two shards that hold `m{pod="pod-N"} N` for N from 0 to 9.
fn values(query: &str, params: QueryParams) -> Vec<f64> {
    let one = |i: u32| RawSeries::floats(Labels::from_pairs([("__name__", "m"), ("pod", &*format!("pod-{i}"))]), vec![0], vec![i.into()]);
    let shards = placed(&(0..10).map(one).collect::<Vec<_>>(), 2, 42);
    let distributed = Distributed::new(Plan::new(&parse_with(query, Options::ALL).expect("a query"), params).expect("a plan"));
    assert!(!distributed.explain(query, &[]).operator.is_empty());
    match over_the_wire(&distributed, query, &shards, &Budget::default()).expect("an answer").value {
        Value::Vector { samples, .. } => samples.iter().filter_map(|sample| sample.value.as_float()).collect(),
        Value::Matrix(series) => series.iter().filter_map(|one| Some(one.points.last()?.1)).collect(),
        Value::Scalar { value, .. } => vec![value],
        Value::String { .. } => Vec::new(),
    }
}

fn chain(operands: usize, operator: &str, operand: impl Fn(usize) -> String) -> String {
    (0..operands).map(operand).collect::<Vec<_>>().join(operator)
}

#[test]
fn chains_of_256_kib_are_evaluated() {
    on_small_stack(|| {
        let at_shards = chain(13_000, " or ", |i| format!(r#"m{{pod="pod-{}"}}"#, 13_002 - i));
        let at_root = chain(10_000, " + ", |i| format!(r#"sum(m{{pod="pod-{}",job=""}})"#, i % 10));
        assert!(at_shards.len() > 256 << 10 && at_root.len() > 256 << 10);
        for params in [QueryParams::instant(0), QueryParams::range(0, 60_000, 60_000)] {
            assert_eq!(values(&at_shards, params), [3.0, 4.0, 5.0, 6.0, 7.0, 8.0, 9.0]);
            assert_eq!(values(&at_root, params), [45_000.0]);
        }
    });
}

#[test]
fn chains_keep_their_order_of_operations_whatever_they_begin_with() {
    on_small_stack(|| {
        let rest = " - 1".repeat(5_000);
        for params in [QueryParams::instant(0), QueryParams::range(0, 60_000, 60_000)] {
            for first in ["7", r#"m{pod="pod-7"}"#, r#"m{pod="pod-7"} @ 0"#, "scalar(count(m)) - 3", "0 * time() + vector(7)"] {
                assert_eq!(values(&format!("{first}{rest}"), params), [-4_993.0], "{first}");
            }
            assert_eq!(values(&format!("7{rest} + count(m){rest}"), params), [-9_983.0]);
            assert_eq!(values(&format!("info(count(m){rest})"), params), [-4_990.0]);
        }
    });
}

#[test]
fn the_deepest_nesting_of_chains_fits_the_stack() {
    on_small_stack(|| {
        let nested = |levels| (0..levels).fold("count(m)".to_owned(), |inner, _| format!("abs({inner}{})", " + count(m)".repeat(100)));
        assert_eq!(values(&nested(15), QueryParams::instant(0)), [15_010.0]);
        let refused = Plan::new(&parse(&nested(16)).unwrap(), QueryParams::instant(0)).unwrap_err();
        assert_eq!(refused, PlanError::TooDeep { depth_max: 500 });
    });
}

#[test]
fn a_chain_of_too_many_operands_is_refused() {
    on_small_stack(|| {
        for query in ["m+".repeat(128 << 10) + "m", "1+".repeat(128 << 10) + "1", "m or ".repeat(52 << 10) + "m"] {
            let refused = Plan::new(&parse(&query).unwrap(), QueryParams::range(0, 10, 1)).unwrap_err();
            assert_eq!(refused.to_string(), "the expression has more than 65536 operators and operands");
        }
        assert_eq!(parse(&("1 or ".repeat(52 << 10) + "1")).unwrap_err().0.len(), 100, "errors are limited too");
    });
}

#[test]
fn a_pattern_of_256_kib_selects_and_relabels() {
    let mut pods = chain(26_000, "|", |i| format!("pod-{}", i + 8));
    pods.push_str(&"0".repeat((256 << 10) - 2 - pods.len()));
    assert_eq!(values(&format!(r#"m{{pod=~"({pods})"}}"#), QueryParams::instant(0)), [8.0, 9.0]);
    let relabelled = format!(r#"label_replace(m, "x", "$1", "pod", "({pods})") and on (x) label_join(m, "x", "", "pod")"#);
    assert_eq!(values(&relabelled, QueryParams::instant(0)), [8.0, 9.0]);
}

#[test]
fn limits_apply_to_queries_selectors_and_label_replace() {
    let limits = Limits { query_bytes: 50, regex_bytes: 4 };
    let refusal = |query: &str| parse_with(query, Options { limits, ..Options::default() }).err().map(|error| error.to_string());
    let too_long = "parse error: error parsing regexp: pattern of 5 bytes is longer than 4";
    assert_eq!(refusal(r#"m{a=~"abcd",b="abcde"}"#), None);
    assert_eq!(refusal(r#"m{a!~"abcde"}"#), Some(format!("1:3: {too_long}")));
    assert_eq!(refusal(r#"label_replace(m,"a","","b",("abcde"))"#), Some(format!("1:29: {too_long}")));
    assert_eq!(refusal(&"m".repeat(51)).unwrap(), "1:1: parse error: query is longer than 50 bytes");
    assert_eq!(parse_selectors(&["m", r#"m{a=~"abcde"}"#], limits).unwrap_err().to_string(), format!("1:3: {too_long}"));
}

#[test]
fn the_patterns_of_a_request_share_a_memory_limit() {
    let selectors = vec![r#"m{a=~"\\pL{20}"}"#; 1_000];
    assert!(parse(selectors[0]).is_ok());
    for errors in [parse(&selectors.join(" or ")).unwrap_err(), parse_selectors(&selectors, Limits::DEFAULT).unwrap_err()] {
        assert!(errors.to_string().ends_with("the regular expressions of the query need too much memory together"), "{errors}");
    }
    assert!(parse(&chain(2_000, " or ", |i| format!(r#"m{{a=~"job-{i}-[a-z]+-.*"}}"#))).is_ok());
}
