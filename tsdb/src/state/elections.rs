//! Which of several senders of the same series a shard follows (`invariants.md` C10): the first that comes, until it has been silent for a while.

mod coverage;
mod inherit;
mod interval;
mod spans;
mod tenure;

pub(crate) use inherit::InheritedElection;
pub(crate) use interval::Probe;
pub(crate) use spans::Spans;
pub(crate) use tenure::STEP_MS_MAX;

use crate::entry::{RulesVersion, Twin};
use crate::error::Corruption;
use crate::wire::{Reader, put_bytes};
use coverage::Coverage;
use interval::ScrapeInterval;
use model::Timestamp;
use spans::Span;
use std::collections::BTreeMap;
use tenure::Tenure;

/// The failover timeout of [`RulesVersion::V1`], and the shortest default timeout since, in milliseconds of entry time.
pub(crate) const SILENT_MS: i64 = 30_000;
/// How late a scrape may arrive without causing a failover. Prometheus holds samples back for up to 5 s and a scrape takes up to 10 s.
pub(crate) const SCRAPE_DELAY_MS: i64 = 15_000;
/// The scrape interval assumed until one is measured: Prometheus's default.
const ASSUMED_INTERVAL_MS: u32 = 60_000;
/// An elected replica has skipped time if it continues this much later, and two failover timeouts.
const SKIPPED_MS_MIN: i64 = 5 * 60_000;
/// Half of the usual scrape interval. It bounds [`ElectionTimes::same_scrape_ms`], because the interval may be only assumed.
const SAME_SCRAPE_MS_MAX: i64 = 7500;
/// The most clusters with an election, besides those of [`Elections::allow_more`].
pub(crate) const CLUSTERS_MAX: usize = 500;
/// The memory of an election without its names and spans. A shard has two copies of it.
const ELECTION_BYTES: u64 = 360;

/// The senders that are followed, by what they have in common with those that are not.
#[derive(Clone, Debug, Default)]
pub(crate) struct Elections {
    clusters: BTreeMap<Box<str>, Followed>,
    failover: Failover,
    /// Not stored, because it is set before each use.
    more_clusters: usize,
}

#[cfg(test)]
impl PartialEq for Elections {
    fn eq(&self, other: &Self) -> bool {
        (&self.clusters, self.failover) == (&other.clusters, other.failover)
    }
}

/// How long the elected replica of a cluster must be silent before another one is elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failover {
    /// This many milliseconds.
    Fixed(i64),
    /// One scrape interval and [`SCRAPE_DELAY_MS`], but at least [`SILENT_MS`].
    ByScrapeInterval,
}

impl Failover {
    pub(crate) fn new(version: RulesVersion, timeout_ms: Option<u32>) -> Self {
        match (timeout_ms, version) {
            (Some(timeout_ms), _) => Self::Fixed(i64::from(timeout_ms)),
            (None, RulesVersion::V1) => Self::Fixed(SILENT_MS),
            (None, _) => Self::ByScrapeInterval,
        }
    }
}

impl Default for Failover {
    fn default() -> Self {
        Self::new(RulesVersion::default(), None)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Followed {
    replica: Box<str>,
    /// Entry time of the last part of it.
    heard_ms: Timestamp,
    /// Belongs to the cluster, so it outlasts a failover.
    interval: ScrapeInterval,
    coverage: Coverage,
    tenure: Tenure,
    spans: Spans,
}

/// The times by which the samples of one cluster are deduplicated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElectionTimes {
    /// The failover timeout.
    pub(crate) timeout_ms: i64,
    /// How long a scrape may take.
    pub(crate) scrape_ms: i64,
    /// The newest sample of the replicas that were elected before the current one.
    pub(crate) failover_ms: Option<Timestamp>,
    /// The sample time that the elected replica has reached. `None` before version 5 of the write rules.
    pub(crate) progress_ms: Option<Timestamp>,
    /// When the elected replica took over from another. `None` before version 6.
    pub(crate) began_ms: Option<Timestamp>,
    behind_since_ms: Option<Timestamp>,
}

fn skipped_ms(timeout_ms: i64) -> i64 {
    SKIPPED_MS_MIN.max(2 * timeout_ms)
}

impl ElectionTimes {
    /// The distance between two samples of a replica beyond which it has skipped time.
    pub(crate) fn skipped_ms(&self) -> i64 {
        skipped_ms(self.timeout_ms)
    }

