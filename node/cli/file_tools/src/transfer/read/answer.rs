//! Decodes the answers of the query API, and those of remote read that are not streamed.

use std::collections::BTreeMap;

use exchange::chunk::Samples;
use model::histogram::{CounterResetHint, Span};
use model::sample::{NORMAL_NAN_BITS, is_stale};
use model::{FloatHistogram, Labels, Sample, Timestamp};
use proto::remote_read::histogram::{Count, ResetHint, ZeroCount};
use proto::remote_read::{BucketSpan, Histogram, ReadResponse};
use serde::Deserialize;

use super::Found;
use super::histogram::{PrintedHistogram, rebuild};
use super::piece::Weighted;
use crate::transfer::{Series, TimeRange, labels_of};

/// A float in a string. Its NaN is the one that Prometheus scrapes, so that a sample which a sender has also written is no conflict.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Number(pub(super) f64);

impl TryFrom<String> for Number {
    type Error = std::num::ParseFloatError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(|value: f64| Self(if value.is_nan() { f64::from_bits(NORMAL_NAN_BITS) } else { value }))
    }
}

/// The field `data` of a query's response. Times are seconds.
#[derive(Debug, Deserialize)]
pub(super) struct Printed<T> {
    result: Vec<T>,
}

#[derive(Debug, Deserialize)]
pub(super) struct PrintedCount {
    metric: BTreeMap<String, String>,
    value: (f64, Number),
}

#[derive(Debug, Deserialize)]
pub(super) struct PrintedSeries {
    metric: BTreeMap<String, String>,
    values: Option<Vec<(f64, Number)>>,
    histograms: Option<Vec<(f64, PrintedHistogram)>>,
}

impl Printed<PrintedCount> {
    pub(super) fn counts(self) -> Vec<Weighted> {
        self.result.into_iter().map(|one| (labels_of(&one.metric), u64::from(one.value.1.0 as u32))).collect()
    }
}

/// The samples of a piece.
#[derive(Debug, Default)]
pub(super) struct Answer {
    pub(super) found: Vec<Found>,
    /// What `count_over_time` would say. It includes the samples outside the range, and no stale markers.
    pub(super) counted: u64,
}

impl Answer {
    pub(super) fn of_query(printed: Printed<PrintedSeries>, range: &TimeRange) -> Self {
        let time_ms = |seconds: f64| (seconds * 1e3).round() as Timestamp;
        let mut answer = Self::default();
        for PrintedSeries { metric, values, histograms } in printed.result {
            let floats: Vec<_> =
                values.into_iter().flatten().map(|(at, value)| Sample { timestamp_ms: time_ms(at), value: value.0 }).collect();
            let mut printed: Vec<_> = histograms.into_iter().flatten().map(|(at, histogram)| (time_ms(at), histogram)).collect();
            answer.counted += (floats.len() + printed.len()) as u64;
            printed.retain(|(time_ms, _)| range.contains(time_ms));
            let histograms = rebuild(&printed);
            let lost = printed.len() - histograms.len();
            answer.add(labels_of(&metric), Samples { floats, histograms }, lost, range);
        }
        answer
    }

    pub(super) fn of_remote_read(response: ReadResponse, range: &TimeRange) -> Self {
        let mut answer = Self::default();
        for series in response.results.into_iter().flat_map(|result| result.timeseries) {
            let floats: Vec<_> = series.samples.iter().map(|one| Sample { timestamp_ms: one.timestamp, value: one.value() }).collect();
            let mut histograms: Vec<_> = series.histograms.into_iter().map(|one| (one.timestamp, from_wire(one))).collect();
            let values = floats.iter().map(|sample| sample.value).chain(histograms.iter().map(|(_, histogram)| histogram.sum));
            answer.counted += values.filter(|value| !is_stale(*value)).count() as u64;
            let invalid = histograms.extract_if(.., |(_, histogram)| histogram.validate().is_err());
            let lost = invalid.filter(|(time_ms, _)| range.contains(time_ms)).count();
            let labels = Labels::from_pairs(series.labels.iter().map(|label| (label.name.as_str(), label.value.as_str())));
            answer.add(labels, Samples { floats, histograms }, lost, range);
        }
        answer
    }

    fn add(&mut self, labels: Labels, mut samples: Samples, lost_histograms: usize, range: &TimeRange) {
        if lost_histograms > 0 {
            self.found.push(Found::LostHistograms { labels: labels.clone(), samples: lost_histograms as u64 });
        }
        samples.retain(|time_ms| range.contains(&time_ms));
        if !samples.is_empty() {
            self.found.push(Found::Series(Series { labels, chunks: Series::sorted(samples).encode() }));
        }
    }

    pub(super) fn metrics(&self) -> impl Iterator<Item = &str> {
        self.found.iter().filter_map(|found| match found {
            Found::Series(Series { labels, .. }) | Found::LostHistograms { labels, .. } => Some(labels.metric_name()),
            Found::Counted(_) | Found::Doubt(_) => None,
        })
    }
}

pub(super) fn from_wire(wire: Histogram) -> FloatHistogram {
    let spans = |spans: &[BucketSpan]| spans.iter().map(|span| Span { offset: span.offset, length: span.length }).collect();
    let counts = |deltas: &[i64], floats: &[f64]| {
        let sums = deltas.iter().scan(0i64, |sum, delta| {
            *sum = sum.wrapping_add(*delta);
            Some(*sum as f64)
        });
        sums.chain(floats.iter().copied()).collect()
    };
    FloatHistogram {
        counter_reset_hint: match wire.reset_hint() {
            ResetHint::Unknown => CounterResetHint::Unknown,
            ResetHint::Yes => CounterResetHint::Reset,
            ResetHint::No => CounterResetHint::NotReset,
            ResetHint::Gauge => CounterResetHint::Gauge,
        },
        schema: wire.schema,
        zero_threshold: wire.zero_threshold(),
        zero_count: wire.zero_count.map_or(0.0, |count| match count {
            ZeroCount::ZeroCountInt(count) => count as f64,
            ZeroCount::ZeroCountFloat(count) => count,
        }),
        count: wire.count.map_or(0.0, |count| match count {
            Count::CountInt(count) => count as f64,
            Count::CountFloat(count) => count,
        }),
        sum: wire.sum(),
        positive_spans: spans(&wire.positive_spans),
        negative_spans: spans(&wire.negative_spans),
        positive_buckets: counts(&wire.positive_deltas, &wire.positive_counts),
        negative_buckets: counts(&wire.negative_deltas, &wire.negative_counts),
        custom_values: wire.custom_values.into(),
    }
}
