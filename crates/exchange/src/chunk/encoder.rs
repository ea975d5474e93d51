//! Cuts the samples of a series into chunks.

use model::histogram::CounterResetHint;
use model::{FloatHistogram, Timestamp};

use super::floats::XorChunk;
use super::{Chunk, SAMPLES_PER_CHUNK, histograms, layout};

/// Decoded size after which a histogram chunk ends early.
const HISTOGRAM_BYTES_TARGET: usize = 1 << 20;

/// Encodes the samples of one series, which arrive in ascending order of time.
///
/// A chunk ends after [`SAMPLES_PER_CHUNK`] samples and where the type of sample changes. A histogram chunk also ends at a counter
/// reset, a change of layout and after stale markers. A sample that is out of order starts a new chunk, so chunks then overlap.
#[derive(Debug, Default)]
pub struct Encoder {
    finished: Vec<Chunk>,
    floats: Option<XorChunk>,
    /// The open histogram chunk. It is encoded when it ends, because only then is it known whether all counts are integers.
    histograms: Vec<(Timestamp, FloatHistogram)>,
    histograms_hint: CounterResetHint,
}

impl Encoder {
    /// Adds a float sample.
    #[inline]
    pub fn push_float(&mut self, timestamp_ms: Timestamp, value: f64) {
        match &mut self.floats {
            Some(chunk) if chunk.accepts(timestamp_ms) => chunk.push(timestamp_ms, value),
            _ => {
                self.cut();
                self.floats = Some(XorChunk::new(timestamp_ms, value));
            }
        }
    }

    /// Adds a histogram, which must be valid or a stale marker.
    pub fn push_histogram(&mut self, timestamp_ms: Timestamp, histogram: &FloatHistogram) {
        if let Some(hint) = self.hint_of_new_chunk(timestamp_ms, histogram) {
            self.cut();
            self.histograms_hint = hint;
        }
        self.histograms.push((timestamp_ms, if histogram.is_stale() { FloatHistogram::stale() } else { histogram.clone() }));
    }

    /// Ends the open chunk, if there is one.
    pub fn cut(&mut self) {
        if let Some(chunk) = self.floats.take() {
            self.finished.push(chunk.finish());
        }
        if let (Some((min_time_ms, first)), Some((max_time_ms, _))) = (self.histograms.first(), self.histograms.last()) {
            let (encoding, data) = histograms::encode(first, &self.histograms, self.histograms_hint);
            self.finished.push(Chunk { min_time_ms: *min_time_ms, max_time_ms: *max_time_ms, encoding, data });
            self.histograms.clear();
        }
    }

    /// Removes and returns the chunks that have ended. The open chunk stays open.
    pub fn take_finished(&mut self) -> Vec<Chunk> {
        std::mem::take(&mut self.finished)
    }

    /// Ends the open chunk and returns all chunks. The encoder can then take another series.
    pub fn finish(&mut self) -> Vec<Chunk> {
        self.cut();
        self.take_finished()
    }

    /// Returns the reset hint of the chunk that `next` must start, or `None` if it fits the open chunk.
    fn hint_of_new_chunk(&self, timestamp_ms: Timestamp, next: &FloatHistogram) -> Option<CounterResetHint> {
        let is_gauge = next.counter_reset_hint == CounterResetHint::Gauge;
        let own_hint = match next.counter_reset_hint {
            CounterResetHint::NotReset => CounterResetHint::Unknown,
            hint => hint,
        };
        let Some((_, last)) = self.histograms.last().filter(|(last_ms, _)| *last_ms < timestamp_ms) else {
            return Some(own_hint);
        };
        let count = self.histograms.len();
        let is_full = count >= SAMPLES_PER_CHUNK || count * self.histograms[0].1.size() >= HISTOGRAM_BYTES_TARGET;
        if next.is_stale() {
            return is_full.then_some(CounterResetHint::Unknown);
        }
        let was_gauge = self.histograms_hint == CounterResetHint::Gauge;
        if last.is_stale() || is_gauge != was_gauge || own_hint == CounterResetHint::Reset || !layout::is_same(last, next) {
            return Some(own_hint);
        }
        // Readers assume that there is no reset within a chunk. A `NotReset` hint is not trusted: its predecessor may be deleted.
        if !is_gauge && histograms::counts(next).zip(histograms::counts(last)).any(|(next, last)| next < last) {
            return Some(CounterResetHint::Reset);
        }
        is_full.then_some(if is_gauge { CounterResetHint::Gauge } else { CounterResetHint::NotReset })
    }
}
