//! Merges the samples that HA replicas scraped from the same target.

use std::collections::BTreeSet;

use exchange::chunk::{Chunk, Samples};
use model::replicas::{COVERED_MS_MAX, scrape_interval_ms};
use model::{Labels, Timestamp};

use super::conflicts::Conflict;
use super::replica::Replica;
use super::times::Times;
use crate::transfer::{Series, TransferError};

/// The scrape interval that is assumed where no replica has two samples.
const DEFAULT_INTERVAL_MS: u64 = 60_000;

/// A series whose samples may come from several HA replicas. Each is sent under its own name, so that later imports can tell them apart.
#[derive(Debug)]
pub(super) struct Merged {
    pub(super) series: Series,
    /// Divides the chunks in their order: the name of a replica, or an empty one, and its number of chunks.
    pub(super) owners: Vec<(String, usize)>,
    pub(super) deduplicated: u64,
    pub(super) conflicts: Vec<Conflict>,
    /// The replicas that were added, also those that filled no gap.
    replicas: Vec<Replica>,
    /// The timestamps of the samples that were left out.
    left_out: Vec<Timestamp>,
}

/// The samples of a replica and of its copies.
struct Server {
    replica: Replica,
    chunks: Vec<Chunk>,
    times: Times,
}

impl Merged {
    /// Merges all replicas of a series. `damaged` gets the error of a replica that cannot be decoded, and may end the merge.
    pub(super) fn of(
        labels: Labels,
        mut replicas: Vec<(Replica, Vec<Chunk>)>,
        mut damaged: impl FnMut(TransferError) -> Result<(), TransferError>,
    ) -> Result<Self, TransferError> {
        let series = Series { labels, chunks: Vec::new() };
        let mut merged =
            Self { series, owners: Vec::new(), deduplicated: 0, conflicts: Vec::new(), replicas: Vec::new(), left_out: Vec::new() };
        // A single replica is not decoded.
        if let [(replica, chunks)] = &mut replicas[..] {
            merged.push(&replica.name, std::mem::take(chunks));
            return Ok(merged);
        }
        replicas.sort_by_cached_key(|(replica, _)| replica.rank());
        let mut servers = Vec::new();
        for (replica, chunks) in replicas {
            merged.gather(&mut servers, replica, chunks).or_else(&mut damaged)?;
        }
        // A server that scrapes more often comes first, because it would fill the time between all scrapes of the other.
        let interval_ms = |server: &Server| scrape_interval_ms(&server.times.values);
        let longest_ms = servers.iter().filter_map(interval_ms).min().map(|shortest_ms| shortest_ms / 4 * 5);
        servers.sort_by_cached_key(|server| interval_ms(server) > longest_ms);
        servers.into_iter().try_for_each(|server| merged.add(server).or_else(&mut damaged))?;
        Ok(merged)
    }

    /// Adds a replica to `servers`, except for the samples in which it is a copy of one of them. That one gets those that it lacks.
    ///
    /// A replica is a copy of one with the same name, and of another one next to timestamps that both have, because two servers scrape
    /// at different times.
    fn gather(&mut self, servers: &mut Vec<Server>, mut replica: Replica, chunks: Vec<Chunk>) -> Result<(), TransferError> {
        let mut rest = Series { labels: self.series.labels.clone(), chunks };
        let mut samples = rest.samples()?;
        let (times, known) = (Times::of(&samples), servers.iter().position(|server| server.replica.name == replica.name));
        for (_, server) in servers.iter_mut().enumerate().filter(|(index, _)| known.is_none_or(|known| known == *index)) {
            if known.is_none() && !server.times.intersects(&times) {
                continue;
            }
            let is_shared = |time_ms: &Timestamp| times.values.binary_search(time_ms).is_ok();
            let is_copy = |time_ms| known.is_some() || server.times.has(time_ms) || server.times.neighbors(time_ms).iter().any(is_shared);
            let mut lacking = samples.clone();
            lacking.retain(|time_ms| is_copy(time_ms) && !server.times.has(time_ms));
            samples.retain(|time_ms| !is_copy(time_ms));
            self.deduplicated += rest.sample_count() - (lacking.len() + samples.len()) as u64;
            rest.chunks = samples.encode();
            server.chunks.extend(lacking.encode());
            server.times.add(&lacking);
        }
        match known {
            Some(known) => servers[known].replica.labels.append(&mut replica.labels),
            None => servers.push(Server { replica, chunks: rest.chunks, times: Times::of(&samples) }),
        }
        Ok(())
    }

    fn push(&mut self, name: &str, chunks: Vec<Chunk>) {
        self.owners.extend((!chunks.is_empty()).then(|| (name.to_owned(), chunks.len())));
        self.series.chunks.extend(chunks);
    }

    fn add(&mut self, Server { replica, chunks, times }: Server) -> Result<(), TransferError> {
        if self.series.chunks.is_empty() {
            self.push(&replica.name, chunks);
        } else if !chunks.is_empty() {
            self.fill_gaps(&replica, &Series { labels: self.series.labels.clone(), chunks }, &times)?;
        }
        self.replicas.push(replica);
        Ok(())
    }

