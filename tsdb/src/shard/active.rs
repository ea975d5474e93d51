//! Active series and what of its workspace's limits the shard uses (`invariants.md` C9): counted anew at some entries, kept up by writes in between.

use super::{EVICT_EVERY_MS, Shard};
use crate::entry::{Budgets, RulesVersion, put_budgets, read_budgets};
use crate::error::Corruption;
use crate::head::{Head, Series};
use crate::select::select;
use crate::state::{Active, Meter, Replicated, is_on, shard_of};
use crate::store::Day;
use crate::verdict::{Excess, REASONS};
use crate::wire::{Reader, put_varint};
use model::{Generation, ShardId, Timestamp};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;

/// Slots of the head that are looked at before others get their turn.
const SECTION_SLOTS: u32 = 4096;
/// How far the cutoff may lag before a write counts again. While the head has series, `EvictIdle` entries keep it closer.
const CUTOFF_LAG_MS_MAX: i64 = 2 * EVICT_EVERY_MS;
/// Metrics that a shard tells of, and that have a share of their own, at most.
pub const HOT_METRICS_MAX: usize = 1000;

/// Version of the encoding of [`BudgetUse`].
const FORMAT: u8 = 1;

/// What a shard took and refused in all its life, and holds now, as its log alone tells it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardUsage {
    /// Samples accepted.
    pub samples: u64,
    /// Of them, those of days that retention has left, deleted ones included.
    pub stored: u64,
    /// Active series.
    pub active: u64,
    /// Of each label set, in the order of the budgets.
    pub label_sets: Vec<u64>,
    /// Samples refused for good since the first budgets, as [`crate::verdict::reasons`] orders them.
    pub refused: [u64; REASONS],
}

/// How much of its budgets a shard uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetUse {
    /// The budgets in force.
    pub budgets: Budgets,
    /// Active series.
    pub series: u64,
    /// Of each label set, in the order of the budgets.
    pub label_sets: Vec<u64>,
    /// Of metrics by number: those with a share of their own, and those that use four fifths of what each metric may have.
    pub metrics: BTreeMap<u32, u64>,
}

impl BudgetUse {
    /// Encodes it for the one who makes budgets.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Self { budgets, series, label_sets, metrics } = self;
        let mut out = vec![FORMAT];
        put_budgets(&mut out, budgets);
        put_varint(&mut out, *series);
        put_varint(&mut out, label_sets.len() as u64);
        label_sets.iter().for_each(|series| put_varint(&mut out, *series));
        put_varint(&mut out, metrics.len() as u64);
        for (metric, series) in metrics {
            out.extend_from_slice(&metric.to_le_bytes());
            put_varint(&mut out, *series);
        }
        out
    }

    /// Decodes what [`BudgetUse::encode`] wrote.
    ///
    /// # Errors
    /// The bytes are cut off, too many, or of another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Corruption> {
        let mut r = Reader::new(bytes);
        if r.u8()? != FORMAT {
            return Err(Corruption::new("use of budgets of unknown format"));
        }
        let (budgets, series) = (read_budgets(&mut r)?, r.varint()?);
        let n = r.count(1)?;
        let label_sets = (0..n).map(|_| r.varint()).collect::<Result<_, _>>()?;
        let n = r.count(5)?;
        let metrics = (0..n).map(|_| Ok((r.u32_le()?, r.varint()?))).collect::<Result<_, Corruption>>()?;
        r.end()?;
        Ok(Self { budgets, series, label_sets, metrics })
    }
}

impl Shard {
    /// Takes budgets over. The first ones begin the count: series are active then from their next sample on.
    pub(super) fn set_budgets(&self, state: &mut Replicated, budgets: Budgets) {
        let (cutoff_ms, samples) = (state.time_ms, state.samples);
        // A shard that takes no more samples is told to drop no day after that of its newest one.
        let newest_ms = state.bounds.map(|(_, newest)| newest).filter(|newest| *newest >= state.dropped_before_ms);
        let meter = state.meter.get_or_insert_with(|| {
            let stored = newest_ms.and_then(Day::of).map(|day| (day.0, samples)).into_iter().collect();
            Box::new(Meter { cutoff_ms, stored, ..Meter::default() })
        });
        if budgets.version <= meter.budgets.version {
            return;
        }
        let is_counted = meter.budgets.version > 0 && meter.budgets.counts_as(&budgets);
        meter.budgets = budgets;
        if !is_counted {
            self.count_active(state);
        }
        self.told.all(state);
    }

