//! The series of a test, and queries over them.

use super::failure::{Failure, QueryError};
use super::file::Test;
use super::refusal::Refusal;
use alerting::rules::{Sample, SampleValue};
use base::config::QueryFeatures;
use model::Labels;
use model::histogram::CounterResetHint;
use promql::ast::Expr;
use promql::budget::BYTES_MAX_DEFAULT;
use promql::{
    Budget, HistogramSample, Plan, QueryParams, RawSeries, Select, SequenceValue, SeriesSet, SeriesSource, SourceError, Thin, Value,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Samples of the input series of one test, and of one query.
const SAMPLES_MAX: usize = 50_000_000;

pub(super) struct Store<'a> {
    test: &'a Test,
    features: QueryFeatures,
    subquery_step_ms: i64,
    /// The values of the input series that are not yet visible.
    input: BTreeMap<Labels, std::vec::IntoIter<SequenceValue>>,
    /// How many values of each input series are visible.
    loaded: usize,
    series: Series,
}

#[derive(Default)]
struct Series(BTreeMap<Labels, RawSeries>);

impl<'a> Store<'a> {
    pub(super) fn new(test: &'a Test, subquery_step_ms: i64, features: QueryFeatures) -> Result<Self, Failure> {
        let (mut input, mut samples) = (BTreeMap::new(), 0);
        for series in &test.input_series {
            let text = format!("{} {}", series.series.trim(), series.values.trim());
            let description =
                promql::series_description(&text).map_err(|errors| Failure::Series { series: series.series.clone(), errors })?;
            samples += description.values.len();
            if samples > SAMPLES_MAX {
                return Err(Failure::TooManySamples { samples_max: SAMPLES_MAX });
            }
            input.insert(description.labels, description.values.into_iter());
        }
        Ok(Self { test, features, subquery_step_ms, input, loaded: 0, series: Series::default() })
    }

    /// Makes the input up to `elapsed_ms` after the start visible.
    pub(super) fn load_until(&mut self, elapsed_ms: i64) {
        let due = (elapsed_ms / self.test.interval_ms) as usize + 1;
        for (labels, values) in &mut self.input {
            for (index, value) in (self.loaded..due).zip(values) {
                let value = match value {
                    SequenceValue::Omitted => continue,
                    SequenceValue::Float(value) => SampleValue::Float(value),
                    SequenceValue::Histogram { histogram, .. } => SampleValue::Histogram(histogram),
                };
                // Rules have written only earlier times.
                let _ =
                    self.series.append(self.test.start_ms + index as i64 * self.test.interval_ms, Sample { labels: labels.clone(), value });
            }
        }
        self.loaded = due;
    }

    pub(super) fn append(&mut self, time_ms: i64, sample: Sample) -> Result<(), Refusal> {
        self.series.append(time_ms, sample)
    }

    pub(super) fn parse(&self, text: &str) -> Result<Expr, QueryError> {
        Ok(promql::parse_with(text, self.features.parser_options())?)
    }

    pub(super) fn query(&self, text: &str, time_ms: i64) -> Result<Vec<Sample>, QueryError> {
        self.evaluate(&self.parse(text)?, text, time_ms)
    }

    pub(super) fn evaluate(&self, expr: &Expr, text: &str, time_ms: i64) -> Result<Vec<Sample>, QueryError> {
        let params = QueryParams {
            subquery_step_ms: self.subquery_step_ms,
            delayed_name_removal: self.features.delayed_name_removal,
            type_and_unit_labels: self.features.type_and_unit_labels,
            ..QueryParams::instant(time_ms)
        };
        let convert = |sample: promql::VectorSample| match sample.value {
            promql::SampleValue::Float(value) => Sample { labels: sample.labels, value: SampleValue::Float(value) },
            promql::SampleValue::Histogram(histogram) => Sample { labels: sample.labels, value: SampleValue::Histogram(histogram) },
        };
        match Plan::new(expr, params)?.evaluate(text, &self.series, &Budget::new(SAMPLES_MAX as u64, BYTES_MAX_DEFAULT))?.value {
            Value::Vector { samples, .. } => Ok(samples.into_iter().map(convert).collect()),
            Value::Scalar { value, .. } => Ok(vec![Sample { labels: Labels::empty(), value: SampleValue::Float(value) }]),
            Value::String { .. } | Value::Matrix(_) => Err(QueryError::ResultType),
        }
    }
}

impl Series {
    /// Refuses a sample unless it is the newest of its series or repeats that, and sets counter reset hints, as Prometheus's storage does.
    fn append(&mut self, time_ms: i64, Sample { labels, value }: Sample) -> Result<(), Refusal> {
        let series = self.0.entry(labels).or_insert_with_key(|labels| RawSeries { labels: labels.clone(), ..RawSeries::default() });
        let (last_float_ms, last_histogram) = (series.timestamps.last().copied(), series.histograms.last());
        let newest_ms = last_float_ms.max(last_histogram.map(|last| last.timestamp_ms));
        if newest_ms > Some(time_ms) {
            return Err(Refusal::OutOfOrder);
        }
        if newest_ms == Some(time_ms) {
            let is_same = match &value {
                SampleValue::Float(value) => {
                    last_float_ms == newest_ms && series.values.last().is_some_and(|last| last.to_bits() == value.to_bits())
                }
                SampleValue::Histogram(value) => {
                    last_histogram.is_some_and(|last| last.timestamp_ms == time_ms && last.histogram.equals(value))
                }
            };
            return if is_same { Ok(()) } else { Err(Refusal::Duplicate) };
        }
        match value {
            SampleValue::Float(value) => {
                series.timestamps.push(time_ms);
                series.values.push(value);
            }
            SampleValue::Histogram(mut histogram) => {
                if histogram.counter_reset_hint != CounterResetHint::Gauge {
                    let previous = last_histogram.filter(|last| Some(last.timestamp_ms) > last_float_ms);
                    let continues = previous.is_some_and(|previous| promql::script::is_continued(&previous.histogram, &histogram));
                    Arc::make_mut(&mut histogram).counter_reset_hint =
                        if continues { CounterResetHint::NotReset } else { CounterResetHint::Unknown };
                }
                series.histograms.push(HistogramSample { timestamp_ms: time_ms, start_ms: 0, histogram });
            }
        }
        Ok(())
    }
}

impl SeriesSource for Series {
    fn select(&self, select: &Select, _: Option<Thin<'_>>) -> Result<SeriesSet, SourceError> {
        let matching =
            self.0.values().filter(|series| select.matches(&series.labels) && series.has_samples_between(select.start_ms, select.end_ms));
        let windows = matching.map(|series| series.view().between(select.start_ms, select.end_ms));
        Ok(SeriesSet { series: windows.map(|view| Arc::new(if select.newest_only { view.newest() } else { view }.to_raw())).collect() })
    }
}
