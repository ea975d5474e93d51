//! Parses both text formats, one line at a time.

mod steps;

pub use steps::{Exemplar, Pairs, Reading, Start};

use std::borrow::Cow;

use model::labels::METRIC_NAME;
use model::number::parse_float;
use model::{Labels, Timestamp};

use super::Format;
use super::cursor::{Cursor, float, unescape};
use super::write::float_label;
use crate::frame::LABELS_MAX;

/// Where the format is not known, smaller timestamps are seconds. As milliseconds this is in 1973, as seconds in the year 5138.
const SECONDS_MAX: f64 = 1e11;

/// Why a line cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// The line is not of the expected form.
    #[error("expected {expected} at column {column}, found {found:?}")]
    Syntax {
        /// The position in bytes, from 1.
        column: usize,
        /// What should be there.
        expected: &'static str,
        /// The first characters of what is there.
        found: String,
    },
    /// The line is not UTF-8.
    #[error("invalid UTF-8 at column {column}")]
    NotUtf8 {
        /// The position in bytes, from 1.
        column: usize,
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
    /// OpenMetrics continues after its last line.
    #[error("unexpected data after # EOF")]
    AfterEof,
    /// OpenMetrics lacks its last line.
    #[error("data does not end with # EOF")]
    MissingEof,
}

/// The type of a metric family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetricType {
    /// `unknown` in OpenMetrics, `untyped` in the Prometheus format.
    #[default]
    Unknown,
    /// `counter`
    Counter,
    /// `gauge`
    Gauge,
    /// `histogram`
    Histogram,
    /// `summary`
    Summary,
    /// `gaugehistogram`, only in OpenMetrics.
    GaugeHistogram,
    /// `info`, only in OpenMetrics.
    Info,
    /// `stateset`, only in OpenMetrics.
    StateSet,
}

/// The content of a line.
#[derive(Clone, Debug, PartialEq)]
pub enum Entry<'a> {
    /// `# TYPE`, with the name of the family.
    Type(Cow<'a, str>, MetricType),
    /// `# HELP`, with the name of the family and the text.
    Help(Cow<'a, str>, Cow<'a, str>),
    /// `# UNIT`, with the name of the family and the unit.
    Unit(Cow<'a, str>, &'a str),
    /// A sample.
    Sample(TextSample),
}

/// The line of a sample.
#[derive(Clone, Debug, PartialEq)]
pub struct TextSample {
    /// The labels with the metric name. In typed families, `le` and `quantile` are normalized as in Prometheus 3: `1` becomes `1.0`.
    pub labels: Labels,
    /// The value.
    pub value: f64,
    /// The timestamp, if the line has one.
    pub timestamp_ms: Option<Timestamp>,
    /// Whether an exemplar follows. It is checked, and only [`Parser::parse_reading`] returns it.
    pub has_exemplar: bool,
}

/// Parses the lines of one document, in order. Use [`crate::lines::LineSplitter`] to read a stream.
#[derive(Debug)]
pub struct Parser {
    /// The format whose grammar is enforced. `None` accepts both.
    grammar: Option<Format>,
    /// The format that gives the unit of timestamps. `None` infers the unit from the magnitude.
    time_format: Option<Format>,
    metric_type: MetricType,
    is_after_eof: bool,
    /// Whether the last timestamp was read as seconds.
    has_seconds: bool,
    /// The text and the labels of the last series, which the next line often repeats.
    last_series: Option<(String, Labels)>,
}

impl Parser {
    /// Creates a parser that accepts what Prometheus accepts in a scrape.
    #[must_use]
    pub fn strict(format: Format) -> Self {
        Self { grammar: Some(format), ..Self::lenient(Some(format)) }
    }

    /// Creates a parser for files, which accepts both grammars, blank lines, comments, extra blanks, and `# EOF` anywhere or nowhere.
    ///
    /// `format` gives the unit of timestamps. Without it, timestamps below 10^11 are seconds and the others are milliseconds.
    #[must_use]
    pub fn lenient(format: Option<Format>) -> Self {
        Self {
            grammar: None,
            time_format: format,
            metric_type: MetricType::Unknown,
            is_after_eof: false,
            has_seconds: false,
            last_series: None,
        }
    }

