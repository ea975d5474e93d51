//! Passes the samples of a forwarded backlog on to the shard's own destinations, as a live write does (`invariants.md` C18).

use super::Importer;
use crate::error::Corruption;
use crate::head::{EncodedPage, join};
use crate::state::Replicated;
use model::Timestamp;

/// The new samples of one series.
#[derive(Default)]
pub(super) struct BacklogSamples {
    /// Those that are not after its newest sample.
    inserted: Vec<Timestamp>,
    /// The first and the last of the others.
    appended: Option<(Timestamp, Timestamp)>,
}

impl BacklogSamples {
    /// Compares `pages` with the series in `slot`, before they are added to it.
    pub(super) fn of(
        importer: &mut Importer<'_>,
        state: &Replicated,
        slot: Option<u32>,
        pages: &[EncodedPage],
    ) -> Result<Self, Corruption> {
        let mut found = Self::default();
        if !pages.first().is_some_and(|first| state.forwarding.watches(first.first_ms)) {
            return Ok(found);
        }
        let newest_ms = slot.and_then(|slot| importer.shard.head.read().line(slot)?.latest_ms());
        for page in pages {
            if Some(page.first_ms) > newest_ms {
                found.appended = Some(join(found.appended, page.first_ms, page.last_ms));
                continue;
            }
            let mut times = Vec::new();
            importer.coder.decode_times(page.borrowed().times, page.count as usize, &mut times)?;
            for t in times {
                if Some(t) > newest_ms {
                    found.appended = Some(join(found.appended, t, t));
                } else {
                    found.inserted.push(t);
                }
            }
        }
        Ok(found)
    }

    /// Records them as unsent, once they are stored.
    pub(super) fn note(self, state: &mut Replicated, sid: u32) {
        for t in self.inserted {
            state.forwarding.note(sid, t, false, state.time_ms);
        }
        if let Some((first_ms, last_ms)) = self.appended {
            state.forwarding.note_appended(sid, first_ms, last_ms, state.time_ms);
        }
    }
}
