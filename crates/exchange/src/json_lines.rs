//! The JSON lines that VictoriaMetrics imports and exports. Each line holds samples of one series:
//!
//! ```text
//! {"metric":{"__name__":"up","job":"node"},"values":[1,0],"timestamps":[1760000000000,1760000015000]}
//! ```
//!
//! A value is a number, a quoted number or `null`, which is the stale marker. `NaN` and infinities are read with or without quotes.
//! Unquoted ones are not JSON, but `vmctl` writes them. Use [`crate::lines::LineSplitter`] to read a stream.

use std::borrow::Cow;

use model::number::write_float;
use model::sample::{NORMAL_NAN_BITS, is_stale, stale_nan};
use model::{Labels, Sample};

use crate::frame::LABELS_MAX;

/// The content of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The labels, without those that have an empty value. They are not validated.
    pub labels: Labels,
    /// The samples in the order of the line, which need not be the order of time.
    pub samples: Vec<Sample>,
}

/// Why a line cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonLineError {
    /// The line is not of the expected form.
    #[error("expected {expected} at column {column}")]
    Syntax {
        /// The position in bytes, from 1.
        column: usize,
        /// What should be there.
        expected: &'static str,
    },
    /// One of the three fields is absent.
    #[error("the field \"{field}\" is missing")]
    Missing {
        /// The name of the field.
        field: &'static str,
    },
    /// The two arrays differ in length.
    #[error("there are {values} values and {timestamps} timestamps")]
    LengthMismatch {
        /// The number of values.
        values: usize,
        /// The number of timestamps.
        timestamps: usize,
    },
    /// A label name occurs twice.
    #[error("the label {name:?} occurs twice")]
    DuplicateLabel {
        /// The first 100 characters of the name.
        name: String,
    },
    /// There are more than [`LABELS_MAX`] labels.
    #[error("the series has more than {LABELS_MAX} labels")]
    TooManyLabels,
}

/// Timestamps that were most likely written in seconds. As milliseconds they are in 1970 to 1973.
pub const SECONDS: std::ops::Range<i64> = 100_000_000..100_000_000_000;

/// Parses one line. Returns `None` if it is blank. Unknown fields are ignored. Memory is at most 16 times the length of the line.
///
/// # Errors
/// The first thing that is wrong with the line.
pub fn parse_line(line: &[u8]) -> Result<Option<Line>, JsonLineError> {
    let text = std::str::from_utf8(line).map_err(|error| JsonLineError::Syntax { column: error.valid_up_to() + 1, expected: "UTF-8" })?;
    let mut parser = Parser { text, position: 0 };
    if parser.peek().is_none() {
        return Ok(None);
    }
    let (mut labels, mut values, mut timestamps) = (None, None, None);
    parser.object(|parser, key| {
        match &*key {
            "metric" if labels.is_none() => labels = Some(parser.labels()?),
            "values" if values.is_none() => values = Some(parser.array(Parser::value)?),
            "timestamps" if timestamps.is_none() => timestamps = Some(parser.array(Parser::timestamp)?),
            "metric" | "values" | "timestamps" => return Err(parser.error("each field only once")),
            _ => parser.skip_value()?,
        }
        Ok(())
    })?;
    if parser.peek().is_some() {
        return Err(parser.error("the end of the line"));
    }
    let labels = labels.ok_or(JsonLineError::Missing { field: "metric" })?;
    let values = values.ok_or(JsonLineError::Missing { field: "values" })?;
    let timestamps = timestamps.ok_or(JsonLineError::Missing { field: "timestamps" })?;
    if values.len() != timestamps.len() {
        return Err(JsonLineError::LengthMismatch { values: values.len(), timestamps: timestamps.len() });
    }
    let samples = timestamps.into_iter().zip(values).map(|(timestamp_ms, value)| Sample { timestamp_ms, value }).collect();
    Ok(Some(Line { labels, samples }))
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
}

impl<'a> Parser<'a> {
    fn error(&self, expected: &'static str) -> JsonLineError {
        JsonLineError::Syntax { column: self.position + 1, expected }
    }

