//! Keeps the samples of an HA replica from interleaving with those of another replica.

use super::Importer;
use super::duplicates::{REACH_MS, Times};
use super::existing::{Existing, extended};
use crate::import::BatchSeries;
use crate::rows::labels_of;
use crate::shard::apply::Fault;
use crate::state::{IMPORT_FAILOVER_MS, Replicated, hour_of};
use model::Timestamp;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// Estimated replay time of a timestamp that is compared with its neighbors.
const REPLAY_PER_TIMESTAMP: Duration = Duration::from_nanos(60);

/// Whether the series must be compared with the stored samples around it. Several samples have no duplicates unless a stored sample lies
/// between them, so it does not matter that [`Existing::is_empty`] depends on how this replica has cut its pages (`invariants.md` C1).
pub(super) fn needs_comparison(series: &BatchSeries<'_>, existing: &Existing<'_>) -> bool {
    series.ha_replica.is_some() && existing.slot.is_some() && (replica_of(series).is_some() || series.is_single() || !existing.is_empty())
}

/// Whether the series has a single sample, and another replica is elected at its time.
fn is_standby(state: &Replicated, series: &BatchSeries<'_>) -> bool {
    let name = series.ha_replica.and_then(|replica| replica.name).filter(|_| series.is_single());
    name.is_some_and(|name| state.import_elections.is_standby(name, series.range().0))
}

/// Records that samples of the series up to `last_ms` were stored.
pub(super) fn elect(state: &mut Replicated, series: &BatchSeries<'_>, last_ms: Timestamp, log_index: u64) {
    if let Some(name) = series.ha_replica.and_then(|replica| replica.name).filter(|_| !is_standby(state, series)) {
        state.import_elections.elect(name, last_ms, log_index);
    }
}

/// The result of comparing a series with its stored samples.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The timestamps that another replica covers, in order.
    pub(super) duplicates: Vec<Timestamp>,
    /// The hours with stored samples that may be from elsewhere, in order.
    pub(super) foreign_hours: Vec<i64>,
}

fn replica_of(series: &BatchSeries<'_>) -> Option<u64> {
    series.ha_replica.and_then(|replica| replica.name).map(|name| name.replica)
}

impl Importer<'_> {
    /// Compares a series with the stored samples that are not known to be of its own replica. `around` was read with [`REACH_MS`].
    pub(super) fn compare(&mut self, state: &Replicated, series: &BatchSeries<'_>, mut around: Existing<'_>) -> Result<Comparison, Fault> {
        let Some(sid) = around.sid.filter(|_| !around.is_empty()) else { return Ok(Comparison::default()) };
        let mut imported = Vec::new();
        series.pages.iter().try_for_each(|page| self.coder.decode_times(page.times, page.count, &mut imported))?;
        let deleted = state.tombstones.of(&labels_of(series.labels)?);
        let (first_ms, last_ms) = extended(series, REACH_MS);
        // Each replica of the shard removes the parts of a dropped or cold day at its own time.
        let found = around.within((first_ms.max(state.dropped_before_ms), last_ms), &deleted, &mut self.coder)?;
        self.replay += REPLAY_PER_TIMESTAMP * (imported.len() + found.len()) as u32;
        let (mut stored, mut foreign_hours) = (Vec::new(), Vec::new());
        for samples in found.chunk_by(|a, b| hour_of(a.0) == hour_of(b.0)) {
            let hour = hour_of(samples[0].0);
            if replica_of(series).is_none_or(|replica| state.import_sources.replica(sid, hour) != Some(replica)) {
                foreign_hours.push(hour);
                stored.extend(samples.iter().map(|(t, _)| *t).filter(|t| !state.cold.holds(*t) && imported.binary_search(t).is_err()));
            }
        }
        stored.dedup();
        let times = Times { imported: &imported, stored: &stored };
        let is_covered = is_standby(state, series) && times.distance_ms(series.range().0) <= IMPORT_FAILOVER_MS;
        Ok(Comparison { duplicates: if is_covered { imported } else { times.duplicates() }, foreign_hours })
    }

    /// Records which replica the samples of the series `sid` are from, after it got samples in `hours`.
    pub(super) fn note_source(
        &self,
        state: &mut Replicated,
        (series, sid): (&BatchSeries<'_>, u32),
        hours: RangeInclusive<i64>,
        foreign_hours: &[i64],
    ) {
        if replica_of(series).is_none() && state.import_sources.is_empty() {
            return;
        }
        let sources = Arc::make_mut(&mut state.import_sources);
        for hour in hours {
            sources.set(sid, hour, replica_of(series).filter(|_| !foreign_hours.contains(&hour)), self.log_index);
        }
    }
}
