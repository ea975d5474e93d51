//! The Prometheus text format and OpenMetrics.

mod cursor;
mod parse;
mod write;

pub use parse::{Entry, Exemplar, MetricType, Pairs, Parser, Reading, Start, TextError, TextSample};
pub use write::{EOF_LINE, float_label, write_sample, write_series, write_type, write_value};

/// One of the two text formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The Prometheus text format, whose timestamps are milliseconds.
    Prometheus,
    /// OpenMetrics, whose timestamps are seconds.
    OpenMetrics,
}
