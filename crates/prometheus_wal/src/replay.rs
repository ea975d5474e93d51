//! Finds the samples that Prometheus would have in its head after a restart.
//!
//! The log is read twice, because a tombstone follows its samples, and a sample can precede the record of its series. The head chunks
//! repeat what the logs hold, so they matter only where a log has lost something.

use std::collections::HashMap;
use std::ops::RangeInclusive;

use exchange::chunk::Samples;
use model::sample::is_stale;
use model::{FloatHistogram, Labels, Timestamp};

use crate::chunks::{ChunkFile, HeadChunk};
use crate::files::{Head, HeadFile};
use crate::record::{Declaration, LoggedSample, LoggedSamples, declarations};
use crate::segment::{Record, Records};
use crate::{Damage, HeadError, Value, validated};

/// The tombstone with which Prometheus notes that it has moved a whole series into a block.
const EVICTED: RangeInclusive<Timestamp> = Timestamp::MIN..=Timestamp::MAX;

/// A sample of the head.
#[derive(Debug)]
pub struct HeadSample<'a> {
    /// Numbers the series densely, from 0.
    pub series: usize,
    /// The labels of the series.
    pub labels: &'a Labels,
    /// Its time.
    pub timestamp_ms: Timestamp,
    /// Its value.
    pub value: Value,
}

/// What a replay finds.
#[derive(Debug)]
pub enum Event<'a> {
    /// A sample. Those of a series mostly ascend in time. If several have one timestamp, the first counts.
    Sample(HeadSample<'a>),
    /// A sample that a tombstone covers.
    Deleted(HeadSample<'a>),
    /// The time range of samples whose series has no record, so that their labels are unknown.
    UnknownSeries(RangeInclusive<Timestamp>),
    /// Samples may be lost. A record that is cut off at the end of a log is no damage, because a crash leaves one.
    Damaged(HeadError),
    /// Head chunks cannot be read, but the logs, which hold the same samples, are intact.
    Redundant(HeadError),
}

struct HeadSeries {
    labels: Labels,
    deleted: Vec<RangeInclusive<Timestamp>>,
    is_evicted: bool,
    /// The time of the newest in-order sample so far.
    newest_ms: Option<Timestamp>,
    is_histogram: bool,
}

/// Which samples of a source are taken.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// Those that are newer than the blocks and than the earlier samples of their series. The log also has samples that Prometheus then
    /// rejected, or wrote to the out-of-order log.
    Ascending,
    /// Those that are newer than the blocks.
    AfterBlocks,
    /// All.
    Any,
}

struct Replay<'a, E> {
    visit: &'a mut dyn FnMut(Event<'_>) -> Result<(), E>,
    start_ms: Timestamp,
    series: Vec<HeadSeries>,
    /// Positions in `series`. Several references can have the same labels.
    by_reference: HashMap<u64, usize>,
    by_labels: HashMap<Labels, usize>,
    is_log_intact: bool,
}

