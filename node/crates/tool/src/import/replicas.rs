//! Merges the samples that HA replicas scraped from the same target.

use exchange::chunk::{Chunk, Samples};
use model::Labels;
use model::replicas::{COVERED_MS_MAX, scrape_interval_ms};
use model::sample::STALE_NAN_BITS;
use xxhash_rust::xxh3::xxh3_64;

use crate::transfer::{Series, TransferError};

/// The scrape interval that is assumed where no replica has two samples.
const DEFAULT_INTERVAL_MS: u64 = 60_000;
/// The length from which a name is replaced by its hash, so that it fits into a URL.
const NAME_BYTES_MAX: usize = 512;

/// A series whose samples may come from several HA replicas. Each is sent under its own name, so that later imports can tell them apart.
#[derive(Debug)]
pub(super) struct Merged {
    pub(super) series: Series,
    /// Divides the chunks in their order: the name of a replica, or an empty one, and its number of chunks.
    pub(super) owners: Vec<(String, usize)>,
    pub(super) deduplicated: u64,
}

impl Merged {
    pub(super) fn new(labels: Labels) -> Self {
        Self { series: Series { labels, chunks: Vec::new() }, owners: Vec::new(), deduplicated: 0 }
    }

    /// Adds those samples of a replica that fall into the gaps of the earlier ones. `chunks` must be all that the replica has.
    pub(super) fn add(&mut self, replica: String, chunks: Vec<Chunk>) -> Result<(), TransferError> {
        let (before, other) = (self.series.chunks.len(), Series { labels: self.series.labels.clone(), chunks });
        self.deduplicated += fill_gaps(&mut self.series, other)?;
        let added = self.series.chunks.len() - before;
        self.owners.extend((added > 0).then_some((replica, added)));
        Ok(())
    }
}

/// Joins the parts of the name of a replica. The result is empty if all of them are.
pub(super) fn join_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let joined = names.into_iter().filter(|name| !name.is_empty()).collect::<Vec<_>>().join(",");
    if joined.len() <= NAME_BYTES_MAX {
        return joined;
    }
    format!("{:016x}", xxh3_64(joined.as_bytes()))
}

/// Adds to `series` the samples of `other` that fall into its gaps, and returns the number of the remaining ones.
///
/// A sample is in a gap if the nearest sample of `series` is more than three quarters of the scrape interval away. Between regular
/// scrapes it is at most half the interval away, and in place of a missed scrape it is a whole interval away.
fn fill_gaps(series: &mut Series, other: Series) -> Result<u64, TransferError> {
    if series.chunks.is_empty() {
        series.chunks = other.chunks;
        return Ok(0);
    }
    let (own, mut samples) = (series.samples()?, other.samples()?);
    let ((times, stale_times), (other_times, _)) = (times_of(&own), times_of(&samples));
    // Replicas have the same interval, so the one with the longer distances has missed scrapes.
    let interval_ms = scrape_interval_ms(&times).into_iter().chain(scrape_interval_ms(&other_times)).min();
    let covered_ms = COVERED_MS_MAX.min(interval_ms.unwrap_or(DEFAULT_INTERVAL_MS) / 4 * 3);
    samples.retain(|time_ms| {
        let next = times.partition_point(|own_ms| *own_ms < time_ms);
        let is_in_gap = times[next.saturating_sub(1)..].iter().take(2).all(|own_ms| own_ms.abs_diff(time_ms) > covered_ms);
        // A stale marker takes only its own timestamp: the scrape may have failed only on its replica.
        is_in_gap && stale_times.binary_search(&time_ms).is_err()
    });
    series.chunks.extend(samples.encode());
    Ok(other.sample_count() - samples.len() as u64)
}

/// Returns the timestamps of the values, and those of the stale markers, in order.
fn times_of(samples: &Samples) -> (Vec<i64>, Vec<i64>) {
    let floats = samples.floats.iter().map(|sample| (sample.timestamp_ms, sample.value.to_bits() == STALE_NAN_BITS));
    let mut all: Vec<(i64, bool)> =
        floats.chain(samples.histograms.iter().map(|(time_ms, histogram)| (*time_ms, histogram.is_stale()))).collect();
    all.sort_unstable();
    all.dedup();
    [false, true].map(|wanted| all.iter().filter(|(_, is_stale)| *is_stale == wanted).map(|(time_ms, _)| *time_ms).collect()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Sample;

    /// Returns the times of `second` that fill the gaps of `first`, which has stale markers at `stale`. All are in seconds.
    fn filled(first: &[i64], stale: &[i64], second: &[i64]) -> Vec<i64> {
        let chunks = |times: &[i64], stale: &[i64], value: f64| {
            let value = |time| if stale.contains(time) { f64::from_bits(STALE_NAN_BITS) } else { value };
            let floats = times.iter().map(|time| Sample { timestamp_ms: time * 1000, value: value(time) }).collect();
            Samples { floats, ..Samples::default() }.encode()
        };
        let mut merged = Merged::new(Labels::default());
        merged.add("a".to_owned(), chunks(first, stale, 1.0)).unwrap();
        merged.add("b".to_owned(), chunks(second, &[], 2.0)).unwrap();
        let floats = merged.series.samples().unwrap().floats;
        assert_eq!(floats.len() as u64 + merged.deduplicated, (first.len() + second.len()) as u64);
        floats.iter().filter(|sample| sample.value > 1.0).map(|sample| sample.timestamp_ms / 1000).collect()
    }

    fn every(step: usize, from: i64, to: i64) -> Vec<i64> {
        (from..to).step_by(step).collect()
    }

    #[test]
    fn a_replica_with_few_samples_covers_only_their_surroundings() {
        let healthy = every(15, 7, 3600);
        for sparse in [vec![0, 3000], vec![0, 15, 1200, 2400, 3585], every(300, 0, 3600), vec![1800]] {
            let expected: Vec<i64> = healthy.iter().copied().filter(|time| sparse.iter().all(|own| own.abs_diff(*time) > 11)).collect();
            assert_eq!(filled(&sparse, &[], &healthy), expected, "{sparse:?}");
            assert_eq!(filled(&healthy, &[], &sparse), [0; 0], "{sparse:?}");
        }
        assert_eq!(filled(&[0, 3000], &[], &[1000, 4000]), [1000, 4000]);
        assert_eq!(filled(&[0, 300, 600, 1200, 1500], &[], &every(300, 100, 1500)), [1000]);
    }

    #[test]
    fn a_stale_marker_covers_only_its_own_timestamp() {
        let first = [0, 15, 30, 45, 105, 120];
        assert_eq!(filled(&first, &[45], &every(15, 7, 120)), [52, 67, 82]);
        assert_eq!(filled(&first, &[45], &every(15, 0, 120)), [60, 75, 90]);
    }
}
