//! Time ranges in which a workspace is known to lack samples. Reads report them, and backups carry them.
//!
//! A gap ends when an operator accepts it, or when retention has passed it. None is stored before the cluster's level is 9.

use crate::service::ServiceRecord;
use crate::state::WorkspaceRecord;
use model::time::format_time;
use model::{Timestamp, WorkspaceId};
use serde::{Deserialize, Serialize};

/// Gaps of one workspace with the same cause. A further one is merged with the nearest.
pub const GAPS_MAX: usize = 16;

/// Why samples are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    /// A restore that is running or can be resumed has yet to bring them back. This is the workspace's `missing_range`.
    Restoring,
    /// The workspace comes from a backup that was made during such a restore.
    UnfinishedRestore,
    /// An operator accepted the loss of every complete copy of a shard.
    LostShard,
    /// A recovery continued a shard from a copy that ends at the start of the gap. Needs feature level 10.
    OutdatedCopy,
    /// An operator cancelled the restore.
    CancelledRestore,
    /// An operator let the restore skip damaged objects.
    DamagedBackup,
    /// The restore of the cluster left out this workspace, which every cluster has.
    LeftOut,
}

impl GapCause {
    /// Whether a read of the range fails unless it asks for a partial response. With the other causes, it succeeds with a warning.
    #[must_use]
    pub fn fails_reads(self) -> bool {
        matches!(self, Self::Restoring | Self::UnfinishedRestore)
    }

    /// Whether a recovery from the loss of nodes has caused the gap, and not a restore.
    #[must_use]
    pub fn is_recovery(self) -> bool {
        matches!(self, Self::LostShard | Self::OutdatedCopy)
    }
}

/// A time range in which some or all samples are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Gap {
    /// Its first timestamp.
    pub first_ms: Timestamp,
    /// Its last timestamp.
    pub last_ms: Timestamp,
    /// Why they are missing.
    pub cause: GapCause,
}

impl Gap {
    /// Creates a gap from its first and last timestamp.
    #[must_use]
    pub fn new((first_ms, last_ms): (Timestamp, Timestamp), cause: GapCause) -> Self {
        Self { first_ms, last_ms, cause }
    }

    /// Returns the part within `first_ms..=last_ms`, if there is one.
    #[must_use]
    pub fn within(self, (first_ms, last_ms): (Timestamp, Timestamp)) -> Option<Self> {
        Some(Self::new((self.first_ms.max(first_ms), self.last_ms.min(last_ms)), self.cause)).filter(|gap| gap.first_ms <= gap.last_ms)
    }

    /// Returns the smallest gap that contains both, with the cause of `self`.
    #[must_use]
    pub fn hull(self, other: Self) -> Self {
        Self::new((self.first_ms.min(other.first_ms), self.last_ms.max(other.last_ms)), self.cause)
    }

    /// Returns the message for users of `workspace`.
    #[must_use]
    pub fn describe(self, workspace: &str) -> String {
        let range = format!("samples from {} to {}", format_time(self.first_ms), format_time(self.last_ms));
        let cause = match self.cause {
            GapCause::Restoring => return format!("workspace {workspace} is being restored: {range} are still missing"),
            GapCause::UnfinishedRestore => "its backup was made during an unfinished restore",
            GapCause::LostShard => "all copies of one of its shards were lost",
            GapCause::OutdatedCopy => {
                return format!(
                    "workspace {workspace} is incomplete: {range} may be missing, because it was recovered from an outdated copy"
                );
            }
            GapCause::CancelledRestore => "its restore was cancelled",
            GapCause::DamagedBackup => "its restore skipped damaged objects",
            GapCause::LeftOut => "the restore of the cluster left it out",
        };
        format!("workspace {workspace} is incomplete: {range} are missing, because {cause}")
    }

    /// Milliseconds between the two; zero or less if they overlap.
    fn distance_ms(self, other: Self) -> i64 {
        self.first_ms.max(other.first_ms).saturating_sub(self.last_ms.min(other.last_ms))
    }
}

impl ServiceRecord {
    /// Returns the range that a restore has yet to bring back, and then the stored gaps.
    pub fn all_gaps(&self) -> impl Iterator<Item = Gap> {
        self.missing_range.map(|range| Gap::new(range, GapCause::Restoring)).into_iter().chain(self.gaps.iter().copied())
    }

    /// Records a gap. Repeating it changes nothing.
    pub fn add_gap(&mut self, gap: Gap) {
        let is_full = self.gaps.iter().filter(|known| known.cause == gap.cause).count() >= GAPS_MAX;
        let nearest = self.gaps.iter_mut().filter(|known| known.cause == gap.cause).min_by_key(|known| known.distance_ms(gap));
        match nearest.filter(|nearest| is_full || nearest.distance_ms(gap) <= 1) {
            Some(nearest) => *nearest = nearest.hull(gap),
            None => self.gaps.push(gap),
        }
    }

    /// Removes the gaps that end before `before_ms`.
    pub(crate) fn end_gaps(&mut self, before_ms: Timestamp) {
        self.missing_range.take_if(|(_, last_ms)| *last_ms < before_ms);
        self.gaps.retain(|gap| gap.last_ms >= before_ms);
    }
}

impl WorkspaceRecord {
    /// Whether this is `default` or `system`, which every cluster has.
    #[must_use]
    pub fn is_built_in(&self) -> bool {
        matches!(self.id.as_str(), WorkspaceId::DEFAULT | WorkspaceId::SYSTEM)
    }

    /// Whether a restore of the cluster has left out this workspace, so that a later restore may take it over although it exists.
    #[must_use]
    pub fn awaits_restore(&self) -> bool {
        self.is_built_in() && self.service.gaps.iter().any(|gap| gap.cause == GapCause::LeftOut)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn damaged(first_ms: i64, last_ms: i64) -> Gap {
        Gap::new((first_ms, last_ms), GapCause::DamagedBackup)
    }

    #[test]
    fn gaps_are_bounded_and_cover_all_that_was_added() {
        let (mut service, cancelled) = (ServiceRecord::default(), Gap::new((0, 5), GapCause::CancelledRestore));
        for gap in [damaged(0, 5), damaged(0, 5), damaged(6, 9), damaged(20, 29), cancelled] {
            service.add_gap(gap);
        }
        assert_eq!(service.gaps, [damaged(0, 9), damaged(20, 29), cancelled]);
        let added: Vec<Gap> = (0..100).map(|n| damaged(n * 37 % 100 * 100, n * 37 % 100 * 100 + 9)).collect();
        added.iter().for_each(|gap| service.add_gap(*gap));
        assert_eq!(service.gaps.len(), GAPS_MAX + 1);
        assert!(added.iter().all(|gap| service.gaps.iter().any(|known| known.hull(*gap) == *known)));
    }

    #[test]
    fn a_gap_ends_only_when_all_of_it_has_passed() {
        let mut service = ServiceRecord { missing_range: Some((0, 20)), gaps: vec![damaged(0, 10)], ..ServiceRecord::default() };
        for (before_ms, left) in [(10, 2), (11, 1), (20, 1), (21, 0)] {
            service.end_gaps(before_ms);
            assert_eq!(service.all_gaps().count(), left, "{before_ms}");
        }
    }
}
