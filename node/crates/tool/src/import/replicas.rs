//! Merges the samples that HA replicas scraped from the same target.

use exchange::chunk::Chunk;
use model::Labels;
use xxhash_rust::xxh3::xxh3_64;

use crate::transfer::{Series, TransferError};

/// The scrape interval that is assumed where a replica has only one sample.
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
    let own = series.samples()?;
    let mut times: Vec<i64> =
        own.floats.iter().map(|sample| sample.timestamp_ms).chain(own.histograms.iter().map(|(time, _)| *time)).collect();
    times.sort_unstable();
    let mut intervals: Vec<u64> = times.windows(2).map(|pair| pair[1].abs_diff(pair[0])).collect();
    intervals.sort_unstable();
    let interval_ms = intervals.get(intervals.len().saturating_sub(1) / 2).copied().unwrap_or(DEFAULT_INTERVAL_MS);

    let mut samples = other.samples()?;
    samples.retain(|time_ms| {
        let next = times.partition_point(|own_ms| *own_ms < time_ms);
        times[next.saturating_sub(1)..].iter().take(2).all(|own_ms| own_ms.abs_diff(time_ms) > interval_ms / 4 * 3)
    });
    series.chunks.extend(samples.encode());
    Ok(other.sample_count() - samples.len() as u64)
}
