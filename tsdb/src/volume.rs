//! The series, samples and bytes of each metric on one day. The figures of several shards add up.
//!
//! ```text
//! format u8 | has day before u8 | has times u8 (first zigzag | last zigzag) | n, n x (name | the six numbers of a volume)
//! ```

use crate::error::Corruption;
use crate::head::join;
use crate::select::{How, Source, Values};
use crate::store::rewrite::PAGE_SAMPLES;
use crate::wire::{Reader, put_bytes, put_varint, put_zigzag};
use model::Timestamp;
use model::labels::METRIC_NAME;
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::ops::{AddAssign, ControlFlow};

const FORMAT: u8 = 1;
/// The length of a name and six numbers.
const METRIC_BYTES_MIN: usize = 7;

/// What one metric has on one day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The series with a sample.
    pub series: u64,
    /// Those of them that have no sample in the same shard on the day before.
    pub new_series: u64,
    /// The samples, including deleted ones that compaction has not removed yet.
    pub samples: u64,
    /// The bytes of their keys and values in parts. They are estimated for samples that are only in the head.
    pub bytes: u64,
    /// The pages that hold them.
    pub pages: u64,
    /// The estimated part of `bytes` that grows with the number of pages, and not with their length.
    pub fixed_bytes: u64,
}

impl Volume {
    /// Estimates the volume of the same series over a time that is `factor` times as long. Short pages would then be longer, so their
    /// fixed bytes grow by less than `factor`.
    #[must_use]
    pub fn extrapolated(self, factor: f64) -> Self {
        let scaled = |number: u64| (number as f64 * factor).round() as u64;
        let samples = scaled(self.samples);
        let pages = (samples / PAGE_SAMPLES as u64).max(self.pages).min(scaled(self.pages));
        let fixed_bytes = (self.fixed_bytes as f64 * pages as f64 / self.pages.max(1) as f64).round() as u64;
        Self { samples, pages, fixed_bytes, bytes: fixed_bytes.saturating_add(scaled(self.bytes.saturating_sub(self.fixed_bytes))), ..self }
    }

    fn numbers(&mut self) -> [&mut u64; 6] {
        let Self { series, new_series, samples, bytes, pages, fixed_bytes } = self;
        [series, new_series, samples, bytes, pages, fixed_bytes]
    }
}

impl AddAssign for Volume {
    fn add_assign(&mut self, mut other: Self) {
        self.numbers().into_iter().zip(other.numbers()).for_each(|(sum, number)| *sum = sum.saturating_add(*number));
    }
}

/// What all metrics have on one day.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DayVolume {
    /// The metrics by name.
    pub metrics: BTreeMap<String, Volume>,
    /// The times of the first and the last sample.
    pub times_ms: Option<(Timestamp, Timestamp)>,
    /// Whether the day before has a sample.
    pub has_day_before: bool,
}

impl DayVolume {
    /// Encodes the figures for an RPC.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![FORMAT, u8::from(self.has_day_before), u8::from(self.times_ms.is_some())];
        if let Some((first_ms, last_ms)) = self.times_ms {
            put_zigzag(&mut out, first_ms);
            put_zigzag(&mut out, last_ms);
        }
        put_varint(&mut out, self.metrics.len() as u64);
        for (name, volume) in &self.metrics {
            put_bytes(&mut out, name.as_bytes());
            let mut volume = *volume;
            volume.numbers().into_iter().for_each(|number| put_varint(&mut out, *number));
        }
        out
    }

    /// Adds the result of another shard's [`Self::encode`].
    ///
    /// # Errors
    /// The bytes are not such a result.
    pub fn add_encoded(&mut self, encoded: &[u8]) -> Result<(), Corruption> {
        let mut reader = Reader::new(encoded);
        if reader.u8()? != FORMAT {
            return Err(Corruption::new("volume of unknown format"));
        }
        self.has_day_before |= reader.u8()? != 0;
        if reader.u8()? != 0 {
            self.include_times(reader.zigzag()?, reader.zigzag()?);
        }
        for _ in 0..reader.count(METRIC_BYTES_MIN)? {
            let (name, mut volume) = (reader.text()?, Volume::default());
            for number in volume.numbers() {
                *number = reader.varint()?;
            }
            self.add(name, volume);
        }
        reader.end()
    }

    pub(crate) fn add(&mut self, name: &str, volume: Volume) {
        if let Some(sum) = self.metrics.get_mut(name) {
            *sum += volume;
        } else {
            self.metrics.insert(name.to_owned(), volume);
        }
    }

    pub(crate) fn include_times(&mut self, first_ms: Timestamp, last_ms: Timestamp) {
        self.times_ms = Some(join(self.times_ms, first_ms, last_ms));
    }
}

/// The IDs of the series of each metric name.
pub(crate) type SeriesByName = BTreeMap<String, RoaringBitmap>;

/// Adds the series of an index to `found`.
pub(crate) fn add_series_by_name<S: Source>(index: &S, found: &mut SeriesByName) -> Result<(), S::Error> {
    index.visit(METRIC_NAME, Values::ALL, &mut |name, postings| {
        postings.apply(How::Add, found.entry(name.to_owned()).or_default());
        ControlFlow::Continue(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figures_of_shards_add_up_and_truncated_ones_are_an_error() {
        let volume = Volume { series: 1, new_series: 2, samples: 3, bytes: 400, pages: 5, fixed_bytes: 6 };
        let shard = |names: &[&str], times_ms, has_day_before| {
            DayVolume { metrics: names.iter().map(|name| ((*name).to_owned(), volume)).collect(), times_ms, has_day_before }.encode()
        };
        let (mut sum, first) = (DayVolume::default(), shard(&["a", "b"], Some((5, 7)), true));
        for encoded in [&first, &shard(&["b"], Some((6, 9)), false), &shard(&[], None, false)] {
            sum.add_encoded(encoded).unwrap();
        }
        let twice = Volume { series: 2, new_series: 4, samples: 6, bytes: 800, pages: 10, fixed_bytes: 12 };
        let metrics = BTreeMap::from([("a".to_owned(), volume), ("b".to_owned(), twice)]);
        assert_eq!(sum, DayVolume { metrics, times_ms: Some((5, 9)), has_day_before: true });
        assert!((0..first.len()).all(|length| DayVolume::default().add_encoded(&first[..length]).is_err()));
    }
}
