//! Reads a body in the Prometheus text format or in OpenMetrics.

mod irregular;

use super::classic::{Classic, Member};
use super::sink::{Description, Exposed, MetadataLine, Point, Sink};
use super::{BodyError, LINE_BYTES_MAX};
use exchange::lines::lines_of;
use exchange::text::{Entry, Format, MetricType, Pairs, Parser, Reading, Start};
use irregular::IrregularLine;
use model::Timestamp;
use model::labels::METRIC_NAME;
use model::number::parse_float;
use scrape_config::job::SampleRules;
use std::borrow::Cow;
use tsdb::metadata::MetricKind;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Hands the contents of `body` to `sink`. Keys are derived from `seed`. Lines of metadata that repeat `known` are not parsed.
pub(super) fn read(
    body: &[u8],
    format: Format,
    settings: &SampleRules,
    seed: u64,
    known: &[MetadataLine],
    sink: &mut impl Sink,
) -> Result<(), BodyError> {
    // Text that is valid in one format may be invalid in the other, and the type decides how `le` and `quantile` are read.
    let seeds = [0, 1, 2].map(|kind| xxh3_64_with_seed(&[b't', format as u8, kind], seed));
    // A conversion needs the names of the families.
    let known = if settings.convert_classic_histograms { &[] } else { known };
    let parser = Parser::strict(format);
    let mut reader =
        Reader { body, format, parser, settings, sink, seeds, seed: seeds[0], known, repeated: 0, converted_family: None, open: None };
    reader.lines()?;
    reader.parser.finish()?;
    if !known.is_empty() && reader.repeated == known.len() {
        reader.sink.repeat_descriptions();
    } else {
        reader.stop_repeating();
    }
    reader.close_histogram()
}

struct Reader<'a, 's, S> {
    body: &'a [u8],
    format: Format,
    parser: Parser,
    settings: &'s SampleRules,
    sink: &'s mut S,
    /// For other types, histograms and summaries.
    seeds: [u64; 3],
    /// That of the current type.
    seed: u64,
    /// The lines of metadata in the previous body, until this one has another.
    known: &'s [MetadataLine],
    /// How many of those it has repeated. The sink has not got their descriptions.
    repeated: usize,
    /// The current family, if it is a histogram that is converted.
    converted_family: Option<Cow<'a, str>>,
    open: Option<OpenHistogram<'a>>,
}

/// A classic histogram whose lines are being collected.
struct OpenHistogram<'a> {
    labels: Pairs<'a>,
    timestamp_ms: Option<Timestamp>,
    classic: Classic<'a>,
}

