//! The timestamps of a series.

use exchange::chunk::Samples;
use model::Timestamp;
use model::sample::STALE_NAN_BITS;

/// Both lists are sorted.
#[derive(Debug, Default)]
pub(super) struct Times {
    pub(super) values: Vec<Timestamp>,
    stale_markers: Vec<Timestamp>,
}

impl Times {
    pub(super) fn of(samples: &Samples) -> Self {
        let mut times = Self::default();
        times.add(samples);
        times
    }

    pub(super) fn add(&mut self, samples: &Samples) {
        let floats = samples.floats.iter().map(|sample| (sample.timestamp_ms, sample.value.to_bits() == STALE_NAN_BITS));
        for (time_ms, is_stale) in floats.chain(samples.histograms.iter().map(|(time_ms, histogram)| (*time_ms, histogram.is_stale()))) {
            if is_stale { &mut self.stale_markers } else { &mut self.values }.push(time_ms);
        }
        for times in [&mut self.values, &mut self.stale_markers] {
            times.sort();
            times.dedup();
        }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Timestamp> {
        self.values.iter().chain(&self.stale_markers).copied()
    }

    pub(super) fn has(&self, time_ms: Timestamp) -> bool {
        self.values.binary_search(&time_ms).is_ok() || self.stale_markers.binary_search(&time_ms).is_ok()
    }

    /// Whether both have a value or a stale marker at the same time.
    pub(super) fn intersects(&self, other: &Self) -> bool {
        let mut others = other.values.iter().peekable();
        let is_shared = |time_ms: &Timestamp| {
            while others.next_if(|other_ms| *other_ms < time_ms).is_some() {}
            others.peek() == Some(&time_ms)
        };
        self.values.iter().any(is_shared)
            || self.stale_markers.iter().any(|t| other.has(*t))
            || other.stale_markers.iter().any(|t| self.has(*t))
    }

    /// The number of values before a time.
    pub(super) fn position(&self, time_ms: Timestamp) -> usize {
        self.values.partition_point(|own_ms| *own_ms < time_ms)
    }

    /// The timestamps of the last value before a time and of the next one, as far as they exist.
    pub(super) fn neighbors(&self, time_ms: Timestamp) -> &[Timestamp] {
        let next = self.position(time_ms);
        &self.values[next.saturating_sub(1)..self.values.len().min(next + 1)]
    }

    /// The distance between the neighbors of a time. It is the largest number before the first value and after the last.
    pub(super) fn gap_ms(&self, time_ms: Timestamp) -> u64 {
        if let [before_ms, after_ms] = self.neighbors(time_ms) { after_ms.abs_diff(*before_ms) } else { u64::MAX }
    }
}
