//! Reads a round of [forwarding](crate::forward), page by page. Every replica finds the same samples, whatever was written since it began.

use super::{BATCH_SERIES, Candidates, ReadError, ReadView, SelectedSeries, TimeRange, Wanted};
use crate::forward::{Behind, Position, RoundId};
use crate::record::{Exemplar, Record, Value};
use crate::rows::labels_of;
use model::planted::{self, Bug};
use model::{Labels, Sample, Timestamp};
use roaring::RoaringBitmap;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The series that one page looks at.
const PAGE_SERIES: usize = 16_384;

/// What the next page of a round may read.
#[derive(Debug)]
pub struct UnsentPlan {
    /// The series, in ascending order.
    pub ids: Vec<u32>,
    /// Contains all their unsent samples.
    pub range: TimeRange,
    round: RoundId,
    is_in_order: bool,
    of_round: TimeRange,
    behind: Arc<Behind>,
}

impl UnsentPlan {
    fn range_of(&self, sid: u32) -> TimeRange {
        if self.is_in_order {
            let after_ms = self.behind.late.get(&sid).map_or(Timestamp::MAX, |from_ms| from_ms - 1);
            return TimeRange { after_ms: after_ms.min(self.of_round.after_ms), ..self.of_round };
        }
        let first = self.behind.inserted.range((sid, Timestamp::MIN)..).next();
        TimeRange { after_ms: first.map_or(self.of_round.to_ms, |(_, t)| t - 1), ..self.of_round }
    }

    fn range_of_all(&self, ids: &[u32]) -> TimeRange {
        TimeRange { after_ms: ids.iter().map(|sid| self.range_of(*sid).after_ms).min().unwrap_or(self.of_round.to_ms), ..self.of_round }
    }

    fn select(&self, series: &SelectedSeries<'_>) -> Unsent {
        let (sid, after_ms) = (series.sid, self.range_of(series.sid).after_ms);
        let is_wanted = |t: Timestamp| t > after_ms && (self.is_in_order || self.behind.inserted.contains(&(sid, t)));
        let floats = series.timestamps.iter().zip(series.values).enumerate().filter(|(_, (t, _))| is_wanted(**t));
        let start_ms = |at: usize| series.start_timestamps.get(at).copied().unwrap_or(0);
        let mut samples = Vec::with_capacity(series.timestamps.iter().filter(|t| is_wanted(**t)).count());
        samples.extend(floats.map(|(at, (t, value))| Record { timestamp_ms: *t, start_ms: start_ms(at), value: Value::Float(*value) }));
        samples.extend(series.histograms.iter().filter(|record| is_wanted(record.timestamp_ms)).cloned());
        samples.sort_by_key(|record| record.timestamp_ms);
        Unsent { sid, labels: series.labels.clone(), samples }
    }
}

/// The samples of one series in a round.
#[derive(Clone, Debug)]
pub struct Unsent {
    /// The ID of the series.
    pub sid: u32,
    /// Its labels.
    pub labels: Labels,
    /// At least one sample, in time order.
    pub samples: Vec<Record>,
}

impl Unsent {
    /// Estimates its memory. The result is the same on every replica.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let samples = self.samples.iter().map(|record| size_of::<Record>() + record.value.heap_bytes());
        size_of::<Self>() + self.labels.heap_bytes() + samples.sum::<usize>()
    }
}

/// Consecutive series of a round.
#[derive(Debug)]
pub struct UnsentPage {
    /// Those that have samples.
    pub series: Vec<Unsent>,
    /// Where the next page begins.
    pub next: Position,
}

impl ReadView {
    /// Plans the page that begins at `from`. Returns `None` if the round is not open. Open the view after the round has begun.
    ///
    /// # Errors
    /// The stored index cannot be read.
    pub fn plan_unsent(&self, round: RoundId, from: Position) -> Result<Option<UnsentPlan>, ReadError> {
        let Some(open) = self.shard.replicated.lock().forwarding.open_round(round).map(|(open, _)| open.clone()) else { return Ok(None) };
        let (range, kept) = (open.range, self.kept(open.range));
        let mut found: RoaringBitmap = match from.is_in_order {
            true => open.behind.late.range(from.sid..).map(|(sid, _)| *sid).take(PAGE_SERIES).collect(),
            false => open.behind.inserted.range((from.sid, Timestamp::MIN)..).map(|(sid, _)| *sid).collect(),
        };
        if from.is_in_order && kept.after_ms < kept.to_ms {
            let Candidates { in_head, stored } = self.candidates(&[[]], kept)?;
            found |= in_head | stored;
        }
        // A snapshot may have replaced the index.
        drop(self.head()?);
        let ids = found.range(from.sid..).take(PAGE_SERIES).collect();
        let plan = UnsentPlan { ids, range, round, is_in_order: from.is_in_order, of_round: range, behind: open.behind };
        Ok(Some(UnsentPlan { range: plan.range_of_all(&plan.ids), ..plan }))
    }

