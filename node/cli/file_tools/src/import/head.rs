//! The head of a Prometheus data directory as a source: its write-ahead logs and head chunks.
//!
//! A log is ordered by time, so each series has an open chunk in memory. Full chunks are sorted by series in a temporary file.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::path::{Path, PathBuf};

use exchange::block::Meta;
use exchange::chunk::{Chunk, Encoder};
use indicatif::HumanCount;
use model::Labels;
use model::time::format_time;
use prometheus_wal::{Event, Head, HeadSample, Value};
use xxhash_rust::xxh3::Xxh3;

use super::blocks::BlocksArgs;
use super::discover::Found;
use super::skipped::external_labels;
use super::spill::{BUFFER_BYTES_TARGET, Runs};
use super::summary::Cause;
use super::{Sender, Survey};
use crate::transfer::{Series, TimeRange, TransferError, day_of};

/// The samples of one head.
#[derive(Debug)]
pub(super) struct HeadSamples(Runs);

/// Reads the head of each directory.
pub(super) fn read_all(
    directories: &[(&Path, Found)],
    args: &BlocksArgs,
    tmp_dir: &Path,
    survey: &mut Survey<'_>,
) -> Result<Vec<HeadSamples>, TransferError> {
    let mut heads = Vec::new();
    for (_, found) in directories {
        heads.extend(HeadSamples::read(found, args, tmp_dir, survey)?);
    }
    if heads.len() > 1 {
        survey.progress.warn(
            "several directories have a write-ahead log, and their series with equal labels become one; if they come from different \
             servers, import each with its own --label or --workspace, and each server of an HA pair with its own --ha-replica-name",
        );
    }
    Ok(heads)
}

impl HeadSamples {
    /// Reads the head that belongs to the blocks of `found`, and reports the others as left behind.
    fn read(found: &Found, args: &BlocksArgs, tmp_dir: &Path, survey: &mut Survey<'_>) -> Result<Option<Self>, TransferError> {
        let own = found.own_head();
        for other in found.heads.iter().filter(|directory| Some(*directory) != own) {
            survey.leave_behind(other.display().to_string(), Cause::Subdirectory, &(i64::MIN..=i64::MAX));
        }
        for link in &found.broken_links {
            survey.leave_behind(link.display().to_string(), Cause::Unreadable, &(i64::MIN..=i64::MAX));
        }
        let Some(directory) = own else { return Ok(None) };
        let head = Head::list(directory);
        // Without a block whose `meta.json` is damaged, more of the log is read.
        // Prometheus does not open a link to a block, so one must not hide samples of the log.
        let opened = found.blocks.iter().filter(|block| !block.is_symlink()).filter_map(|block| Meta::read(block).ok());
        let start_ms = opened.filter(|meta| meta.compaction.ends_head()).map(|meta| meta.max_time).max().unwrap_or(i64::MIN);
        let oldest_ms = if head.has_out_of_order_log() { i64::MIN } else { start_ms };
        let labels: Vec<Labels> =
            found.blocks.iter().filter_map(|block| Meta::read(block).ok()).map(|meta| external_labels(&meta)).collect();
        let is_selected = labels.iter().chain([&Labels::empty()]).any(|labels| survey.labels.selects_block(labels));
        if !is_selected || *survey.selection.range().end() < oldest_ms {
            return Ok(None);
        }
        if !args.no_external_labels && labels.iter().any(|labels| !labels.is_empty()) {
            survey.leave_behind(directory.display().to_string(), Cause::WriteAheadLog, &(oldest_ms..=i64::MAX));
            return Ok(None);
        }
        replay(directory, head, start_ms, tmp_dir, survey).map(|runs| Some(Self(runs)))
    }

    pub(super) fn days(&self) -> BTreeMap<i64, u64> {
        self.0.days()
    }

    pub(super) fn send_day(&self, day: i64, sender: &mut Sender<'_>) -> Result<(), TransferError> {
        for series in self.0.series(day) {
            let mut series = series?;
            if !sender.start_series([Labels::empty(), series.labels.clone()]) {
                continue;
            }
            // Out-of-order samples and head chunks can repeat samples of the log.
            if !series.chunks.is_sorted_by(|a, b| a.max_time_ms < b.min_time_ms) {
                series.chunks = series.samples()?.encode();
            }
            sender.push(series)?;
        }
        Ok(())
    }
}

