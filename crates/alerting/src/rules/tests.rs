mod edits;
mod files;
mod room;
mod scenarios;

use super::*;
use model::{MatchOp, Matcher};

fn check_expr(expr: &str) -> Result<(), String> {
    if expr.ends_with('(') { Err("unclosed left parenthesis".to_owned()) } else { Ok(()) }
}

fn group(text: &str) -> RuleGroup {
    parse_group(text.as_bytes(), &check_expr).unwrap()
}

fn sample(labels: &[(&str, &str)], value: f64) -> Sample {
    Sample { labels: Labels::from_pairs(labels.iter().copied()), value: SampleValue::Float(value) }
}

#[test]
fn a_recording_rule_sets_name_and_labels_and_keeps_histograms() {
    let group = group("{name: g, labels: {a: group, b: group}, rules: [{record: r, expr: x, labels: {b: '{{ 1 }}', c: ''}}]}");
    let histogram = Arc::new(FloatHistogram { count: 3.0, ..FloatHistogram::default() });
    let result = vec![
        sample(&[("__name__", "x"), ("c", "1"), ("d", "1")], 1.0),
        Sample { labels: Labels::empty(), value: SampleValue::Histogram(histogram) },
    ];
    let samples = group.rules[0].record(result.clone(), 2).unwrap();
    assert_eq!(samples[0].labels, Labels::from_pairs([("__name__", "r"), ("a", "group"), ("b", "{{ 1 }}"), ("d", "1")]));
    assert!(matches!(&samples[1].value, SampleValue::Histogram(histogram) if histogram.count == 3.0));
    assert_eq!(group.rules[0].record(result, 1).unwrap_err().to_string(), "exceeded limit of 1 with 2 series");
    assert_eq!(
        group.rules[0].record(vec![sample(&[("c", "1")], 1.0), sample(&[("c", "2")], 1.0)], 0).unwrap_err(),
        EvalError::DuplicateSeries
    );
}

#[test]
fn keys_follow_rules_through_edits() {
    let before = group("{name: g, rules: [{alert: A, expr: x}, {alert: A, expr: y}, {alert: B, expr: x, labels: {a: b}}]}").rule_keys();
    let after =
        group("{name: g, rules: [{alert: B, expr: x, labels: {a: c}}, {alert: A, expr: z, for: 1m}, {alert: A, expr: y}]}").rule_keys();
    assert_eq!(before[..2], after[1..]);
    assert!(before[0] != before[1] && !before.contains(&after[0]));
    assert_eq!(before[0], xxhash_rust::xxh3::xxh3_64(b"alert\xffA\xff"), "keys are stored");
}

#[test]
fn a_rule_is_deeper_than_the_earlier_rules_that_it_can_read() {
    let group = group(
        "{name: g, rules: [{record: a, expr: x}, {alert: A, expr: x}, {alert: B, expr: x}, {record: b, expr: x}, {record: c, expr: x},
          {record: d, expr: x}, {alert: C, expr: x, annotations: {a: '{{ query \"a\" }}'}}]}",
    );
    let name = |name| Matcher::equal("__name__", name);
    let selectors = [
        vec![name("a")],
        vec![name("b")],
        vec![Matcher::new("__name__", MatchOp::Regex, "a|z").unwrap()],
        vec![name("ALERTS"), Matcher::equal("alertname", "A")],
        vec![Matcher::equal("job", "j")],
        vec![name("x")],
        vec![name("x")],
    ];
    assert_eq!(group.depths(&selectors.map(|selector| vec![selector])), [0, 0, 1, 1, 2, 2, 3]);
}

#[test]
fn slots_are_spread_over_the_interval() {
    let offsets: std::collections::BTreeSet<_> = (0..200).map(|index| slot_offset_ms("f", &index.to_string(), 60_000) / 10_000).collect();
    assert_eq!(Vec::from_iter(offsets), [0, 1, 2, 3, 4, 5]);
    assert_eq!([0, 60_006, 60_007, 120_006].map(|now_ms| slot_at(now_ms, 60_000, 7)), [-59_993, 7, 60_007, 60_007]);
}
