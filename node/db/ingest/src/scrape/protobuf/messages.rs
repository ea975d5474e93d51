//! The messages of the protobuf exposition format, read in place. Repeated messages are walked with [`each`], and never collected.

use crate::decode::WireHistogram;
use crate::decode::histogram::{keep, read_span};
use crate::decode::wire::{Wire, WireType};
use crate::scrape::{BodyError, LINE_BYTES_MAX};
use exchange::frame::LABELS_MAX;
use exchange::text::Exemplar;
use model::Timestamp;
use model::histogram::CounterResetHint;
use model::labels::quote;
use model::varint::unzigzag;
use tsdb::metadata::MetricKind;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Bytes of an exemplar's message beyond which no shard takes it.
const EXEMPLAR_BYTES_MAX: usize = 4096;

/// Visits the messages in the repeated field `wanted`.
pub(super) fn each<'a>(mut wire: Wire<'a>, wanted: u32, mut visit: impl FnMut(Wire<'a>) -> Result<(), BodyError>) -> Result<(), BodyError> {
    while let Some((field, found)) = wire.key()? {
        if field == wanted {
            visit(wire.message(field, found)?)?;
        } else {
            wire.skip(field, found)?;
        }
    }
    Ok(())
}

/// A `MetricFamily` without its metrics.
pub(super) struct Family<'a> {
    pub(super) name: &'a str,
    pub(super) help: &'a str,
    pub(super) unit: &'a str,
    pub(super) kind: MetricKind,
}

impl<'a> Family<'a> {
    /// Returns `None` for a family without metrics.
    pub(super) fn read(mut wire: Wire<'a>) -> Result<Option<Self>, BodyError> {
        let ([mut name, mut help, mut unit], mut number, mut has_metrics) = ([&b""[..]; 3], 0, false);
        while let Some((field, found)) = wire.key()? {
            match field {
                1 => name = wire.bytes(field, found)?,
                2 => help = wire.bytes(field, found)?,
                3 => number = wire.varint_field(field, found)?,
                4 => has_metrics = wire.bytes(field, found).map(|_| true)?,
                5 => unit = wire.bytes(field, found)?,
                _ => wire.skip(field, found)?,
            }
        }
        if !has_metrics {
            return Ok(None);
        }
        BodyError::check(name.len(), LINE_BYTES_MAX, "bytes in a metric name")?;
        let invalid = |cause| invalid(cause, name);
        let text = |bytes, cause| std::str::from_utf8(bytes).map_err(|_| invalid(cause));
        let name = text(name, "invalid metric name")?;
        let (help, unit) = (text(help, "invalid help for metric")?, text(unit, "invalid unit for metric")?);
        let kind = match number {
            0 => MetricKind::Counter,
            1 => MetricKind::Gauge,
            2 => MetricKind::Summary,
            3 => MetricKind::Unknown,
            4 => MetricKind::Histogram,
            5 => MetricKind::GaugeHistogram,
            _ => return Err(invalid("unknown type for metric")),
        };
        if name.is_empty() {
            return Err(invalid("invalid metric name"));
        }
        Ok(Some(Self { name, help, unit, kind }))
    }
}

/// A `Metric`.
pub(super) struct Metric<'a> {
    pub(super) message: Wire<'a>,
    /// A hash of the family's name and the labels.
    pub(super) key: u64,
    /// The message for the family's type. It is empty if there is none.
    pub(super) data: Wire<'a>,
    pub(super) timestamp_ms: Option<Timestamp>,
}

impl<'a> Metric<'a> {
    pub(super) fn read(message: Wire<'a>, kind: MetricKind, seed: u64) -> Result<Self, BodyError> {
        let data_field = match kind {
            MetricKind::Gauge => 2,
            MetricKind::Counter => 3,
            MetricKind::Summary => 4,
            MetricKind::Histogram | MetricKind::GaugeHistogram => 7,
            MetricKind::Unknown | MetricKind::Info | MetricKind::StateSet => 5,
        };
        let (mut wire, mut metric) = (message, Self { message, key: seed, data: Wire::new(&[]), timestamp_ms: None });
        let (mut label_bytes, mut fields) = (0, 0);
        while let Some((field, found)) = wire.key()? {
            match field {
                1 => {
                    let pair = wire.bytes(field, found)?;
                    label_bytes += pair.len();
                    metric.key = xxh3_64_with_seed(pair, metric.key);
                }
                // Prometheus takes 0 for an absent timestamp.
                6 => metric.timestamp_ms = Some(wire.varint_field(field, found)?.cast_signed()).filter(|ms| *ms != 0),
                _ if field == data_field => metric.data = wire.message(field, found)?,
                _ => wire.skip(field, found)?,
            }
            fields += 1;
        }
        // Both bound the work of `labels`, which runs for each bucket of a new histogram.
        BodyError::check(fields, LABELS_MAX, "labels in a series")?;
        BodyError::check(label_bytes, LINE_BYTES_MAX, "bytes in the labels of a series")?;
        Ok(metric)
    }
}

