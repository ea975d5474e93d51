//! The series that each shape of point stands for.

use super::series::{Base, Member};
use super::{MESSAGE_BYTES, Translator};
use crate::decode::wire::Wire;
use crate::otlp::read::{DELTA, Metric, Point, Shape};
use crate::otlp::{Invalid, Stop, buckets};
use meta::otlp::Delta;
use model::histogram::{CounterResetHint, FloatHistogram};
use model::sample::{mark_delta, stale_nan};
use std::sync::Arc;
use tsdb::record::{Record, Value};

/// The buckets of a series that takes all exemplars of its point.
const ALL_BUCKETS: Option<(usize, usize)> = Some((0, usize::MAX));
/// Examples of the series that a point without a recorded value may not name.
const SUM: &[Member] = &[Member::Sum];
const COUNT: &[Member] = &[Member::Count];
/// The default bounds of the Prometheus and OpenTelemetry clients, since relabeling may keep only some buckets.
#[rustfmt::skip]
const BUCKETS: &[Member] = {
    use Member::Bucket as B;
    &[
        B(f64::INFINITY), B(0.0), B(0.005), B(0.01), B(0.025), B(0.05), B(0.075), B(0.1), B(0.25), B(0.5), B(0.75), B(1.0), B(2.5),
        B(5.0), B(7.5), B(10.0), B(25.0), B(50.0), B(75.0), B(100.0), B(250.0), B(500.0), B(750.0), B(1000.0), B(2500.0),
        B(5000.0), B(7500.0), B(10000.0),
    ]
};
const QUANTILES: &[Member] = {
    use Member::Quantile;
    &[Quantile(0.5), Quantile(0.75), Quantile(0.9), Quantile(0.95), Quantile(0.99), Quantile(0.999), Quantile(1.0), Quantile(0.0)]
};

impl<'b> Translator<'_, '_, 'b> {
    pub(super) fn point(&mut self, wire: Wire<'b>, metric: &Metric<'b>, family: usize, metric_hash: u128) -> Result<(), Stop> {
        let shape = metric.shape;
        let mut point = Point::read(wire, shape, metric_hash, &mut self.lists)?;
        if self.is_delta_counter(metric) && !point.is_stale {
            let start_ms = Some(point.start_ms).filter(|start_ms| (1..point.timestamp_ms).contains(start_ms));
            point.start_ms = match self.how.settings.delta {
                Delta::Auto => mark_delta(start_ms.unwrap_or(0)),
                Delta::Store | Delta::Counter => start_ms.ok_or(Invalid::DeltaStart)?,
            };
        }
        let base = Base { hash: self.sink.hash(&self.lists.identity), family, point: Some((wire, shape.attributes_field())) };
        self.has_base = false;
        let is_native = shape == Shape::Exponential || (shape == Shape::Histogram && self.how.settings.convert_histograms_to_nhcb);
        self.exemplars.clear();
        if let Some(field) = shape.exemplars_field().filter(|_| point.has_exemplars) {
            let dropped = self.exemplars.read(wire, field, if is_native { &[] } else { &self.lists.bounds })?;
            self.sink.drop_exemplars(dropped);
            self.spend(self.exemplars.bytes() + dropped as usize * MESSAGE_BYTES)?;
        }
        match shape {
            _ if is_native => self.native_histogram(&base, &point, metric)?,
            Shape::Histogram | Shape::Exponential => self.classic_histogram(&base, &point)?,
            Shape::Summary => self.summary(&base, &point)?,
            Shape::Gauge | Shape::Sum => {
                // A gauge does not count from a start, and is stored more compactly without one.
                if !metric.is_monotonic && metric.temporality != DELTA {
                    point.start_ms = 0;
                }
                let value = point.value.or(point.is_stale.then_some(0.0)).ok_or(Invalid::NoValue)?;
                self.add(&base, Member::Plain, float(&point, value), ALL_BUCKETS)?;
            }
        }
        let time_ms = point.timestamp_ms;
        if point.is_stale {
            self.end(&base, time_ms, unnamed_series(&point, shape, is_native), is_native)?;
        }
        if self.how.accepted_ms.contains(&time_ms) {
            let (first_ms, last_ms) = self.context.times_ms.unwrap_or((time_ms, time_ms));
            self.context.times_ms = Some((first_ms.min(time_ms), last_ms.max(time_ms)));
        } else if (self.how.backlog_from_ms..*self.how.accepted_ms.start()).contains(&time_ms) {
            let first_ms = self.context.backlog_ms.entry(time_ms / self.how.target_info_step_ms.max(1)).or_insert(time_ms);
            *first_ms = time_ms.min(*first_ms);
        }
        Ok(())
    }

