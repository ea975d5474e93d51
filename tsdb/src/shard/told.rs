//! What callers other than apply ask of the replicated state, kept beside it: nobody waits for them while an entry is applied.

use super::fence::MapState;
use super::locks::RwLock;
use crate::cold::ColdState;
use crate::entry::{Limits, RulesVersion, Twin};
use crate::metadata::Families;
use crate::state::{ElectionTimes, Elections, KeptSeries, Replicated, Spans, Tombstones, covering};
use crate::store::Day;
use model::Timestamp;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Stands in the place of the number of active series where nothing is counted.
const UNCOUNTED: u64 = u64::MAX;
/// Stands in the place of the first day with stored samples where none counts as stored.
const NONE_STORED: Timestamp = Timestamp::MAX;

/// As the last entry applied left it.
#[derive(Debug, Default)]
pub(super) struct Told {
    time_ms: AtomicI64,
    newest_ms: AtomicI64,
    /// Active series; [`UNCOUNTED`] before they are counted.
    active: AtomicU64,
    /// The cutoff of active series.
    cutoff_ms: AtomicI64,
    /// Series without a sample since this time were evicted early.
    evicted_before_ms: AtomicI64,
    /// Begin of the first day of which samples count as stored; [`NONE_STORED`] if there is none.
    stored_since_ms: AtomicI64,
    /// Revision of the generation by which active series were counted last.
    counted_rev: AtomicU64,
    pub(super) forwarding_version: AtomicU64,
    pub(super) forwarding_bytes: AtomicU64,
    pub(super) exemplar_bytes: AtomicU64,
    /// Held for a copy at most.
    rules: RwLock<Rules>,
    /// Held for a copy of the pointer at most.
    families: RwLock<Arc<Families>>,
    /// Held for a look-up or a change of one cluster; for a copy of all only after an eviction or an outage.
    elections: RwLock<Elections>,
    /// Held for a copy of the pointer at most.
    kept: RwLock<Arc<KeptSeries>>,
}

#[derive(Debug, Default)]
struct Rules {
    limits: Limits,
    version: RulesVersion,
    ha_failover_timeout_ms: Option<u32>,
    map: MapState,
    placement_key: u64,
    tombstones: Tombstones,
    dropped_before_ms: Timestamp,
    cold: Arc<ColdState>,
    budgets_version: u64,
}

impl Told {
    /// Takes over the time of an entry, that of the newest sample, and how many series are active.
    pub(super) fn time(&self, state: &Replicated) {
        self.time_ms.store(state.time_ms, Ordering::Release);
        self.newest_ms.store(state.bounds.map_or(0, |(_, newest)| newest), Ordering::Release);
        self.active.store(state.meter.as_ref().map_or(UNCOUNTED, |meter| meter.active.series), Ordering::Release);
        self.cutoff_ms.store(state.meter.as_ref().map_or(0, |meter| meter.cutoff_ms), Ordering::Release);
        self.evicted_before_ms.store(state.meter.as_ref().and_then(|meter| meter.evicted_before_ms).unwrap_or(0), Ordering::Release);
        self.forwarding_version.store(state.forwarding.version, Ordering::Release);
        self.forwarding_bytes.store(state.forwarding.bytes(), Ordering::Release);
        self.exemplar_bytes.store(state.exemplars.bytes(), Ordering::Release);
        let first_stored = state.meter.as_ref().and_then(|meter| meter.stored.first_key_value());
        self.stored_since_ms.store(first_stored.map_or(NONE_STORED, |(day, _)| Day(*day).first_ms()), Ordering::Release);
    }

    /// Takes note by which generation active series were counted.
    pub(super) fn counted(&self, map_rev: u64) {
        self.counted_rev.store(map_rev, Ordering::Release);
    }

    /// Whether another generation says at `now_ms` which series are here than when they were counted.
    pub(super) fn is_count_outdated(&self, now_ms: Timestamp) -> bool {
        let rules = self.rules.read();
        // An entry is never stamped earlier than the last one.
        let here = covering(&rules.map.generations, now_ms.max(self.time_ms())).map_or(0, |generation| generation.rev);
        rules.budgets_version > 0 && here != self.counted_rev.load(Ordering::Acquire)
    }

    /// Takes over everything, after an entry that changes more than the time.
    pub(super) fn all(&self, state: &Replicated) {
        self.time(state);
        self.counted(state.meter.as_ref().map_or(0, |meter| meter.map_rev));
        self.families(state);
        self.all_elections(state);
        self.set_kept(state);
        *self.rules.write() = Rules {
            limits: state.limits,
            version: state.rules_version,
            ha_failover_timeout_ms: state.ha_failover_timeout_ms,
            map: MapState { generations: state.map.generations.as_slice().into(), seen_rev: state.map.seen_rev },
            placement_key: state.map.placement_key,
            tombstones: state.tombstones.clone(),
            dropped_before_ms: state.dropped_before_ms,
            cold: Arc::clone(&state.cold.state),
            budgets_version: state.meter.as_ref().map_or(0, |meter| meter.budgets.version),
        };
    }

