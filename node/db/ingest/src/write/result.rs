//! The result of a write, from the outcomes of its parts (`invariants.md` C7).

use super::{RejectedCause, UnavailableCause, WriteError};
use crate::metrics;
use crate::route::PartOutcome;
use crate::split::{Contents, Findings};
use crate::verdict::Rejections;
use tsdb::verdict::PartVerdict;

/// The result of a write, together with what it stored: the valid samples of a rejected write stay.
#[derive(Debug)]
pub struct WriteOutcome {
    /// All zero if the write failed as a whole, or must be repeated.
    pub written: Written,
    /// What the sender is told.
    pub result: Result<Accepted, WriteError>,
    /// Whether some samples were imported, because they are older than the windows.
    pub has_imported: bool,
    /// Empty for sources other than OTLP.
    pub(super) findings: Findings,
}

impl WriteOutcome {
    pub(crate) fn new(written: Written, result: Result<Accepted, WriteError>) -> Self {
        Self { written, result, has_imported: false, findings: Findings::default() }
    }

    /// Returns the outcome of a write for which no counts are known.
    #[must_use]
    pub fn failed(error: WriteError) -> Self {
        Self::new(Written::default(), Err(error))
    }
}

/// How a write succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accepted {
    /// Its samples are on the disks of a majority of their replicas.
    Stored,
    /// Nothing was stored, because all its samples came from an HA replica that is not elected.
    Deduplicated,
}

/// The counts for the response headers of remote write 2.0. They include what relabel rules drop and what HA deduplication ignores,
/// because Prometheus treats a success without any counts as a failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Float samples.
    pub samples: u64,
    /// Native histograms.
    pub histograms: u64,
    /// Exemplars.
    pub exemplars: u64,
    /// Rejected samples. For OTLP, at most the number of data points, each of which can stand for several samples.
    pub rejected: u64,
}

impl Written {
    fn add(&mut self, verdict: &PartVerdict) {
        let stored = u64::from(verdict.accepted) + u64::from(verdict.unchanged) + u64::from(verdict.deduplicated);
        self.samples += stored.saturating_sub(u64::from(verdict.histograms));
        self.histograms += u64::from(verdict.histograms);
        self.exemplars += u64::from(verdict.exemplars);
    }

    pub(super) fn add_dropped(&mut self, Contents { samples, histograms, exemplars }: Contents) {
        self.samples += u64::from(samples);
        self.histograms += u64::from(histograms);
        self.exemplars += u64::from(exemplars);
    }
}

/// Combines the outcomes of all parts.
///
/// With a part whose outcome is not known nothing is counted: the sender repeats all of it.
pub(super) fn conclude(workspace: &str, mut rejected: Rejections, outcomes: &[PartOutcome]) -> WriteOutcome {
    let mut unfinished = None;
    let mut written = Written::default();
    let (mut stored, mut deduplicated) = (0, 0);
    for outcome in outcomes {
        match outcome {
            PartOutcome::Final(verdict) => {
                written.add(verdict);
                stored += u64::from(verdict.accepted) + u64::from(verdict.unchanged);
                deduplicated += u64::from(verdict.deduplicated);
                metrics::count_ingested(workspace, u64::from(verdict.accepted));
                if let Some(excess) = &verdict.excess {
                    rejected.push(excess.first_ordinal(), excess.total(), || excess.message());
                }
                if let Some(error) = &verdict.first_error {
                    rejected.push(error.ordinal, verdict.rejected_total(), || error.message());
                }
            }
            PartOutcome::Unfinished(error) => unfinished = Some(UnavailableCause::Route(error.clone())),
            PartOutcome::NeedsLabels => unfinished = Some(UnavailableCause::NeedsLabels),
            PartOutcome::StaleMap(_) => unfinished = Some(UnavailableCause::StaleMap),
        }
    }
    if let Some(cause) = unfinished {
        return WriteOutcome::failed(cause.into());
    }
    if deduplicated > 0 {
        metrics::count_deduplicated(workspace, deduplicated);
    }
    outcomes.iter().for_each(|outcome| count_refused(workspace, outcome));
    if !rejected.is_empty() {
        written.rejected = rejected.samples().into();
        return WriteOutcome::new(written, Err(WriteError::Rejected { cause: RejectedCause::Series(rejected) }));
    }
    WriteOutcome::new(written, Ok(if stored == 0 && deduplicated > 0 { Accepted::Deduplicated } else { Accepted::Stored }))
}

/// Counts the samples that a shard rejected, in a request that will not be retried.
fn count_refused(workspace: &str, outcome: &PartOutcome) {
    let PartOutcome::Final(verdict) = outcome else { return };
    if verdict.exemplars_dropped > 0 {
        metrics::count_exemplars_dropped(workspace, u64::from(verdict.exemplars_dropped));
    }
    for (reason, samples) in tsdb::verdict::reasons().zip(verdict.refused()).filter(|(_, samples)| *samples > 0) {
        metrics::count_discarded(workspace, reason, u64::from(samples));
    }
}
