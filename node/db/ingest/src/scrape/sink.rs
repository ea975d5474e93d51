//! What the readers of the formats hand their samples to.

use super::BodyError;
use crate::decode::WireHistogram;
use exchange::text::{Exemplar, MetricType};
use model::Timestamp;
use tsdb::metadata::MetricKind;

/// Exemplars of one histogram that are read.
pub(super) const EXEMPLARS_MAX: usize = 256;

/// The value of a sample as it is exposed.
#[derive(Debug)]
pub(super) enum Exposed {
    Float(f64),
    /// Not validated yet.
    Histogram(Box<WireHistogram>),
}

/// A sample without its series.
#[derive(Debug)]
pub(super) struct Point<'a> {
    pub(super) value: Exposed,
    pub(super) timestamp_ms: Option<Timestamp>,
    pub(super) exemplars: &'a [Exemplar<'a>],
}

/// One piece of the metadata of a family.
#[derive(Clone, Copy, Debug)]
pub(super) enum Description<'a> {
    Kind(MetricKind),
    Help(&'a str),
    Unit(&'a str),
}

/// A valid line of metadata in a text format.
#[derive(Clone, Copy, Debug)]
pub(super) struct MetadataLine {
    /// A hash of the format and the text.
    pub(super) hash: u64,
    /// The type that it declares.
    pub(super) metric_type: Option<MetricType>,
}

/// Takes the contents of a body. A series has a *key*, a hash of everything in the body that its labels depend on, and a number.
pub(super) trait Sink {
    /// The length of the text of the series that probably comes next.
    fn expected_bytes(&self) -> usize;

    /// Returns the number of a known series.
    fn find(&mut self, key: u64) -> Option<usize>;

    /// Returns the number of a series that was not found. `labels` are sorted, and `text_bytes` is 0 for a series without text.
    fn learn(&mut self, key: u64, text_bytes: usize, labels: &[(&str, &str)]) -> Result<usize, BodyError>;

    /// Takes a sample.
    fn add(&mut self, series: usize, point: Point<'_>) -> Result<(), BodyError>;

    /// Takes metadata.
    fn describe(&mut self, family: &str, description: Description<'_>);

    /// Takes the line that the last description came from.
    fn describe_line(&mut self, _line: MetadataLine) {}

    /// Takes the place of all descriptions if the body has the same lines of metadata as the previous one.
    fn repeat_descriptions(&mut self) {}
}