    /// Takes over what is known about metric families, after an entry that changed it.
    pub(super) fn families(&self, state: &Replicated) {
        *self.families.write() = Arc::clone(&state.families);
    }

    /// Takes over what became of a part of one of several senders.
    pub(super) fn elections(&self, state: &Replicated, cluster: &str) {
        self.elections.write().catch_up(&state.elections, cluster);
        self.set_kept(state);
    }

    pub(super) fn set_kept(&self, state: &Replicated) {
        *self.kept.write() = Arc::clone(&state.kept);
    }

    /// Takes over all elections, after an entry that may have followed an outage.
    pub(super) fn all_elections(&self, state: &Replicated) {
        self.elections.write().clone_from(&state.elections);
    }

    pub(super) fn election_bytes(&self) -> u64 {
        self.elections.read().bytes()
    }

    pub(super) fn wants_tick(&self, now_ms: Timestamp) -> bool {
        self.elections.read().wants_tick(self.time_ms(), now_ms)
    }

    pub(super) fn is_awaiting_elected(&self, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        self.elections.read().is_awaiting_elected(self.time_ms(), now_ms, twin)
    }

    pub(super) fn election_times(&self, cluster: &str) -> Option<ElectionTimes> {
        self.elections.read().times(cluster)
    }

    pub(super) fn election_spans(&self, cluster: &str) -> Option<Spans> {
        self.elections.read().spans(cluster).cloned()
    }

    pub(super) fn elected_replica(&self, cluster: &str) -> Option<String> {
        self.elections.read().elected_replica(cluster).map(str::to_owned)
    }

    pub(super) fn is_election_vacant(&self, now_ms: Timestamp, cluster: &str) -> bool {
        self.elections.read().is_vacant(now_ms, cluster)
    }

    pub(super) fn may_win_election(&self, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        self.elections.read().may_win(now_ms, twin)
    }

    pub(super) fn export_election(&self, cluster: &str) -> Option<Vec<u8>> {
        self.elections.read().export(cluster)
    }

    pub(super) fn kept(&self) -> Arc<KeptSeries> {
        Arc::clone(&self.kept.read())
    }

    pub(super) fn placement_key(&self) -> u64 {
        self.rules.read().placement_key
    }

    /// Whether a part of a sender would be passed over at an entry time, without a look at its rows.
    pub(super) fn would_pass_over(&self, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        let elections = self.elections.read();
        elections.would_pass_over(now_ms, twin) && !elections.needs_standby_samples(twin)
    }

    pub(super) fn is_standby(&self, now_ms: Timestamp, twin: Twin<'_>) -> bool {
        self.elections.read().would_pass_over(now_ms, twin)
    }

    pub(super) fn known_families(&self) -> Arc<Families> {
        Arc::clone(&self.families.read())
    }

    pub(super) fn time_ms(&self) -> Timestamp {
        self.time_ms.load(Ordering::Acquire)
    }

    /// Time of the newest sample that was ever accepted; 0 if there was none.
    pub(super) fn newest_ms(&self) -> Timestamp {
        self.newest_ms.load(Ordering::Acquire)
    }

    pub(super) fn cutoff_ms(&self) -> Timestamp {
        self.cutoff_ms.load(Ordering::Acquire)
    }

    pub(super) fn evicted_before_ms(&self) -> Timestamp {
        self.evicted_before_ms.load(Ordering::Acquire)
    }

    /// Active series, once they are counted.
    pub(super) fn active(&self) -> Option<u64> {
        Some(self.active.load(Ordering::Acquire)).filter(|active| *active != UNCOUNTED)
    }

    /// Begin of the first day of which samples count as stored, deleted ones included.
    pub(super) fn stored_since_ms(&self) -> Option<Timestamp> {
        Some(self.stored_since_ms.load(Ordering::Acquire)).filter(|since_ms| *since_ms != NONE_STORED)
    }

    pub(super) fn limits(&self) -> Limits {
        self.rules.read().limits
    }

    pub(super) fn rules_version(&self) -> RulesVersion {
        self.rules.read().version
    }

    pub(super) fn ha_failover_timeout_ms(&self) -> Option<u32> {
        self.rules.read().ha_failover_timeout_ms
    }

    pub(super) fn budgets_version(&self) -> u64 {
        self.rules.read().budgets_version
    }

    /// What readers must not see: deletes, and everything before a time.
    pub(super) fn hidden(&self) -> (Tombstones, Timestamp) {
        let rules = self.rules.read();
        (rules.tombstones.clone(), rules.dropped_before_ms)
    }

    pub(super) fn cold(&self) -> Arc<ColdState> {
        Arc::clone(&self.rules.read().cold)
    }

    pub(super) fn map(&self) -> MapState {
        self.rules.read().map.clone()
    }
}
