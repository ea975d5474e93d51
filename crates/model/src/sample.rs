//! A timestamped float and the markers hidden in its bits.

use crate::time::Timestamp;

/// Bits of the NaN that ends a series (`value.StaleNaN` in Prometheus). Every other NaN is an ordinary value.
pub const STALE_NAN_BITS: u64 = 0x7ff0_0000_0000_0002;

/// Bits of the NaN that Prometheus writes for "not a number" (`value.NormalNaN`).
pub const NORMAL_NAN_BITS: u64 = 0x7ff8_0000_0000_0001;

/// The stale marker as a float.
#[must_use]
pub fn stale_nan() -> f64 {
    f64::from_bits(STALE_NAN_BITS)
}

/// Tells whether `value` is the stale marker, by its exact bits.
#[must_use]
pub fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE_NAN_BITS
}

/// What the start timestamp of a delta is stored with. It moves the start to the ninth century, where no counter began.
const DELTA_MARK_MS: Timestamp = -(1 << 45);

/// Returns the stored start timestamp of a sample that counts only what happened since `start_ms`, which is 0 if it is not known.
///
/// Every format has a start timestamp, so the mark reaches each reader, and each copy that keeps the counters' own starts.
#[must_use]
pub const fn mark_delta(start_ms: Timestamp) -> Timestamp {
    DELTA_MARK_MS + start_ms
}

/// Returns what [`mark_delta`] was given, if the stored start timestamp of a sample at `timestamp_ms` has the mark.
#[must_use]
pub fn delta_start(stored_ms: Timestamp, timestamp_ms: Timestamp) -> Option<Timestamp> {
    stored_ms.checked_sub(DELTA_MARK_MS).filter(|start_ms| stored_ms < 0 && (0..timestamp_ms).contains(start_ms))
}

/// Returns the start timestamp that the sender of a sample gave.
#[must_use]
pub fn sent_start(stored_ms: Timestamp, timestamp_ms: Timestamp) -> Timestamp {
    delta_start(stored_ms, timestamp_ms).unwrap_or(stored_ms)
}

/// One value at one time. Values are compared by bits wherever identity matters.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: Timestamp,
    /// Any 64 bits.
    pub value: f64,
}

impl PartialEq for Sample {
    fn eq(&self, other: &Self) -> bool {
        self.timestamp_ms == other.timestamp_ms && self.value.to_bits() == other.value.to_bits()
    }
}

impl Eq for Sample {}
