//! Keeps the rows of a standby HA replica out of the log, except for those that the shard stores.
//!
//! Entries that this leader has proposed and not applied yet can only have heard more of the elected replica. If the leader is wrong all
//! the same, apply takes nothing and the rows come again.

use super::{PartError, PartInput};
use crate::entry::{LeftOut, Origin};
use crate::head::join;
use crate::metadata::FamilyMetadata;
use crate::metrics;
use crate::record::Item;
use crate::rows::{RowError, Rows};
use crate::shard::Shard;
use crate::state::SCRAPE_DELAY_MS;
use model::Timestamp;
use std::collections::BTreeSet;

/// A part of a replica that is not elected.
pub(super) struct StandbyPart<'a> {
    /// The ordinals of the unmatched rows that go into the entry.
    pub(super) kept: BTreeSet<u32>,
    /// The contents of the other rows.
    pub(super) left_out: LeftOut,
    /// The metadata that the shard does not have.
    pub(super) metadata: Vec<FamilyMetadata<'a>>,
    /// The hash of all rows.
    pub(super) hash: u64,
    /// The oldest and the newest sample of the rows that are left out.
    range: Option<(Timestamp, Timestamp)>,
}

impl Shard {
    /// Whether the sender of a part must repeat it later. `now_ms` is cluster time.
    ///
    /// That holds for the backlog of a standby while the elected replica has not returned from an outage of the shard, or has
    /// not come as far. If it never does, this is the only copy of those samples.
    #[must_use]
    pub fn postpones(&self, now_ms: Timestamp, input: PartInput<'_>) -> bool {
        let Origin::Twin(twin) = input.origin else { return false };
        let is_awaiting = self.is_awaiting_elected(now_ms, twin)
            && StandbyPart::leave_out(self, input.rows, BTreeSet::new())
                .ok()
                .and_then(|part| part?.range)
                .is_some_and(|(oldest_ms, _)| now_ms.saturating_sub(oldest_ms) > SCRAPE_DELAY_MS);
        let is_postponed = is_awaiting || self.is_ahead_in_backlog(now_ms, twin, input.rows);
        if is_postponed {
            metrics::count_postponed(self.store().identity().workspace.as_str());
        }
        is_postponed
    }
}

impl<'a> StandbyPart<'a> {
    /// Returns `None` if apply needs all rows of the part.
    pub(super) fn of(shard: &Shard, now_ms: Timestamp, input: PartInput<'a>, counts_pairs_once: bool) -> Result<Option<Self>, PartError> {
        let Origin::Twin(twin) = input.origin else { return Ok(None) };
        if !shard.would_pass_over(now_ms, twin) {
            return Ok(None);
        }
        let Some(whole) = Self::leave_out(shard, input.rows, BTreeSet::new())? else { return Ok(None) };
        if whole.range.is_some_and(|(oldest_ms, newest_ms)| shard.needs_standby_rows(now_ms, twin.cluster, oldest_ms, newest_ms)) {
            return Ok(None);
        }
        let kept = shard.unmatched_rows(now_ms, twin, input.rows, counts_pairs_once)?;
        Ok(if kept.is_empty() { Some(whole) } else { Self::leave_out(shard, input.rows, kept)? })
    }

    /// Counts the rows that are not `kept`. Returns `None` if one of them belongs to another shard.
    fn leave_out(shard: &Shard, buffer: &'a [u8], kept: BTreeSet<u32>) -> Result<Option<Self>, RowError> {
        let map = shard.map_state();
        let mut left_out = LeftOut { seen_rev: map.seen_rev, ..LeftOut::default() };
        let mut range = None;
        let mut rows = Rows::new(buffer);
        for row in rows.by_ref() {
            let row = row?;
            if kept.contains(&row.ordinal) {
                continue;
            }
            let is_own = |t| map.places(shard.id(), row.placement, t);
            let mut is_all_own = true;
            let mut note_sample = |t| {
                is_all_own &= is_own(t);
                range = Some(join(range, t, t));
            };
            row.samples().for_each(|sample| note_sample(sample.timestamp_ms));
            let mut are_exemplars_own = true;
            let samples_before = left_out.samples;
            left_out.samples += row.samples().len() as u32;
            row.records(|item, _| match item {
                Item::Sample(record) => {
                    note_sample(record.timestamp_ms);
                    left_out.samples += 1;
                    left_out.histograms += u32::from(record.value.content().is_histogram());
                }
                Item::Exemplar(exemplar) => {
                    are_exemplars_own &= is_own(exemplar.timestamp_ms);
                    left_out.exemplars += 1;
                }
            })?;
            let has_samples = left_out.samples > samples_before;
            if !is_all_own || !(has_samples || are_exemplars_own) {
                return Ok(None);
            }
        }
        let mut metadata = rows.into_metadata();
        shard.retain_new_metadata(&mut metadata, shard.time_ms());
        Ok(Some(Self { kept, left_out, metadata, hash: xxhash_rust::xxh3::xxh3_64(buffer), range }))
    }
}
