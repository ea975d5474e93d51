//! The outcome of an import.

use std::collections::BTreeMap;
use std::fmt;

use indicatif::HumanCount;
use model::time::format_time;
use serde::{Deserialize, Serialize};

use crate::transfer::{Progress, TimeRange, TransferError};

/// The server's reason for samples that are older than the retention period.
pub(super) const EXPIRED: &str = "greater_than_max_sample_age";

/// The server's reason for samples that are ahead of its clock.
pub(super) const IN_FUTURE: &str = "too_far_in_future";

/// The server's reason for timestamps that were most likely written in seconds.
pub(super) const IN_SECONDS: &str = "timestamp_in_seconds";

/// The reason for a series that would be mixed with another one.
pub(super) const COLLISION: &str = "label_collision";

/// The reason for native histograms that the source's answer does not describe well enough.
pub(super) const NOT_REBUILT: &str = "histogram_not_rebuilt";

/// The key of the example of a conflict between the replicas of one command. It must not hide the server's example of a conflict.
const CONFLICTING_REPLICAS: &str = "conflicting_replicas";

/// Damaged parts that are named. Further ones are only counted.
const DAMAGE_WARNINGS_MAX: u64 = 100;

/// Counts of samples. The first six fields and `deduplicated` are also the server's response.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    stored: u64,
    present: u64,
    conflicting: u64,
    dropped: u64,
    refused: BTreeMap<String, u64>,
    /// One message for each reason and each kind of conflict.
    examples: BTreeMap<String, String>,
    /// Covered by tombstones.
    #[serde(default)]
    pub(super) deleted: u64,
    /// Left out because another HA replica has samples for that time.
    #[serde(default)]
    pub(super) deduplicated: u64,
    /// Lines, chunks and blocks. The number of their samples is unknown.
    #[serde(default)]
    damaged_parts: u64,
    /// Selected time ranges that were not read. The number of their samples is unknown.
    #[serde(default)]
    pub(super) left_behind: Vec<LeftBehind>,
}

/// Why a time range of a source was not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Cause {
    Downsampled,
    MarkedForDeletion,
    Subdirectory,
    Unreadable,
    WriteAheadLog,
    UnknownSeries,
    Retention,
    MissingInSource,
    SourceWarning,
    CountMismatch,
    MissingEof,
    IncompleteObject,
}

/// Samples that a source has and the import does not read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct LeftBehind {
    source: String,
    cause: Cause,
    /// Both times are inclusive, and `None` where the range is open.
    start: Option<String>,
    end: Option<String>,
}

impl LeftBehind {
    pub(super) fn new(source: String, cause: Cause, range: &TimeRange) -> Self {
        let time = |time_ms: i64| (time_ms != i64::MIN && time_ms != i64::MAX).then(|| format_time(time_ms));
        Self { source, cause, start: time(*range.start()), end: time(*range.end()) }
    }
}

impl fmt::Display for LeftBehind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let range = match (&self.start, &self.end) {
            (Some(start), Some(end)) => format!(" from {start} to {end}"),
            (Some(start), None) => format!(" from {start} on"),
            (None, Some(end)) => format!(" up to {end}"),
            (None, None) => String::new(),
        };
        let cause = match self.cause {
            Cause::Downsampled => "exist only downsampled, and only raw samples can be imported",
            Cause::MarkedForDeletion => "are only in blocks that are marked for deletion; remove the marks from your copy to include them",
            Cause::Subdirectory => "are below the imported directory; name this directory to include them",
            Cause::Unreadable => "may be in this directory, which cannot be read",
            Cause::WriteAheadLog => {
                "are only in the write-ahead log (WAL), which lacks the external labels of the blocks; to include them, import this \
                 directory with --no-external-labels, and give those labels with --label"
            }
            Cause::UnknownSeries => "belong in part to series whose labels the write-ahead log (WAL) does not have",
            Cause::Retention => "are older than the workspace's retention",
            Cause::MissingInSource => "are incomplete, as the source server reports",
            Cause::SourceWarning => "may be incomplete, because the source server answered with warnings; import this range again",
            Cause::CountMismatch => "are incomplete: the source server counts more than it returns; import this range again",
            Cause::MissingEof => "may be missing: OpenMetrics ends with # EOF and this file does not, so it looks cut off",
            Cause::IncompleteObject => "may be missing: this object has no directory, so its upload or its copy did not finish",
        };
        write!(f, "{}: samples{range} {cause}", self.source)
    }
}

