//! Sorts the samples of text files by day and series in bounded memory.
//!
//! Whenever the buffer is full, it is appended to a temporary file as one run of frames per day. The runs of a day are merged when
//! that day is sent.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use exchange::chunk::Encoder;
use exchange::frame::{self, FrameReader};
use model::{Labels, Sample};

use super::Sender;
use crate::transfer::{FrameSeries, Merge, Series, TransferError, day_of, io_error};

/// Size of samples and labels at which the buffer is written. Spare capacity can double it.
pub(super) const BUFFER_BYTES_TARGET: usize = 48 << 20;

/// Memory of a buffered series besides its labels and samples.
const SERIES_OVERHEAD_BYTES: usize = 192;

/// Bytes that are read from a run at once.
const READ_BYTES: u64 = 16 << 10;

/// The sorted samples.
#[derive(Debug)]
pub(super) struct Runs {
    /// The directory of the file, which has no name and disappears with the process.
    directory: PathBuf,
    file: File,
    size: u64,
    days: BTreeMap<i64, Day>,
}

#[derive(Debug, Default)]
struct Day {
    samples: u64,
    /// Positions in the file. Each run is sorted by labels.
    runs: Vec<Range<u64>>,
}

#[derive(Debug)]
pub(super) struct Spill {
    runs: Runs,
    series: Vec<(Labels, Vec<Sample>)>,
    positions: HashMap<Labels, usize>,
    /// The position of the series that got the last sample.
    last: usize,
    bytes: usize,
}

impl Spill {
    pub(super) fn create(directory: PathBuf) -> Result<Self, TransferError> {
        Ok(Self { runs: Runs::create(directory)?, series: Vec::new(), positions: HashMap::new(), last: 0, bytes: 0 })
    }

    pub(super) fn add(&mut self, labels: &Labels, sample: Sample) {
        if self.series.get(self.last).is_none_or(|(last, _)| last != labels) {
            self.last = *self.positions.entry(labels.clone()).or_insert_with(|| {
                self.bytes += labels.heap_bytes() + SERIES_OVERHEAD_BYTES;
                self.series.push((labels.clone(), Vec::new()));
                self.series.len() - 1
            });
        }
        self.series[self.last].1.push(sample);
        self.bytes += size_of::<Sample>();
    }

    pub(super) fn flush_if_full(&mut self) -> Result<(), TransferError> {
        if self.bytes >= BUFFER_BYTES_TARGET { self.flush() } else { Ok(()) }
    }

    pub(super) fn finish(mut self) -> Result<Runs, TransferError> {
        self.flush()?;
        Ok(self.runs)
    }

    fn flush(&mut self) -> Result<(), TransferError> {
        let mut series = std::mem::take(&mut self.series);
        self.positions.clear();
        self.bytes = 0;
        series.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let mut days = BTreeMap::<i64, Vec<(&Labels, &[Sample])>>::new();
        for (labels, samples) in &mut series {
            // The sort is stable, so the first of several samples with one timestamp is the one that is stored.
            samples.sort_by_key(|sample| sample.timestamp_ms);
            for samples in samples.chunk_by(|a, b| day_of(a.timestamp_ms) == day_of(b.timestamp_ms)) {
                days.entry(day_of(samples[0].timestamp_ms)).or_default().push((labels, samples));
            }
        }
        let mut encoder = Encoder::default();
        for (day, series) in days {
            let encoded = series.into_iter().map(|(labels, samples)| {
                samples.iter().for_each(|sample| encoder.push_float(sample.timestamp_ms, sample.value));
                Series { labels: labels.clone(), chunks: encoder.finish() }
            });
            self.runs.append(day, encoded)?;
        }
        Ok(())
    }
}

impl Runs {
    pub(super) fn create(directory: PathBuf) -> Result<Self, TransferError> {
        let file = tempfile::tempfile_in(&directory).map_err(io_error(&directory))?;
        Ok(Self { directory, file, size: 0, days: BTreeMap::new() })
    }

    /// Appends one run of a day. `run` is sorted by labels.
    pub(super) fn append(&mut self, day: i64, run: impl Iterator<Item = Series>) -> Result<(), TransferError> {
        let (start, day) = (self.size, self.days.entry(day).or_default());
        let (mut writer, mut frames) = (BufWriter::new(&self.file), Vec::new());
        for series in run {
            frames.clear();
            frame::write_series(&mut frames, 0, &series.labels, &series.chunks);
            writer.write_all(&frames).map_err(io_error(&self.directory))?;
            self.size += frames.len() as u64;
            day.samples += series.sample_count();
        }
        day.runs.push(start..self.size);
        writer.flush().map_err(io_error(&self.directory))
    }

    pub(super) fn days(&self) -> BTreeMap<i64, u64> {
        self.days.iter().map(|(number, day)| (*number, day.samples)).collect()
    }

    pub(super) fn send_day(&self, day: i64, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        for series in self.series(day) {
            let series = series?;
            if sender.start_series([Labels::empty(), series.labels.clone()]) {
                sender.push(series)?;
            }
        }
        Ok(())
    }

    /// Iterates over the series of a day in the order of their labels.
    pub(super) fn series(&self, day: i64) -> impl Iterator<Item = Result<Series, TransferError>> {
        let runs = self.days.get(&day).into_iter().flat_map(|day| &day.runs).map(|run| self.read(run.clone()));
        Merge::new(runs.collect()).map(|merged| {
            merged.map(|(labels, parts)| Series { labels, chunks: parts.into_iter().flat_map(|(_, chunks)| chunks).collect() })
        })
    }

    fn read(&self, mut run: Range<u64>) -> FrameSeries<'_> {
        FrameSeries::new(format!("the temporary file in {}", self.directory.display()), move |frames: &mut FrameReader| {
            let mut piece = vec![0; READ_BYTES.min(run.end - run.start) as usize];
            self.file.read_exact_at(&mut piece, run.start).map_err(io_error(&self.directory))?;
            run.start += piece.len() as u64;
            frames.push(&piece);
            Ok(!piece.is_empty())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::DAY_MS;

    #[test]
    fn runs_merge_into_one_series_per_day_and_the_first_duplicate_comes_first() {
        let labels = |number: i64| Labels::from_pairs([("n", format!("{number:0>500}").as_str())]);
        let mut spill = Spill::create(std::env::temp_dir()).unwrap();
        for (step, hour) in (0..48).rev().chain([47]).enumerate() {
            (0..50).rev().for_each(|number| spill.add(&labels(number), Sample { timestamp_ms: hour * DAY_MS / 24, value: step as f64 }));
            if step % 7 == 0 {
                spill.flush().unwrap();
            }
        }
        let runs = spill.finish().unwrap();
        assert_eq!(runs.days(), BTreeMap::from([(0, 24 * 50), (1, 25 * 50)]));
        for day in 0..2 {
            let samples = (day * 24..day * 24 + 24).map(|hour| Sample { timestamp_ms: hour * DAY_MS / 24, value: (47 - hour) as f64 });
            let found = runs.series(day).map(Result::unwrap).map(|series| (series.samples().unwrap().floats, series.labels));
            assert!(found.eq((0..50).map(|number| (samples.clone().collect(), labels(number)))));
        }
    }
}
