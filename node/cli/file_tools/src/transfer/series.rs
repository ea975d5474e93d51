//! Streams of series whose samples stay in their chunks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use exchange::chunk::{Chunk, Samples};
use exchange::frame::FrameReader;
use model::Labels;

use super::{TimeRange, TransferError};

/// Bytes of a frame. Servers aim at 1 MiB, and Prometheus's client accepts 50 MB.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// Memory for the chunks of one series in one response.
const SERIES_BYTES_MAX: usize = 512 << 20;

/// Converts the labels of a JSON response.
pub(crate) fn labels_of(labels: &BTreeMap<String, String>) -> Labels {
    Labels::from_pairs(labels.keys().map(String::as_str).zip(labels.values().map(String::as_str)))
}

#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub(crate) labels: Labels,
    pub(crate) chunks: Vec<Chunk>,
}

impl Series {
    pub(crate) fn sample_count(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.sample_count() as u64).sum()
    }

    /// Appends the samples of one of this series' chunks to `samples`.
    pub(crate) fn decode(&self, chunk: &Chunk, samples: &mut Samples) -> Result<(), TransferError> {
        chunk.decode(samples).map_err(|source| TransferError::Chunk { labels: self.labels.clone(), source })
    }

    /// Returns all samples, sorted by time. Of several with the same time and type, that of the earliest chunk stays.
    pub(crate) fn samples(&self) -> Result<Samples, TransferError> {
        let mut samples = Samples::default();
        self.chunks.iter().try_for_each(|chunk| self.decode(chunk, &mut samples))?;
        Ok(Self::sorted(samples))
    }

    pub(super) fn sorted(mut samples: Samples) -> Samples {
        samples.floats.sort_by_key(|sample| sample.timestamp_ms);
        samples.floats.dedup_by_key(|sample| sample.timestamp_ms);
        samples.histograms.sort_by_key(|(timestamp_ms, _)| *timestamp_ms);
        samples.histograms.dedup_by_key(|(timestamp_ms, _)| *timestamp_ms);
        samples
    }

    /// Removes the samples outside `range` and those within `deleted`, and returns the number of the latter.
    ///
    /// Only chunks that are affected in part are decoded.
    pub(crate) fn trim(&mut self, range: &TimeRange, deleted: &[TimeRange]) -> Result<u64, TransferError> {
        let (mut kept, mut removed) = (Vec::with_capacity(self.chunks.len()), 0);
        for chunk in std::mem::take(&mut self.chunks) {
            let overlaps = |range: &TimeRange| chunk.min_time_ms <= *range.end() && chunk.max_time_ms >= *range.start();
            if range.contains(&chunk.min_time_ms) && range.contains(&chunk.max_time_ms) && !deleted.iter().any(overlaps) {
                kept.push(chunk);
            } else if overlaps(range) {
                let mut samples = Samples::default();
                self.decode(&chunk, &mut samples)?;
                samples.retain(|time_ms| range.contains(&time_ms));
                let in_range = samples.len();
                samples.retain(|time_ms| !deleted.iter().any(|range| range.contains(&time_ms)));
                removed += (in_range - samples.len()) as u64;
                kept.extend(samples.encode());
            }
        }
        self.chunks = kept;
        Ok(removed)
    }
}

/// Pushes the next piece of a stream into the reader, or returns false at its end.
type Fill<'a> = Box<dyn FnMut(&mut FrameReader) -> Result<bool, TransferError> + 'a>;

/// Iterates over the series in a stream of frames and joins those that continue in the next frame. It ends after an error.
pub(crate) struct FrameSeries<'a> {
    /// The URL or file, for errors.
    origin: String,
    /// `None` after the end.
    fill: Option<Fill<'a>>,
    frames: FrameReader,
    /// The last one may still continue.
    parsed: VecDeque<(Labels, Vec<Chunk>)>,
    last_series_bytes: usize,
}

impl<'a> FrameSeries<'a> {
    pub(crate) fn new(origin: String, fill: impl FnMut(&mut FrameReader) -> Result<bool, TransferError> + 'a) -> Self {
        let frames = FrameReader::new(FRAME_BYTES_MAX);
        Self { origin, fill: Some(Box::new(fill)), frames, parsed: VecDeque::new(), last_series_bytes: 0 }
    }

    /// Reads until a series is complete or the stream has ended.
    fn read(&mut self) -> Result<(), TransferError> {
        let error = |source| TransferError::Frame { origin: self.origin.clone(), source };
        while self.parsed.len() < 2
            && let Some(fill) = &mut self.fill
        {
            let Some(frame) = self.frames.next_frame().map_err(error)? else {
                if !fill(&mut self.frames)? {
                    self.fill = None;
                    self.frames.finish().map_err(error)?;
                }
                continue;
            };
            for series in frame.series() {
                let series = series.map_err(error)?;
                let labels = Labels::from_pairs(series.labels);
                let bytes: usize = series.chunks.iter().map(|chunk| size_of::<Chunk>() + chunk.data.len()).sum();
                let chunks = series.chunks.iter().map(Chunk::copied);
                match self.parsed.back_mut().filter(|(last, _)| *last == labels) {
                    Some(_) if self.last_series_bytes > SERIES_BYTES_MAX => {
                        return Err(TransferError::SeriesTooLarge { labels, limit: SERIES_BYTES_MAX });
                    }
                    Some((_, earlier)) => earlier.extend(chunks),
                    None => {
                        self.last_series_bytes = 0;
                        self.parsed.push_back((labels, chunks.collect()));
                    }
                }
                self.last_series_bytes += bytes;
            }
        }
        Ok(())
    }
}

impl Iterator for FrameSeries<'_> {
    type Item = Result<(Labels, Vec<Chunk>), TransferError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Err(error) = self.read() {
            self.fill = None;
            self.parsed.clear();
            return Some(Err(error));
        }
        self.parsed.pop_front().map(Ok)
    }
}

/// Merges inputs that are sorted by labels. An item has the position and the value of each input with those labels, in order.
///
/// After an error, the merge continues without the input that failed.
pub(crate) struct Merge<I, T> {
    inputs: Vec<I>,
    /// The value of each input whose labels are in `order`.
    heads: Vec<Option<T>>,
    order: BinaryHeap<Reverse<(Labels, usize)>>,
    /// The inputs whose next item has to be read.
    due: Vec<usize>,
}

impl<I, T> Merge<I, T> {
    pub(crate) fn new(inputs: Vec<I>) -> Self {
        Self { heads: inputs.iter().map(|_| None).collect(), order: BinaryHeap::new(), due: (0..inputs.len()).collect(), inputs }
    }
}

impl<I: Iterator<Item = Result<(Labels, T), TransferError>>, T> Iterator for Merge<I, T> {
    type Item = Result<(Labels, Vec<(usize, T)>), TransferError>;

    fn next(&mut self) -> Option<Self::Item> {
        while let Some(input) = self.due.pop() {
            match self.inputs[input].next() {
                Some(Ok((labels, value))) => {
                    self.heads[input] = Some(value);
                    self.order.push(Reverse((labels, input)));
                }
                Some(Err(error)) => return Some(Err(error)),
                None => {}
            }
        }
        let Reverse((labels, first)) = self.order.pop()?;
        self.due.push(first);
        while self.order.peek().is_some_and(|Reverse((next, _))| *next == labels) {
            self.due.extend(self.order.pop().map(|Reverse((_, input))| input));
        }
        let values = self.due.iter().filter_map(|input| Some((*input, self.heads[*input].take()?))).collect();
        Some(Ok((labels, values)))
    }
}