    /// Two replicas' samples that are closer than this count as the same scrape.
    pub(crate) fn same_scrape_ms(&self) -> i64 {
        SAME_SCRAPE_MS_MAX.min(self.scrape_ms / 2)
    }

    /// Returns [`Self::failover_ms`] if a scrape of an earlier replica may have ended after `t`.
    #[inline]
    pub(crate) fn failover_near(&self, t: Timestamp) -> Option<Timestamp> {
        self.failover_ms.filter(|failover_ms| t < failover_ms.saturating_add(self.scrape_ms))
    }
}

impl Followed {
    fn new(replica: &str, heard_ms: Timestamp) -> Self {
        Self {
            replica: replica.into(),
            heard_ms,
            interval: ScrapeInterval::default(),
            coverage: Coverage::default(),
            tenure: Tenure::default(),
            spans: Spans::default(),
        }
    }

    fn is_silent(&self, now_ms: Timestamp, failover: Failover) -> bool {
        now_ms.saturating_sub(self.heard_ms).saturating_sub(self.tenure.excused_ms) >= self.timeout_ms(failover)
    }

    fn timeout_ms(&self, failover: Failover) -> i64 {
        match failover {
            Failover::Fixed(timeout_ms) => timeout_ms,
            Failover::ByScrapeInterval => {
                // Whole seconds, so that jitter in the timestamps of a 15 s job does not lengthen its timeout.
                let interval_ms = self.interval.estimate_ms().unwrap_or(ASSUMED_INTERVAL_MS) / 1000 * 1000;
                SILENT_MS.max(i64::from(interval_ms) + SCRAPE_DELAY_MS)
            }
        }
    }
}

/// What becomes of a part of one of several senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Heard {
    /// It is taken, as those before it were.
    Followed,
    /// It is taken, and its sender is followed from now on.
    Elected,
    /// It is taken although nobody is followed: there are too many clusters. Samples may come twice then, but none is lost.
    NoRoom,
    /// It is passed over: another sender is followed.
    PassedOver,
}

impl Elections {
    /// Judges a part that comes at an entry time, and notes that its sender was heard.
    pub(crate) fn hear(&mut self, now_ms: Timestamp, Twin { cluster, replica }: Twin<'_>) -> Heard {
        if let Some(followed) = self.clusters.get_mut(cluster) {
            let is_same = *followed.replica == *replica;
            if !is_same && !followed.is_silent(now_ms, self.failover) {
                return Heard::PassedOver;
            }
            if !is_same {
                return self.replace(now_ms, Twin { cluster, replica });
            }
            followed.heard_ms = now_ms;
            followed.tenure.excused_ms = 0;
            return Heard::Followed;
        }
        if !self.make_room(now_ms) {
            return Heard::NoRoom;
        }
        self.clusters.insert(cluster.into(), Followed::new(replica, now_ms));
        Heard::Elected
    }

    /// Elects the sender in place of the elected replica of its cluster.
    pub(crate) fn replace(&mut self, now_ms: Timestamp, Twin { cluster, replica }: Twin<'_>) -> Heard {
        let Some(followed) = self.clusters.get_mut(cluster) else { return Heard::NoRoom };
        followed.replica = replica.into();
        followed.heard_ms = now_ms;
        followed.coverage.fail_over();
        followed.tenure = Tenure { began_ms: followed.tenure.began_ms, ..Tenure::default() };
        Heard::Elected
    }

    /// Returns whether another cluster fits, if necessary after removing those whose replica is silent.
    fn make_room(&mut self, now_ms: Timestamp) -> bool {
        if !self.has_room() {
            self.end_silent(now_ms, Timestamp::MAX);
        }
        self.has_room()
    }

    fn has_room(&self) -> bool {
        self.clusters.len() < CLUSTERS_MAX + self.more_clusters
    }

