//! The inputs of an import. Each can stop when a step is full, and continue in the next.

use super::encode::{Encoder, Fate, Routed};
use super::{ImportError, Series};
use crate::admit::series_text;
use crate::split::bytes_of;
use bytes::Bytes;
use exchange::chunk::{Chunk, ChunkError, for_each_float, for_each_histogram};
use exchange::frame::{self, FrameError};
use model::Labels;
use std::sync::Arc;
use tsdb::chunk::{PageCoder, Samples};
use tsdb::import::{Batch, Run};
use tsdb::record::{Record, Value};
use tsdb::rows::labels_of;

/// [`Run::weight`] of the decoded samples that are gathered before they are encoded.
pub(super) const PIECE_WEIGHT: usize = 1 << 16;

/// Samples to import.
#[derive(Debug)]
pub enum Source {
    /// Frames of streamed remote read.
    Frames(Bytes),
    /// Decoded series.
    Series(Vec<Series>),
    /// Series that the cluster produces itself. The label policy and relabel rules do not apply to them.
    Internal(Vec<Series>),
    /// Series from a backup. They were admitted when they were first written, so their labels are taken as they are.
    Restored(Vec<(Labels, Samples)>),
}

/// An input that is encoded step by step.
pub(super) trait Feed: Send + 'static {
    /// Passes series to `encoder` until it is full. Returns whether more input may be left.
    fn feed(&mut self, encoder: &mut Encoder<'_>) -> Result<bool, ImportError>;
}

/// A body of frames, with the position of the next chunk.
pub(super) struct Frames {
    body: Bytes,
    offset: u64,
    series: usize,
    chunk: usize,
}

impl Frames {
    pub(super) fn new(body: Bytes) -> Self {
        Self { body, offset: 0, series: 0, chunk: 0 }
    }

    /// Encodes the chunks of a series from `self.chunk` on. Returns false if the encoder became full first.
    fn feed_series(
        &mut self,
        encoder: &mut Encoder<'_>,
        mut series: frame::Series<'_>,
        samples: &mut Samples,
    ) -> Result<bool, ImportError> {
        let fate = encoder.admit(&mut series.labels, false)?;
        while self.chunk < series.chunks.len() {
            if encoder.is_full() {
                return Ok(false);
            }
            let mut weight = 0;
            while let Some(chunk) = series.chunks.get(self.chunk).filter(|_| weight < PIECE_WEIGHT) {
                self.chunk += 1;
                let labels = || series_text(&bytes_of(&series.labels));
                let damaged = |source| ImportError::Chunk { offset: self.offset, series: labels(), chunk: self.chunk, source };
                weight += decode(chunk, samples).map_err(damaged)?;
            }
            encoder.add(&fate, samples);
        }
        Ok(true)
    }
}

impl Feed for Frames {
    fn feed(&mut self, encoder: &mut Encoder<'_>) -> Result<bool, ImportError> {
        let (start, mut samples) = (self.offset, Samples::default());
        let rest = self.body.slice(start as usize..);
        let in_body = |error: FrameError| FrameError { offset: start + error.offset, ..error };
        for frame in frame::frames(&rest) {
            let frame = frame.map_err(in_body)?;
            self.offset = start + frame.offset();
            for series in frame.series().skip(self.series) {
                if !self.feed_series(encoder, series.map_err(in_body)?, &mut samples)? {
                    return Ok(true);
                }
                (self.series, self.chunk) = (self.series + 1, 0);
            }
            self.series = 0;
        }
        Ok(false)
    }
}

/// Appends the samples of a chunk and returns their weight.
fn decode(chunk: &Chunk<&[u8]>, out: &mut Samples) -> Result<usize, ChunkError> {
    let (floats, records) = (out.ts.len(), out.records.len());
    if chunk.encoding.is_float() {
        for_each_float(chunk.encoding, chunk.data, |timestamp_ms, value| {
            out.ts.push(timestamp_ms);
            out.values.push(value);
        })?;
    } else {
        for_each_histogram(chunk.encoding, chunk.data, |timestamp_ms, histogram| {
            out.records.push(Record { timestamp_ms, start_ms: 0, value: Value::Histogram(Arc::new(histogram)) });
        })?;
    }
    Ok(out.ts.len() - floats + Run::Records(&out.records[records..]).weight())
}

/// Decoded series.
pub(super) struct Listed {
    series: std::vec::IntoIter<Series>,
    is_internal: bool,
}

impl Listed {
    pub(super) fn new(series: Vec<Series>, is_internal: bool) -> Self {
        Self { series: series.into_iter(), is_internal }
    }
}

impl Feed for Listed {
    fn feed(&mut self, encoder: &mut Encoder<'_>) -> Result<bool, ImportError> {
        while !encoder.is_full() {
            let Some(Series { labels, floats, records }) = self.series.next() else { return Ok(false) };
            let fate = encoder.admit(&mut labels.iter().collect(), self.is_internal)?;
            let (ts, values) = floats.into_iter().map(|sample| (sample.timestamp_ms, sample.value)).unzip();
            encoder.add(&fate, &mut Samples { ts, values, records });
        }
        Ok(true)
    }
}

/// Series from a backup.
pub(super) struct Restored(pub(super) std::vec::IntoIter<(Labels, Samples)>);

impl Feed for Restored {
    fn feed(&mut self, encoder: &mut Encoder<'_>) -> Result<bool, ImportError> {
        while !encoder.is_full() {
            let Some((labels, mut samples)) = self.0.next() else { return Ok(false) };
            encoder.add(&Fate::Kept(labels, None), &mut samples);
        }
        Ok(true)
    }
}

/// Batches that have to be placed again. Their labels are already relabelled. They came from one step, so they are encoded in one.
pub(super) struct Reencoded(pub(super) Vec<Routed>);

impl Feed for Reencoded {
    fn feed(&mut self, encoder: &mut Encoder<'_>) -> Result<bool, ImportError> {
        let (mut coder, mut samples) = (PageCoder::default(), Samples::default());
        for routed in self.0.drain(..) {
            for series in Batch::read(&routed.batch).map_err(ImportError::unavailable)?.series {
                let labels = labels_of(series.labels).map_err(ImportError::unavailable)?;
                series.pages.iter().try_for_each(|page| page.decode(&mut coder, &mut samples)).map_err(ImportError::unavailable)?;
                encoder.add(&Fate::Kept(labels, series.ha_replica), &mut samples);
            }
        }
        Ok(false)
    }
}
