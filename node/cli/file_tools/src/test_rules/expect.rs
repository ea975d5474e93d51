//! Compares alerts and samples with the expected ones.

use super::failure::{Failure, QueryError};
use super::file::{AlertCase, ExpectedSample, QueryCase};
use alerting::rules::{ALERT_NAME, Alert, Sample, SampleValue};
use model::number::DisplayFloat;
use model::time::DisplayDuration;
use model::{FloatHistogram, Labels};
use promql::{SequenceValue, series_description};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The labels and annotations of an alert. As in promtool, an empty value differs from a missing one.
type Described<'a> = [BTreeMap<&'a str, &'a str>; 2];

fn borrowed(pairs: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

fn list(items: impl Iterator<Item = String>) -> String {
    let lines: String = items.map(|item| format!("\n            {item}")).collect();
    if lines.is_empty() { "[]".to_owned() } else { format!("[{lines}\n        ]") }
}

pub(super) fn alerts<'a>(case: &'a AlertCase, firing: impl Iterator<Item = &'a Alert>) -> Result<(), Failure> {
    let mut got: Vec<Described<'_>> = firing.map(|alert| [alert.labels.iter().collect(), alert.annotations.iter().collect()]).collect();
    let mut expected: Vec<Described<'_>> = Vec::new();
    for alert in &case.exp_alerts {
        let labels = borrowed(&alert.exp_labels).chain([(ALERT_NAME, case.alertname.as_str())]);
        expected.push([labels.collect(), borrowed(&alert.exp_annotations).collect()]);
    }
    got.sort();
    expected.sort();
    if got == expected {
        return Ok(());
    }
    let show = |alerts: &[Described<'_>]| {
        list(alerts.iter().map(|[labels, annotations]| format!("- labels: {labels:?}\n              annotations: {annotations:?}")))
    };
    Err(Failure::Alerts {
        name: case.alertname.clone(),
        time: DisplayDuration(case.eval_time_ms),
        expected: show(&expected),
        got: show(&got),
    })
}

pub(super) fn samples(case: &QueryCase, result: Result<Vec<Sample>, QueryError>, is_fuzzy: bool) -> Result<(), Failure> {
    let time = DisplayDuration(case.eval_time_ms);
    let failed = |error| Failure::Query { expr: case.expr.clone(), time, error };
    let mut got = result.map_err(failed)?;
    let mut expected = case.exp_samples.iter().map(parse).collect::<Result<Vec<_>, _>>().map_err(failed)?;
    for samples in [&mut got, &mut expected] {
        samples.sort_by(|left, right| left.labels.cmp(&right.labels));
    }
    let is_same = |(expected, got): (&Sample, &Sample)| expected.labels == got.labels && is_equal(&expected.value, &got.value, is_fuzzy);
    if expected.len() == got.len() && expected.iter().zip(&got).all(is_same) {
        return Ok(());
    }
    let show = |samples: &[Sample]| {
        list(samples.iter().map(|Sample { labels, value }| match value {
            SampleValue::Float(value) => format!("{labels} {}", DisplayFloat(*value)),
            SampleValue::Histogram(histogram) => {
                format!("{labels} {histogram} (schema {}, counter reset hint {:?})", histogram.schema, histogram.counter_reset_hint)
            }
        }))
    };
    Err(Failure::Samples { expr: case.expr.clone(), time, expected: show(&expected), got: show(&got) })
}

fn parse(sample: &ExpectedSample) -> Result<Sample, QueryError> {
    let invalid = |text: &str, expected| QueryError::Expectation { text: text.to_owned(), expected };
    let labels = match sample.labels.trim() {
        "" => Labels::empty(),
        text => series_description(text).ok().filter(|series| series.values.is_empty()).ok_or_else(|| invalid(text, "a label set"))?.labels,
    };
    if sample.histogram.is_empty() {
        return Ok(Sample { labels, value: SampleValue::Float(sample.value) });
    }
    match series_description(&format!("{{}} {}", sample.histogram.trim()))?.values.as_slice() {
        [SequenceValue::Histogram { histogram, .. }] => Ok(Sample { labels, value: SampleValue::Histogram(Arc::clone(histogram)) }),
        _ => Err(invalid(&sample.histogram, "one histogram")),
    }
}

/// As in promtool, NaN is equal to nothing, and counter reset hints must agree.
fn is_equal(expected: &SampleValue, got: &SampleValue, is_fuzzy: bool) -> bool {
    let compacted = |histogram: &FloatHistogram| {
        let mut histogram = histogram.clone();
        histogram.compact(0);
        histogram
    };
    match (expected, got) {
        (SampleValue::Float(expected), SampleValue::Float(got)) => {
            expected == got || (is_fuzzy && [expected.next_down(), expected.next_up()].contains(got))
        }
        (SampleValue::Histogram(expected), SampleValue::Histogram(got)) => {
            expected.counter_reset_hint == got.counter_reset_hint && compacted(expected).equals(&compacted(got))
        }
        _ => false,
    }
}
