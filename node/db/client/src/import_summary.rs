//! What became of the samples of an import.

use serde::Serialize;
use std::collections::BTreeMap;
use tsdb::verdict::{FirstError, PartVerdict, Refusal, SeriesLimit};

/// The reason for samples that relabel rules drop.
pub const RELABEL: &str = "relabel";
/// The reason for samples outside the workspace's retention, as in remote write.
pub const TOO_OLD: &str = "greater_than_max_sample_age";
/// The reason for samples that a retention rule does not keep.
pub const RETENTION_RULE: &str = "retention_rule";
/// The key of the example of a conflict.
const CONFLICTING: &str = "conflicting";

/// Counts every sample of an import once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// Samples that this import added.
    pub stored: u64,
    /// Samples that were there with the same value.
    pub present: u64,
    /// Samples whose timestamp has another value, which stays, and those that yield to samples of an unknown HA replica.
    pub conflicting: u64,
    /// Samples of an HA replica for a time that another replica covers.
    pub deduplicated: u64,
    /// Samples of series that relabel rules drop.
    pub dropped: u64,
    /// Refused samples by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// A message that names one series, for reasons in `refused` and for `conflicting`.
    pub examples: BTreeMap<&'static str, String>,
    /// Whether some conflicting samples yield to those of an unknown HA replica. The example for `conflicting` is then one of them.
    #[serde(skip)]
    pub is_source_unknown: bool,
    /// Whether the memory for series or the daily quota has refused samples, which a later attempt may store.
    #[serde(skip)]
    pub is_limited_for_now: bool,
}

impl Summary {
    /// Adds the counts of `other`, and its examples where there is none yet.
    pub fn add(&mut self, other: Self) {
        let Self { stored, present, conflicting, deduplicated, dropped, refused, examples, is_source_unknown, is_limited_for_now } = other;
        self.is_limited_for_now |= is_limited_for_now;
        self.note_unknown_source(is_source_unknown);
        self.stored += stored;
        self.present += present;
        self.conflicting += conflicting;
        self.deduplicated += deduplicated;
        self.dropped += dropped;
        for (reason, samples) in refused {
            *self.refused.entry(reason).or_default() += samples;
        }
        for (reason, example) in examples {
            self.examples.entry(reason).or_insert(example);
        }
    }

    fn note_unknown_source(&mut self, is_unknown: bool) {
        if is_unknown && !std::mem::replace(&mut self.is_source_unknown, true) {
            self.examples.remove(CONFLICTING);
        }
    }

    /// The samples that may be missing for another reason than their age, and a message about one of them.
    #[must_use]
    pub fn refused_within_retention(&self) -> Option<(u64, &str)> {
        let conflicts = self.is_source_unknown.then_some((&CONFLICTING, &self.conflicting));
        let reasons = || self.refused.iter().filter(|(reason, _)| ![TOO_OLD, RETENTION_RULE].contains(*reason)).chain(conflicts);
        let (reason, _) = reasons().next()?;
        Some((reasons().map(|(_, samples)| samples).sum(), self.examples.get(reason).map_or(*reason, String::as_str)))
    }

    /// The samples that are not stored, by the reasons of usage and metrics.
    pub fn discarded(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let others = [(RELABEL, self.dropped), (Refusal::Duplicate.reason(), self.conflicting)];
        self.refused.iter().map(|(reason, samples)| (*reason, *samples)).chain(others).filter(|(_, samples)| *samples > 0)
    }

    /// Counts refused samples. The first of each reason gives its example.
    pub fn refuse(&mut self, reason: &'static str, samples: usize, example: impl FnOnce() -> String) {
        if samples > 0 {
            *self.refused.entry(reason).or_default() += samples as u64;
            self.examples.entry(reason).or_insert_with(example);
        }
    }

    /// Counts samples whose timestamp has another value.
    pub fn conflict(&mut self, samples: u64, example: impl FnOnce() -> String) {
        self.conflicting += samples;
        self.examples.entry(CONFLICTING).or_insert_with(example);
    }

    /// Counts the samples that a shard has reported on.
    pub fn add_verdict(&mut self, verdict: &PartVerdict) {
        self.note_unknown_source(verdict.is_source_unknown);
        self.stored += u64::from(verdict.accepted);
        self.present += u64::from(verdict.unchanged);
        self.deduplicated += u64::from(verdict.deduplicated);
        for (kind, samples) in Refusal::ALL.into_iter().zip(verdict.rejected).filter(|(_, samples)| *samples > 0) {
            let first = verdict.first_error.as_ref().filter(|error| error.kind == kind);
            let example = || match first {
                Some(error) if verdict.is_source_unknown => unknown_source_message(error),
                Some(error) => message(kind, &error.labels, error.timestamp_ms),
                None => kind.reason().to_owned(),
            };
            match kind {
                Refusal::Duplicate => self.conflict(u64::from(samples), example),
                Refusal::TooOld => self.refuse(TOO_OLD, samples as usize, example),
                Refusal::OutOfOrder | Refusal::TooFarInFuture => self.refuse(kind.reason(), samples as usize, example),
            }
        }
        if let Some(excess) = &verdict.excess {
            self.is_limited_for_now |= matches!(excess.kind, SeriesLimit::Memory | SeriesLimit::Import);
            for (kind, samples) in SeriesLimit::ALL.into_iter().zip(excess.samples) {
                self.refuse(kind.reason(), samples as usize, || excess.message());
            }
        }
    }
}

fn unknown_source_message(FirstError { labels, timestamp_ms, .. }: &FirstError) -> String {
    format!(
        "timestamp {timestamp_ms} of series {labels} is covered by stored samples whose HA replica is not known, as after an import \
         without a replica name or with other replica labels, a restore or an upgrade. If they are of another replica, nothing is \
         missing. If they may be of this one, and you still have the sources of all stored samples in this range, delete the series in \
         the range and import all its replicas with one `tool import`"
    )
}

/// Describes a refused sample.
pub fn message(kind: Refusal, series: impl std::fmt::Display, timestamp_ms: i64) -> String {
    let cause = match kind {
        Refusal::Duplicate => "already has another value",
        Refusal::TooOld => "is older than the retention period, or on a day that was already dropped",
        Refusal::TooFarInFuture => "is too far in the future",
        Refusal::OutOfOrder => "is out of order",
    };
    format!("timestamp {timestamp_ms} of series {series} {cause}")
}