    /// Counts anew if another generation than at the last count says which series are here: those that moved are not this shard's any more.
    /// Also if the cutoff lags, as in a shard that was new or empty until this entry.
    pub(super) fn count_moved(&self, state: &mut Replicated) {
        let rev = state.map.covering(state.time_ms).map_or(0, |generation| generation.rev);
        let lags = |meter: &Meter| {
            let young_ms = state.time_ms.saturating_sub(meter.budgets.active_ms);
            state.rules_version >= RulesVersion::V3 && young_ms.saturating_sub(meter.cutoff_ms) > CUTOFF_LAG_MS_MAX
        };
        if state.meter.as_ref().is_some_and(|meter| meter.map_rev != rev || lags(meter)) {
            self.count_active(state);
        }
    }

    /// Counts all active series. O(series).
    pub(super) fn count_active(&self, state: &mut Replicated) {
        let (time_ms, first_new, ended_before_ms) = (state.time_ms, state.next_sid, state.ended_before_ms());
        let here = state.map.covering(time_ms);
        // Series that the previous generation moved away may have left the heads of some replicas, and this one may bring them back.
        let previous = state.map.generations.iter().rev().filter(|generation| generation.from_ms <= time_ms).nth(1);
        let moved_before_ms =
            previous.filter(|_| state.rules_version >= RulesVersion::V3).map_or(Timestamp::MIN, |previous| previous.from_ms);
        // A series may be live in one shard while a restore brings its history to another, and must not count in both.
        let moved_before_ms = moved_before_ms.max(state.map.history_end_ms().unwrap_or(Timestamp::MIN));
        let Some(meter) = &mut state.meter else { return };
        let young_ms = time_ms.saturating_sub(meter.budgets.active_ms).max(ended_before_ms).max(moved_before_ms);
        meter.cutoff_ms = meter.cutoff_ms.max(young_ms);
        (meter.first_new, meter.map_rev) = (first_new, here.map_or(0, |generation| generation.rev));
        // A shard that was created for a later generation can get samples before entry time reaches it.
        let is_listed = |generation: &&Generation| generation.shards.contains(&self.id);
        let first = state.map.generations.iter().find(is_listed);
        let here = first.filter(|first| state.rules_version >= RulesVersion::V3 && first.from_ms > time_ms).or(here);
        let mut active = Active::default();
        let mut sids = RoaringBitmap::new();
        self.each_since(meter.cutoff_ms, |series| {
            if here.is_some_and(|generation| !is_on(generation, self.id, series.placement)) {
                return;
            }
            active.series += 1;
            if meter.budgets.metric.is_some() {
                *active.metrics.entry(series.metric).or_default() += 1;
            }
            if !meter.budgets.label_sets.is_empty() {
                sids.insert(series.sid);
            }
        });
        active.label_sets = self.count_label_sets(&meter.budgets, &sids);
        meter.active = active;
        self.told.counted(meter.map_rev);
    }

    /// How many of `active` each label set takes.
    fn count_label_sets(&self, budgets: &Budgets, active: &RoaringBitmap) -> Vec<u64> {
        let index = self.index.read();
        let mut others = active.clone();
        let mut counts: Vec<u64> = Vec::with_capacity(budgets.label_sets.len());
        for set in &budgets.label_sets {
            if set.matchers.is_empty() {
                counts.push(0);
                continue;
            }
            let Ok(mut taken) = select(&*index, &set.matchers);
            taken &= active;
            others -= &taken;
            counts.push(taken.len());
        }
        let rest = budgets.label_sets.iter().zip(&mut counts).filter(|(set, _)| set.matchers.is_empty());
        rest.for_each(|(_, count)| *count = others.len());
        counts
    }

