//! Where a pass over all parts stands, and how fast it goes on. A restart continues it.

use crate::StorageHandle;
use cluster::identity::{read_json, replace_json};
use model::Timestamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const FILE: &str = "scrub.json";
/// Shortest and longest pause after a part; the longest also notices new parts of a node that has few.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(600);
/// A pass that is behind, as after a long downtime, reads at most so many times as fast as usual.
const CATCH_UP_FACTOR: u32 = 4;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pass {
    /// The earlier passes that have read everything.
    pub(super) completed: u64,
    pub(super) began_ms: Option<Timestamp>,
    /// The shard, and the day and the number of its part that was read last.
    pub(super) shard: u64,
    pub(super) part: Option<(u16, u64)>,
    pub(super) read_bytes: u64,
    /// Whether an error has made it skip parts.
    pub(super) has_gaps: bool,
}

impl Pass {
    /// Without a readable file, a new pass begins. Blocks.
    pub(super) fn read(node: &StorageHandle) -> Self {
        read_json(&node.cluster().config().node.data, FILE).ok().flatten().unwrap_or_default()
    }

    pub(super) async fn store(&self, node: &StorageHandle) {
        let (data, pass) = (node.cluster().config().node.data.clone(), self.clone());
        if let Ok(Err(error)) = base::task::blocking(move || replace_json(&data, FILE, &pass)).await {
            tracing::debug!(%error, "cannot store the place of the scrubber");
        }
    }
}

/// Spreads the rest of a pass over the rest of its period.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    pub(super) total_bytes: u64,
    /// Including the last part.
    pub(super) read_bytes: u64,
    pub(super) period: Duration,
    pub(super) passed: Duration,
}

impl Pace {
    /// The pause after a part of `bytes`.
    pub(super) fn after(self, bytes: u64) -> Duration {
        let share_of = |all: u64| (bytes as f64 / all.max(1) as f64).min(1.0);
        let usual = self.period.mul_f64(share_of(self.total_bytes));
        let in_time = self.period.saturating_sub(self.passed).mul_f64(share_of(self.total_bytes.saturating_sub(self.read_bytes) + bytes));
        in_time.clamp(usual / CATCH_UP_FACTOR, usual).clamp(PAUSE_MIN, PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_ends_with_its_period_also_after_a_downtime_and_reads_at_most_four_times_as_fast() {
        let day = Duration::from_secs(86_400);
        for (downtime, expected) in [(0, 14), (5, 14), (30, 33)] {
            let mut pace = Pace { total_bytes: 10_000 << 20, read_bytes: 0, period: 14 * day, passed: downtime * day };
            while pace.read_bytes < pace.total_bytes {
                pace.read_bytes += 1 << 20;
                pace.passed += pace.after(1 << 20);
            }
            assert_eq!((pace.passed + day / 100).as_secs() / 86_400, expected);
            assert_eq!((pace.after(1), Pace { passed: Duration::ZERO, ..pace }.after(1 << 40)), (PAUSE_MIN, PAUSE_MAX));
        }
    }
}
