//! Merges the samples that HA replicas scraped from the same target.

use std::collections::BTreeSet;

use exchange::chunk::{Chunk, Samples};
use model::replicas::{COVERED_MS_MAX, scrape_interval_ms};
use model::sample::STALE_NAN_BITS;
use model::time::format_time;
use model::{Labels, Timestamp};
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
    pub(super) conflicts: Option<Conflicts>,
    /// The timestamps of the samples that were left out.
    left_out: Vec<Timestamp>,
}

/// Samples that lack a replica label and were left out, although they may be of the replica that covers them.
#[derive(Debug)]
pub(super) struct Conflicts {
    pub(super) samples: u64,
    first_ms: Timestamp,
    replica: String,
}

impl Conflicts {
    pub(super) fn message(&self, labels: &Labels) -> String {
        format!(
            "the sample of {labels} at {} lacks a replica label, and lies between samples of the HA replica {:?}. If it is of another \
             replica, nothing is missing. If it is of this one, import the samples that lack the label NAME again, by themselves and \
             without a replica: select series with --match '{{__name__!=\"\",NAME=\"\"}}' or blocks with --block-label NAME=, omit \
             --ha-replica-name, and replace any --replica-label with `--replica-label= --label OTHER=` for each other replica label",
            format_time(self.first_ms),
            self.replica
        )
    }
}

impl Merged {
    pub(super) fn new(labels: Labels) -> Self {
        let series = Series { labels, chunks: Vec::new() };
        Self { series, owners: Vec::new(), deduplicated: 0, conflicts: None, left_out: Vec::new() }
    }

    /// Adds those samples of a replica that fall into the gaps of the earlier ones. `chunks` must be all that the replica has, and
    /// replicas must come in the order of [`rank`].
    pub(super) fn add(&mut self, replica: String, chunks: Vec<Chunk>) -> Result<(), TransferError> {
        let chunks = if self.series.chunks.is_empty() { chunks } else { self.keep_in_gaps(&replica, chunks)? };
        self.owners.extend((!chunks.is_empty()).then_some((replica, chunks.len())));
        self.series.chunks.extend(chunks);
        Ok(())
    }

    /// Returns the samples of a replica that fall into the gaps of the series, and counts the others.
    fn keep_in_gaps(&mut self, replica: &str, chunks: Vec<Chunk>) -> Result<Vec<Chunk>, TransferError> {
        let other = Series { labels: self.series.labels.clone(), chunks };
        let mut samples = other.samples()?;
        let ((times, stale_times), (other_times, other_stale_times)) = (times_of(&self.series.samples()?), times_of(&samples));
        // Replicas have the same interval, so the one with the longer distances has missed scrapes.
        let interval_ms = scrape_interval_ms(&times).into_iter().chain(scrape_interval_ms(&other_times)).min();
        let covered_ms = COVERED_MS_MAX.min(interval_ms.unwrap_or(DEFAULT_INTERVAL_MS) / 4 * 3);
        let gap_of = |time_ms: Timestamp| times.partition_point(|own_ms| *own_ms < time_ms);
        // Between regular scrapes the nearest sample is at most half the interval away, and for a missed scrape a whole interval.
        let is_uncovered = |time_ms: Timestamp| {
            times[gap_of(time_ms).saturating_sub(1)..].iter().take(2).all(|own_ms| own_ms.abs_diff(time_ms) > covered_ms)
        };
        // A stale marker takes only its own timestamp: the scrape may have failed only on its replica.
        let is_taken = |time_ms: Timestamp| times.binary_search(&time_ms).is_ok() || stale_times.binary_search(&time_ms).is_ok();
        // Samples that may be of an earlier replica fill a gap up to its ends, so that none is lost where the label begins or ends.
        let same = self.owners.iter().map(|(name, _)| name).find(|name| may_be(replica, name));
        let filled: BTreeSet<usize> = other_times.iter().copied().filter(|t| same.is_some() && is_uncovered(*t)).map(gap_of).collect();
        let is_kept = |time_ms: Timestamp| !is_taken(time_ms) && (is_uncovered(time_ms) || filled.contains(&gap_of(time_ms)));
        let mut left_out: Vec<Timestamp> = other_times.into_iter().chain(other_stale_times).filter(|t| !is_kept(*t)).collect();
        samples.retain(is_kept);
        self.deduplicated += other.sample_count() - samples.len() as u64;
        if let Some(same) = same {
            self.left_out.sort_unstable();
            let mut conflicts = left_out.iter().filter(|t| !is_taken(**t) && self.left_out.binary_search(t).is_err());
            if let Some(&first_ms) = conflicts.next() {
                let count = 1 + conflicts.count() as u64;
                self.deduplicated -= count;
                self.conflicts.get_or_insert_with(|| Conflicts { samples: 0, first_ms, replica: same.clone() }).samples += count;
            }
        }
        self.left_out.append(&mut left_out);
        Ok(samples.encode())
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

fn parts(name: &str) -> impl Iterator<Item = &str> {
    name.split(',').filter(|part| !part.is_empty())
}

/// A digit by which replicas are ordered. Those that lack a replica label come last, so that they only fill gaps.
pub(super) fn rank(name: &str) -> usize {
    9usize.saturating_sub(parts(name).count())
}

/// Whether `name` is `other` without some of its replica labels.
fn may_be(name: &str, other: &str) -> bool {
    let mut others = parts(other);
    parts(name).all(|part| others.any(|other| other == part))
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

    /// Merges replicas with samples at times in seconds, and returns the numbers of kept, deduplicated and conflicting samples.
    fn counts(replicas: &[(&str, Vec<i64>)]) -> [u64; 3] {
        let mut merged = Merged::new(Labels::default());
        for (name, times) in replicas {
            let floats = times.iter().map(|time| Sample { timestamp_ms: time * 1000, value: 1.0 }).collect();
            merged.add((*name).to_owned(), Samples { floats, ..Samples::default() }.encode()).unwrap();
        }
        [merged.series.sample_count(), merged.deduplicated, merged.conflicts.map_or(0, |conflicts| conflicts.samples)]
    }

    #[test]
    fn samples_that_lack_a_replica_label_conflict_only_where_they_alternate() {
        let (even, odd) = (every(30, 0, 300), every(30, 15, 300));
        for (first, second) in [("a", ""), ("a,0", "0"), ("a,0", "a")] {
            assert!(rank(first) < rank(second));
            assert_eq!(counts(&[(first, odd.clone()), (second, even.clone())]), [10, 0, 10]);
        }
        for (first, second) in [("a", "b"), ("a,0", "1"), ("0,1", "1,0")] {
            assert_eq!(counts(&[(first, odd.clone()), (second, even.clone())]), [10, 10, 0]);
        }
        // A copy of either replica.
        for copy in [&even, &odd] {
            assert_eq!(counts(&[("a", odd.clone()), ("b", even.clone()), ("", copy.clone())]), [10, 20, 0]);
        }
        // The label begins, and is missing for a while. The samples at the changes are less than an interval apart.
        let (named, unnamed) = ([every(15, 302, 600), every(15, 902, 1200)].concat(), [every(15, 0, 301), every(15, 594, 900)].concat());
        assert_eq!(counts(&[("a", named), ("", unnamed)]), [82, 0, 0]);
    }

    #[test]
    fn a_stale_marker_covers_only_its_own_timestamp() {
        let first = [0, 15, 30, 45, 105, 120];
        assert_eq!(filled(&first, &[45], &every(15, 7, 120)), [52, 67, 82]);
        assert_eq!(filled(&first, &[45], &every(15, 0, 120)), [60, 75, 90]);
    }
}