    /// Hands over the series in the head with a sample at `since_ms` or later, in short sections of the head's lock.
    pub(crate) fn each_since(&self, since_ms: Timestamp, mut visit: impl FnMut(Series<'_>)) {
        let _pinned = self.readers.pin_slots();
        let slots = self.head.read().slot_count();
        for from in (0..slots).step_by(SECTION_SLOTS as usize) {
            let head = self.head.read();
            for slot in from..slots.min(from.saturating_add(SECTION_SLOTS)) {
                if let (Some(series), Some(line)) = (head.series(slot), head.line(slot))
                    && line.latest_ms().is_some_and(|t| t >= since_ms)
                {
                    visit(series);
                }
            }
        }
    }

    /// Counts a series that was idle and has a sample again, unless it is counted since it was created or belongs elsewhere by now.
    pub(super) fn wake(&self, state: &mut Replicated, head: &Head, slot: u32) {
        if let Some(series) = head.series(slot).filter(|series| self.counts_on_wake(state, series))
            && let Some(meter) = &mut state.meter
        {
            meter.add(series.metric, || self.labels_of_series(series));
        }
    }

    fn counts_on_wake(&self, state: &Replicated, series: &Series<'_>) -> bool {
        let is_here = state.map.covering(state.time_ms).is_none_or(|generation| is_on(generation, self.id, series.placement));
        is_here && state.meter.as_ref().is_some_and(|meter| series.sid < meter.first_new)
    }

    /// Returns the limit that the inactive series in `slot` would exceed by becoming active, if `awaited` series are still to arrive.
    #[cold]
    pub(super) fn exceeded_on_wake(&self, state: &Replicated, head: &Head, slot: u32, awaited: u64) -> Option<Excess> {
        let meter = state.meter.as_ref().filter(|meter| state.rules_version >= RulesVersion::V3 && meter.budgets.has_limits())?;
        let series = head.series(slot).filter(|series| self.counts_on_wake(state, series))?;
        let labels = self.labels_of_series(series);
        meter.exceeded(series.metric, &labels, awaited).map(|(kind, budget)| Excess::new(kind, budget, &labels))
    }

    /// Active series; before the shard has budgets, those in its head. Waits for nothing.
    #[must_use]
    pub fn active_series(&self) -> u64 {
        self.told.active().unwrap_or_else(|| self.series_in_head())
    }

    /// What the shard took and refused. Waits for an entry that is being applied.
    #[must_use]
    pub fn usage(&self) -> ShardUsage {
        let state = self.replicated.lock();
        let Some(meter) = &state.meter else { return ShardUsage { samples: state.samples, ..ShardUsage::default() } };
        ShardUsage {
            samples: state.samples,
            stored: meter.stored.iter().filter(|(day, _)| !state.cold.state.is_expired(Day(**day))).map(|(_, n)| n).sum(),
            active: meter.active.series,
            label_sets: meter.active.label_sets.clone(),
            refused: meter.refused,
        }
    }

    /// How much of its budgets the shard uses; none before it has any. Waits for an entry that is being applied.
    #[must_use]
    pub fn budget_use(&self) -> Option<BudgetUse> {
        let state = self.replicated.lock();
        let Meter { budgets, active, .. } = &**state.meter.as_ref()?;
        let of = |metric: &u32| (*metric, active.metrics.get(metric).copied().unwrap_or(0));
        let mut metrics: BTreeMap<u32, u64> = budgets.metrics.keys().map(of).collect();
        if let Some(budget) = budgets.metric {
            let is_near = |series: u64| series.saturating_mul(5) >= budget.share.saturating_mul(4);
            let near = active.metrics.iter().filter(|(_, series)| is_near(**series)).map(|(metric, _)| metric);
            metrics.extend(near.take(HOT_METRICS_MAX).map(of));
        }
        Some(BudgetUse { budgets: budgets.clone(), series: active.series, label_sets: active.label_sets.clone(), metrics })
    }

    /// Version of the budgets in force; 0 before there are any.
    #[must_use]
    pub fn budgets_version(&self) -> u64 {
        self.told.budgets_version()
    }

    /// Counts the active series of this shard under the previous generation, by their shard in the newest one, which may be this one.
    /// O(series) until `grace_ms` after the newest generation began, and empty after that.
    #[must_use]
    pub fn leaving(&self, grace_ms: i64) -> BTreeMap<ShardId, u64> {
        let mut leaving = BTreeMap::new();
        let generations = self.told.map().generations;
        let [.., previous, newest] = &*generations else { return leaving };
        if self.time_ms() > newest.from_ms.saturating_add(grace_ms) {
            return leaving;
        }
        let Some(cutoff_ms) = self.replicated.lock().meter.as_ref().map(|meter| meter.cutoff_ms) else { return leaving };
        self.each_since(cutoff_ms, |series| {
            if let Some(shard) = shard_of(newest, series.placement).filter(|_| is_on(previous, self.id, series.placement)) {
                *leaving.entry(shard).or_default() += 1;
            }
        });
        leaving
    }
}
