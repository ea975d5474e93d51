//! Decodes the entries of a record. Its first byte is its type, and integers of fixed size are big-endian.

use std::ops::RangeInclusive;

use model::histogram::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, Span, absolute_counts};
use model::{FloatHistogram, Labels, Timestamp, varint};

use crate::{Damage, Value, validated};

/// The labels of a series, and the spans, buckets or bounds of a histogram. It limits what a few bytes can take when they are decoded.
const ELEMENTS_MAX: u64 = 1 << 18;

/// What a record of series or of tombstones says about a series.
pub(crate) enum Declaration {
    Series { reference: u64, labels: Labels },
    Tombstone { reference: u64, range: RangeInclusive<Timestamp> },
}

pub(crate) struct LoggedSample {
    pub(crate) reference: u64,
    pub(crate) timestamp_ms: Timestamp,
    pub(crate) value: Value,
}

#[derive(Clone, Copy)]
enum ValueType {
    Float,
    IntegerHistogram,
    FloatHistogram,
}

/// The rest of a record.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    fn fixed(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn float(&mut self) -> Option<f64> {
        self.fixed().map(f64::from_bits)
    }

    fn unsigned(&mut self) -> Option<u64> {
        varint::take(&mut self.0)
    }

    fn signed(&mut self) -> Option<i64> {
        self.unsigned().map(varint::unzigzag)
    }

    fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(varint::take_bytes(&mut self.0)?).ok()
    }

    fn list<T>(&mut self, element: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.unsigned().filter(|count| *count <= ELEMENTS_MAX)?;
        (0..count).map(|_| element(self)).collect()
    }

    fn series(&mut self) -> Option<Declaration> {
        let reference = self.fixed()?;
        let pairs = self.list(|fields| Some((fields.text()?, fields.text()?)))?;
        let is_sorted = pairs.is_sorted_by(|a, b| a.0 < b.0);
        let labels = is_sorted.then(|| Labels::from_sorted(pairs.into_iter().filter(|(_, value)| !value.is_empty())))?;
        Some(Declaration::Series { reference, labels })
    }

    fn tombstone(&mut self) -> Option<Declaration> {
        Some(Declaration::Tombstone { reference: self.fixed()?, range: self.signed()?..=self.signed()? })
    }

    fn span(&mut self) -> Option<Span> {
        Some(Span { offset: self.signed()?.try_into().ok()?, length: self.unsigned()?.try_into().ok()? })
    }

    fn histogram(&mut self, has_floats: bool) -> Option<FloatHistogram> {
        let count = |fields: &mut Self| if has_floats { fields.float() } else { fields.unsigned().map(|count| count as f64) };
        let buckets = |fields: &mut Self| match has_floats {
            true => fields.list(Self::float),
            false => fields.list(Self::signed).map(|deltas| absolute_counts(&deltas)),
        };
        let counter_reset_hint = match self.array()? {
            [1] => CounterResetHint::Reset,
            [2] => CounterResetHint::NotReset,
            [3] => CounterResetHint::Gauge,
            _ => CounterResetHint::Unknown,
        };
        let schema = self.signed()?.try_into().ok()?;
        // The fields are in the order of the record.
        Some(FloatHistogram {
            counter_reset_hint,
            schema,
            zero_threshold: self.float()?,
            zero_count: count(self)?,
            count: count(self)?,
            sum: self.float()?,
            positive_spans: self.list(Self::span)?,
            negative_spans: self.list(Self::span)?,
            positive_buckets: buckets(self)?,
            negative_buckets: buckets(self)?,
            custom_values: if schema == CUSTOM_BUCKETS_SCHEMA { self.list(Self::float)?.into() } else { Default::default() },
        })
    }
}