/// The labels of a `Metric` or an `Exemplar`.
pub(super) fn labels(message: Wire<'_>) -> Result<Vec<(&str, &str)>, BodyError> {
    let mut pairs = Vec::new();
    each(message, 1, |mut wire| {
        let mut pair = ["", ""];
        while let Some((field, found)) = wire.key()? {
            match pair.get_mut(field as usize - 1) {
                Some(text) => {
                    let bytes = wire.bytes(field, found)?;
                    *text = std::str::from_utf8(bytes).map_err(|_| invalid("a label is not valid UTF-8", bytes))?;
                }
                None => wire.skip(field, found)?,
            }
        }
        pairs.push((pair[0], pair[1]));
        Ok(())
    })?;
    Ok(pairs)
}

/// The value and the exemplar of a `Counter`, `Gauge` or `Untyped`.
pub(super) fn number(mut wire: Wire<'_>, is_counter: bool) -> Result<(f64, Option<Exemplar<'_>>), BodyError> {
    let mut read = (0.0, None);
    while let Some((field, found)) = wire.key()? {
        match field {
            1 => read.0 = double(&mut wire, field, found)?,
            2 if is_counter => read.1 = exemplar(wire.message(field, found)?)?,
            _ => wire.skip(field, found)?,
        }
    }
    Ok(read)
}

/// The count and the sum of a `Summary`.
pub(super) fn summary(mut wire: Wire<'_>) -> Result<(f64, f64), BodyError> {
    let mut read = (0.0, 0.0);
    while let Some((field, found)) = wire.key()? {
        match field {
            1 => read.0 = wire.varint_field(field, found)? as f64,
            2 => read.1 = double(&mut wire, field, found)?,
            _ => wire.skip(field, found)?,
        }
    }
    Ok(read)
}

/// The quantile and the value of a `Quantile`.
pub(super) fn quantile(mut wire: Wire<'_>) -> Result<(f64, f64), BodyError> {
    let mut read = (0.0, 0.0);
    while let Some((field, found)) = wire.key()? {
        match field {
            1 => read.0 = double(&mut wire, field, found)?,
            2 => read.1 = double(&mut wire, field, found)?,
            _ => wire.skip(field, found)?,
        }
    }
    Ok(read)
}

/// A `Histogram` without its classic buckets and its exemplars.
pub(super) struct Histogram {
    pub(super) count: f64,
    pub(super) sum: f64,
    pub(super) has_buckets: bool,
    pub(super) has_exemplars: bool,
    /// Set if it has a span or a zero bucket.
    pub(super) native: Option<WireHistogram>,
}