impl Head {
    /// Calls `visit` with everything that the head holds, and goes on after damage.
    ///
    /// `start_ms` is the exclusive end of the blocks with in-order samples. Older in-order samples are left out, because a block has
    /// them, or they were deleted.
    ///
    /// # Errors
    /// The first error of `visit`, which ends the replay.
    pub fn replay<E>(self, start_ms: Timestamp, mut visit: impl FnMut(Event<'_>) -> Result<(), E>) -> Result<(), E> {
        let mut replay = Replay {
            visit: &mut visit,
            start_ms,
            series: Vec::new(),
            by_reference: HashMap::new(),
            by_labels: HashMap::new(),
            is_log_intact: !self.log.is_empty(),
        };
        self.errors.into_iter().try_for_each(|error| replay.damaged(error))?;
        self.log.iter().try_for_each(|segment| replay.declare_all(segment))?;
        replay.by_labels = HashMap::new();
        let (checkpoint, later) = self.log.split_at(self.agent_checkpoint_segments);
        let with_samples = if has_only_placeholders(checkpoint) { later } else { &self.log };
        with_samples.iter().try_for_each(|segment| replay.segment(segment, Order::Ascending))?;
        self.out_of_order_log.iter().try_for_each(|segment| replay.segment(segment, Order::Any))?;
        self.chunk_files.iter().try_for_each(|file| replay.chunk_file(file))
    }
}

/// Iterates over the records of a segment, or gives the error of opening it.
fn records(segment: &HeadFile) -> impl Iterator<Item = Result<Record, HeadError>> {
    let (records, error) = match Records::open(segment) {
        Ok(records) => (Some(records), None),
        Err(error) => (None, Some(Err(error))),
    };
    records.into_iter().flatten().chain(error)
}

/// Whether an agent has written this checkpoint from its memory. Each record of samples then has a zero for each series of the record
/// before it, only to note the time of that series' last sample.
fn has_only_placeholders(checkpoint: &[HeadFile]) -> bool {
    let mut declared = Vec::new();
    checkpoint.iter().flat_map(records).all(|record| {
        let Ok(record) = record else { return false };
        let Ok(samples) = LoggedSamples::of(&record.bytes) else { return false };
        let Some(samples) = samples else {
            let reference = |declaration| if let Ok(Declaration::Series { reference, .. }) = declaration { Some(reference) } else { None };
            declared = declarations(&record.bytes).filter_map(reference).collect();
            return true;
        };
        let is_zero = |sample: &LoggedSample| matches!(sample.value, Value::Float(value) if value.to_bits() == 0);
        let zeros = samples.map(|sample| sample.ok().filter(is_zero).map(|sample| sample.reference));
        zeros.eq(declared.drain(..).map(Some))
    })
}

impl<E> Replay<'_, E> {
    fn damaged(&mut self, error: HeadError) -> Result<(), E> {
        self.is_log_intact = false;
        (self.visit)(Event::Damaged(error))
    }

    fn declare_all(&mut self, segment: &HeadFile) -> Result<(), E> {
        for record in records(segment) {
            let record = match record {
                Ok(record) => record,
                // The second pass finds the same damage.
                Err(HeadError::Damaged { .. }) => continue,
                Err(error) => return self.damaged(error),
            };
            for declaration in declarations(&record.bytes) {
                match declaration {
                    Ok(declaration) => self.declare(declaration),
                    Err(damage) => self.damaged(segment.damaged(record.offset, damage))?,
                }
            }
        }
        Ok(())
    }

    fn declare(&mut self, declaration: Declaration) {
        match declaration {
            Declaration::Series { reference, labels } => {
                let position = *self.by_labels.entry(labels.clone()).or_insert(self.series.len());
                if position == self.series.len() {
                    self.series.push(HeadSeries { labels, deleted: Vec::new(), is_evicted: false, newest_ms: None, is_histogram: false });
                }
                // Prometheus reuses a reference only after all its samples are in blocks.
                self.by_reference.insert(reference, position);
            }
            Declaration::Tombstone { reference, range } => {
                let Some(position) = self.by_reference.get(&reference) else { return };
                let series = &mut self.series[*position];
                if range != EVICTED {
                    series.deleted.push(range);
                } else if !std::mem::replace(&mut series.is_evicted, true) {
                    self.by_labels.remove(&series.labels);
                }
            }
        }
    }

    fn segment(&mut self, segment: &HeadFile, order: Order) -> Result<(), E> {
        records(segment).try_for_each(|record| match record {
            Ok(record) => self.record(segment, &record, order),
            Err(error) => self.damaged(error),
        })
    }

    fn record(&mut self, segment: &HeadFile, record: &Record, order: Order) -> Result<(), E> {
        let samples = match LoggedSamples::of(&record.bytes) {
            Ok(samples) => samples,
            Err(damage) => return self.damaged(segment.damaged(record.offset, damage)),
        };
        samples.into_iter().flatten().try_for_each(|sample| match sample {
            Ok(sample) => self.sample(sample, order),
            Err(damage) => self.damaged(segment.damaged(record.offset, damage)),
        })
    }

