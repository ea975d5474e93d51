//! Keeps the samples of an HA replica from interleaving with those of another replica.

use super::Importer;
use super::duplicates::{REACH_MS, Times};
use super::existing::{Existing, extended};
use crate::import::BatchSeries;
use crate::rows::labels_of;
use crate::shard::apply::Fault;
use crate::state::{IMPORT_FAILOVER_MS, Replicated};
use model::Timestamp;
use std::time::Duration;

/// Estimated replay time of a timestamp that is compared with its neighbors.
const REPLAY_PER_TIMESTAMP: Duration = Duration::from_nanos(60);

/// Whether the series can have duplicates. Several samples have none unless a stored sample lies between them, so it does not matter
/// that [`Existing::is_empty`] depends on how this replica has cut its pages (`invariants.md` C1).
pub(super) fn may_interleave(series: &BatchSeries<'_>, existing: &Existing<'_>) -> bool {
    series.ha_replica.is_some() && existing.slot.is_some() && (series.is_single() || !existing.is_empty())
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

impl Importer<'_> {
    /// Returns the timestamps of the series that another replica covers, in order. `around` was read with [`REACH_MS`].
    pub(super) fn duplicates(
        &mut self,
        state: &Replicated,
        series: &BatchSeries<'_>,
        mut around: Existing<'_>,
    ) -> Result<Vec<Timestamp>, Fault> {
        let mut imported = Vec::new();
        series.pages.iter().try_for_each(|page| self.coder.decode_times(page.times, page.count, &mut imported))?;
        let deleted = state.tombstones.of(&labels_of(series.labels)?);
        let (first_ms, last_ms) = extended(series, REACH_MS);
        // Each replica of the shard removes the parts of a dropped or cold day at its own time.
        let found = around.within((first_ms.max(state.dropped_before_ms), last_ms), &deleted, &mut self.coder)?;
        self.replay += REPLAY_PER_TIMESTAMP * (imported.len() + found.len()) as u32;
        let mut stored: Vec<Timestamp> =
            found.iter().map(|(t, _)| *t).filter(|t| !state.cold.holds(*t) && imported.binary_search(t).is_err()).collect();
        stored.dedup();
        let times = Times { imported: &imported, stored: &stored };
        if is_standby(state, series) && times.distance_ms(series.range().0) <= IMPORT_FAILOVER_MS {
            return Ok(imported);
        }
        Ok(times.duplicates())
    }
}
