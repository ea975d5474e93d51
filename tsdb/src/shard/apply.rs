//! Applying entries.

use super::write::{HaRole, Writer, Written};
use super::{Shard, SinceCheckpoint};
use crate::entry::{Entry, EntryError, EntryPart, Origin, Parts, RulesVersion, Twin, expand};
use crate::error::{Corruption, StoreError};
use crate::head::{Head, Series};
use crate::import::HaReplica;
use crate::metrics;
use crate::rows::RowError;
use crate::select::{Source, select};
use crate::state::{KeptSeries, Replicated, STEP_MS_MAX};
use crate::store::{SliceCache, StoreView};
use crate::verdict::{ApplyResponse, PartVerdict, Refusal};
use bytes::Bytes;
use model::planted::{self, Bug};
use model::{Labels, LogPoint, Matcher, Timestamp};
use roaring::RoaringBitmap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Why an entry was not applied. The shard stops there: no later entry and no checkpoint is taken.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// This binary cannot read the entry.
    #[error("entry {point}: {source}")]
    Entry {
        /// Where the entry stands.
        point: LogPoint,
        /// What is wrong with it.
        source: EntryError,
    },
    /// The labels of a new series are malformed; leaders check them before they propose.
    #[error("entry {point}: {source}")]
    Labels {
        /// Where the entry stands.
        point: LogPoint,
        /// What is wrong with them.
        source: RowError,
    },
    /// The entry does not follow the last one applied.
    #[error("entry {point} does not follow {applied}")]
    NotNext {
        /// Where the entry stands.
        point: LogPoint,
        /// The last entry applied.
        applied: LogPoint,
    },
    /// The store could not be read.
    #[error("entry {point}: {source}")]
    Store {
        /// Where the entry stands.
        point: LogPoint,
        /// What the store said.
        source: StoreError,
    },
    /// A chunk in memory cannot be decoded.
    #[error("entry {point}: head chunk: {source}")]
    HeadChunk {
        /// Where the entry stands.
        point: LogPoint,
        /// What is wrong with it.
        source: Corruption,
    },
    /// An earlier entry failed half-way, or a snapshot could not be loaded.
    #[error("the shard has stopped applying")]
    Halted,
}

impl ApplyError {
    /// Whether another version of this program can read what this one cannot: it goes on from here.
    #[must_use]
    pub fn is_unknown_format(&self) -> bool {
        match self {
            Self::Entry { .. } => true,
            Self::Store { source, .. } => source.is_unknown_format(),
            Self::Labels { .. } | Self::NotNext { .. } | Self::HeadChunk { .. } | Self::Halted => false,
        }
    }

    /// Whether stored bytes that the entry needs are not what they were: other replicas have the same.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Store { source, .. } if source.is_damage())
    }
}

