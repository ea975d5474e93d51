//! A sample of the series in the head, from which a leader estimates what has grown.

use super::Shard;
use crate::head::Head;
use crate::postings::Index;
use crate::resolve::estimated_bytes;
use model::Timestamp;
use std::sync::Arc;

/// A series that represents its neighbors in the order of creation.
#[derive(Clone, Debug)]
pub struct SampledSeries {
    /// Its ID. IDs are given in the order of creation.
    pub sid: u32,
    /// Sorted by name. The texts are shared with the index.
    pub labels: Vec<(Arc<str>, Arc<str>)>,
    /// The estimated memory of the series that it represents.
    pub bytes: u64,
    /// The time of its oldest sample.
    pub first_ms: Timestamp,
    /// Whether `first_ms` is exact. Once the oldest sample is flushed, it is rounded down to the hour.
    pub is_first_exact: bool,
    /// The time of its newest sample.
    pub latest_ms: Timestamp,
}

impl Shard {
    /// Returns up to `count` series that are spread evenly over the head, by ascending ID.
    #[must_use]
    pub fn sample_series(&self, count: u64) -> Vec<SampledSeries> {
        let head = self.head.read();
        let index = self.index.read();
        index.sample(count).filter_map(|(sid, represented)| describe(&head, &index, sid, represented)).collect()
    }

    /// Whether the series with this ID is in the head.
    #[must_use]
    pub fn is_in_head(&self, sid: u32) -> bool {
        self.head.read().slot_of_sid(sid).is_some()
    }

    /// Series whose newest sample is before this time may have been evicted early.
    #[must_use]
    pub fn evicted_before_ms(&self) -> Timestamp {
        self.told.evicted_before_ms()
    }
}

fn describe(head: &Head, index: &Index, sid: u32, represented: u64) -> Option<SampledSeries> {
    let slot = head.slot_of_sid(sid)?;
    let line = head.line(slot)?;
    let latest_ms = line.latest_ms()?;
    let labels: Vec<_> = head.series(slot)?.pairs.iter().filter_map(|pair| index.pairs().get(pair as usize)?.clone()).collect();
    let text_bytes = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
    let ranges = line.stored().into_iter().chain(line.chunks().1);
    Some(SampledSeries {
        sid,
        labels,
        bytes: estimated_bytes(text_bytes) * represented,
        first_ms: ranges.map(|(first_ms, _)| first_ms).min().unwrap_or(latest_ms),
        is_first_exact: line.stored().is_none(),
        latest_ms,
    })
}
