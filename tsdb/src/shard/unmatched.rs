//! Finds the unmatched series: those that an HA replica sends, but the elected one does not (`invariants.md` C10).
//!
//! Only the leader sees the rows of a standby replica, so this is not replicated state. The leader puts the rows of these series into the
//! log, and reports those that it drops.

mod suspects;

pub(super) use suspects::Suspects;

use super::Shard;
use crate::entry::{RulesVersion, Twin};
use crate::head::{Head, Line, join};
use crate::import::HaReplica;
use crate::record::Item;
use crate::resolve::PartError;
use crate::rows::{Row, RowError, Rows, labels_of};
use crate::state::SeriesOwner;
use model::replicas::repeats_name;
use model::{Labels, Timestamp};
use std::collections::BTreeSet;
use suspects::{Sighting, SuspectKey};

/// The unmatched series that a shard's leader does not store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnmatchedReport {
    /// Their number. It is too low if more exist than the leader tracks.
    pub series: u64,
    /// A few of them.
    pub examples: Vec<UnmatchedExample>,
}

/// One unmatched series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmatchedExample {
    /// Its labels as Prometheus prints them, without the replica label.
    pub series: String,
    /// The HA cluster.
    pub cluster: String,
    /// The replica that sends it.
    pub replica: String,
    /// The replica that was elected when it was found.
    pub elected: String,
}

impl Shard {
    /// Examines the rows of a standby replica, and returns the ordinals of those that the shard should store.
    ///
    /// # Errors
    /// [`PartError::NeedsLabels`] if the labels of an unmatched series are needed.
    pub(crate) fn unmatched_rows(
        &self,
        now_ms: Timestamp,
        twin: Twin<'_>,
        rows: &[u8],
        counts_pairs_once: bool,
    ) -> Result<BTreeSet<u32>, PartError> {
        let mut ordinals = BTreeSet::new();
        let Some(times) = self.told.election_times(twin.cluster) else { return Ok(ordinals) };
        let Some(progress_ms) = times.progress_ms else { return Ok(ordinals) };
        let kept = self.told.kept();
        let replica = HaReplica::id(twin.replica, self.told.placement_key());
        let elected = self.told.elected_replica(twin.cluster).unwrap_or_default();
        let (map, claims_at_once) = (self.map_state(), self.rules_version() >= RulesVersion::V7);
        // The series that earlier rows of this part claim.
        let mut claimed = BTreeSet::new();
        let mut suspects = self.leader.suspects.lock();
        let head = self.head.read();
        let mut predicted = 0;
        for row in Rows::new(rows) {
            let row = row?;
            // Senders repeat their order, and slots were given in it.
            let is_predicted = head.series(predicted).is_some_and(|series| series.fp128 == row.fp128);
            let slot = if is_predicted { Some(predicted) } else { head.slot_of_fp(row.fp128) };
            predicted = slot.map_or(predicted, |slot| slot + 1);
            if slot.and_then(|slot| head.series(slot)).is_some_and(|series| kept.owner(series.sid, replica) == SeriesOwner::Sender) {
                ordinals.insert(row.ordinal);
                continue;
            }
            let Some((oldest_ms, sent_ms)) = range_of(&row)? else { continue };
            let labels = || self.labels_of_row(&head, slot, &row);
            let key = SuspectKey { fp128: row.fp128, replica };
            let sighting = Sighting { now_ms, sent_ms, stored_ms: stored_ms(&head, slot), progress_ms, timeout_ms: times.timeout_ms };
            let is_unmatched = suspects.observe(key, sighting);
            // After a resharding, the last sample of the elected replica may be in another shard.
            let was_here = || map.places(self.id, row.placement, oldest_ms.saturating_sub(times.timeout_ms));
            let is_lacking = claims_at_once && times.lacks(sighting.stored_ms, oldest_ms) && was_here();
            if !(is_unmatched || is_lacking || claimed.contains(&row.fp128)) {
                continue;
            }
            if is_unmatched && suspects.needs_example(key, twin) {
                let (series, elected) = (labels()?.to_string(), elected.clone());
                suspects.add_example(key, UnmatchedExample { series, cluster: twin.cluster.into(), replica: twin.replica.into(), elected });
            }
            // The elected replica probably sends such a series too, with its own name.
            let is_named = || Ok::<_, PartError>(repeats_name(&labels()?, twin.replica));
            if kept.is_enabled() && !(counts_pairs_once && suspects.repeats_name(key, is_named)?) {
                ordinals.insert(row.ordinal);
                claimed.extend(is_lacking.then_some(row.fp128));
            }
        }
        Ok(ordinals)
    }

    pub(super) fn labels_of_row(&self, head: &Head, slot: Option<u32>, row: &Row<'_>) -> Result<Labels, PartError> {
        match slot {
            Some(slot) => Ok(self.labels_in_head(head, slot)),
            None if row.labels.is_empty() => Err(PartError::NeedsLabels),
            None => Ok(labels_of(row.labels)?),
        }
    }

    /// Returns what this replica has found as the leader. O(tracked series).
    #[must_use]
    pub fn unmatched_series(&self) -> UnmatchedReport {
        let mut suspects = self.leader.suspects.lock();
        self.clear_matched(&mut suspects);
        suspects.report()
    }

    /// Stops tracking the series that are no longer sent, or have been stored. Call it every few seconds; most calls return at once.
    pub fn sweep_unmatched(&self, now_ms: Timestamp) {
        let mut suspects = self.leader.suspects.lock();
        if suspects.expire(now_ms) {
            self.clear_matched(&mut suspects);
        }
    }

    fn clear_matched(&self, suspects: &mut Suspects) {
        let head = self.head.read();
        suspects.clear_matched(|fp128| stored_ms(&head, head.slot_of_fp(fp128)));
    }
}

fn stored_ms(head: &Head, slot: Option<u32>) -> Option<Timestamp> {
    slot.and_then(|slot| head.line(slot)).and_then(Line::latest_ms)
}

/// Returns the times of the oldest and the newest float of a row, or without floats those of its records.
fn range_of(row: &Row<'_>) -> Result<Option<(Timestamp, Timestamp)>, RowError> {
    let mut range = None;
    row.samples().for_each(|sample| range = Some(join(range, sample.timestamp_ms, sample.timestamp_ms)));
    if range.is_none() {
        row.records(|item, _| {
            if let Item::Sample(record) = item {
                range = Some(join(range, record.timestamp_ms, record.timestamp_ms));
            }
        })?;
    }
    Ok(range)
}