    /// Raises the bound on clusters by this many.
    pub(crate) fn allow_more(&mut self, clusters: usize) {
        self.more_clusters = clusters;
    }

    /// Ends the elections whose replica is silent, and was last heard before `before_ms`.
    pub(crate) fn end_silent(&mut self, now_ms: Timestamp, before_ms: Timestamp) {
        self.clusters.retain(|_, followed| followed.heard_ms >= before_ms || !followed.is_silent(now_ms, self.failover));
    }

    /// The number of clusters with an election.
    pub(crate) fn count(&self) -> usize {
        self.clusters.len()
    }

    /// Estimates the memory that the elections take in a shard.
    pub(crate) fn bytes(&self) -> u64 {
        let varying = |cluster: &str, followed: &Followed| cluster.len() + followed.replica.len() + size_of_val(&followed.spans.0[..]);
        self.clusters.iter().map(|(cluster, followed)| 2 * (ELECTION_BYTES + varying(cluster, followed) as u64)).sum()
    }

    /// Returns the clusters with an election.
    pub(crate) fn clusters(&self) -> impl Iterator<Item = &str> {
        self.clusters.keys().map(|cluster| &**cluster)
    }

    pub(crate) fn elected_replica(&self, cluster: &str) -> Option<&str> {
        self.clusters.get(cluster).map(|followed| &*followed.replica)
    }

    pub(crate) fn times(&self, cluster: &str) -> Option<ElectionTimes> {
        let followed = self.clusters.get(cluster)?;
        let timeout_ms = followed.timeout_ms(self.failover);
        Some(ElectionTimes {
            timeout_ms,
            scrape_ms: timeout_ms.min(followed.interval.estimate_ms().unwrap_or(ASSUMED_INTERVAL_MS).into()),
            failover_ms: followed.coverage.failover_ms,
            // A single sample from the future is no progress.
            progress_ms: followed.coverage.newest_ms.min(Some(followed.heard_ms)),
            began_ms: followed.tenure.began_ms,
            behind_since_ms: followed.tenure.behind_since_ms,
        })
    }

    /// Records that the elected replica of `cluster` has written a sample at `timestamp_ms`.
    pub(crate) fn cover(&mut self, cluster: &str, timestamp_ms: Timestamp) {
        if let Some(followed) = self.clusters.get_mut(cluster) {
            followed.coverage.newest_ms = followed.coverage.newest_ms.max(Some(timestamp_ms));
        }
    }

    pub(crate) fn spans(&self, cluster: &str) -> Option<&Spans> {
        self.clusters.get(cluster).map(|followed| &followed.spans)
    }

    /// Records that the replica of `cluster` with the hash `replica` has sent samples at `times_ms`.
    pub(crate) fn add_spans(&mut self, cluster: &str, replica: u64, times_ms: impl IntoIterator<Item = Timestamp>) {
        let Some(followed) = self.clusters.get_mut(cluster) else { return };
        let skipped_ms = skipped_ms(followed.timeout_ms(self.failover));
        let mut times_ms = times_ms.into_iter().peekable();
        while let Some(t) = times_ms.next() {
            let mut span = Span { replica, first_ms: t, last_ms: t };
            while let Some(t) = times_ms.next_if(|t| t.abs_diff((*t).clamp(span.first_ms, span.last_ms)) <= skipped_ms.unsigned_abs()) {
                span = Span { replica, first_ms: span.first_ms.min(t), last_ms: span.last_ms.max(t) };
            }
            followed.spans.add(&[span], skipped_ms);
        }
    }

    /// Assumes that the elected replicas were up to date, when version 5 of the write rules begins.
    pub(crate) fn begin_coverage(&mut self) {
        self.clusters.values_mut().for_each(|followed| followed.coverage.newest_ms = Some(followed.heard_ms));
    }

    /// Whether a part would be passed over at an entry time; notes nothing.
    pub(crate) fn would_pass_over(&self, now_ms: Timestamp, Twin { cluster, replica }: Twin<'_>) -> bool {
        self.clusters.get(cluster).is_some_and(|followed| *followed.replica != *replica && !followed.is_silent(now_ms, self.failover))
    }

