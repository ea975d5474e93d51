//! What the log alone determines, beside the samples: time, settings, generations, ids, counters, the ring of verdicts, elections.

mod cold;
mod day_versions;
mod elections;
mod exemplars;
mod handovers;
mod import_elections;
mod import_sources;
mod import_unknown;
mod kept;
mod lines;
mod map;
mod meter;
mod pages;
mod ring;
#[cfg(test)]
mod tests;
mod tombstones;

pub(crate) use cold::Cold;
pub use day_versions::DayVersion;
pub(crate) use day_versions::DayVersions;
pub(crate) use elections::{ElectionTimes, Elections, Heard, InheritedElection, Probe, SCRAPE_DELAY_MS, STEP_MS_MAX, Spans};
pub(crate) use exemplars::{Exemplars, Stored, StoredExemplar};
pub(crate) use handovers::{HandoverIndexes, Handovers, SeriesGap};
pub(crate) use import_elections::ImportElections;
pub(crate) use import_sources::{ImportSources, Minutes, Source as ImportSource, hour_of, minute_of};
pub(crate) use kept::{KeptSeries, OperatorClaim, SeriesOwner};
pub(crate) use lines::LineReader;
pub(crate) use map::{ShardMap, covering, is_newer_than, is_on, places, shard_of};
pub(crate) use meter::{Active, Meter};
pub(crate) use pages::{PAGE_BYTES, PageWriter, Restored, read_page};
pub(crate) use ring::BatchRing;
pub(crate) use tombstones::{Deleted, Tombstone, Tombstones, Undoable};

use crate::entry::{Limits, PartKey, RulesVersion};
use crate::forward::{self, Forwarding};
use crate::head::{CowVec, NO_SERIES, SeriesTable, join};
use crate::metadata::Families;
use crate::postings::Pair;
use crate::shard::judge::Rules;
use bytes::Bytes;
use elections::Failover;
use model::limits::FUTURE_MS_MAX;
use model::{LogPoint, Timestamp};
use roaring::RoaringBitmap;
use std::sync::Arc;

/// How far the newest sample of a series may lie behind that of its shard before the series counts as ended: as long as it counts as active.
pub(crate) const ENDED_MS: i64 = 2 * 3_600_000;

/// Samples that are further ahead of entry time do not delay a new generation.
const FENCE_HORIZON_MS: i64 = 24 * 3_600_000;

/// Everything that a replay from one log point on needs.
#[derive(Clone, Debug)]
pub(crate) struct ShardState {
    pub(crate) replicated: Replicated,
    /// The lines of these series come from [`crate::head::Head::next_frozen`].
    pub(crate) series: SeriesTable,
    pub(crate) pairs: CowVec<Pair>,
}

/// The small part of a shard's state; changed by apply alone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replicated {
    /// The last entry applied.
    pub(crate) applied: Option<LogPoint>,
    /// The state machine's own bytes beside the shard (membership).
    pub(crate) extra: Bytes,
    /// Entry time. Only a `StepBack` entry lowers it.
    pub(crate) time_ms: Timestamp,
    /// The newest sample at the last `StepBack` entry. Series that end no later may have been written by a wrong clock.
    pub(crate) ahead_until_ms: Option<Timestamp>,
    pub(crate) limits: Limits,
    /// Changed only by [`Replicated::set_rules`].
    pub(crate) rules_version: RulesVersion,
    /// The workspace's HA failover timeout, if it has set one. Changed only by [`Replicated::set_rules`].
    pub(crate) ha_failover_timeout_ms: Option<u32>,
    pub(crate) map: ShardMap,
    /// The id that the next new series gets.
    pub(crate) next_sid: u32,
    /// Samples accepted so far.
    pub(crate) samples: u64,
    /// How many of them were imported.
    pub(crate) imported_samples: u64,
    /// First and last timestamp accepted so far.
    pub(crate) bounds: Option<(Timestamp, Timestamp)>,
    /// The last entry that changed each day.
    pub(crate) day_versions: DayVersions,
    /// The days whose samples are in the object store.
    pub(crate) cold: Cold,
    /// Everything before was dropped; the beginning of a day, 0 if nothing ever was.
    pub(crate) dropped_before_ms: Timestamp,
    /// The highest `dropped_before_ms` that a raised retention has lowered again. Only imports may write earlier samples.
    pub(crate) once_dropped_before_ms: Timestamp,
    /// Deletes that parts may still hold something of. Which are gone already differs between replicas: it changes no answer.
    pub(crate) tombstones: Tombstones,
    /// Series that `ForgetSeries` entries named and of which this replica may still hold something. Which are gone already differs between
    /// replicas: apply knows neither kind.
    pub(crate) forgotten: Arc<RoaringBitmap>,
    pub(crate) forwarding: Forwarding,
    pub(crate) ring: BatchRing,
    /// Of several senders of the same series, those that are followed.
    pub(crate) elections: Elections,
    /// The gaps that recent failovers have left.
    pub(crate) handovers: Handovers,
    /// The series that follow another HA replica than the elected one. Copied on the first change in a part.
    pub(crate) kept: Arc<KeptSeries>,
    /// The HA replicas that imports stored last.
    pub(crate) import_elections: ImportElections,
    /// The HA replicas that stored samples are from. Copied on the first write after a checkpoint froze it.
    pub(crate) import_sources: Arc<ImportSources>,
    /// Copied on the first write after a checkpoint froze it.
    pub(crate) exemplars: Arc<Exemplars>,
    /// Likewise.
    pub(crate) families: Arc<Families>,
    /// Active series, and what was refused; nothing is counted before the first budgets.
    pub(crate) meter: Option<Box<Meter>>,
}