impl Histogram {
    pub(super) fn read(mut wire: Wire<'_>, kind: MetricKind) -> Result<Self, BodyError> {
        let (mut read, mut count_int, mut has_buckets, mut has_exemplars) = (WireHistogram::default(), 0, false, false);
        while let Some((field, found)) = wire.key()? {
            let histogram = &mut read.histogram;
            match field {
                1 => count_int = wire.varint_field(field, found)?,
                2 => histogram.sum = double(&mut wire, field, found)?,
                3 => has_buckets = wire.bytes(field, found).map(|_| true)?,
                4 => histogram.count = double(&mut wire, field, found)?,
                5 => histogram.schema = unzigzag(wire.varint_field(field, found)?) as i32,
                6 => histogram.zero_threshold = double(&mut wire, field, found)?,
                7 => read.zero_count_int = wire.varint_field(field, found)?,
                8 => read.zero_count_float = double(&mut wire, field, found)?,
                9 => keep(&mut histogram.negative_spans, read_span(wire.message(field, found)?)?),
                10 => wire.varints(field, found, |delta| keep(&mut read.negative_deltas, unzigzag(delta)))?,
                11 => wire.fixed64s(field, found, |bits| keep(&mut histogram.negative_buckets, f64::from_bits(bits)))?,
                12 => keep(&mut histogram.positive_spans, read_span(wire.message(field, found)?)?),
                13 => wire.varints(field, found, |delta| keep(&mut read.positive_deltas, unzigzag(delta)))?,
                14 => wire.fixed64s(field, found, |bits| keep(&mut histogram.positive_buckets, f64::from_bits(bits)))?,
                16 => has_exemplars = wire.bytes(field, found).map(|_| true)?,
                _ => wire.skip(field, found)?,
            }
        }
        let histogram = &mut read.histogram;
        if kind == MetricKind::GaugeHistogram {
            histogram.counter_reset_hint = CounterResetHint::Gauge;
        }
        let has_floats = histogram.count > 0.0 || read.zero_count_float > 0.0;
        read.count_int = (!has_floats).then_some(count_int);
        let has_spans = !histogram.positive_spans.is_empty() || !histogram.negative_spans.is_empty();
        let is_native = has_spans || histogram.zero_threshold > 0.0 || read.zero_count_int > 0;
        let (count, sum) = (float_or(histogram.count, count_int), histogram.sum);
        Ok(Self { count, sum, has_buckets, has_exemplars, native: is_native.then_some(read) })
    }
}

/// A `Bucket` of a classic histogram.
pub(super) struct Bucket<'a> {
    pub(super) bound: f64,
    pub(super) count: f64,
    pub(super) exemplar: Option<Exemplar<'a>>,
}

impl<'a> Bucket<'a> {
    pub(super) fn read(mut wire: Wire<'a>) -> Result<Self, BodyError> {
        let (mut bucket, mut count_int) = (Self { bound: 0.0, count: 0.0, exemplar: None }, 0);
        while let Some((field, found)) = wire.key()? {
            match field {
                1 => count_int = wire.varint_field(field, found)?,
                2 => bucket.bound = double(&mut wire, field, found)?,
                3 => bucket.exemplar = exemplar(wire.message(field, found)?)?,
                4 => bucket.count = double(&mut wire, field, found)?,
                _ => wire.skip(field, found)?,
            }
        }
        Ok(Self { count: float_or(bucket.count, count_int), ..bucket })
    }
}

/// Returns `None` for an `Exemplar` that cannot be stored, which is no reason to drop the scrape.
pub(super) fn exemplar(message: Wire<'_>) -> Result<Option<Exemplar<'_>>, BodyError> {
    if message.rest().len() > EXEMPLAR_BYTES_MAX {
        return Ok(None);
    }
    let Ok(labels) = labels(message) else { return Ok(None) };
    let labels = labels.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
    let (mut wire, mut exemplar) = (message, Exemplar { labels, value: 0.0, timestamp_ms: None });
    while let Some((field, found)) = wire.key()? {
        match field {
            2 => exemplar.value = double(&mut wire, field, found)?,
            3 => exemplar.timestamp_ms = Some(timestamp(wire.message(field, found)?)?),
            _ => wire.skip(field, found)?,
        }
    }
    Ok(Some(exemplar))
}

fn timestamp(mut wire: Wire<'_>) -> Result<Timestamp, BodyError> {
    let (mut seconds, mut nanoseconds) = (0i64, 0);
    while let Some((field, found)) = wire.key()? {
        match field {
            1 => seconds = wire.varint_field(field, found)?.cast_signed(),
            2 => nanoseconds = wire.varint_field(field, found)? as i32,
            _ => wire.skip(field, found)?,
        }
    }
    Ok(seconds.saturating_mul(1000).saturating_add(i64::from(nanoseconds / 1_000_000)))
}

fn double(wire: &mut Wire<'_>, field: u32, found: WireType) -> Result<f64, BodyError> {
    Ok(f64::from_bits(wire.fixed64(field, found)?))
}

/// A count has two fields, of which the float takes precedence.
fn float_or(float: f64, integer: u64) -> f64 {
    if float == 0.0 { integer as f64 } else { float }
}

fn invalid(cause: &'static str, text: &[u8]) -> BodyError {
    BodyError::Invalid { cause, subject: quote(&String::from_utf8_lossy(text.get(..100).unwrap_or(text))) }
}
