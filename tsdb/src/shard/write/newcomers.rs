//! Series that the shard never had: each begins with its first accepted sample, unless there are too many of its kind (`invariants.md` C9).

use super::{OfferedSample, Writer, as_stored, metric_number};
use crate::entry::{Created, EntryError, RulesVersion, WriteRow, WriteRows};
use crate::head::{Head, Line, Series};
use crate::postings::Pairs;
use crate::record::{Item, Record, Value};
use crate::rows;
use crate::shard::Shard;
use crate::shard::apply::Fault;
use crate::shard::judge::{Decision, judge};
use crate::state::Replicated;
use crate::verdict::{Excess, FirstError, SeriesLimit};
use model::{Labels, Sample, Timestamp};

/// The timestamps of the newest sample of a series, and of a later one.
type Appended = (Option<Timestamp>, Timestamp);

/// What becomes of a sample of a series that the shard never had.
enum First {
    /// It begins the series, in this slot.
    Begins(u32),
    /// It is refused or deduplicated; the next one may begin the series.
    Refused,
    /// Neither it nor any other may begin the series now.
    Beyond(SeriesLimit),
}

/// A series with its first sample.
struct Newcomer<'a> {
    created: Created<'a>,
    labels: Labels,
    metric: u32,
    line: Line,
}

impl<'a> Writer<'a> {
    /// Writes a row of a series that the shard never had: it is created by its first accepted sample.
    pub(super) fn new_row(
        &mut self,
        state: &mut Replicated,
        head: &mut Head,
        rows: &mut WriteRows<'a>,
        row: WriteRow,
        at: usize,
    ) -> Result<(), Fault> {
        let mut rest = row;
        while rest.samples + rest.records > 0 {
            let record = if rest.samples > 0 {
                rest.samples -= 1;
                Record::float(rows.next_sample().map_err(EntryError::from)?)
            } else {
                rest.records -= 1;
                match rows.next_record().map_err(EntryError::from)? {
                    Item::Sample(record) => as_stored(record, None),
                    Item::Exemplar(exemplar) if state.rules_version >= RulesVersion::V2 => {
                        self.early_exemplars.entry(at).or_default().push(exemplar);
                        continue;
                    }
                    Item::Exemplar(_) => {
                        self.verdict.exemplars_dropped += 1;
                        continue;
                    }
                }
            };
            match self.first_record(state, head, at, row.ordinal, &record)? {
                First::Begins(slot) => {
                    for exemplar in self.early_exemplars.remove(&at).unwrap_or_default() {
                        self.exemplar(state, head, slot, &exemplar);
                    }
                    return self.row(state, head, rows, rest, slot);
                }
                First::Refused => {}
                First::Beyond(kind) => return self.refuse_rest(rows, rest, kind),
            }
        }
        Ok(())
    }

    /// Judges a sample of a series that is not there, and creates it if it may.
    fn first_record(&mut self, state: &mut Replicated, head: &mut Head, at: usize, ordinal: u32, record: &Record) -> Result<First, Fault> {
        let (created, timestamp_ms) = (self.created[at], record.timestamp_ms);
        let content = record.value.content();
        if self.deduplicates_first(state, created, OfferedSample { timestamp_ms, content }) {
            return Ok(First::Refused);
        }
        let decision = judge(state.rules(), None, timestamp_ms, content, || Ok::<_, Fault>(None))?;
        let labels = rows::labels_of(created.labels)?;
        if let Decision::Refuse(kind) = decision {
            self.verdict.refuse(kind, || FirstError { ordinal, kind, labels: labels.to_string(), timestamp_ms });
            return Ok(First::Refused);
        }
        let metric = metric_number(labels.metric_name(), state.map.placement_key);
        let is_continuing = self.continuing.ordinals.contains(&ordinal);
        let meter = state.meter.as_ref().filter(|_| !is_continuing);
        if let Some((kind, budget)) = meter.and_then(|meter| meter.exceeded(metric, &labels, self.awaited(state))) {
            self.verdict.exceed(ordinal, kind, || Excess::new(kind, budget, &labels));
            return Ok(First::Beyond(kind));
        }
        if !state.has_free_sid() {
            self.verdict.exceed(ordinal, SeriesLimit::Workspace, || Excess::out_of_ids(&labels));
            return Ok(First::Beyond(SeriesLimit::Workspace));
        }
        let mut line = Line::default();
        match record.value {
            Value::Float(value) if record.start_ms == 0 => drop(line.append(Sample { timestamp_ms, value }, self.log_index)),
            _ => line.append_record(record, self.log_index),
        }
        let slot = self.shard.create(state, head, Newcomer { created, labels, metric, line });
        if is_continuing {
            state.count_arrival();
        }
        self.targets.created[at] = Some(slot);
        self.verdict.histograms += u32::from(content.is_histogram());
        self.count(state, head, slot, timestamp_ms, decision);
        Ok(First::Begins(slot))
    }

    /// Refuses a sample that would make an inactive series active beyond a limit, and returns whether it did.
    #[inline]
    pub(super) fn refuses_wake(&mut self, state: &mut Replicated, head: &Head, slot: u32, ordinal: u32, times: Appended) -> bool {
        let (before_ms, now_ms) = times;
        if !state.wakes(before_ms, now_ms) {
            return false;
        }
        if self.continuing.ordinals.contains(&ordinal) {
            state.count_arrival();
            return false;
        }
        let Some(excess) = self.shard.exceeded_on_wake(state, head, slot, self.awaited(state)) else { return false };
        self.verdict.exceed(ordinal, excess.kind, || excess);
        true
    }

    /// The series that resharding moves here and that have not arrived.
    fn awaited(&self, state: &Replicated) -> u64 {
        self.continuing.moving_series.saturating_sub(state.arrived_series())
    }

    /// Counts what is left of the row of a series that is not begun because of a limit.
    fn refuse_rest(&mut self, rows: &mut WriteRows<'_>, rest: WriteRow, kind: SeriesLimit) -> Result<(), Fault> {
        let mut samples = rest.samples;
        for _ in 0..rest.samples {
            rows.next_sample().map_err(EntryError::from)?;
        }
        for _ in 0..rest.records {
            match rows.next_record().map_err(EntryError::from)? {
                Item::Sample(_) => samples += 1,
                Item::Exemplar(_) => self.verdict.exemplars_dropped += 1,
            }
        }
        self.verdict.exceed_more(kind, samples);
        Ok(())
    }
}

impl Shard {
    /// Gives a new series its id and a slot.
    fn create(&self, state: &mut Replicated, head: &mut Head, newcomer: Newcomer<'_>) -> u32 {
        let Newcomer { created: Created { fp128, placement, .. }, labels, metric, line } = newcomer;
        let sid = state.take_sid();
        let pairs = self.index.write().insert(sid, labels.iter());
        if let Some(meter) = &mut state.meter {
            meter.add(metric, || labels);
        }
        head.insert(Series { sid, metric, fp128, placement, pairs: Pairs(&pairs) }, line)
    }
}