impl Replicated {
    /// Returns the further shard of the Prometheus Operator whose replicas stand for election in `cluster`.
    pub(crate) fn operator_shard(&self, cluster: &str) -> Option<u32> {
        model::replicas::operator_shard_of_cluster(cluster).filter(|_| self.rules_version >= RulesVersion::V7 && self.kept.is_enabled())
    }

    /// Moves entry time; an entry stamped earlier than one before it takes that one's time.
    pub(crate) fn advance(&mut self, time_ms: Timestamp) {
        if self.rules_version >= RulesVersion::V6 {
            self.elections.excuse_outage(self.time_ms, time_ms);
            self.handovers.expire(time_ms.saturating_sub(self.limits.late_window_ms.max(self.limits.out_of_order_window_ms)));
        }
        self.time_ms = self.time_ms.max(time_ms);
        self.ring.expire(self.time_ms);
    }

    pub(crate) fn set_limits(&mut self, limits: Limits) {
        if limits.version > self.limits.version {
            self.limits = limits;
            Arc::make_mut(&mut self.exemplars).shrink(limits.exemplars_max as usize);
        }
    }

    /// Raises the rules to `version` unless they are newer already, and sets the HA failover timeout.
    pub(crate) fn set_rules(&mut self, version: RulesVersion, ha_failover_timeout_ms: Option<u32>) {
        self.rules_version = self.rules_version.max(version);
        self.ha_failover_timeout_ms = ha_failover_timeout_ms;
        self.elections.set_failover(Failover::new(self.rules_version, ha_failover_timeout_ms));
    }

    /// A series whose newest sample lies before has ended: no window lets a sample into that time any more, the shard went on without it, or it
    /// was evicted early. It may have left the heads of some replicas.
    pub(crate) fn ended_before_ms(&self) -> Timestamp {
        let went_on_ms = self.bounds.map_or(Timestamp::MIN, |(_, newest)| newest.min(self.accepted_until_ms()).saturating_sub(ENDED_MS));
        let evicted_before_ms = self.meter.as_ref().and_then(|meter| meter.evicted_before_ms).unwrap_or(Timestamp::MIN);
        self.windows_start_ms().max(went_on_ms).max(evicted_before_ms)
    }

    /// Where the longer of the late window and the out-of-order window begins.
    pub(crate) fn windows_start_ms(&self) -> Timestamp {
        self.time_ms.saturating_sub(self.limits.late_window_ms.max(self.limits.out_of_order_window_ms))
    }

    /// The latest timestamp that a write may have. Stored samples are later only after a `StepBack` entry.
    pub(crate) fn accepted_until_ms(&self) -> Timestamp {
        self.time_ms.saturating_add(FUTURE_MS_MAX)
    }

    /// The time after which a new generation finds no samples here, apart from those that a wrong clock left far ahead.
    pub(crate) fn newest_for_fence_ms(&self) -> Option<Timestamp> {
        let (_, newest_ms) = self.bounds?;
        Some(if newest_ms.saturating_sub(self.time_ms) > FENCE_HORIZON_MS { self.accepted_until_ms() } else { newest_ms })
    }

