//! Writing one part of an entry into the head, sample by sample.

mod ha;
mod handover;
mod late;
mod newcomers;

pub(super) use ha::HaRole;

use super::Shard;
use super::apply::Fault;
use super::cold::admitting_cold_day;
use super::judge::{Decision, Newest, Rules, judge, newest_of};
use crate::entry::{Continuing, Created, EntryError, Limits, Origin, RejectedRows, RulesVersion, SeriesRef, WriteRow, WriteRows};
use crate::head::{Head, Line, join};
use crate::import::HaReplica;
use crate::metadata::FamilyMetadata;
use crate::metrics;
use crate::record::{Content, Exemplar, Item, Record, Value};
use crate::shard::locks::RwLockWriteGuard;
use crate::state::{Replicated, Spans, Stored, hour_of, minute_of};
use crate::store::Day;
use crate::verdict::{FirstError, PartVerdict, Refusal};
use ha::{HaSender, OfferedSample};
use handover::GapChange;
use late::LateLookups;
use model::hash::fp128;
use model::labels::METRIC_NAME;
use model::planted::{self, Bug};
use model::sample::is_stale;
use model::{Labels, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Rows after which waiting readers get their turn.
const ROWS_PER_SECTION: usize = 1024;
/// Rows whose series are fetched from memory together: lines and streams of so many take a third of the cache next to the processor.
const ROWS_FETCHED: usize = 32;

/// Slots of the series a part names.
#[derive(Debug, Default)]
struct Targets {
    /// One for each row that names its series by id, in row order.
    known: Vec<u32>,
    /// One for each created series; `None` while it is really new.
    created: Vec<Option<u32>>,
}

/// The result of writing one part.
#[derive(Debug, Default)]
pub(super) struct Written {
    pub(super) verdict: PartVerdict,
    /// The shortest distance between an appended sample and the one before it in its series.
    pub(super) shortest_distance_ms: Option<i64>,
    /// The newest sample that was written, or offered to a series of another HA replica. That shows the progress of the sender too.
    pub(super) newest_ms: Option<Timestamp>,
    /// The times between the spans of an election that an HA standby has stored, in series that name it.
    pub(super) filled_ms: Vec<Timestamp>,
}

/// Judges and writes the rows of one part.
pub(super) struct Writer<'a> {
    shard: &'a Shard,
    log_index: u64,
    created: &'a [Created<'a>],
    targets: Targets,
    continuing: Continuing,
    /// Whether samples of series that were accepted once may belong elsewhere.
    checks_known: bool,
    /// See [`Replicated::routed_by`].
    routed_by: u64,
    /// Whether samples are taken: those of a sender that the shard does not follow are passed over.
    is_taken: bool,
    /// The hash of the sender's HA replica, as imports name it.
    replica: Option<u64>,
    /// Set if some samples may be an exception to `is_taken`.
    ha: Option<HaSender>,
    /// See [`HaSender::spans`].
    ha_spans: Option<Spans>,
    /// The newest sample that the series had when it was last offered one of an HA replica.
    ha_previous_ms: Option<Timestamp>,
    /// The newest float of the row, if it has several and `ha_spans` is set.
    ha_row_end_ms: Option<Timestamp>,
    /// The newest sample that was offered to a series of another HA replica.
    ha_reached_ms: Option<Timestamp>,
    /// See [`Written::filled_ms`].
    filled_ms: Vec<Timestamp>,
    gap_change: Option<GapChange>,
    is_scrape: bool,
    /// Whether samples may be out of order within the late window.
    is_backlog: bool,
    /// Whether a sample has changed [`Replicated::import_sources`].
    has_changed_sources: bool,
    verdict: PartVerdict,
    /// First and last timestamp written.
    written: Option<(Timestamp, Timestamp)>,
    /// Samples written into one day, until one of another comes.
    in_day: Option<(Day, u64)>,
    /// See [`Written::shortest_distance_ms`]; `i64::MAX` if there is none yet.
    shortest_distance_ms: i64,
    /// Exemplars that came before the first sample of their series, by the series' index in `created`.
    early_exemplars: BTreeMap<usize, Vec<Exemplar<'a>>>,
    late: LateLookups<'a>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(shard: &'a Shard, log_index: u64, created: &'a [Created<'a>], is_taken: bool, routed_by: u64) -> Self {
        Self {
            shard,
            log_index,
            created,
            targets: Targets::default(),
            continuing: Continuing::default(),
            checks_known: true,
            routed_by,
            is_taken,
            replica: None,
            ha: None,
            ha_spans: None,
            ha_previous_ms: None,
            ha_row_end_ms: None,
            ha_reached_ms: None,
            filled_ms: Vec::new(),
            gap_change: None,
            is_scrape: false,
            is_backlog: false,
            has_changed_sources: false,
            verdict: PartVerdict::default(),
            written: None,
            in_day: None,
            shortest_distance_ms: i64::MAX,
            early_exemplars: BTreeMap::new(),
            late: LateLookups::new(shard),
        }
    }

    /// Starts the result with the rows that the leader removed from the part, and exempts its continuing rows from the series limits.
    pub(super) fn with_admission(self, rejected: Option<RejectedRows>, continuing: Continuing) -> Self {
        Self { verdict: rejected.map(|rows| rows.into_verdict(self.takes_rows())).unwrap_or_default(), continuing, ..self }
    }

    /// Names the sender of the part. `role` matters only for an HA replica.
    pub(super) fn with_origin(self, state: &Replicated, origin: Origin<'_>, role: HaRole) -> Self {
        let Origin::Twin(twin) = origin else { return Self { is_scrape: origin == Origin::Scrape, ..self } };
        let replica = HaReplica::id(twin.replica, state.map.placement_key);
        let ha = HaSender::of(state, twin, replica, role);
        Self { replica: Some(replica), ha, ha_spans: ha.and_then(|sender| sender.spans(state, twin.cluster)), ..self }
    }

    /// Sets whether the samples may be out of order within the late window.
    pub(super) fn with_backlog(self, is_backlog: bool) -> Self {
        Self { is_backlog, ..self }
    }

    /// Applies a part; nothing of it if it names a series that the shard never had, or needs a cold day.
    pub(super) fn write(
        mut self,
        state: &mut Replicated,
        mut rows: WriteRows<'a>,
        metadata: &[FamilyMetadata<'_>],
    ) -> Result<Written, Fault> {
        if (self.is_taken || self.ha.is_some())
            && let Some(day) = admitting_cold_day(state, &rows).map_err(EntryError::from)?
        {
            return Ok(Written { verdict: PartVerdict::cold(day), ..Written::default() });
        }
        if !self.resolve(state, &rows)? {
            return Ok(Written { verdict: PartVerdict { unresolved: true, ..PartVerdict::default() }, ..Written::default() });
        }
        self.checks_known = !state.map.keeps_accepted_series();
        self.metadata(state, metadata);
        let mut head = self.shard.head.write();
        let mut known = std::mem::take(&mut self.targets.known).into_iter();
        let mut done = 0usize;
        while let Some(row) = rows.next_row().map_err(EntryError::from)? {
            if done.is_multiple_of(ROWS_FETCHED) {
                head.fetch(known.as_slice().iter().take(ROWS_FETCHED));
            }
            done += 1;
            if done.is_multiple_of(ROWS_PER_SECTION) {
                self.late.forget_view();
                RwLockWriteGuard::bump(&mut head);
            }
            let slot = match row.series {
                SeriesRef::Known(_) => known.next(),
                SeriesRef::Created(at) => self.targets.created[at as usize],
            };
            if self.is_stale(state, &head, &rows, row, slot)? {
                self.verdict.stale_row(row.ordinal);
                rows.skip(row).map_err(EntryError::from)?;
                continue;
            }
            if !self.examines_row(state, &head, slot) {
                self.pass_over(&mut rows, row)?;
                continue;
            }
            self.look_ahead(&rows, row)?;
            match (slot, row.series) {
                (Some(slot), _) => self.row(state, &mut head, &mut rows, row, slot)?,
                (None, SeriesRef::Created(at)) => self.new_row(state, &mut head, &mut rows, row, at as usize)?,
                (None, SeriesRef::Known(sid)) => unreachable!("series {sid} was resolved"),
            }
            if self.late.wants_prefetch() {
                let prefetch = || self.late.prefetch(rows.clone(), known.as_slice(), &self.targets.created);
                RwLockWriteGuard::unlocked(&mut head, prefetch).map_err(EntryError::from)?;
            }
        }
        drop(head);
        self.end_day(state);
        if self.has_changed_sources {
            Arc::make_mut(&mut state.import_sources).shrink();
        }
        if let Some((first_ms, last_ms)) = self.written {
            state.version_days(first_ms, last_ms, self.log_index);
            self.shard.journal.changes.lock().note(first_ms, last_ms, self.log_index);
        }
        self.verdict.exemplars_dropped += self.early_exemplars.values().map(|exemplars| exemplars.len() as u32).sum::<u32>();
        let shortest_distance_ms = Some(self.shortest_distance_ms).filter(|ms| *ms < i64::MAX);
        Ok(Written {
            verdict: self.verdict,
            shortest_distance_ms,
            newest_ms: self.written.map(|(_, last_ms)| last_ms).max(self.ha_reached_ms),
            filled_ms: self.filled_ms,
        })
    }

    /// Whether the map puts a sample of the row on another shard. Then nothing of the row is applied: the router sends it again whole, by
    /// a newer map, so that no sample is told of twice.
    fn is_stale(&self, state: &Replicated, head: &Head, rows: &WriteRows<'_>, row: WriteRow, slot: Option<u32>) -> Result<bool, Fault> {
        let placement = match (slot, row.series) {
            (Some(_), SeriesRef::Known(_)) if !self.checks_known => return Ok(false),
            (_, SeriesRef::Created(at)) => self.created[at as usize].placement,
            (slot, SeriesRef::Known(_)) => match slot.and_then(|slot| head.series(slot)) {
                Some(series) => series.placement,
                None => return Ok(false),
            },
        };
        if state.map.always_places(self.shard.id, placement) || planted::is(Bug::RowsBeyondFence) {
            return Ok(false);
        }
        let (mut ahead, is_here) = (rows.clone(), |t| state.map.takes(self.shard.id, placement, self.routed_by, t));
        for _ in 0..row.samples {
            let sample = ahead.next_sample().map_err(EntryError::from)?;
            if !is_here(sample.timestamp_ms) {
                return Ok(true);
            }
        }
        let (mut has_samples, mut has_misplaced_exemplar) = (row.samples > 0, false);
        for _ in 0..row.records {
            match ahead.next_record().map_err(EntryError::from)? {
                Item::Sample(record) if !is_here(record.timestamp_ms) => return Ok(true),
                Item::Sample(_) => has_samples = true,
                Item::Exemplar(exemplar) => has_misplaced_exemplar |= !is_here(exemplar.timestamp_ms),
            }
        }
        // Exemplars follow the samples of their row. Without samples, their own timestamps place them.
        Ok(has_misplaced_exemplar && !has_samples && state.rules_version >= RulesVersion::V2)
    }

    /// Counts what a row holds.
    fn pass_over(&mut self, rows: &mut WriteRows<'_>, row: WriteRow) -> Result<(), Fault> {
        self.verdict.deduplicated += row.samples;
        for _ in 0..row.samples {
            rows.next_sample().map_err(EntryError::from)?;
        }
        for _ in 0..row.records {
            match rows.next_record().map_err(EntryError::from)? {
                Item::Sample(record) => {
                    self.verdict.deduplicated += 1;
                    self.verdict.histograms += u32::from(record.value.content().is_histogram());
                }
                Item::Exemplar(_) => self.verdict.exemplars += 1,
            }
        }
        Ok(())
    }

    /// Takes over what a part says about metric families.
    fn metadata(&self, state: &mut Replicated, metadata: &[FamilyMetadata<'_>]) {
        if metadata.iter().all(|family| state.families.has(family, state.time_ms)) {
            return;
        }
        let families = Arc::make_mut(&mut state.families);
        for family in metadata {
            if !families.put(family, state.time_ms) {
                metrics::count_metadata_dropped();
            }
        }
        self.shard.told.families(state);
    }

    fn count(&mut self, state: &mut Replicated, head: &Head, slot: u32, timestamp_ms: Timestamp, decision: Decision) {
        if state.forwarding.watches(timestamp_ms)
            && let Some(series) = head.series(slot)
        {
            state.forwarding.note(series.sid, timestamp_ms, decision == Decision::Append, state.time_ms);
        }
        self.note_owner(state, head, slot, timestamp_ms);
        self.verdict.accepted += 1;
        self.written = Some(join(self.written, timestamp_ms, timestamp_ms));
        match &mut self.in_day {
            Some((day, samples)) if (day.first_ms()..=day.last_ms()).contains(&timestamp_ms) => *samples += 1,
            _ => {
                self.end_day(state);
                self.in_day = Day::of(timestamp_ms).map(|day| (day, 1));
            }
        }
        state.count(timestamp_ms);
    }

    /// Records a written sample as foreign to the imported replicas of its series, except to its sender.
    #[inline]
    fn note_source(&mut self, state: &mut Replicated, head: &Head, slot: u32, timestamp_ms: Timestamp) {
        let hour = hour_of(timestamp_ms);
        if state.import_sources.has_hour(hour)
            && let Some(sid) = head.series(slot).map(|series| series.sid)
            && let minute = minute_of(timestamp_ms)
            && state.import_sources.of(sid, hour).iter().any(|source| Some(source.replica) != self.replica && source.foreign & minute == 0)
        {
            Arc::make_mut(&mut state.import_sources).add_samples(sid, hour, minute, self.replica, self.log_index);
            self.has_changed_sources = true;
        }
    }

    /// Has the samples of a day counted as stored.
    fn end_day(&mut self, state: &mut Replicated) {
        if let (Some((day, samples)), Some(meter)) = (self.in_day.take(), &mut state.meter) {
            *meter.stored.entry(day.0).or_default() += samples;
        }
    }

    /// Takes note of a sample that is the newest of its series now; `before_ms` is the time of the one that was.
    fn appended(&mut self, state: &mut Replicated, head: &mut Head, slot: u32, before_ms: Option<Timestamp>, now_ms: Timestamp) {
        head.note_appended(slot, now_ms);
        // Replicas need not agree on a sample of a day that retention has dropped.
        if let Some(before_ms) = before_ms.filter(|before_ms| *before_ms >= state.known_from_ms())
            && !self.changes_replica(state, head, slot, before_ms)
        {
            self.shortest_distance_ms = self.shortest_distance_ms.min(now_ms - before_ms);
        }
        if state.wakes(before_ms, now_ms) {
            self.shard.wake(state, head, slot);
        }
    }

    /// Finds the slot of every series, bringing back those named by id that left the head; tells whether all ids are known. Who is named by
    /// its labels is back by now.
    fn resolve(&mut self, state: &Replicated, rows: &WriteRows<'_>) -> Result<bool, Fault> {
        let shard = self.shard;
        let Targets { known, created } = &mut self.targets;
        known.reserve_exact(rows.len());
        let mut absent = Vec::new();
        {
            let head = shard.head.read();
            created.extend(self.created.iter().map(|series| head.slot_of_fp(series.fp128)));
            for sid in rows.known() {
                let sid = sid.map_err(EntryError::from)?;
                let slot = head.slot_of_sid(sid).filter(|_| !state.forgotten.contains(sid));
                if slot.is_none() {
                    absent.push((known.len(), sid));
                }
                known.push(slot.unwrap_or(u32::MAX));
            }
        }
        if absent.is_empty() {
            return Ok(true);
        }
        if !shard.return_by_sid(state, &absent.iter().map(|(_, sid)| *sid).collect())? {
            return Ok(false);
        }
        let head = shard.head.read();
        for (at, sid) in absent {
            let Some(slot) = head.slot_of_sid(sid) else { return Ok(false) };
            known[at] = slot;
        }
        Ok(true)
    }

    /// Writes a row of a series that has a slot.
    fn row(&mut self, state: &mut Replicated, head: &mut Head, rows: &mut WriteRows<'_>, row: WriteRow, slot: u32) -> Result<(), Fault> {
        self.late.begin_row();
        for _ in 0..row.samples {
            let sample = rows.next_sample().map_err(EntryError::from)?;
            let Some(line) = head.line(slot) else { continue };
            if is_stale(sample.value) {
                // Another target has taken the series over, and the marker would leave a hole in it.
                if self.is_scrape && state.rules_version >= RulesVersion::V4 && line.latest_ms() > Some(sample.timestamp_ms) {
                    self.verdict.unchanged += 1;
                    continue;
                }
                if newest_content(state, line).is_some_and(Content::is_histogram) {
                    self.record(state, head, slot, row.ordinal, Record::float(sample))?;
                    continue;
                }
            }
            let content = Content::Float(sample.value.to_bits());
            let offered = OfferedSample { timestamp_ms: sample.timestamp_ms, content };
            if self.deduplicates(state, head, slot, offered)? {
                continue;
            }
            let decision = self.decide(state, head, slot, known_newest(state, line), offered)?;
            match decision {
                Decision::Append => {
                    let before_ms = line.latest_ms();
                    if self.refuses_wake(state, head, slot, row.ordinal, (before_ms, sample.timestamp_ms)) {
                        continue;
                    }
                    head.append(slot, sample, self.log_index);
                    self.appended(state, head, slot, before_ms, sample.timestamp_ms);
                }
                Decision::Insert => head.change(slot, |line| line.insert(sample, self.log_index)),
                Decision::Unchanged => self.verdict.unchanged += 1,
                Decision::Refuse(kind) => self.refuse(head, slot, row.ordinal, kind, sample.timestamp_ms),
            }
            if matches!(decision, Decision::Append | Decision::Insert) {
                self.count(state, head, slot, sample.timestamp_ms, decision);
                self.note_source(state, head, slot, sample.timestamp_ms);
            }
        }
        for _ in 0..row.records {
            match rows.next_record().map_err(EntryError::from)? {
                Item::Sample(record) => self.record(state, head, slot, row.ordinal, record)?,
                Item::Exemplar(exemplar) => self.exemplar(state, head, slot, &exemplar),
            }
        }
        Ok(())
    }

    /// Validates a sample of an existing series. A backlog, as that of a deposed HA replica, is late rather than out of order.
    #[inline]
    fn decide(&mut self, state: &Replicated, head: &Head, slot: u32, newest: Newest, sample: OfferedSample) -> Result<Decision, Fault> {
        let backlog_limits;
        let mut rules = state.rules();
        if self.is_backlog || self.gap_change.is_some_and(|change| change.is_backlog) {
            let out_of_order_window_ms = state.limits.out_of_order_window_ms.max(state.limits.late_window_ms);
            backlog_limits = Limits { out_of_order_window_ms, ..state.limits };
            rules = Rules { limits: &backlog_limits, ..rules };
        }
        judge(rules, newest, sample.timestamp_ms, sample.content, || self.late.find(state, head, slot, sample.timestamp_ms))
    }

    fn refuse(&mut self, head: &Head, slot: u32, ordinal: u32, kind: Refusal, timestamp_ms: Timestamp) {
        let shard = self.shard;
        self.verdict.refuse(kind, || FirstError { ordinal, kind, labels: shard.labels_in_head(head, slot).to_string(), timestamp_ms });
    }

    /// Writes a histogram, a float with a start, or a stale marker that follows a histogram.
    fn record(&mut self, state: &mut Replicated, head: &mut Head, slot: u32, ordinal: u32, record: Record) -> Result<(), Fault> {
        let Some(line) = head.line(slot) else { return Ok(()) };
        let timestamp_ms = record.timestamp_ms;
        let record = as_stored(record, newest_content(state, line));
        let content = record.value.content();
        let offered = OfferedSample { timestamp_ms, content };
        if self.deduplicates(state, head, slot, offered)? {
            return Ok(());
        }
        let decision = self.decide(state, head, slot, known_newest(state, line), offered)?;
        let before_ms = line.latest_ms();
        match decision {
            Decision::Append if self.refuses_wake(state, head, slot, ordinal, (before_ms, timestamp_ms)) => return Ok(()),
            Decision::Append => head.change(slot, |line| line.append_record(&record, self.log_index)),
            Decision::Insert => head.change(slot, |line| line.insert_record(record, self.log_index)),
            Decision::Unchanged => self.verdict.unchanged += 1,
            Decision::Refuse(kind) => {
                self.refuse(head, slot, ordinal, kind, timestamp_ms);
                return Ok(());
            }
        }
        if decision == Decision::Append {
            self.appended(state, head, slot, before_ms, timestamp_ms);
        }
        self.verdict.histograms += u32::from(content.is_histogram());
        if decision != Decision::Unchanged {
            self.count(state, head, slot, timestamp_ms, decision);
            self.note_source(state, head, slot, timestamp_ms);
        }
        Ok(())
    }

    fn exemplar(&mut self, state: &mut Replicated, head: &Head, slot: u32, exemplar: &Exemplar<'_>) {
        let is_too_far = exemplar.timestamp_ms > state.accepted_until_ms();
        let Some(series) = head.series(slot).filter(|_| !is_too_far) else {
            self.verdict.exemplars_dropped += 1;
            return;
        };
        let takes_any_order = state.rules_version >= RulesVersion::V7;
        let outcome = match state.exemplars.judge(series.sid, exemplar) {
            Stored::Added | Stored::OutOfOrder if takes_any_order && state.exemplars.contains(series.sid, exemplar) => Stored::Unchanged,
            Stored::OutOfOrder if takes_any_order && exemplar.timestamp_ms >= state.windows_start_ms() => Stored::Added,
            Stored::OutOfOrder if state.rules_version >= RulesVersion::V2 && state.exemplars.holds(series.sid, exemplar) => {
                Stored::Unchanged
            }
            // Entry time has stepped back since the newest one was written.
            Stored::OutOfOrder if state.exemplars.newest_ms(series.sid) > Some(state.accepted_until_ms()) => Stored::Added,
            other => other,
        };
        if outcome == Stored::Added {
            Arc::make_mut(&mut state.exemplars).append(series.sid, exemplar, state.limits.exemplars_max as usize);
        }
        match outcome {
            Stored::Added | Stored::Unchanged => self.verdict.exemplars += 1,
            Stored::OutOfOrder | Stored::TooLong => self.verdict.exemplars_dropped += 1,
        }
    }
}

/// The form in which a sample is kept: a stale marker takes that of the sample before it, as in Prometheus, and a stale histogram
/// has nothing else.
fn as_stored(record: Record, newest: Option<Content>) -> Record {
    let after_histogram = newest.is_some_and(Content::is_histogram);
    match &record.value {
        Value::Float(value) if after_histogram && is_stale(*value) => Record::stale_histogram(record.timestamp_ms),
        Value::Histogram(histogram) if histogram.is_stale() => Record::stale_histogram(record.timestamp_ms),
        Value::Float(_) | Value::Histogram(_) => record,
    }
}

/// The newest sample of a line. In a cold day, only its time is known to every replica.
#[inline]
fn known_newest(state: &Replicated, line: &Line) -> Newest {
    newest_of(line).map(|(t, content)| (t, content.filter(|_| !state.cold.holds(t))))
}

/// The newest sample of a line, unless it was deleted or its day dropped: what such a one was is not known once its series left the head.
fn newest_content(state: &Replicated, line: &Line) -> Option<Content> {
    known_newest(state, line).filter(|(t, _)| *t >= state.known_from_ms()).and_then(|(_, content)| content)
}

/// Where on disk a metric's series lie together. Keyed, so that keys on disk tell no name; two names may share a number.
pub(super) fn metric_number(name: &str, key: u64) -> u32 {
    fp128(&Labels::from_sorted([(METRIC_NAME, name)]), key) as u32
}
