//! The results of queries, and their comparison.

use std::collections::{BTreeMap, BTreeSet};

use model::time::format_time;
use model::{FloatHistogram, Labels, Timestamp};
use promql::{SampleValue, Value};
use serde::Deserialize;

use crate::transfer::labels_of;

/// The servers add up series in different orders, which changes the last digits.
const RELATIVE_ERROR_MAX: f64 = 1e-9;

/// The numbers of a float or of a histogram.
type Numbers = Vec<f64>;

#[derive(Clone, Debug)]
pub(super) enum Answer {
    /// A scalar has no labels.
    Points(BTreeMap<Labels, BTreeMap<Timestamp, Numbers>>),
    /// The server's message.
    Refused(String),
}

/// The field `data` of a query's response.
#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
pub(super) enum ApiResult {
    Vector(Vec<ApiSeries>),
    Matrix(Vec<ApiSeries>),
    Scalar(ApiPoint),
    String(ApiPoint),
}

#[derive(Deserialize)]
pub(super) struct ApiSeries {
    metric: BTreeMap<String, String>,
    #[serde(alias = "histogram")]
    value: Option<ApiPoint>,
    #[serde(default)]
    values: Vec<ApiPoint>,
    #[serde(default)]
    histograms: Vec<ApiPoint>,
}

/// A time in seconds, and a value.
#[derive(Deserialize)]
pub(super) struct ApiPoint(f64, serde_json::Value);

fn numbers_of(value: &serde_json::Value) -> Numbers {
    match value {
        serde_json::Value::String(text) => text.parse().map_or_else(|_| text.bytes().map(f64::from).collect(), |number| vec![number]),
        serde_json::Value::Array(items) => items.iter().flat_map(numbers_of).collect(),
        serde_json::Value::Object(_) => ["count", "sum", "buckets"].iter().flat_map(|name| numbers_of(&value[name])).collect(),
        other => other.as_f64().into_iter().collect(),
    }
}

fn numbers_of_histogram(histogram: &FloatHistogram) -> Numbers {
    let mut json = Vec::new();
    histogram.write_json(&mut json);
    numbers_of(&serde_json::from_slice(&json).unwrap_or_default())
}

impl From<ApiResult> for Answer {
    fn from(result: ApiResult) -> Self {
        let point = |point: ApiPoint| ((point.0 * 1e3).round() as Timestamp, numbers_of(&point.1));
        let series =
            |one: ApiSeries| (labels_of(&one.metric), one.value.into_iter().chain(one.values).chain(one.histograms).map(point).collect());
        Self::Points(match result {
            ApiResult::Vector(all) | ApiResult::Matrix(all) => all.into_iter().map(series).collect(),
            ApiResult::Scalar(only) | ApiResult::String(only) => [(Labels::empty(), [point(only)].into())].into(),
        })
    }
}

impl From<Value> for Answer {
    fn from(value: Value) -> Self {
        let mut all = BTreeMap::<Labels, BTreeMap<Timestamp, Numbers>>::new();
        let mut add = |labels: &Labels, time_ms, numbers| drop(all.entry(labels.clone()).or_default().insert(time_ms, numbers));
        match value {
            Value::Scalar { timestamp_ms, value } => add(&Labels::empty(), timestamp_ms, vec![value]),
            Value::String { timestamp_ms, value } => {
                add(&Labels::empty(), timestamp_ms, numbers_of(&String::from_utf8_lossy(&value).into()))
            }
            Value::Vector { timestamp_ms, samples } => samples.iter().for_each(|sample| match &sample.value {
                SampleValue::Float(value) => add(&sample.labels, timestamp_ms, vec![*value]),
                SampleValue::Histogram(histogram) => add(&sample.labels, timestamp_ms, numbers_of_histogram(histogram)),
            }),
            Value::Matrix(all) => {
                for series in &all {
                    series.points.iter().for_each(|point| add(&series.labels, point.0, vec![point.1]));
                    series.histograms.iter().for_each(|point| add(&series.labels, point.0, numbers_of_histogram(&point.1)));
                }
            }
        }
        Self::Points(all)
    }
}

