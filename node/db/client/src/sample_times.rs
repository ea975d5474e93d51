//! Reads when series have samples, without keeping their values.

use crate::query::{Querier, QueryFailure, QueryScope};
use model::sample::is_stale;
use model::{Labels, Matcher, Timestamp};
use parking_lot::Mutex;
use promql::RawSeries;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The time of a stored sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SampleTime {
    /// Its timestamp.
    pub time_ms: Timestamp,
    /// Whether it is a stale marker.
    pub is_stale: bool,
}

impl SampleTime {
    /// Returns the floats of a series in order, and then its histograms.
    pub fn all_of(series: &RawSeries) -> impl Iterator<Item = Self> {
        let floats =
            series.timestamps.iter().zip(&series.values).map(|(time_ms, value)| Self { time_ms: *time_ms, is_stale: is_stale(*value) });
        floats.chain(series.histograms.iter().map(|one| Self { time_ms: one.timestamp_ms, is_stale: one.histogram.is_stale() }))
    }
}

/// Joins the parts of each series.
struct Collector<S, F> {
    state: S,
    add: F,
    labels: Labels,
    samples: Vec<SampleTime>,
}

impl<S, F: FnMut(&mut S, &Labels, &[SampleTime])> Collector<S, F> {
    fn add_part(&mut self, part: &RawSeries) {
        if part.labels != self.labels {
            self.end_series();
            self.labels = part.labels.clone();
        }
        self.samples.extend(SampleTime::all_of(part));
    }

    fn end_series(&mut self) {
        self.samples.sort_unstable();
        if !self.samples.is_empty() {
            (self.add)(&mut self.state, &self.labels, &self.samples);
        }
        self.samples.clear();
    }
}

/// Passes each series of a [scan](Querier::scan) to `add` once, with its samples in order, and returns the final `state`.
///
/// # Errors
/// The scan fails.
pub async fn fold<S: Clone + Send + 'static>(
    querier: &dyn Querier,
    scope: &QueryScope,
    matchers: Vec<Matcher>,
    range: RangeInclusive<Timestamp>,
    state: S,
    add: impl FnMut(&mut S, &Labels, &[SampleTime]) + Send + 'static,
) -> Result<S, QueryFailure> {
    let collector = Arc::new(Mutex::new(Collector { state: state.clone(), add, labels: Labels::empty(), samples: Vec::new() }));
    let visitor = Arc::clone(&collector);
    querier.scan(scope, matchers, range, Arc::new(move |part| visitor.lock().add_part(&part))).await?;
    let mut collector = collector.lock();
    collector.end_series();
    Ok(std::mem::replace(&mut collector.state, state))
}
