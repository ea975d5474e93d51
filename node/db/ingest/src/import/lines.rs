//! A stream of VictoriaMetrics JSON lines, optionally compressed, as the input of an import.

use super::ImportError;
use super::encode::Encoder;
use super::source::{Feed, PIECE_WEIGHT};
use crate::admit::series_text;
use crate::split::bytes_of;
use bytes::Bytes;
use exchange::json_lines::{JsonLineError, Line, parse_line};
use exchange::lines::LineSplitter;
use flate2::write::MultiGzDecoder;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use tsdb::chunk::Samples;

/// Bytes of one line, as in VictoriaMetrics.
pub const LINE_BYTES_MAX: usize = 10 << 20;
/// Bytes of plain input that are split into lines at once. The decompressor returns even less for each call.
const SLICE_BYTES: usize = 256 << 10;

/// Series that are remembered to detect collisions, in about 2 MiB. Exports list the series of a metric together.
const CLAIMS_MAX: usize = 28_000;

/// The last series that got a set of labels through `extra_label`.
struct Claim {
    /// The hash of its own labels.
    origin: u64,
    line: u64,
    start_ms: i64,
    end_ms: i64,
}

/// How a stream of lines is read.
#[derive(Clone, Debug, Default)]
pub struct LineOptions {
    /// Whether the stream is compressed with gzip.
    pub is_gzip: bool,
    /// Labels that are set on every series before relabel rules apply. Their names differ.
    pub extra_labels: Vec<(String, String)>,
}

/// The received part of a stream that has not been encoded yet.
pub(super) struct Lines {
    input: Vec<u8>,
    /// Bytes of `input` that were passed on.
    consumed: usize,
    is_closed: bool,
    /// Whether the splitter has been given the end of the stream.
    is_drained: bool,
    gzip: Option<MultiGzDecoder<Vec<u8>>>,
    splitter: LineSplitter,
    /// The number of the last line that was read.
    line: u64,
    extra_labels: Vec<(String, String)>,
    /// By the hash of the labels that `extra_labels` leave unchanged.
    claims: HashMap<u64, Claim>,
}

impl Lines {
    pub(super) fn new(LineOptions { is_gzip, extra_labels }: LineOptions) -> Self {
        let (gzip, splitter) = (is_gzip.then(|| MultiGzDecoder::new(Vec::new())), LineSplitter::new(LINE_BYTES_MAX));
        Self {
            input: Vec::new(),
            consumed: 0,
            is_closed: false,
            is_drained: false,
            gzip,
            splitter,
            line: 0,
            extra_labels,
            claims: HashMap::new(),
        }
    }

    pub(super) fn push(&mut self, piece: Bytes) {
        self.input.extend_from_slice(&piece);
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.input.len() - self.consumed
    }

    /// Passes a bounded amount of text to the splitter and returns its length, or `None` if there is no input.
    fn refill(&mut self) -> Result<Option<usize>, ImportError> {
        let (rest, damaged) = (&self.input[self.consumed..], ImportError::Gzip { line: self.line });
        let is_end = rest.is_empty();
        if is_end && (!self.is_closed || std::mem::replace(&mut self.is_drained, true)) {
            self.input.clear();
            self.consumed = 0;
            return Ok(None);
        }
        let rest = &rest[..rest.len().min(SLICE_BYTES)];
        let length = if let Some(gzip) = &mut self.gzip {
            let taken = if is_end { gzip.try_finish().ok().map(|()| 0) } else { gzip.write(rest).ok().filter(|taken| *taken > 0) };
            self.consumed += taken.ok_or(damaged)?;
            self.splitter.push(gzip.get_ref());
            gzip.get_mut().drain(..).len()
        } else {
            self.splitter.push(rest);
            self.consumed += rest.len();
            rest.len()
        };
        if is_end {
            self.splitter.close();
        }
        Ok(Some(length))
    }

    /// Fails if the extra labels replace all that distinguishes a series from a recent one with samples in the same time range.
    fn claim(&mut self, Line { labels, samples }: &Line) -> Result<(), ImportError> {
        let times = || samples.iter().map(|sample| sample.timestamp_ms).filter(|_| !self.extra_labels.is_empty());
        let (Some(start_ms), Some(end_ms)) = (times().min(), times().max()) else { return Ok(()) };
        let (mut kept, mut origin) = (DefaultHasher::new(), DefaultHasher::new());
        labels.iter().filter(|(name, _)| self.extra_labels.iter().all(|(extra, _)| extra != name)).for_each(|pair| pair.hash(&mut kept));
        labels.hash(&mut origin);
        if self.claims.len() == CLAIMS_MAX {
            self.claims.clear();
        }
        let new = || Claim { origin: origin.finish(), line: self.line, start_ms, end_ms };
        let claim = self.claims.entry(kept.finish()).or_insert_with(new);
        if claim.origin == origin.finish() {
            (claim.start_ms, claim.end_ms) = (claim.start_ms.min(start_ms), claim.end_ms.max(end_ms));
        } else if claim.start_ms <= end_ms && start_ms <= claim.end_ms {
            let series = series_text(&bytes_of(&labels.iter().collect::<Vec<_>>()));
            return Err(ImportError::Collision { line: self.line, earlier: claim.line, series });
        } else {
            *claim = new();
        }
        Ok(())
    }

    fn feed_line(&self, encoder: &mut Encoder<'_>, line: &Line) -> Result<(), ImportError> {
        let extra = self.extra_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let own = line.labels.iter().filter(|(name, _)| self.extra_labels.iter().all(|(extra, _)| extra != name));
        let fate = encoder.admit(&mut own.chain(extra).collect(), false)?;
        for piece in line.samples.chunks(PIECE_WEIGHT) {
            let (ts, values) = piece.iter().map(|sample| (sample.timestamp_ms, sample.value)).unzip();
            encoder.add(&fate, &mut Samples { ts, values, records: Vec::new() });
        }
        Ok(())
    }
}

impl Feed for Lines {
    fn feed(&mut self, encoder: &mut Encoder<'_>) -> Result<bool, ImportError> {
        while !encoder.is_full() {
            let Some((number, text)) = self.splitter.next_line()? else {
                let Some(bytes) = self.refill()? else { return Ok(false) };
                encoder.count_input(bytes);
                continue;
            };
            self.line = number;
            let damaged = |source| match source {
                JsonLineError::Syntax { .. } if self.is_drained && !text.trim_ascii_end().ends_with(b"}") => {
                    ImportError::CutLine { line: number, source }
                }
                source => ImportError::Line { line: number, source },
            };
            if let Some(line) = parse_line(text).map_err(damaged)? {
                self.claim(&line)?;
                self.feed_line(encoder, &line)?;
            }
        }
        Ok(true)
    }
}
