//! Keeps the samples of an HA replica from interleaving with those of another replica.

use super::Importer;
use super::duplicates::{REACH_MS, Times};
use super::existing::{Existing, extended};
use crate::entry::RulesVersion;
use crate::head::EncodedPage;
use crate::import::{BatchSeries, HaReplica};
use crate::rows::labels_of;
use crate::shard::apply::Fault;
use crate::state::{ImportSource, Minutes, OperatorClaim, Replicated, SeriesOwner, hour_of, minute_of};
use model::Timestamp;
use model::replicas::COVERED_MS_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Estimated replay time of a timestamp that is compared with its neighbors.
const REPLAY_PER_TIMESTAMP: Duration = Duration::from_nanos(60);

/// Whether the series has a single sample, and another replica is elected at its time.
fn is_standby(state: &Replicated, series: &BatchSeries<'_>) -> bool {
    series.ha_replica.is_some_and(|replica| series.is_single() && state.import_elections.is_standby(replica, series.range().0))
}

/// Records that samples of the series up to `last_ms` were stored.
pub(super) fn elect(state: &mut Replicated, series: &BatchSeries<'_>, last_ms: Timestamp, log_index: u64) {
    if let Some(replica) = series.ha_replica.filter(|_| !is_standby(state, series)) {
        state.import_elections.elect(replica, last_ms, log_index, state.elections.count());
    }
}

/// Whether the stored samples around a timestamp may be of the series' own replica, although that is not recorded.
pub(super) fn is_source_unknown(state: &Replicated, series: &BatchSeries<'_>, sid: u32, timestamp_ms: Timestamp) -> bool {
    let (Some(replica), sources) = (replica_of(series), &state.import_sources) else { return false };
    sources.unknown.contains(replica, sid, timestamp_ms)
        || sources.of(sid, hour_of(timestamp_ms)).iter().any(|source| !HaReplica::are_comparable(source.replica, replica))
}

/// Whether another replica has imported the series `sid` in the hours of a backlog. Stored samples that only touch
/// the backlog are then no earlier piece of it.
fn meets_other_replica(state: &Replicated, series: &BatchSeries<'_>, sid: u32) -> bool {
    let (first_ms, last_ms) = extended(series, COVERED_MS_MAX.cast_signed());
    let is_other = |source: &ImportSource| replica_of(series).is_some_and(|own| source.replica != own);
    let is_shared = |hour| state.import_sources.of(sid, hour).iter().any(is_other);
    series.is_backlog && state.rules_version >= RulesVersion::V7 && (hour_of(first_ms)..=hour_of(last_ms)).any(is_shared)
}

/// Minutes by the number of their hour.
pub(super) type Hours = BTreeMap<i64, Minutes>;

/// The result of comparing a series with its stored samples.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The timestamps that another replica covers, in order.
    pub(super) duplicates: Vec<Timestamp>,
    /// The minutes with stored samples that may be from elsewhere.
    pub(super) foreign: Hours,
    /// Whether an election has decided.
    is_by_election: bool,
    /// The shard of the Prometheus Operator that this election belongs to.
    operator_shard: Option<u32>,
}

impl Comparison {
    /// Whether another source covers a timestamp. If the series has another value there, that is so unless it is from the same replica.
    pub(super) fn is_duplicate(&self, timestamp_ms: Timestamp, has_other_value: bool) -> bool {
        if has_other_value {
            self.foreign.get(&hour_of(timestamp_ms)).is_some_and(|minutes| minutes & minute_of(timestamp_ms) != 0)
        } else {
            self.duplicates.binary_search(&timestamp_ms).is_ok()
        }
    }
}

fn replica_of(series: &BatchSeries<'_>) -> Option<u64> {
    series.ha_replica.map(|name| name.replica)
}