    /// Adds the samples of a replica that fall into the gaps of the series, and counts the others.
    fn fill_gaps(&mut self, replica: &Replica, other: &Series, other_times: &Times) -> Result<(), TransferError> {
        let times = Times::of(&self.series.samples()?);
        let candidates: Vec<String> =
            self.replicas.iter().filter(|known| !known.differs_from(replica)).map(|known| known.name.clone()).collect();
        let may_be_same = self.owners.iter().any(|(name, _)| candidates.contains(name));
        // Replicas have the same interval, so the one with the longer distances has missed scrapes.
        let own_interval_ms = scrape_interval_ms(&times.values);
        let interval_ms = own_interval_ms.into_iter().chain(scrape_interval_ms(&other_times.values)).min();
        let covered_ms = COVERED_MS_MAX.min(interval_ms.unwrap_or(DEFAULT_INTERVAL_MS) / 4 * 3);
        // Between regular scrapes the nearest sample is at most half the interval away, and for a missed scrape a whole interval.
        let is_uncovered = |time_ms: Timestamp| times.neighbors(time_ms).iter().all(|own_ms| own_ms.abs_diff(time_ms) > covered_ms);
        // Samples that may be of the same server fill an outage up to its ends, so that none is lost where a label begins or ends.
        let is_in_outage = |time_ms: Timestamp| times.gap_ms(time_ms) > own_interval_ms.unwrap_or(0) / 2 * 3;
        let in_outages = other_times.values.iter().filter(|t| may_be_same && is_uncovered(**t) && is_in_outage(**t));
        let filled: BTreeSet<usize> = in_outages.map(|t| times.position(*t)).collect();
        // A stale marker takes only its own timestamp: the scrape may have failed only on its replica.
        let is_kept = |t: &Timestamp| (is_uncovered(*t) || (may_be_same && filled.contains(&times.position(*t)))) && !times.has(*t);
        let (mut kept, mut left_out): (Vec<Timestamp>, Vec<Timestamp>) = other_times.all().partition(is_kept);
        kept.sort_unstable();
        let mut samples = if kept.is_empty() { Samples::default() } else { other.samples()? };
        samples.retain(|time_ms| kept.binary_search(&time_ms).is_ok());
        self.deduplicated += other.sample_count() - samples.len() as u64;
        if may_be_same {
            self.left_out.sort_unstable();
            let mut conflicts = left_out.iter().filter(|t| !times.has(**t) && self.left_out.binary_search(t).is_err());
            if let Some(&first_ms) = conflicts.next() {
                let count = 1 + conflicts.count() as u64;
                self.deduplicated -= count;
                self.conflicts.push(Conflict { samples: count, first_ms, own: replica.name.clone(), candidates });
            }
            // Samples in short gaps are sent without a name. The workspace would otherwise drop them as those of another server.
            let (is_scattered, mut scattered) = (|time_ms| times.gap_ms(time_ms) <= 2 * COVERED_MS_MAX, samples.clone());
            scattered.retain(is_scattered);
            samples.retain(|time_ms| !is_scattered(time_ms));
            self.push("", scattered.encode());
        }
        self.left_out.append(&mut left_out);
        self.push(&replica.name, samples.encode());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Sample;
    use model::sample::STALE_NAN_BITS;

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
        let replicas = vec![(replica("p=a"), chunks(first, stale, 1.0)), (replica("p=b"), chunks(second, &[], 2.0))];
        let merged = Merged::of(Labels::default(), replicas, Err).unwrap();
        let floats = merged.series.samples().unwrap().floats;
        assert_eq!(floats.len() as u64 + merged.deduplicated, (first.len() + second.len()) as u64);
        floats.iter().filter(|sample| sample.value > 1.0).map(|sample| sample.timestamp_ms / 1000).collect()
    }

    fn every(step: usize, from: i64, to: i64) -> Vec<i64> {
        (from..to).step_by(step).collect()
    }

    #[test]
    fn a_replica_with_few_samples_hides_none_of_a_healthy_one() {
        let healthy = every(15, 7, 3600);
        for sparse in [vec![0, 3000], vec![0, 15, 1200, 2400, 3585], every(300, 0, 3600), every(60, 0, 3600)] {
            assert_eq!(filled(&sparse, &[], &healthy), healthy, "{sparse:?}");
            assert_eq!(filled(&healthy, &[], &sparse), [0; 0], "{sparse:?}");
        }
        assert_eq!(filled(&[1800], &[], &healthy), [every(15, 7, 1790), every(15, 1822, 3600)].concat());
        assert_eq!(filled(&[0, 3000], &[], &[1000, 4000]), [1000, 4000]);
        assert_eq!(filled(&[0, 300, 600, 1200, 1500], &[], &every(300, 100, 1500)), [1000]);
    }

    /// Merges replicas with samples at times in seconds, and returns the numbers of kept, deduplicated and conflicting samples.
    fn counts(replicas: &[(&str, Vec<i64>)]) -> [u64; 3] {
        let replicas = replicas.iter().map(|(labels, times)| {
            let floats = times.iter().map(|time| Sample { timestamp_ms: time * 1000, value: 1.0 }).collect();
            (replica(labels), Samples { floats, ..Samples::default() }.encode())
        });
        let merged = Merged::of(Labels::default(), replicas.collect(), Err).unwrap();
        [merged.series.sample_count(), merged.deduplicated, merged.conflicts.iter().map(|conflict| conflict.samples).sum()]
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
        for (first, second) in [("receive_replica=0", "receive_replica=1"), ("p=a", "q=b"), ("p=a", ""), ("p=a", "p=b")] {
            assert_eq!(counts(&[(first, even.clone()), (second, all.clone())]), [20, 10, 0], "{first} {second}");
        }
        assert_eq!(counts(&[("p=a", every(60, 0, 301)), ("", every(30, 7, 310))]), [11, 0, 6]);
        // A merged copy that changes from one server to the other.
        let merged = [every(15, 0, 150), every(15, 172, 300)].concat();
        assert_eq!(counts(&[("p=a", all), ("p=b", every(15, 7, 300)), ("", merged)]), [20, 39, 0]);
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
