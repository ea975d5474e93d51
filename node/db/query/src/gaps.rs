//! Keeps reads from answering silently without samples that a workspace is known to lack.

use crate::federation::Federation;
use meta::gap::{Gap, GapCause};
use meta::state::WorkspaceRecord;
use model::Timestamp;
use std::collections::BTreeMap;

/// A read overlaps a gap.
#[derive(Debug, thiserror::Error)]
#[error("{}", gap.describe(workspace))]
pub struct Incomplete {
    workspace: String,
    gap: Gap,
}

/// The gaps that a read overlaps: at most one for each workspace and cause.
#[derive(Debug, Default)]
pub struct Gaps(Vec<Incomplete>);

impl Gaps {
    /// Finds the gaps of all workspaces that overlap any of `ranges`, which include both ends.
    #[must_use]
    pub fn find(workspaces: &Federation, ranges: impl IntoIterator<Item = (Timestamp, Timestamp)>) -> Self {
        Self::of(workspaces.members().iter().map(|member| &member.workspace.record), ranges)
    }

    /// As [`Gaps::find`], for the records of workspaces.
    #[must_use]
    pub fn of<'a>(
        records: impl IntoIterator<Item = &'a WorkspaceRecord>,
        ranges: impl IntoIterator<Item = (Timestamp, Timestamp)>,
    ) -> Self {
        let mut all = records.into_iter().flat_map(|record| record.service.all_gaps().map(move |gap| (record.id.as_str(), gap))).peekable();
        if all.peek().is_none() {
            return Self::default();
        }
        let ranges: Vec<_> = ranges.into_iter().collect();
        let mut found: BTreeMap<(GapCause, &str), Gap> = BTreeMap::new();
        for (id, gap) in all.filter(|(_, gap)| ranges.iter().any(|range| gap.within(*range).is_some())) {
            found.entry((gap.cause, id)).and_modify(|known| *known = known.hull(gap)).or_insert(gap);
        }
        Self(found.into_iter().map(|((_, id), gap)| Incomplete { workspace: id.to_owned(), gap }).collect())
    }

    /// Returns one message for each gap.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }

    /// Returns the warnings of a read of samples, or the gap that fails it.
    pub(crate) fn check(mut self, allows_partial: bool) -> Result<Vec<String>, Incomplete> {
        match self.0.iter().position(|found| found.gap.cause.fails_reads() && !allows_partial) {
            Some(failing) => Err(self.0.swap_remove(failing)),
            None => Ok(self.warnings()),
        }
    }
}