/// Iterates over the series or tombstones of a record. Other records have none. It ends after an error.
pub(crate) fn declarations(record: &[u8]) -> impl Iterator<Item = Result<Declaration, Damage>> {
    let (number, rest) = record.split_first().filter(|(number, _)| matches!(number, 1 | 3)).unwrap_or((&0, &[]));
    let mut fields = Fields(rest);
    std::iter::from_fn(move || {
        if fields.0.is_empty() {
            return None;
        }
        let declaration = if *number == 1 { fields.series() } else { fields.tombstone() };
        if declaration.is_none() {
            fields.0 = &[];
        }
        Some(declaration.ok_or(Damage::Malformed))
    })
}

/// Iterates over the samples of a record. It ends after an error other than [`Damage::InvalidHistogram`].
pub(crate) struct LoggedSamples<'a> {
    fields: Fields<'a>,
    value_type: ValueType,
    /// Whether the record has the second layout, with start timestamps.
    has_start_times: bool,
    /// What the next reference and timestamp are relative to. `None` before the first sample.
    base: Option<Position>,
}

#[derive(Clone, Copy)]
struct Position {
    reference: u64,
    timestamp_ms: Timestamp,
}

impl<'a> LoggedSamples<'a> {
    /// Returns `None` for a record that holds something else.
    pub(crate) fn of(record: &'a [u8]) -> Result<Option<Self>, Damage> {
        let Some((&number, rest)) = record.split_first() else { return Ok(None) };
        let value_type = match number {
            2 | 11 => ValueType::Float,
            7 | 9 | 12 => ValueType::IntegerHistogram,
            8 | 10 | 13 => ValueType::FloatHistogram,
            // Series, tombstones, exemplars, the markers of out-of-order chunks, and metadata.
            1 | 3..=6 => return Ok(None),
            _ => return Err(Damage::UnknownType { number }),
        };
        let has_start_times = number >= 11;
        let mut samples = Self { fields: Fields(rest), value_type, has_start_times, base: None };
        // A record can end after this header, if all its histograms went into the record for custom buckets.
        if !has_start_times && !rest.is_empty() {
            let reference = samples.fields.fixed().ok_or(Damage::Malformed)?;
            let timestamp_ms = samples.fields.fixed().ok_or(Damage::Malformed)?.cast_signed();
            samples.base = Some(Position { reference, timestamp_ms });
        }
        Ok(Some(samples))
    }

    fn position(&mut self) -> Option<Position> {
        let base = self.base.unwrap_or(Position { reference: 0, timestamp_ms: 0 });
        let reference = base.reference.wrapping_add_signed(self.fields.signed()?);
        let timestamp_ms = base.timestamp_ms.wrapping_add(self.fields.signed()?);
        if self.has_start_times {
            // After the first sample, a marker of 0 or 1 stands for no start timestamp or the previous one.
            if self.base.is_none() || self.fields.array::<1>()?[0] > 1 {
                self.fields.signed()?;
            }
            // References are relative to the previous sample, and timestamps to the first.
            self.base = Some(Position { reference, timestamp_ms: self.base.map_or(timestamp_ms, |base| base.timestamp_ms) });
        }
        Some(Position { reference, timestamp_ms })
    }

    fn sample(&mut self) -> Option<Result<LoggedSample, Damage>> {
        let Position { reference, timestamp_ms } = self.position()?;
        let value = match self.value_type {
            ValueType::Float => Ok(Value::Float(self.fields.float()?)),
            ValueType::IntegerHistogram => validated(self.fields.histogram(false)?).map(Value::Histogram),
            ValueType::FloatHistogram => validated(self.fields.histogram(true)?).map(Value::Histogram),
        };
        Some(value.map(|value| LoggedSample { reference, timestamp_ms, value }))
    }
}

impl Iterator for LoggedSamples<'_> {
    type Item = Result<LoggedSample, Damage>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.fields.0.is_empty() {
            return None;
        }
        Some(self.sample().unwrap_or_else(|| {
            self.fields.0 = &[];
            Err(Damage::Malformed)
        }))
    }
}
