//! The time range in which parts may hold samples of a series, in eight bytes.

use super::STORABLE_MS;
use model::Timestamp;

const HOUR_MS: i64 = 3_600_000;
const LAST_BITS: u32 = 43;
const _: () = assert!(STORABLE_MS.end < 1 << LAST_BITS && STORABLE_MS.end / HOUR_MS < 1 << (64 - LAST_BITS));

/// The hour of the first timestamp, above the last timestamp. A range that is too wide costs a look-up on disk and changes no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredRange(u64);

impl StoredRange {
    pub(super) const EMPTY: Self = Self(u64::MAX);

    /// Covers all storable timestamps from the first to the last.
    pub(super) fn covering((first_ms, last_ms): (Timestamp, Timestamp)) -> Self {
        let storable = |t: Timestamp| t.clamp(STORABLE_MS.start, STORABLE_MS.end);
        Self((storable(first_ms) / HOUR_MS).cast_unsigned() << LAST_BITS | storable(last_ms).cast_unsigned())
    }

    pub(super) fn get(self) -> Option<(Timestamp, Timestamp)> {
        (self != Self::EMPTY).then(|| ((self.0 >> LAST_BITS).cast_signed() * HOUR_MS, (self.0 % (1 << LAST_BITS)).cast_signed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_range_widens_once_and_by_less_than_an_hour(first_ms in STORABLE_MS, last_ms in STORABLE_MS) {
            let range = StoredRange::covering((first_ms, last_ms));
            let (from_ms, to_ms) = range.get().unwrap();
            prop_assert!((0..HOUR_MS).contains(&(first_ms - from_ms)) && to_ms == last_ms);
            prop_assert_eq!(StoredRange::covering((from_ms, to_ms)), range);
        }
    }

    #[test]
    fn an_unbounded_range_covers_all_storable_times() {
        assert_eq!(StoredRange::covering((Timestamp::MIN, Timestamp::MAX)).get(), Some((STORABLE_MS.start, STORABLE_MS.end)));
    }
}
