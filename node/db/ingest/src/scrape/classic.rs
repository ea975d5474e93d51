//! Converts a classic histogram to a native histogram with custom buckets.

use super::BodyError;
use super::sink::{EXEMPLARS_MAX, Exposed};
use crate::decode::{BUCKETS_MAX, WireHistogram};
use exchange::text::Exemplar;
use model::histogram::{CUSTOM_BUCKETS_SCHEMA, FloatHistogram, Span};

/// Labels of an exemplar beyond which they have more characters than a shard takes.
const EXEMPLAR_LABELS_MAX: usize = 128;

/// One of the series of a classic histogram.
#[derive(Clone, Copy, Debug)]
pub(super) enum Member {
    Count,
    Sum,
    /// With its upper bound.
    Bucket(f64),
}

/// The samples of one classic histogram, in any order.
#[derive(Debug, Default)]
pub(super) struct Classic<'a> {
    /// Upper bounds and cumulative counts.
    buckets: Vec<(f64, f64)>,
    count: Option<f64>,
    sum: f64,
    exemplars: Vec<Exemplar<'a>>,
}

impl<'a> Classic<'a> {
    pub(super) fn add(&mut self, member: Member, value: f64, exemplar: Option<&Exemplar<'a>>) -> Result<(), BodyError> {
        match member {
            Member::Count => self.count = Some(value),
            Member::Sum => self.sum = value,
            // Adding zero makes both zeroes one bound.
            Member::Bucket(bound) => self.buckets.push((bound + 0.0, value)),
        }
        let has_room = self.exemplars.len() < EXEMPLARS_MAX;
        self.exemplars.extend(exemplar.filter(|exemplar| has_room && exemplar.labels.len() <= EXEMPLAR_LABELS_MAX).cloned());
        // Each bucket is stored with its bound.
        BodyError::check(self.buckets.len(), BUCKETS_MAX / 2, "buckets in a classic histogram that is converted")
    }

    /// Returns `None` if the counts contradict each other. Prometheus skips such a histogram too.
    pub(super) fn convert(self) -> Option<(Exposed, Vec<Exemplar<'a>>)> {
        let Self { mut buckets, count, sum, exemplars } = self;
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        buckets.dedup_by_key(|(bound, _)| *bound);
        let count = count.or(buckets.last().map(|(_, count)| *count)).unwrap_or(0.0);
        if buckets.pop_if(|(bound, _)| *bound == f64::INFINITY).is_some_and(|(_, all)| all != count) || count.is_nan() {
            return None;
        }
        let cumulative = buckets.iter().map(|(_, count)| *count).chain([count]);
        let counts: Vec<f64> = cumulative.scan(0.0, |below, count| Some(count - std::mem::replace(below, count))).collect();
        let are_integers = counts.iter().all(|count| count.fract() == 0.0);
        let mut histogram = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            count,
            sum,
            positive_spans: vec![Span { offset: 0, length: counts.len() as u32 }],
            positive_buckets: counts,
            custom_values: buckets.iter().map(|(bound, _)| *bound).collect(),
            ..FloatHistogram::default()
        };
        histogram.validate().ok()?;
        // Prometheus's layout, which decides what the bucket limit counts.
        histogram.compact(if are_integers { 2 } else { 0 });
        Some((Exposed::Histogram(Box::new(WireHistogram { histogram, ..WireHistogram::default() })), exemplars))
    }
}
