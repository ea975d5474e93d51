//! Active series and refused samples, as apply counts them from the first `SetBudgets` on (`invariants.md` C9).
//!
//! A series is active while its newest sample is not older than the cutoff. The cutoff moves only where all series are counted anew, and
//! never back: none as young as that has left any replica's head, so that replicas whose heads differ count the same. A series that was
//! created since the last count is active whatever the times of its samples.

use crate::entry::{Budget, Budgets, put_budgets, read_budgets};
use crate::error::Corruption;
use crate::verdict::{PartVerdict, REASONS, SeriesLimit};
use crate::wire::{Reader, put_varint};
use model::{Labels, Timestamp};
use std::collections::BTreeMap;

/// What a shard counts; changed by apply alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Meter {
    pub(crate) budgets: Budgets,
    pub(crate) cutoff_ms: Timestamp,
    /// Series created since the last count have this id or a higher one.
    pub(crate) first_new: u32,
    /// Revision of the generation that said at the last count which series are here.
    pub(crate) map_rev: u64,
    pub(crate) active: Active,
    /// Samples accepted by day since 1970, of the days that are kept. Those from before the first budgets count for the day of the newest.
    pub(crate) stored: BTreeMap<u16, u64>,
    /// Samples refused for good, as [`crate::verdict::reasons`] orders them.
    pub(crate) refused: [u64; REASONS],
    /// Series without a sample since this time have ended early, by an `EvictBefore` entry.
    pub(crate) evicted_before_ms: Option<Timestamp>,
    /// The day of entry time on which a `LimitedImport` entry last created a series, and how many such entries created on that day.
    pub(crate) imported_series: Option<(u16, u64)>,
    /// The revision of the newest generation when a continuing series last became active here, and how many did under that revision.
    pub(crate) arrived_series: Option<(u64, u64)>,
}

/// Numbers of active series.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Active {
    pub(crate) series: u64,
    /// By metric number, only where metrics have a limit.
    pub(crate) metrics: BTreeMap<u32, u64>,
    /// In the order of the budgets of label sets.
    pub(crate) label_sets: Vec<u64>,
}

impl Meter {
    /// Counts a series that became active; its labels are asked for only if they matter.
    pub(crate) fn add(&mut self, metric: u32, labels: impl FnOnce() -> Labels) {
        self.active.series += 1;
        if self.budgets.metric.is_some() {
            *self.active.metrics.entry(metric).or_default() += 1;
        }
        if !self.budgets.label_sets.is_empty() {
            for at in self.budgets.sets_of(&labels()) {
                self.active.label_sets[at] += 1;
            }
        }
    }

    /// The limit that another series of this metric with these labels would exceed, if `awaited` series are still to arrive.
    pub(crate) fn exceeded(&self, metric: u32, labels: &Labels, awaited: u64) -> Option<(SeriesLimit, Budget)> {
        let full = |budget: Option<Budget>, active: u64| budget.filter(|budget| active >= budget.share);
        if let Some(budget) = full(self.budgets.series, self.active.series.saturating_add(awaited)) {
            return Some((SeriesLimit::Workspace, budget));
        }
        let of_metric = self.active.metrics.get(&metric).copied().unwrap_or(0);
        if let Some(budget) = full(self.budgets.of_metric(metric), of_metric) {
            return Some((SeriesLimit::Metric, budget));
        }
        if self.budgets.label_sets.iter().all(|set| set.budget.is_none()) {
            return None;
        }
        let mut sets = self.budgets.sets_of(labels).into_iter();
        sets.find_map(|at| full(self.budgets.label_sets[at].budget, self.active.label_sets[at]))
            .map(|budget| (SeriesLimit::LabelSet, budget))
    }

    /// The series that count against the import quota on `day`.
    pub(crate) fn imported_on(&self, day: u16) -> u64 {
        self.imported_series.filter(|(counted, _)| *counted == day).map_or(0, |(_, series)| series)
    }

    /// Counts what a verdict refuses. One that asks the router to send again will be followed by another about the same samples.
    pub(crate) fn note_refused(&mut self, verdict: &PartVerdict) {
        if verdict.is_final() {
            self.refused.iter_mut().zip(verdict.refused()).for_each(|(total, samples)| *total += u64::from(samples));
        }
    }

    /// Appends everything but the counts of metrics and the fields of feature level 9, which are records of their own.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let Self {
            budgets,
            cutoff_ms,
            first_new,
            map_rev,
            active,
            stored,
            refused,
            evicted_before_ms: _,
            imported_series: _,
            arrived_series: _,
        } = self;
        put_budgets(out, budgets);
        out.extend_from_slice(&cutoff_ms.to_le_bytes());
        put_varint(out, u64::from(*first_new));
        put_varint(out, *map_rev);
        let Active { series, metrics: _, label_sets } = active;
        for count in [series].into_iter().chain(label_sets).chain(refused) {
            put_varint(out, *count);
        }
        put_varint(out, stored.len() as u64);
        for (day, samples) in stored {
            out.extend_from_slice(&day.to_le_bytes());
            put_varint(out, *samples);
        }
    }

    /// Takes what [`Meter::write`] wrote.
    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, Corruption> {
        let budgets = read_budgets(r)?;
        let cutoff_ms = i64::from_le_bytes(r.array()?);
        let (first_new, map_rev, series) = (r.varint_u32()?, r.varint()?, r.varint()?);
        let label_sets = budgets.label_sets.iter().map(|_| r.varint()).collect::<Result<_, _>>()?;
        let mut refused = [0; REASONS];
        for samples in &mut refused {
            *samples = r.varint()?;
        }
        let n = r.count(3)?;
        let stored = (0..n).map(|_| Ok((u16::from_le_bytes(r.array()?), r.varint()?))).collect::<Result<_, Corruption>>()?;
        let active = Active { series, metrics: BTreeMap::new(), label_sets };
        Ok(Self { budgets, cutoff_ms, first_new, map_rev, active, stored, refused, ..Self::default() })
    }

    /// Each metric's count as a record of its own.
    pub(crate) fn write_metrics(&self, mut record: impl FnMut(&[u8])) {
        let mut out = Vec::new();
        for (metric, series) in &self.active.metrics {
            out.clear();
            out.extend_from_slice(&metric.to_le_bytes());
            put_varint(&mut out, *series);
            record(&out);
        }
    }

    /// Reads one record that [`Meter::write_metrics`] gave.
    pub(crate) fn read_metric(&mut self, r: &mut Reader<'_>) -> Result<(), Corruption> {
        self.active.metrics.insert(r.u32_le()?, r.varint()?);
        Ok(())
    }
}
