//! Merges the samples that HA replicas scraped from the same target.

use std::collections::BTreeSet;

use exchange::chunk::{Chunk, Samples};
use model::replicas::{COVERED_MS_MAX, scrape_interval_ms};
use model::sample::STALE_NAN_BITS;
use model::time::format_time;
use model::{Labels, Timestamp};

use super::replica::Replica;
use crate::transfer::{Series, TransferError};

/// The scrape interval that is assumed where no replica has two samples.
const DEFAULT_INTERVAL_MS: u64 = 60_000;
/// Two replicas are copies if the other one has at least one in this many timestamps of the smaller one.
const SHARED_ONE_IN: usize = 4;

/// A series whose samples may come from several HA replicas. Each is sent under its own name, so that later imports can tell them apart.
#[derive(Debug)]
pub(super) struct Merged {
    pub(super) series: Series,
    /// Divides the chunks in their order: the name of a replica, or an empty one, and its number of chunks.
    pub(super) owners: Vec<(String, usize)>,
    pub(super) deduplicated: u64,
    pub(super) conflicts: Option<Conflicts>,
    /// The replicas that were added, also those that filled no gap.
    replicas: Vec<Replica>,
    /// The timestamps of the samples that were left out.
    left_out: Vec<Timestamp>,
}

/// Samples that were left out, although they may be of the server whose samples cover them.
#[derive(Debug)]
pub(super) struct Conflicts {
    pub(super) samples: u64,
    first_ms: Timestamp,
    /// The name of their replica.
    own: String,
    /// The names of the replicas that may be the same server. There is at least one.
    candidates: Vec<String>,
}

impl Conflicts {
    pub(super) fn message(&self, labels: &Labels) -> String {
        let Self { own, candidates, .. } = self;
        let subject = if own.is_empty() { "has no HA replica".to_owned() } else { format!("is of the HA replica {own:?}") };
        let option = |name: &str| match own.as_str() {
            "" => format!("--ha-replica-name={}", quoted(name)),
            own => format!("--ha-replica-alias={}={}", quoted(own), quoted(name)),
        };
        let choices: Vec<String> = candidates.iter().map(|name| format!("`{}` if it is {name:?}", option(name))).collect();
        format!(
            "the sample of {labels} at {} {subject}, and lies between samples that may be of the same server. If they are of another \
             server, this series lacks nothing. Otherwise repeat the command, and later ones, with {}. The option applies to all series, \
             and a wrong name interleaves two servers, so use --match if it holds only for some, such as those of one cluster",
            format_time(self.first_ms),
            choices.join(", or ")
        )
    }
}

