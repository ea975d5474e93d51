//! Keeps the samples that a delete may still give back apart from the others.

use super::cursor::PartCursor;
use crate::chunk::{PageCoder, Samples};
use crate::error::Corruption;
use crate::runs::Runs;
use crate::state::Deleted;
use model::Timestamp;
use model::planted::{self, Bug};
use std::collections::{BTreeMap, BTreeSet};

/// The samples of one series, by the log index that their pages get. A sample stays before the first unsettled delete that covers it.
#[derive(Debug, Default)]
pub(super) struct RunsByIndex {
    pub(super) runs: BTreeMap<u64, Runs>,
    page: Samples,
}

/// The deletes of one series in a rewrite.
#[derive(Debug)]
pub(super) struct SeriesDeletes {
    /// Those that it carries out.
    pub(super) settled: Deleted,
    pub(super) unsettled: Deleted,
    /// The log index of the checkpoint in force.
    pub(super) durable: u64,
}

impl RunsByIndex {
    /// Adds the page at the cursor, and returns the time of its latest sample that is removed.
    pub(super) fn add(
        &mut self,
        cursor: &mut PartCursor<'_>,
        deletes: &SeriesDeletes,
        coder: &mut PageCoder,
    ) -> Result<Option<Timestamp>, Corruption> {
        let Self { runs, page } = self;
        let log_index = cursor.log_index();
        let SeriesDeletes { settled, unsettled, durable } = deletes;
        let settled = if planted::is(Bug::PendingDeleteRewritten) && !unsettled.is_empty() { unsettled } else { settled };
        if unsettled.is_empty() {
            return runs.entry(*durable).or_default().add(log_index, settled, |samples| cursor.decode(coder, samples));
        }
        page.clear();
        cursor.decode(coder, page)?;
        let index_of = |t: Timestamp| unsettled.first_after(t, log_index).map_or(*durable, |delete| (delete - 1).min(*durable));
        let times = page.ts.iter().copied().chain(page.records.iter().map(|record| record.timestamp_ms));
        let mut latest = None;
        for index in times.map(index_of).collect::<BTreeSet<u64>>() {
            let copy = |samples: &mut Samples| {
                for (t, value) in page.ts.iter().zip(&page.values).filter(|(t, _)| index_of(**t) == index) {
                    samples.ts.push(*t);
                    samples.values.push(*value);
                }
                samples.records.extend(page.records.iter().filter(|record| index_of(record.timestamp_ms) == index).cloned());
                Ok::<(), Corruption>(())
            };
            latest = latest.max(runs.entry(index).or_default().add(log_index, settled, copy)?);
        }
        Ok(latest)
    }

    pub(super) fn len(&self) -> usize {
        self.runs.values().map(Runs::len).sum()
    }
}
