//! Replacing the damaged parts of a day by what another replica holds of it.
//!
//! The other replica's answer holds everything that this one had applied when the repair began, and perhaps more. What came later lies
//! in this replica's own head and later parts. So the new parts carry the log index at which the repair began: a later delete hides
//! them, an earlier one is carried out in them already.
//!
//! What a pending delete hides is fetched in a pass of its own, and gets the log index before that delete. Such a pass may also bring samples
//! that were written after the delete. These copies are hidden whenever their originals are, and so change nothing.
//!
//! What was deleted does not come back, but when a series had its newest sample decides what is out of order, and the damaged parts may have
//! been the last here to tell it. So the other replica is asked for these times too.

use super::Shard;
use crate::chunk::Samples;
use crate::entry::RulesVersion;
use crate::error::StoreError;
use crate::keys::{Family, FprKey};
use crate::runs::Runs;
use crate::state::{Deleted, Tombstone};
use crate::store::rewrite::{RECORDS_AT_ONCE, SentSeries};
use crate::store::{Day, SeriesRecord, StoreView};
use crate::view::TimeRange;
use model::{Labels, Matcher, SeriesId, Timestamp, hash};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A day that is being repaired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DayRepair {
    /// Which day.
    pub day: Day,
    /// The last entry applied when it began: the other replica must hold it.
    since: u64,
    /// The damaged parts.
    damaged: Vec<u64>,
    /// What to fetch, in this order. The last pass is the whole day.
    pub passes: Vec<RepairPass>,
    /// Whether every replica can send hidden samples.
    carries_hidden: bool,
}

/// One read of another replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairPass {
    /// The series.
    pub matchers: Vec<Matcher>,
    /// The time, within the day.
    pub range: TimeRange,
    /// The argument of [`crate::ReadView::before_pending_deletes`].
    pub log_index: u64,
}

/// One series of a day as another replica sent it.
#[derive(Clone, Debug, Default)]
pub struct RepairSeries {
    /// Its labels.
    pub labels: Labels,
    /// All inside the day, each kind in order of time.
    pub samples: Samples,
}

impl Shard {
    /// Begins to repair a day; none if no part of it with samples is quarantined.
    #[must_use]
    pub fn begin_repair(self: &Arc<Self>, day: Day) -> Option<DayRepair> {
        let _alone = self.checkpoints.writer.lock();
        let view = self.store().view();
        let damaged: Vec<u64> = view.quarantined().filter(|part| part.day == day && part.kind.has_samples()).map(|part| part.id).collect();
        let (since, tombstones, rules_version) = {
            let state = self.replicated.lock();
            (state.applied?.index, state.tombstones.clone(), state.rules_version)
        };
        let range = |first_ms: Timestamp, last_ms: Timestamp| TimeRange {
            after_ms: first_ms.max(day.first_ms()) - 1,
            to_ms: last_ms.min(day.last_ms()),
        };
        let of_delete = |pending: &Tombstone| RepairPass {
            matchers: pending.matchers.clone(),
            range: range(pending.first_ms, pending.last_ms),
            log_index: pending.version_before().index,
        };
        let whole = RepairPass { matchers: Vec::new(), range: range(day.first_ms(), day.last_ms()), log_index: since };
        let passes = self.read_view().pending_on(day, &tombstones).map(of_delete).chain([whole]).collect();
        (!damaged.is_empty()).then_some(DayRepair { day, since, damaged, passes, carries_hidden: rules_version >= RulesVersion::V7 })
    }

    /// Takes in a piece of a pass that was read from another replica after the repair began. This replica must have applied all that
    /// the piece holds; it is checkpointed first, so that no replay judges those entries again. Durable when it returns.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if series were forgotten since the repair began, a series is not known here, or the store cannot be written.
    pub fn add_repaired(&self, repair: &DayRepair, pass: &RepairPass, series: Vec<RepairSeries>) -> Result<(), StoreError> {
        self.checkpoint()?;
        let _alone = self.checkpoints.writer.lock();
        let store = self.store();
        let view = store.view();
        let mut sent = Vec::with_capacity(series.len());
        for RepairSeries { labels, samples } in series {
            let (sid, record) = self.known_series(&view, labels)?;
            let mut runs = Runs::default();
            runs.add(pass.log_index, &Deleted::default(), |out| -> Result<(), StoreError> {
                *out = samples;
                Ok(())
            })?;
            runs.finish();
            sent.push(SentSeries { sid, record, runs, log_index: pass.log_index });
        }
        let _waited = self.applied();
        if self.removals.cleanup.lock().has_forgotten_since(repair.since) {
            // The piece may hold deleted samples of a series whose labels now belong to a new one.
            return Err(StoreError::Cancelled);
        }
        sent.sort_unstable_by_key(|series| (series.record.metric, series.sid));
        store.add_part(repair.day, repair.since, self.hash_key(), &sent)
    }