    fn classic_histogram(&mut self, base: &Base<'b>, point: &Point<'b>) -> Result<(), Stop> {
        if let Some(sum) = point.value {
            self.add(base, Member::Sum, float(point, sum), None)?;
        }
        self.add(base, Member::Count, float(point, point.count as f64), None)?;
        let (mut buckets, mut below) = (0, 0u64);
        while let Some(&bound) = self.lists.bounds.get(buckets)
            && let Some(count) = self.lists.counts.get(buckets).copied().or(point.is_stale.then_some(0))
            && bound != f64::INFINITY
        {
            below = below.saturating_add(count);
            self.add(base, Member::Bucket(bound), float(point, below as f64), Some((buckets, buckets)))?;
            buckets += 1;
        }
        self.add(base, Member::Bucket(f64::INFINITY), float(point, point.count as f64), Some((buckets, usize::MAX)))
    }

    fn summary(&mut self, base: &Base<'b>, point: &Point<'b>) -> Result<(), Stop> {
        self.add(base, Member::Sum, float(point, point.value.unwrap_or(0.0)), None)?;
        self.add(base, Member::Count, float(point, point.count as f64), None)?;
        for at in 0..self.lists.quantiles.len() {
            let (quantile, value) = self.lists.quantiles[at];
            self.add(base, Member::Quantile(quantile), Record { start_ms: 0, ..float(point, value) }, None)?;
        }
        Ok(())
    }

    fn native_histogram(&mut self, base: &Base<'b>, point: &Point<'b>, metric: &Metric<'b>) -> Result<(), Stop> {
        let is_gauge = metric.temporality == DELTA && !self.is_delta_counter(metric);
        let histogram = Arc::make_mut(&mut self.histogram);
        histogram.counter_reset_hint = if is_gauge { CounterResetHint::Gauge } else { CounterResetHint::Unknown };
        match metric.shape {
            _ if point.is_stale => *histogram = FloatHistogram::stale(),
            Shape::Exponential => buckets::exponential(histogram, point)?,
            _ => buckets::custom(histogram, point, &self.lists)?,
        }
        self.spend(self.histogram.size())?;
        let value = Value::Histogram(Arc::clone(&self.histogram));
        self.add(base, Member::Plain, Record { timestamp_ms: point.timestamp_ms, start_ms: point.start_ms, value }, ALL_BUCKETS)
    }
}

/// The kinds of series that a point without a recorded value may have had, beside those that it names. Its bounds or quantiles need not
/// be those of the earlier points.
fn unnamed_series(point: &Point<'_>, shape: Shape, is_native: bool) -> &'static [&'static [Member]] {
    match shape {
        // The Collector ends a scraped histogram with custom buckets by an exponential point, although it had explicit bounds.
        _ if is_native => &[BUCKETS, COUNT, SUM],
        Shape::Histogram | Shape::Exponential if point.value.is_none() => &[SUM, BUCKETS],
        Shape::Histogram | Shape::Exponential => &[BUCKETS],
        Shape::Summary => &[QUANTILES],
        Shape::Gauge | Shape::Sum => &[],
    }
}

/// A float sample of `point`, or the stale marker if the point has no recorded value.
#[inline]
fn float(point: &Point<'_>, value: f64) -> Record {
    let value = Value::Float(if point.is_stale { stale_nan() } else { value });
    Record { timestamp_ms: point.timestamp_ms, start_ms: point.start_ms, value }
}