fn are_equal(left: &[f64], right: &[f64]) -> bool {
    let is_close = |a: f64, b: f64| (a - b).is_finite() && (a - b).abs() <= RELATIVE_ERROR_MAX * a.abs().max(b.abs());
    left.len() == right.len()
        && left.iter().zip(right).all(|pair| pair.0 == pair.1 || (pair.0.is_nan() && pair.1.is_nan()) || is_close(*pair.0, *pair.1))
}

fn describe(numbers: Option<&Numbers>) -> String {
    match numbers.map(Vec::as_slice) {
        None => "missing".to_owned(),
        Some([value]) => value.to_string(),
        Some(several) => format!("{several:?}"),
    }
}

impl Answer {
    pub(super) fn is_empty(&self) -> bool {
        !matches!(self, Self::Points(series) if !series.is_empty())
    }

    /// Describes the first difference from `other`. With `has_ties`, the query may choose any of several series with one value.
    pub(super) fn difference(&self, other: &Self, has_ties: bool) -> Option<String> {
        let (own, others) = match (self, other) {
            (Self::Points(own), Self::Points(others)) => (own, others),
            (Self::Refused(_), Self::Refused(_)) => return None,
            (Self::Refused(message), _) => return Some(format!("an error ({message}) against a result")),
            (_, Self::Refused(message)) => return Some(format!("a result against an error ({message})")),
        };
        if has_ties && are_equal(&sorted_values(own), &sorted_values(others)) {
            return None;
        }
        own.keys().chain(others.keys()).find_map(|labels| {
            let times: BTreeSet<&Timestamp> =
                [own, others].into_iter().filter_map(|all| all.get(labels)).flat_map(BTreeMap::keys).collect();
            times.into_iter().find_map(|time_ms| {
                let [left, right] = [own, others].map(|all| all.get(labels)?.get(time_ms));
                let is_same = left.zip(right).is_some_and(|both| are_equal(both.0, both.1));
                (!is_same).then(|| format!("{labels} at {} is {} against {}", format_time(*time_ms), describe(left), describe(right)))
            })
        })
    }
}

/// Returns the numbers of each step in ascending order, and one step after another.
fn sorted_values(all: &BTreeMap<Labels, BTreeMap<Timestamp, Numbers>>) -> Numbers {
    let mut steps = BTreeMap::<Timestamp, Numbers>::new();
    for (time_ms, numbers) in all.values().flatten() {
        steps.entry(*time_ms).or_default().extend(numbers);
    }
    steps.values_mut().for_each(|numbers| numbers.sort_by(f64::total_cmp));
    steps.into_values().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(samples: &str) -> Answer {
        let sample = |text: &str| format!(r#"{{"metric":{{"a":"{}"}},"value":[1.5,"{}"]}}"#, &text[..1], &text[2..]);
        let result = samples.split(' ').map(sample).collect::<Vec<_>>().join(",");
        serde_json::from_str::<ApiResult>(&format!(r#"{{"resultType":"vector","result":[{result}]}}"#)).unwrap().into()
    }

    #[test]
    fn only_the_last_digits_and_the_choice_among_ties_may_differ() {
        let expected = vector("x=0.3 y=NaN z=+Inf");
        assert_eq!(expected.difference(&vector("z=+Inf x=0.30000000000000004 y=NaN"), false), None);
        for other in ["x=0.3000001 y=NaN z=+Inf", "x=0.3 y=0 z=+Inf", "x=0.3 y=NaN z=1e308", "x=0.3 y=NaN", "x=0.3 y=NaN z=+Inf w=1"] {
            assert!([false, true].iter().all(|has_ties| expected.difference(&vector(other), *has_ties).is_some()), "{other}");
        }
        assert_eq!([false, true].map(|has_ties| vector("x=1").difference(&vector("y=1"), has_ties).is_some()), [true, false]);
        assert!(expected.difference(&Answer::Refused("no".to_owned()), false).unwrap().contains("(no)"));
    }
}