    /// Lets the failover timeout of replicas that were heard after `now_ms` run from then on.
    pub(crate) fn step_back(&mut self, now_ms: Timestamp) {
        for followed in self.clusters.values_mut() {
            followed.heard_ms = followed.heard_ms.min(now_ms);
            followed.interval.step_back(now_ms);
            followed.coverage.step_back(now_ms);
            followed.tenure.step_back(now_ms);
            followed.spans.step_back(now_ms);
        }
    }

    pub(crate) fn set_failover(&mut self, failover: Failover) {
        self.failover = failover;
    }

    /// Records the distance between two consecutive samples of a series that the elected replica of `cluster` wrote.
    pub(crate) fn measure(&mut self, now_ms: Timestamp, cluster: &str, distance_ms: i64) {
        if let Some(followed) = self.clusters.get_mut(cluster) {
            followed.interval.measure(now_ms, distance_ms);
        }
    }

    /// Whether the sender is a standby replica whose samples are needed to measure the scrape interval.
    pub(crate) fn needs_standby_samples(&self, Twin { cluster, replica }: Twin<'_>) -> bool {
        let is_unmeasured = |followed: &Followed| followed.interval.estimate_ms().is_none() && *followed.replica != *replica;
        self.failover == Failover::ByScrapeInterval && self.clusters.get(cluster).is_some_and(is_unmeasured)
    }

    /// Records a sample of a standby replica of `cluster`.
    pub(crate) fn observe_standby(&mut self, now_ms: Timestamp, cluster: &str, sample: Probe) {
        if let Some(followed) = self.clusters.get_mut(cluster) {
            followed.interval.observe_standby(now_ms, sample);
        }
    }

    /// Makes this a copy of `other` again, after a part of a sender of `cluster` was judged there.
    pub(crate) fn catch_up(&mut self, other: &Self, cluster: &str) {
        self.more_clusters = other.more_clusters;
        let count = self.count();
        match (self.clusters.get_mut(cluster), other.clusters.get(cluster)) {
            (Some(own), Some(followed)) if own.replica == followed.replica => {
                own.heard_ms = followed.heard_ms;
                own.interval = followed.interval;
                own.coverage = followed.coverage;
                own.tenure = followed.tenure;
                own.spans.0.clone_from(&followed.spans.0);
            }
            // There was no room.
            (None, None) => {}
            (Some(own), Some(followed)) => own.clone_from(followed),
            // No other election has ended to make room for it.
            (None, Some(followed)) if count + 1 == other.count() => _ = self.clusters.insert(cluster.into(), followed.clone()),
            _ => self.clone_from(other),
        }
    }

    /// Each as a record of its own: `cluster | replica | heard_ms i64`.
    pub(crate) fn write(&self, mut record: impl FnMut(&[u8])) {
        let mut out = Vec::new();
        for (cluster, Followed { replica, heard_ms, interval: _, coverage: _, tenure: _, spans: _ }) in &self.clusters {
            out.clear();
            put_bytes(&mut out, cluster.as_bytes());
            put_bytes(&mut out, replica.as_bytes());
            out.extend_from_slice(&heard_ms.to_le_bytes());
            record(&out);
        }
    }

    /// Reads one record that [`Elections::write`] gave.
    pub(crate) fn read(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let (cluster, replica) = (r.text()?.into(), r.text()?);
        self.clusters.insert(cluster, Followed::new(replica, i64::from_le_bytes(r.array()?)));
        Ok(())
    }

    /// Writes one record, `cluster | interval`, for each cluster whose scrape interval is being measured.
    pub(crate) fn write_intervals(&self, mut record: impl FnMut(&[u8])) {
        let mut out = Vec::new();
        for (cluster, followed) in self.clusters.iter().filter(|(_, followed)| followed.interval != ScrapeInterval::default()) {
            out.clear();
            put_bytes(&mut out, cluster.as_bytes());
            followed.interval.write(&mut out);
            record(&out);
        }
    }

