//! Reads the fields of OTLP's metrics and points, which may come in any order, without allocating.

use super::attributes::ATTRIBUTES_BYTES_MAX;
use super::{Invalid, Stop};
use crate::decode::wire::Wire;
use crate::decode::{BUCKETS_MAX, BadHistogram};
use model::Timestamp;
use model::varint::unzigzag;

pub(super) const DELTA: u64 = 1;
pub(super) const CUMULATIVE: u64 = 2;
const FLAG_NO_RECORDED_VALUE: u64 = 1;

/// Visits each message in the repeated field `number`.
#[inline]
pub(super) fn each_message<'b>(
    mut message: Wire<'b>,
    number: u32,
    mut visit: impl FnMut(Wire<'b>) -> Result<(), Stop>,
) -> Result<(), Stop> {
    while let Some((field, found)) = message.key()? {
        if field == number {
            visit(message.message(field, found)?)?;
        } else {
            message.skip(field, found)?;
        }
    }
    Ok(())
}

/// The message or string in field `number`; empty if it is absent.
pub(super) fn field_of(message: Wire<'_>, number: u32) -> Result<Wire<'_>, Stop> {
    let mut last = Wire::new(&[]);
    each_message(message, number, |found| {
        last = found;
        Ok(())
    })?;
    Ok(last)
}

pub(super) fn milliseconds(nanoseconds: u64) -> Timestamp {
    (nanoseconds / 1_000_000).cast_signed()
}

pub(super) fn zigzag32(encoded: u64) -> i32 {
    unzigzag(u64::from(encoded as u32)) as i32
}

/// The kind of data of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    Gauge,
    Sum,
    Histogram,
    Exponential,
    Summary,
}

impl Shape {
    fn of_field(field: u32) -> Option<Self> {
        match field {
            5 => Some(Self::Gauge),
            7 => Some(Self::Sum),
            9 => Some(Self::Histogram),
            10 => Some(Self::Exponential),
            11 => Some(Self::Summary),
            _ => None,
        }
    }

    /// The field number of a point's attributes.
    pub(super) fn attributes_field(self) -> u32 {
        match self {
            Self::Gauge | Self::Sum | Self::Summary => 7,
            Self::Histogram => 9,
            Self::Exponential => 1,
        }
    }

    /// The field number of a point's exemplars. Those of gauges are ignored, as in Prometheus.
    pub(super) fn exemplars_field(self) -> Option<u32> {
        match self {
            Self::Gauge | Self::Summary => None,
            Self::Sum => Some(5),
            Self::Histogram => Some(8),
            Self::Exponential => Some(11),
        }
    }
}

/// A metric whose points are not read yet.
#[derive(Debug)]
pub(super) struct Metric<'b> {
    pub(super) name: &'b [u8],
    pub(super) help: &'b [u8],
    pub(super) unit: &'b [u8],
    pub(super) shape: Shape,
    /// Cumulative for gauges and summaries, which have no temporality.
    pub(super) temporality: u64,
    pub(super) is_monotonic: bool,
    /// The message with the points in field 1.
    pub(super) data: Wire<'b>,
    pub(super) points: u32,
}

impl<'b> Metric<'b> {
    /// Returns `None` for a metric without points.
    pub(super) fn read(mut wire: Wire<'b>) -> Result<Option<Self>, Stop> {
        let (shape, data) = (Shape::Gauge, Wire::new(&[]));
        let mut metric = Self { name: &[], help: &[], unit: &[], shape, temporality: 0, is_monotonic: false, data, points: 0 };
        while let Some((field, found)) = wire.key()? {
            match (field, Shape::of_field(field)) {
                (1, _) => metric.name = wire.bytes(field, found)?,
                (2, _) => metric.help = wire.bytes(field, found)?,
                (3, _) => metric.unit = wire.bytes(field, found)?,
                (_, Some(shape)) => (metric.shape, metric.data) = (shape, wire.message(field, found)?),
                (_, None) => wire.skip(field, found)?,
            }
        }
        let has_temporality = !matches!(metric.shape, Shape::Gauge | Shape::Summary);
        if !has_temporality {
            metric.temporality = CUMULATIVE;
        }
        let mut data = metric.data;
        while let Some((field, found)) = data.key()? {
            match field {
                1 => metric.points += data.bytes(field, found).map(|_| 1)?,
                2 if has_temporality => metric.temporality = data.varint_field(field, found)?,
                3 if metric.shape == Shape::Sum => metric.is_monotonic = data.varint_field(field, found)? != 0,
                _ => data.skip(field, found)?,
            }
        }
        Ok((metric.points > 0).then_some(metric))
    }
}