    /// Reads whole series until they take about `bytes_max`. Returns `None` if the round is not open.
    ///
    /// # Errors
    /// Stored bytes cannot be read.
    pub fn read_unsent(&self, plan: &UnsentPlan, bytes_max: usize) -> Result<Option<UnsentPage>, ReadError> {
        let kept = self.kept(plan.range);
        let stored = if kept.after_ms < kept.to_ms { self.store.select(&[], kept.first_ms(), kept.to_ms)? } else { RoaringBitmap::new() };
        let (mut series, mut bytes, mut last_sid) = (Vec::new(), 0, None);
        for ids in plan.ids.chunks(BATCH_SERIES) {
            let known = series.len();
            let encoded = self.read_newest(plan, ids, &mut series)?;
            bytes += series[known..].iter().map(Unsent::bytes).sum::<usize>();
            let range = self.kept(plan.range_of_all(&encoded));
            self.visit(&mut encoded.into_iter(), &stored, Wanted::all(range), &mut |selected| {
                let unsent = plan.select(&selected);
                bytes += unsent.bytes();
                series.push(unsent);
                last_sid = (bytes >= bytes_max).then_some(selected.sid);
                if last_sid.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            if bytes >= bytes_max {
                last_sid = last_sid.or(ids.last().copied());
                break;
            }
        }
        let last_sid = last_sid.or(plan.ids.get(PAGE_SERIES - 1).copied());
        {
            // This must follow the read. Samples that arrived since the round began belong to the next one.
            let state = self.shard.replicated.lock();
            let Some((_, deferred)) = state.forwarding.open_round(plan.round) else { return Ok(None) };
            for Unsent { sid, samples, .. } in series.iter_mut().filter(|_| !planted::is(Bug::RoundTakesLateSamples)) {
                samples.retain(|record| !deferred.covers(*sid, record.timestamp_ms));
            }
        }
        series.retain(|one| !one.samples.is_empty() && last_sid.is_none_or(|last| one.sid <= last));
        series.sort_by_key(|one| one.sid);
        let end = if plan.is_in_order { Position::END } else { Position::IN_ORDER };
        Ok(Some(UnsentPage { series, next: last_sid.map_or(end, |last| Position { is_in_order: plan.is_in_order, sid: last + 1 }) }))
    }

    /// Reads the series of which at most the newest sample is unsent, without decoding a chunk. Returns the other ones.
    fn read_newest(&self, plan: &UnsentPlan, ids: &[u32], out: &mut Vec<Unsent>) -> Result<Vec<u32>, ReadError> {
        let is_plain = plan.is_in_order && self.tombstones.meeting(plan.range.first_ms(), plan.range.to_ms).is_empty();
        let (head, mut others) = (self.head()?, Vec::new());
        for &sid in ids {
            let range = self.kept(plan.range_of(sid));
            let line = head.slot_of_sid(sid).and_then(|slot| Some((slot, head.line(slot)?)));
            if range.after_ms >= range.to_ms || line.and_then(|(_, line)| line.latest_ms()).is_some_and(|t| t <= range.after_ms) {
                continue;
            }
            let line = line.filter(|(_, line)| is_plain && line.live_before_newest_ms(range.after_ms).is_some());
            match line.and_then(|(slot, line)| Some((slot, line.newest_float()?))) {
                Some((_, sample)) if sample.timestamp_ms > range.to_ms => {}
                Some((slot, sample)) => {
                    out.push(Unsent { sid, labels: self.shard.labels_in_head(&head, slot), samples: vec![Record::float(sample)] });
                }
                None => others.push(sid),
            }
        }
        Ok(others)
    }

    /// Returns the exemplars in a range, by series ID.
    #[must_use]
    pub fn exemplars_by_id(&self, range: TimeRange) -> BTreeMap<u32, Vec<(Labels, Sample)>> {
        let exemplars = Arc::clone(&self.shard.replicated.lock().exemplars);
        let owned = |one: &Exemplar<'_>| Some((labels_of(one.labels).ok()?, Sample { timestamp_ms: one.timestamp_ms, value: one.value }));
        let by_id = exemplars.by_series(|one| one.timestamp_ms > range.after_ms && one.timestamp_ms <= range.to_ms);
        by_id.iter().map(|(sid, list)| (*sid, list.iter().filter_map(owned).collect())).collect()
    }
}
