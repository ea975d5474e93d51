//! Parses a sample's line in two steps, so that a caller that recognizes the text of a series can skip the first.

use std::borrow::Cow;

use model::Timestamp;

use super::{Entry, MetricType, Parser, TextError};

/// Label names and values. Values may be empty.
pub type Pairs<'a> = Vec<(Cow<'a, str>, Cow<'a, str>)>;

/// The start of a line.
#[derive(Clone, Debug, PartialEq)]
pub enum Start<'a> {
    /// A whole line of metadata. It is never [`Entry::Sample`].
    Metadata(Entry<'a>),
    /// The series of a sample.
    Series {
        /// The labels with the metric name, sorted, and normalized as in [`super::TextSample::labels`]. A name may occur twice.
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

    /// Takes the place of parsing a line of metadata that is known to be valid. `metric_type` is what the line declares, if anything.
    ///
    /// # Errors
    /// The document has ended.
    #[inline]
    pub fn skip_metadata(&mut self, metric_type: Option<MetricType>) -> Result<(), TextError> {
        if let Some(metric_type) = metric_type {
            self.set_type(metric_type);
        }
        if self.is_after_eof { Err(TextError::AfterEof) } else { Ok(()) }
    }

    /// Parses what follows the first `series_bytes` of a sample's line. Allocates only for an exemplar or an error.
    ///
    /// # Errors
    /// The first thing that is wrong with that part of the line.
    #[inline]
    pub fn parse_reading<'a>(&mut self, line: &'a [u8], series_bytes: usize) -> Result<Reading<'a>, TextError> {
        if let Some(value) = line.get(series_bytes..).and_then(short_decimal).filter(|_| !self.is_after_eof) {
            return Ok(Reading { value, timestamp_ms: None, exemplar: None });
        }
        let mut cursor = self.cursor(line, series_bytes)?;
        self.reading(&mut cursor)
    }
}

/// Reads the usual end of a line: a space, and up to 15 digits with at most one point among them.
///
/// The digits and the power of ten are exact as floats, so their quotient is correctly rounded.
#[inline]
fn short_decimal(rest: &[u8]) -> Option<f64> {
    let text = rest.strip_prefix(b" ").filter(|text| text.len() <= 15 && text.first().is_some_and(u8::is_ascii_digit))?;
    let (mut digits, mut point) = (0i64, None);
    for (at, byte) in text.iter().enumerate() {
        match byte {
            b'0'..=b'9' => digits = digits * 10 + i64::from(byte - b'0'),
            b'.' if point.is_none() => point = Some(at),
            _ => return None,
        }
    }
    Some(point.map_or(digits as f64, |at| digits as f64 / 10i64.pow((text.len() - at - 1) as u32) as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_short_decimal_has_the_bits_of_the_general_parser(text in "[0-9]{1,10}[.e]?[0-9]{0,8}") {
            let expected = text.parse().ok().filter(|_| text.len() <= 15 && !text.contains('e'));
            assert_eq!(short_decimal(format!(" {text}").as_bytes()).map(f64::to_bits), expected.map(f64::to_bits));
        }
    }
}