fn replay(directory: &Path, head: Head, start_ms: i64, tmp_dir: &Path, survey: &mut Survey<'_>) -> Result<Runs, TransferError> {
    let name = directory.display().to_string();
    let range = survey.selection.range();
    let mut sorter = ChunkSorter::create(tmp_dir.to_owned(), BUFFER_BYTES_TARGET)?;
    let mut selected_series: Vec<Option<bool>> = Vec::new();
    let selected = survey.selected;
    let mut is_selected = |sample: &HeadSample<'_>| {
        selected_series.resize(selected_series.len().max(sample.series + 1), None);
        range.contains(&sample.timestamp_ms) && *selected_series[sample.series].get_or_insert_with(|| selected.matches(sample.labels))
    };
    let mut found = None;
    let mut unknown = None;
    survey.progress.set_step(format!("the write-ahead log of {name}"));
    head.replay(start_ms, |event| {
        match event {
            Event::Sample(sample) if is_selected(&sample) => {
                widen(&mut found, &(sample.timestamp_ms..=sample.timestamp_ms));
                sorter.add(&sample)?;
            }
            Event::Sample(_) => {}
            Event::Deleted(sample) => survey.summary.deleted += u64::from(is_selected(&sample)),
            Event::UnknownSeries(range) => widen(&mut unknown, &range),
            Event::Damaged(error) => survey.damaged(error.into())?,
            Event::Redundant(error) => survey.progress.note(format_args!("{error}; the write-ahead log has the same samples")),
        }
        Ok::<_, TransferError>(())
    })?;
    sorter.finish()?;
    sorter.content.digest().hash(&mut survey.fingerprint);
    if let Some(found) = found {
        let samples = HumanCount(sorter.runs.days().values().sum());
        let [start, end] = [*found.start(), *found.end()].map(format_time);
        survey.progress.note(format_args!("{name}: a write-ahead log with {samples} samples, from {start} to {end}"));
        if *found.start() < survey.status.oldest_ms {
            survey.warn_expired(format_args!("{name} has, in its write-ahead log, samples"));
        }
    }
    if let Some(unknown) = unknown {
        survey.leave_behind(name, Cause::UnknownSeries, &unknown);
    }
    Ok(sorter.runs)
}

fn widen(range: &mut Option<TimeRange>, other: &TimeRange) {
    let known = range.as_ref().unwrap_or(other);
    *range = Some(*known.start().min(other.start())..=*known.end().max(other.end()));
}

struct OpenSeries {
    labels: Labels,
    /// The day of the open chunk.
    day: i64,
    encoder: Encoder,
    has_histograms: bool,
}

/// Encodes samples into chunks that each lie within one day, and writes those as sorted runs.
struct ChunkSorter {
    runs: Runs,
    /// Identifies what was written.
    content: Xxh3,
    /// The limit of `full_bytes`, and that of `histogram_bytes`.
    buffer_bytes: usize,
    /// By the number of the series.
    open: Vec<Option<OpenSeries>>,
    full: Vec<(Labels, Chunk)>,
    full_bytes: usize,
    /// At least the size of the histograms in open chunks, which are not compressed yet.
    histogram_bytes: usize,
}

impl ChunkSorter {
    fn create(directory: PathBuf, buffer_bytes: usize) -> Result<Self, TransferError> {
        let runs = Runs::create(directory)?;
        Ok(Self { runs, content: Xxh3::new(), buffer_bytes, open: Vec::new(), full: Vec::new(), full_bytes: 0, histogram_bytes: 0 })
    }

