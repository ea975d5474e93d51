//! The time of slots, which goes on while the node has no majority.

use crate::ScraperHandle;
use db_client::NoTime;
use parking_lot::Mutex;

/// If the wall clock differs by more than this from the continued time, one of the two clocks has jumped or stood still.
const DRIFT_MS_MAX: u64 = 2_000;

/// The last known difference between cluster time and the monotonic clock.
#[derive(Debug, Default)]
pub(super) struct LastOffset(Mutex<Option<i64>>);

/// Returns cluster time. Without a majority, continues the last known one with the monotonic clock.
pub(crate) fn now_ms(node: &ScraperHandle) -> Option<i64> {
    let clock = node.local.clock();
    let monotonic_ms = i64::try_from(clock.monotonic().as_millis()).ok()?;
    let mut offset_ms = node.scheduler.last_offset.0.lock();
    match node.metadata.time().now() {
        Err(NoTime::NoMajority { .. }) => {
            Some(monotonic_ms.saturating_add((*offset_ms)?)).filter(|now_ms| now_ms.abs_diff(clock.now_ms()) <= DRIFT_MS_MAX)
        }
        known => {
            *offset_ms = known.ok().map(|now_ms| now_ms.saturating_sub(monotonic_ms));
            known.ok()
        }
    }
}
