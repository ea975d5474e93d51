//! Adds the pages of a `ThawPages` entry to the head. The shard has counted their samples before, and nothing is compared.

use super::{Pending, REPLAY_PER_PAGE, REPLAY_PER_SERIES};
use crate::chunk::{PageCoder, Samples};
use crate::error::Corruption;
use crate::head::{EncodedPage, NO_SERIES, content_at};
use crate::import::{Batch, BatchSeries};
use crate::metrics;
use crate::shard::Shard;
use crate::shard::apply::Fault;
use crate::state::Replicated;
use roaring::RoaringBitmap;
use std::time::Duration;

impl Shard {
    /// Returns whether the shard knows all series of the batch. If not, it adds nothing.
    pub(in crate::shard) fn add_thawed(&self, state: &Replicated, batch: &Batch<'_>, log_index: u64) -> Result<bool, Fault> {
        let sid_of = |series: &BatchSeries<'_>| u32::try_from(series.fp128).unwrap_or(NO_SERIES);
        let is_absent = |sid: &u32| state.forgotten.contains(*sid) || self.head.read().slot_of_sid(*sid).is_none();
        let absent: RoaringBitmap = batch.series.iter().map(sid_of).filter(is_absent).collect();
        if !self.return_by_sid(state, &absent)? {
            metrics::count_violation("C4");
            tracing::error!(shard = %self.id, day = batch.day.0, log_index, "the object of a cold day has a series that the shard does not know");
            return Ok(false);
        }
        let (mut coder, mut samples, mut pending, mut replay) =
            (PageCoder::default(), Samples::default(), Pending::default(), Duration::ZERO);
        for series in &batch.series {
            let Some(last) = series.pages.last() else { continue };
            samples.clear();
            last.decode(&mut coder, &mut samples)?;
            let last_content = content_at(&samples, last.last_ms).ok_or(Corruption::new("last sample of a thawed page"))?;
            let pages = series.pages.iter().map(EncodedPage::copy_of).collect();
            let mut head = self.head.write();
            let slot = head.slot_of_sid(sid_of(series)).expect("only apply removes a series from its slot");
            let deleted = state.tombstones.at(last.last_ms, || self.labels_in_head(&head, slot));
            let is_last_hidden = deleted.before(last.last_ms) > log_index;
            if !deleted.is_empty() {
                head.note_deleted(slot);
            }
            pending.page_bytes += head.change(slot, |line| {
                let before = line.bytes();
                // This also restores the value of the newest sample, which a replica loses with the parts of a cold day.
                line.import(pages, last_content, log_index);
                if is_last_hidden {
                    line.delete(last.last_ms, last.last_ms);
                }
                line.bytes().saturating_sub(before)
            });
            replay += REPLAY_PER_SERIES + REPLAY_PER_PAGE * series.pages.len() as u32;
        }
        absent.iter().for_each(|_| pending.add_series(&[]));
        self.journal.imports.lock().add(pending);
        self.checkpoints.since.lock().import_replay += replay;
        Ok(true)
    }
}