    /// Series that may have had samples on a day which were deleted: [`Shard::newest_on`] of the other replica tells when the newest of each
    /// was. To be called when the whole day was taken in.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn deleted_series(&self, day: Day) -> Result<Vec<u32>, StoreError> {
        let tombstones = self.hidden().0.meeting(day.first_ms(), day.last_ms());
        if tombstones.is_empty() {
            return Ok(Vec::new());
        }
        let view = self.store().view();
        let sids: Vec<u32> = view.series_of(day).iter().collect();
        let mut found = Vec::new();
        for sids in sids.chunks(RECORDS_AT_ONCE) {
            let records = sids.iter().zip(view.records(sids)?);
            found.extend(records.filter(|(_, record)| !tombstones.of(&record.labels).is_empty()).map(|(sid, _)| *sid));
        }
        Ok(found)
    }

    /// Tells when series had their newest samples, deleted or not, as far as the head, the parts of a day or records of series know.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn newest_on(&self, day: Day, sids: &[u32]) -> Result<Vec<(u32, Timestamp)>, StoreError> {
        let mut newest: BTreeMap<u32, Timestamp> = BTreeMap::new();
        {
            let head = self.head.read();
            let line = |sid: u32| head.slot_of_sid(sid).and_then(|slot| head.line(slot));
            newest.extend(sids.iter().filter_map(|sid| Some((*sid, line(*sid)?.latest_ms()?))));
        }
        // Whoever leaves the head from now on is in this view.
        let view = self.store().view();
        let others: Vec<u32> = sids.iter().copied().filter(|sid| !newest.contains_key(sid) && view.lists_series(*sid)).collect();
        let mut by_metric: BTreeMap<u32, RoaringBitmap> = BTreeMap::new();
        for (sid, record) in others.iter().zip(view.records(&others)?) {
            by_metric.entry(record.metric).or_default().insert(*sid);
            newest.extend(record.newest_ms.map(|t| (*sid, t)));
        }
        for (sid, t) in view.last_of_day(&by_metric, day)? {
            let newest = newest.entry(sid).or_insert(t);
            *newest = t.max(*newest);
        }
        Ok(newest.into_iter().collect())
    }

    /// Takes in what [`Shard::newest_on`] of the other replica told, before the repair ends. As with a piece of the day, this replica must have
    /// applied all that the other one had, and is checkpointed first: nothing is judged by a sample that comes later in the log.
    ///
    /// # Errors
    /// A series is not known here, or the store cannot be written.
    pub fn add_newest(&self, newest: &[(u32, Timestamp)]) -> Result<(), StoreError> {
        self.checkpoint()?;
        let _alone = self.checkpoints.writer.lock();
        self.store().remember_newest(newest)
    }

    /// Whether an undo could bring samples of a day back that another replica does not send, so that a repair has to wait: the day has
    /// expired, or a delete is pending while some replica may be of an earlier release.
    #[must_use]
    pub fn must_repair_wait(self: &Arc<Self>, day: Day) -> bool {
        self.cold().is_expired(day) || (self.rules_version() < RulesVersion::V7 && self.has_pending_delete(day))
    }

    fn has_pending_delete(self: &Arc<Self>, day: Day) -> bool {
        self.read_view().pending_on(day, &self.hidden().0).next().is_some()
    }

    /// Ends a repair after the whole day was taken in: the damaged parts are listed no more.
    ///
    /// # Errors
    /// [`StoreError::Cancelled`] if the other replica may have hidden samples that are not removed, or the store cannot be written.
    pub fn finish_repair(self: &Arc<Self>, repair: &DayRepair) -> Result<(), StoreError> {
        let _alone = self.checkpoints.writer.lock();
        let day = repair.day;
        let is_hidden = self.cold().is_expired(day) || (!repair.carries_hidden && self.has_pending_delete(day));
        let tombstones = self.hidden().0.meeting(day.first_ms(), day.last_ms());
        let was_undone = tombstones.iter().any(|tombstone| tombstone.is_undone() && tombstone.settled_index() > repair.since);
        if is_hidden || was_undone || self.removals.revealed_index.load(Ordering::SeqCst) > repair.since {
            return Err(StoreError::Cancelled);
        }
        self.store().remove_parts(&repair.damaged)?;
        tracing::info!(shard = %self.id, day = repair.day.0, parts = repair.damaged.len(), "damaged parts replaced");
        Ok(())
    }

    fn known_series(&self, view: &StoreView, labels: Labels) -> Result<(SeriesId, SeriesRecord), StoreError> {
        let fp128 = hash::fp128(&labels, self.hash_key());
        if let Some(sid) = view.find_by_fp128(fp128)?.filter(|sid| !self.replicated.lock().forgotten.contains(sid.0))
            && let Some(record) = view.series(sid)?
        {
            return Ok((sid, record));
        }
        let head = self.head.read();
        let found = head.slot_of_fp(fp128).and_then(|slot| head.series(slot)).map(|series| {
            let record = SeriesRecord { metric: series.metric, newest_ms: None, labels };
            (SeriesId(series.sid), record)
        });
        found.ok_or_else(|| StoreError::Missing { family: Family::Fpr.name(), key: FprKey { local: 0, fp128 }.encode().to_vec() })
    }
}