/// The single fields of a point of any shape.
#[derive(Debug, Default)]
pub(super) struct Point<'b> {
    pub(super) timestamp_ms: Timestamp,
    pub(super) start_ms: Timestamp,
    /// Whether the point has no recorded value.
    pub(super) is_stale: bool,
    /// The value of a number, or the sum of a histogram or summary.
    pub(super) value: Option<f64>,
    pub(super) count: u64,
    pub(super) scale: i32,
    pub(super) zero_count: u64,
    pub(super) zero_threshold: f64,
    pub(super) positive: Option<Wire<'b>>,
    pub(super) negative: Option<Wire<'b>>,
    pub(super) has_exemplars: bool,
}

/// The repeated fields of the point that was read last.
#[derive(Debug, Default)]
pub(super) struct Lists {
    /// The hash of the metric followed by the encoded attributes, which together identify the point's labels.
    pub(super) identity: Vec<u8>,
    /// The explicit bounds of a histogram.
    pub(super) bounds: Vec<f64>,
    /// The counts of its buckets.
    pub(super) counts: Vec<u64>,
    /// The quantiles of a summary, with their values.
    pub(super) quantiles: Vec<(f64, f64)>,
}

impl Lists {
    #[inline]
    fn push_attribute(&mut self, attribute: &[u8]) -> Result<(), Invalid> {
        if self.identity.len() + attribute.len() > ATTRIBUTES_BYTES_MAX {
            return Err(Invalid::TooManyAttributes { bytes_max: ATTRIBUTES_BYTES_MAX });
        }
        self.identity.extend_from_slice(&(attribute.len() as u32).to_le_bytes());
        self.identity.extend_from_slice(attribute);
        Ok(())
    }
}

/// Counts `item`, and keeps it unless the list is full.
#[inline]
fn keep<T>(list: &mut Vec<T>, sent: &mut usize, item: T) {
    *sent += 1;
    if list.len() < BUCKETS_MAX {
        list.push(item);
    }
}

impl<'b> Point<'b> {
    #[inline]
    pub(super) fn read(mut wire: Wire<'b>, shape: Shape, metric_hash: u128, lists: &mut Lists) -> Result<Self, Stop> {
        use Shape::{Exponential, Gauge, Histogram, Sum, Summary};
        lists.identity.clear();
        lists.identity.extend_from_slice(&metric_hash.to_le_bytes());
        lists.bounds.clear();
        lists.counts.clear();
        lists.quantiles.clear();
        let (mut point, mut bounds, mut counts) = (Self::default(), 0, 0);
        let (attributes, exemplars) = (shape.attributes_field(), shape.exemplars_field());
        while let Some((field, found)) = wire.key()? {
            match (shape, field) {
                _ if field == attributes => lists.push_attribute(wire.bytes(field, found)?)?,
                (_, 2) => point.start_ms = milliseconds(wire.fixed64(field, found)?),
                (_, 3) => point.timestamp_ms = milliseconds(wire.fixed64(field, found)?),
                (Gauge | Sum, 4) | (Histogram | Exponential | Summary, 5) => {
                    point.value = Some(f64::from_bits(wire.fixed64(field, found)?))
                }
                (Gauge | Sum, 6) => point.value = Some(wire.fixed64(field, found)?.cast_signed() as f64),
                (_, 4) => point.count = wire.fixed64(field, found)?,
                (Gauge | Sum | Summary, 8) | (Histogram | Exponential, 10) => {
                    point.is_stale = wire.varint_field(field, found)? & FLAG_NO_RECORDED_VALUE != 0;
                }
                (Histogram, 6) => wire.fixed64s(field, found, |count| keep(&mut lists.counts, &mut counts, count))?,
                (Histogram, 7) => wire.fixed64s(field, found, |bits| keep(&mut lists.bounds, &mut bounds, f64::from_bits(bits)))?,
                (Summary, 6) => keep(&mut lists.quantiles, &mut counts, read_quantile(wire.message(field, found)?)?),
                (Exponential, 6) => point.scale = zigzag32(wire.varint_field(field, found)?),
                (Exponential, 7) => point.zero_count = wire.fixed64(field, found)?,
                (Exponential, 8) => point.positive = Some(wire.message(field, found)?),
                (Exponential, 9) => point.negative = Some(wire.message(field, found)?),
                (Exponential, 14) => point.zero_threshold = f64::from_bits(wire.fixed64(field, found)?),
                _ => {
                    point.has_exemplars |= Some(field) == exemplars;
                    wire.skip(field, found)?;
                }
            }
        }
        match bounds.max(counts) {
            buckets if buckets > BUCKETS_MAX => Err(Invalid::from(BadHistogram::TooManyBuckets { buckets }).into()),
            _ => Ok(point),
        }
    }
}

fn read_quantile(mut wire: Wire<'_>) -> Result<(f64, f64), Stop> {
    let (mut quantile, mut value) = (0, 0);
    while let Some((field, found)) = wire.key()? {
        match field {
            1 => quantile = wire.fixed64(field, found)?,
            2 => value = wire.fixed64(field, found)?,
            _ => wire.skip(field, found)?,
        }
    }
    Ok((f64::from_bits(quantile), f64::from_bits(value)))
}