    /// What samples are judged against.
    pub(crate) fn rules(&self) -> Rules<'_> {
        Rules {
            version: self.rules_version,
            now_ms: self.time_ms,
            limits: &self.limits,
            dropped_before_ms: self.known_from_ms(),
            ahead_until_ms: self.ahead_until_ms,
        }
    }

    /// Whether a series becomes active when the time of its newest sample changes so.
    #[inline]
    pub(crate) fn wakes(&self, before_ms: Option<Timestamp>, now_ms: Timestamp) -> bool {
        let cutoff_ms = self.meter.as_ref().map_or(Timestamp::MAX, |meter| meter.cutoff_ms);
        now_ms >= cutoff_ms && before_ms.is_none_or(|before_ms| before_ms < cutoff_ms)
    }

    /// The number of continuing series that have become active here since the shard learned of its newest generation.
    pub(crate) fn arrived_series(&self) -> u64 {
        let arrived = self.meter.as_ref().and_then(|meter| meter.arrived_series);
        arrived.filter(|(rev, _)| *rev == self.map.newest_rev()).map_or(0, |(_, series)| series)
    }

    /// Counts a continuing series that became active.
    pub(crate) fn count_arrival(&mut self) {
        let arrived = (self.map.newest_rev(), self.arrived_series() + 1);
        if let Some(meter) = &mut self.meter {
            meter.arrived_series = Some(arrived);
        }
    }

    /// Records that entry `index` added samples between two timestamps.
    pub(crate) fn version_days(&mut self, first_ms: Timestamp, last_ms: Timestamp, index: u64) {
        if self.rules_version >= RulesVersion::V2 {
            self.day_versions.add(first_ms.max(self.dropped_before_ms), last_ms, DayVersion { index, time_ms: self.time_ms });
        }
    }

    /// Returns the generation by which the router has placed a part, for [`ShardMap::takes`]. Before version 3, it does not count.
    pub(crate) fn routed_by(&self, key: &PartKey) -> u64 {
        if self.rules_version >= RulesVersion::V3 { key.generation } else { u64::MAX }
    }

    /// Applies the entry `index` that enables `version`. The days that were stored before version 2 get that entry as their version.
    pub(crate) fn enable_version(&mut self, version: RulesVersion, index: u64) {
        let unversioned = self.bounds.filter(|_| self.rules_version < RulesVersion::V2);
        // Earlier imports have not recorded their HA replicas.
        let begins_v3 = self.rules_version < RulesVersion::V3 && version >= RulesVersion::V3;
        if let Some((bounds, last_sid)) = self.bounds.zip(self.next_sid.checked_sub(1)).filter(|_| begins_v3 && self.imported_samples > 0) {
            Arc::make_mut(&mut self.import_sources).unknown.add(None, 0..=last_sid, bounds);
        }
        if self.rules_version < RulesVersion::V5 && version >= RulesVersion::V5 {
            self.elections.begin_coverage();
        }
        if self.rules_version < RulesVersion::V7 && version >= RulesVersion::V7 {
            Arc::make_mut(&mut self.families).aging_since_ms = Some(self.time_ms);
        }
        self.set_rules(version, self.ha_failover_timeout_ms);
        if let Some((first_ms, last_ms)) = unversioned {
            self.version_days(first_ms, last_ms, index);
        }
    }

    /// Replicas need not agree on a newest sample before this time, because retention has dropped its day.
    #[inline]
    pub(crate) fn known_from_ms(&self) -> Timestamp {
        self.dropped_before_ms.max(self.once_dropped_before_ms)
    }

    /// Retention has dropped or hidden the samples before this time.
    pub(crate) fn kept_from_ms(&self) -> Timestamp {
        self.dropped_before_ms.max(self.cold.state.expired_before_ms())
    }

    pub(crate) fn change_forwarding(&mut self, change: impl FnOnce(&mut Forwarding, forward::Stored<'_>)) {
        let (time_ms, bounds, kept_from_ms) = (self.time_ms, self.bounds, self.kept_from_ms());
        change(&mut self.forwarding, forward::Stored { time_ms, bounds, kept_from_ms, days: &self.day_versions });
    }

    /// Whether another series can be created.
    pub(crate) fn has_free_sid(&self) -> bool {
        self.next_sid < NO_SERIES
    }

    /// Returns the ID of a new series. The caller has checked [`Replicated::has_free_sid`].
    pub(crate) fn take_sid(&mut self) -> u32 {
        let sid = self.next_sid;
        self.next_sid = sid.checked_add(1).expect("series are refused when no ID is free");
        sid
    }

    /// Counts an accepted sample.
    pub(crate) fn count(&mut self, timestamp_ms: Timestamp) {
        self.samples += 1;
        self.bounds = Some(join(self.bounds, timestamp_ms, timestamp_ms));
    }
}
