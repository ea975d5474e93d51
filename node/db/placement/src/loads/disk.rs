//! What a disk holds beside its replicas.

use crate::planner::Disk;
use std::time::Duration;

/// A reading counts for one to two such periods.
const PERIOD: Duration = Duration::from_secs(300);

/// The lowest recent readings of one disk.
///
/// A compaction, a copy that is arriving, and a replica that has left all take space for a while. None of them is a reason to move a replica.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskHistory {
    /// When the current period began.
    since: Duration,
    current: Option<Disk>,
    previous_other_bytes: Option<f64>,
}

impl DiskHistory {
    pub(super) fn record(&mut self, disk: Disk, at: Duration) {
        if self.current.is_none() || at.saturating_sub(self.since) >= PERIOD {
            (self.since, self.previous_other_bytes) = (at, self.current.take().map(|lowest| lowest.other_bytes));
        }
        let other_bytes = self.current.map_or(disk.other_bytes, |lowest| lowest.other_bytes.min(disk.other_bytes));
        self.current = Some(Disk { other_bytes, ..disk });
    }

    /// Returns the newest size, and the fewest other bytes.
    pub(super) fn settled(&self) -> Option<Disk> {
        let disk = self.current?;
        Some(Disk { other_bytes: self.previous_other_bytes.map_or(disk.other_bytes, |bytes| bytes.min(disk.other_bytes)), ..disk })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_that_is_taken_counts_within_ten_minutes_and_space_that_is_freed_at_once() {
        let mut history = DiskHistory::default();
        let mut read = |minute: u32, other_bytes: u32| {
            history.record(Disk { size_bytes: 100.0, other_bytes: other_bytes.into() }, Duration::from_secs(60) * minute);
            history.settled().unwrap().other_bytes as u32
        };
        assert_eq!(read(0, 10), 10);
        assert_eq!(Vec::from_iter((1..=11).map(|minute| read(minute, 50))), [10, 10, 10, 10, 10, 10, 10, 10, 10, 50, 50]);
        assert_eq!(read(12, 20), 20);
    }
}