    /// Skips white space and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = *self.text.as_bytes().get(self.position)?;
            if !byte.is_ascii_whitespace() {
                return Some(byte);
            }
            self.position += 1;
        }
    }

    #[inline]
    fn accept(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.position += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, byte: u8, expected: &'static str) -> Result<(), JsonLineError> {
        if self.accept(byte) { Ok(()) } else { Err(self.error(expected)) }
    }

    fn object(&mut self, mut member: impl FnMut(&mut Self, Cow<'a, str>) -> Result<(), JsonLineError>) -> Result<(), JsonLineError> {
        self.expect(b'{', "'{'")?;
        if self.accept(b'}') {
            return Ok(());
        }
        loop {
            let key = self.string()?;
            self.expect(b':', "':'")?;
            member(self, key)?;
            if !self.accept(b',') {
                return self.expect(b'}', "',' or '}'");
            }
        }
    }

    fn array<T>(&mut self, element: impl Fn(&mut Self) -> Result<T, JsonLineError>) -> Result<Vec<T>, JsonLineError> {
        let mut elements = Vec::new();
        self.expect(b'[', "'['")?;
        if self.accept(b']') {
            return Ok(elements);
        }
        loop {
            elements.push(element(self)?);
            if !self.accept(b',') {
                return self.expect(b']', "',' or ']'").map(|()| elements);
            }
        }
    }

    fn string(&mut self) -> Result<Cow<'a, str>, JsonLineError> {
        if self.peek() != Some(b'"') {
            return Err(self.error("a string"));
        }
        let rest = &self.text[self.position + 1..];
        match memchr::memchr2(b'"', b'\\', rest.as_bytes()) {
            Some(end) if rest.as_bytes()[end] == b'"' => {
                self.position += end + 2;
                Ok(Cow::Borrowed(&rest[..end]))
            }
            _ => self.deserialize("a complete string with valid escapes").map(Cow::Owned),
        }
    }

    fn skip_value(&mut self) -> Result<(), JsonLineError> {
        self.deserialize::<serde::de::IgnoredAny>("a JSON value").map(|_| ())
    }

    fn deserialize<T: serde::Deserialize<'a>>(&mut self, expected: &'static str) -> Result<T, JsonLineError> {
        let mut stream = serde_json::Deserializer::from_str(&self.text[self.position..]).into_iter();
        let value = stream.next().and_then(Result::ok).ok_or_else(|| self.error(expected))?;
        self.position += stream.byte_offset();
        Ok(value)
    }

    fn labels(&mut self) -> Result<Labels, JsonLineError> {
        let mut pairs = Vec::new();
        self.object(|parser, name| {
            if pairs.len() == LABELS_MAX {
                return Err(JsonLineError::TooManyLabels);
            }
            pairs.push((name, parser.string()?));
            Ok(())
        })?;
        pairs.sort_unstable();
        if let Some(pair) = pairs.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(JsonLineError::DuplicateLabel { name: pair[0].0.chars().take(100).collect() });
        }
        Ok(Labels::from_sorted(pairs.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (&**name, &**value))))
    }

    /// Reads a word or number, which may be quoted, and converts it.
    #[inline]
    fn scalar<T>(&mut self, expected: &'static str, convert: impl Fn(&str) -> Option<T>) -> Result<T, JsonLineError> {
        let is_quoted = self.accept(b'"');
        let rest = &self.text[self.position..];
        let length = rest.bytes().position(|byte| !byte.is_ascii_alphanumeric() && !matches!(byte, b'.' | b'-' | b'+'));
        let word = &rest[..length.unwrap_or(rest.len())];
        let value = convert(word).ok_or_else(|| self.error(expected))?;
        self.position += word.len();
        if is_quoted {
            self.expect(b'"', "'\"'")?;
        }
        Ok(value)
    }

    fn value(&mut self) -> Result<f64, JsonLineError> {
        self.scalar("a number", |word| match word.parse::<f64>() {
            Ok(value) if value.is_nan() => Some(f64::from_bits(NORMAL_NAN_BITS)),
            // A number beyond the range of a float is not an infinity.
            Ok(value) if value.is_infinite() && word.ends_with(|last: char| last.is_ascii_digit()) => None,
            Ok(value) => Some(value),
            Err(_) => (word == "null").then(stale_nan),
        })
    }

    fn timestamp(&mut self) -> Result<i64, JsonLineError> {
        self.scalar("a timestamp in whole milliseconds", |word| {
            // Tools that hold all numbers as floats write `1.76e+12` or `1760000000000.0`.
            let is_exact = |value: &f64| value.fract() == 0.0 && value.abs() <= (1u64 << 53) as f64;
            word.parse().ok().or_else(|| word.parse().ok().filter(is_exact).map(|value| value as i64))
        })
    }
}

/// Appends one line, with its line feed. The line is valid JSON.
pub fn write_line(out: &mut Vec<u8>, labels: &Labels, samples: &[Sample]) {
    // Writing to a `Vec` cannot fail.
    out.extend_from_slice(b"{\"metric\":{");
    for (index, (name, value)) in labels.iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        let _ = serde_json::to_writer(&mut *out, name);
        out.push(b':');
        let _ = serde_json::to_writer(&mut *out, value);
    }
    out.extend_from_slice(b"},\"values\":[");
    for (index, sample) in samples.iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        match sample.value {
            value if value.is_finite() => write_float(out, value),
            value if is_stale(value) => out.extend_from_slice(b"null"),
            f64::INFINITY => out.extend_from_slice(b"\"Infinity\""),
            f64::NEG_INFINITY => out.extend_from_slice(b"\"-Infinity\""),
            _ => out.extend_from_slice(b"\"NaN\""),
        }
    }
    out.extend_from_slice(b"],\"timestamps\":[");
    for (index, sample) in samples.iter().enumerate() {
        out.extend((index > 0).then_some(b','));
        out.extend_from_slice(itoa::Buffer::new().format(sample.timestamp_ms).as_bytes());
    }
    out.extend_from_slice(b"]}\n");
}
