//! The four histogram encodings.
//!
//! A sample is its time, count, zero count, sum and buckets. A stale marker ends after its sum.

use model::histogram::{CounterResetHint, EXPONENTIAL_SCHEMA_MAX};
use model::sample::STALE_NAN_BITS;
use model::{FloatHistogram, Timestamp};

use super::bits::{Reader, Writer, XorValue};
use super::{ChunkError, DECODED_BYTES_MAX, Encoding, layout};

/// The two header bits of a chunk of gauge histograms.
const GAUGE: u8 = 0b11;

/// The largest count up to which every integer is a float.
const EXACT_COUNT_MAX: f64 = (1u64 << 53) as f64;

/// Calls `visit` with each sample of a histogram chunk, in ascending order of time. The histograms are not validated.
///
/// As in Prometheus, the first sample of a counter chunk has an unknown reset hint and the others have `NotReset`.
///
/// # Errors
/// The chunk is damaged, too large or holds floats. The samples before the damage have been visited.
pub fn for_each_histogram(encoding: Encoding, data: &[u8], visit: impl FnMut(Timestamp, FloatHistogram)) -> Result<(), ChunkError> {
    match encoding {
        Encoding::Histogram | Encoding::HistogramSt => decode::<Delta>(encoding, data, visit),
        Encoding::FloatHistogram | Encoding::FloatHistogramSt => decode::<XorValue>(encoding, data, visit),
        Encoding::Xor | Encoding::Xor2 => Err(ChunkError::OtherType { encoding }),
    }
}