/// Quotes a name for a shell, unless it needs no quotes.
fn quoted(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.,:/".contains(c));
    if is_plain { name.to_owned() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

impl Merged {
    /// Merges all replicas of a series. `damaged` gets the error of a replica that cannot be decoded, and may end the merge.
    pub(super) fn of(
        labels: Labels,
        replicas: impl IntoIterator<Item = (Replica, Vec<Chunk>)>,
        mut damaged: impl FnMut(TransferError) -> Result<(), TransferError>,
    ) -> Result<Self, TransferError> {
        let series = Series { labels, chunks: Vec::new() };
        let mut merged = Self { series, owners: Vec::new(), deduplicated: 0, conflicts: None, replicas: Vec::new(), left_out: Vec::new() };
        let mut replicas: Vec<_> = replicas.into_iter().collect();
        replicas.sort_by_cached_key(|(replica, _)| replica.rank());
        let mut servers = Vec::new();
        for (replica, chunks) in replicas {
            merged.gather(&mut servers, replica, chunks).or_else(&mut damaged)?;
        }
        servers.into_iter().try_for_each(|(replica, chunks)| merged.add(replica, chunks).or_else(&mut damaged))?;
        Ok(merged)
    }

    /// Adds a replica to `servers`. If it is a copy of one of them, that one gets the samples that it lacks instead.
    ///
    /// A copy has the same name, or many of the same timestamps and no label that sets it apart: two servers scrape at different times.
    fn gather(&mut self, servers: &mut Vec<(Replica, Vec<Chunk>)>, mut replica: Replica, chunks: Vec<Chunk>) -> Result<(), TransferError> {
        let is_known = servers.iter().any(|(server, _)| server.name == replica.name);
        let copy = Series { labels: self.series.labels.clone(), chunks };
        for (server, own) in servers.iter_mut() {
            if server.name != replica.name && (is_known || server.differs_from(&replica)) {
                continue;
            }
            let mut samples = copy.samples()?;
            let (times, stale_times) = times_of(&Series { labels: copy.labels.clone(), chunks: own.clone() }.samples()?);
            let count = samples.len();
            samples.retain(|time_ms| times.binary_search(&time_ms).is_err() && stale_times.binary_search(&time_ms).is_err());
            let shared = count - samples.len();
            if is_known || (shared > 0 && shared * SHARED_ONE_IN >= count.min(times.len())) {
                self.deduplicated += copy.sample_count() - samples.len() as u64;
                server.labels.append(&mut replica.labels);
                own.extend(samples.encode());
                return Ok(());
            }
        }
        servers.push((replica, copy.chunks));
        Ok(())
    }

    fn add(&mut self, replica: Replica, chunks: Vec<Chunk>) -> Result<(), TransferError> {
        let candidates: Vec<String> =
            self.replicas.iter().filter(|other| !other.differs_from(&replica)).map(|other| other.name.clone()).collect();
        let same = self.owners.iter().map(|(name, _)| name).find(|name| candidates.contains(name)).cloned();
        let candidates = same.is_some().then_some(candidates);
        let chunks = if self.series.chunks.is_empty() { chunks } else { self.keep_in_gaps(&replica.name, chunks, candidates)? };
        // Under another name, the workspace would drop samples that alternate with those of what may be the same server.
        let owner = same.filter(|_| !replica.name.is_empty()).unwrap_or_else(|| replica.name.clone());
        self.owners.extend((!chunks.is_empty()).then_some((owner, chunks.len())));
        self.series.chunks.extend(chunks);
        self.replicas.push(replica);
        Ok(())
    }

    /// Returns the samples of a replica that fall into the gaps of the series, and counts the others. `candidates` are the
    /// replicas that may be the same server, if the series has samples of one.
    fn keep_in_gaps(&mut self, name: &str, chunks: Vec<Chunk>, candidates: Option<Vec<String>>) -> Result<Vec<Chunk>, TransferError> {
        let other = Series { labels: self.series.labels.clone(), chunks };
        let mut samples = other.samples()?;
        let ((times, stale_times), (other_times, other_stale_times)) = (times_of(&self.series.samples()?), times_of(&samples));
        // Replicas have the same interval, so the one with the longer distances has missed scrapes.
        let own_interval_ms = scrape_interval_ms(&times);
        let interval_ms = own_interval_ms.into_iter().chain(scrape_interval_ms(&other_times)).min();
        let covered_ms = COVERED_MS_MAX.min(interval_ms.unwrap_or(DEFAULT_INTERVAL_MS) / 4 * 3);
        let gap_of = |time_ms: Timestamp| times.partition_point(|own_ms| *own_ms < time_ms);
        // Between regular scrapes the nearest sample is at most half the interval away, and for a missed scrape a whole interval.
        let is_uncovered = |time_ms: Timestamp| {
            times[gap_of(time_ms).saturating_sub(1)..].iter().take(2).all(|own_ms| own_ms.abs_diff(time_ms) > covered_ms)
        };
        // A stale marker takes only its own timestamp: the scrape may have failed only on its replica.
        let is_taken = |time_ms: Timestamp| times.binary_search(&time_ms).is_ok() || stale_times.binary_search(&time_ms).is_ok();
        // Samples that may be of the same server fill an outage up to its ends, so that none is lost where a label begins or ends.
        let is_outage = |gap: &usize| {
            let ends = gap.checked_sub(1).map(|before| times[before]).zip(times.get(*gap));
            ends.zip(own_interval_ms).is_none_or(|((first_ms, last_ms), interval_ms)| last_ms.abs_diff(first_ms) > interval_ms / 2 * 3)
        };
        let uncovered = other_times.iter().copied().filter(|t| candidates.is_some() && is_uncovered(*t));
        let filled: BTreeSet<usize> = uncovered.map(gap_of).filter(is_outage).collect();
        let is_kept = |time_ms: Timestamp| !is_taken(time_ms) && (is_uncovered(time_ms) || filled.contains(&gap_of(time_ms)));
        let mut left_out: Vec<Timestamp> = other_times.into_iter().chain(other_stale_times).filter(|t| !is_kept(*t)).collect();
        samples.retain(is_kept);
        self.deduplicated += other.sample_count() - samples.len() as u64;
        if let Some(candidates) = candidates {
            self.left_out.sort_unstable();
            let mut conflicts = left_out.iter().filter(|t| !is_taken(**t) && self.left_out.binary_search(t).is_err());
            if let Some(&first_ms) = conflicts.next() {
                let count = 1 + conflicts.count() as u64;
                self.deduplicated -= count;
                self.conflicts.get_or_insert(Conflicts { samples: 0, first_ms, own: name.to_owned(), candidates }).samples += count;
            }
        }
        self.left_out.append(&mut left_out);
        Ok(samples.encode())
    }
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

    /// Returns the replica with labels such as `p=a,r=0`.
    fn replica(labels: &str) -> Replica {
        let labels = Labels::from_pairs(labels.split(',').filter_map(|label| label.split_once('=')));
        Replica::new(&labels, &Labels::default(), None)
    }

    /// Returns the times of `second` that fill the gaps of `first`, which has stale markers at `stale`. All are in seconds.
    fn filled(first: &[i64], stale: &[i64], second: &[i64]) -> Vec<i64> {
        let chunks = |times: &[i64], stale: &[i64], value: f64| {
            let value = |time| if stale.contains(time) { f64::from_bits(STALE_NAN_BITS) } else { value };
            let floats = times.iter().map(|time| Sample { timestamp_ms: time * 1000, value: value(time) }).collect();
            Samples { floats, ..Samples::default() }.encode()
        };
        let replicas = [(replica("p=a"), chunks(first, stale, 1.0)), (replica("p=b"), chunks(second, &[], 2.0))];
        let merged = Merged::of(Labels::default(), replicas, Err).unwrap();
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
        let replicas = replicas.iter().map(|(labels, times)| {
            let floats = times.iter().map(|time| Sample { timestamp_ms: time * 1000, value: 1.0 }).collect();
            (replica(labels), Samples { floats, ..Samples::default() }.encode())
        });
        let merged = Merged::of(Labels::default(), replicas, Err).unwrap();
        [merged.series.sample_count(), merged.deduplicated, merged.conflicts.map_or(0, |conflicts| conflicts.samples)]
    }

    #[test]
    fn samples_that_may_be_of_the_same_server_conflict_where_they_alternate() {
        let (even, odd) = (every(30, 0, 300), every(30, 15, 300));
        for (first, second, expected) in [
            ("p=a", "", [10, 0, 10]),
            ("p=a", "p=a,r=0", [10, 0, 10]),
            ("p=a", "q=b", [10, 0, 10]),
            ("p=a", "receive_replica=0", [10, 0, 10]),
            ("receive_replica=0", "receive_replica=1", [10, 0, 10]),
            ("p=0", "receive_replica=0", [10, 0, 10]),
            ("p=a", "p=b", [10, 10, 0]),
            ("p=a,r=0", "r=1", [10, 10, 0]),
            ("p=a", "q=a", [20, 0, 0]),
            ("p=a", "p=a,receive_replica=0", [20, 0, 0]),
            ("p=a,receive_replica=0", "p=a,receive_replica=1", [20, 0, 0]),
        ] {
            assert_eq!(counts(&[(first, odd.clone()), (second, even.clone())]), expected, "{first} {second}");
        }
        // A copy of either replica.
        for copy in [&even, &odd] {
            assert_eq!(counts(&[("p=a", odd.clone()), ("p=b", even.clone()), ("", copy.clone())]), [10, 20, 0]);
        }
        // Copies that share samples, and servers with different intervals.
        let all = every(15, 0, 300);
        for (first, second) in [("receive_replica=0", "receive_replica=1"), ("p=a", "q=b"), ("p=a", "")] {
            assert_eq!(counts(&[(first, even.clone()), (second, all.clone())]), [20, 10, 0], "{first} {second}");
        }
        assert_eq!(counts(&[("p=a", every(60, 0, 301)), ("", every(30, 7, 300))]), [11, 0, 5]);
        // The label begins, and is missing for a while. The samples at the changes are less than an interval apart.
        let (named, unnamed) = ([every(15, 302, 600), every(15, 902, 1200)].concat(), [every(15, 0, 301), every(15, 594, 900)].concat());
        assert_eq!(counts(&[("p=a", named), ("", unnamed)]), [82, 0, 0]);
    }

    #[test]
    fn a_stale_marker_covers_only_its_own_timestamp() {
        let first = [0, 15, 30, 45, 105, 120];
        assert_eq!(filled(&first, &[45], &every(15, 7, 120)), [52, 67, 82]);
        assert_eq!(filled(&first, &[45], &every(15, 0, 120)), [60, 75, 90]);
    }
}