impl Summary {
    pub(super) fn samples(&self) -> u64 {
        let counts = [self.stored, self.present, self.conflicting, self.dropped, self.deleted, self.deduplicated];
        counts.into_iter().fold(self.refused_samples(), u64::saturating_add)
    }

    fn refused_samples(&self) -> u64 {
        self.refused.values().copied().fold(0, u64::saturating_add)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.conflicting == 0 && self.refused_samples() == 0 && self.damaged_parts == 0 && self.left_behind.is_empty()
    }

    /// Whether something was damaged or left behind, or was refused for another reason than its age.
    pub(super) fn has_unexpected_loss(&self) -> bool {
        self.damaged_parts > 0
            || !self.left_behind.is_empty()
            || self.refused.iter().any(|(reason, samples)| reason != EXPIRED && *samples > 0)
    }

    pub(super) fn refuse(&mut self, reason: &str, samples: u64, example: impl FnOnce() -> String) {
        if samples > 0 {
            let count = self.refused.entry(reason.to_owned()).or_default();
            *count = count.saturating_add(samples);
            self.examples.entry(reason.to_owned()).or_insert_with(example);
        }
    }

    /// Keeps one range for each source and cause, which spans all that were recorded. The range must have both ends.
    pub(super) fn leave_behind(&mut self, new: LeftBehind) {
        match self.left_behind.iter_mut().find(|known| known.source == new.source && known.cause == new.cause) {
            Some(known) => (known.start, known.end) = (known.start.take().min(new.start), known.end.take().max(new.end)),
            None => self.left_behind.push(new),
        }
    }

    pub(super) fn replica_conflict(&mut self, samples: u64, example: impl FnOnce() -> String) {
        self.conflicting += samples;
        self.examples.entry(CONFLICTING_REPLICAS.to_owned()).or_insert_with(example);
    }

    /// Counts and reports a damaged part if `is_skipped`, and returns its error otherwise.
    pub(super) fn damaged(&mut self, error: TransferError, is_skipped: bool, progress: &Progress) -> Result<(), TransferError> {
        if !is_skipped {
            progress.note("Use --skip-damaged to import everything that can be read.");
            return Err(error);
        }
        self.damaged_parts += 1;
        if self.damaged_parts <= DAMAGE_WARNINGS_MAX {
            progress.warn(format_args!("skipped: {error}"));
        }
        Ok(())
    }

    pub(super) fn add(&mut self, mut other: Self) {
        self.stored += other.stored;
        self.present += other.present;
        self.conflicting += other.conflicting;
        self.dropped += other.dropped;
        self.deleted += other.deleted;
        self.deduplicated += other.deduplicated;
        self.damaged_parts += other.damaged_parts;
        other.refused.into_iter().for_each(|(reason, samples)| *self.refused.entry(reason).or_default() += samples);
        other.left_behind.into_iter().for_each(|range| self.leave_behind(range));
        other.examples.append(&mut self.examples);
        self.examples = other.examples;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = |f: &mut fmt::Formatter<'_>, name: &str, count: u64| writeln!(f, "{name:<32} {:>15}", HumanCount(count).to_string());
        let example =
            |f: &mut fmt::Formatter<'_>, key: &str| self.examples.get(key).map_or(Ok(()), |text| writeln!(f, "    for example: {text}"));
        row(f, "Samples stored", self.stored)?;
        row(f, "Already present", self.present)?;
        row(f, "Conflicting (stored value kept)", self.conflicting)?;
        example(f, "conflicting")?;
        example(f, CONFLICTING_REPLICAS)?;
        row(f, "Refused", self.refused_samples())?;
        for (reason, samples) in &self.refused {
            row(f, &format!("  {reason}"), *samples)?;
            example(f, reason)?;
        }
        let optional = [
            ("Dropped by ingest rules", self.dropped),
            ("Deleted by tombstones", self.deleted),
            ("Duplicates from HA replicas", self.deduplicated),
            ("Damaged lines, chunks or blocks", self.damaged_parts),
        ];
        optional.into_iter().filter(|(_, count)| *count > 0).try_for_each(|(name, count)| row(f, name, count))?;
        self.left_behind.iter().try_for_each(|range| writeln!(f, "Left behind: {range}"))
    }
}