/// The state of one count over the samples of a chunk.
trait Count: Copy + Default {
    /// Reads the count or zero count of a sample.
    fn read_total(&mut self, reader: &mut Reader<'_>, is_first: bool) -> f64;
    /// Reads the buckets of one side.
    fn read_buckets(states: &mut [Self], reader: &mut Reader<'_>, is_first: bool, out: &mut [f64]);
    fn write_total(&mut self, writer: &mut Writer, is_first: bool, value: f64);
    fn write_buckets(states: &mut [Self], writer: &mut Writer, is_first: bool, values: &[f64]);
    /// Writes the count or zero count of a stale marker that is not the first sample.
    fn write_stale(&mut self, writer: &mut Writer);
}

/// An integer that is stored in full, and then as the change of its delta.
#[derive(Clone, Copy, Default)]
struct Delta {
    value: i64,
    delta: i64,
}

impl Delta {
    #[inline]
    fn read(&mut self, reader: &mut Reader<'_>, is_first: bool) -> i64 {
        let stored = reader.varbit_int();
        if is_first {
            self.value = stored;
        } else {
            self.delta = self.delta.wrapping_add(stored);
            self.value = self.value.wrapping_add(self.delta);
        }
        self.value
    }

    fn write(&mut self, writer: &mut Writer, is_first: bool, value: i64) {
        let delta = if is_first { 0 } else { value.wrapping_sub(self.value) };
        writer.varbit_int(if is_first { value } else { delta.wrapping_sub(self.delta) });
        *self = Self { value, delta };
    }
}

impl Count for Delta {
    fn read_total(&mut self, reader: &mut Reader<'_>, is_first: bool) -> f64 {
        if is_first {
            self.value = reader.varbit_uint() as i64;
        } else {
            self.read(reader, false);
        }
        self.value as u64 as f64
    }

    /// Each bucket is stored as the difference to its neighbour.
    fn read_buckets(states: &mut [Self], reader: &mut Reader<'_>, is_first: bool, out: &mut [f64]) {
        let mut count = 0i64;
        for (state, bucket) in states.iter_mut().zip(out) {
            count = count.wrapping_add(state.read(reader, is_first));
            *bucket = count as f64;
        }
    }

    fn write_total(&mut self, writer: &mut Writer, is_first: bool, value: f64) {
        if is_first {
            self.value = value as i64;
            writer.varbit_uint(value as u64);
        } else {
            self.write(writer, false, value as i64);
        }
    }

    fn write_buckets(states: &mut [Self], writer: &mut Writer, is_first: bool, values: &[f64]) {
        let mut neighbour = 0;
        for (state, value) in states.iter_mut().zip(values) {
            state.write(writer, is_first, *value as i64 - neighbour);
            neighbour = *value as i64;
        }
    }

    fn write_stale(&mut self, writer: &mut Writer) {
        writer.varbit_int(0);
    }
}

impl Count for XorValue {
    #[inline]
    fn read_total(&mut self, reader: &mut Reader<'_>, is_first: bool) -> f64 {
        if is_first {
            self.bits = reader.read(64);
        } else {
            self.read(reader);
        }
        f64::from_bits(self.bits)
    }

    fn read_buckets(states: &mut [Self], reader: &mut Reader<'_>, is_first: bool, out: &mut [f64]) {
        states.iter_mut().zip(out).for_each(|(state, bucket)| *bucket = state.read_total(reader, is_first));
    }

    fn write_total(&mut self, writer: &mut Writer, is_first: bool, value: f64) {
        if is_first {
            self.bits = value.to_bits();
            writer.write(self.bits, 64);
        } else {
            self.write(writer, value.to_bits());
        }
    }

    fn write_buckets(states: &mut [Self], writer: &mut Writer, is_first: bool, values: &[f64]) {
        states.iter_mut().zip(values).for_each(|(state, value)| state.write_total(writer, is_first, *value));
    }

    fn write_stale(&mut self, writer: &mut Writer) {
        self.write(writer, 0);
    }
}

/// The state of every field of a sample.
#[derive(Default)]
struct Fields<C> {
    time: Delta,
    count: C,
    zero_count: C,
    sum: XorValue,
    positive: Vec<C>,
    negative: Vec<C>,
}

impl<C: Count> Fields<C> {
    fn new(layout: &FloatHistogram) -> Self {
        let side = |buckets: &[f64]| vec![C::default(); buckets.len()];
        Self { positive: side(&layout.positive_buckets), negative: side(&layout.negative_buckets), ..Self::default() }
    }

    fn read(&mut self, reader: &mut Reader<'_>, is_first: bool, layout: &FloatHistogram) -> FloatHistogram {
        self.time.read(reader, is_first);
        let count = self.count.read_total(reader, is_first);
        let zero_count = self.zero_count.read_total(reader, is_first);
        let sum = self.sum.read_total(reader, is_first);
        let is_stale = sum.to_bits() == STALE_NAN_BITS;
        if is_stale && !is_first {
            return FloatHistogram::stale();
        }
        let mut h = FloatHistogram { count, zero_count, sum, ..layout.clone() };
        C::read_buckets(&mut self.positive, reader, is_first, &mut h.positive_buckets);
        C::read_buckets(&mut self.negative, reader, is_first, &mut h.negative_buckets);
        if is_stale { FloatHistogram::stale() } else { h }
    }

    fn write(&mut self, writer: &mut Writer, is_first: bool, timestamp_ms: Timestamp, h: &FloatHistogram) {
        self.time.write(writer, is_first, timestamp_ms);
        if h.is_stale() && !is_first {
            self.count.write_stale(writer);
            self.zero_count.write_stale(writer);
            return self.sum.write(writer, STALE_NAN_BITS);
        }
        self.count.write_total(writer, is_first, h.count);
        self.zero_count.write_total(writer, is_first, h.zero_count);
        self.sum.write_total(writer, is_first, h.sum);
        C::write_buckets(&mut self.positive, writer, is_first, &h.positive_buckets);
        C::write_buckets(&mut self.negative, writer, is_first, &h.negative_buckets);
    }
}

fn decode<C: Count>(encoding: Encoding, data: &[u8], mut visit: impl FnMut(Timestamp, FloatHistogram)) -> Result<(), ChunkError> {
    let [first, _, third] = *data.first_chunk().ok_or(ChunkError::Damaged { index: 0 })?;
    let has_start_times = matches!(encoding, Encoding::HistogramSt | Encoding::FloatHistogramSt);
    let (reset_header, start_header) = if has_start_times { (first >> 6, third) } else { (third >> 6, 0) };
    let count = encoding.sample_count(data);
    if count == 0 {
        return Ok(());
    }
    let mut reader = Reader::new(data, 3);
    // A bucket takes at least one bit, so a short chunk cannot claim a large layout.
    let elements_max = (DECODED_BYTES_MAX / count).saturating_sub(size_of::<FloatHistogram>()) / 8;
    let layout = layout::read(&mut reader, elements_max.min(data.len() * 8) as u64)?;
    let mut fields = Fields::<C>::new(&layout);
    for index in 0..count {
        let previous_ms = fields.time.value;
        let mut h = fields.read(&mut reader, index == 0, &layout);
        reader.skip_start_time(start_header, index);
        if reader.is_damaged() {
            return Err(ChunkError::Damaged { index });
        }
        if index > 0 && fields.time.value <= previous_ms {
            return Err(ChunkError::OutOfOrder { index });
        }
        if !h.is_stale() {
            h.counter_reset_hint = match (reset_header, index) {
                (GAUGE, _) => CounterResetHint::Gauge,
                (_, 0) => CounterResetHint::Unknown,
                _ => CounterResetHint::NotReset,
            };
        }
        if h.schema > EXPONENTIAL_SCHEMA_MAX {
            h.reduce_resolution(EXPONENTIAL_SCHEMA_MAX).map_err(|_| ChunkError::Damaged { index })?;
        }
        visit(fields.time.value, h);
    }
    Ok(())
}

/// The counts of a histogram: total, zero bucket, then the other buckets.
pub(super) fn counts(h: &FloatHistogram) -> impl Iterator<Item = f64> {
    [h.count, h.zero_count].into_iter().chain(h.positive_buckets.iter().chain(&h.negative_buckets).copied())
}

/// Encodes `samples`, which have the layout of `first`, except for stale markers at the end.
///
/// Uses integer counts if that changes no bit. `hint` describes the start of the chunk.
pub(super) fn encode(first: &FloatHistogram, samples: &[(Timestamp, FloatHistogram)], hint: CounterResetHint) -> (Encoding, Vec<u8>) {
    let is_integer = |count: f64| count <= EXACT_COUNT_MAX && (count as u64 as f64).to_bits() == count.to_bits();
    let mut writer = Writer::with_capacity(1024);
    writer.write(samples.len() as u64, 16);
    let reset_header = match hint {
        CounterResetHint::Unknown => 0b00,
        CounterResetHint::NotReset => 0b01,
        CounterResetHint::Reset => 0b10,
        CounterResetHint::Gauge => GAUGE,
    };
    writer.write(u64::from(reset_header << 6), 8);
    layout::write(&mut writer, first);
    if samples.iter().all(|(_, h)| counts(h).all(is_integer)) {
        (Encoding::Histogram, write_samples(writer, Fields::<Delta>::new(first), samples))
    } else {
        (Encoding::FloatHistogram, write_samples(writer, Fields::<XorValue>::new(first), samples))
    }
}

fn write_samples<C: Count>(mut writer: Writer, mut fields: Fields<C>, samples: &[(Timestamp, FloatHistogram)]) -> Vec<u8> {
    for (index, (timestamp_ms, h)) in samples.iter().enumerate() {
        fields.write(&mut writer, index == 0, *timestamp_ms, h);
    }
    writer.finish()
}
