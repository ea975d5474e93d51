//! Parses a sample's line in two steps, so that a caller that recognizes the text of a series can skip the first.

use std::borrow::Cow;

use model::Timestamp;

use super::{Entry, Parser, TextError};

/// Label names and values. Values may be empty.
pub type Pairs<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// The start of a line.
#[derive(Clone, Debug, PartialEq)]
pub enum Start<'a> {
    /// A whole line of metadata. It is never [`Entry::Sample`].
    Metadata(Entry<'a>),
    /// The series of a sample.
    Series {
        /// The labels with the metric name, sorted, and normalized as in [`super::TextSample::labels`].
        labels: Pairs<'a>,
        /// The bytes of the line up to the end of the series.
        bytes: usize,
    },
}

/// What follows the series in a sample's line.
#[derive(Clone, Debug, PartialEq)]
pub struct Reading<'a> {
    /// The value.
    pub value: f64,
    /// The timestamp, if the line has one.
    pub timestamp_ms: Option<Timestamp>,
    /// The exemplar, if the line has one.
    pub exemplar: Option<Exemplar<'a>>,
}

/// An exemplar.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar<'a> {
    /// The labels, in the order of the input.
    pub labels: Pairs<'a>,
    /// The value.
    pub value: f64,
    /// The timestamp, if it has one.
    pub timestamp_ms: Option<Timestamp>,
}

impl Parser {
    /// As [`Parser::parse_line`], but stops after the series of a sample. [`Parser::parse_reading`] parses the rest.
    ///
    /// # Errors
    /// The first thing that is wrong with that part of the line.
    pub fn parse_start<'a>(&mut self, line: &'a [u8]) -> Result<Option<Start<'a>>, TextError> {
        let mut cursor = self.cursor(line, 0)?;
        if cursor.allows_blanks && cursor.is_at_end() {
            return Ok(None);
        }
        if cursor.accept(b'#') {
            return Ok(self.comment(&mut cursor)?.map(Start::Metadata));
        }
        Ok(Some(Start::Series { labels: self.pairs(&mut cursor)?, bytes: cursor.position() }))
    }

    /// Parses what follows the first `series_bytes` of a sample's line. Allocates only for an exemplar or an error.
    ///
    /// # Errors
    /// The first thing that is wrong with that part of the line.
    #[inline]
    pub fn parse_reading<'a>(&mut self, line: &'a [u8], series_bytes: usize) -> Result<Reading<'a>, TextError> {
        let mut cursor = self.cursor(line, series_bytes)?;
        self.reading(&mut cursor)
    }
}
