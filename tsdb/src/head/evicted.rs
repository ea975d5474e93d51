//! The series that have left the head, by the time of their newest sample.
//!
//! The stored index knows only whole days. With this, a read of recent time skips the series that have ended before its range.

use model::Timestamp;
use roaring::{MultiOps, RoaringBitmap};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// The precision of the times.
const BUCKET_MS: i64 = 60_000;
/// How far the record reaches back from entry time.
const KEPT_MS: i64 = 86_400_000;
/// The memory of a bucket without its series.
const BUCKET_BYTES: u64 = 128;

#[derive(Debug, Default)]
pub(crate) struct EvictedSeries {
    /// Series that are in no bucket have no later sample.
    floor_ms: Option<Timestamp>,
    /// Series IDs, by an upper bound of their samples when they left. A series that has returned stays listed.
    buckets: BTreeMap<Timestamp, RoaringBitmap>,
    count: u64,
}

impl EvictedSeries {
    pub(super) fn add(&mut self, sid: u32, newest_ms: Timestamp) {
        if Some(newest_ms) > self.floor_ms {
            let until_ms = (newest_ms - newest_ms.rem_euclid(BUCKET_MS)).saturating_add(BUCKET_MS - 1);
            self.count += u64::from(self.buckets.entry(until_ms).or_default().insert(sid));
        }
    }

    /// Gives up knowing which series have samples up to `until_ms`.
    pub(crate) fn forget_until(&mut self, until_ms: Timestamp) {
        self.floor_ms = self.floor_ms.max(Some(until_ms));
        while let Some(bucket) = self.buckets.first_entry().filter(|bucket| *bucket.key() <= until_ms) {
            self.count -= bucket.remove().len();
        }
    }

    /// Removes what is older than [`KEPT_MS`] at an entry time.
    pub(crate) fn expire(&mut self, time_ms: Timestamp) {
        self.forget_until(time_ms.saturating_sub(KEPT_MS));
    }

    /// Whether [`Self::after`] has an answer.
    pub(crate) fn reaches(&self, after_ms: Timestamp) -> bool {
        Some(after_ms) >= self.floor_ms
    }

    /// Returns the series that may have a sample after `after_ms`, or `None` if any may.
    pub(crate) fn after(&self, after_ms: Timestamp) -> Option<RoaringBitmap> {
        self.reaches(after_ms).then(|| self.buckets.range((Excluded(after_ms), Unbounded)).map(|(_, sids)| sids).union())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.buckets.len() as u64 * BUCKET_BYTES + self.count * size_of::<u16>() as u64
    }
}
