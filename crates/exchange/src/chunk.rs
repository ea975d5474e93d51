//! Prometheus's chunk encodings. All six are decoded; the first three, which every reader knows, are encoded.
//!
//! The start timestamps of encodings 4 to 6 are skipped.

mod bits;
mod encoder;
mod floats;
mod histograms;
mod layout;

pub use encoder::Encoder;
pub use floats::for_each_float;
pub use histograms::for_each_histogram;

use model::{FloatHistogram, Sample, Timestamp};

/// Samples after which [`Encoder`] starts a new chunk.
pub const SAMPLES_PER_CHUNK: usize = 120;

/// Memory that the histograms of one chunk may take once decoded. A larger chunk is refused before its first sample.
pub const DECODED_BYTES_MAX: usize = 32 << 20;

/// The encoding of a chunk, numbered as in blocks and in remote read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Floats.
    Xor = 1,
    /// Native histograms with integer counts.
    Histogram = 2,
    /// Native histograms with float counts.
    FloatHistogram = 3,
    /// Floats with start timestamps.
    Xor2 = 4,
    /// Native histograms with integer counts and start timestamps.
    HistogramSt = 5,
    /// Native histograms with float counts and start timestamps.
    FloatHistogramSt = 6,
}

impl Encoding {
    /// Returns the encoding with this number.
    ///
    /// # Errors
    /// [`ChunkError::UnknownEncoding`].
    pub fn from_number(number: u64) -> Result<Self, ChunkError> {
        Ok(match number {
            1 => Self::Xor,
            2 => Self::Histogram,
            3 => Self::FloatHistogram,
            4 => Self::Xor2,
            5 => Self::HistogramSt,
            6 => Self::FloatHistogramSt,
            _ => return Err(ChunkError::UnknownEncoding { number }),
        })
    }

    /// Whether the samples are floats and not histograms.
    #[must_use]
    pub fn is_float(self) -> bool {
        matches!(self, Self::Xor | Self::Xor2)
    }

    /// Reads the number of samples from the header of `data`, without decoding them.
    #[must_use]
    pub fn sample_count(self, data: &[u8]) -> usize {
        let count = data.first_chunk().map_or(0, |bytes| usize::from(u16::from_be_bytes(*bytes)));
        if matches!(self, Self::HistogramSt | Self::FloatHistogramSt) { count & 0x3fff } else { count }
    }
}

/// Why a chunk cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    /// The encoding is none of the six.
    #[error("unknown chunk encoding {number}")]
    UnknownEncoding {
        /// The number of the encoding.
        number: u64,
    },
    /// The decoder for floats was given histograms, or the reverse.
    #[error("chunk encoding {encoding:?} holds another type of sample")]
    OtherType {
        /// The encoding.
        encoding: Encoding,
    },
    /// The data ends early or holds an impossible value.
    #[error("chunk is truncated or damaged at sample {index}")]
    Damaged {
        /// The position of the sample in the chunk, from 0.
        index: usize,
    },
    /// A timestamp is not later than the one before it.
    #[error("chunk has an out-of-order timestamp at sample {index}")]
    OutOfOrder {
        /// The position of the sample in the chunk, from 0.
        index: usize,
    },
    /// Prometheus defines no such histogram schema.
    #[error("chunk has the unknown histogram schema {schema}")]
    UnknownSchema {
        /// The schema.
        schema: i64,
    },
    /// The histograms exceed [`DECODED_BYTES_MAX`].
    #[error("the histograms of a chunk take more than {DECODED_BYTES_MAX} bytes")]
    TooLarge,
}

/// Encoded samples of one series. `D` owns or borrows the bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chunk<D = Vec<u8>> {
    /// The time of the first sample. In a chunk that was received, this is only what the sender claims.
    pub min_time_ms: Timestamp,
    /// The time of the last sample, likewise.
    pub max_time_ms: Timestamp,
    /// The encoding of `data`.
    pub encoding: Encoding,
    /// The samples, without length, encoding and checksum.
    pub data: D,
}

impl<D: AsRef<[u8]>> Chunk<D> {
    /// Reads the number of samples from the header.
    pub fn sample_count(&self) -> usize {
        self.encoding.sample_count(self.data.as_ref())
    }

    /// Returns a chunk that borrows the bytes.
    pub fn borrowed(&self) -> Chunk<&[u8]> {
        Chunk { min_time_ms: self.min_time_ms, max_time_ms: self.max_time_ms, encoding: self.encoding, data: self.data.as_ref() }
    }

    /// Returns a chunk with a copy of the bytes.
    pub fn copied(&self) -> Chunk {
        Chunk { min_time_ms: self.min_time_ms, max_time_ms: self.max_time_ms, encoding: self.encoding, data: self.data.as_ref().to_vec() }
    }

    /// Appends the samples to `out`, in ascending order of time. Histograms are not validated.
    ///
    /// # Errors
    /// The chunk is damaged or too large. The samples before the damage have been appended.
    pub fn decode(&self, out: &mut Samples) -> Result<(), ChunkError> {
        let data = self.data.as_ref();
        if self.encoding.is_float() {
            // Every sample takes at least one bit.
            out.floats.reserve(self.sample_count().min(data.len() * 8));
            for_each_float(self.encoding, data, |timestamp_ms, value| out.floats.push(Sample { timestamp_ms, value }))
        } else {
            for_each_histogram(self.encoding, data, |timestamp_ms, histogram| out.histograms.push((timestamp_ms, histogram)))
        }
    }
}

/// Decoded samples of one series.
#[derive(Clone, Debug, Default)]
pub struct Samples {
    /// Float samples.
    pub floats: Vec<Sample>,
    /// Native histograms with their timestamps.
    pub histograms: Vec<(Timestamp, FloatHistogram)>,
}

impl Samples {
    /// The number of samples of both types.
    #[must_use]
    pub fn len(&self) -> usize {
        self.floats.len() + self.histograms.len()
    }

    /// Whether there is no sample.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes all samples and keeps the allocations.
    pub fn clear(&mut self) {
        self.floats.clear();
        self.histograms.clear();
    }

    /// Keeps the samples whose timestamp satisfies `keep`.
    pub fn retain(&mut self, keep: impl Fn(Timestamp) -> bool) {
        self.floats.retain(|sample| keep(sample.timestamp_ms));
        self.histograms.retain(|(timestamp_ms, _)| keep(*timestamp_ms));
    }

    /// Encodes the samples. Both lists must be sorted by time.
    #[must_use]
    pub fn encode(&self) -> Vec<Chunk> {
        let mut encoder = Encoder::default();
        let mut histograms = self.histograms.iter().peekable();
        for sample in &self.floats {
            while let Some((timestamp_ms, histogram)) = histograms.next_if(|(timestamp_ms, _)| *timestamp_ms < sample.timestamp_ms) {
                encoder.push_histogram(*timestamp_ms, histogram);
            }
            encoder.push_float(sample.timestamp_ms, sample.value);
        }
        histograms.for_each(|(timestamp_ms, histogram)| encoder.push_histogram(*timestamp_ms, histogram));
        encoder.finish()
    }
}