/// What goes wrong inside one entry.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error(transparent)]
    Entry(#[from] EntryError),
    #[error(transparent)]
    Labels(#[from] RowError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    HeadChunk(#[from] Corruption),
}

impl Fault {
    fn at(self, point: LogPoint) -> ApplyError {
        match self {
            Self::Entry(source) => ApplyError::Entry { point, source },
            Self::Labels(source) => ApplyError::Labels { point, source },
            Self::Store(source) => ApplyError::Store { point, source },
            Self::HeadChunk(source) => ApplyError::HeadChunk { point, source },
        }
    }
}

/// Slots that one section of the head's lock looks at.
pub(super) const SWEEP_SLOTS: u32 = 4096;

impl Shard {
    /// Applies one entry; gives the encoded [`ApplyResponse`]. One caller at a time, entries in the order of the log.
    ///
    /// In memory when this returns; durable with the next checkpoint (the log holds the entry until then).
    ///
    /// # Errors
    /// See [`ApplyError`]; the shard has stopped then.
    pub fn apply(&self, point: LogPoint, payload: &[u8]) -> Result<Bytes, ApplyError> {
        let mut replicated = self.begin(point)?;
        self.halted.store(true, Ordering::SeqCst);
        let payload = expand(payload).map_err(|source| ApplyError::Entry { point, source: source.into() })?;
        let kept_from_ms = replicated.kept_from_ms();
        let before_ms = replicated.time_ms;
        let (response, accepted) = self.dispatch(&mut replicated, point, &payload).map_err(|fault| fault.at(point))?;
        if replicated.kept_from_ms() > kept_from_ms {
            replicated.change_forwarding(|forwarding, stored| forwarding.expire(kept_from_ms, stored));
        }
        if replicated.time_ms.saturating_sub(before_ms) > STEP_MS_MAX {
            self.told.all_elections(&replicated);
        }
        replicated.applied = Some(point);
        self.told.time(&replicated);
        self.halted.store(false, Ordering::SeqCst);
        self.note(&replicated, payload.len(), accepted);
        Ok(response.encode())
    }

    /// Takes note of an entry without content.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn apply_blank(&self, point: LogPoint) -> Result<(), ApplyError> {
        let mut replicated = self.begin(point)?;
        replicated.applied = Some(point);
        self.note(&replicated, 0, 0);
        Ok(())
    }

    /// Keeps bytes of the state machine's own (membership) beside the shard's state, as the effect of one entry.
    ///
    /// # Errors
    /// See [`ApplyError`].
    pub fn set_extra(&self, point: LogPoint, extra: Bytes) -> Result<(), ApplyError> {
        let mut replicated = self.begin(point)?;
        replicated.applied = Some(point);
        replicated.extra = extra;
        self.note(&replicated, replicated.extra.len(), 0);
        Ok(())
    }

    fn begin(&self, point: LogPoint) -> Result<super::locks::MutexGuard<'_, Replicated>, ApplyError> {
        let replicated = self.replicated.lock();
        if self.halted.load(Ordering::SeqCst) {
            return Err(ApplyError::Halted);
        }
        match replicated.applied {
            Some(applied) if point.index <= applied.index => Err(ApplyError::NotNext { point, applied }),
            _ => Ok(replicated),
        }
    }

    pub(super) fn note_change(&self) {
        self.checkpoints.since.lock().changes += 1;
    }

    fn note(&self, replicated: &Replicated, bytes: usize, samples: u64) {
        let mut since = self.checkpoints.since.lock();
        let SinceCheckpoint { log_bytes, samples: total, entries, changes, time_ms, .. } = &mut *since;
        *log_bytes += bytes as u64;
        *total += samples;
        *entries += 1;
        *changes += samples;
        if *time_ms == 0 {
            *time_ms = replicated.time_ms;
        }
    }

    /// Returns the response, and the number of samples that were written one by one.
    fn dispatch(&self, replicated: &mut Replicated, point: LogPoint, payload: &[u8]) -> Result<(ApplyResponse, u64), Fault> {
        let (mut response, mut accepted) = (ApplyResponse::default(), 0);
        match Entry::decode(payload)? {
            Entry::Write { time_ms, resolver_term, parts } => {
                replicated.advance(time_ms);
                self.count_moved(replicated);
                response.parts = self.write_parts(replicated, point, resolver_term, parts)?;
                accepted = response.parts.iter().map(|part| u64::from(part.accepted)).sum();
            }
            Entry::Import { time_ms, key, quota, batch } => {
                replicated.advance(time_ms);
                self.count_moved(replicated);
                response.parts.push(self.import(replicated, point.index, key, quota, &batch)?);
            }
            Entry::SetLimits(limits) => {
                let retention_ms = replicated.limits.retention_ms;
                replicated.set_limits(limits);
                if replicated.rules_version >= RulesVersion::V6 && replicated.limits.retention_ms > retention_ms {
                    self.reopen_for_imports(replicated, point.index);
                }
                self.told.all(replicated);
            }
            Entry::EnableVersion(version) => {
                replicated.enable_version(version, point.index);
                self.told.all(replicated);
            }
            Entry::SetHaFailoverTimeout { timeout_ms } => {
                replicated.set_rules(replicated.rules_version, timeout_ms);
                self.told.all(replicated);
            }
            Entry::SetHaKeepUnmatched { is_enabled } => {
                if is_enabled != replicated.kept.is_enabled() {
                    replicated.kept = Arc::new(KeptSeries::new(is_enabled));
                    self.told.all(replicated);
                }
            }
            Entry::InheritElections(entry) => self.inherit_elections(replicated, entry),
            Entry::FollowElection { time_ms, twin } => {
                replicated.advance(time_ms);
                self.follow_election(replicated, twin);
            }
            Entry::Open { placement_key, generations } => {
                replicated.map.open(placement_key, generations);
                self.told.all(replicated);
            }
            Entry::Fence { time_ms, generation } => {
                replicated.advance(time_ms);
                self.fence(replicated, generation);
            }
            Entry::Unfence { generation, rev } => {
                replicated.map.unfence(generation, rev);
                self.told.all(replicated);
            }
            Entry::Tick { time_ms } => {
                replicated.advance(time_ms);
                self.release_listed();
            }
            Entry::StepBack { time_ms } => self.step_back(replicated, time_ms, point.index)?,
            Entry::EvictIdle { time_ms } => {
                replicated.advance(time_ms);
                self.journal.imports.lock().evicted();
                *self.slices.lock() = SliceCache::default();
                self.release_listed();
                self.count_active(replicated);
                self.end_silent_elections(replicated);
                let before_ms = replicated.ended_before_ms();
                self.evict(replicated, |_, latest_ms| latest_ms < before_ms, Head::retire);
                self.removals.last_evict_ms.store(replicated.time_ms, Ordering::SeqCst);
                self.removals.last_evict_newest_ms.store(replicated.bounds.map_or(0, |(_, newest)| newest), Ordering::SeqCst);
            }
            Entry::EvictBefore { time_ms, before_ms } => self.evict_before(replicated, time_ms, before_ms),
            Entry::EvictMoved { time_ms, rev } => self.evict_moved(replicated, time_ms, rev),
            Entry::DropDay { time_ms, before_ms } => {
                replicated.advance(time_ms);
                let expired_ms = replicated.time_ms.saturating_sub(replicated.limits.retention_ms);
                self.drop_days(replicated, before_ms.min(expired_ms), point.index);
            }
            Entry::DropDayEarly { time_ms, before_ms } => {
                replicated.advance(time_ms);
                self.drop_days(replicated, before_ms, point.index);
            }
            Entry::ForgetSeries(forget) => self.forget_series(replicated, forget, point.index),
            Entry::Cold { time_ms, entry } => {
                replicated.advance(time_ms.unwrap_or(replicated.time_ms));
                self.apply_cold(replicated, entry, point.index)?;
            }
            Entry::Forward(entry) => replicated.change_forwarding(|forwarding, stored| forwarding.apply(entry, stored)),
            Entry::DayDigest(digest) => self.expect_digest(digest),
            Entry::SetBudgets(budgets) => self.set_budgets(replicated, budgets),
            Entry::Delete(delete) => {
                self.delete_exemplars(replicated, &delete)?;
                response.parts.extend(self.delete(replicated, delete, None, point.index));
            }
            Entry::UndoableDelete { removal, delete } => {
                self.delete_exemplars(replicated, &delete)?;
                response.parts.extend(self.delete(replicated, delete, Some(removal), point.index));
            }
            Entry::Settle(settlement) => self.settle(replicated, &settlement, point.index)?,
        }
        Ok((response, accepted))
    }

    fn write_parts(
        &self,
        replicated: &mut Replicated,
        point: LogPoint,
        resolver_term: u64,
        mut parts: Parts<'_>,
    ) -> Result<Vec<PartVerdict>, Fault> {
        let parts = std::iter::from_fn(|| parts.next_part().transpose()).collect::<Result<Vec<_>, _>>()?;
        self.return_created(replicated, &parts)?;
        let mut verdicts = Vec::with_capacity(parts.len());
        for part in parts {
            let names_series = part.left_out.is_none();
            let verdict = self.part(replicated, point.index, part)?;
            if verdict.unresolved && names_series && verdict.cold_day.is_none() {
                metrics::count_violation("C4");
                tracing::error!(shard = %self.id, %point, resolver_term, "a part names a series that the shard never had");
            }
            verdicts.push(verdict);
        }
        Ok(verdicts)
    }

    fn part(&self, replicated: &mut Replicated, log_index: u64, part: EntryPart<'_>) -> Result<PartVerdict, Fault> {
        if let Some(verdict) = replicated.ring.get(&part.key).filter(|_| !planted::is(Bug::BatchRingDropped)) {
            return Ok(verdict.clone());
        }
        let is_taken = match part.origin {
            Origin::Twin(twin) => {
                self.observe_standby(replicated, twin, &part).map_err(EntryError::from)?;
                self.hear(replicated, twin, &part).map_err(EntryError::from)?
            }
            Origin::RemoteWrite | Origin::SelfMetrics | Origin::Rule | Origin::Scrape => true,
        };
        let EntryPart { key, origin, left_out, is_backlog, rejected, continuing, created, rows, metadata } = part;
        // The leader believed otherwise when it left the rows out: they have to come.
        if left_out.is_some_and(|left_out| is_taken || left_out.seen_rev != replicated.map.seen_rev) {
            return Ok(PartVerdict { unresolved: true, ..PartVerdict::default() });
        }
        let writer = Writer::new(self, log_index, &created, is_taken, replicated.routed_by(&key));
        let role = match left_out {
            _ if is_taken => HaRole::Elected,
            Some(_) if rows.len() > 0 => HaRole::Claiming,
            _ => HaRole::Standby,
        };
        // A part without rows stands for samples in other shards, which are old only in a backlog.
        let shows_progress = is_backlog || rows.len() > 0 || replicated.rules_version < RulesVersion::V7;
        let writer = writer.with_origin(replicated, origin, role).with_backlog(is_backlog);
        let Written { mut verdict, shortest_distance_ms, newest_ms, filled_ms } =
            writer.with_admission(rejected, continuing).write(replicated, rows, &metadata)?;
        if let Origin::Twin(Twin { cluster, replica }) = origin {
            replicated.elections.add_spans(cluster, HaReplica::id(replica, replicated.map.placement_key), filled_ms);
            if let Some(distance_ms) = shortest_distance_ms.filter(|_| is_taken && replicated.rules_version >= RulesVersion::V2) {
                replicated.elections.measure(replicated.time_ms, cluster, distance_ms);
            }
            if let Some(newest_ms) = newest_ms.filter(|_| is_taken && replicated.rules_version >= RulesVersion::V5) {
                replicated.elections.cover(cluster, newest_ms);
            }
            if is_taken && shows_progress && replicated.rules_version >= RulesVersion::V6 {
                replicated.elections.note_progress(cluster);
            }
            self.told.elections(replicated, cluster);
        }
        if let Some(left_out) = left_out {
            verdict.deduplicated += left_out.samples;
            verdict.histograms += left_out.histograms;
            verdict.exemplars += left_out.exemplars;
        }
        if let Some(meter) = &mut replicated.meter {
            let mut rejected = verdict.rejected;
            if origin == Origin::Scrape {
                // Two nodes may scrape one slot during a handover, and the first sample stands.
                rejected[Refusal::Duplicate as usize] = 0;
            }
            meter.note_refused(&PartVerdict { rejected, ..verdict.clone() });
        }
        replicated.ring.put(replicated.time_ms, key, &verdict);
        Ok(verdict)
    }

    /// Seals what idle series have open and lets those go of which the store holds everything: samples, number and labels. Which those
    /// are differs among replicas; that a series is known, and by which number, must not. `remove` takes a series out of its slot. `is_idle` gets
    /// the placement hash and the newest timestamp of a series.
    pub(super) fn evict(&self, replicated: &Replicated, is_idle: impl Fn(u64, Timestamp) -> bool, remove: fn(&mut Head, u32)) {
        let slots = {
            let mut head = self.head.write();
            head.make_room_for_ended(replicated.time_ms);
            head.slot_count()
        };
        let stored = self.store().view();
        let mut sealed = 0;
        for from in (0..slots).step_by(SWEEP_SLOTS as usize) {
            let (mut head, to) = (self.head.write(), slots.min(from.saturating_add(SWEEP_SLOTS)));
            for slot in from..to {
                sealed += u64::from(self.evict_slot(&mut head, &stored, slot, &is_idle, remove));
            }
            head.give_up_pages(from, to);
        }
        self.checkpoints.since.lock().changes += sealed;
    }

    /// Tells whether it sealed what the series had open.
    fn evict_slot(
        &self,
        head: &mut Head,
        stored: &StoreView,
        slot: u32,
        is_idle: impl Fn(u64, Timestamp) -> bool,
        remove: fn(&mut Head, u32),
    ) -> bool {
        let (Some(series), Some(line)) = (head.series(slot), head.line(slot)) else { return false };
        if line.latest_ms().is_some_and(|t| !is_idle(series.placement, t)) {
            return false;
        }
        if line.is_all_stored() {
            if stored.lists_series(series.sid) {
                self.index.write().remove(series.sid, series.pairs);
                remove(head, slot);
            }
            return false;
        }
        if line.open().is_none() && line.out_of_order().is_none() {
            return false;
        }
        head.change(slot, |line| {
            line.seal_open();
            line.seal_out_of_order();
        });
        true
    }

    /// The labels of a series in the head.
    pub(crate) fn labels_in_head(&self, head: &Head, slot: u32) -> Labels {
        head.series(slot).map_or_else(Labels::empty, |series| self.labels_of_series(series))
    }

    /// Returns the series in the head that satisfy none of `sets`.
    pub(crate) fn unselected_in_head(&self, sets: &[Vec<Matcher>]) -> RoaringBitmap {
        let index = self.index.read();
        sets.iter().fold(index.all().clone(), |rest, matchers| {
            let Ok(selected) = select(&*index, matchers);
            rest - selected
        })
    }

    /// The labels of a series that is in the head.
    pub(super) fn labels_of_series(&self, series: Series<'_>) -> Labels {
        let index = self.index.read();
        Labels::from_sorted(series.pairs.iter().filter_map(|pair| index.pair(pair)))
    }
}