    fn sample(&mut self, sample: LoggedSample, order: Order) -> Result<(), E> {
        let LoggedSample { reference, timestamp_ms, mut value } = sample;
        if order != Order::Any && timestamp_ms < self.start_ms {
            return Ok(());
        }
        let Some(&position) = self.by_reference.get(&reference) else {
            return (self.visit)(Event::UnknownSeries(timestamp_ms..=timestamp_ms));
        };
        let series = &mut self.series[position];
        if series.is_evicted || (order == Order::Ascending && Some(timestamp_ms) <= series.newest_ms) {
            return Ok(());
        }
        if order == Order::Ascending {
            // The log has a float as the stale marker of any series. Chunks and blocks have one of the series' type.
            if series.is_histogram && matches!(value, Value::Float(float) if is_stale(float)) {
                value = Value::Histogram(FloatHistogram::stale());
            }
            series.newest_ms = Some(timestamp_ms);
            series.is_histogram = matches!(value, Value::Histogram(_));
        }
        let is_deleted = series.deleted.iter().any(|range| range.contains(&timestamp_ms));
        let sample = HeadSample { series: position, labels: &series.labels, timestamp_ms, value };
        (self.visit)(if is_deleted { Event::Deleted(sample) } else { Event::Sample(sample) })
    }

    fn chunk_file(&mut self, file: &HeadFile) -> Result<(), E> {
        let mut chunks = match ChunkFile::open(file) {
            Ok(chunks) => chunks,
            Err(error) => return self.unreadable_chunk(error),
        };
        loop {
            match chunks.next_chunk() {
                Ok(Some(chunk)) => self.chunk(file, &chunk)?,
                Ok(None) => return Ok(()),
                Err(error) => return self.unreadable_chunk(error),
            }
        }
    }

    fn unreadable_chunk(&mut self, error: HeadError) -> Result<(), E> {
        (self.visit)(if self.is_log_intact { Event::Redundant(error) } else { Event::Damaged(error) })
    }

    fn chunk(&mut self, file: &HeadFile, found: &HeadChunk) -> Result<(), E> {
        let HeadChunk { offset, reference, is_out_of_order, ref chunk } = *found;
        let order = match (is_out_of_order, self.is_log_intact) {
            (true, _) => Order::Any,
            (false, true) => Order::Ascending,
            (false, false) => Order::AfterBlocks,
        };
        if !is_out_of_order && chunk.max_time_ms < self.start_ms {
            return Ok(());
        }
        match self.by_reference.get(&reference).map(|position| &self.series[*position]) {
            // An out-of-order chunk stays in its file after it was written to a block, and so outlives its series.
            None if is_out_of_order => return Ok(()),
            None => return (self.visit)(Event::UnknownSeries(chunk.min_time_ms.max(self.start_ms)..=chunk.max_time_ms)),
            Some(series) if order == Order::Ascending && Some(chunk.max_time_ms) <= series.newest_ms => return Ok(()),
            Some(_) => {}
        }
        let mut samples = Samples::default();
        if chunk.decode(&mut samples).is_err() {
            return self.unreadable_chunk(file.damaged(offset, Damage::Malformed));
        }
        for float in samples.floats {
            self.sample(LoggedSample { reference, timestamp_ms: float.timestamp_ms, value: Value::Float(float.value) }, order)?;
        }
        for (timestamp_ms, histogram) in samples.histograms {
            match validated(histogram) {
                Ok(histogram) => self.sample(LoggedSample { reference, timestamp_ms, value: Value::Histogram(histogram) }, order)?,
                Err(damage) => return self.unreadable_chunk(file.damaged(offset, damage)),
            }
        }
        Ok(())
    }
}