    /// Reads one record of [`Elections::write_intervals`], after all records of [`Elections::write`].
    pub(crate) fn read_interval(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let followed = self.clusters.get_mut(r.text()?).ok_or(Corruption::new("scrape interval without an election"))?;
        followed.interval = ScrapeInterval::read(r)?;
        Ok(())
    }

    /// Writes one record, `cluster | coverage`, for each cluster that has one.
    pub(crate) fn write_coverage(&self, mut record: impl FnMut(&[u8])) {
        for (cluster, followed) in self.clusters.iter().filter(|(_, followed)| followed.coverage != Coverage::default()) {
            let mut out = Vec::new();
            put_bytes(&mut out, cluster.as_bytes());
            followed.coverage.write(&mut out);
            record(&out);
        }
    }

    /// Reads one record of [`Elections::write_coverage`], after all records of [`Elections::write`].
    pub(crate) fn read_coverage(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        let followed = self.clusters.get_mut(r.text()?).ok_or(Corruption::new("coverage without an election"))?;
        followed.coverage = Coverage::read(r)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn twin<'a>(cluster: &'a str, replica: &'a str) -> Twin<'a> {
        Twin { cluster, replica }
    }

    #[test]
    fn c10_the_first_sender_is_followed_and_another_once_it_was_silent_for_30_s() {
        let mut elections = Elections::default();
        let (a, b) = (twin("eu", "a"), twin("eu", "b"));
        for (at_ms, sender, expected) in [
            (0, a, Heard::Elected),
            (10, b, Heard::PassedOver),
            (20_000, a, Heard::Followed),
            (49_999, b, Heard::PassedOver),
            (50_000, b, Heard::Elected),
            (50_000, a, Heard::PassedOver),
            // Silent for long, but nobody came in between.
            (500_000, b, Heard::Followed),
            (500_001, a, Heard::PassedOver),
        ] {
            assert_eq!(elections.would_pass_over(at_ms, sender), expected == Heard::PassedOver, "{at_ms}");
            assert_eq!(elections.hear(at_ms, sender), expected, "{at_ms}");
        }
        assert_eq!(elections.hear(500_001, twin("us", "a")), Heard::Elected, "clusters elect apart");
    }

    #[test]
    fn c10_clusters_beyond_the_bound_are_taken_without_an_election_until_others_fall_silent() {
        let mut elections = Elections::default();
        let names: Vec<String> = (0..=CLUSTERS_MAX).map(|n| n.to_string()).collect();
        for name in &names[..CLUSTERS_MAX] {
            assert_eq!(elections.hear(0, twin(name, "a")), Heard::Elected);
        }
        let last = names.last().unwrap();
        for replica in ["a", "b"] {
            assert_eq!(elections.hear(SILENT_MS - 1, twin(last, replica)), Heard::NoRoom);
        }
        assert_eq!(elections.hear(SILENT_MS - 1, twin("7", "b")), Heard::PassedOver);
        assert_eq!(elections.hear(SILENT_MS, twin(last, "b")), Heard::Elected);
        assert_eq!(elections.clusters.len(), 1, "the silent ones make room");
    }

    #[test]
    fn c16_spans_count_as_memory() {
        let mut elections = Elections::default();
        elections.hear(0, twin("eu", "a"));
        let before = elections.bytes();
        elections.add_spans("eu", 1, (0..10).map(|hour| hour * 3_600_000));
        assert_eq!(elections.bytes() - before, 2 * 10 * size_of::<Span>() as u64);
    }

    #[test]
    fn a_copy_that_catches_up_stays_one() {
        let (mut elections, mut copy) = (Elections::default(), Elections::default());
        let names: Vec<String> = (0..CLUSTERS_MAX + 20).map(|n| n.to_string()).collect();
        for round in 0..4 {
            for (n, name) in names.iter().enumerate() {
                let sender = twin(name, ["a", "b"][(n + round) % 2]);
                elections.hear(round as i64 * 17_000 + n as i64, sender);
                copy.catch_up(&elections, sender.cluster);
                assert_eq!(copy, elections, "{round} {n}");
            }
        }
    }
}