impl Importer<'_> {
    /// Compares a series with the stored samples that are not known to be of its own replica. `around` was read with [`REACH_MS`].
    pub(super) fn compare(&mut self, state: &Replicated, series: &BatchSeries<'_>, mut around: Existing<'_>) -> Result<Comparison, Fault> {
        let Some(sid) = around.sid.filter(|_| !around.is_empty()) else { return Ok(Comparison::default()) };
        let deleted = state.tombstones.of(&labels_of(series.labels)?);
        let (first_ms, last_ms) = extended(series, REACH_MS);
        // Each replica of the shard removes the parts of a dropped or cold day at its own time.
        let found = around.within(first_ms.max(state.dropped_before_ms), last_ms, &deleted, &mut self.coder, self.content_of)?;
        self.replay += REPLAY_PER_TIMESTAMP * found.len() as u32;
        let (mut stored, mut foreign) = (Vec::new(), Hours::new());
        for samples in found.chunk_by(|a, b| hour_of(a.0) == hour_of(b.0)) {
            let hour = hour_of(samples[0].0);
            let own = state.import_sources.of(sid, hour).iter().find(|source| Some(source.replica) == replica_of(series));
            let minutes = own.map_or(Minutes::MAX, |own| own.foreign);
            let others = samples.iter().filter(|(t, _)| minutes & minute_of(*t) != 0 && !state.cold.holds(*t));
            foreign.insert(hour, others.clone().fold(0, |minutes, (t, _)| minutes | minute_of(*t)));
            // A stale marker covers nothing: the scrape may have failed only on its replica.
            stored.extend(others.filter(|(_, content)| !content.is_stale()).map(|(t, _)| *t));
        }
        if stored.is_empty() {
            return Ok(Comparison { foreign, ..Comparison::default() });
        }
        let mut imported = Vec::new();
        series.pages.iter().try_for_each(|page| self.coder.decode_times(page.times, page.count, &mut imported))?;
        self.replay += REPLAY_PER_TIMESTAMP * imported.len() as u32;
        stored.dedup();
        stored.retain(|t| imported.binary_search(t).is_err());
        let times = Times { imported: &imported, stored: &stored };
        let duplicates = if is_standby(state, series) && times.distance_ms(series.range().0) <= COVERED_MS_MAX {
            imported
        } else if meets_other_replica(state, series, sid) {
            times.covered()
        } else {
            times.duplicates()
        };
        Ok(Comparison { duplicates, foreign, ..Comparison::default() })
    }

    /// Adds to the duplicates of a backlog whose labels repeat the name of its replica.
    ///
    /// The other replica may have other series, so the spans of the election decide. Those of the sender grow by what it stores.
    pub(super) fn compare_with_election(
        &mut self,
        state: &mut Replicated,
        series: &BatchSeries<'_>,
        comparison: &mut Comparison,
    ) -> Result<(), Fault> {
        let key = state.map.placement_key;
        let is_examined = series.is_backlog && state.rules_version >= RulesVersion::V7;
        let Some(HaReplica { cluster: Some(id), replica }) = series.ha_replica.filter(|_| is_examined) else { return Ok(()) };
        if !HaReplica::is_named_in(&labels_of(series.labels)?, replica, key) {
            return Ok(());
        }
        let find = || state.elections.clusters().find(|cluster| HaReplica::cluster_id(cluster, key) == id).map(Box::from);
        let Some(cluster) = self.ha_clusters.entry(id).or_insert_with(find).as_deref() else { return Ok(()) };
        let is_elected = state.elections.elected_replica(cluster).is_some_and(|elected| HaReplica::id(elected, key) == replica);
        let mut times = Vec::new();
        series.pages.iter().try_for_each(|page| self.coder.decode_times(page.times, page.count, &mut times))?;
        let is_open = |t: &Timestamp| state.elections.spans(cluster).is_some_and(|spans| spans.is_open(replica, is_elected, *t));
        let open: Vec<_> = times.iter().copied().filter(is_open).collect();
        state.elections.add_spans(cluster, replica, open);
        if is_elected && let Some(last_ms) = times.last() {
            state.elections.cover(cluster, *last_ms);
        }
        self.shard.told.elections(state, cluster);
        let spans = state.elections.spans(cluster);
        times.retain(|t| spans.is_some_and(|spans| !spans.is_open(replica, is_elected, *t)) || comparison.is_duplicate(*t, false));
        comparison.duplicates = times;
        comparison.is_by_election = true;
        comparison.operator_shard = state.operator_shard(cluster);
        Ok(())
    }

    /// Returns the hours from the first of `pages` to the last. They have their minutes only if another replica has imported the series
    /// `sid` in one of them, so that pages are usually not decoded.
    pub(super) fn hours_of(
        &mut self,
        state: &Replicated,
        series: &BatchSeries<'_>,
        sid: u32,
        pages: &[EncodedPage],
    ) -> Result<Hours, Fault> {
        let Some((first, last)) = pages.first().zip(pages.last()) else { return Ok(Hours::new()) };
        let range = hour_of(first.first_ms)..=hour_of(last.last_ms);
        let is_shared = |hour| state.import_sources.of(sid, hour).iter().any(|source| Some(source.replica) != replica_of(series));
        let mut times = Vec::new();
        if range.clone().any(is_shared) {
            pages.iter().map(EncodedPage::borrowed).try_for_each(|page| self.coder.decode_times(page.times, page.count, &mut times))?;
        }
        let mut hours: Hours = range.filter(|_| series.ha_replica.is_some()).map(|hour| (hour, 0)).collect();
        times.into_iter().for_each(|t| *hours.entry(hour_of(t)).or_default() |= minute_of(t));
        Ok(hours)
    }

    /// Lets the sender of a backlog go on with a series whose newest sample it has just stored at `last_ms`, although it may be a standby.
    /// If an election has decided, the series goes on to follow that.
    pub(super) fn claim(&self, state: &mut Replicated, series: &BatchSeries<'_>, comparison: &Comparison, sid: u32, last_ms: Timestamp) {
        let of_election = comparison.operator_shard.map(|shard| OperatorClaim::new(shard, None).id());
        let owner = if comparison.is_by_election { of_election } else { replica_of(series) };
        let Some(replica) = owner.filter(|_| state.rules_version >= RulesVersion::V7 && state.kept.is_enabled()) else { return };
        let newest_ms = self.shard.with_head(|head| head.line(head.slot_of_sid(sid)?)?.latest_ms());
        if newest_ms == Some(last_ms) && state.kept.owner(sid, replica) != SeriesOwner::Sender {
            Arc::make_mut(&mut state.kept).claim(sid, replica, state.time_ms);
        }
    }

    /// Records the series that have got samples without a replica since the last call.
    pub(super) fn note_unnamed(&mut self, state: &mut Replicated) {
        if !self.unnamed.is_empty() {
            Arc::make_mut(&mut state.import_sources).unknown.add_series(std::mem::take(&mut self.unnamed));
        }
    }

    /// Records which replica the samples are from that the series `sid` got in `added`.
    pub(super) fn note_source(&self, state: &mut Replicated, series: &BatchSeries<'_>, sid: u32, added: Hours, foreign: &Hours) {
        for (hour, minutes) in added {
            let sources = Arc::make_mut(&mut state.import_sources);
            if minutes != 0 {
                sources.add_samples(sid, hour, minutes, replica_of(series), self.log_index);
            }
            if let Some(replica) = replica_of(series) {
                let foreign = foreign.get(&hour).copied().unwrap_or(0);
                sources.add_source(sid, hour, ImportSource { replica, foreign }, self.log_index);
            }
        }
    }
}