    fn add(&mut self, sample: &HeadSample<'_>) -> Result<(), TransferError> {
        let day = day_of(sample.timestamp_ms);
        self.open.resize_with(self.open.len().max(sample.series + 1), || None);
        let new_series = || OpenSeries { labels: sample.labels.clone(), day, encoder: Encoder::default(), has_histograms: false };
        let series = self.open[sample.series].get_or_insert_with(new_series);
        if std::mem::replace(&mut series.day, day) != day {
            series.encoder.cut();
        }
        match &sample.value {
            Value::Float(value) => series.encoder.push_float(sample.timestamp_ms, *value),
            Value::Histogram(histogram) => {
                series.encoder.push_histogram(sample.timestamp_ms, histogram);
                series.has_histograms = true;
                self.histogram_bytes += size_of_val(histogram) + histogram.size();
            }
        }
        let chunks = series.encoder.take_finished();
        self.push(sample.labels, chunks)?;
        if self.histogram_bytes >= self.buffer_bytes {
            self.histogram_bytes = 0;
            self.close(|series| series.has_histograms)?;
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), TransferError> {
        self.close(|_| true)?;
        self.flush()
    }

    fn close(&mut self, is_meant: fn(&OpenSeries) -> bool) -> Result<(), TransferError> {
        for number in 0..self.open.len() {
            if let Some(mut series) = self.open[number].take_if(|series| is_meant(series)) {
                self.push(&series.labels, series.encoder.finish())?;
            }
        }
        Ok(())
    }

    fn push(&mut self, labels: &Labels, chunks: Vec<Chunk>) -> Result<(), TransferError> {
        for chunk in chunks {
            self.full_bytes += size_of::<(Labels, Chunk)>() + chunk.data.capacity();
            self.full.push((labels.clone(), chunk));
        }
        if self.full_bytes >= self.buffer_bytes { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), TransferError> {
        self.full_bytes = 0;
        // The sort is stable, so the first of several samples with one timestamp stays the first.
        self.full.sort_by(|a, b| a.0.cmp(&b.0));
        let mut days = BTreeMap::<i64, Vec<Series>>::new();
        for (labels, chunk) in self.full.drain(..) {
            labels.iter().for_each(|label| label.hash(&mut self.content));
            chunk.data.hash(&mut self.content);
            let run = days.entry(day_of(chunk.min_time_ms)).or_default();
            match run.last_mut().filter(|last| last.labels == labels) {
                Some(last) => last.chunks.push(chunk),
                None => run.push(Series { labels, chunks: vec![chunk] }),
            }
        }
        days.into_iter().try_for_each(|(day, run)| self.runs.append(day, run.into_iter()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::DAY_MS;
    use model::FloatHistogram;

    #[test]
    fn any_size_of_the_buffer_gives_each_day_its_samples_and_keeps_the_first_duplicate() {
        let labels = ["c", "a", "histogram"].map(|name| Labels::from_pairs([("n", name)]));
        let step_ms = DAY_MS / 200;
        for buffer_bytes in [1, 700, 20_000, BUFFER_BYTES_TARGET] {
            let mut sorter = ChunkSorter::create(std::env::temp_dir(), buffer_bytes).unwrap();
            // The second round repeats timestamps with other values.
            for (round, step) in (0..400).map(|step| (1.0, step)).chain((0..400).rev().step_by(37).map(|step| (2.0, step))) {
                for (series, labels) in labels.iter().enumerate() {
                    let histogram = FloatHistogram { sum: round, ..FloatHistogram::default() };
                    let value = if series == 2 { Value::Histogram(histogram) } else { Value::Float(round) };
                    sorter.add(&HeadSample { series, labels, timestamp_ms: step * step_ms, value }).unwrap();
                    assert!(sorter.full_bytes < buffer_bytes && sorter.histogram_bytes < buffer_bytes);
                }
            }
            sorter.finish().unwrap();
            assert!(sorter.runs.days().into_keys().eq(0..2));
            for day in 0..2 {
                let found: Vec<Series> = sorter.runs.series(day).map(Result::unwrap).collect();
                assert!(found.iter().map(|series| series.labels.get("n").unwrap()).eq(["a", "c", "histogram"]));
                for samples in found.iter().map(|series| series.samples().unwrap()) {
                    let floats = samples.floats.iter().map(|sample| (sample.timestamp_ms, sample.value));
                    let all = floats.chain(samples.histograms.iter().map(|(time_ms, histogram)| (*time_ms, histogram.sum)));
                    assert!(all.eq((day * 200..day * 200 + 200).map(|step| (step * step_ms, 1.0))));
                }
            }
        }
    }
}