    /// Parses a line without its line feed. Returns `None` for a blank line, a comment and `# EOF`.
    ///
    /// # Errors
    /// The first thing that is wrong with the line. The parser can continue with the next line.
    pub fn parse_line<'a>(&mut self, line: &'a [u8]) -> Result<Option<Entry<'a>>, TextError> {
        let mut cursor = self.cursor(line, 0)?;
        if cursor.allows_blanks && cursor.is_at_end() {
            return Ok(None);
        }
        if cursor.accept(b'#') { self.comment(&mut cursor) } else { self.sample(&mut cursor).map(|sample| Some(Entry::Sample(sample))) }
    }

    /// Checks the end of the document.
    ///
    /// # Errors
    /// [`TextError::MissingEof`], only from a strict parser of OpenMetrics.
    pub fn finish(&self) -> Result<(), TextError> {
        if self.is(Format::OpenMetrics) && !self.is_after_eof { Err(TextError::MissingEof) } else { Ok(()) }
    }

    /// Whether the last timestamp of a sample was read as seconds, as OpenMetrics has them.
    #[must_use]
    pub fn has_seconds(&self) -> bool {
        self.has_seconds
    }

    /// Starts at byte `start` of `line`.
    #[inline]
    fn cursor<'a>(&self, line: &'a [u8], start: usize) -> Result<Cursor<'a>, TextError> {
        if self.is_after_eof {
            return Err(TextError::AfterEof);
        }
        let rest = std::str::from_utf8(line.get(start..).unwrap_or_default());
        let rest = rest.map_err(|error| TextError::NotUtf8 { column: start + error.valid_up_to() + 1 })?;
        Ok(Cursor::new(rest, !self.is(Format::OpenMetrics)).after(start))
    }

    fn is(&self, format: Format) -> bool {
        self.grammar == Some(format)
    }

    fn comment<'a>(&mut self, cursor: &mut Cursor<'a>) -> Result<Option<Entry<'a>>, TextError> {
        let is_strict = self.is(Format::OpenMetrics);
        let has_separator = cursor.separator();
        if has_separator && cursor.rest() == "EOF" && !self.is(Format::Prometheus) {
            self.is_after_eof = is_strict;
            self.set_type(MetricType::Unknown);
            return Ok(None);
        }
        // Units are only of use to a scrape of OpenMetrics. Elsewhere their lines are comments.
        let keywords = if is_strict { &["TYPE", "HELP", "UNIT"][..] } else { &["TYPE", "HELP"] };
        let keyword = cursor.word("TYPE, HELP, UNIT or EOF", |word| keywords.iter().find(|keyword| has_separator && **keyword == word));
        let keyword = match keyword {
            Ok(keyword) if is_strict || !cursor.rest().is_empty() => *keyword,
            Err(error) if is_strict => return Err(error),
            _ => return Ok(None),
        };
        cursor.separator();
        let family = cursor.name(true)?;
        if !cursor.separator() && is_strict {
            return Err(cursor.error("a space"));
        }
        let text = cursor.rest();
        Ok(Some(match keyword {
            "HELP" => Entry::Help(family, unescape(text, !self.is(Format::Prometheus))),
            "UNIT" if text.is_empty() || family.strip_suffix(text).is_some_and(|stem| stem.ends_with('_')) => Entry::Unit(family, text),
            "UNIT" => return Err(cursor.error("a unit that is a suffix of the metric name")),
            _ => {
                let metric_type = self.metric_type(text).ok_or_else(|| cursor.error("a metric type"))?;
                self.set_type(metric_type);
                Entry::Type(family, metric_type)
            }
        }))
    }

    fn metric_type(&self, text: &str) -> Option<MetricType> {
        Some(match if self.grammar.is_none() { text.trim_end() } else { text } {
            "counter" => MetricType::Counter,
            "gauge" => MetricType::Gauge,
            "histogram" => MetricType::Histogram,
            "summary" => MetricType::Summary,
            "untyped" if !self.is(Format::OpenMetrics) => MetricType::Unknown,
            _ if self.is(Format::Prometheus) => return None,
            "unknown" => MetricType::Unknown,
            "gaugehistogram" => MetricType::GaugeHistogram,
            "info" => MetricType::Info,
            "stateset" => MetricType::StateSet,
            _ => return None,
        })
    }

    fn set_type(&mut self, metric_type: MetricType) {
        self.metric_type = metric_type;
        self.last_series = None;
    }

    fn sample(&mut self, cursor: &mut Cursor<'_>) -> Result<TextSample, TextError> {
        let labels = self.series(cursor)?;
        let Reading { value, timestamp_ms, exemplar } = self.reading(cursor)?;
        Ok(TextSample { labels, value, timestamp_ms, has_exemplar: exemplar.is_some() })
    }

    #[inline]
    fn reading<'a>(&mut self, cursor: &mut Cursor<'a>) -> Result<Reading<'a>, TextError> {
        let mut reading = Reading { value: value(cursor)?, timestamp_ms: None, exemplar: None };
        if more(cursor)? && !cursor.rest().starts_with('#') {
            reading.timestamp_ms = Some(cursor.word("a timestamp", |word| self.timestamp(word))?);
        } else if cursor.rest().is_empty() {
            return Ok(reading);
        }
        if reading.timestamp_ms.is_none() || more(cursor)? {
            reading.exemplar = Some(self.exemplar(cursor)?);
        }
        Ok(reading)
    }

    fn exemplar<'a>(&self, cursor: &mut Cursor<'a>) -> Result<Exemplar<'a>, TextError> {
        if self.is(Format::Prometheus) || !cursor.accept(b'#') {
            return Err(cursor.error("the end of the line"));
        }
        if !cursor.separator() || !cursor.accept(b'{') {
            return Err(cursor.error("the labels of an exemplar"));
        }
        let labels = self.label_list(cursor)?;
        if labels.iter().any(|(name, _)| name == METRIC_NAME) {
            return Err(cursor.error("an exemplar without a metric name"));
        }
        let mut exemplar = Exemplar { labels, value: value(cursor)?, timestamp_ms: None };
        if more(cursor)? {
            let seconds = cursor.word("a timestamp", |word| float(word).filter(|seconds| seconds.is_finite()))?;
            exemplar.timestamp_ms = Some(milliseconds(seconds));
        }
        if cursor.is_at_end() { Ok(exemplar) } else { Err(cursor.error("the end of the line")) }
    }

    fn timestamp(&mut self, word: &str) -> Option<Timestamp> {
        if self.is(Format::Prometheus) {
            return word.parse().ok().filter(|_| word.starts_with(|first: char| first.is_ascii_digit()));
        }
        let number = float(word).filter(|number| number.is_finite())?;
        self.has_seconds = self.time_format.map_or(number.abs() < SECONDS_MAX, |format| format == Format::OpenMetrics);
        if !self.has_seconds {
            return Some(word.parse().unwrap_or(number as i64));
        }
        Some(milliseconds(number))
    }

    fn series(&mut self, cursor: &mut Cursor<'_>) -> Result<Labels, TextError> {
        let (start, line) = (cursor.position(), cursor.rest());
        if let Some((text, labels)) = &self.last_series
            && let Some(rest) = line.strip_prefix(text.as_str())
            && rest.starts_with(' ')
            && !rest.trim_ascii_start().starts_with('{')
        {
            cursor.advance(text.len());
            return Ok(labels.clone());
        }
        let pairs = self.pairs(cursor)?;
        if let Some(pair) = pairs.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(TextError::DuplicateLabel { name: pair[0].0.chars().take(100).collect() });
        }
        let labels = Labels::from_sorted(pairs.iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (&**name, &**value)));
        self.last_series = Some((line[..cursor.position() - start].to_owned(), labels.clone()));
        Ok(labels)
    }

    /// Reads the metric name and the labels, and sorts them.
    fn pairs<'a>(&self, cursor: &mut Cursor<'a>) -> Result<Pairs<'a>, TextError> {
        let line = cursor.rest();
        let name = if line.starts_with(['{', '"']) { None } else { Some(cursor.name(true)?) };
        let mut pairs = Vec::new();
        if name.is_none() || cursor.rest().trim_ascii_start().starts_with('{') {
            cursor.skip_blanks();
            if !cursor.accept(b'{') {
                return Err(cursor.error("a metric name or '{'"));
            }
            pairs = self.label_list(cursor)?;
        }
        pairs.extend(name.map(|name| (Cow::Borrowed(METRIC_NAME), name)));
        if !pairs.iter().any(|(name, _)| name == METRIC_NAME) {
            return Err(Cursor::new(line, false).error("a metric name"));
        }
        pairs.sort_unstable();
        for (name, value) in &mut pairs {
            if matches!((self.metric_type, &**name), (MetricType::Histogram, "le") | (MetricType::Summary, "quantile"))
                && let Ok(number) = parse_float(value)
            {
                *value = Cow::Owned(float_label(number));
            }
        }
        Ok(pairs)
    }

    /// Reads what follows `{`. A quoted string without a value is the metric name.
    fn label_list<'a>(&self, cursor: &mut Cursor<'a>) -> Result<Pairs<'a>, TextError> {
        let mut pairs = Vec::with_capacity(16);
        loop {
            cursor.skip_blanks();
            if cursor.accept(b'}') {
                return Ok(pairs);
            }
            if pairs.len() == LABELS_MAX {
                return Err(TextError::TooManyLabels);
            }
            let is_quoted = cursor.rest().starts_with('"');
            let name = cursor.name(false)?;
            cursor.skip_blanks();
            if cursor.accept(b'=') {
                cursor.skip_blanks();
                pairs.push((name, cursor.quoted()?));
                cursor.skip_blanks();
            } else if is_quoted && cursor.rest().starts_with([',', '}']) {
                pairs.push((Cow::Borrowed(METRIC_NAME), name));
            } else {
                return Err(cursor.error("'='"));
            }
            if !cursor.accept(b',') && !cursor.allows_blanks && !cursor.rest().starts_with('}') {
                return Err(cursor.error("',' or '}'"));
            }
        }
    }
}

/// Digits beyond the millisecond are cut off, but a product that falls short only by rounding keeps its millisecond.
fn milliseconds(seconds: f64) -> Timestamp {
    let nearest = (seconds * 1000.0).round();
    if nearest / 1000.0 == seconds { nearest as i64 } else { (seconds * 1000.0) as i64 }
}

#[inline]
fn value(cursor: &mut Cursor<'_>) -> Result<f64, TextError> {
    if !cursor.separator() && !cursor.allows_blanks {
        return Err(cursor.error("a space"));
    }
    cursor.word("a value", float)
}

/// Moves to the next field and returns whether there is one.
fn more(cursor: &mut Cursor<'_>) -> Result<bool, TextError> {
    if cursor.is_at_end() {
        return Ok(false);
    }
    cursor.separator();
    if cursor.rest().is_empty() { Err(cursor.error("no space at the end of the line")) } else { Ok(true) }
}