impl<'a, S: Sink> Reader<'a, '_, S> {
    fn lines(&mut self) -> Result<(), BodyError> {
        let mut rest = self.body;
        while let Some(line) = lines_of(rest).next() {
            let bytes = match self.line(line) {
                Ok(()) => line.len(),
                Err(error) => self.irregular_line(rest, line, error).map_err(|error| {
                    let number = lines_of(&self.body[..self.body.len() - rest.len()]).count() + 1;
                    BodyError::Line { number, error: Box::new(error) }
                })?,
            };
            rest = rest.get(bytes + 1..).unwrap_or_default();
        }
        Ok(())
    }

    /// Reads the start of `rest`, whose first `line` has failed with `error`. Returns the bytes that were read, without a last line feed.
    #[cold]
    fn irregular_line(&mut self, rest: &'a [u8], line: &[u8], error: BodyError) -> Result<usize, BodyError> {
        match IrregularLine::classify(rest, line, self.format) {
            Some(IrregularLine::End) => Ok(rest.len()),
            Some(IrregularLine::Comment) => Ok(line.len()),
            Some(IrregularLine::Continued { bytes }) => {
                // A later search for the skipped metadata could take a line of the string for a comment.
                self.stop_repeating();
                self.line(&rest[..bytes]).map(|()| bytes)
            }
            None => Err(error),
        }
    }

    #[inline]
    fn line(&mut self, line: &'a [u8]) -> Result<(), BodyError> {
        BodyError::check(line.len(), LINE_BYTES_MAX, "bytes in a line")?;
        if line.first() == Some(&b'#') {
            if let Some(known) = self.known.get(self.repeated).filter(|known| known.hash == self.hash(line)) {
                self.repeated += 1;
                if let Some(metric_type) = known.metric_type {
                    self.set_type(metric_type);
                }
                return Ok(self.parser.skip_metadata(known.metric_type)?);
            }
        } else if self.converted_family.is_none()
            && let Some((series, bytes)) = self.recognize(line)
            && let Ok(reading) = self.parser.parse_reading(line, bytes)
        {
            return self.add(series, &reading);
        }
        match self.parser.parse_start(line)? {
            Some(Start::Metadata(entry)) => self.metadata(line, entry),
            Some(Start::Series { labels, bytes }) => self.sample(line, &labels, bytes),
            None => Ok(()),
        }
    }

    /// Finds a known series at the start of `line`: with the expected length, or up to the last space.
    #[inline]
    fn recognize(&mut self, line: &[u8]) -> Option<(usize, usize)> {
        let expected = self.sink.expected_bytes();
        let mut find = |bytes: usize| Some((self.sink.find(xxh3_64_with_seed(&line[..bytes], self.seed))?, bytes));
        let found = if expected > 0 && line.get(expected) == Some(&b' ') { find(expected) } else { None };
        found.or_else(|| find(line.iter().rposition(|byte| *byte == b' ')?))
    }

    #[inline]
    fn add(&mut self, series: usize, reading: &Reading<'_>) -> Result<(), BodyError> {
        let Reading { value, timestamp_ms, exemplar } = reading;
        self.sink.add(series, Point { value: Exposed::Float(*value), timestamp_ms: *timestamp_ms, exemplars: exemplar.as_slice() })
    }

    fn sample(&mut self, line: &'a [u8], labels: &Pairs<'a>, bytes: usize) -> Result<(), BodyError> {
        let reading = self.parser.parse_reading(line, bytes)?;
        if self.collect(labels, &reading)? && !self.settings.always_classic_histograms {
            return Ok(());
        }
        let series = self.series(xxh3_64_with_seed(&line[..bytes], self.seed), bytes, labels)?;
        self.add(series, &reading)
    }

    fn series(&mut self, key: u64, text_bytes: usize, labels: &Pairs<'_>) -> Result<usize, BodyError> {
        match self.sink.find(key) {
            Some(series) => Ok(series),
            None => self.sink.learn(key, text_bytes, &labels.iter().map(|(name, value)| (&**name, &**value)).collect::<Vec<_>>()),
        }
    }

    fn metadata(&mut self, line: &[u8], entry: Entry<'a>) -> Result<(), BodyError> {
        self.close_histogram()?;
        self.stop_repeating();
        self.describe(line, &entry);
        if let Entry::Type(family, metric_type) = entry {
            self.set_type(metric_type);
            self.converted_family = (metric_type == MetricType::Histogram && self.settings.convert_classic_histograms).then_some(family);
        }
        Ok(())
    }

    #[inline]
    fn set_type(&mut self, metric_type: MetricType) {
        self.seed = self.seeds[usize::from(metric_type == MetricType::Histogram) + 2 * usize::from(metric_type == MetricType::Summary)];
    }

    #[inline]
    fn hash(&self, line: &[u8]) -> u64 {
        xxh3_64_with_seed(line, self.format as u64)
    }

    /// Describes the lines that were skipped, because the metadata differs from that of the previous body after all.
    fn stop_repeating(&mut self) {
        let (mut parser, skipped) = (Parser::strict(self.format), std::mem::take(&mut self.repeated));
        self.known = &[];
        let comments = lines_of(self.body).filter(|line| line.starts_with(b"#"));
        for (line, entry) in comments.filter_map(|line| Some((line, parser.parse_line(line).ok()??))).take(skipped) {
            self.describe(line, &entry);
        }
    }

    fn describe(&mut self, line: &[u8], entry: &Entry<'_>) {
        let (family, description, metric_type) = match entry {
            Entry::Help(family, help) => (family, Description::Help(help), None),
            Entry::Unit(family, unit) => (family, Description::Unit(unit), None),
            Entry::Type(family, metric_type) => (family, Description::Kind(kind_of(*metric_type)), Some(*metric_type)),
            Entry::Sample(_) => return,
        };
        let line = MetadataLine { hash: self.hash(line), metric_type };
        self.sink.describe(family, description);
        self.sink.describe_line(line);
    }

    /// Adds a sample to the histogram that is converted, and returns whether it belongs to one.
    fn collect(&mut self, labels: &Pairs<'a>, reading: &Reading<'a>) -> Result<bool, BodyError> {
        let Some(family) = &self.converted_family else { return Ok(false) };
        let Some(member) = member_of(family, labels) else { return self.close_histogram().map(|()| false) };
        let others = labels.iter().filter(|(name, _)| name != "le");
        let labels: Pairs<'a> =
            others.map(|(name, value)| (name.clone(), if name == METRIC_NAME { family } else { value }.clone())).collect();
        if self.open.as_ref().is_some_and(|open| open.labels != labels) {
            self.close_histogram()?;
        }
        let open =
            self.open.get_or_insert_with(|| OpenHistogram { labels, timestamp_ms: reading.timestamp_ms, classic: Classic::default() });
        open.classic.add(member, reading.value, reading.exemplar.as_ref()).map(|()| true)
    }

    fn close_histogram(&mut self) -> Result<(), BodyError> {
        let Some(OpenHistogram { labels, timestamp_ms, classic }) = self.open.take() else { return Ok(()) };
        let Some((value, exemplars)) = classic.convert() else { return Ok(()) };
        // Text has no byte 0xff, so the key is not that of a line.
        let texts = labels.iter().flat_map(|(name, value)| [name.as_bytes(), b"\xff", value.as_bytes(), b"\xff"]);
        let key = xxh3_64_with_seed(&texts.collect::<Vec<_>>().concat(), self.seeds[1]);
        let series = self.series(key, 0, &labels)?;
        self.sink.add(series, Point { value, timestamp_ms, exemplars: &exemplars })
    }
}

fn member_of(family: &str, labels: &Pairs<'_>) -> Option<Member> {
    let value = |wanted: &str| labels.iter().find(|(name, _)| name == wanted).map(|(_, value)| &**value);
    match value(METRIC_NAME)?.strip_prefix(family)? {
        "_count" => Some(Member::Count),
        "_sum" => Some(Member::Sum),
        "_bucket" => parse_float(value("le")?).ok().filter(|bound| !bound.is_nan()).map(Member::Bucket),
        _ => None,
    }
}

fn kind_of(metric_type: MetricType) -> MetricKind {
    match metric_type {
        MetricType::Unknown => MetricKind::Unknown,
        MetricType::Counter => MetricKind::Counter,
        MetricType::Gauge => MetricKind::Gauge,
        MetricType::Histogram => MetricKind::Histogram,
        MetricType::Summary => MetricKind::Summary,
        MetricType::GaugeHistogram => MetricKind::GaugeHistogram,
        MetricType::Info => MetricKind::Info,
        MetricType::StateSet => MetricKind::StateSet,
    }
}
